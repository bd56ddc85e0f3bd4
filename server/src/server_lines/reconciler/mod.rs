//! The state machine with which a running node lets the members follow the lines `server.N`.
//!
//! It asks the other servers while the node leads, has no leader, or is starting. Each such node
//! plans and reports, but only the leader makes the changes. Other voters only look for a successor.

mod address_move;
mod planned_changes;
mod readiness_tracker;
mod warnings;

use super::advice::{
    ServerPaths, describe_differences, describe_lost_quorum, describe_minority,
    describe_missing_majority, describe_missing_writes, describe_other_ensembles,
    describe_outdated_host, describe_reset_ensemble,
};
use super::change::Change;
use super::effect::Effect;
use super::inventory::{Inventory, LogSummary, NodeState};
use super::native_ports::NativePorts;
use super::newer_data::{ListedLogs, must_suspend};
use super::planner::{Planner, is_planned_change};
use super::poller::{MIN_POLL_INTERVAL, PollResult, PollResults};
use super::readiness::may_rejoin;
use super::record::Record;
use super::report::{Report, ServerLine, ServerList, Stage};
use super::stored::{UNCONFIRMED_FILE, VOTERS_FILE};
use super::survey::{Answer, Survey};
use super::target::has_unrecorded_lines;
use super::verdict::{has_listed_majority, must_step_back};
use crate::published::{RequiredLog, StartupResult};
use address_move::AddressMove;
use log::Level;
use planned_changes::PlannedChanges;
use readiness_tracker::{ReadinessTracker, SETTLE_TIMEOUT};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use warnings::Warnings;
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{Member, Membership, RoleStatus, Status};
use zabkeeper_runtime_mio::recovery::parts::RestorePoint;

const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while the node serves, and nothing has changed for [`BUSY_PERIOD`].
const IDLE_STEP_INTERVAL: Duration = Duration::from_secs(1);
/// After a node has come or gone, or the members have changed, all are asked often for this long.
const BUSY_PERIOD: Duration = Duration::from_secs(3);
const MEMBER_POLL_INTERVAL: Duration = Duration::from_secs(2);
const ABSENT_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a leader keeps imported sessions for a server that is absent, or that receives data.
const ABSENT_SERVER_TIMEOUT: Duration = Duration::from_secs(30);
const RECEIVING_SERVER_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) enum Action {
    Effect(Effect),
    SaveNativePorts(NativePorts),
    SetDataAside,
    Locate(BTreeMap<NodeId, Member>),
    Redirect(Arc<Membership>),
    RequireTxid(Txid),
    KeepAllSessionsAlive,
    KeepImportedSessionsAlive,
    Submit(Change),
    Poll(BTreeSet<String>, Duration),
    Exit { must_restart: bool },
}

/// All times count from the start of the node.
#[derive(Default)]
pub(super) struct Reconciler {
    pub(super) servers: ServerList,
    pub(super) paths: ServerPaths,
    /// Begins as the start has left it, and is kept up to date, except for what `address_move` has taken.
    start: StartupResult,
    now: Duration,
    actions: Vec<Action>,
    inventory: Option<Inventory>,
    log: Option<LogSummary>,
    outdated_members: Vec<u32>,
    has_stepped_back: bool,
    readiness: ReadinessTracker,
    planned_changes: PlannedChanges,
    warnings: Warnings,
    address_move: AddressMove,
    /// True after a reload, until the log has recorded the lines.
    has_reloaded_lines: bool,
    has_served: bool,
    leading_since: Option<Duration>,
    /// The role, the version of the members, and the followers that are up to date.
    last_state: Option<(RoleStatus, Txid, Vec<NodeId>)>,
    busy_until: Duration,
}

impl Reconciler {
    pub(super) fn new(servers: ServerList, paths: ServerPaths, start: StartupResult) -> Self {
        Self { servers, paths, address_move: AddressMove::new(&start), start, ..Self::default() }
    }

    pub(super) fn step(
        &mut self,
        now: Duration,
        node: &NodeState,
        results: &PollResults,
    ) -> Vec<Action> {
        self.now = now;
        let (status, mut usage) = (&node.status, node.usage);
        self.outdated_members = node.outdated_members.iter().map(|node| node.get()).collect();
        usage.has_writes |= self.start.has_writes;
        self.inventory =
            Inventory::of_running_node(status, self.start.first_members.as_deref(), usage);
        self.log = self.inventory.map(|own| LogSummary::of_running_node(status, own.cluster));
        self.observe(status);
        let is_settled = self.is_settled(status);
        let mut addresses = BTreeSet::new();
        if self.leading_since.is_some() || !is_settled {
            let own = self.servers.own_line().map(ServerLine::request_addr).unwrap_or_default();
            let (mut survey, report) = (results.survey(), self.report(Vec::new()));
            survey.answers.insert(own.clone(), Answer { status: status.clone(), report });
            addresses = survey.addresses_to_ask(&status.membership, &self.servers);
            addresses.remove(&own);
            if let Some(allowed) = self.address_move.allowed_addresses(&self.servers) {
                addresses = &addresses & &allowed;
            }
            survey.is_complete &= addresses.iter().all(|addr| results.get(addr).is_some());
            self.reconcile(node, &survey, results);
        } else {
            self.planned_changes.update(now, Vec::new());
            self.publish(status, Vec::new());
            if status.membership.is_voter(status.node) {
                addresses = self.other_followers(status);
                self.look_for_successor(status.node, results);
            }
        }
        if !self.address_move.located().is_empty() {
            self.actions.push(Action::Locate(self.address_move.located().clone()));
        }
        let is_idle = is_settled && now >= self.busy_until;
        let timeout = if is_idle { IDLE_STEP_INTERVAL } else { STEP_INTERVAL };
        self.actions.push(Action::Poll(addresses, timeout));
        mem::take(&mut self.actions)
    }

    pub(super) fn is_settled(&self, status: &Status) -> bool {
        status.role.is_serving()
            && self.readiness.is_ready()
            && !self.start.is_taking_over
            && !self.start.awaits_majority
    }

    fn other_followers(&self, status: &Status) -> BTreeSet<String> {
        let members = &status.membership;
        let others = members.voters().filter(|node| *node != status.node);
        let lines = others.filter_map(|node| self.servers.line_of(members.members().get(&node)?));
        lines.map(ServerLine::request_addr).filter(|addr| *addr != status.leader_addr).collect()
    }

    /// A follower cannot leave this to its leader, whose line the successor may have given to a new
    /// machine.
    fn look_for_successor(&mut self, node: NodeId, results: &PollResults) {
        let Some(log) = self.log else { return };
        if ListedLogs::find(log, self.report(Vec::new()), &results.survey()).is_replaced() {
            self.step_back(node);
        }
    }

    /// For a node that has stepped back or was refused. The `results` must be newer than its exit.
    pub(super) fn step_after_exit(&self, results: &PollResults) -> Vec<Action> {
        let (survey, restart) = (results.survey(), Action::Exit { must_restart: true });
        let has_answers = survey.is_complete && !results.0.is_empty();
        if self.has_stepped_back {
            // While the node runs, a failure to write this file is only logged.
            vec![Action::Effect(Effect::WriteFile(UNCONFIRMED_FILE, json!(null))), restart]
        } else if self.servers.other_voters().next().is_none() {
            vec![Action::Exit { must_restart: false }]
        } else if !has_answers && survey.leader(None).is_none() {
            vec![Action::Poll(self.servers.other_addresses(), STEP_INTERVAL)]
        } else if may_rejoin(&survey, &self.servers, self.has_served) {
            let text = "the lines server.N want this server, so it starts again, and joins without \
                        its old data";
            let log = Action::Effect(Effect::Log(Level::Info, text.to_owned()));
            vec![log, Action::SetDataAside, restart]
        } else {
            vec![Action::Exit { must_restart: false }]
        }
    }

    pub(super) fn max_age(&self, result: &PollResult) -> Duration {
        match &result.answer {
            _ if self.now < self.busy_until => 2 * MIN_POLL_INTERVAL,
            Some(answer) if answer.is_member() => MEMBER_POLL_INTERVAL,
            _ => ABSENT_POLL_INTERVAL,
        }
    }

    pub(super) fn on_reloaded(&mut self) {
        self.emit(Effect::AllowAddresses(self.address_move.allowed_addresses(&self.servers)));
        self.last_state = None;
        self.has_reloaded_lines = true;
    }

    pub(super) fn on_refused(&mut self, now: Duration, change: Change, reason: String) {
        self.planned_changes.on_refused(now, change.kind, reason);
    }

    fn emit(&mut self, effect: Effect) {
        self.actions.push(Action::Effect(effect));
    }

    fn report(&self, warnings: Vec<String>) -> Report {
        // As after a restart, new lines must not turn an ensemble for tests against its source.
        let is_sole_voter = self.inventory.is_some_and(|own| own.is_sole_voter());
        let is_backup = self.start.restore.as_ref().is_some_and(RestorePoint::is_from_backup);
        let is_suspended =
            self.start.awaits_majority || (self.has_reloaded_lines && is_backup && !is_sole_voter);
        Report {
            warnings,
            inventory: self.inventory,
            log: self.log,
            outdated_members: self.outdated_members.clone(),
            has_served: self.has_served,
            is_restore_active: !is_suspended,
            ..Report::new(&self.servers, Stage::Member)
        }
        .with_restore(self.start.restore.as_ref(), is_suspended)
    }

    fn observe(&mut self, status: &Status) {
        let version = status.membership.version();
        let ready = status.followers.iter().filter(|it| it.ready).map(|it| it.node).collect();
        let state = Some((status.role, version, ready));
        let is_move_durable = self.address_move.finish_if_durable(status);
        if self.last_state != state || is_move_durable {
            (self.last_state, self.busy_until) = (state, self.now + BUSY_PERIOD);
            self.planned_changes.forget_refusals();
            self.save_addresses(status);
            self.has_reloaded_lines =
                self.has_reloaded_lines && has_unrecorded_lines(&self.servers, status);
        }
        self.has_served |= status.role.is_serving();
        if self.has_served {
            // The node now has its leader's log, and the election's own rules protect that.
            self.require(RequiredLog::default());
        }
        let leads = status.role == RoleStatus::Leading { established: true };
        self.leading_since = leads.then(|| self.leading_since.unwrap_or(self.now));
    }

    fn save_addresses(&mut self, status: &Status) {
        if let Some(effect) = self.address_move.follow_own_host(&mut self.servers, status) {
            self.emit(effect);
            self.on_reloaded();
        }
        let effects = self.address_move.save_addresses(&self.servers, status);
        self.actions.extend(effects.into_iter().map(Action::Effect));
        let ports =
            NativePorts::of(self.paths.first_request_port, &self.servers, &status.membership);
        self.actions.push(Action::SaveNativePorts(ports));
    }

    /// Opens the node to clients once a majority of its listed voters belongs to its ensemble.
    fn await_majority(&mut self, status: &Status, survey: &Survey) {
        if status.role.is_serving() && has_listed_majority(status, &self.servers, survey) {
            self.start.awaits_majority = false;
            self.emit(Effect::AwaitMajority(false));
            return self.emit(Effect::RemoveFile(UNCONFIRMED_FILE));
        }
        // As in ZooKeeper, no session runs out while its client has nowhere to connect.
        let serves = |it: &Answer| it.status.role.is_serving() && !it.report.awaits_majority;
        let mut others =
            survey.answers.values().filter(|it| it.status.incarnation != status.incarnation);
        if self.leading_since.is_some() && !others.any(serves) {
            self.actions.push(Action::KeepAllSessionsAlive);
        }
    }

    fn require(&mut self, required: RequiredLog) {
        if mem::replace(&mut self.start.required_log, required).txid() != required.txid() {
            self.actions.push(Action::RequireTxid(required.txid()));
        }
    }

    /// Returns a warning if only a silent server has the entries that a leader needs.
    fn compare_data(
        &mut self,
        node: NodeId,
        survey: &Survey,
        results: &PollResults,
    ) -> Option<String> {
        let (own, report) = (self.inventory?, self.report(Vec::new()));
        let restore = report.restore.as_ref().filter(|_| own.is_sole_voter());
        let is_suspended =
            restore.is_some_and(|point| must_suspend(point, true, &self.servers, results));
        let logs = ListedLogs::find(self.log?, report, survey);
        let has_rival = !logs.prevails() && must_step_back(&own, &self.servers, survey);
        if !self.has_stepped_back && (is_suspended || logs.is_replaced() || has_rival) {
            self.step_back(node);
        }
        if self.has_served {
            return None;
        }
        let mut required = self.start.required_log;
        logs.update(node, &mut required);
        // A server that cannot be elected must not block the others with uncommitted entries.
        if self.now >= SETTLE_TIMEOUT {
            required.last = Txid::ZERO;
        }
        self.require(required);
        (survey.is_complete && logs.lack(required.committed))
            .then(|| describe_missing_writes(required.server_id))
    }

    fn step_back(&mut self, node: NodeId) {
        let text = "a listed server has the data of another ensemble, so this node stops serving, \
                    and starts again to compare the two";
        self.emit(Effect::Log(Level::Warn, format!("{node}: {text}")));
        self.has_stepped_back = true;
        self.start.awaits_majority = true;
        self.emit(Effect::AwaitMajority(true));
        self.emit(Effect::Publish(self.report(Vec::new()).into()));
        self.emit(Effect::WriteFile(UNCONFIRMED_FILE, json!(null)));
        self.actions.push(Action::Exit { must_restart: true });
    }

    fn reconcile(&mut self, node: &NodeState, survey: &Survey, results: &PollResults) {
        let status = &node.status;
        let members = &status.membership;
        if self.address_move.set_located(survey.locate(status, &self.servers)) {
            self.actions.push(Action::Locate(BTreeMap::new()));
        }
        let (mut warnings, mut minority) = (Vec::new(), None);
        if let Some(own) = &self.inventory {
            if let Some(newer) = survey.newer_members(status, own, &self.servers) {
                self.actions.push(Action::Redirect(newer));
            }
            warnings.extend(describe_other_ensembles(own, &self.servers, survey));
            if self.address_move.has_stored_host() {
                warnings.extend(describe_outdated_host(own, &self.servers, survey, &self.paths));
            }
            minority = describe_minority(own, &self.servers, survey, &self.paths);
        }
        warnings.extend(self.compare_data(status.node, survey, results));
        if self.has_stepped_back {
            return;
        }
        if self.start.awaits_majority {
            self.await_majority(status, survey);
        }
        let Some(leader) = survey.leader(Some(members)) else {
            let newest = survey.memberships().find(|it| it.cluster() == members.cluster());
            let members = newest.unwrap_or(members);
            // During a change, a leader needs a quorum of the old voters and of the new ones.
            let pending =
                node.pending_members.iter().filter(|new| new.version() > members.version());
            let warning = [members].into_iter().chain(pending).find_map(|members| {
                describe_lost_quorum(status, members, survey, &self.servers, &self.paths)
            });
            warnings.extend(minority.or(warning).filter(|_| survey.is_complete));
            self.update_readiness(status, survey, None);
            return self.publish(status, warnings);
        };
        warnings.extend(minority.or_else(|| describe_reset_ensemble(node, survey, &self.paths)));
        if self.start.awaits_majority {
            warnings.push(describe_missing_majority(&self.servers));
        }
        let lacks_voters = (self.start.is_taking_over || self.start.awaits_majority)
            && members.voters().eq([status.node]);
        let planner = Planner::new(&leader.status, survey, lacks_voters);
        let changes = planner.changes();
        let progress = planner.members.changes().status.as_ref();
        let is_changing =
            !changes.is_empty() || progress.is_some_and(|it| is_planned_change(it.id));
        let idle = (survey.is_complete && !is_changing).then_some(&planner);
        self.update_readiness(status, survey, idle);
        self.follow_takeover(&planner);
        if survey.is_complete {
            warnings.extend(describe_differences(&planner, &self.paths));
            warnings.extend(changes.iter().filter_map(|Change { kind, .. }| {
                Some(format!("{kind} fails: {}", self.planned_changes.refusal_of(kind)?))
            }));
            self.publish(status, warnings);
        }
        let due = self.planned_changes.update(self.now, changes);
        let leads = leader.status.incarnation == status.incarnation;
        if leads && let Some(change) = due {
            if self.planned_changes.refusal_of(&change.kind).is_none() {
                self.emit(Effect::Log(Level::Info, format!("{}: {}", status.node, change.kind)));
            }
            self.actions.push(Action::Submit(change));
        }
    }

    fn update_readiness(&mut self, status: &Status, survey: &Survey, idle: Option<&Planner<'_>>) {
        if let Some(readiness) =
            self.readiness.update(self.now, &self.servers, status, survey, idle)
        {
            self.emit(Effect::SetReadiness(readiness));
        }
    }

    /// Some clients of imported sessions know only a server that does not serve yet.
    fn follow_takeover(&mut self, planner: &Planner<'_>) {
        let Planner { leader, members, record, .. } = planner;
        let is_absent = record.pending.iter().any(|id| planner.member_of(*id).is_none())
            || !leader.absent_members().is_empty();
        let is_receiving = leader.followers.iter().any(|follower| !follower.ready);
        if self.leading_since.is_some_and(|since| {
            (is_absent && self.now < since + ABSENT_SERVER_TIMEOUT)
                || (is_receiving && self.now < since + RECEIVING_SERVER_TIMEOUT)
        }) {
            self.actions.push(Action::KeepImportedSessionsAlive);
        }
        let is_voter = |id: &u32| record.lines.get(id).is_some_and(|line| !line.is_observer);
        if self.start.is_taking_over
            && Record::read(members).is_some()
            && !record.pending.iter().any(is_voter)
            && members.voters().all(|node| planner.is_ready(node))
        {
            let text = "the takeover is complete: all voters have the data";
            self.emit(Effect::Log(Level::Info, text.to_owned()));
            self.start.is_taking_over = false;
            self.emit(Effect::RemoveFile(VOTERS_FILE));
        }
    }

    fn publish(&mut self, status: &Status, warnings: Vec<String>) {
        for text in self.warnings.update(self.now, &warnings) {
            self.emit(Effect::Log(Level::Warn, format!("{}: {text}", status.node)));
        }
        self.emit(Effect::Publish(self.report(warnings).into()));
    }
}
