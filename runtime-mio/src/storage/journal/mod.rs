//! The journal: the write-ahead log of the protocol, in segment files.

pub(crate) mod archive;
pub(crate) mod codec;
pub(crate) mod direct_io;
pub mod fs;
pub(crate) mod prealloc;
pub(crate) mod recovery;
pub mod segment;
pub(crate) mod segment_head;
pub(crate) mod writer;
