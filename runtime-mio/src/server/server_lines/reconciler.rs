//! The thread of a running node that lets the members follow the lines `server.N`.
//!
//! It asks the other servers while the node leads, has no leader, or is starting. Each such node
//! plans and reports, but only the leader makes the changes.

use super::advice::{
    ServerPaths, describe_differences, describe_lost_quorum, describe_missing_majority,
    describe_other_ensembles,
};
use super::inventory::Inventory;
use super::native_ports::NativePorts;
use super::old_directory;
use super::planner::{Change, Planner, is_planned_change};
use super::poller::{MIN_POLL_INTERVAL, PollResult, Poller};
use super::readiness::{is_becoming_voter, is_superseded, may_rejoin};
use super::record::Record;
use super::reloader::Reloader;
use super::report::{Report, ServerLine, ServerList, Stage};
use super::standing::lists_all_members;
use super::stored::{self, HOST_FILE, UNCONFIRMED_FILE, VOTERS_FILE, save_own_addresses};
use super::survey::{Answer, Survey};
use super::target::differing_lines;
use super::trusted_hosts::{EnsembleHosts, trust_lines};
use super::verdict::{has_listed_majority, must_step_back};
use crate::admin_client::AdminClient;
use crate::config::request_hosts::HostPattern;
use crate::engine::exit_reason::ExitReason;
use crate::engine::handle::EngineRequest;
use crate::engine::published::Readiness;
use crate::engine::start_error::StartError;
use crate::server::handle::{Handle, LoopRequest};
use crate::tls::{HostSource, node_connector};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{HaltReason, Member, RoleStatus, Status};

const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while the node serves, and nothing has changed for [`BUSY_PERIOD`].
const IDLE_STEP_INTERVAL: Duration = Duration::from_secs(1);
/// After a node has come or gone, or the members have changed, all are asked often for this long.
const BUSY_PERIOD: Duration = Duration::from_secs(3);
const MEMBER_POLL_INTERVAL: Duration = Duration::from_secs(2);
const ABSENT_POLL_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Connections to the ZooKeeper port wait at most this long for the first answers of the others.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// A node with its data answers `imok` after this time, even if the ensemble has not settled.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Ordinary elections and changes end sooner, and need no line in the log.
const LOG_DELAY: Duration = Duration::from_secs(2);
/// How long a leader keeps imported sessions for a server that is absent, or that receives data.
const ABSENT_SERVER_TIMEOUT: Duration = Duration::from_secs(30);
const RECEIVING_SERVER_TIMEOUT: Duration = Duration::from_secs(300);

/// The thread ends with its node.
#[derive(Debug)]
pub struct ReconcilerThread {
    thread: JoinHandle<Reconciler>,
    has_stepped_back: Arc<AtomicBool>,
}

impl ReconcilerThread {
    /// `servers` is what [`prepare`](crate::server::takeover::prepare) has left.
    pub fn spawn(
        handle: Handle,
        servers: ServerList,
        paths: ServerPaths,
        reloader: Option<Reloader>,
    ) -> Result<Self, StartError> {
        let has_stepped_back = Arc::<AtomicBool>::default();
        let first_members = handle.published().lock().first_members.clone();
        let reconciler = Reconciler {
            ensemble_hosts: EnsembleHosts::new(first_members.as_deref(), Instant::now()),
            has_stepped_back: has_stepped_back.clone(),
            inventory: None,
            poller: Poller::new(node_connector(handle.tls())),
            is_taking_over: paths.node_dir.join(VOTERS_FILE).exists(),
            handle,
            servers,
            paths,
            reloader,
            readiness: Readiness::Undecided,
            settling_since: Instant::now(),
            has_new_lines: None,
            has_served: false,
            leading_since: None,
            last_state: None,
            busy_since: Instant::now(),
            located: BTreeMap::new(),
            refusals: BTreeMap::new(),
            due_since: BTreeMap::new(),
            warnings: BTreeMap::new(),
        };
        let builder = thread::Builder::new().name("reconciler".to_owned());
        let thread = builder.spawn(move || reconciler.run()).map_err(StartError::spawn_failed)?;
        Ok(Self { thread, has_stepped_back })
    }

    /// Call this after the node has ended. Returns true if it must start again: either another
    /// ensemble runs at its lines, or its own has refused its directory, but wants its server.
    pub fn prepare_rejoin(self, reason: &ExitReason) -> Result<bool, StartError> {
        use HaltReason::{NotMember, OldDisk, WrongDisk};
        let has_stepped_back = self.has_stepped_back.load(Ordering::Acquire);
        let is_refused =
            matches!(reason, ExitReason::Halted(NotMember | OldDisk | WrongDisk { .. }));
        if !has_stepped_back && !is_refused {
            return Ok(false);
        }
        let Ok(Reconciler { handle, servers, paths, has_served, .. }) = self.thread.join() else {
            return Ok(false);
        };
        if has_stepped_back {
            stored::write(&paths.node_dir, UNCONFIRMED_FILE, &())?;
            return Ok(true);
        }
        let mut poller = Poller::new(node_connector(handle.tls()));
        let survey = loop {
            let addresses = servers.others().map(|(_, line)| line.request_addr());
            poller.update(addresses, |_| Duration::MAX, STEP_INTERVAL);
            let survey = poller.survey();
            if survey.is_complete || survey.leader(None).is_some() {
                break survey;
            }
        };
        if servers.other_voters().next().is_none() || !may_rejoin(&survey, &servers, has_served) {
            return Ok(false);
        }
        log::info!(
            "the lines server.N want this server, so it starts again, and joins without its old data"
        );
        old_directory::begin(&paths.node_dir)?;
        Ok(true)
    }
}

struct Reconciler {
    handle: Handle,
    servers: ServerList,
    paths: ServerPaths,
    reloader: Option<Reloader>,
    poller: Poller,
    ensemble_hosts: EnsembleHosts,
    inventory: Option<Inventory>,
    has_stepped_back: Arc<AtomicBool>,
    /// True if this node has converted ZooKeeper's data, and some voters may still lack it.
    is_taking_over: bool,
    readiness: Readiness,
    settling_since: Instant,
    /// Whether the node has started with other lines than its log records.
    has_new_lines: Option<bool>,
    has_served: bool,
    leading_since: Option<Instant>,
    /// The role, the version of the members, and the followers that are up to date.
    last_state: Option<(RoleStatus, Txid, Vec<NodeId>)>,
    busy_since: Instant,
    located: BTreeMap<NodeId, Member>,
    /// The changes that were refused since the members last changed, with time and reason.
    refusals: BTreeMap<String, (Instant, String)>,
    /// Since when the planner proposes each change without a break, by the change's text.
    due_since: BTreeMap<String, Instant>,
    /// The current warnings, each with the time of its beginning until it has been logged.
    warnings: BTreeMap<String, Option<Instant>>,
}

impl Reconciler {
    fn run(mut self) -> Self {
        let mut survey = Survey::default();
        while let Ok((status, mut usage)) = self.handle.status_and_usage() {
            let published = self.handle.published().clone();
            usage.has_writes |= published.lock().has_writes;
            let first_members = published.lock().first_members.clone();
            self.inventory = Inventory::of_running_node(&status, first_members.as_deref(), usage);
            self.maybe_reload();
            self.observe(&status);
            self.update_trusted_hosts(&status, &survey);
            let own_addr =
                self.servers.own_line().map(ServerLine::request_addr).unwrap_or_default();
            let report = self.report(Vec::new());
            survey.answers.insert(own_addr.clone(), Answer { status: status.clone(), report });
            let is_settled = status.role.is_serving()
                && self.readiness == Readiness::Ready
                && !self.is_taking_over
                && !published.awaits_majority();
            let mut addresses = BTreeSet::new();
            if self.leading_since.is_some() || !is_settled {
                addresses = survey.addresses_to_ask(&status.membership, &self.servers);
                addresses.retain(|addr| *addr != own_addr && published.may_contact(addr));
                survey.is_complete &=
                    addresses.iter().all(|addr| self.poller.result(addr).is_some());
                self.reconcile(&status, &survey);
            } else {
                self.due_since.clear();
                self.publish(&status, Vec::new());
            }
            if !self.located.is_empty() {
                self.send(EngineRequest::Located(self.located.clone()));
            }
            let is_busy = self.busy_since.elapsed() < BUSY_PERIOD;
            let max_age = |result: &PollResult| match &result.answer {
                _ if is_busy => 2 * MIN_POLL_INTERVAL,
                Some(answer) if answer.is_member() => MEMBER_POLL_INTERVAL,
                _ => ABSENT_POLL_INTERVAL,
            };
            let interval = if is_settled && !is_busy { IDLE_STEP_INTERVAL } else { STEP_INTERVAL };
            self.poller.update(addresses, max_age, interval);
            survey = self.poller.survey();
        }
        self.handle.published().set_readiness(Readiness::NotReady);
        self
    }

    fn report(&self, warnings: Vec<String>) -> Report {
        Report { warnings, inventory: self.inventory, ..Report::new(&self.servers, Stage::Member) }
    }

    /// Every guard that is derived from the lines must follow them.
    fn maybe_reload(&mut self) {
        let Some(reloader) = &mut self.reloader else { return };
        let Some(old) = reloader.maybe_reload(&self.paths.zoo_cfg, &mut self.servers) else {
            return;
        };
        let hosts = |servers: &ServerList| -> Vec<_> {
            let hosts = servers.others().filter_map(|(_, line)| line.host.as_deref());
            hosts.filter_map(HostPattern::parse).collect()
        };
        if let Some(filter) = &self.handle.engine.shared.host_filter {
            filter.replace(&hosts(&old), &hosts(&self.servers));
        }
        if let Some(allowed) = &mut self.handle.published().lock().allowed_addresses {
            *allowed = self.servers.addresses();
        }
        self.last_state = None;
    }

    /// The event loop hears of this only if the hosts have changed.
    fn update_trusted_hosts(&mut self, status: &Status, survey: &Survey) {
        let Some(tls) = self.handle.tls() else { return };
        self.ensemble_hosts.update(status, survey, Instant::now());
        tls.set_server_hosts(HostSource::Members, self.ensemble_hosts.hosts());
        trust_lines(Some(tls), &self.servers);
    }

    fn send(&self, request: EngineRequest) {
        // The next step notices that the node has ended.
        let _ = self.handle.engine.send_request(request);
    }

    fn observe(&mut self, status: &Status) {
        let version = status.membership.version();
        let ready = status.followers.iter().filter(|it| it.ready).map(|it| it.node).collect();
        let state = Some((status.role, version, ready));
        if self.last_state != state {
            (self.last_state, self.busy_since) = (state, Instant::now());
            self.refusals.clear();
            self.follow_own_host(status);
            self.save_addresses(status);
        }
        self.has_served |= status.role.is_serving();
        let leads = status.role == RoleStatus::Leading { established: true };
        self.leading_since = leads.then(|| self.leading_since.unwrap_or_else(Instant::now));
    }

    /// With `0.0.0.0` in its own line, the node learns of a new host name only from the log.
    fn follow_own_host(&mut self, status: &Status) {
        let (id, dir) = (self.servers.own_id, &self.paths.node_dir);
        let mut lines = Record::read(&status.membership).unwrap_or_default().lines;
        // Until the log has this node's other lines, its host there may be that of another server.
        let is_current = differing_lines(&self.servers, &lines, |_| true).is_empty();
        let recorded = lines.remove(&id).filter(|_| is_current && status.role.is_serving());
        let member = status.membership.members().get(&status.node);
        if let Some(line) = recorded.filter(|line| member.is_some_and(|it| line.is_at(it)))
            && let Some(own) = self.servers.lines.get_mut(&id).filter(|own| own.host != line.host)
            && stored::read::<String>(dir, HOST_FILE).is_ok_and(|host| host == own.host)
        {
            match stored::write(dir, HOST_FILE, &line.host) {
                Ok(()) => own.host = line.host,
                Err(error) => log::warn!("{}: {error}", status.node),
            }
        }
    }

    /// A node that has moved keeps to its own lines until they have the addresses of all members.
    fn save_addresses(&self, status: &Status) {
        let (published, dir) = (self.handle.published(), &self.paths.node_dir);
        if status.role.is_serving() && lists_all_members(&self.servers, &status.membership) {
            published.lock().allowed_addresses = None;
        }
        if published.lock().allowed_addresses.is_none() {
            save_own_addresses(dir, &self.servers);
        }
        let ports =
            NativePorts::of(self.paths.first_request_port, &self.servers, &status.membership);
        if let Err(error) = ports.write(dir) {
            log::warn!("{}: {error}", status.node);
        }
    }

    /// Opens the node to clients once a majority of its listed voters belongs to its ensemble.
    fn await_majority(&self, status: &Status, survey: &Survey) {
        if status.role.is_serving() && has_listed_majority(status, &self.servers, survey) {
            self.handle.published().set_awaits_majority(false);
            // After an error, the next start waits for the same majority.
            let _ = stored::remove(&self.paths.node_dir, UNCONFIRMED_FILE);
            return;
        }
        // As in ZooKeeper, no session runs out while its client has nowhere to connect.
        let serves = |it: &Answer| it.status.role.is_serving() && !it.report.awaits_majority;
        let mut others =
            survey.answers.values().filter(|it| it.status.incarnation != status.incarnation);
        if self.leading_since.is_some() && !others.any(serves) {
            let _ = self.handle.send_request(LoopRequest::KeepAllSessionsAlive);
        }
    }

    fn step_back(&self, node: NodeId) {
        if !self.has_stepped_back.swap(true, Ordering::AcqRel) {
            log::warn!(
                "{node}: a listed server has the data of another ensemble, so this node stops \
                 serving, and starts again to compare the two"
            );
            self.handle.published().set_awaits_majority(true);
            self.handle.stop();
        }
    }

    fn reconcile(&mut self, status: &Status, survey: &Survey) {
        let members = &status.membership;
        let located = survey.locate(status, &self.servers);
        if located.is_empty() && !self.located.is_empty() {
            self.send(EngineRequest::Located(BTreeMap::new()));
        }
        self.located = located;
        let mut warnings = Vec::new();
        if let Some(own) = &self.inventory {
            if let Some(newer) = survey.newer_members(status, own, &self.servers) {
                self.send(EngineRequest::Redirect(newer));
            }
            warnings.extend(describe_other_ensembles(own, &self.servers, survey));
            if must_step_back(own, &self.servers, survey) {
                self.step_back(status.node);
            }
        }
        if self.has_stepped_back.load(Ordering::Acquire) {
            return;
        }
        if self.handle.published().awaits_majority() {
            self.await_majority(status, survey);
        }
        let awaits_majority = self.handle.published().awaits_majority();
        let Some(leader) = survey.leader(Some(members)) else {
            let newest = survey.memberships().find(|it| it.cluster() == members.cluster());
            let members = newest.unwrap_or(members);
            let warning = describe_lost_quorum(status, members, survey, &self.servers, &self.paths);
            warnings.extend(warning.filter(|_| survey.is_complete));
            self.update_readiness(status, survey, None);
            return self.publish(status, warnings);
        };
        if awaits_majority {
            warnings.push(describe_missing_majority(&self.servers));
        }
        let lacks_voters =
            (self.is_taking_over || awaits_majority) && members.voters().eq([status.node]);
        let planner = Planner::new(&leader.status, survey, lacks_voters);
        let changes = planner.changes();
        let progress = planner.members.changes().status.as_ref();
        let is_changing =
            !changes.is_empty() || progress.is_some_and(|it| is_planned_change(it.id));
        let idle = Some(&planner).filter(|_| survey.is_complete && !is_changing);
        self.update_readiness(status, survey, idle);
        self.follow_takeover(&planner);
        if survey.is_complete {
            warnings.extend(describe_differences(&planner, &self.paths));
            let refused = changes.iter().filter_map(|it| Some((it, self.refusals.get(&it.text)?)));
            warnings.extend(refused.map(|(it, (_, why))| format!("{} fails: {why}", it.text)));
            self.publish(status, warnings);
        }
        self.due_since.retain(|text, _| changes.iter().any(|change| change.text == *text));
        for change in &changes {
            self.due_since.entry(change.text.clone()).or_insert_with(Instant::now);
        }
        let is_due = |it: &Change| {
            self.refusals.get(&it.text).is_none_or(|(at, _)| at.elapsed() >= RETRY_DELAY)
                && self.due_since.get(&it.text).is_some_and(|since| since.elapsed() >= it.delay)
        };
        if let Some(change) = changes
            .into_iter()
            .find(is_due)
            .filter(|_| leader.status.incarnation == status.incarnation)
        {
            self.execute(status.node, change);
        }
    }

    fn execute(&mut self, node: NodeId, change: Change) {
        let endpoints = vec![self.handle.local_request_addr().to_string()];
        let connector = node_connector(self.handle.tls());
        let mut admin = AdminClient::new(endpoints, REQUEST_TIMEOUT).with_connector(connector);
        if !self.refusals.contains_key(&change.text) {
            log::info!("{node}: {}", change.text);
        }
        if let Err(error) = admin.execute_at(node, &change.request) {
            self.refusals.insert(change.text, (Instant::now(), error.to_string()));
        }
    }

    /// A rollout ends when its last server is ready, so the members should match the lines by then.
    /// `idle` is the planner if it has nothing to do.
    fn update_readiness(&mut self, status: &Status, survey: &Survey, idle: Option<&Planner<'_>>) {
        // Such a learner is promoted only after further servers have been started.
        let awaits_others = idle.is_some_and(|planner| {
            planner.is_ready(status.node) && planner.members.changes().running().is_none()
        });
        let has_new_lines = *self.has_new_lines.get_or_insert_with(|| {
            let record = Record::read(&status.membership);
            record.is_some_and(|it| !differing_lines(&self.servers, &it.lines, |_| true).is_empty())
        });
        let is_serving = status.role.is_serving();
        let has_leader = survey.leader(Some(&status.membership)).is_some();
        let members = &status.membership;
        let runs =
            |node| members.members().get(&node).and_then(|it| survey.of_member(it)).is_some();
        let may_settle = has_leader || !survey.is_complete || members.is_quorum(runs);
        let elapsed = self.settling_since.elapsed();
        self.readiness = if !is_serving && is_superseded(status, survey) {
            Readiness::NotReady
        } else if self.readiness == Readiness::Ready {
            Readiness::Ready
        } else if is_becoming_voter(status, &self.servers) && !awaits_others {
            self.settling_since = Instant::now();
            if has_new_lines { Readiness::NotReady } else { Readiness::OnceVoter }
        } else if elapsed >= SETTLE_TIMEOUT {
            Readiness::Ready
        } else if has_new_lines && may_settle && !(is_serving && idle.is_some()) {
            Readiness::NotReady
        } else if has_leader && !is_serving {
            // The leader may yet refuse the directory as an old copy.
            Readiness::OnceServing
        } else if is_serving || survey.is_complete || elapsed >= FIRST_ANSWER_TIMEOUT {
            Readiness::Ready
        } else {
            return;
        };
        self.handle.published().set_readiness(self.readiness);
    }

    /// Some clients of imported sessions know only a server that does not serve yet.
    fn follow_takeover(&mut self, planner: &Planner<'_>) {
        let Planner { leader, members, record, .. } = planner;
        let is_absent = record.pending.iter().any(|id| planner.member_of(*id).is_none())
            || !leader.absent_members().is_empty();
        let is_receiving = leader.followers.iter().any(|follower| !follower.ready);
        if self.leading_since.is_some_and(|since| {
            is_absent && since.elapsed() < ABSENT_SERVER_TIMEOUT
                || is_receiving && since.elapsed() < RECEIVING_SERVER_TIMEOUT
        }) {
            let _ = self.handle.send_request(LoopRequest::KeepImportedSessionsAlive);
        }
        let is_voter = |id: &u32| record.lines.get(id).is_some_and(|line| !line.is_observer);
        if self.is_taking_over
            && Record::read(members).is_some()
            && !record.pending.iter().any(is_voter)
            && members.voters().all(|node| planner.is_ready(node))
        {
            log::info!("the takeover is complete: all voters have the data");
            self.is_taking_over = false;
            // After an error, the next start comes to the same result.
            let _ = stored::remove(&self.paths.node_dir, VOTERS_FILE);
        }
    }

    fn publish(&mut self, status: &Status, warnings: Vec<String>) {
        self.warnings.retain(|text, _| warnings.contains(text));
        for text in &warnings {
            let since = self.warnings.entry(text.clone()).or_insert(Some(Instant::now()));
            if since.take_if(|since| since.elapsed() >= LOG_DELAY).is_some() {
                log::warn!("{}: {text}", status.node);
            }
        }
        let published = self.handle.published();
        let pending = Record::read(&status.membership).unwrap_or_default().pending;
        published.lock().pending_line_count = pending.len();
        self.report(warnings).publish(published);
    }
}
