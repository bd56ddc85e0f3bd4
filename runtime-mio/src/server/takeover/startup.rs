//! The state machine that decides whether a node starts with its data, takes over, or joins.

use super::decision::{self, Directories, Takeover};
use super::own_host::OwnHost;
use crate::engine::published::Readiness;
use crate::server::server_lines::advice::{self, ServerPaths};
use crate::server::server_lines::effect::Effect;
use crate::server::server_lines::inventory::{Inventory, Standing};
use crate::server::server_lines::poller::{PollResult, PollResults};
use crate::server::server_lines::readiness::replaces_voter;
use crate::server::server_lines::report::{
    Ballot, DataSize, Report, ServerList, Stage, StoredData, server_name,
};
use crate::server::server_lines::standing::StoredMember;
use crate::server::server_lines::stored;
use crate::server::server_lines::survey::{Answer, Survey};
use crate::server::server_lines::verdict::{Verdict, judge};
use log::Level;
use serde_json::json;
use std::collections::VecDeque;
use std::mem;
use std::time::Duration;
use zabkeeper_core::types::Incarnation;
use zabkeeper_core::zab::{Addresses, Probe, SenderRecord, Status};

const MIN_LOG_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The network of a new machine may come up late. So an empty server that misses another voter
/// concludes only after this time that it is the first one. Common liveness probes allow for that.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// What the server's files contained when the process began.
#[derive(Default)]
pub(crate) struct DataDir {
    pub(crate) member: Option<StoredMember>,
    pub(crate) promise: Option<Ballot>,
    pub(crate) host: Option<OwnHost>,
    pub(crate) has_fence: bool,
    /// True if ZooKeeper has files, and no fence.
    pub(crate) has_zookeeper_data: bool,
}

/// The results of the actions.
#[derive(Default)]
pub(crate) struct Inputs {
    /// Has the id of the directory under which an ensemble can add the server.
    pub(crate) identity: Option<Status>,
    pub(crate) is_admitted: bool,
    pub(crate) inventory: Option<Inventory>,
    pub(crate) scanned: Option<StoredData>,
    pub(crate) room: DataSize,
    pub(crate) converted: Option<(Directories, DataSize)>,
    pub(crate) learner_refusal: Option<String>,
}

pub(crate) enum Action {
    Effect(Effect),
    Listen,
    ListenWithIdentity,
    StopListening,
    Poll { asks_endpoints: bool },
    UseOwnLine,
    ReadInventory,
    ScanFiles,
    CheckFilesUnchanged,
    CreateFence,
    Convert { voters: Directories, members: Directories },
    FinishConversion,
    DiscardConversion,
    AddLearner,
    SetDataAside,
    Join,
    Start,
    Fail(String),
}

#[derive(Default)]
enum Phase {
    #[default]
    New,
    FindingHost,
    ReadingData,
    ComparingData,
    /// The server may belong to a running ensemble, of which only an observer answers.
    LookingForEnsemble(Takeover),
    TakingOver(Takeover),
    Joining,
}

/// What the server can give to an ensemble.
#[derive(Clone, Copy, PartialEq, Default)]
enum Content {
    #[default]
    Data,
    /// It has neither files nor a fence, or acts as if it had none.
    Empty,
    /// Its fence shows that an ensemble has run, which it is no member of.
    Outdated,
}

/// All times count from the start of the process.
#[derive(Default)]
pub(crate) struct Startup {
    pub(crate) servers: ServerList,
    pub(crate) dir: DataDir,
    pub(crate) inputs: Inputs,
    paths: ServerPaths,
    phase: Phase,
    content: Content,
    new_host: Option<OwnHost>,
    /// `None` until a member has answered.
    replaces_voter: Option<bool>,
    now: Duration,
    last_log: (String, Duration),
    actions: VecDeque<Action>,
}

impl Startup {
    pub(crate) fn new(servers: ServerList, paths: ServerPaths, dir: DataDir) -> Self {
        Self { servers, paths, dir, ..Self::default() }
    }

    /// The previous action must be complete. The last one is [`Action::Start`] or [`Action::Fail`].
    pub(crate) fn next_action(&mut self, now: Duration, results: &PollResults) -> Action {
        self.now = now;
        loop {
            match self.actions.pop_front() {
                Some(action) => return action,
                None => self.step(results, &results.survey()),
            }
        }
    }

    fn step(&mut self, results: &PollResults, survey: &Survey) {
        if !matches!(self.phase, Phase::New | Phase::ReadingData) {
            self.update_readiness(results, survey);
        }
        match mem::take(&mut self.phase) {
            Phase::New => self.begin(survey),
            Phase::FindingHost => self.find_host(results, survey),
            Phase::ReadingData => self.on_data_read(),
            Phase::LookingForEnsemble(takeover) if !survey.is_complete && !self.is_outdated() => {
                self.poll(Phase::LookingForEnsemble(takeover));
            }
            Phase::LookingForEnsemble(takeover) | Phase::TakingOver(takeover) => {
                self.take_over(takeover, results, survey);
            }
            Phase::ComparingData | Phase::Joining if self.inputs.is_admitted => self.join(survey),
            Phase::ComparingData => self.compare_data(survey),
            Phase::Joining => self.ask_for_admission(survey),
        }
    }

    fn begin(&mut self, survey: &Survey) {
        let DataDir { ref member, ref host, promise, has_fence, has_zookeeper_data } = self.dir;
        // A node without data asks again, because a wrong line may have been corrected.
        if let (Some(member), Some(host)) = (member, host)
            && !self.servers.has_own_host()
            && host.is_current(member, &self.servers)
        {
            host.fill_in(&mut self.servers);
            self.actions.push_back(Action::UseOwnLine);
        }
        let has_host = self.servers.has_own_host();
        self.content = match member {
            Some(member) if has_host && !member.must_be_judged(&self.servers) => {
                return self.start(survey);
            }
            // Until it knows its host, a server with another `myid` may turn out to have a copy.
            Some(member) if member.has_other_myid(&self.servers) => Content::Empty,
            None if !Takeover::may_offer(has_fence, promise) => Content::Outdated,
            None if !has_fence && !has_zookeeper_data => Content::Empty,
            _ => Content::Data,
        };
        let must_ask = self.is_voter() && self.servers.others().next().is_some();
        let readiness = if must_ask { Readiness::Undecided } else { Readiness::Ready };
        self.emit(Effect::SetReadiness(readiness));
        self.emit(Effect::Publish(self.report(Stage::Starting).into()));
        if self.dir.member.is_some() || !has_host {
            self.actions.push_back(Action::Listen);
        }
        if has_host { self.read_data(survey) } else { self.poll(Phase::FindingHost) }
    }

    fn find_host(&mut self, results: &PollResults, survey: &Survey) {
        match OwnHost::find(&self.servers, results.peers(&self.servers)) {
            Ok(host) => {
                self.new_host.insert(host).fill_in(&mut self.servers);
                self.actions.push_back(Action::UseOwnLine);
                self.read_data(survey);
            }
            Err(missing) => {
                let missing = missing.join(" and ");
                self.log_wait(format!("this server's own line has no host: waiting for {missing}"));
                self.poll(Phase::FindingHost);
            }
        }
    }

    fn read_data(&mut self, survey: &Survey) {
        self.phase = Phase::ReadingData;
        if let Some(member) = &self.dir.member {
            // Only a configuration in JSON leaves a directory whose ensemble has not formed.
            if !member.must_be_judged(&self.servers) || member.members.cluster().is_none() {
                return self.start(survey);
            }
            if member.standing(&self.servers) == Standing::Copy {
                let text = advice::describe_copy(member, &self.servers, &self.paths);
                self.emit(Effect::Log(Level::Warn, text));
            }
            return self.actions.extend([Action::ReadInventory, Action::ListenWithIdentity]);
        }
        self.actions.push_back(Action::ListenWithIdentity);
        let dir = self.paths.node_dir.display();
        let text =
            format!("{dir} has no data, and the fence shows that ZooKeeper's files are outdated");
        if !self.is_voter() {
            self.log("this server is an observer, so it joins the ensemble as a learner");
        } else if !self.is_outdated() {
            self.actions.push_back(Action::ScanFiles);
        } else if self.servers.other_voters().next().is_some() {
            self.log(&format!("{text}, so the node joins the ensemble of the other servers"));
        } else {
            let remedy = "finish `zabkeeper zookeeper revert`, or restore a backup";
            let text = format!("{text}. Bring the directory back, {remedy}");
            self.actions.push_back(Action::Fail(text));
        }
    }

    fn on_data_read(&mut self) {
        let Some((data, directory)) = self.inputs.scanned.zip(self.directory()) else {
            let stage = if self.dir.member.is_some() { Stage::Starting } else { Stage::Joining };
            // Of two servers that start together, at least one thus sees the data of the other.
            return self.wait(stage, None);
        };
        let (servers, DataDir { has_fence, promise, .. }) = (self.servers.clone(), &self.dir);
        let takeover = Takeover::new(servers, directory.get(), data, *has_fence, *promise);
        if self.content == Content::Empty || promise.is_some() {
            self.poll(Phase::LookingForEnsemble(takeover));
        } else {
            self.phase = Phase::TakingOver(takeover);
        }
    }

    fn take_over(&mut self, mut takeover: Takeover, results: &PollResults, survey: &Survey) {
        if let Some((voters, size)) = self.inputs.converted.take() {
            takeover.on_converted(voters, size);
        }
        takeover.set_room(self.inputs.room);
        let mut decision = decision::Action::Join;
        let is_admitted = takeover.offer().promise.is_some() && self.inputs.is_admitted;
        if !self.is_outdated() && !is_admitted {
            decision = takeover.step(&results.peers(&self.servers));
            self.emit(Effect::Publish(self.report(Stage::Offering(takeover.offer())).into()));
        }
        match decision {
            decision::Action::Wait(whom) => self.log_wait(self.describe_missing(&whom, survey)),
            decision::Action::Fail(text) => return self.actions.push_back(Action::Fail(text)),
            decision::Action::Convert(voters) => {
                // Observers that are members from the start get their numbers as ids.
                let mut members = voters.clone();
                for (id, line) in self.servers.others().filter(|(_, line)| line.is_observer) {
                    let server = survey.empty_server(Some(id), &line.addresses());
                    members.extend(server.map(|server| (id, server.status.incarnation.get())));
                }
                self.actions.push_back(Action::DiscardConversion);
                self.emit(Effect::WriteFile(stored::VOTERS_FILE, json!({})));
                self.actions.push_back(Action::Convert { voters, members });
            }
            decision::Action::Promise(ballot) => {
                self.actions.push_back(Action::CheckFilesUnchanged);
                self.emit(Effect::WriteFile(stored::PROMISE_FILE, json!(ballot)));
                self.actions.push_back(Action::CreateFence);
                self.log("created the fence: ZooKeeper no longer starts on this machine");
                takeover.on_promised(ballot);
                return self.take_over(takeover, results, survey);
            }
            decision::Action::Commit(voters) => {
                self.actions.push_back(Action::CheckFilesUnchanged);
                self.emit(Effect::WriteFile(stored::VOTERS_FILE, json!(voters)));
                self.actions.push_back(Action::FinishConversion);
                return self.start(survey);
            }
            decision::Action::Join => {
                self.actions.push_back(Action::DiscardConversion);
                return self.wait(Stage::Joining, None);
            }
        }
        self.poll(Phase::TakingOver(takeover));
    }

    fn describe_missing(&self, whom: &str, survey: &Survey) -> String {
        let mut others = self.servers.other_voters().map(|(_, line)| survey.at_line(line));
        let has_files = survey.answers.values().any(|answer| answer.report.has_zookeeper_data);
        if self.content != Content::Empty || has_files || others.all(|answer| answer.is_some()) {
            return format!("the takeover needs all voters: waiting for {whom}");
        }
        format!(
            "the servers that answer are empty, but a silent one may have data. So a new ensemble, like \
             the takeover, needs all voters once: waiting for {whom}. If a server is new and will not \
             start soon, leave out its line server.N on all others, and add it later"
        )
    }

    fn compare_data(&mut self, survey: &Survey) {
        let Some(own) = self.inputs.inventory else { return self.start(survey) };
        match judge(&own, &self.servers, survey) {
            Verdict::Run => self.start(survey),
            Verdict::Join => self.ask_for_admission(survey),
            Verdict::Wait(obstacle) => {
                let text = advice::describe_obstacle(&obstacle, &own, &self.servers, survey);
                self.wait(Stage::Starting, survey.is_complete.then_some(text));
            }
        }
    }

    fn ask_for_admission(&mut self, survey: &Survey) {
        // A leader of release 0.4.0, or one that runs from JSON, adds no observer by itself.
        let must_add = survey.leader(None).is_some_and(|leader| !leader.report.follows_lines);
        if must_add && !self.is_voter() {
            self.actions.push_back(Action::AddLearner);
        }
        let reason = self.inputs.learner_refusal.take().or_else(|| {
            let (mut survey, report) = (survey.clone(), self.report(Stage::Joining));
            let own = Answer { status: self.inputs.identity.clone()?, report };
            survey.answers.insert(self.servers.own_line()?.request_addr(), own.clone());
            Some(advice::describe_waiting(&own, &survey, &self.paths))
        });
        let reason = reason.map(|reason| format!("waiting to be added to the ensemble: {reason}"));
        self.wait(Stage::Joining, reason);
    }

    /// Shows the `reason` in the log and in `zabkeeper status`.
    fn wait(&mut self, stage: Stage, reason: Option<String>) {
        if let Some(inventory) = self.inputs.inventory {
            if stage != Stage::Joining && inventory.standing != Standing::Copy {
                self.content = Content::Data;
            } else if self.content == Content::Data {
                self.content = Content::Empty;
            }
        }
        let warnings = Vec::from_iter(reason.clone());
        self.emit(Effect::Publish(Report { warnings, ..self.report(stage) }.into()));
        if let Some(reason) = reason {
            self.log_wait(reason);
        }
        self.poll(if self.dir.member.is_some() { Phase::ComparingData } else { Phase::Joining });
    }

    fn join(&mut self, survey: &Survey) {
        self.dir.member = None;
        if self.inputs.inventory.take().is_some() {
            self.actions.push_back(Action::SetDataAside);
        }
        self.actions.push_back(Action::Join);
        self.start(survey);
    }

    fn start(&mut self, survey: &Survey) {
        self.actions.push_back(Action::StopListening);
        // A copy must not change the host in its directory earlier: its `myid` may be a mistake.
        if let Some(OwnHost { host, ports }) = self.new_host.take() {
            self.emit(Effect::WriteFile(stored::PORTS_FILE, json!(ports.unwrap_or_default())));
            self.emit(Effect::WriteFile(stored::HOST_FILE, json!(host)));
        }
        let mut has_moved = survey.has_moved();
        if let Some(member) = self.dir.member.clone() {
            has_moved = member.has_moved(&self.servers);
            let awaits_majority = member.awaits_majority(&self.servers);
            self.emit(Effect::AwaitMajority(awaits_majority));
            if !awaits_majority {
                self.emit(Effect::RemoveFile(stored::UNCONFIRMED_FILE));
            } else if member.is_sole_voter() {
                // It records the new lines at once, so its next start would take them for old ones.
                self.emit(Effect::WriteFile(stored::UNCONFIRMED_FILE, json!(null)));
            }
            let is_alone = self.servers.others().next().is_none();
            let readiness = if is_alone { Readiness::Ready } else { Readiness::Loading };
            self.emit(Effect::SetReadiness(readiness));
        }
        if has_moved {
            // The log may record this node's address before those of the others, so the next start
            // must find another one here.
            if self.dir.member.as_ref().is_none_or(|member| member.last_addr.is_none()) {
                self.emit(Effect::SaveAddresses(Addresses::default()));
            }
            self.emit(Effect::AllowAddresses(Some(self.servers.addresses())));
        } else if let Some(line) = self.servers.own_line() {
            self.emit(Effect::SaveAddresses(line.addresses()));
        }
        // The promise ends first, so that the old files are never offered once the node has run.
        self.emit(Effect::RemoveFile(stored::PROMISE_FILE));
        self.actions.push_back(Action::CreateFence);
        self.emit(Effect::Publish(Report::new(&self.servers, Stage::Member).into()));
        self.actions.push_back(Action::Start);
    }

    fn update_readiness(&mut self, results: &PollResults, survey: &Survey) {
        let probed = results.iter().filter_map(|result| self.judge_probes(result));
        let news = replaces_voter(survey, &self.servers, self.directory()).or(probed.max());
        self.replaces_voter = news.or(self.replaces_voter);
        if self.content == Content::Empty && news.is_some() {
            // Otherwise, an empty ZooKeeper server could elect one that lacks writes after `revert`.
            self.actions.push_back(Action::CreateFence);
            self.content = Content::Outdated;
        }
        let is_ready = self.replaces_voter.map(|replaces| !replaces);
        match is_ready.or_else(|| self.is_ready_without_ensemble(results, survey)) {
            Some(true) => self.emit(Effect::SetReadiness(Readiness::Ready)),
            Some(false) => self.emit(Effect::SetReadiness(Readiness::NotReady)),
            None => {}
        }
    }

    /// The readiness while no member has answered. `None` if it is too early to say.
    fn is_ready_without_ensemble(&self, results: &PollResults, survey: &Survey) -> Option<bool> {
        let voters = self.servers.other_voters().map(|(_, line)| results.get(&line.request_addr()));
        let voters: Vec<_> = voters.collect::<Option<_>>()?;
        if !self.is_lost_voter() {
            return Some(true);
        }
        let has_all_answers = voters.iter().all(|result| result.answer.is_some());
        let is_first = has_all_answers || self.now >= SILENCE_TIMEOUT;
        let is_refused = results.iter().any(|result| result.is_refused);
        survey.is_complete.then_some(is_first && !self.is_outdated() && !is_refused)
    }

    /// Members accept only listed hosts at their native port, and learn a new IP address with a
    /// delay. Until then, a probe shows whether they have a member with this name or address.
    pub(crate) fn probes(&self) -> Vec<Probe> {
        let second = match self.servers.own_line().filter(|line| line.host.is_some()) {
            Some(line) => Some(line.addr(line.election_port)),
            // This shows whether the members have names at all, which they lack in release 0.4.0.
            None => self.servers.other_voters().next().map(|(id, _)| server_name(id)),
        };
        let incarnation = self.directory().unwrap_or(Incarnation::new(0));
        let senders = [server_name(self.servers.own_id)].into_iter().chain(second);

        senders.map(|election_addr| Probe { election_addr, incarnation }).collect()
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
        self.content != Content::Data && self.is_voter()
    }

    fn is_outdated(&self) -> bool {
        self.content == Content::Outdated
    }

    /// `None` until the node knows its host.
    fn directory(&self) -> Option<Incarnation> {
        match self.inputs.inventory {
            Some(own) if self.content == Content::Data => Some(Incarnation::new(own.directory)),
            _ => Some(self.inputs.identity.as_ref()?.incarnation),
        }
    }

    fn report(&self, stage: Stage) -> Report {
        let inventory = self.inputs.inventory;
        let has_zookeeper_data = self.dir.has_zookeeper_data && inventory.is_none();
        let has_lost_data = self.is_outdated() && inventory.is_none();
        Report { has_zookeeper_data, has_lost_data, inventory, ..Report::new(&self.servers, stage) }
    }

    fn poll(&mut self, next: Phase) {
        self.actions.push_back(Action::Poll { asks_endpoints: matches!(next, Phase::Joining) });
        self.phase = next;
    }

    /// Logs what the node waits for, unless the wait is short, or was logged recently.
    fn log_wait(&mut self, text: String) {
        let (logged, logged_at) = &self.last_log;
        let interval = if text == *logged { MAX_LOG_INTERVAL } else { MIN_LOG_INTERVAL };
        if self.now >= *logged_at + interval {
            self.log(&text);
            self.last_log = (text, self.now);
        }
    }

    fn log(&mut self, text: &str) {
        self.emit(Effect::Log(Level::Info, text.to_owned()));
    }

    fn emit(&mut self, effect: Effect) {
        self.actions.push_back(Action::Effect(effect));
    }
}
