//! Commands that read and write keys.

mod acl;
pub(crate) mod add;
pub(crate) mod cas;
pub(crate) mod delete;
pub(crate) mod get;
pub(crate) mod list;
pub(crate) mod set;
mod write_args;
