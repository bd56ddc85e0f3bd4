//! What `member`, `leader` and `upgrade` share: requests of an operator, and their errors.

use crate::exit::{Failure, INCOMPATIBLE, NOT_EXECUTED, OUTCOME_UNKNOWN, REFUSED};
use crate::options::ConnectOptions;
use std::time::Duration;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{ChangeError, Membership};
use zabkeeper_runtime_mio::admin_client::{AdminClient, AdminError};

/// Interval at which the progress of a change is read from the ensemble.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn admin_client(connect: &ConnectOptions) -> Result<AdminClient, Failure> {
    Ok(AdminClient::new(connect.endpoints()?, connect.timeout).with_connector(connect.connector()?))
}

/// Treats the error `already_done` as success, because it means that the goal is already reached.
/// This happens if somebody else has sent the same request, or if the request is repeated because
/// its first reply was lost.
pub(crate) fn allow_already_done(
    result: Result<(), AdminError>,
    already_done: &ChangeError,
) -> Result<(), Failure> {
    match result {
        Err(AdminError::Refused(reason)) if already_done.matches(&reason) => Ok(()),
        result => result.map_err(Failure::from),
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let code = match error {
            AdminError::Refused(_) | AdminError::PermissionDenied(_) => REFUSED,
            AdminError::NoLeader(_) | AdminError::Unreachable(_) => NOT_EXECUTED,
            AdminError::Unknown(_) => OUTCOME_UNKNOWN,
            _ => INCOMPATIBLE,
        };
        match error {
            AdminError::NoLeader(_) => Self::new(
                code,
                format_args!(
                    "{error}. A leader needs a majority of the voters: check the addresses, and \
                     start the missing nodes. If their disks are lost, see `zabkeeper recover --help`"
                ),
            ),
            error => Self::new(code, error),
        }
    }
}

/// A member, as the user has named it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NodeName {
    Id(NodeId),
    /// The number of its line in `zoo.cfg`.
    Server(u32),
}

impl NodeName {
    /// Parses the name of a node (`n2`), its number (`2`), or the name of its server (`server.2`).
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let server = text.strip_prefix("server.").and_then(|id| id.parse().ok()).map(Self::Server);
        let id = text.trim_prefix(['n', 'N']).parse().ok().filter(|id| *id > 0);
        server.or(id.map(|id| Self::Id(NodeId::new(id)))).ok_or_else(|| {
            "a node is named n1, n2, ..., or server.N as in zoo.cfg: see `zabkeeper member list`"
                .to_owned()
        })
    }

    pub(crate) fn resolve(self, members: &Membership) -> Result<NodeId, Failure> {
        let id = match self {
            Self::Id(node) => return Ok(node),
            Self::Server(id) => id,
        };
        let found = members.members().iter().find(|(_, member)| member.server_id() == Some(id));
        found.map(|(node, _)| *node).ok_or_else(|| {
            let text = format_args!("no member is named server.{id}: see `zabkeeper member list`");
            Failure::new(REFUSED, text)
        })
    }
}
