//! With access `log-only`, reports the connections and watches that `on` would end. They may never
//! send another request that the store could report.

use super::zookeeper::may_watch_node;
use crate::api::{CallerId, Grant, Path, Permission};
use crate::service::Service;
use crate::service::conn::{Conn, Protocol, ZkStage};
use crate::store::AccessTable;
use alloc::vec::Vec;
use zabkeeper_core::types::ConnId;

/// So one client cannot fill the audit queue. The change that grants these reports the next ones.
const MAX_REPORTED_WATCHES_PER_CONN: usize = 16;

impl Service {
    pub(super) fn audit_effects_of_enforcement(&mut self, conn_id: ConnId, table: &AccessTable) {
        let Some(conn) = self.conns.get(conn_id).filter(|conn| is_in_use(conn)) else { return };
        if conn.access.caller() == CallerId::Anonymous {
            self.deny_if_enforced(conn_id, "connection", None);
            return;
        }
        for prefix in forbidden_watches(conn, table) {
            let missing = Some(Grant { prefix, permission: Permission::Watch });
            self.deny_if_enforced(conn_id, "watch", missing);
        }
    }
}

/// False if the client is refused anyway, or may be about to send a token or a public word.
fn is_in_use(conn: &Conn) -> bool {
    let has_begun = match &conn.protocol {
        Protocol::Native(_) => !conn.input.awaits_first_read(),
        Protocol::ZooKeeper(zookeeper) => !matches!(zookeeper.stage, ZkStage::Accepted(_)),
    };
    has_begun && conn.access.refusal().is_none()
}

fn forbidden_watches(conn: &Conn, table: &AccessTable) -> Vec<Path> {
    let caller = conn.access.caller();
    if table.allows(caller, Permission::Watch, &Path::root()) {
        return Vec::new();
    }
    if let Protocol::ZooKeeper(zookeeper) = &conn.protocol {
        let keys = zookeeper.watches.iter().map(|(key, _)| key);
        let forbidden = keys.filter(|key| !may_watch_node(table, caller, key));
        return forbidden
            .take(MAX_REPORTED_WATCHES_PER_CONN)
            .map(|key| Path::from_key(key))
            .collect();
    }
    let paths = conn.protocol.watches().map(|(_, active)| &active.watch().path);
    let forbidden = paths.filter(|path| !table.allows(caller, Permission::Watch, path));
    forbidden.take(MAX_REPORTED_WATCHES_PER_CONN).cloned().collect()
}
