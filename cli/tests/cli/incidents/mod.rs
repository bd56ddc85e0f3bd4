//! The commands that answer questions during an incident, and undo a mistake.

mod du;
mod fixtures;
pub(crate) mod history;
mod key_browser;
mod sessions;
mod sessions_console;
mod top;
mod undelete;
