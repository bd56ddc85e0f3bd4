//! Finds the connections that use sessions, as far as the caller may see them.

use crate::api::{CallerId, RequestResult, Response, SessionClient};
use crate::service::Service;
use crate::service::conn::{Conn, ZkStage};
use crate::service::transport::Transport;
use crate::store::Store;
use alloc::collections::BTreeMap;
use zabkeeper_core::types::{ConnId, SessionId};

/// Examining this many connections takes about as long as a small request.
const CONNS_PER_WORK_UNIT: usize = 16;

impl Service {
    /// The reply to [`Op::SessionClients`](crate::api::Op::SessionClients).
    #[cold]
    pub(in crate::service) fn session_clients_for(
        &mut self,
        caller: CallerId,
        sessions: &[SessionId],
        transport: &mut impl Transport,
    ) -> RequestResult<Response> {
        self.work_units_done += sessions.len() + self.conns.len() / CONNS_PER_WORK_UNIT;
        // Another node asks only about the sessions that it has listed for its HTTP client.
        let is_visible = |session: &SessionId| {
            caller == CallerId::Node || transport.access().may_use_session(caller, *session)
        };
        let mut latest: BTreeMap<SessionId, Option<(ConnId, &Conn)>> =
            sessions.iter().copied().filter(is_visible).map(|session| (session, None)).collect();
        for (conn_id, conn) in self.conns.iter() {
            if let Some(session) = conn.session
                && let Some(found) = latest.get_mut(&session)
                && found.is_none_or(|(_, other)| other.last_keepalive < conn.last_keepalive)
                && transport.store().is_some_and(|store| is_attached(conn, session, store))
            {
                *found = Some((conn_id, conn));
            }
        }
        let clients = latest.into_iter().filter_map(|(session, found)| {
            let (conn_id, conn) = found?;
            Some(SessionClient {
                user: conn.access.name().cloned(),
                idle: self.now.since(conn.last_keepalive),
                ..transport.describe_client(conn_id, session)?
            })
        });
        let response = Response::SessionClients(clients.collect());
        RequestResult::Done { revision: self.applied_revision, response }
    }
}

/// A native client keeps its attachment when it reconnects, so only ZooKeeper's connections can be
/// recognised as outdated.
fn is_attached(conn: &Conn, session: SessionId, store: &Store) -> bool {
    let Some(zookeeper) = conn.protocol.zookeeper() else {
        return !store.is_zookeeper_session(session);
    };
    let ZkStage::Established(attachment) = zookeeper.stage else { return false };
    store.get_session(session).is_some_and(|state| state.attached_at == attachment.since)
}
