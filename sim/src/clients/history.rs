//! Calls of clients, with their times and results.

use super::commands;
use crate::plan::op::{OpKind, PlannedOp};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::panic;
use zabkeeper_core::types::{Micros, Operation, Payload, ReadLevel, Revision};
use zabkeeper_tree::api::{CallerId, Command, Op, Query, RequestResult, Response};

/// Request of a simulated client, with its times and its result.
#[derive(Clone, Debug)]
pub struct ClientCall {
    /// Operation of the client, as described in the plan of the run.
    pub op: PlannedOp,
    /// Query of a read. For a write, a query for the written key.
    pub query: Query,
    /// Required freshness of the answer to a read.
    pub level: ReadLevel,
    /// Encoded command of a write.
    pub command: Option<Payload>,
    /// The callers for which nodes have submitted the call.
    pub(crate) callers: BTreeSet<CallerId>,
    /// Time at which the call began; `None` until then.
    pub started_at: Option<u64>,
    /// Lowest revision that the answer may show. It depends on what clients had seen when the call
    /// began, and on how old the returned state may be.
    pub min_revision: Revision,
    /// Newest revision that this client had seen when the call began.
    pub seen_revision: Revision,
    /// Time at which the call ended, and its result.
    pub outcome: Option<(u64, RequestResult<Response>)>,
    /// True if the call ended before a new ensemble replaced the old one. The checks at the end of
    /// the run skip such a call.
    pub from_old_ensemble: bool,
}

/// All clients and their calls.
#[derive(Debug, Default)]
pub struct CallHistory {
    /// All calls. The id of a call is its index in this list.
    pub calls: Vec<ClientCall>,
    seen_revision_by_client: BTreeMap<u32, Revision>,
    /// Last time at which a node has submitted a request of a client for a caller.
    submission_times: BTreeMap<u32, BTreeMap<CallerId, u64>>,
    /// Newest revision that any client had seen, over time. Local reads do not count. Each entry
    /// contains the time at which this revision increased, and its new value.
    seen_revision_timeline: Vec<(u64, Revision)>,
}

/// Limits in microseconds on the age of the state that a local read of a key returns. Each client
/// with an odd number uses one of them. The other clients, and all local listings, accept a state
/// of any age.
const MAX_STALENESS_MICROS: [u64; 2] = [10_000, 200_000];

/// Required freshness of the answer to an operation.
const fn read_level(op: &PlannedOp) -> ReadLevel {
    match op.kind {
        OpKind::LocalGet if op.client % 2 == 1 => {
            let within = Micros::new(MAX_STALENESS_MICROS[op.client as usize / 2 % 2]);
            ReadLevel::Recent { within, seen: Revision::ZERO }
        }
        OpKind::LocalGet | OpKind::LocalList => ReadLevel::Local(Revision::ZERO),
        _ => ReadLevel::Linearizable,
    }
}

impl CallHistory {
    /// Creates the calls for these operations.
    pub fn new(ops: &[PlannedOp]) -> Self {
        let mut history = Self::default();
        for op in ops {
            history.add(op.clone());
        }
        history
    }

    /// Adds a call. Returns its number.
    pub fn add(&mut self, op: PlannedOp) -> usize {
        let command = commands::to_command(self.calls.len(), &op);
        let query = commands::to_query(&op);
        self.add_custom(op, query, command)
    }

    /// Adds a call with this query and command, instead of those that `op` describes. Returns the
    /// number of the call.
    pub fn add_custom(&mut self, op: PlannedOp, query: Query, command: Option<Command>) -> usize {
        let id = self.calls.len();
        self.calls.push(ClientCall {
            command: command.map(|command| command.encode()),
            level: read_level(&op),
            query,
            op,
            callers: BTreeSet::new(),
            started_at: None,
            min_revision: Revision::ZERO,
            seen_revision: Revision::ZERO,
            outcome: None,
            from_old_ensemble: false,
        });
        id
    }

    /// Forgets what a client has seen, because a new client takes over its number.
    pub fn forget_client(&mut self, client: u32) {
        self.seen_revision_by_client.remove(&client);
    }

    /// Forgets which revisions the clients have seen, because the revisions of a new ensemble start
    /// at zero. The checks at the end of the run skip all calls that have already ended.
    pub fn reset_revisions(&mut self) {
        self.seen_revision_by_client.clear();
        self.seen_revision_timeline.clear();
        for call in &mut self.calls {
            call.from_old_ensemble = call.outcome.is_some();
            call.min_revision = Revision::ZERO;
            call.seen_revision = Revision::ZERO;
        }
    }

    /// Records the start of a call, and the lowest revision that its answer may show.
    pub fn record_start(&mut self, id: usize, now: u64) {
        let max_age = match self.base_op(id) {
            Op::Read { level: ReadLevel::Local(_), .. } => u64::MAX,
            // A node with a slow clock underestimates the age of its state. The check therefore
            // tolerates a state that is up to a quarter older than the client accepts.
            Op::Read { level: ReadLevel::Recent { within, .. }, .. } => within.get() * 5 / 4,
            _ => 0,
        };
        let min_revision =
            now.checked_sub(max_age).map_or(Revision::ZERO, |at| self.newest_revision_seen_at(at));
        let call = &mut self.calls[id];
        call.started_at = Some(now);
        call.min_revision = min_revision;
        call.seen_revision =
            self.seen_revision_by_client.get(&call.op.client).copied().unwrap_or_default();
    }

    pub(crate) fn record_submission(&mut self, client: u32, caller: CallerId, now: u64) {
        self.submission_times.entry(client).or_default().insert(caller, now);
    }

    /// Adds the callers of all requests that its client has sent during a call. The requests of a
    /// client with a session do not show the call to which they belong.
    pub(crate) fn add_callers_of_client(&mut self, id: usize) {
        let call = &mut self.calls[id];
        let submissions = self.submission_times.get(&call.op.client).into_iter().flatten();
        let recent = submissions.filter(|(_, at)| Some(**at) >= call.started_at);
        call.callers.extend(recent.map(|(caller, _)| *caller));
    }

    /// Operation of a call, including the newest revision that its client has seen.
    pub fn op_with_revision(&self, id: usize) -> Op {
        let mut op = self.base_op(id);
        op.see(self.calls[id].seen_revision);
        op
    }

    /// Operation of a call, without the newest revision that its client has seen. The production
    /// client adds that revision itself.
    pub fn base_op(&self, id: usize) -> Op {
        let call = &self.calls[id];
        match call.command.as_ref().map(|bytes| Command::decode(bytes)) {
            Some(Ok(command)) => Op::Write(command),
            Some(Err(error)) => panic!("{:?} has a command that is {error}", call.op),
            None => Op::Read { query: call.query.clone(), level: call.level },
        }
    }

    /// Records the result of a call. Returns false if the call had already ended.
    pub fn record_result(&mut self, id: usize, now: u64, result: RequestResult<Response>) -> bool {
        let call = &mut self.calls[id];
        if call.outcome.is_some() {
            return false;
        }
        let seen = result.seen_revision();
        let client_seen = self.seen_revision_by_client.entry(call.op.client).or_default();
        *client_seen = seen.max(*client_seen);
        if !call.op.kind.is_local()
            && seen
                > self.seen_revision_timeline.last().map_or(Revision::ZERO, |(_, newest)| *newest)
        {
            self.seen_revision_timeline.push((now, seen));
        }
        self.calls[id].outcome = Some((now, result));
        true
    }

    /// Newest revision that any client had seen at the time `at`. Local reads do not count.
    fn newest_revision_seen_at(&self, at: u64) -> Revision {
        let upto = self.seen_revision_timeline.partition_point(|(since, _)| *since <= at);
        upto.checked_sub(1).map_or(Revision::ZERO, |last| self.seen_revision_timeline[last].1)
    }
}
