//! A change of the members that the planner proposes.

use super::report::server_name;
use std::fmt;
use std::time::Duration;
use zabkeeper_core::types::{ChangeId, NodeId};
use zabkeeper_core::zab::AdminRequest;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Change {
    pub(super) kind: ChangeKind,
    pub(super) request: AdminRequest,
    /// How long the change must be due before it is made, if a missing answer is part of its reason.
    pub(super) delay: Duration,
}

/// What a change does. Unlike its request, this stays the same while the members' version changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ChangeKind {
    RecordNewLines,
    RecordMatchingMembers,
    SetAddresses(Vec<MemberLabel>),
    Replace(MemberLabel),
    /// With the numbers of the servers.
    Add(Vec<u32>),
    SetRoles {
        promoted: Vec<MemberLabel>,
        demoted: Vec<MemberLabel>,
        removed: Vec<MemberLabel>,
    },
    Cancel(ChangeId, CancelReason),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum CancelReason {
    LinesChanged,
    ServerDisplaced,
    VoterMustBeReplaced,
    ServerSilent,
}

/// Such as `n4 (server.2)`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct MemberLabel {
    pub(super) node: NodeId,
    pub(super) server_id: Option<u32>,
}

impl fmt::Display for MemberLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.node)?;
        self.server_id.map_or(Ok(()), |id| write!(f, " ({})", server_name(id)))
    }
}

impl fmt::Display for ChangeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RecordNewLines => f.write_str("recording the majority's new lines server.N"),
            Self::RecordMatchingMembers => {
                f.write_str("recording which members match the lines server.N")
            }
            Self::SetAddresses(members) => write!(f, "setting the addresses of {}", list(members)),
            Self::Replace(member) => write!(f, "replacing {member}, whose server has no data"),
            Self::Add(ids) => write!(f, "adding {}", list(ids.iter().copied().map(server_name))),
            Self::SetRoles { promoted, demoted, removed } => {
                let parts = [("promoting", promoted), ("demoting", demoted), ("removing", removed)];
                let parts = parts.iter().filter(|(_, members)| !members.is_empty());
                let parts: Vec<_> =
                    parts.map(|(verb, members)| format!("{verb} {}", list(*members))).collect();
                f.write_str(&parts.join(", and "))
            }
            Self::Cancel(id, reason) => {
                write!(f, "cancelling change {}, because {reason}", id.get())
            }
        }
    }
}

impl fmt::Display for CancelReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LinesChanged => "the lines server.N have changed",
            Self::ServerDisplaced => "it waits for a server that now has another directory",
            Self::VoterMustBeReplaced => "a voter must be replaced first",
            Self::ServerSilent => "it waits for a silent server, and another change is due",
        })
    }
}

fn list(names: impl IntoIterator<Item = impl ToString>) -> String {
    names.into_iter().map(|name| name.to_string()).collect::<Vec<_>>().join(" and ")
}
