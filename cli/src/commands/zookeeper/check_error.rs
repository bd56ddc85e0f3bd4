//! Why `zookeeper check` cannot examine this server's files, or reach the other servers.

use std::fmt;
use std::path::PathBuf;
use zabkeeper_server::StartError;

/// An obstacle that ends a part of the check.
#[derive(Debug)]
pub(super) enum CheckError {
    /// ZooKeeper's directory has a fence.
    AlreadyTakenOver,
    /// The node's own directory is in use.
    EarlierData(PathBuf),
    /// A step that the check shares with a real takeover has failed.
    Start(StartError),
}

impl From<StartError> for CheckError {
    fn from(error: StartError) -> Self {
        Self::Start(error)
    }
}

impl fmt::Display for CheckError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AlreadyTakenOver => formatter.write_str(
                "a node has taken over here already; `zabkeeper zookeeper revert` undoes that",
            ),
            Self::EarlierData(dir) => {
                write!(
                    formatter,
                    "{} has the data of an earlier node; move it away, which gives up the writes that \
                     only that node has",
                    dir.display()
                )
            }
            // The whole report is about the takeover, so the error's introduction is left out.
            Self::Start(StartError::Takeover(reason)) => formatter.write_str(reason),
            Self::Start(error) => error.fmt(formatter),
        }
    }
}
