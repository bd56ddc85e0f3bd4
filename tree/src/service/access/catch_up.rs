//! Keeps a node from deciding with the permissions of the past.
//!
//! After its start, a node replays its own log or the leader's. Its state then passes through the
//! times before `access on`, before each revocation and before each setACL. So whatever that state
//! would decide waits for a linearizable read. Writes need not: the store checks them in their order.

use crate::api::{CallerId, Command, Op, Query};
use crate::service::Service;
use crate::service::transport::Freshness;
use zabkeeper_core::types::{ConnId, ReadLevel};

impl Service {
    /// True if the node cannot tell yet what the roles of its users allow.
    pub(in crate::service) fn may_have_outdated_roles(&self) -> bool {
        self.access.authenticates_members && self.access.freshness != Freshness::CaughtUp
    }

    /// True if the node cannot tell yet what the caller's roles allow.
    pub(super) fn has_outdated_roles(&self, caller: CallerId) -> bool {
        self.may_have_outdated_roles() && !needs_no_record(caller)
    }

    /// True if a request must wait until the node has caught up.
    pub(super) fn needs_catch_up(&self, conn_id: ConnId, op: &Op) -> bool {
        // A ZooKeeper client begins with a write, after which the node is up to date. Read-only mode
        // begins only if the node could answer a native client's local reads.
        let Some(conn) = self.conns.get(conn_id).filter(|conn| !conn.protocol.is_zookeeper())
        else {
            return false;
        };
        let caller = conn.access.caller();
        if self.access.freshness == Freshness::CaughtUp || needs_no_record(caller) {
            return false;
        }
        match op {
            Op::Read { query, level: ReadLevel::Local(seen) } => {
                // Without a majority, such reads are the only way to get at the data.
                let reads_own_log = matches!(self.access.freshness, Freshness::Recovered(at) if *seen <= at)
                    && !matches!(query, Query::Watch { .. });
                !reads_own_log || self.has_outdated_roles(caller)
            }
            // A node answers a repeated command from its own state.
            Op::Write(Command::Sequenced(..)) | Op::Operator(_) | Op::SessionClients(_) => {
                self.has_outdated_roles(caller)
            }
            _ => false,
        }
    }
}

const fn needs_no_record(caller: CallerId) -> bool {
    matches!(caller, CallerId::Admin | CallerId::Node)
}
