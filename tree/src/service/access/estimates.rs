//! Estimates the cost of a request only from the keys that its caller may use. Otherwise, a refused
//! request could make others wait, and its delay would reveal the size of a forbidden subtree.

use super::operations::{query_as, without_sequence};
use crate::api::{CallerId, Command, Op, Path, Permission, Query, Step, ZkRead};
use crate::service::Service;
use crate::service::budget::MAX_SMALL_VALUE_BYTES;
use crate::service::transport::Transport;
use alloc::boxed::Box;
use zabkeeper_core::types::ConnId;

impl Service {
    fn caller_of(&self, conn_id: ConnId) -> CallerId {
        self.conns.get(conn_id).map_or(CallerId::Anonymous, |conn| conn.access.caller())
    }

    /// See [`Transport::page_bytes`].
    pub(in crate::service) fn page_bytes(
        &self,
        conn_id: ConnId,
        query: &Query,
        transport: &mut impl Transport,
    ) -> usize {
        let caller = self.caller_of(conn_id);
        if self.access.policy.is_enforced()
            && let Some(path) = listed_path(query)
            && !transport.access().allows(caller, Permission::Read, path)
        {
            return 0;
        }
        if caller == CallerId::Anonymous {
            return transport.page_bytes(query);
        }
        transport.page_bytes(&query_as(caller, query.clone()))
    }

    /// The expected size of the values in the reply to `op`, unless that is a list. The lookups are
    /// skipped if all values are small.
    pub(in crate::service) fn read_value_bytes(
        &self,
        conn_id: ConnId,
        op: &Op,
        transport: &impl Transport,
    ) -> usize {
        let Some((conn, store)) = self.conns.get(conn_id).zip(transport.store()) else { return 0 };
        let written_values = &conn.pipeline.written_values;
        if store.max_value_bytes <= MAX_SMALL_VALUE_BYTES && written_values.is_empty() {
            return 0;
        }
        let value_bytes = |path: &Path| {
            let is_forbidden = self.access.policy.is_enforced()
                && !transport.access().allows(conn.access.caller(), Permission::Read, path);
            if is_forbidden {
                0
            } else {
                store.value_bytes(path).max(written_values.max_bytes(path))
            }
        };
        match op {
            Op::Read { query: Query::Get { path }, .. } => value_bytes(path),
            Op::Read { query: Query::ZooKeeper(query), .. } => match &query.read {
                ZkRead::GetData(path) => value_bytes(path),
                _ => 0,
            },
            Op::Write(command) => {
                let Command::Txn(txn) = without_sequence(command) else { return 0 };
                let step_bytes = txn.steps().map(|step| match step {
                    Step::Get(path) => value_bytes(path),
                    _ => 0,
                });
                step_bytes.sum()
            }
            _ => 0,
        }
    }

    /// See [`Transport::implicit_key_count`].
    pub(in crate::service) fn implicit_key_count(
        &self,
        conn_id: ConnId,
        command: &Command,
        limit: usize,
        transport: &mut impl Transport,
    ) -> usize {
        let depends_on_caller = self.access.policy.is_enforced()
            && !matches!(
                without_sequence(command),
                Command::Add { .. } | Command::Set { .. } | Command::ZooKeeper(_)
            );
        if !depends_on_caller {
            return transport.implicit_key_count(command, limit);
        }
        let command = Command::AsCaller(self.caller_of(conn_id), Box::new(command.clone()));
        transport.implicit_key_count(&command, limit)
    }
}

fn listed_path(query: &Query) -> Option<&Path> {
    match query {
        Query::List { path, .. } | Query::PartialList { path, .. } => Some(path),
        Query::Watch { watch, .. } => Some(&watch.path),
        Query::ZooKeeper(query) => match &query.read {
            ZkRead::GetChildren(path) | ZkRead::GetAllChildrenNumber(path) => Some(path),
            _ => None,
        },
        _ => None,
    }
}
