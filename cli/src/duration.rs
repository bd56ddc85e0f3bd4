//! The parsers for options that take a duration.

pub(crate) use zabkeeper_server::formats::duration::*;
