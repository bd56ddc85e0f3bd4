//! What the nodes that run from one `zoo.cfg` tell each other. It travels as JSON in their status.

use super::inventory::{Inventory, LogSummary};
use crate::published::Published;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Addresses, Member, MemberKind};
use zabkeeper_runtime_mio::recovery::parts::RestorePoint;

/// Keeps the status small if many lines differ.
const MAX_WARNINGS: usize = 16;

pub(crate) type Lines = BTreeMap<u32, ServerLine>;

pub(crate) fn server_name(id: u32) -> String {
    format!("server.{id}")
}

/// A line `server.N`, with the native port of its node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ServerLine {
    /// `None` for `0.0.0.0`, which only a server's own line can have.
    pub host: Option<String>,
    pub quorum_port: u16,
    pub election_port: u16,
    pub request_port: u16,
    pub is_observer: bool,
}

impl ServerLine {
    pub(crate) fn addr(&self, port: u16) -> String {
        format!("{}:{port}", self.host.as_deref().unwrap_or("0.0.0.0"))
    }

    pub(crate) fn quorum_addr(&self) -> String {
        self.addr(self.quorum_port)
    }

    pub(crate) fn has_quorum_addr_of(&self, member: &Member) -> bool {
        self.quorum_addr() == member.message_addr()
    }

    pub(crate) fn request_addr(&self) -> String {
        self.addr(self.request_port)
    }

    pub(crate) const fn kind(&self) -> MemberKind {
        if self.is_observer { MemberKind::Learner } else { MemberKind::Voter }
    }

    /// True if the member has the addresses of this line.
    pub(crate) fn is_at(&self, member: &Member) -> bool {
        self.addresses().iter().all(|(purpose, address)| member.addresses.get(purpose) == address)
    }

    pub(crate) fn has_ports_of(&self, addresses: &Addresses) -> bool {
        let port = |address: &str| address.rsplit(':').next().map(str::to_owned);
        self.addresses().iter().all(|(purpose, own)| port(addresses.get(purpose)) == port(own))
    }

    pub(crate) fn addresses(&self) -> Addresses {
        let mut addresses = Addresses::default();
        addresses.set(Addresses::ELECTION, self.addr(self.election_port));
        addresses.set(Addresses::MESSAGE, self.addr(self.quorum_port));
        addresses.set(Addresses::REQUEST, self.addr(self.request_port));
        addresses
    }

    pub(crate) fn matches(&self, other: &Self) -> bool {
        // A line with `0.0.0.0` has the ports on which its server listens, and others may reach
        // them under other numbers.
        let is_local = self.host.is_none() || other.host.is_none();
        let place = |line: &Self| (line.host.clone(), line.quorum_port, line.election_port);
        self.request_port == other.request_port && (is_local || place(self) == place(other))
    }
}

impl fmt::Display for ServerLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { quorum_port, election_port, request_port, .. } = *self;
        write!(f, "{}:{election_port} with the native port {request_port}", self.addr(quorum_port))
    }
}

/// The servers, as one of them knows them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ServerList {
    /// The number in `myid`.
    pub own_id: u32,
    /// The lines by their numbers.
    pub lines: BTreeMap<u32, ServerLine>,
}

impl ServerList {
    pub(crate) fn own_line(&self) -> Option<&ServerLine> {
        self.lines.get(&self.own_id)
    }

    pub(crate) fn has_own_host(&self) -> bool {
        self.own_line().is_some_and(|line| line.host.is_some())
    }

    /// The line with the member's name, or else with its address.
    pub(crate) fn line_of(&self, member: &Member) -> Option<&ServerLine> {
        let named = member.server_id().and_then(|id| self.lines.get(&id));
        named.or_else(|| self.lines.values().find(|line| line.has_quorum_addr_of(member)))
    }

    /// The id that a server gets in a new ensemble. Unlike ZooKeeper's, these begin at 1.
    pub(crate) fn node_id(&self, id: u32) -> NodeId {
        NodeId::new(id.saturating_add(self.lines.contains_key(&0).into()))
    }

    pub(crate) fn voter(&self, id: u32) -> Option<&ServerLine> {
        self.lines.get(&id).filter(|line| !line.is_observer)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &ServerLine> {
        self.lines.values().filter(|line| !line.is_observer)
    }

    /// True if the servers with these numbers include a majority of the voters.
    pub(crate) fn is_majority(&self, ids: impl Iterator<Item = u32>) -> bool {
        2 * ids.filter(|id| self.voter(*id).is_some()).count() > self.voters().count()
    }

    /// The election, quorum and native addresses of all lines.
    pub(crate) fn addresses(&self) -> BTreeSet<String> {
        let addresses = |line: &ServerLine| {
            [line.addr(line.election_port), line.quorum_addr(), line.request_addr()]
        };
        self.lines.values().flat_map(addresses).collect()
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = (u32, &ServerLine)> {
        self.lines.iter().map(|(id, line)| (*id, line)).filter(|(id, _)| *id != self.own_id)
    }

    pub(crate) fn other_addresses(&self) -> BTreeSet<String> {
        self.others().map(|(_, line)| line.request_addr()).collect()
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = (u32, &ServerLine)> {
        self.others().filter(|(_, line)| !line.is_observer)
    }
}

/// How far a server has come, in the order of ZooKeeper's election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Position {
    /// The number in `currentEpoch`.
    pub epoch: i64,
    /// The last transaction.
    pub zxid: i64,
}

/// What ZooKeeper's files on one machine contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StoredData {
    /// No transaction.
    Empty,
    /// A snapshot that no log continues. Either it came from the leader, or the logs are lost.
    WithoutLogs(Position),
    /// A history up to this position.
    Complete(Position),
}

/// The size of a tree, or of the room for one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct DataSize {
    pub disk_bytes: u64,
    pub memory_bytes: u64,
    pub keys: u64,
}

/// A node's claim to create the ensemble from its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) position: Option<Position>,
    pub(crate) server_id: u32,
    pub(crate) incarnation: u64,
}

impl Ballot {
    pub(crate) const fn rank(&self) -> (Option<Position>, u32) {
        (self.position, self.server_id)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Offer {
    /// The id of the node's data directory.
    pub(crate) incarnation: u64,
    pub(crate) data: StoredData,
    /// True if the node has reached all ports of all voters, and found no obstacle.
    pub(crate) is_ready: bool,
    /// The ballot for which the node has created the fence.
    pub(crate) promise: Option<Ballot>,
    pub(crate) room: Option<DataSize>,
    /// The highest feature level that the node supports.
    #[serde(default = "feature_level_of_older_releases")]
    pub(crate) feature_level: u8,
}

const fn feature_level_of_older_releases() -> u8 {
    5
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// `zookeeper check` answers instead of a node. `data` is `None` if the files are unusable.
    Checking {
        data: Option<StoredData>,
        has_reached_all: bool,
    },
    #[default]
    Starting,
    Offering(Offer),
    Joining,
    Member,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) servers: ServerList,
    pub(crate) stage: Stage,
    /// True if the node changes the members when it leads.
    ///
    /// This field and the following ones have defaults, because a report that cannot be parsed is
    /// taken for that of a member which runs from JSON.
    #[serde(default)]
    pub(crate) follows_lines: bool,
    /// True if the node has no data, but its server has files of ZooKeeper, and no fence.
    #[serde(default)]
    pub(crate) has_zookeeper_data: bool,
    /// For `zabkeeper status`.
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
    /// Lets a command tell whether the node runs from its `zoo.cfg`.
    #[serde(default)]
    pub(crate) origin: Option<String>,
    /// `None` without data.
    #[serde(default)]
    pub(crate) inventory: Option<Inventory>,
    /// True if the node serves no client until a majority of its listed voters has joined.
    #[serde(default)]
    pub(crate) awaits_majority: bool,
    /// True if the node has no data, and its fence shows that its server has been in an ensemble.
    #[serde(default)]
    pub(crate) has_lost_data: bool,
    /// True while the node contacts only the addresses in its own lines.
    #[serde(default)]
    pub(crate) has_moved: bool,
    /// `None` without data, and for a clone.
    #[serde(default)]
    pub(crate) log: Option<LogSummary>,
    /// The members whose votes the node ignores, because their directories are old copies.
    #[serde(default)]
    pub(crate) outdated_members: Vec<u32>,
    /// `None` while the node awaits a majority, so that no server of any release gives way to it.
    #[serde(default)]
    pub(crate) restore: Option<RestorePoint>,
    /// True if the restored ensemble has run with the node's lines.
    #[serde(default)]
    pub(crate) is_restore_active: bool,
    /// The restore point while the node awaits a majority.
    #[serde(default)]
    pub(crate) suspended_restore: Option<RestorePoint>,
    /// True if the node has had a leader since its process began.
    #[serde(default)]
    pub(crate) has_served: bool,
}

/// The origin in the JSON of a node's report.
pub fn origin_in(report: &str) -> Option<String> {
    serde_json::from_str::<Report>(report).ok()?.origin
}

impl Report {
    pub(crate) fn new(servers: &ServerList, stage: Stage) -> Self {
        Self { servers: servers.clone(), stage, follows_lines: true, ..Self::default() }
    }

    pub(crate) fn with_restore(mut self, point: Option<&RestorePoint>, is_suspended: bool) -> Self {
        if is_suspended {
            self.suspended_restore = point.cloned();
        } else {
            self.restore = point.cloned();
        }
        self
    }

    pub(crate) fn publish(&self, published: &Published) {
        let mut report = self.clone();
        report.warnings.truncate(MAX_WARNINGS);
        report.origin.clone_from(&published.lock().origin);
        report.awaits_majority = published.awaits_majority();
        report.has_moved = published.lock().peer_policy.is_restricted();
        // Numbers and texts can always be serialised.
        let json = serde_json::to_string(&report).unwrap_or_default();
        let mut state = published.lock();
        state.report = json;
        state.server_id = Some(self.servers.own_id);
        // The lines decide between two ensembles, and stop neither for good.
        state.peer_policy.set_ignores_other_ensembles(self.servers.other_voters().next().is_some());
        state.warning_count = self.warnings.len();
    }
}

/// What is known about another server.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Peer {
    pub(crate) report: Option<Report>,
    /// The ports that do not answer, each with the reason.
    pub(crate) failures: Vec<String>,
}

pub(crate) type Peers = BTreeMap<u32, Peer>;
