//! Data for the diagram of a run.

#![allow(missing_docs, reason = "the names describe the fields")]

use crate::plan::op::PlannedOp;
use std::collections::BTreeMap;
use std::fmt::Debug;
use zabkeeper_core::types::{NodeId, Txid, WriteId};
use zabkeeper_core::zab::{RoleStatus, Status};

/// Message that was sent on a connection or as a datagram.
#[derive(Clone, Debug)]
pub struct MessageRecord {
    pub from: u32,
    pub to: u32,
    /// Time of sending in microseconds.
    pub sent_at: u64,
    /// Name of the message type.
    pub kind: String,
    pub text: String,
    pub lost: bool,
    /// Arrival times of the message. A duplicated or replayed message can arrive several times.
    pub arrival_times: Vec<u64>,
}

/// A journal record that is written to a disk.
#[derive(Clone, Debug)]
pub struct DiskWrite {
    pub node: u32,
    /// Time at which the record was issued.
    pub issued_at: u64,
    /// Time at which the record became durable. If the process ended earlier, the time at which it
    /// ended.
    pub completed_at: Option<u64>,
    /// True once the process has been notified that the record is durable.
    pub durable: bool,
    /// Id of the disk write, followed by the record as text.
    pub text: String,
}

/// Period during which the role and epoch of a node did not change.
#[derive(Clone, Debug)]
pub struct RolePeriod {
    pub node: u32,
    pub started_at: u64,
    /// Role; `None` while no process runs.
    pub role: Option<RoleStatus>,
    pub epoch: u64,
}

/// Log entries that a node applied in one step.
#[derive(Clone, Debug)]
pub struct ApplyRecord {
    pub node: u32,
    pub at: u64,
    /// Last applied entry.
    pub last_applied: Txid,
}

/// Request of a client.
#[derive(Clone, Debug)]
pub struct RequestRecord {
    /// Node to which the request was sent.
    pub node: u32,
    pub sent_at: u64,
    /// Time at which the request reached the node.
    pub arrived_at: Option<u64>,
    pub replied_at: Option<u64>,
    /// Time at which the client received the result, and the result.
    pub result: Option<(u64, String)>,
    pub text: String,
}

/// Recorded data of a run.
#[derive(Clone, Debug, Default)]
pub struct Recording {
    /// Messages by sequence number.
    pub messages: BTreeMap<u64, MessageRecord>,
    /// Disk writes, in the order in which they were issued.
    pub writes: Vec<DiskWrite>,
    /// Periods during which the role and epoch of a node did not change, in chronological order.
    pub role_periods: Vec<RolePeriod>,
    pub apply_records: Vec<ApplyRecord>,
    /// Client requests by id.
    pub requests: BTreeMap<usize, RequestRecord>,
    pub ended_at: u64,
    pending_writes: BTreeMap<u32, BTreeMap<WriteId, usize>>,
    last_status: BTreeMap<u32, Status>,
}

impl Recording {
    /// Adds a sent message. `in_flight` is false if the message was lost immediately.
    pub fn on_message_sent(
        &mut self,
        id: u64,
        at: u64,
        (from, to): (NodeId, NodeId),
        kind: &str,
        text: String,
        in_flight: bool,
    ) {
        let kind = kind.to_string();
        self.messages.insert(
            id,
            MessageRecord {
                from: from.get(),
                to: to.get(),
                sent_at: at,
                kind,
                text,
                lost: !in_flight,
                arrival_times: Vec::new(),
            },
        );
    }

    /// Records the arrival of a message. Messages that the simulation forged were never recorded as
    /// sent, and are ignored.
    pub fn on_message_arrived(&mut self, id: u64, at: u64) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.arrival_times.push(at);
        }
    }

    /// Records the loss of a message.
    pub fn on_message_lost(&mut self, id: u64) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.lost = true;
        }
    }

    /// Adds a journal record that a process has issued.
    pub fn on_write_issued(&mut self, at: u64, node: NodeId, id: WriteId, record: String) {
        let node = node.get();
        let text = format!("{id} {record}");
        self.pending_writes.entry(node).or_default().insert(id, self.writes.len());
        self.writes.push(DiskWrite {
            node,
            issued_at: at,
            completed_at: None,
            durable: false,
            text,
        });
    }

    /// Marks a node's writes as durable, up to the write with this id.
    pub fn on_writes_durable(&mut self, at: u64, node: NodeId, id: WriteId) {
        let pending_writes = self.pending_writes.entry(node.get()).or_default();
        while let Some((first, index)) = pending_writes.pop_first() {
            if first > id {
                pending_writes.insert(first, index);
                return;
            }
            let write = &mut self.writes[index];
            write.completed_at = Some(at);
            write.durable = true;
        }
    }

    /// Records the status of a process after a step.
    pub fn on_status(&mut self, at: u64, node: NodeId, status: &Status) {
        let node = node.get();
        let before = self.last_status.insert(node, status.clone());
        let is_unchanged = before
            .as_ref()
            .is_some_and(|old| (old.role, old.current) == (status.role, status.current));
        if !is_unchanged {
            let epoch = status.current.get();
            self.role_periods.push(RolePeriod {
                node,
                started_at: at,
                role: Some(status.role),
                epoch,
            });
        }
        if before.is_some_and(|old| old.applied < status.applied) {
            self.apply_records.push(ApplyRecord { node, at, last_applied: status.applied });
        }
    }

    /// Records the end of a process.
    pub fn on_process_exit(&mut self, at: u64, node: NodeId) {
        let node = node.get();
        self.last_status.remove(&node);
        for index in self.pending_writes.remove(&node).unwrap_or_default().into_values() {
            self.writes[index].completed_at = Some(at);
        }
        self.role_periods.push(RolePeriod { node, started_at: at, role: None, epoch: 0 });
    }

    /// Records the request of a client.
    pub fn on_request_sent(&mut self, at: u64, request_index: usize, op: &PlannedOp) {
        let text = format!("#{request_index} client {} {:?} k/{}", op.client, op.kind, op.key);

        let request = RequestRecord {
            node: op.node,
            sent_at: at,
            arrived_at: None,
            replied_at: None,
            result: None,
            text,
        };
        self.requests.insert(request_index, request);
    }

    /// Records the node to which a request is sent.
    pub fn set_request_node(&mut self, request_index: usize, node: NodeId) {
        if let Some(request) = self.requests.get_mut(&request_index) {
            request.node = node.get();
        }
    }

    /// Records the arrival of a request at its node.
    pub fn on_request_arrived(&mut self, at: u64, request_index: usize) {
        if let Some(request) = self.requests.get_mut(&request_index) {
            request.arrived_at = Some(at);
        }
    }

    /// Records a node's answer to a request.
    pub fn on_reply_sent(&mut self, at: u64, request_index: usize) {
        if let Some(request) = self.requests.get_mut(&request_index) {
            request.replied_at = Some(at);
        }
    }

    /// Records the result that a client received.
    pub fn on_request_completed(&mut self, at: u64, request_index: usize, result: String) {
        if let Some(request) = self.requests.get_mut(&request_index) {
            request.result = Some((at, result));
        }
    }

    /// Records the time at which the run ended, and the messages that were lost on connections.
    pub fn on_run_end(&mut self, at: u64, lost: &[u64]) {
        self.ended_at = at;
        for id in lost {
            self.on_message_lost(*id);
        }
    }
}
