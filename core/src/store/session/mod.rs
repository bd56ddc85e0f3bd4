//! Sessions, and exactly-once execution of their commands.

pub(crate) mod apply;
pub(crate) mod record;
