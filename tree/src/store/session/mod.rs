//! Sessions, and exactly-once execution of their commands.

pub(super) mod apply;
pub(super) mod record;
pub(super) mod resume;
