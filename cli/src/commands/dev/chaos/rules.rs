//! Decides which requests get a fault, without I/O.

use super::fault::{FiredFault, RequestFault, Rule};
use super::request::{Operation, RequestSummary};
use crate::output::shorten;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use zabkeeper_core::types::SessionId;
use zabkeeper_tree::api::MAX_PATH_BYTES;

pub(super) const MAX_PENDING_RULES: usize = 1000;
pub(super) const MAX_FIRED_FAULTS: usize = 10_000;
const MAX_RANDOM_DELAY_MILLIS: u64 = 200;

/// The rules and counters since the last DELETE.
#[derive(Default)]
pub(super) struct Rules {
    last_id: u64,
    pending: BTreeMap<u64, Rule>,
    fired: VecDeque<FiredFault>,
    random: Option<RandomMode>,
    requests: u64,
    requests_by_session: BTreeMap<SessionId, u64>,
}

impl Rules {
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns the rule's id, or `None` if too many are pending.
    pub(super) fn add(&mut self, rule: Rule) -> Option<u64> {
        let id = (self.pending.len() < MAX_PENDING_RULES).then(|| self.next_id())?;
        self.pending.insert(id, rule);
        Some(id)
    }

    /// Returns the id of all random faults.
    pub(super) fn start_random(&mut self, seed: u64, rate: f64) -> u64 {
        let id = self.next_id();
        let seeds = StdRng::seed_from_u64(seed);
        self.random = Some(RandomMode { id, rate, seeds, generators: BTreeMap::new() });
        id
    }

    /// Counts a request. Returns its fault, and the entry for [`Self::record`].
    pub(super) fn decide(
        &mut self,
        session: SessionId,
        request: &RequestSummary<'_>,
    ) -> Option<(RequestFault, FiredFault)> {
        self.requests += 1;
        let number = *self.requests_by_session.entry(session).and_modify(|n| *n += 1).or_insert(1);
        // Draw for every request, so that a rule does not shift the later random faults.
        let random = self.random.as_mut().and_then(|mode| Some((mode.id, mode.draw(session)?)));
        let ((id, fault), operation) = match self.take_rule(session, request) {
            Some((id, rule)) => ((id, rule.fault), matching_operation(&rule, request)),
            None => (random?, request.operations.first()),
        };
        let fired = FiredFault {
            millis: fault.millis(),
            session: Some(session),
            request: Some(number),
            op: Some(request.op),
            path: operation.map(|it| shorten(&it.path, "/".len() + MAX_PATH_BYTES)),
            ..FiredFault::new(id, fault.name())
        };
        Some((fault, fired))
    }

    /// Removes the oldest rule that is due. If there is none, the request counts towards `skip`.
    fn take_rule(
        &mut self,
        session: SessionId,
        request: &RequestSummary<'_>,
    ) -> Option<(u64, Rule)> {
        let is_due = |rule: &Rule| rule.skip == 0 && matches(rule, session, request);
        if let Some((&id, _)) = self.pending.iter().find(|(_, rule)| is_due(rule)) {
            return self.pending.remove_entry(&id);
        }
        for rule in self.pending.values_mut().filter(|rule| matches(rule, session, request)) {
            rule.skip -= 1;
        }
        None
    }

    pub(super) fn record(&mut self, fault: FiredFault) {
        if self.fired.len() == MAX_FIRED_FAULTS {
            self.fired.pop_front();
        }
        self.fired.push_back(fault);
    }

    pub(super) fn remove_session(&mut self, session: SessionId) {
        self.requests_by_session.remove(&session);
        if let Some(mode) = &mut self.random {
            mode.generators.remove(&session);
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let pending: Value = self.pending.iter().map(|(id, rule)| rule.to_json(*id)).collect();
        let fired: Value = self.fired.iter().map(FiredFault::to_json).collect();
        json!({"requests": self.requests, "pending": pending, "fired": fired})
    }
}

fn matches(rule: &Rule, session: SessionId, request: &RequestSummary<'_>) -> bool {
    let matches_whole_request = rule.under.is_none() && rule.op.is_none_or(|op| op == request.op);
    rule.session.is_none_or(|it| it == session)
        && (matches_whole_request || matching_operation(rule, request).is_some())
}

fn matching_operation<'a>(
    rule: &Rule,
    request: &'a RequestSummary<'_>,
) -> Option<&'a Operation<'a>> {
    request.operations.iter().find(|operation| {
        rule.op.is_none_or(|op| op == request.op || op == operation.op)
            && rule.under.as_deref().is_none_or(|root| is_under(&operation.path, root))
    })
}

fn is_under(path: &str, root: &str) -> bool {
    let rest = path.strip_prefix(root.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Each session has its own generator, so that its faults do not depend on the timing of others.
struct RandomMode {
    id: u64,
    rate: f64,
    /// Seeds the generators, in the order of the sessions' first requests.
    seeds: StdRng,
    generators: BTreeMap<SessionId, StdRng>,
}

impl RandomMode {
    fn draw(&mut self, session: SessionId) -> Option<RequestFault> {
        let rng =
            self.generators.entry(session).or_insert_with(|| StdRng::from_rng(&mut self.seeds));
        rng.random_bool(self.rate).then(|| match rng.random_range(0..3) {
            0 => RequestFault::LoseRequest,
            1 => RequestFault::LoseReply,
            _ => RequestFault::Delay { millis: rng.random_range(1..=MAX_RANDOM_DELAY_MILLIS) },
        })
    }
}
