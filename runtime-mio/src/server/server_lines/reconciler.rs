//! The thread of a running node that lets the members follow the lines `server.N`.
//!
//! It asks the other servers while the node leads, has no leader, or is starting. Each such node
//! plans and reports, but only the leader makes the changes.

use super::advice::{ServerPaths, describe_differences, describe_lost_quorum};
use super::old_directory;
use super::planner::{Change, Planner, is_planned_change};
use super::poller::{MIN_POLL_INTERVAL, PollResult, Poller};
use super::readiness::{is_becoming_voter, is_superseded, may_rejoin};
use super::record::Record;
use super::reloader::Reloader;
use super::report::{Report, ServerLine, ServerList, Stage};
use super::stored::{self, HOST_FILE, VOTERS_FILE};
use super::survey::{Answer, Survey};
use super::target::differing_lines;
use crate::admin_client::AdminClient;
use crate::engine::exit_reason::ExitReason;
use crate::engine::handle::EngineRequest;
use crate::engine::published::Readiness;
use crate::engine::start_error::StartError;
use crate::server::handle::{Handle, LoopRequest};
use crate::tls::node_connector;
use std::collections::{BTreeMap, BTreeSet};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{HaltReason, Member, RoleStatus, Status};

const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// After a node has come or gone, or the members have changed, all are asked often for this long.
const BUSY_PERIOD: Duration = Duration::from_secs(3);
const MEMBER_POLL_INTERVAL: Duration = Duration::from_secs(2);
const ABSENT_POLL_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Within this time, every server has been asked again.
const TENTATIVE_DELAY: Duration = Duration::from_secs(5);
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
pub struct ReconcilerThread(JoinHandle<Reconciler>);

impl ReconcilerThread {
    /// `servers` is what [`prepare`](crate::server::takeover::prepare) has left.
    pub fn spawn(
        handle: Handle,
        servers: ServerList,
        paths: ServerPaths,
        reloader: Option<Reloader>,
    ) -> Result<Self, StartError> {
        let reconciler = Reconciler {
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
            tentative: (None, Instant::now()),
            warnings: BTreeMap::new(),
        };
        let builder = thread::Builder::new().name("reconciler".to_owned());
        builder.spawn(move || reconciler.run()).map(Self).map_err(StartError::spawn_failed)
    }

    /// Call this after the node has ended. Returns true if the ensemble has refused its directory,
    /// but wants its server. The next start then sets the data aside, and joins again.
    pub fn prepare_rejoin(self, reason: &ExitReason) -> Result<bool, StartError> {
        use HaltReason::{NotMember, OldDisk, WrongDisk};
        if !matches!(reason, ExitReason::Halted(NotMember | OldDisk | WrongDisk { .. })) {
            return Ok(false);
        }
        let Ok(Reconciler { handle, servers, paths, has_served, .. }) = self.0.join() else {
            return Ok(false);
        };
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
    /// The text of the tentative change, and since when the planner proposes it.
    tentative: (Option<String>, Instant),
    /// The current warnings, each with the time of its beginning until it has been logged.
    warnings: BTreeMap<String, Option<Instant>>,
}

impl Reconciler {
    fn run(mut self) -> Self {
        let mut survey = Survey::default();
        while let Ok(status) = self.handle.status() {
            self.observe(&status);
            if let Some(reloader) = &mut self.reloader {
                reloader.maybe_reload(&self.paths.zoo_cfg, &mut self.servers);
            }
            let own_addr =
                self.servers.own_line().map(ServerLine::request_addr).unwrap_or_default();
            let report = Report::new(&self.servers, Stage::Member);
            survey.answers.insert(own_addr.clone(), Answer { status: status.clone(), report });
            let must_ask = self.leading_since.is_some()
                || !status.role.is_serving()
                || self.readiness != Readiness::Ready
                || self.is_taking_over;
            let mut addresses = BTreeSet::new();
            if must_ask {
                addresses = survey.addresses_to_ask(&status.membership, &self.servers);
                addresses.remove(&own_addr);
                survey.is_complete &=
                    addresses.iter().all(|addr| self.poller.result(addr).is_some());
                self.reconcile(&status, &survey);
            } else {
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
            self.poller.update(addresses, max_age, STEP_INTERVAL);
            survey = self.poller.survey();
        }
        self.handle.published().set_readiness(Readiness::NotReady);
        self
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
        }
        self.has_served |= status.role.is_serving();
        let leads = status.role == RoleStatus::Leading { established: true };
        self.leading_since = leads.then(|| self.leading_since.unwrap_or_else(Instant::now));
    }

    /// With `0.0.0.0` in its own line, the node learns of a new host name only from the log.
    fn follow_own_host(&mut self, status: &Status) {
        let (id, dir) = (self.servers.own_id, &self.paths.node_dir);
        let recorded = Record::read(&status.membership).and_then(|mut it| it.lines.remove(&id));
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

    fn reconcile(&mut self, status: &Status, survey: &Survey) {
        let members = &status.membership;
        let located = survey.locate(status, &self.servers);
        if located.is_empty() && !self.located.is_empty() {
            self.send(EngineRequest::Located(BTreeMap::new()));
        }
        self.located = located;
        // A restored node serves alone until a majority of the listed voters has joined it. If two
        // were restored, at most one gets that far, and the other must halt.
        let rivals = survey.find_rivals(status, &self.servers);
        if members.voters().eq([status.node]) && !rivals.is_empty() {
            return self.send(EngineRequest::ProbeResults(rivals));
        }
        let Some(leader) = survey.leader(Some(members)) else {
            let newest = survey.memberships().find(|it| it.cluster() == members.cluster());
            let members = newest.unwrap_or(members);
            let warning = describe_lost_quorum(status, members, survey, &self.servers, &self.paths);
            self.update_readiness(status, survey, None);
            return self.publish(status, Vec::from_iter(warning.filter(|_| survey.is_complete)));
        };
        let lacks_voters = self.is_taking_over && members.voters().eq([status.node]);
        let planner = Planner::new(&leader.status, survey, lacks_voters);
        let changes = planner.changes();
        let progress = planner.members.changes().status.as_ref();
        let is_changing =
            !changes.is_empty() || progress.is_some_and(|it| is_planned_change(it.id));
        let idle = Some(&planner).filter(|_| survey.is_complete && !is_changing);
        self.update_readiness(status, survey, idle);
        self.follow_takeover(&planner);
        if survey.is_complete {
            let mut warnings = describe_differences(&planner, &self.paths);
            let refused = changes.iter().filter_map(|it| Some((it, self.refusals.get(&it.text)?)));
            warnings.extend(refused.map(|(it, (_, why))| format!("{} fails: {why}", it.text)));
            self.publish(status, warnings);
        }
        let tentative = changes.iter().find(|it| it.is_tentative).map(|it| it.text.clone());
        if tentative != self.tentative.0 {
            self.tentative = (tentative, Instant::now());
        }
        let is_due = |it: &Change| {
            self.refusals.get(&it.text).is_none_or(|(at, _)| at.elapsed() >= RETRY_DELAY)
                && (!it.is_tentative || self.tentative.1.elapsed() >= TENTATIVE_DELAY)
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
        Report { warnings, ..Report::new(&self.servers, Stage::Member) }.publish(published);
    }
}
