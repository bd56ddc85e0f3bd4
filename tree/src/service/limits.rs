//! Configurable limits for clients. Fixed limits are constants in the modules that use them.

use crate::api::Command;
use crate::store::{MAX_PAGE_BYTES, MAX_VALUE_BYTES, Store};
use zabkeeper_core::replica::Replica;
use zabkeeper_core::types::Micros;
use zabkeeper_core::zab;

/// A list can grow between its admission and its execution, and the node must then keep the whole
/// reply. So only about this many lists of ZooKeeper's clients are in progress, besides the
/// pipelined ones of `zookeeper/lists.rs`.
const MAX_UNANSWERED_LISTS: usize = 64;

/// Number of lists in progress from which a list behind writes must be pipelined, or wait. Slow
/// writes thus cannot hold up the lists of other clients.
pub(super) const MAX_LISTS_BEHIND_WRITES: usize = MAX_UNANSWERED_LISTS / 2;

/// No page of a listing needs more memory than this, unless it consists of one large value.
const MAX_ORDINARY_PAGE_MEMORY_BYTES: usize = 3 * MAX_PAGE_BYTES;

/// Limits of a [`Service`](super::Service).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum size of a value in bytes. Only ZooKeeper's clients can write more than
    /// [`MAX_VALUE_BYTES`].
    pub max_value_bytes: usize,
    /// Maximum number of clients served at the same time.
    pub max_clients: usize,
    /// Maximum number of status-only connections: connections beyond `max_clients`, on which
    /// clients can only ask for the node's status.
    pub status_only: usize,
    /// Maximum number of clients with the same IP address. `None` stands for 15/16 of
    /// `max_clients`.
    pub max_clients_per_addr: Option<usize>,
    /// Memory budget of all connections together, in bytes.
    pub memory_bytes: usize,
    /// Maximum number of unanswered requests on one connection.
    pub max_pending_requests: usize,
    /// Size of the unsent replies, in bytes, above which the node neither reads from a connection
    /// nor encodes more replies for it.
    pub max_unsent_bytes: usize,
    /// Interval over which the node measures how fast a client reads its replies, to compare it
    /// with `min_read_bytes_per_second`. A status-only connection may be idle for half of this
    /// time. Under memory pressure, a connection that uses much of it may stall for a tenth of this
    /// time.
    pub stall_timeout: Micros,
    /// Lowest rate, in bytes per second, at which a client must read its replies.
    pub min_read_bytes_per_second: usize,
    /// Maximum time for a request to arrive completely, after its first bytes were read. Also the
    /// time for which large requests wait for memory before the node closes a slow connection.
    pub receive_timeout: Micros,
    /// Idle timeout of a connection.
    pub idle_timeout: Micros,
    /// Approximate amount of work for clients in one iteration of the event loop, measured in small
    /// requests. A lower value reduces the latency of other work, such as replication. Large
    /// transactions wait while more than twice this number of checks and steps are in progress. The
    /// same applies to the keys that recursive deletes touch.
    pub work_per_iteration: usize,
    /// Backlog of the disk, in bytes, above which new writes must wait. They must also wait while
    /// the pending writes of clients exceed half of this size.
    pub max_disk_backlog_bytes: usize,
    /// Memory budget of the watches and unsent events of ZooKeeper's clients, in bytes.
    pub zookeeper_watch_bytes: usize,
    /// Size in bytes of the largest list for a ZooKeeper client, if `memory_bytes` allows that much.
    pub max_list_bytes: usize,
    /// Memory of the events that one write may cause, if `zookeeper_watch_bytes` allows that much.
    pub max_event_bytes_per_entry: usize,
    /// Longest time for which a ZooKeeper client stays connected while the node has no leader.
    pub leader_wait: Micros,
}

/// Backlog of the disk and of the replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeBacklog {
    /// Number of bytes that are waiting to be written to disk.
    pub disk_bytes: usize,
    /// Total size of the pending writes of this node's clients, in bytes.
    pub pending_write_bytes: usize,
    /// Number of reads that the replica has postponed to its next step.
    pub deferred_reads: usize,
    /// True while the node has no leader. Such a node may lack the latest changes.
    pub is_leaderless: bool,
}

impl NodeBacklog {
    /// The backlog of a replica whose disk has `disk_bytes` left to write.
    pub fn of(replica: &Replica<Store>, disk_bytes: usize) -> Self {
        let node = replica.node();
        // The replica also limits the number of writes. Counting each as its share of the bytes
        // makes small writes wait before they would be refused.
        let min_write_bytes = node.limits().pending_bytes / node.limits().pending_requests.max(1);
        let share_bytes = node.pending_write_count().saturating_mul(min_write_bytes);
        Self {
            disk_bytes,
            pending_write_bytes: node.pending_write_bytes().max(share_bytes),
            deferred_reads: replica.deferred_reads(),
            is_leaderless: !node.is_serving(),
        }
    }
}

impl Limits {
    pub(super) const fn allows_large_values(&self) -> bool {
        self.max_value_bytes > MAX_VALUE_BYTES
    }

    /// True if the replica would accept this command only because large values are allowed.
    pub(super) fn is_large_command(&self, command: &Command) -> bool {
        self.allows_large_values()
            && command.encode().len() > MAX_VALUE_BYTES + zab::Limits::COMMAND_OVERHEAD
    }

    /// True if the backlog is so large that new writes must wait.
    pub(super) const fn is_backlog_too_large(&self, backlog: NodeBacklog) -> bool {
        backlog.disk_bytes > self.max_disk_backlog_bytes
            || backlog.pending_write_bytes > self.max_disk_backlog_bytes / 2
    }

    /// The largest window for bulk writes. By default, this is the replica's flow-control window.
    /// More would only queue in front of other clients' writes.
    pub(super) const fn max_bulk_write_bytes(&self) -> usize {
        self.max_disk_backlog_bytes / 16
    }

    /// Size of the replies that one connection may expect while they wait for a quorum.
    pub(super) fn max_pipeline_bytes(&self) -> usize {
        self.max_unsent_bytes.saturating_mul(16).min(self.memory_bytes / 4)
    }

    /// Expected size of all pipelined lists. Committed entries wait while these are read, so the
    /// limit does not grow with a large memory.
    pub(super) fn max_pipelined_list_bytes(&self) -> usize {
        (self.memory_bytes / 4).min(MAX_UNANSWERED_LISTS * MAX_PAGE_BYTES)
    }

    /// The work of a ZooKeeper client's list, which counts until the list is answered.
    pub(super) const fn list_work_units(&self) -> usize {
        self.work_per_iteration / MAX_UNANSWERED_LISTS
    }

    /// Size of the largest request, in bytes, that needs no memory reservation.
    pub const fn large_request_bytes(&self) -> usize {
        self.max_unsent_bytes / 16
    }

    /// The work that one connection gets in a loop iteration, if `queued_count` are queued.
    pub(super) fn work_units_per_conn(&self, queued_count: usize) -> usize {
        let min_share = self.work_per_iteration / 256 + 1;
        (self.work_per_iteration / queued_count.max(1)).max(min_share)
    }

    /// Number of checks and steps that large transactions in progress may have before further ones
    /// must wait.
    pub(super) const fn max_txn_steps(&self) -> usize {
        2 * self.work_per_iteration
    }

    /// Number of keys that costly writes in progress may touch before further ones must wait.
    pub(super) const fn max_costly_write_keys(&self) -> usize {
        2 * self.work_per_iteration
    }

    /// Number of keys that the unanswered writes of one connection may touch without counting as
    /// costly.
    pub(super) const fn max_unthrottled_write_keys(&self) -> usize {
        self.work_per_iteration / 2
    }

    /// Size of the largest reply to a ZooKeeper client, whose lists cannot be paged. It is at most
    /// the memory that reservations may use.
    pub(super) fn max_zookeeper_reply_bytes(&self) -> usize {
        self.max_list_bytes.min(self.memory_bytes - self.memory_bytes / 4)
    }

    /// Memory reserved for a full page of a listing, in bytes.
    pub(super) fn page_reservation_bytes(&self) -> usize {
        MAX_PAGE_BYTES.min(self.memory_bytes / 6)
    }

    /// The smallest reservation that covers a reply. It may be below the reply's memory, which is
    /// overestimated for short keys. But a page's reservation must not cover a large value.
    pub(super) fn min_reply_reservation_bytes(&self, reply_bytes: usize) -> usize {
        if reply_bytes <= MAX_ORDINARY_PAGE_MEMORY_BYTES {
            reply_bytes.min(self.page_reservation_bytes())
        } else {
            reply_bytes / 2
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_value_bytes: MAX_VALUE_BYTES,
            max_clients: 4096,
            status_only: 16,
            max_clients_per_addr: None,
            memory_bytes: 64 << 20,
            max_pending_requests: 1024,
            max_unsent_bytes: 1 << 20,
            stall_timeout: Micros::millis(10_000),
            min_read_bytes_per_second: 1 << 10,
            receive_timeout: Micros::millis(30_000),
            idle_timeout: Micros::millis(3_600_000),
            work_per_iteration: 2 << 10,
            max_disk_backlog_bytes: 64 << 20,
            zookeeper_watch_bytes: 256 << 20,
            max_list_bytes: usize::MAX,
            max_event_bytes_per_entry: usize::MAX,
            leader_wait: Micros::millis(2_000),
        }
    }
}
