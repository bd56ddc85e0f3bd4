//! The actions that the start and the reconciler have in common.

use super::report::Report;
use super::stored;
use crate::published::{Published, Readiness};
use std::collections::BTreeSet;
use std::path::Path;
use zabkeeper_core::zab::Addresses;
use zabkeeper_runtime_mio::parts::save_addresses;
use zabkeeper_runtime_mio::storage::OpenError;

pub(crate) enum Effect {
    WriteFile(&'static str, serde_json::Value),
    RemoveFile(&'static str),
    /// Lets the next start tell whether the node has moved.
    SaveAddresses(Addresses),
    SetReadiness(Readiness),
    AwaitMajority(bool),
    AllowAddresses(Option<BTreeSet<String>>),
    Publish(Box<Report>),
    Log(log::Level, String),
}

impl Effect {
    pub(crate) fn perform(self, dir: &Path, published: &Published) -> Result<(), OpenError> {
        match self {
            Self::WriteFile(name, value) => stored::write(dir, name, &value)?,
            Self::RemoveFile(name) => stored::remove(dir, name)?,
            Self::SaveAddresses(addresses) => save_addresses(dir, &addresses),
            Self::SetReadiness(readiness) => published.set_readiness(readiness),
            Self::AwaitMajority(awaits) => published.set_awaits_majority(awaits),
            Self::AllowAddresses(addresses) => published.lock().peer_policy.allow_only(addresses),
            Self::Publish(report) => report.publish(published),
            Self::Log(level, text) => log::log!(level, "{text}"),
        }
        Ok(())
    }
}
