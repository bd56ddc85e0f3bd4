//! Records a node's history, and replays it.
//!
//! The history consists of pairs of files. `REVISION.zkb`, the *base*, is an ordinary backup.
//! `REVISION.zkl`, the *log*, has the committed entries that follow. A log whose base was never
//! finished is replayed from an earlier base. A log of release 0.8.0 can also refer to segments of
//! the journal, which then belong to its pair.
//!
//! The recorder is a thread that reads the journal. The node never waits for it.

mod base_writer;
mod checkpoint_interval;
mod directory;
mod error;
mod files;
mod index;
mod integrity;
mod journal_tail;
mod log_format;
mod log_writer;
pub(crate) mod owner;
mod recording;
mod replay;
mod resume;
mod segment_reader;
pub(crate) mod thread;

pub use error::HistoryError;
pub use files::{base_path, log_path};
pub use index::{History, Point, RecordedRange};
pub use log_format::{LogEncoder, Mark};
pub use replay::{PastState, Progress, Replay};
