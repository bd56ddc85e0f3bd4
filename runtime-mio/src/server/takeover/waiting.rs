//! A node that does not run yet watches the other servers, until it takes over, has been added, or
//! may start with its data.

use crate::config::ServerConfig;
use crate::engine::join::{Admission, JoiningNode};
use crate::engine::published::{Published, Readiness};
use crate::engine::sockets::Sockets;
use crate::engine::start_error::StartError;
use crate::server::server_lines::advice::{ServerPaths, describe_waiting};
use crate::server::server_lines::inventory::Inventory;
use crate::server::server_lines::poller::{MIN_POLL_INTERVAL, PollResult, Poller};
use crate::server::server_lines::readiness::replaces_voter;
use crate::server::server_lines::report::{
    DataSize, Report, ServerList, Stage, StoredData, server_name,
};
use crate::server::server_lines::survey::Answer;
use crate::server::server_lines::trusted_hosts::trust_members;
use crate::tls::{NodeTls, node_connector};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ChangeId, Incarnation};
use zabkeeper_core::zab::{Probe, SenderRecord};

const MIN_LOG_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// A node that waits for a long time asks less often, but at least at this interval.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
const WAITING_TIME_PER_POLL_INTERVAL: u32 = 100;
/// The network of a new machine may come up late. So an empty server that misses another voter
/// concludes only after this time that it is the first one. Common liveness probes allow for that.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The files of the ZooKeeper server that a node replaces.
pub trait ZooKeeperFiles {
    /// True if ZooKeeper cannot start with them.
    fn has_fence(&self) -> Result<bool, StartError>;
    /// True if there is no log and no snapshot.
    fn is_empty(&self) -> Result<bool, StartError>;
    /// Finds out how far the server has come.
    fn scan(&mut self) -> Result<StoredData, StartError>;
    /// Makes what was scanned survive a power cut.
    fn flush(&self) -> Result<(), StartError>;
    /// Writes the scanned data into an unfinished data directory, with the configured members.
    fn convert(&mut self, config: &ServerConfig) -> Result<DataSize, StartError>;
    /// Fails if the files have changed since they were scanned.
    fn check_unchanged(&self) -> Result<(), StartError>;
    /// Fails if they have writes, which may be newer than those of the node in `data_dir`.
    fn check_no_history(&self, data_dir: &Path) -> Result<(), StartError>;
    /// Durably prevents the start of ZooKeeper.
    fn ensure_fence(&self) -> Result<(), StartError>;
}

pub(super) struct Watcher<'a> {
    pub(super) servers: ServerList,
    pub(super) files: &'a mut dyn ZooKeeperFiles,
    pub(super) poller: Poller,
    published: Published,
    tls: Option<NodeTls>,
    /// `None` until the node knows its host.
    directory: Option<Incarnation>,
    /// `None` if the node has no data.
    inventory: Option<Inventory>,
    /// True if the server began with neither ZooKeeper's files nor a fence, or acts as if it had.
    pub(super) is_empty: bool,
    has_zookeeper_data: bool,
    /// True if the fence shows that an ensemble has run, which this node is no member of.
    pub(super) is_outdated: bool,
    /// `None` until a member has answered.
    replaces_voter: Option<bool>,
    /// With this id, an observer asks a leader of release 0.4.0 to add it.
    change_id: ChangeId,
    started_at: Instant,
    logged_text: String,
    logged_at: Instant,
}

impl<'a> Watcher<'a> {
    pub(super) fn new(
        servers: &ServerList,
        files: &'a mut dyn ZooKeeperFiles,
        sockets: &Sockets,
        is_outdated: bool,
    ) -> Result<Self, StartError> {
        let has_fence = files.has_fence()?;
        let is_empty = !has_fence && files.is_empty()?;
        let mut watcher = Self {
            servers: servers.clone(),
            files,
            poller: Poller::for_lines(node_connector(sockets.tls.as_ref()), servers),
            published: sockets.published.clone(),
            tls: sockets.tls.clone(),
            directory: None,
            inventory: None,
            is_empty,
            has_zookeeper_data: !has_fence && !is_empty,
            is_outdated,
            replaces_voter: None,
            change_id: ChangeId::new(rand::random::<u64>() >> 16),
            started_at: Instant::now(),
            logged_text: String::new(),
            logged_at: Instant::now(),
        };
        let must_ask = watcher.is_voter() && servers.others().next().is_some();
        watcher.published.set_readiness(if must_ask {
            Readiness::Undecided
        } else {
            Readiness::Ready
        });
        watcher.set_directory(None);
        watcher.report(Stage::Starting).publish(&watcher.published);
        Ok(watcher)
    }

    /// Members accept only listed hosts at their native port, and learn a new IP address with a
    /// delay. Until then, a probe shows whether they have a member with this name or address.
    pub(super) fn set_directory(&mut self, directory: Option<Incarnation>) {
        self.directory = directory;
        let second = match self.servers.own_line().filter(|line| line.host.is_some()) {
            Some(line) => Some(line.addr(line.election_port)),
            // This shows whether the members have names at all, which they lack in release 0.4.0.
            None => self.servers.other_voters().next().map(|(id, _)| server_name(id)),
        };
        let incarnation = directory.unwrap_or(Incarnation::new(0));
        let senders = [server_name(self.servers.own_id)].into_iter().chain(second);
        self.poller.probes =
            senders.map(|election_addr| Probe { election_addr, incarnation }).collect();
    }

    pub(super) const fn set_inventory(&mut self, inventory: Inventory) {
        self.inventory = Some(inventory);
        self.has_zookeeper_data = false;
    }

    /// With the id of a new directory, a node that has data answers probes like an empty server.
    pub(super) fn act_as_empty(&mut self, new_directory: Option<Incarnation>) {
        self.is_empty = new_directory.is_some();
        self.is_outdated &= self.is_empty;
        let own_directory = self.inventory.map(|it| Incarnation::new(it.directory));
        self.set_directory(new_directory.or(own_directory));
    }

    /// Whether the replies to the probes show that this server takes the place of a voter.
    fn judge_probes(&self, result: &PollResult) -> Option<bool> {
        if result.is_unlisted {
            // No member has this host, and none will accept it before a rollout has reached them.
            return Some(false);
        }
        let [by_name, second] = result.probe_replies.as_slice() else { return None };
        by_name.cluster?;
        let record = match (by_name.sender, second.sender) {
            (SenderRecord::Unknown, record) if self.servers.own_line()?.host.is_some() => record,
            (SenderRecord::Unknown, SenderRecord::Unknown) => return None,
            (record, _) => record,
        };
        Some(match record {
            // A probe cannot tell whom an admitted directory replaces, so the last result stays.
            SenderRecord::SameDisk => self.replaces_voter.unwrap_or(self.is_lost_voter()),
            record => record == SenderRecord::OtherDisk && self.is_voter(),
        })
    }

    fn is_voter(&self) -> bool {
        self.servers.voter(self.servers.own_id).is_some()
    }

    /// True if the server is listed as a voter, and has nothing to take over.
    fn is_lost_voter(&self) -> bool {
        (self.is_empty || self.is_outdated) && self.is_voter()
    }

    /// The readiness while no member has answered. `None` if it is too early to say.
    fn is_ready_without_ensemble(&self) -> Option<bool> {
        let voters = self.servers.other_voters();
        let results = voters.map(|(_, line)| self.poller.result(&line.request_addr()));
        let results: Vec<_> = results.collect::<Option<_>>()?;
        if !self.is_lost_voter() {
            return Some(true);
        }
        let has_all_answers = results.iter().all(|result| result.answer.is_some());
        let is_first = has_all_answers || self.started_at.elapsed() >= SILENCE_TIMEOUT;
        let is_refused = self.poller.results().any(|result| result.is_refused);
        self.poller.survey().is_complete.then_some(is_first && !self.is_outdated && !is_refused)
    }

    fn report(&self, stage: Stage) -> Report {
        let Self { has_zookeeper_data, inventory, .. } = *self;
        let has_lost_data = self.is_outdated && inventory.is_none();
        Report { has_zookeeper_data, has_lost_data, inventory, ..Report::new(&self.servers, stage) }
    }

    pub(super) fn publish(&self, stage: Stage) {
        self.report(stage).publish(&self.published);
    }

    /// Also shows the `reason` of the wait in the log and in `zabkeeper status`.
    pub(super) fn publish_wait(&mut self, stage: Stage, reason: Option<String>) {
        let warnings = Vec::from_iter(reason.clone());
        Report { warnings, ..self.report(stage) }.publish(&self.published);
        if let Some(reason) = reason {
            self.log_wait(reason);
        }
    }

    /// Waits briefly for news from the servers, and from the further `addresses`.
    pub(super) fn update(&mut self, addresses: &[String]) -> Result<(), StartError> {
        let interval = self.started_at.elapsed() / WAITING_TIME_PER_POLL_INTERVAL;
        let interval = interval.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        self.poller.update(addresses.iter().cloned(), |_| interval, MIN_POLL_INTERVAL);
        let survey = self.poller.survey();
        // The leader, which must ask this node before it adds it, may be missing from its lines.
        trust_members(self.tls.as_ref(), survey.memberships().map(Arc::as_ref));
        let probed = self.poller.results().filter_map(|it| self.judge_probes(it));
        let news = replaces_voter(&survey, &self.servers, self.directory).or(probed.max());
        self.replaces_voter = news.or(self.replaces_voter);
        if self.is_empty && !self.is_outdated && news.is_some() {
            // Otherwise, an empty ZooKeeper server could elect one that lacks writes after `revert`.
            self.files.ensure_fence()?;
            self.is_outdated = true;
        }
        let is_ready = self.replaces_voter.map(|replaces| !replaces);
        let Some(is_ready) = is_ready.or_else(|| self.is_ready_without_ensemble()) else {
            return Ok(());
        };
        self.published.set_readiness(if is_ready { Readiness::Ready } else { Readiness::NotReady });
        Ok(())
    }

    /// Logs what the node waits for, unless the wait is short, or was logged recently.
    pub(super) fn log_wait(&mut self, text: String) {
        let interval = if text == self.logged_text { MAX_LOG_INTERVAL } else { MIN_LOG_INTERVAL };
        if self.logged_at.elapsed() >= interval {
            log::info!("{text}");
            (self.logged_text, self.logged_at) = (text, Instant::now());
        }
    }

    pub(super) fn wait_for_admission(
        &mut self,
        node: &JoiningNode,
        paths: &ServerPaths,
    ) -> Result<Admission, StartError> {
        let endpoints = node.other_endpoints();
        let mut reason = None;
        loop {
            self.publish_wait(Stage::Joining, reason);
            self.update(&endpoints)?;
            if let Some(admission) = self.find_admission(node) {
                return Ok(admission);
            }
            reason = Some(self.ask_for_admission(node, paths));
        }
    }

    pub(super) fn find_admission(&self, node: &JoiningNode) -> Option<Admission> {
        self.poller.survey().memberships().find_map(|members| node.find_admission(members))
    }

    /// Returns why the node has not been added yet.
    pub(super) fn ask_for_admission(&self, node: &JoiningNode, paths: &ServerPaths) -> String {
        let own = Answer { status: node.identity_status(), report: self.report(Stage::Joining) };
        let mut survey = self.poller.survey();
        survey.answers.insert(node.request_addr().to_owned(), own.clone());
        let mut reason = describe_waiting(&own, &survey, paths);
        // A leader of release 0.4.0, or one that runs from JSON, adds no observer by itself.
        if !self.is_voter()
            && survey.leader(None).is_some_and(|leader| !leader.report.follows_lines)
            && let Err(error) = node.add_learner(self.change_id)
        {
            reason = error.to_string();
        }
        format!("waiting to be added to the ensemble: {reason}")
    }
}
