//! The HTTP errors for the results of requests.
//!
//! Clients rely on the status: 504 means that a write may have been executed. All other errors
//! mean that nothing was changed.

use crate::admin_port::response::HttpError;
use hyper::StatusCode;
use zabkeeper_client::ClientError;
use zabkeeper_tree::api::{CommandError, Path, Refusal, Response};
use zabkeeper_tree::store::MAX_KEYS_PER_DELETE;

pub(super) const HAS_CHILDREN_CODE: &str = "has_children";

pub(super) fn unavailable(message: impl ToString) -> HttpError {
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

pub(in crate::admin_port) fn unknown_outcome() -> HttpError {
    let text = "the write was sent, but not answered, so it may have been executed, or may still \
                be executed; read the key before you try again";
    HttpError::new(StatusCode::GATEWAY_TIMEOUT, text).with_code("unknown")
}

pub(super) fn permission_denied() -> HttpError {
    HttpError::new(StatusCode::FORBIDDEN, CommandError::PermissionDenied)
        .with_code("permission_denied")
}

pub(super) fn key_not_found(path: &Path) -> HttpError {
    command_error(path, CommandError::NotFound)
}

pub(super) fn precondition_failed(path: &Path) -> HttpError {
    let text = format!("{path}: the key does not meet If-Match or If-None-Match; read it again");
    HttpError::new(StatusCode::PRECONDITION_FAILED, text).with_code("precondition_failed")
}

pub(super) fn has_acl(path: &Path) -> HttpError {
    let text = format!("{path}: {}", ClientError::HasAcl);
    HttpError::new(StatusCode::CONFLICT, text).with_code("has_acl")
}

/// The write was executed, and every other status of an error would say that it was not.
pub(super) fn acl_removed(path: &Path) -> HttpError {
    let text = format!("{path}: {}", ClientError::AclRemoved);
    HttpError::new(StatusCode::GATEWAY_TIMEOUT, text).with_code("acl_removed")
}

pub(in crate::admin_port) fn refusal(refusal: Refusal) -> HttpError {
    let (code, text) = match refusal {
        Refusal::PermissionDenied => return permission_denied(),
        Refusal::AuthenticationRequired => {
            let text = "present a valid client certificate or token, with https://";
            return HttpError::new(StatusCode::UNAUTHORIZED, text);
        }
        Refusal::TlsRequired => {
            return HttpError::new(StatusCode::FORBIDDEN, "this node requires TLS: use https://");
        }
        Refusal::TooLarge => {
            let text = "a value or the transaction exceeds the size limit; see Limits.ValueBytes";
            return HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text).with_code("too_large");
        }
        Refusal::NoLeader => {
            ("no_leader", "this node has no leader with a quorum; try again, or try another node")
        }
        Refusal::Busy => ("busy", "too many requests are waiting; try again later"),
        Refusal::Full => {
            ("busy", "the node has too many clients; try another node, or raise Limits.Clients")
        }
        Refusal::NoSpace => (
            "no_space",
            "the disk or the tree is full; delete keys, free disk space, or raise Limits.TreeBytes. \
             `zabkeeper du` shows the largest subtrees",
        ),
        Refusal::Stopping => ("unavailable", "the node is stopping; try another node"),
        Refusal::TimedOut => ("unavailable", "the request has timed out; try again"),
        Refusal::Unsupported => {
            ("unavailable", "a node runs a release that does not support this; upgrade all nodes")
        }
        _ => ("unavailable", "the leader has refused the request; try again"),
    };
    unavailable(text).with_code(code)
}

/// The error for a write to `path` that the store has rejected.
pub(super) fn command_error(path: &Path, error: CommandError) -> HttpError {
    let (status, code) = match error {
        CommandError::NotFound => (StatusCode::NOT_FOUND, "key_not_found"),
        CommandError::PermissionDenied => (StatusCode::FORBIDDEN, "permission_denied"),
        CommandError::Exists => (StatusCode::CONFLICT, "exists"),
        CommandError::HasChildren => (StatusCode::CONFLICT, HAS_CHILDREN_CODE),
        CommandError::CheckFailed => (StatusCode::CONFLICT, "check_failed"),
        CommandError::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
        CommandError::TooManyKeys => {
            let text = format!(
                "{path}: one request can delete at most {MAX_KEYS_PER_DELETE} keys; delete the \
                 subtree in parts, or with `zabkeeper delete --recursive`"
            );
            return HttpError::new(StatusCode::CONFLICT, text).with_code("too_many_keys");
        }
        _ => (StatusCode::CONFLICT, "refused"),
    };
    HttpError::new(status, format!("{path}: {error}")).with_code(code)
}

/// The error for a response that does not contain what a read has asked for.
pub(super) fn failed_read(response: &Response) -> HttpError {
    match response {
        Response::PermissionDenied => permission_denied(),
        _ => unavailable("the node has sent an unexpected response"),
    }
}

/// The error for a response that does not contain the result of a write.
pub(super) fn failed_write(response: &Response) -> HttpError {
    match response {
        Response::PermissionDenied | Response::Written(Err(CommandError::PermissionDenied)) => {
            permission_denied()
        }
        _ => unknown_outcome(),
    }
}
