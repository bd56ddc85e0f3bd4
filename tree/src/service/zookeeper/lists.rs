//! Pipelined lists: those that start before the earlier writes of their connection are applied.
//!
//! Such a list is read between two writes, whether there is memory for it or not. So it counts with
//! its present size, plus all that this node's writes in progress can add. Clients of other nodes
//! can add more. The estimates may therefore fill only a quarter of the budget, and a list that
//! would exceed the whole budget costs its client the connection.

use crate::api::{Command, RequestResult, Response, ZkCommand, ZkOp, ZkRead, ZkResponse};
use crate::service::Service;
use crate::service::budget::MESSAGE_OVERHEAD_BYTES;
use crate::service::transport::{ClientFault, Transport};
use core::slice;
use zabkeeper_core::types::{ConnId, RequestId};

/// Covers the length, the slashes and the sequence number of a name in a list.
const NAME_OVERHEAD_BYTES: usize = 32;
/// Counting a node takes as long as listing this many bytes.
const BYTES_PER_COUNTED_NODE: usize = 4;

impl Service {
    /// Returns the expected size of a list, unless there is too little memory to pipeline it.
    pub(in crate::service) fn admit_pipelined_list(
        &mut self,
        conn_id: ConnId,
        read: &ZkRead,
        present_bytes: usize,
        transport: &impl Transport,
    ) -> Option<usize> {
        self.update_resource_charge(conn_id);
        if !self.conns.get(conn_id)?.may_extend_pipeline(&self.limits, &self.budget) {
            return None;
        }
        let reads = match read {
            ZkRead::Multi(reads) => reads.as_slice(),
            read => slice::from_ref(read),
        };
        let mut bytes = present_bytes + (1 + reads.len()) * MESSAGE_OVERHEAD_BYTES;
        for read in reads {
            bytes = bytes.saturating_add(match read {
                ZkRead::GetData(_) => 0,
                // A read that the roles forbid has no size, and its delay must not reveal one.
                ZkRead::GetAllChildrenNumber(path) if present_bytes > 0 => {
                    transport.store()?.max_descendant_count(path) * BYTES_PER_COUNTED_NODE
                }
                _ => self.budget.total.list_growth_bytes,
            });
        }
        let total_bytes = bytes.saturating_add(self.budget.total.pipelined_list_bytes);
        (total_bytes <= self.limits.max_pipelined_list_bytes()).then_some(bytes)
    }

    /// Charges the actual size of a list. Returns false if the connection is closed instead.
    pub(in crate::service) fn keep_pipelined_list(
        &mut self,
        conn_id: ConnId,
        request_id: RequestId,
        result: &RequestResult<Response>,
    ) -> bool {
        let RequestResult::Done { response: Response::ZooKeeper(response), .. } = result else {
            return true;
        };
        let Some(conn) = self.conns.get_mut(conn_id) else { return false };
        conn.pipeline.resize_pipelined_list(request_id, unshared_bytes(response));
        self.update_resource_charge(conn_id);
        if self.budget.total.pipelined_list_bytes > self.limits.memory_bytes {
            self.close_before(conn_id, request_id, ClientFault::ListMemory);
            return false;
        }
        true
    }
}

/// The most that a write can add to a list.
pub(in crate::service) fn list_growth_bytes(command: &Command) -> usize {
    let Command::Sequenced(_, write) = command else { return 0 };
    let Command::ZooKeeper(ZkCommand::Write { ops, .. }) = &**write else { return 0 };
    let growth_bytes = |op: &ZkOp| match op {
        ZkOp::Create { parent, name, acl, .. } => {
            NAME_OVERHEAD_BYTES + parent.as_str().len() + name.len() + acl.memory_bytes()
        }
        ZkOp::SetAcl { acl, .. } => acl.memory_bytes(),
        _ => 0,
    };
    ops.iter().map(growth_bytes).sum()
}

/// Values do not count, since a reply shares the memory of large ones with the tree.
fn unshared_bytes(response: &ZkResponse) -> usize {
    let content_bytes = match response {
        ZkResponse::Children(names, _) | ZkResponse::Paths(names) => names.encoded_bytes(),
        ZkResponse::Acl(acl, _) => acl.memory_bytes(),
        ZkResponse::Multi(responses) => responses.iter().map(unshared_bytes).sum(),
        _ => 0,
    };
    MESSAGE_OVERHEAD_BYTES + content_bytes
}
