//! What a server tells the others about its data directory.

use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, Incarnation, NodeId, Txid};
use zabkeeper_core::zab::{JournalState, Membership, Status};
use zabkeeper_runtime_mio::recovery::parts::EpochSummary;
use zabkeeper_tree::store::{ImportedLifetime, Store};

/// How a directory relates to the `myid` and the lines with which its node starts. Of equally new
/// copies of a directory, the one with the highest standing runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Standing {
    /// It starts with another `myid` at another address.
    Copy,
    /// It starts at another address, and its log does not tell which `myid` it had.
    Unnamed,
    /// It starts with lines that its log has not recorded.
    NewLines,
    /// It starts with the recorded lines, or its node runs.
    Recorded,
}

/// What clients have done with a tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Usage {
    pub(crate) has_writes: bool,
    pub(crate) keys: Option<u64>,
}

impl Usage {
    pub(crate) const UNKNOWN: Self = Self { has_writes: true, keys: None };

    /// Sessions are no writes, since probes open them too. Keys are, even after their deletion.
    pub(crate) fn of(tree: &Store) -> Self {
        let is_root_changed = tree.export_nodes().next().is_some_and(|root| {
            [root.stat.raw_cversion, root.stat.version, root.stat.aversion] != [0; 3]
        });
        let has_writes = !tree.is_empty() || is_root_changed || tree.access().user_count() > 0;
        Self { has_writes, keys: Some(tree.len().saturating_sub(1) as u64) }
    }
}

/// What the event loop tells the reconciler.
pub(crate) struct NodeState {
    pub(crate) status: Status,
    pub(crate) usage: Usage,
    pub(crate) outdated_members: Vec<NodeId>,
    /// A membership in the log that is not known to be committed. The status lacks it.
    pub(crate) pending_members: Option<Arc<Membership>>,
}

/// How far a server's log reaches. Unlike an [`Inventory`], this is known without loading the tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct LogSummary {
    pub(crate) cluster: u64,
    pub(crate) directory: u64,
    pub(crate) is_voter: bool,
    pub(crate) epoch: u64,
    pub(crate) revision: u64,
    /// An epoch and a counter.
    pub(crate) last: [u64; 2],
    pub(crate) committed: [u64; 2],
    /// [`EpochSummary::first_digest`] for the last entry. Only a starting node knows its own.
    #[serde(skip)]
    pub(crate) epoch_digest: Option<u64>,
}

impl LogSummary {
    pub(crate) fn of_journal(
        node: NodeId,
        directory: Incarnation,
        members: &Membership,
        journal: &JournalState,
    ) -> Option<Self> {
        let last = journal.log.last();
        Some(Self {
            cluster: members.cluster()?.get(),
            directory: directory.get(),
            is_voter: members.is_voter(node),
            epoch: journal.current.max(last.txid.epoch()).get(),
            revision: last.revision.get(),
            last: to_pair(last.txid),
            committed: to_pair(journal.committed.max(journal.log.base().at.txid)),
            epoch_digest: EpochSummary::of(&journal.log, last.txid).first_digest,
        })
    }

    pub(crate) fn of_running_node(status: &Status, cluster: u64) -> Self {
        Self {
            cluster,
            directory: status.incarnation.get(),
            is_voter: status.membership.is_voter(status.node),
            epoch: status.current.get(),
            revision: status.revision.get(),
            last: to_pair(status.last),
            committed: to_pair(status.committed),
            epoch_digest: None,
        }
    }
}

const fn to_pair(txid: Txid) -> [u64; 2] {
    [txid.epoch().get(), txid.counter()]
}

pub(crate) fn to_txid([epoch, counter]: [u64; 2]) -> Txid {
    Txid::new(Epoch::new(epoch), counter).unwrap_or(Txid::ZERO)
}

/// How far the writes to a tree reach. Unlike the end of the log, this does not advance when a
/// server merely starts, as a clone does before somebody changes its `myid`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LastWrite {
    /// The revision of the last change, which may be the expiry of a key.
    pub(crate) change: i64,
    /// The revision and the time of the newest persistent value, which only a client can write.
    pub(crate) value: i64,
    pub(crate) value_millis: i64,
    /// A change of an ACL leaves no revision, so these are counted.
    pub(crate) acl_changes: u64,
}

impl LastWrite {
    /// Reads the whole tree.
    pub(crate) fn of(tree: &Store) -> Self {
        let users = tree.access().version().get().cast_signed();
        let mut last = Self { change: users, value: users, ..Self::default() };
        for stat in tree.export_nodes().map(|node| node.stat) {
            last.change = last.change.max(stat.mzxid).max(stat.pzxid);
            last.acl_changes += u64::from(stat.aversion.cast_unsigned());
            if stat.lifetime == ImportedLifetime::Persistent {
                last.value = last.value.max(stat.mzxid);
                last.value_millis = last.value_millis.max(stat.mtime);
            }
        }
        last
    }

    /// True if each of the two trees is ahead in some respect, so that neither is just older.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        let is_ahead = |one: &Self, other: &Self| {
            one.change > other.change
                || one.value > other.value
                || one.value_millis > other.value_millis
        };
        is_ahead(self, other) && is_ahead(other, self)
    }
}

/// What a server's data directory holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Inventory {
    pub(crate) cluster: u64,
    pub(crate) directory: u64,
    pub(crate) standing: Standing,
    /// The current epoch, and the epoch and counter of the last entry.
    pub(crate) log_end: [u64; 3],
    /// The epoch and counter of the entry with the newest members.
    pub(crate) members_version: [u64; 2],
    /// `None` for a node that runs, whose members are committed.
    #[serde(default)]
    pub(crate) committed: Option<[u64; 2]>,
    pub(crate) voter_count: usize,
    pub(crate) is_voter: bool,
    /// True if its node does not run, and its members had not finished following the lines.
    pub(crate) has_pending_lines: bool,
    /// `None` for a node that runs, and for a state that cannot be read.
    pub(crate) last_write: Option<LastWrite>,
    pub(crate) has_writes: bool,
    pub(crate) keys: Option<u64>,
}

impl Inventory {
    /// `None` if the `members` name no ensemble, as those of a new node do until it has the log.
    pub(crate) fn new(
        node: NodeId,
        directory: Incarnation,
        members: &Membership,
        (current, last): (Epoch, Txid),
        Usage { has_writes, keys }: Usage,
    ) -> Option<Self> {
        let version = members.version();
        Some(Self {
            cluster: members.cluster()?.get(),
            directory: directory.get(),
            standing: Standing::Recorded,
            log_end: [current.get(), last.epoch().get(), last.counter()],
            members_version: [version.epoch().get(), version.counter()],
            voter_count: members.voters().count(),
            committed: None,
            last_write: None,
            is_voter: members.is_voter(node),
            has_pending_lines: false,
            has_writes,
            keys,
        })
    }

    pub(crate) const fn is_sole_voter(&self) -> bool {
        self.is_voter && self.voter_count == 1
    }

    /// Until a new node has the log, only the members with which it started name its ensemble.
    pub(crate) fn of_running_node(
        status: &Status,
        first_members: Option<&Membership>,
        usage: Usage,
    ) -> Option<Self> {
        let log_end = (status.current, status.last);
        let of = |members| Self::new(status.node, status.incarnation, members, log_end, usage);
        of(&status.membership).or_else(|| of(first_members?))
    }
}
