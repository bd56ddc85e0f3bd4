//! The disk and the process of a simulated server. The process is a real replica.

use crate::published::{PublishedState, Readiness};
use crate::server_lines::inventory::{Inventory, LastWrite, LogSummary, Usage};
use crate::server_lines::poller::PollResults;
use crate::server_lines::reconciler::Reconciler;
use crate::server_lines::report::{Lines, Report, ServerList};
use crate::server_lines::standing::StoredMember;
use crate::server_lines::stored::{
    HOST_FILE, PORTS_FILE, PROMISE_FILE, UNCONFIRMED_FILE, VOTERS_FILE,
};
use crate::server_lines::survey::Answer;
use crate::takeover::own_host::OwnHost;
use crate::takeover::startup::{DataDir, Startup};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{
    BootToken, ClusterId, ConnId, EntryMeta, Epoch, Incarnation, Micros, NodeId, Now, Payload,
    Txid, WriteId,
};
use zabkeeper_core::zab::{
    EntryBody, EpochPromise, Identity, ItemChange, JoinInfo, JournalState, LogBase, Membership,
    Position, Record, RecoveredState, SUPPORTED_VERSIONS, SnapshotItem, Status,
};
use zabkeeper_core::{Action, Config, Event, Outputs, Replica, StateMachine, StateMachineApp};
use zabkeeper_runtime_mio::recovery::parts::RESTORE_POINT_FILE;

/// Few enough that a returning node sometimes needs a snapshot.
const CHECKPOINT_ENTRIES: usize = 40;

/// The numbers that clients have written.
#[derive(Clone, Debug, Default)]
pub(super) struct Numbers(pub(super) BTreeSet<u64>);

impl StateMachine for Numbers {
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: EntryMeta, command: &[u8]) {
        self.0.insert(u64::from_be_bytes(command.try_into().unwrap()));
    }

    fn query(&self, (): &()) {}

    fn snapshot(&self) -> Vec<u8> {
        self.0.iter().flat_map(|number| number.to_be_bytes()).collect()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, LoadError> {
        Ok(Self(snapshot.chunks(8).map(|it| u64::from_be_bytes(it.try_into().unwrap())).collect()))
    }
}

pub(super) type App = StateMachineApp<Numbers>;

pub(super) fn usage_of(app: &App) -> Usage {
    let keys = app.machine().0.len() as u64;
    Usage { has_writes: keys > 0, keys: Some(keys) }
}

/// A server's `dataDir`.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) directory: Incarnation,
    pub(super) has_fence: bool,
    /// The epoch and the zxids in ZooKeeper's files.
    pub(super) zookeeper: Option<(i64, Vec<i64>)>,
    pub(super) files: BTreeMap<&'static str, serde_json::Value>,
    pub(super) data: Option<NodeData>,
    pub(super) last_addr: Option<String>,
    /// The id with which a server that has data waits to be added.
    pub(super) new_directory: Option<Incarnation>,
    /// Only the checks know this.
    pub(super) is_copy: bool,
    /// True if this copy has started at the address of its member, where it counts as that member.
    /// Only the checks know this.
    pub(super) has_had_members_address: bool,
    /// True if the server has had evidence that its restored backup must not take over. Only the
    /// checks know this.
    pub(super) has_seen_production: bool,
}

impl Disk {
    pub(super) fn empty(directory: u64) -> Self {
        Self { directory: Incarnation::new(directory), ..Self::default() }
    }

    pub(super) fn read<T: serde::de::DeserializeOwned>(&self, name: &str) -> Option<T> {
        self.files.get(name).map(|value| T::deserialize(value).unwrap())
    }

    pub(super) fn read_dir(&self) -> DataDir {
        let host = self.read(HOST_FILE).map(|host| OwnHost { host, ports: self.read(PORTS_FILE) });
        let (member, promise) = (self.stored_member(), self.read(PROMISE_FILE));
        let has_zookeeper_data = !self.has_fence && self.zookeeper.is_some();
        let restore = self.read(RESTORE_POINT_FILE);
        let (has_fence, is_taking_over) = (self.has_fence, self.files.contains_key(VOTERS_FILE));
        DataDir { member, promise, host, restore, has_fence, has_zookeeper_data, is_taking_over }
    }

    pub(super) fn identity(&mut self, unused: Incarnation) -> Status {
        let directory = if self.data.is_some() { unused } else { self.directory };
        waiting_status(*self.new_directory.get_or_insert(directory))
    }

    pub(super) fn stored_member(&self) -> Option<StoredMember> {
        let NodeData { identity, first_members, journal, .. } = self.data.as_ref()?;
        let logged = journal.log.membership_at(journal.log.last().txid);
        let is_catching_up = first_members.version() > logged.version();
        let members = if is_catching_up { first_members.clone() } else { logged };
        Some(StoredMember {
            node: identity.node,
            log: LogSummary::of_journal(identity.node, self.directory, &members, journal),
            members,
            first_members: first_members.clone(),
            last_addr: self.last_addr.clone(),
            is_unconfirmed: self.files.contains_key(UNCONFIRMED_FILE),
        })
    }

    pub(super) fn inventory(&self, servers: &ServerList) -> Option<Inventory> {
        let (data, member) = (self.data.as_ref().unwrap(), self.stored_member().unwrap());
        let app = data.newest_state();
        let log_end = (data.journal.current, self.last().txid);
        let count = app.machine().0.len() as i64;
        let last_write = Some(LastWrite { change: count, value: count, ..LastWrite::default() });
        member.inventory(servers, self.directory, log_end, usage_of(&app), last_write)
    }

    /// The end of the log.
    pub(super) fn last(&self) -> Position {
        self.data.as_ref().map_or(Position::ZERO, |data| data.journal.log.last())
    }
}

#[derive(Clone)]
pub(super) struct NodeData {
    first_members: Arc<Membership>,
    identity: Identity,
    joined: Option<JoinInfo>,
    pub(super) journal: JournalState,
    items: BTreeMap<Payload, Payload>,
    applied: Position,
    checkpoint_parts: Vec<ItemChange>,
    staged_items: Vec<SnapshotItem>,
    staged_parts: u64,
    /// The process that has last opened the data.
    pub(super) process: u64,
}

impl NodeData {
    /// The data of a node that finds itself in `members`.
    pub(super) fn joined(node: NodeId, incarnation: Incarnation, members: &Membership) -> Self {
        let initial = Arc::new(members.to_initial());
        let identity = Identity { list: initial.list_digest(), node, incarnation };
        Self {
            first_members: Arc::new(members.clone()),
            identity,
            joined: JoinInfo::new(members),
            journal: JournalState::new(RecoveredState::fresh(identity, initial).base),
            items: BTreeMap::new(),
            applied: Position::ZERO,
            checkpoint_parts: Vec::new(),
            staged_items: Vec::new(),
            staged_parts: 0,
            process: 0,
        }
    }

    /// The data that a takeover converts.
    pub(super) fn converted(node: NodeId, incarnation: Incarnation, initial: &Membership) -> Self {
        let at = Position { txid: Txid::first(Epoch::new(1)), ..Position::ZERO };
        Self::restored(node, incarnation, initial, App::empty(), at)
    }

    pub(super) fn restored(
        node: NodeId,
        incarnation: Incarnation,
        initial: &Membership,
        mut app: App,
        at: Position,
    ) -> Self {
        let (mut data, epoch) = (Self::joined(node, incarnation, initial), at.txid.epoch());
        app.open_snapshot(ConnId::default());
        data.staged_items = app.read_snapshot(ConnId::default(), usize::MAX).0;
        let mut members = initial.members().clone();
        members.get_mut(&node).unwrap().incarnation = Some(incarnation);
        let members = Membership::new(at.txid, ClusterId::new(incarnation.get()), members);
        let membership = Arc::new(members.with_level(SUPPORTED_VERSIONS.newest()));
        for record in [
            Record::Promise(EpochPromise { epoch, leader: node }),
            Record::Install { base: LogBase { at, membership }, stage: 1, digest: app.digest() },
            Record::Enter(epoch),
            Record::Commit(at.txid),
        ] {
            data.perform(Action::Persist { id: WriteId::default(), record });
        }
        data
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.journal.log.base().membership.cluster().or(self.first_members.cluster())
    }

    pub(super) fn newest_state(&self) -> App {
        let mut app = self.load_app();
        for entry in self.journal.log.entries_after(self.applied.txid) {
            if let EntryBody::Command(command) = &entry.body {
                app.apply(entry.position().meta(), command);
            }
        }
        app
    }

    fn load_app(&self) -> App {
        let mut app = App::empty();
        for (key, value) in &self.items {
            app.load(key, value).unwrap();
        }
        app.finish_load(self.applied.revision).unwrap();
        app
    }

    pub(super) fn start(&mut self, seed: u64, now: Now) -> (Replica<App>, Outputs<App>) {
        let node = self.identity.node;
        self.checkpoint_parts.clear();
        self.journal.apply(&self.journal.boot_record(node, BootToken::new(seed))).unwrap();
        let app = self.load_app();
        let mut config = Config { joined: self.joined, ..Config::new(node) };
        config.limits.checkpoint_entries = CHECKPOINT_ENTRIES;
        config.limits.retain_entries = CHECKPOINT_ENTRIES;
        let recovered = self.journal.clone().into_recovered(self.identity, self.applied);
        Replica::restore(config, recovered, app, seed, now).unwrap()
    }

    /// Returns the event that reports the completion of the action, if there is one.
    pub(super) fn perform(&mut self, action: Action) -> Option<Event> {
        match action {
            Action::Persist { id, record } => {
                self.journal.apply(&record).unwrap();
                if let Record::Install { base, .. } = record {
                    self.items = self.staged_items.drain(..).map(|it| (it.key, it.value)).collect();
                    self.applied = base.at;
                }
                Some(Event::Persisted(id))
            }
            Action::ReadLog { conn, .. } => {
                Some(Event::LogRead { conn, from: None, entries: Vec::new() })
            }
            Action::StageOpen(_) => {
                (self.staged_items, self.staged_parts) = Default::default();
                None
            }
            Action::Stage { stage, items } => {
                self.staged_items.extend(items);
                self.staged_parts += 1;
                Some(Event::Staged { stage, parts: self.staged_parts })
            }
            Action::Seal { stage, .. } => Some(Event::Sealed(stage)),
            Action::CheckpointPart { changes, .. } => {
                self.checkpoint_parts.extend(changes);
                None
            }
            Action::Checkpoint(checkpoint) => {
                let parts = mem::take(&mut self.checkpoint_parts);
                for change in parts.into_iter().chain(checkpoint.changes) {
                    match change.value {
                        Some(value) => self.items.insert(change.key, value),
                        None => self.items.remove(&change.key),
                    };
                }
                self.applied = checkpoint.at;
                Some(Event::Checkpointed(checkpoint.at.txid))
            }
            _ => None,
        }
    }
}

pub(super) fn waiting_status(directory: Incarnation) -> Status {
    Status::initial(NodeId::new(1), directory, Arc::new(Membership::initial(BTreeMap::new())))
}

#[derive(Default)]
pub(super) struct Process {
    /// Tells this process from earlier ones on its machine.
    pub(super) id: u64,
    pub(super) age: Duration,
    pub(super) startup: Startup,
    pub(super) is_listening: bool,
    pub(super) converted: Option<NodeData>,
    pub(super) admission: Option<(NodeId, Arc<Membership>)>,
    /// Until this tick, a server that has been added creates its directory, and answers nothing.
    pub(super) starts_at: Option<u32>,
    pub(super) replica: Option<Replica<App>>,
    pub(super) reconciler: Reconciler,
    pub(super) has_exited: bool,
    pub(super) polled: BTreeSet<String>,
    pub(super) results: PollResults,
    pub(super) published: PublishedState,
    pub(super) allowed_addresses: Option<BTreeSet<String>>,
    pub(super) report: Option<Box<Report>>,
    pub(super) awaits_majority: bool,
    /// True if the last action has changed the disk.
    pub(super) has_written: bool,
    /// The actions that wait for the disk, each with the tick at which it is complete.
    pub(super) unflushed: VecDeque<(u32, Action)>,
    /// For this many ticks, the process does nothing, and its input waits.
    pub(super) paused_ticks: u32,
    pub(super) required_txid: Txid,
    /// True if the node has served at a step of its reconciler, which misses a shorter service.
    pub(super) has_served: bool,
}

impl Process {
    pub(super) fn find_admission(&mut self) {
        let Some(identity) = &self.startup.inputs.identity else { return };
        self.admission = self.results.survey().memberships().find_map(|members| {
            let mut all = members.members().iter();
            let own = all.find(|(_, member)| member.incarnation == Some(identity.incarnation))?;
            Some((*own.0, members.clone()))
        });
        self.startup.inputs.admitted_to =
            self.admission.as_ref().and_then(|(_, members)| members.cluster());
    }

    pub(super) fn answers_imok(&self) -> bool {
        match &self.replica {
            Some(replica) => self.published.readiness.holds_for(replica.node()),
            None => self.is_listening && self.published.readiness == Readiness::Ready,
        }
    }
}

#[derive(Default)]
pub(super) struct Machine {
    pub(super) myid: u32,
    pub(super) host: String,
    pub(super) is_slow: bool,
    pub(super) flush_ticks: u32,
    /// Until this tick, the others know only its former IP address, so they refuse its requests for
    /// their status, and cannot reach it.
    pub(super) resolves_at: u32,
    /// By how much its wall clock is ahead.
    pub(super) clock_offset: Micros,
    /// True if its own line has `0.0.0.0`.
    pub(super) has_wildcard: bool,
    pub(super) file: Lines,
    pub(super) disk: Disk,
    pub(super) old_disks: Vec<Disk>,
    pub(super) process: Option<Process>,
}

impl Machine {
    pub(super) fn replica(&self) -> Option<&Replica<App>> {
        self.process.as_ref()?.replica.as_ref()
    }

    pub(super) fn answer(&self) -> Option<Answer> {
        let process = self.process.as_ref().filter(|process| process.paused_ticks == 0)?;
        let mut status = match (&process.replica, &process.startup.inputs.identity) {
            (Some(replica), _) => replica.status(),
            _ if !process.is_listening => return None,
            (None, Some(identity)) => identity.clone(),
            (None, None) => waiting_status(Incarnation::new(0)),
        };
        status.membership = status.membership.without_boot_tokens();
        let has_moved = process.allowed_addresses.is_some();
        let awaits_majority = process.awaits_majority;
        let report = Report { has_moved, awaits_majority, ..*process.report.clone()? };
        Some(Answer { status, report })
    }
}
