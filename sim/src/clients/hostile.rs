//! Misbehaving clients. They send nothing, leave requests unfinished, do not read their answers,
//! arrive in large numbers, or send requests that are small but costly.

use super::commands;
use crate::plan::Plan;
use crate::plan::fault::{Fault, HostileKind, PlannedFault, ZkHostileKind};
use std::fmt::Debug;
use std::iter;
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_proto::client::ClientRequest;
use zabkeeper_tree::api::{
    self, Command, ExpectedState, Op, ParentPolicy, Path, Query, Step, Txn, Watch, WatchScope,
};

/// Size in bytes of a value that many clients watch. It fits into the quarter of most budgets that
/// unreported changes may use.
const LARGE_VALUE_BYTES: usize = 17_000;
/// Size in bytes of a watched value that is small enough to be reported without reserving memory.
const SMALL_VALUE_BYTES: usize = 16;
/// Number of keys in the subtree that clients try to delete.
const SUBTREE_KEYS: usize = 40;
/// Number of levels of the deep key that clients write.
const DEEP_KEY_LEVELS: usize = 256;
/// Number of levels that one write may add to a key, because it creates only a limited number of
/// missing parents.
const LEVELS_PER_WRITE: usize = 32;
/// Watches of a client that writes the deep key `deep/m/m/...`. The first two are above the key.
/// The others are unrelated, and sort before and after it.
const DEEP_KEY_WATCHES: [(&str, WatchScope); 5] = [
    ("deep", WatchScope::Children),
    ("deep/m/m", WatchScope::Subtree),
    ("beside", WatchScope::Subtree),
    ("deep/m/m/a", WatchScope::Node),
    ("deep/z", WatchScope::Subtree),
];

/// Misbehaving client.
#[derive(Clone, Debug)]
pub struct HostileClient {
    pub(crate) kind: HostileKind,
    pub(crate) request_count: u32,
}

impl HostileClient {
    /// Native requests that the client sends as soon as it has connected. Their answers are not checked.
    pub fn initial_requests(&self) -> Vec<ClientRequest> {
        let watched = Path::parse("watched").expect("a plain segment");
        let value = vec![b'g'; 400].into();
        let level = ReadLevel::Local(Revision::ZERO);
        let parent = Path::parse("k").expect("a plain segment");
        let op = match self.kind {
            HostileKind::Silent | HostileKind::ZooKeeper(_) => return Vec::new(),
            HostileKind::Unfinished => {
                let path = Path::parse("guest").expect("a plain segment");
                Op::Write(Command::Set { path, value })
            }
            HostileKind::Uploading => {
                let path = Path::parse("guest").expect("a plain segment");
                Op::Write(Command::Set { path, value: vec![b'g'; LARGE_VALUE_BYTES].into() })
            }
            HostileKind::Deleting => return to_requests(failing_deletes(self.request_count)),
            HostileKind::NeverReading | HostileKind::SlowReading => {
                let after = None;
                let path = parent;
                let limit = u32::MAX;
                let query = Query::List { path, recursive: true, after, limit, with_values: true };
                Op::Read { query, level }
            }
            HostileKind::StatusPolling | HostileKind::InvalidRequests => Op::Status,
            HostileKind::Pipelining => {
                Op::Read { query: Query::Get { path: commands::key_path(1) }, level }
            }
            // All clients of this kind watch the same key before they write to it, so each write
            // causes many watch events.
            HostileKind::WatchingLarge => {
                let path = watched.clone();
                let value = vec![b'g'; LARGE_VALUE_BYTES].into();
                Op::Write(Command::Set { path, value })
            }
            HostileKind::WatchingSmall => {
                let path = watched.clone();
                let value = vec![b'g'; SMALL_VALUE_BYTES].into();
                Op::Write(Command::Set { path, value })
            }
            HostileKind::DeepPaths => {
                let path = Path::parse(&["a"; 2_000].join("/")).expect("a plain segment");
                Op::Read { query: Query::Get { path }, level }
            }
            HostileKind::Transacting => Op::Write(Command::Txn(txn_of_tiny_elements())),
            HostileKind::WritingDeep => return to_requests(deep_writes(self.request_count)),
        };
        let watch = || {
            let watch = Watch { path: watched.clone(), scope: WatchScope::Node, values: true };
            Op::Read { query: Query::Watch { watch, after: None }, level }
        };
        let nth_op = |n: u32| {
            let watches =
                matches!(self.kind, HostileKind::WatchingLarge | HostileKind::WatchingSmall)
                    && n + 1 < self.request_count;
            if watches { watch() } else { op.clone() }
        };
        to_requests((0..self.request_count).map(nth_op))
    }

    /// True if the last byte of the first request never arrives.
    pub fn never_finishes_request(&self) -> bool {
        matches!(self.kind, HostileKind::Unfinished | HostileKind::Uploading)
    }

    /// True if the requests are invalid.
    pub fn sends_invalid_requests(&self) -> bool {
        self.kind == HostileKind::InvalidRequests
    }

    /// Read rate in bytes per second; 0 if the client reads no answers.
    pub fn read_bytes_per_second(&self) -> Option<u64> {
        match self.kind {
            HostileKind::NeverReading | HostileKind::ZooKeeper(ZkHostileKind::NeverReading) => {
                Some(0)
            }
            HostileKind::SlowReading => Some(2_000),
            HostileKind::Silent
            | HostileKind::Unfinished
            | HostileKind::StatusPolling
            | HostileKind::Pipelining
            | HostileKind::InvalidRequests
            | HostileKind::WatchingLarge
            | HostileKind::WatchingSmall
            | HostileKind::DeepPaths
            | HostileKind::Transacting
            | HostileKind::Uploading
            | HostileKind::Deleting
            | HostileKind::WritingDeep
            | HostileKind::ZooKeeper(_) => Some(10_000_000),
        }
    }
}

/// Turns operations into requests with consecutive ids.
fn to_requests(ops: impl Iterator<Item = Op>) -> Vec<ClientRequest> {
    (0..).zip(ops).map(|(id, op)| ClientRequest { id, timeout_ms: 5_000, op }).collect()
}

/// A transaction of 256 checks and steps, each as short as possible. Its checks hold, so it
/// executes only a few of the steps and has a small answer.
fn txn_of_tiny_elements() -> Txn {
    let path = Path::parse("t").expect("a plain segment");
    Txn {
        checks: vec![api::Check { path: path.clone(), expected: ExpectedState::Absent }; 120],
        then: vec![Step::Get(path.clone()); 16],
        otherwise: vec![Step::Get(path); 120],
    }
}

/// Creates a subtree, and then sends `count` transactions that fail after they have deleted it.
fn failing_deletes(count: u32) -> impl Iterator<Item = Op> {
    let parent = Path::parse("sub").expect("a plain segment");
    let set = |index: usize| Step::Set {
        path: parent.child(&index.to_string()).expect("a plain segment"),
        value: Vec::new().into(),
        parents: ParentPolicy::Make,
    };
    let create = (0..SUBTREE_KEYS).map(set).collect();
    let delete = vec![Step::Delete { path: parent, recursive: true }; 2];
    let steps = iter::once(create).chain(iter::repeat_n(delete, count as usize));
    steps.map(|then| Op::Write(Command::Txn(Txn { then, ..Txn::default() })))
}

/// Sets watches around the deep key, creates the key in several steps, and then overwrites it
/// `writes` times.
fn deep_writes(writes: u32) -> impl Iterator<Item = Op> {
    let watch = |(path, scope)| {
        let path = Path::parse(path).expect("plain segments");
        let query = Query::Watch { watch: Watch { path, scope, values: true }, after: None };
        Op::Read { query, level: ReadLevel::Local(Revision::ZERO) }
    };
    let set = |levels: usize| {
        let path = Path::parse(&format!("deep{}", "/m".repeat(levels - 1)));
        let path = path.expect("plain segments");
        let value = vec![b'g'; SMALL_VALUE_BYTES].into();
        Op::Write(Command::Set { path, value })
    };
    let levels = (LEVELS_PER_WRITE..=DEEP_KEY_LEVELS)
        .step_by(LEVELS_PER_WRITE)
        .chain((0..writes).map(|_| DEEP_KEY_LEVELS));
    DEEP_KEY_WATCHES.into_iter().map(watch).chain(levels.map(set))
}

/// Size in bytes of the largest value that misbehaving clients write in a run.
pub(crate) fn max_value_bytes(plan: &Plan) -> u64 {
    let writes_large_values = |planned: &PlannedFault| {
        matches!(
            planned.fault,
            Fault::HostileClients { kind: HostileKind::WatchingLarge | HostileKind::Uploading, .. }
        )
    };
    if plan.faults.iter().any(writes_large_values) { LARGE_VALUE_BYTES as u64 } else { 0 }
}
