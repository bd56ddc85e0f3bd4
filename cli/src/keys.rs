//! Keys on the command line: parsing them, and naming them in results and errors.

use crate::exit::{Failure, INCOMPATIBLE, NOT_EXECUTED, OUTCOME_UNKNOWN, REFUSED, USAGE_ERROR};
use crate::options::ConnectOptions;
use crate::output::{self, printable};
use zabkeeper_client::{Client, ClientError, Listing, Operations, Written};
use zabkeeper_core::types::ReadLevel;
pub(super) use zabkeeper_server::formats::parse_key;
use zabkeeper_tree::api::{Path, RejectReason};

/// Parses the key of a listing. A `/` at its end is ignored, because some users type it to mean
/// "everything below".
pub(super) fn parse_list_path(key: &str) -> Result<Path, Failure> {
    parse_path_or_root(match key.strip_suffix('/') {
        Some(name) if !name.is_empty() && !name.ends_with('/') => name,
        _ => key,
    })
}

/// Parses the key of a command that only reads. An empty key means the root, as in `list
/// "$PREFIX"`.
pub(super) fn parse_path_or_root(key: &str) -> Result<Path, Failure> {
    if key.is_empty() { Ok(Path::root()) } else { parse_path(key) }
}

/// Parses a key. The error contains the invalid key.
pub(super) fn parse_path(key: &str) -> Result<Path, Failure> {
    parse_key(key).map_err(|reason| {
        Failure::usage(format_args!("the key '{}': {reason}", output::excerpt(key)))
    })
}

/// A key in printable form.
pub(super) fn printable_path(path: &Path) -> String {
    printable(path.to_string().as_bytes())
}

pub(super) fn report_write(
    connect: &ConnectOptions,
    path: &Path,
    written: &Written,
) -> Result<(), Failure> {
    Ok(output::print_write_result(connect.output, path, written.revision, &written.stat)?)
}

/// The message and the exit code for a failed command. If the command was rejected, the message
/// contains the key.
pub(super) fn key_failure(path: &Path, error: ClientError) -> Failure {
    match error {
        ClientError::Rejected(_)
        | ClientError::PermissionDenied
        | ClientError::HasAcl
        | ClientError::AclRemoved => failure_with_key(path, error),
        _ => error.into(),
    }
}

/// Like [`key_failure`], but for a write that creates missing parents.
pub(super) fn create_failure(path: &Path, error: ClientError) -> Failure {
    let lacks_parent = error == ClientError::Rejected(RejectReason::NoParent);
    let mut failure = key_failure(path, error);
    if lacks_parent {
        failure.message +=
            "; a write creates at most 32 missing parents, so create one of them first";
    }
    failure
}

/// Like [`key_failure`], but for a read. If it was refused, asks whether an ACL is the reason.
pub(super) fn read_failure(
    client: &mut Client,
    path: &Path,
    level: ReadLevel,
    error: ClientError,
) -> Failure {
    if error == ClientError::PermissionDenied {
        let listing = Listing { limit: 1, ..Listing::below(path.clone()) };
        let first = client.list_iter(listing, level).partial().next();
        if matches!(first, Some(Ok(entry)) if entry.path == *path) {
            return protected_failure(path);
        }
    }
    key_failure(path, error)
}

pub(super) fn protected_failure(path: &Path) -> Failure {
    let reason = "permission denied: the ZooKeeper ACL of this key, not a role, forbids reading it";
    Failure::new(REFUSED, format_args!("{}: {reason}", printable_path(path)))
}

/// Like [`key_failure`], but for commands whose outcome cannot be determined by reading the key.
/// `remedy` tells the user how to find out whether the command was executed.
pub(crate) fn unknown_outcome_failure(path: &Path, error: ClientError, remedy: &str) -> Failure {
    match error {
        ClientError::Unknown => {
            let message = "the request was sent, but not answered, so it may have been executed";
            let message =
                format_args!("{}: {message}; {remedy} before you try again", printable_path(path));
            Failure::new(OUTCOME_UNKNOWN, message)
        }
        error => key_failure(path, error),
    }
}

/// Like [`key_failure`], but the message always contains the key.
pub(super) fn failure_with_key(path: &Path, error: ClientError) -> Failure {
    let Failure { code, message: text } = Failure::from(error);
    Failure::new(code, format_args!("{}: {text}", printable_path(path)))
}

/// The exit code of a command that has written `keys_written` keys and then failed with `code`. If
/// `keys_written` is not zero, the exit code must not claim that nothing was done.
pub(super) fn partial_failure_code(keys_written: usize, code: u8) -> u8 {
    match code {
        USAGE_ERROR | NOT_EXECUTED | INCOMPATIBLE if keys_written > 0 => OUTCOME_UNKNOWN,
        _ => code,
    }
}

/// Like [`create_failure`], but also explains errors that only occur when a time to live is set.
pub(super) fn ttl_failure(path: &Path, error: ClientError) -> Failure {
    match error {
        ClientError::Rejected(RejectReason::HasChildren) => {
            let message = "the key has children, and another time to live or none; delete it with \
                        --recursive, or leave out --ttl";
            Failure::new(REFUSED, format_args!("{}: {message}", printable_path(path)))
        }
        ClientError::Rejected(RejectReason::Root) => {
            Failure::new(REFUSED, "/: the root has no time to live; leave out --ttl")
        }
        error => create_failure(path, error),
    }
}

pub(crate) fn not_found(path: &Path) -> Failure {
    Failure::new(REFUSED, format_args!("{}: the key does not exist", printable_path(path)))
}
