//! The actions that the start and the reconciler have in common.

use super::report::Report;
use super::stored;
use crate::engine::address_change::save_addresses;
use crate::engine::published::{Published, Readiness};
use crate::storage::OpenError;
use std::collections::BTreeSet;
use std::path::Path;
use zabkeeper_core::zab::Addresses;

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
            Self::AllowAddresses(addresses) => published.lock().allowed_addresses = addresses,
            Self::Publish(report) => report.publish(published),
            Self::Log(level, text) => log::log!(level, "{text}"),
        }
        Ok(())
    }
}
