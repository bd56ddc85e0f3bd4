//! The reasons why a call to an embedded node has no result.

use std::fmt;
use zabkeeper_core::types::{RefuseReason, ReplicaResult};
use zabkeeper_machine::adapter::NoResponse;

/// The reason why a proposal or a read has no result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CallError {
    /// This call has not applied the command, and never will. After `propose_once`, that says
    /// nothing about other attempts with the same id: one of them may have been applied.
    Refused(Refusal),
    /// The command may have been applied, or may still be. A read never has this error.
    Unknown,
}

/// The reason why a call was certainly not executed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Refusal {
    /// No leader with a majority of the voters has answered in time.
    NoLeader,
    /// Too many calls are waiting, or the time was up while the node encoded its state.
    Busy,
    /// The encoded command exceeds the limit, by default a little more than 1 MiB.
    TooLarge,
    /// A disk is almost full, or an `Application` has reached the limit of its size. Commands that
    /// cannot make the state larger still work: see `Machine::may_grow`.
    NoSpace,
    /// The command cannot be serialized. Contains the serializer's message.
    Unencodable(String),
    /// This node or the leader cannot decode the command.
    Unsupported,
    /// The node has stopped, or is stopping.
    Stopped,
    /// The id of `propose_once` is older than all that the ensemble remembers. An earlier attempt
    /// may have been applied. Every later attempt fails in the same way.
    IdExpired,
    /// An earlier attempt of `propose_once` was applied, but its response is no longer known: it was
    /// dropped to save memory, or cannot be decoded. Do not try again.
    ResponseLost,
}

impl CallError {
    /// True if another attempt on the same node may succeed soon: after [`Self::Unknown`],
    /// [`Refusal::NoLeader`] and [`Refusal::Busy`]. Repeat a command only with `propose_once`.
    pub const fn is_temporary(&self) -> bool {
        matches!(self, Self::Unknown | Self::Refused(Refusal::NoLeader | Refusal::Busy))
    }
}

impl From<Refusal> for CallError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

pub(super) fn to_call_result<T>(result: ReplicaResult<T>) -> Result<T, CallError> {
    let refusal = match result {
        ReplicaResult::Done { answer, .. } => return Ok(answer),
        ReplicaResult::Unknown => return Err(CallError::Unknown),
        ReplicaResult::Refused(RefuseReason::NoLeader | RefuseReason::TimedOut) => {
            Refusal::NoLeader
        }
        ReplicaResult::Refused(RefuseReason::TooLarge) => Refusal::TooLarge,
        ReplicaResult::Refused(RefuseReason::NoSpace) => Refusal::NoSpace,
        ReplicaResult::Refused(RefuseReason::Stopping) => Refusal::Stopped,
        ReplicaResult::Refused(RefuseReason::Unsupported) | ReplicaResult::Invalid(_) => {
            Refusal::Unsupported
        }
        ReplicaResult::Refused(_) => Refusal::Busy,
    };
    Err(refusal.into())
}

pub(super) const fn to_refusal(reason: NoResponse) -> Refusal {
    match reason {
        NoResponse::IdExpired => Refusal::IdExpired,
        NoResponse::ResponseLost => Refusal::ResponseLost,
        _ => Refusal::Unsupported,
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal @ (Refusal::IdExpired | Refusal::ResponseLost)) => refusal.fmt(f),
            Self::Refused(refusal) => write!(f, "not executed: {refusal}"),
            Self::Unknown => f.write_str(
                "the command may or may not have been applied; read the state to find out, or use \
                 propose_once for retries",
            ),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoLeader => {
                "no leader has answered in time; a majority of the voters must run, and all of \
                 them at the first start"
            }
            Self::Busy => "too many calls are waiting; wait for some results, and try again",
            Self::TooLarge => "the command is too large; split it, or raise Limits.ValueBytes",
            Self::NoSpace => {
                "a disk is almost full, or the state has reached a limit; `zabkeeper status` says \
                 which. Until there is space, only commands for which may_grow is false are accepted"
            }
            Self::Unencodable(reason) => {
                return write!(f, "the command cannot be encoded: {reason}");
            }
            Self::Unsupported => {
                "this node or the leader cannot decode the command; check its Deserialize, and \
                 upgrade all nodes before you send a new kind of command"
            }
            Self::Stopped => "the node has stopped; `wait` returns the reason",
            Self::IdExpired => {
                "the id is too old, so this attempt was not executed, but an earlier attempt may \
                 have been applied; do not retry, and read the state to find out"
            }
            Self::ResponseLost => {
                "an earlier attempt with this id was applied, but its response is no longer known; \
                 do not retry, and read the state instead"
            }
        })
    }
}

impl std::error::Error for CallError {}
