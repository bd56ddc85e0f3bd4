//! The errors of requests. They tell the caller whether a request may have been executed.

use std::time::Duration;
use std::{fmt, io};
use zabkeeper_core::types::RefuseReason;
use zabkeeper_tree::api::{AccessError, CommandError, Refusal, RejectReason, SessionError};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

const PERMISSION_DENIED_MESSAGE: &str = "permission denied: the roles of this user, or the ZooKeeper \
    ACL of a key, do not permit this; `zabkeeper access explain` shows what the roles grant. If \
    AnonymousAccess is false, a client also needs a certificate or token";
const AUTHENTICATION_REQUIRED_MESSAGE: &str = "the client has no certificate or token, or its token \
    is unknown or revoked; put a valid one into the directory of --tls or ZABKEEPER_TLS";
const TLS_REQUIRED_MESSAGE: &str = "the node requires TLS; name a directory with ca.crt and a \
    certificate or token with --tls or ZABKEEPER_TLS, or with Options::tls in a program";

/// The reason why a request failed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ClientError {
    /// The options are invalid. Nothing was sent.
    Options(String),
    /// The value is larger than any node accepts. Nothing was sent.
    TooLarge {
        /// Size of the value in bytes, or a lower bound on it.
        bytes: u64,
    },
    /// The command was rejected for this reason, and had no effect.
    Rejected(RejectReason),
    /// The request was not executed, because the session has ended or no longer belongs to this
    /// client.
    Session(SessionError),
    /// The request was not executed, because the nodes refused it. Contains the last reason. The
    /// client repeats a refused request until the time limit, unless every node would refuse it for
    /// the same reason.
    Refused(RefuseReason),
    /// The request was not executed, because no node could be reached.
    Unreachable(FailedEndpoints),
    /// Within the time limit, no node answered the read or accepted the write. The write was not
    /// executed.
    Timeout(Duration, FailedEndpoints),
    /// The request was sent, but its result is unknown. It may have been executed, or may still be
    /// executed later. The client does not repeat it.
    Unknown,
    /// The node and this client are incompatible.
    Invalid(String),
    /// The request was not executed, because the endpoints belong to different ensembles. Contains
    /// the ensemble of each node that has answered.
    MixedEnsembles(FailedEndpoints),
    /// The request was not executed, because it contains a revision or a session of an ensemble
    /// that has since been set up again.
    EnsembleReplaced,
    /// The request was not executed, because the roles of the client's user, or the ACL of a key,
    /// do not permit it.
    PermissionDenied,
    /// The request was not executed, because the client has no certificate or token that the nodes
    /// accept.
    AuthenticationRequired,
    /// The request was not executed, because the nodes require TLS, and the client uses plain text.
    TlsRequired,
    /// The request was not executed, because the client and the nodes cannot set up TLS with each
    /// other. Contains the cause and the remedy for each endpoint.
    Tls(FailedEndpoints),
    /// A request about users or roles has failed for this reason, and had no effect.
    Access(AccessError),
    /// The write was not executed, because it would remove the key's ACL: a key gets another time
    /// to live only by being deleted and created again.
    HasAcl,
    /// The write **was executed**, and has removed an ACL. A ZooKeeper client set that ACL during
    /// the call, after the check for [`ClientError::HasAcl`]. This happens only below feature
    /// level 6.
    AclRemoved,
}

impl From<CommandError> for ClientError {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::PermissionDenied => Self::PermissionDenied,
            error => Self::Rejected(error.into()),
        }
    }
}

impl From<Refusal> for ClientError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::PermissionDenied => Self::PermissionDenied,
            Refusal::AuthenticationRequired => Self::AuthenticationRequired,
            Refusal::TlsRequired => Self::TlsRequired,
            refusal => Self::Refused(refusal.into()),
        }
    }
}

impl ClientError {
    /// True if the request has failed because of TLS, authentication or permissions. It was not
    /// executed, and another attempt fails until an operator removes the cause.
    pub const fn is_denial(&self) -> bool {
        matches!(
            self,
            Self::PermissionDenied
                | Self::AuthenticationRequired
                | Self::TlsRequired
                | Self::Tls(_)
        )
    }

    /// Creates the error for a failure to poll the sockets.
    pub(super) fn from_poll_error(error: io::Error) -> Self {
        Self::Options(format!("cannot wait for sockets: {error}"))
    }

    pub(super) fn from_spawn_error(error: io::Error) -> Self {
        Self::Options(format!("cannot start a thread: {error}"))
    }
}

/// Endpoints that failed, each with the reason of its last failure.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FailedEndpoints(pub Vec<(String, String)>);

impl fmt::Display for FailedEndpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (endpoint, reason)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{endpoint}: {reason}")?;
        }
        Ok(())
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Options(message) => f.write_str(message),
            Self::TooLarge { bytes } => write!(
                f,
                "value too large: {bytes} bytes, limit {MAX_VALUE_BYTES}; store large values \
                 elsewhere, and only their location here"
            ),
            Self::Rejected(reason) => write!(f, "{reason}"),
            Self::Session(reason) => write!(f, "certainly not done: {reason}"),
            Self::Refused(reason) => write!(f, "certainly not done: {}", describe_refusal(*reason)),
            Self::Unreachable(failed) => write!(
                f,
                "certainly not done: no node could be reached ({failed}); start the nodes, or \
                 correct the endpoints"
            ),
            Self::Timeout(timeout, failed) => {
                write!(f, "certainly not done: no answer within {timeout:?}")?;
                if !failed.0.is_empty() {
                    write!(f, " ({failed})")?;
                }
                write!(f, "; see `zabkeeper status`, or allow more time")
            }
            Self::Unknown => write!(
                f,
                "unknown: the request was sent, but not answered; it may have been executed, or may \
                 still be; read the key before you try again"
            ),
            Self::Invalid(reason) => write!(
                f,
                "the node and this client are incompatible: {reason}; check that the \
                 address is that of a node's RequestAddr, and the versions of both"
            ),
            Self::MixedEnsembles(nodes) => write!(
                f,
                "certainly not done: the endpoints belong to different ensembles ({nodes}); list \
                 only the nodes of one ensemble. If these nodes should form one, stop those with \
                 the wrong data, and add them again with empty data directories and Join"
            ),
            Self::PermissionDenied => f.write_str(PERMISSION_DENIED_MESSAGE),
            Self::AuthenticationRequired => {
                write!(f, "certainly not done: {AUTHENTICATION_REQUIRED_MESSAGE}")
            }
            Self::TlsRequired => write!(f, "certainly not done: {TLS_REQUIRED_MESSAGE}"),
            Self::Tls(failed) => write!(f, "certainly not done: no TLS connection ({failed})"),
            Self::Access(reason) => write!(f, "{reason}"),
            Self::HasAcl => f.write_str(
                "the key has a ZooKeeper ACL, which another time to live would remove; set the \
                 value without a time to live, or delete the key first",
            ),
            Self::AclRemoved => f.write_str(
                "the key was written, but has lost the ACL that a ZooKeeper client set at the same \
                 moment; everybody can read and change it until the ACL is set again",
            ),
            Self::EnsembleReplaced => write!(
                f,
                "certainly not done: the ensemble was set up again, so earlier revisions and \
                 sessions are no longer valid; read the key again"
            ),
        }
    }
}

/// `None` if the refusal is not about TLS, authentication or permissions.
pub(super) const fn describe_denial(reason: Refusal) -> Option<&'static str> {
    match reason {
        Refusal::PermissionDenied => Some(PERMISSION_DENIED_MESSAGE),
        Refusal::AuthenticationRequired => Some(AUTHENTICATION_REQUIRED_MESSAGE),
        Refusal::TlsRequired => Some(TLS_REQUIRED_MESSAGE),
        _ => None,
    }
}

pub(super) fn describe_refusal(reason: RefuseReason) -> &'static str {
    match reason {
        RefuseReason::NoLeader => {
            "there is no leader with a majority; `zabkeeper status` shows which nodes are missing: \
             start them, or correct their addresses"
        }
        RefuseReason::Busy => "too many requests are waiting; try again later, or send fewer",
        RefuseReason::TooLarge => {
            "too large: the keys and values of a request may have Limits.ValueBytes of the ensemble \
             together, and at most 1 MiB"
        }
        RefuseReason::Stopping => "the node is stopping; try another one",
        RefuseReason::Full => {
            "the node has reached its limit of clients; try another node, or try again later"
        }
        RefuseReason::NoSpace => {
            "there is no room for more data: delete keys. `zabkeeper status` shows whether a disk is full, \
             or Limits.TreeBytes or Limits.TreeKeys is reached, and `zabkeeper du` shows the largest subtrees"
        }
        RefuseReason::Unsupported => {
            "the leader runs an older release, which does not know this command; update all nodes"
        }
        RefuseReason::Other => {
            "the node refuses it for a reason that only a newer release of this program knows; update it"
        }
        RefuseReason::TimedOut => "no node accepted it in time; allow more time",
    }
}

impl std::error::Error for ClientError {}
