//! What `member`, `leader` and `upgrade` share: requests of an operator, and their errors.

use crate::exit::{Failure, INCOMPATIBLE, NOT_EXECUTED, OUTCOME_UNKNOWN, REFUSED};
use crate::options::ConnectOptions;
use std::time::Duration;
use zabkeeper_core::zab::ChangeError;
use zabkeeper_runtime_mio::admin_client::{AdminClient, AdminError};

/// Interval at which the progress of a change is read from the ensemble.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn admin_client(connect: &ConnectOptions) -> Result<AdminClient, Failure> {
    let admin = AdminClient::new(connect.endpoints()?, connect.timeout);
    Ok(match connect.tls()? {
        Some(tls) => admin.with_tls(tls),
        None => admin,
    })
}

/// Treats the error `already_done` as success, because it means that the goal is already reached.
/// This happens if somebody else has sent the same request, or if the request is repeated because
/// its first reply was lost.
pub(crate) fn allow_already_done(
    result: Result<(), AdminError>,
    already_done: &ChangeError,
) -> Result<(), Failure> {
    match result {
        Err(AdminError::Refused(reason)) if reason == already_done.to_string() => Ok(()),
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

/// Parses the name of a node (`n2`) or its number (`2`).
pub(crate) fn parse_node_id(text: &str) -> Result<u32, String> {
    let number = text.strip_prefix(['n', 'N']).unwrap_or(text);
    match number.parse() {
        Ok(id @ 1..) => Ok(id),
        _ => Err("a node is named n1, n2, ...: see `zabkeeper member list`".to_owned()),
    }
}
