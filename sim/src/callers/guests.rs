//! Misbehaving clients. They send nothing, leave requests unfinished, do not read their answers,
//! arrive in large numbers, or send requests that are small but costly.

use crate::callers::app;
use crate::check::Check;
use crate::run::plan::{Fault, GuestKind, Plan, Planned};
use crate::world::World;
use std::iter;
use std::net::{IpAddr, Ipv4Addr};
use zabkeeper_core::store::{
    self, Command, Expected, Op, Parents, Path, Query, Reach, Step, Txn, Watch,
};
use zabkeeper_core::words::{NodeId, ReadLevel, Revision};
use zabkeeper_proto::client::ClientRequest;

/// Size in bytes of a value that many clients watch. It fits into the quarter of most budgets that
/// unreported changes may use.
const BIG: usize = 17_000;
/// Size in bytes of a watched value that is small enough to be reported without reserving memory.
const SMALL: usize = 16;
/// Number of keys in the subtree that clients try to delete.
const SUBTREE_KEYS: usize = 40;
/// Number of levels of the deep key that clients write.
const DEEP: usize = 256;
/// Number of levels that one write may add to a key, because it creates only a limited number of
/// missing parents.
const LEVELS_AT_ONCE: usize = 32;
/// Watches of a client that writes the deep key `deep/m/m/...`. The first two are above the key.
/// The others are unrelated, and sort before and after it.
const AROUND_DEEP: [(&str, Reach); 5] = [
    ("deep", Reach::Children),
    ("deep/m/m", Reach::Subtree),
    ("beside", Reach::Subtree),
    ("deep/m/m/a", Reach::Node),
    ("deep/z", Reach::Subtree),
];

/// Misbehaving client.
#[derive(Clone, Debug)]
pub struct Guest {
    kind: GuestKind,
    requests: u32,
}

impl Guest {
    /// Requests that the client sends as soon as it has connected. Their answers are not checked.
    pub fn asks(&self) -> Vec<ClientRequest> {
        let watched = Path::parse("watched").expect("a plain segment");
        let (value, level) = (vec![b'g'; 400].into(), ReadLevel::Local(Revision::ZERO));
        let top = Path::parse("k").expect("a plain segment");
        let op = match self.kind {
            GuestKind::Silent => return Vec::new(),
            GuestKind::Unfinished => {
                let path = Path::parse("guest").expect("a plain segment");
                Op::Write(Command::Set { path, value })
            }
            GuestKind::Uploading => {
                let path = Path::parse("guest").expect("a plain segment");
                Op::Write(Command::Set { path, value: vec![b'g'; BIG].into() })
            }
            GuestKind::Deleting => return numbered(failing_deletes(self.requests)),
            GuestKind::Deaf | GuestKind::Slow => {
                let after = None;
                let (path, limit) = (top, u32::MAX);
                let query = Query::List { path, recursive: true, after, limit, values: true };
                Op::Read { query, level }
            }
            GuestKind::Curious | GuestKind::Confused => Op::Status,
            GuestKind::Eager => Op::Read { query: Query::Get { path: app::path(1) }, level },
            // All clients of this kind watch the same key before they write to it, so each write
            // causes many watch events.
            GuestKind::Watching => {
                let (path, value) = (watched.clone(), vec![b'g'; BIG].into());
                Op::Write(Command::Set { path, value })
            }
            GuestKind::WatchingSmall => {
                let (path, value) = (watched.clone(), vec![b'g'; SMALL].into());
                Op::Write(Command::Set { path, value })
            }
            GuestKind::Deep => {
                let path = Path::parse(&["a"; 2_000].join("/")).expect("a plain segment");
                Op::Read { query: Query::Get { path }, level }
            }
            GuestKind::Transacting => Op::Write(Command::Transact(tiny_elements())),
            GuestKind::WritingDeep => return numbered(deep_writes(self.requests)),
        };
        let watch = || {
            let watch = Watch { path: watched.clone(), reach: Reach::Node, values: true };
            Op::Read { query: Query::Watch { watch, after: None }, level }
        };
        let nth = |n: u32| {
            let watches = matches!(self.kind, GuestKind::Watching | GuestKind::WatchingSmall)
                && n + 1 < self.requests;
            if watches { watch() } else { op.clone() }
        };
        numbered((0..self.requests).map(nth))
    }

    /// True if the last byte of the first request never arrives.
    pub fn stops_amid(&self) -> bool {
        matches!(self.kind, GuestKind::Unfinished | GuestKind::Uploading)
    }

    /// True if the requests are invalid.
    pub fn is_confused(&self) -> bool {
        self.kind == GuestKind::Confused
    }

    /// Read rate in bytes per second; 0 if the client reads no answers.
    pub fn takes(&self) -> Option<u64> {
        match self.kind {
            GuestKind::Deaf => Some(0),
            GuestKind::Slow => Some(2_000),
            GuestKind::Silent
            | GuestKind::Unfinished
            | GuestKind::Curious
            | GuestKind::Eager
            | GuestKind::Confused
            | GuestKind::Watching
            | GuestKind::WatchingSmall
            | GuestKind::Deep
            | GuestKind::Transacting
            | GuestKind::Uploading
            | GuestKind::Deleting
            | GuestKind::WritingDeep => Some(10_000_000),
        }
    }
}

/// Turns operations into requests with consecutive ids.
fn numbered(ops: impl Iterator<Item = Op>) -> Vec<ClientRequest> {
    (0..).zip(ops).map(|(id, op)| ClientRequest { id, timeout_ms: 5_000, op }).collect()
}

/// A transaction of 256 checks and steps, each as short as possible. Its checks hold, so it
/// executes only a few of the steps and has a small answer.
fn tiny_elements() -> Txn {
    let path = Path::parse("t").expect("a plain segment");
    Txn {
        checks: vec![store::Check { path: path.clone(), expected: Expected::Absent }; 120],
        then: vec![Step::Get(path.clone()); 16],
        otherwise: vec![Step::Get(path); 120],
    }
}

/// Creates a subtree, and then sends `count` transactions that fail after they have deleted it.
fn failing_deletes(count: u32) -> impl Iterator<Item = Op> {
    let top = Path::parse("sub").expect("a plain segment");
    let set = |number: usize| Step::Set {
        path: top.child(&number.to_string()).expect("a plain segment"),
        value: Vec::new().into(),
        parents: Parents::Make,
    };
    let create = (0..SUBTREE_KEYS).map(set).collect();
    let delete = vec![Step::Delete { path: top, recursive: true }; 2];
    let steps = iter::once(create).chain(iter::repeat_n(delete, count as usize));
    steps.map(|then| Op::Write(Command::Transact(Txn { then, ..Txn::default() })))
}

/// Sets watches around the deep key, creates the key in several steps, and then overwrites it
/// `writes` times.
fn deep_writes(writes: u32) -> impl Iterator<Item = Op> {
    let watch = |(path, reach)| {
        let path = Path::parse(path).expect("plain segments");
        let query = Query::Watch { watch: Watch { path, reach, values: true }, after: None };
        Op::Read { query, level: ReadLevel::Local(Revision::ZERO) }
    };
    let set = |levels: usize| {
        let path = Path::parse(&format!("deep{}", "/m".repeat(levels - 1)));
        let (path, value) = (path.expect("plain segments"), vec![b'g'; SMALL].into());
        Op::Write(Command::Set { path, value })
    };
    let levels = (LEVELS_AT_ONCE..=DEEP).step_by(LEVELS_AT_ONCE).chain((0..writes).map(|_| DEEP));
    AROUND_DEEP.into_iter().map(watch).chain(levels.map(set))
}

/// Size in bytes of the largest value that misbehaving clients write in a run.
pub(crate) fn largest(plan: &Plan) -> u64 {
    let writes_big = |planned: &Planned| {
        matches!(
            planned.fault,
            Fault::Guests { kind: GuestKind::Watching | GuestKind::Uploading, .. }
        )
    };
    if plan.faults.iter().any(writes_big) { BIG as u64 } else { 0 }
}

impl World {
    /// Connects `count` misbehaving clients to a node, each from its own address if `apart` is
    /// true.
    pub(crate) fn guests(
        &mut self,
        node: NodeId,
        kind: GuestKind,
        (count, requests): (u32, u32),
        apart: bool,
    ) -> Check {
        if self.quiet.is_some() || self.host(node).process.is_none() || self.host(node).twin {
            return Ok(());
        }
        self.mark(&format!("guests: {kind:?}"));
        for n in 0..count {
            let [_, _, c, d] = if apart { n.to_be_bytes() } else { [0; 4] };
            let addr = IpAddr::V4(Ipv4Addr::new(10, 9, c, d));
            self.open_guest(node, Guest { kind, requests }, addr);
        }
        Ok(())
    }
}
