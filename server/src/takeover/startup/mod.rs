//! The state machine that decides whether a node starts with its data, takes over, or joins.

mod readiness;
mod stored_data;

use super::decision::{self, Directories, Takeover};
use super::own_host::OwnHost;
use crate::published::{Readiness, StartupResult};
use crate::server_lines::advice;
use crate::server_lines::advice::ServerPaths;
use crate::server_lines::effect::Effect;
use crate::server_lines::inventory::{Inventory, Standing};
use crate::server_lines::poller::PollResults;
use crate::server_lines::report::{Ballot, DataSize, Report, ServerList, Stage, StoredData};
use crate::server_lines::standing::StoredMember;
use crate::server_lines::stored;
use crate::server_lines::survey::{Answer, Survey};
use log::Level;
use serde_json::json;
use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::types::{ClusterId, Incarnation, Version};
use zabkeeper_core::zab::{Addresses, Membership, Status};
use zabkeeper_runtime_mio::recovery::parts::{RESTORE_POINT_FILE, RestorePoint};

const MIN_LOG_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// Silent servers delay a member by this time. With the last poll, that is less than a second.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(800);
/// Lets a server that may have replaced this one's ensemble look up its new address.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(6);

/// What the server's files contained when the process began.
#[derive(Default)]
pub(crate) struct DataDir {
    pub(crate) member: Option<StoredMember>,
    pub(crate) promise: Option<Ballot>,
    pub(crate) host: Option<OwnHost>,
    pub(crate) restore: Option<RestorePoint>,
    pub(crate) has_fence: bool,
    /// True if ZooKeeper has files, and no fence.
    pub(crate) has_zookeeper_data: bool,
    pub(crate) is_taking_over: bool,
}

/// The caller stores here what an action has found out.
#[derive(Default)]
pub(crate) struct ActionResults {
    /// Has the id of the directory under which an ensemble can add the server.
    pub(crate) identity: Option<Status>,
    /// The ensemble that has added the server.
    pub(crate) admitted_to: Option<ClusterId>,
    pub(crate) inventory: Option<Inventory>,
    pub(crate) scanned: Option<StoredData>,
    pub(crate) room: DataSize,
    pub(crate) converted: Option<(Directories, DataSize)>,
    pub(crate) learner_refusal: Option<String>,
}

pub(crate) enum Action {
    Effect(Effect),
    /// Tell the supervisor that the start may take long, and test all ports from now on.
    BeginWaiting,
    Listen,
    ListenWithIdentity,
    StopListening,
    Poll {
        asks_endpoints: bool,
    },
    UseOwnLine,
    ReadInventory,
    ScanFiles,
    CheckFilesUnchanged,
    CreateFence,
    Convert {
        voters: Directories,
        members: Directories,
        level: Version,
    },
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
    /// A member collects the positions of the other servers until this time.
    AskingServers(Duration),
    ReadingData,
    ComparingData,
    /// The server may belong to a running ensemble, of which only an observer answers.
    LookingForEnsemble(Takeover),
    TakingOver(Takeover),
    /// The only listed voter has lost its data. Only an observer on which `recover` or `restore`
    /// has run can add it again.
    LookingForRecoveredObserver,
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

struct Successor {
    id: u32,
    point: RestorePoint,
    /// True if it has been seen to serve with a majority of its lines.
    has_majority: bool,
}

/// All times count from the start of the process.
#[derive(Default)]
pub(crate) struct Startup {
    pub(crate) servers: ServerList,
    pub(crate) dir: DataDir,
    pub(crate) inputs: ActionResults,
    result: StartupResult,
    /// The server that has replaced this one's ensemble. Its silence does not undo that.
    successor: Option<Successor>,
    /// The voters that have served the source of this suspended backup. Silence does not undo that.
    pub(crate) serving_sources: BTreeSet<u32>,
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
    pub(crate) fn new(servers: ServerList, paths: ServerPaths, mut dir: DataDir) -> Self {
        let cluster = dir.member.as_ref().and_then(|member| Some(member.log?.cluster));
        dir.restore = dir.restore.filter(|point| cluster == Some(point.cluster));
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

    /// Call this after [`Action::Start`]. `members` counts if the start has created the directory.
    pub(crate) fn finish(mut self, members: Arc<Membership>) -> (ServerList, StartupResult) {
        self.result.first_members = Some(self.dir.member.map_or(members, |member| member.members));
        self.result.stored_host = self.new_host.or(self.dir.host).map(|own| own.host);
        self.result.restore = self.dir.restore;
        self.result.is_taking_over = self.dir.is_taking_over;
        self.result.has_writes = self.inputs.inventory.is_some_and(|own| own.has_writes);
        (self.servers, self.result)
    }

    fn step(&mut self, results: &PollResults, survey: &Survey) {
        if !matches!(self.phase, Phase::New | Phase::AskingServers(_) | Phase::ReadingData) {
            self.update_readiness(results, survey);
        }
        self.maybe_suspend_restore(results);
        self.update_serving_sources(results, survey);
        match mem::take(&mut self.phase) {
            Phase::New => self.begin(survey),
            Phase::FindingHost => self.find_host(results, survey),
            Phase::AskingServers(deadline) if self.is_refused_by_rival(results) => {
                self.ask_servers(deadline.max(RIVAL_TIMEOUT), survey)
            }
            Phase::AskingServers(deadline) => self.ask_servers(deadline, survey),
            Phase::ReadingData => self.on_data_read(),
            Phase::LookingForEnsemble(takeover) if !survey.is_complete && !self.is_outdated() => {
                self.poll(Phase::LookingForEnsemble(takeover));
            }
            Phase::LookingForEnsemble(takeover) | Phase::TakingOver(takeover) => {
                self.take_over(takeover, results, survey);
            }
            Phase::LookingForRecoveredObserver => self.find_recovered_observer(survey),
            Phase::ComparingData | Phase::Joining if self.inputs.admitted_to.is_some() => {
                self.join(survey)
            }
            Phase::ComparingData => self.compare_data(survey),
            Phase::Joining => self.ask_for_admission(survey),
        }
    }

    fn begin(&mut self, survey: &Survey) {
        let DataDir { ref member, ref host, promise, has_fence, has_zookeeper_data, .. } = self.dir;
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
                if self.servers.others().next().is_none() {
                    return self.start(survey);
                }
                self.emit(Effect::SetReadiness(Readiness::Loading));
                self.emit(Effect::Publish(self.report(Stage::Starting).into()));
                self.actions.push_back(Action::Listen);
                return self.poll(Phase::AskingServers(self.now + ANSWER_TIMEOUT));
            }
            // Until it knows its host, a server with another `myid` may turn out to have a copy.
            Some(member) if member.has_other_myid(&self.servers) => Content::Empty,
            None if !Takeover::may_offer(has_fence, promise) => Content::Outdated,
            None if !has_fence && !has_zookeeper_data => Content::Empty,
            _ => Content::Data,
        };
        self.begin_waiting();
        self.emit(Effect::Publish(self.report(Stage::Starting).into()));
        if self.dir.member.is_some() || !has_host {
            self.actions.push_back(Action::Listen);
        }
        if has_host { self.read_data(survey) } else { self.poll(Phase::FindingHost) }
    }

    fn begin_waiting(&mut self) {
        let must_ask = self.is_voter() && self.servers.others().next().is_some();
        let readiness = if must_ask { Readiness::Undecided } else { Readiness::Ready };
        self.emit(Effect::SetReadiness(readiness));
        self.actions.push_back(Action::BeginWaiting);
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
            if !member.must_be_judged(&self.servers) || member.log.is_none() {
                return self.ask_servers(self.now + ANSWER_TIMEOUT, survey);
            }
            if member.standing(&self.servers) == Standing::Copy {
                let text = advice::describe_copy(member, &self.servers, &self.paths);
                self.emit(Effect::Log(Level::Warn, text));
            }
            return self.actions.extend([Action::ReadInventory, Action::ListenWithIdentity]);
        }
        self.actions.push_back(Action::ListenWithIdentity);
        if !self.is_voter() {
            self.log("this server is an observer, so it joins the ensemble as a learner");
        } else if !self.is_outdated() {
            self.actions.push_back(Action::ScanFiles);
        } else if self.servers.other_voters().next().is_some() {
            self.log_joining();
        } else {
            self.poll(Phase::LookingForRecoveredObserver);
        }
    }

    fn find_recovered_observer(&mut self, survey: &Survey) {
        if survey.answers.values().any(|answer| answer.log().is_some_and(|log| log.is_voter)) {
            self.log_joining();
            self.wait(Stage::Joining, None);
        } else if survey.is_complete {
            self.actions.push_back(Action::Fail(format!(
                "{}. Bring the directory back, finish `zabkeeper zookeeper revert`, or restore a \
                 backup, which gives up the writes since then. If you have run `recover` or `restore` \
                 on an observer, start that first",
                advice::describe_lost_data(&self.paths)
            )));
        } else {
            self.poll(Phase::LookingForRecoveredObserver);
        }
    }

    fn log_joining(&mut self) {
        let cause = advice::describe_lost_data(&self.paths);
        self.log(&format!("{cause}, so the node joins the ensemble of the other servers"));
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
        let is_admitted = takeover.offer().promise.is_some() && self.inputs.admitted_to.is_some();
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
                let level = takeover.common_level();
                self.actions.push_back(Action::Convert { voters, members, level });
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
                self.dir.is_taking_over = true;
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

    fn ask_for_admission(&mut self, survey: &Survey) {
        // A leader that runs from JSON adds no observer by itself.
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
        self.dir = DataDir::default();
        if self.inputs.inventory.take().is_some() {
            self.actions.push_back(Action::SetDataAside);
        }
        self.result = StartupResult::default();
        // The operator's choice must outlast the server on which it was made.
        let reports = survey.answers.values().map(|answer| &answer.report);
        let mut points = reports
            .filter_map(|report| report.restore.clone().or(report.suspended_restore.clone()));
        self.dir.restore =
            points.find(|point| self.inputs.admitted_to == Some(ClusterId::new(point.cluster)));
        if let Some(point) = &self.dir.restore {
            self.emit(Effect::WriteFile(RESTORE_POINT_FILE, json!(point)));
        }
        self.actions.push_back(Action::Join);
        self.start(survey);
    }

    fn start(&mut self, survey: &Survey) {
        self.actions.push_back(Action::StopListening);
        // A copy must not change the host in its directory earlier: its `myid` may be a mistake.
        if let Some(OwnHost { host, ports }) = self.new_host.clone() {
            self.emit(Effect::WriteFile(stored::PORTS_FILE, json!(ports.unwrap_or_default())));
            self.emit(Effect::WriteFile(stored::HOST_FILE, json!(host)));
        }
        self.result.has_moved = survey.has_moved();
        if let Some(member) = self.dir.member.clone() {
            self.result.has_moved = member.has_moved(&self.servers);
            self.result.awaits_majority = self.awaits_majority();
            self.emit(Effect::AwaitMajority(self.result.awaits_majority));
            if !self.result.awaits_majority {
                self.emit(Effect::RemoveFile(stored::UNCONFIRMED_FILE));
            } else if member.is_sole_voter()
                || (self.dir.restore.is_some() && member.members.is_voter(member.node))
            {
                // The log records the new lines, so the next start would take them for old ones.
                self.emit(Effect::WriteFile(stored::UNCONFIRMED_FILE, json!(null)));
            }
            let is_alone = self.servers.others().next().is_none();
            let readiness = if is_alone { Readiness::Ready } else { Readiness::Loading };
            self.emit(Effect::SetReadiness(readiness));
        }
        if self.result.has_moved {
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
        if self.dir.restore.is_none() {
            // A copy can leave the file of another ensemble.
            self.emit(Effect::RemoveFile(RESTORE_POINT_FILE));
        }
        let report = Report {
            inventory: None,
            has_zookeeper_data: false,
            has_lost_data: false,
            is_restore_active: !self.result.awaits_majority,
            ..self.report(Stage::Member)
        };
        self.emit(Effect::Publish(report.into()));
        self.actions.push_back(Action::Start);
    }

    fn is_voter(&self) -> bool {
        self.servers.voter(self.servers.own_id).is_some()
    }

    fn awaits_majority(&self) -> bool {
        self.dir.member.as_ref().is_some_and(|member| member.awaits_majority(&self.servers))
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
        let is_original = |member: &&StoredMember| member.standing(&self.servers) != Standing::Copy;
        let log = self.dir.member.as_ref().filter(is_original).and_then(|member| member.log);
        let restore = self.dir.restore.as_ref().filter(|_| stage != Stage::Joining);
        Report {
            has_zookeeper_data,
            has_lost_data,
            inventory,
            log,
            is_restore_active: self.has_restore_run() && !self.awaits_majority(),
            ..Report::new(&self.servers, stage)
        }
        .with_restore(restore, self.awaits_majority())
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
