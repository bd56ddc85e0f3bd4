//! The sessions and connections that pass through the proxies.

use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;
use zabkeeper_core::types::SessionId;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionState {
    Open,
    /// The client's socket stays open, but nothing passes it ever again.
    Silenced,
    Closed,
}

struct Connection {
    /// `None` until the node has opened a new session.
    session: Option<SessionId>,
    state: watch::Sender<ConnectionState>,
}

/// In the methods, a `target` of `None` stands for all sessions.
#[derive(Default)]
pub(super) struct Sessions {
    timeout_millis: BTreeMap<SessionId, u64>,
    expiring: BTreeSet<SessionId>,
    connections: BTreeMap<u64, Connection>,
    last_connection_id: u64,
}

impl Sessions {
    /// Returns the id and the state of a new connection, or `None` if it is refused.
    pub(super) fn add_connection(
        &mut self,
        session: Option<SessionId>,
    ) -> Option<(u64, watch::Receiver<ConnectionState>)> {
        if session.is_some_and(|session| self.expiring.contains(&session)) {
            return None;
        }
        let (state, receiver) = watch::channel(ConnectionState::Open);
        self.last_connection_id += 1;
        self.connections.insert(self.last_connection_id, Connection { session, state });
        Some((self.last_connection_id, receiver))
    }

    pub(super) fn remove_connection(&mut self, id: u64) {
        self.connections.remove(&id);
    }

    /// Records a successful handshake.
    pub(super) fn attach(&mut self, connection_id: u64, session: SessionId, timeout_millis: u64) {
        self.timeout_millis.insert(session, timeout_millis);
        if let Some(connection) = self.connections.get_mut(&connection_id) {
            connection.session = Some(session);
        }
    }

    pub(super) fn ids(&self) -> Vec<SessionId> {
        self.timeout_millis.keys().copied().collect()
    }

    pub(super) fn shortest_timeout_millis(&self) -> Option<u64> {
        self.timeout_millis.values().copied().min()
    }

    pub(super) fn is_any_expiring(&self) -> bool {
        !self.expiring.is_empty()
    }

    /// The sessions without an open connection, which may have ended.
    pub(super) fn detached(&self) -> BTreeSet<SessionId> {
        let open =
            self.connections.values().filter(|it| *it.state.borrow() == ConnectionState::Open);
        let attached: BTreeSet<_> = open.filter_map(|it| it.session).collect();
        self.timeout_millis.keys().copied().filter(|id| !attached.contains(id)).collect()
    }

    pub(super) fn disconnect(&self, target: Option<SessionId>) {
        for connection in self.connections.values() {
            if target.is_none() || connection.session == target {
                connection.state.send_replace(ConnectionState::Closed);
            }
        }
    }

    pub(super) fn start_expiry(&mut self, target: Option<SessionId>) {
        self.expiring.extend(target.map_or_else(|| self.ids(), |session| vec![session]));
        for connection in self.connections.values() {
            let is_open = *connection.state.borrow() == ConnectionState::Open;
            if is_open && connection.session.is_some_and(|it| self.expiring.contains(&it)) {
                connection.state.send_replace(ConnectionState::Silenced);
            }
        }
    }

    /// Silenced connections have lost packets, so their clients must reconnect.
    pub(super) fn cancel_expiries(&mut self) {
        while let Some(session) = self.expiring.pop_first() {
            self.disconnect(Some(session));
        }
    }

    /// Forgets a session that has ended. Its client may now reconnect, and learn of the end.
    pub(super) fn remove(&mut self, session: SessionId) {
        self.timeout_millis.remove(&session);
        if self.expiring.remove(&session) {
            self.disconnect(Some(session));
        }
    }
}
