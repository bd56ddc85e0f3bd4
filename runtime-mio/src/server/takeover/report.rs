//! What the nodes that run from one `zoo.cfg` tell each other. It travels as JSON in their status.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use zabkeeper_core::zab::Addresses;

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
    pub(super) fn addr(&self, port: u16) -> String {
        format!("{}:{port}", self.host.as_deref().unwrap_or("0.0.0.0"))
    }

    pub(super) fn addresses(&self) -> Addresses {
        let mut addresses = Addresses::default();
        addresses.set(Addresses::ELECTION, self.addr(self.election_port));
        addresses.set(Addresses::MESSAGE, self.addr(self.quorum_port));
        addresses.set(Addresses::REQUEST, self.addr(self.request_port));
        addresses
    }

    pub(super) fn matches(&self, other: &Self) -> bool {
        let ports = |line: &Self| [line.quorum_port, line.election_port, line.request_port];
        let hosts = self.host.as_ref().zip(other.host.as_ref());
        ports(self) == ports(other) && hosts.is_none_or(|(own, other)| own == other)
    }
}

impl fmt::Display for ServerLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { quorum_port, election_port, request_port, .. } = *self;
        write!(f, "{}:{election_port} with the native port {request_port}", self.addr(quorum_port))
    }
}

/// The servers, as one of them knows them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerList {
    /// The number in `myid`.
    pub own_id: u32,
    /// The lines by their numbers.
    pub lines: BTreeMap<u32, ServerLine>,
}

impl ServerList {
    pub(super) fn voter(&self, id: u32) -> Option<&ServerLine> {
        self.lines.get(&id).filter(|line| !line.is_observer)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = (u32, &ServerLine)> {
        self.lines.iter().map(|(id, line)| (*id, line)).filter(|(id, _)| *id != self.own_id)
    }

    pub(super) fn other_voters(&self) -> impl Iterator<Item = (u32, &ServerLine)> {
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

/// A node's claim to create the ensemble from its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) position: Option<Position>,
    pub(super) server_id: u32,
    pub(super) incarnation: u64,
}

impl Ballot {
    pub(super) const fn rank(&self) -> (Option<Position>, u32) {
        (self.position, self.server_id)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    /// The id of the node's data directory.
    pub(super) incarnation: u64,
    pub(super) data: StoredData,
    /// True if the node has reached all ports of all voters, and found no obstacle.
    pub(super) is_ready: bool,
    /// The ballot for which the node has created the fence.
    pub(super) promise: Option<Ballot>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Stage {
    /// `zookeeper check` answers instead of a node. `data` is `None` if the files are unusable.
    Checking {
        data: Option<StoredData>,
        has_reached_all: bool,
    },
    Starting,
    Offering(Offer),
    Joining,
    Member,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) servers: ServerList,
    pub(super) stage: Stage,
}

impl Report {
    pub(super) fn encode(servers: &ServerList, stage: Stage) -> String {
        // Numbers and texts can always be serialised.
        serde_json::to_string(&Self { servers: servers.clone(), stage }).unwrap_or_default()
    }
}

/// What is known about another server.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Peer {
    pub(super) report: Option<Report>,
    /// The ports that do not answer, each with the reason.
    pub(super) failures: Vec<String>,
}

pub(super) type Peers = BTreeMap<u32, Peer>;
