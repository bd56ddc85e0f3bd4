//! Applies log entries outside of a running node.

use zabkeeper_core::api::Response;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::store::Store;
use zabkeeper_core::zab::{Entry, EntryBody};

/// Only a newer release knows the entry's command.
pub(crate) struct UnknownCommand;

/// Returns the response if the entry is a command.
pub(crate) fn apply_entry(
    tree: &mut Store,
    entry: &Entry,
) -> Result<Option<Response>, UnknownCommand> {
    match &entry.body {
        EntryBody::Command(command) if !Store::supports(command) => return Err(UnknownCommand),
        EntryBody::Command(command) => {
            return Ok(Some(tree.apply(entry.position().meta(), command)));
        }
        EntryBody::Membership(membership) => tree.set_feature_level(membership.level()),
        EntryBody::Lives(_) => {}
    }
    Ok(None)
}
