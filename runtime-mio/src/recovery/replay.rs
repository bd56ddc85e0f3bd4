//! Applies log entries outside of a running node.

use zabkeeper_core::replica::application::Application;
use zabkeeper_core::zab::{Entry, EntryBody};

/// Only a newer release knows the entry's command.
pub struct UnknownCommand;

/// Returns the response if the entry is a command.
pub fn apply_entry<A: Application>(
    app: &mut A,
    entry: &Entry,
) -> Result<Option<A::Response>, UnknownCommand> {
    match &entry.body {
        EntryBody::Command(command) if !A::supports(command) => return Err(UnknownCommand),
        EntryBody::Command(command) => {
            return Ok(Some(app.apply(entry.position().meta(), command)));
        }
        EntryBody::Membership(membership) => app.set_feature_level(membership.level()),
        EntryBody::Lives(_) => {}
    }
    Ok(None)
}
