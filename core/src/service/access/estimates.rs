//! Estimates the cost of a request only from the keys that its caller may use. Otherwise, a refused
//! request could make others wait, and its delay would reveal the size of a forbidden subtree.

use super::operations::{query_as, without_sequence};
use crate::api::{CallerId, Command, Path, Permission, Query, ZkRead};
use crate::service::Service;
use crate::service::transport::Transport;
use crate::types::ConnId;
use alloc::boxed::Box;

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
