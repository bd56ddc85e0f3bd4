//! The disk and the process of a simulated server. The process is a real replica.

use crate::server::server_lines::inventory::{Inventory, LastWrite, Standing, Usage};
use crate::server::server_lines::report::{Ballot, Lines, Report, ServerList, Stage};
use crate::server::server_lines::standing::StoredMember;
use crate::server::server_lines::survey::{Answer, Survey};
use crate::server::takeover::decision::Takeover;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use zabkeeper_core::replica::LoadError;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{
    BootToken, ClusterId, ConnId, EntryMeta, Epoch, Incarnation, NodeId, Now, Payload, Txid,
    WriteId,
};
use zabkeeper_core::zab::{
    EntryBody, EpochPromise, Identity, ItemChange, JoinInfo, JournalState, LogBase, Membership,
    Position, Record, RecoveredState, SUPPORTED_VERSIONS, SnapshotItem, Status,
};
use zabkeeper_core::{Action, Config, Event, Outputs, Replica, StateMachine, StateMachineApp};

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

fn usage_of(app: &App) -> Usage {
    let keys = app.machine().0.len() as u64;
    Usage { has_writes: keys > 0, keys: Some(keys) }
}

/// A server's `dataDir`.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) directory: Incarnation,
    pub(super) has_fence: bool,
    pub(super) promise: Option<Ballot>,
    pub(super) data: Option<NodeData>,
    pub(super) last_addr: Option<String>,
    pub(super) is_unconfirmed: bool,
    /// The id with which a server that has data waits to be added.
    pub(super) new_directory: Option<Incarnation>,
    /// Only the checks know this.
    pub(super) is_copy: bool,
}

impl Disk {
    pub(super) const fn empty(directory: u64) -> Self {
        Self {
            directory: Incarnation::new(directory),
            has_fence: false,
            promise: None,
            data: None,
            last_addr: None,
            is_unconfirmed: false,
            new_directory: None,
            is_copy: false,
        }
    }

    pub(super) fn stored_member(&self) -> Option<StoredMember> {
        let NodeData { identity, first_members, journal, .. } = self.data.as_ref()?;
        let logged = journal.log.membership_at(journal.log.last().txid);
        let is_catching_up = first_members.version() > logged.version();
        Some(StoredMember {
            node: identity.node,
            members: if is_catching_up { first_members.clone() } else { logged },
            first_members: first_members.clone(),
            last_addr: self.last_addr.clone(),
            is_unconfirmed: self.is_unconfirmed,
        })
    }

    pub(super) fn inventory(&self, standing: Standing) -> Inventory {
        let (data, member) = (self.data.as_ref().unwrap(), self.stored_member().unwrap());
        let mut app = data.load_app();
        for entry in data.journal.log.entries_after(data.applied.txid) {
            if let EntryBody::Command(command) = &entry.body {
                app.apply(entry.position().meta(), command);
            }
        }
        let log_end = (data.journal.current, self.last().txid);
        let inventory =
            Inventory::new(member.node, self.directory, &member.members, log_end, usage_of(&app));
        let count = app.machine().0.len() as i64;
        let last_write = Some(LastWrite { change: count, value: count, ..LastWrite::default() });
        let has_pending_lines = member.has_pending_lines();
        Inventory { standing, last_write, has_pending_lines, ..inventory.unwrap() }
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
        }
    }

    /// The data that a takeover converts.
    pub(super) fn converted(node: NodeId, incarnation: Incarnation, initial: &Membership) -> Self {
        let mut data = Self::joined(node, incarnation, initial);
        let (mut app, epoch) = (App::empty(), Epoch::new(1));
        app.open_snapshot(ConnId::default());
        data.staged_items = app.read_snapshot(ConnId::default(), usize::MAX).0;
        let mut members = initial.members().clone();
        members.get_mut(&node).unwrap().incarnation = Some(incarnation);
        let at = Position { txid: Txid::first(epoch), ..Position::ZERO };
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

pub(super) enum Role {
    Offering(Box<Takeover>),
    Joining,
    /// The server has data, and waits for the verdict on it.
    Judged {
        inventory: Box<Inventory>,
        stage: Stage,
        new_directory: Incarnation,
    },
    /// The server has been added, and answers nothing while it creates its directory.
    Creating {
        until_tick: u32,
    },
    Member(Box<Replica<App>>),
}

pub(super) struct Process {
    /// Tells this process from earlier ones on its machine.
    pub(super) id: u64,
    pub(super) role: Role,
    /// The file as it was at the start.
    pub(super) servers: ServerList,
    /// The last result at each address that the process asks.
    pub(super) results: BTreeMap<String, Option<Answer>>,
    pub(super) survey: Survey,
    pub(super) has_served: bool,
    /// True if it answers `imok`.
    pub(super) is_ready: bool,
    pub(super) has_writes: bool,
    pub(super) awaits_majority: bool,
    pub(super) has_moved: bool,
    /// The tick since which the planner proposes each change, by the change's text.
    pub(super) due_since: BTreeMap<String, u32>,
}

impl Process {
    pub(super) fn new(id: u64, role: Role, servers: ServerList) -> Self {
        Self {
            id,
            role,
            servers,
            results: BTreeMap::new(),
            survey: Survey::default(),
            has_served: false,
            is_ready: false,
            has_writes: false,
            awaits_majority: false,
            has_moved: false,
            due_since: BTreeMap::new(),
        }
    }

    pub(super) fn may_contact(&self, addr: &str) -> bool {
        // A host has only one server here, so this need not compare the ports.
        let host = addr.split_once(':').map(|(host, _)| host);
        !self.has_moved || self.servers.lines.values().any(|line| line.host.as_deref() == host)
    }
}

pub(super) struct Machine {
    pub(super) myid: u32,
    pub(super) host: String,
    pub(super) is_slow: bool,
    pub(super) file: Lines,
    pub(super) disk: Disk,
    pub(super) old_disks: Vec<Disk>,
    pub(super) process: Option<Process>,
}

impl Machine {
    pub(super) fn replica(&self) -> Option<&Replica<App>> {
        match &self.process.as_ref()?.role {
            Role::Member(replica) => Some(replica),
            _ => None,
        }
    }

    pub(super) fn answer(&self) -> Option<Answer> {
        let process = self.process.as_ref()?;
        let members = || Arc::new(Membership::initial(BTreeMap::new()));
        let waiting = |directory| Status::initial(NodeId::new(1), directory, members());
        let (status, stage, inventory) = match &process.role {
            Role::Offering(takeover) => {
                (waiting(self.disk.directory), Stage::Offering(takeover.offer()), None)
            }
            Role::Joining => (waiting(self.disk.directory), Stage::Joining, None),
            Role::Judged { inventory, stage, new_directory } => {
                (waiting(*new_directory), *stage, Some(**inventory))
            }
            Role::Creating { .. } => return None,
            Role::Member(replica) => {
                let status = replica.status();
                let mut usage = usage_of(replica.app());
                usage.has_writes |= process.has_writes;
                let first_members = self.disk.data.as_ref().map(|data| &*data.first_members);
                let inventory = Inventory::of_running_node(&status, first_members, usage);
                let membership = status.membership.clone().without_boot_tokens();
                (Status { membership, ..status }, Stage::Member, inventory)
            }
        };
        let Process { servers, has_moved, .. } = process;
        let has_lost_data = self.disk.has_fence && stage == Stage::Joining && inventory.is_none();
        let report = Report {
            inventory,
            has_lost_data,
            has_moved: *has_moved,
            ..Report::new(servers, stage)
        };
        Some(Answer { status, report })
    }
}
