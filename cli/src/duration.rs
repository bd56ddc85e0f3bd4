//! The parsers for options that take a duration.

pub(crate) use zabkeeper_runtime_mio::formats::duration::*;
