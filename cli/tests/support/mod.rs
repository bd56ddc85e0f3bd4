//! The harness for tests with real nodes. A [`TestNode`] is one process with its files, and a
//! [`TestEnsemble`] is several that know each other.

#![allow(dead_code, unused_imports, reason = "each test program uses a part of it")]

mod addresses;
mod ensemble;
pub(crate) mod flood;
mod http;
mod node;
mod values;

pub(crate) use addresses::{Addresses, Port, own_host, spare_host, unused_addr};
pub(crate) use ensemble::{TestEnsemble, TestEnsembleBuilder};
pub(crate) use http::{Connection, Http, HttpReply, http_get};
pub(crate) use node::{TestNode, kill_leader_last, read_node_token};
pub(crate) use values::{filler, text};

use std::time::{Duration, Instant};
use zabkeeper_tree::api::Path;

/// The source of a library for [`TestNode::spawn_preloaded`], with which files slow down the disk.
pub(crate) const SLOW_JOURNAL: &str = include_str!("slow_journal.c");

/// Parses a valid key.
pub(crate) fn key(text: &str) -> Path {
    Path::parse(text).expect("a well-formed key")
}

/// Returns the result and the duration of `work`.
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let start = Instant::now();
    let result = work();
    (result, start.elapsed())
}
