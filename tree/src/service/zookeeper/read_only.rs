//! Read-only mode: a node without a quorum serves reads to the ZooKeeper clients that accept that.
//!
//! A read-only connection has no session, so it needs no leader, keepalive or lease. Its requests
//! are local reads, which show only committed entries.
//!
//! No session is resumed in this mode. The holder of a lock would trust it again, although the
//! majority may have given it to another client.

use crate::api::{ZOOKEEPER_FEATURE_LEVEL, ZkConnect, ZkError, ZkRead, ZkRequest};
use crate::service::Service;
use crate::service::conn::{ResultAction, ZkConn, ZkStage};
use crate::service::transport::{ClientFault, Freshness, Transport};
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Micros, SessionId};

impl Service {
    /// Lets the node serve reads to ZooKeeper's clients once it has looked for a leader for so long
    /// that it closes the connections of their sessions.
    pub const fn allow_zookeeper_read_only_mode(&mut self) {
        self.zookeeper_availability.allows_read_only = true;
    }

    /// True while the node is in read-only mode.
    pub const fn is_zookeeper_read_only(&self) -> bool {
        self.zookeeper_availability.is_read_only
    }

    /// Begins or ends the mode. Must follow [`Service::refresh_access`], and precede any reading
    /// from a client or writing to it.
    pub(in crate::service) fn update_read_only_mode(&mut self, transport: &impl Transport) {
        if !self.zookeeper_availability.allows_read_only {
            return;
        }
        // Each attempt to join a leader restarts the wait. A node whose attempts keep failing would
        // otherwise end the sessions of clients in exchange for a moment of reads.
        let is_looking = self.backlog.is_leaderless && transport.is_looking();
        let since = self.zookeeper_availability.looking_since.unwrap_or(self.now);
        self.zookeeper_availability.looking_since = is_looking.then_some(since);

        let was_read_only = self.zookeeper_availability.is_read_only;
        let is_read_only = self.must_be_read_only(transport);
        self.zookeeper_availability.is_read_only = is_read_only;
        if was_read_only && !is_read_only {
            self.close_read_only_conns();
        }
    }

    fn must_be_read_only(&self, transport: &impl Transport) -> bool {
        let availability = &self.zookeeper_availability;
        let delay = availability.sync_limit.unwrap_or(self.limits.leader_wait);
        availability.looking_since.is_some_and(|since| self.now.since(since) >= delay)
            && self.access.freshness != Freshness::Outdated
            && !self.may_have_outdated_roles()
            && transport.feature_level() >= ZOOKEEPER_FEATURE_LEVEL
            && !transport.awaits_majority()
    }

    fn close_read_only_conns(&mut self) {
        mutant!(ReadOnlyWithLeader => return);
        let read_only = self.conns.iter().filter(|(_, conn)| conn.protocol.is_read_only());
        let conn_ids: Vec<ConnId> = read_only.map(|(conn_id, _)| conn_id).collect();
        for conn_id in conn_ids {
            self.abort_zookeeper_conn(conn_id, ClientFault::Unavailable);
        }
    }
}

/// Makes a connection read-only. Returns the read whose result answers its handshake, and which
/// passes the same checks of access and limits as any other.
pub(super) fn accept_handshake(
    conn: &mut ZkConn,
    connect: ZkConnect,
    transport: &impl Transport,
) -> Result<ZkRequest, ClientFault> {
    // Only after this check does the state contain every lock that the client knows of.
    if connect.last_zxid_seen > transport.applied_revision() {
        return Err(ClientFault::ZxidAhead);
    }
    let (read, action) = match connect.session {
        None => (ZkRead::Nothing, ResultAction::ConfirmReadOnly),
        // A client that learns of an expiry gives up its session, which the majority may still have.
        Some(session) if may_hold_lock(session, transport) => mutant!(
            ResumeWithoutQuorum,
            return Err(ClientFault::Unavailable) => (ZkRead::Nothing, ResultAction::ConfirmReadOnly)
        ),
        Some(_) => (ZkRead::Fail(ZkError::SessionExpired), ResultAction::Close),
    };
    conn.stage = ZkStage::ReadOnly;
    conn.session_timeout = Micros::millis(connect.timeout_millis);
    conn.ids = connect.ids;
    conn.next_action = Some(action);
    Ok(ZkRequest::Read { read, watch: false })
}

fn may_hold_lock(session: SessionId, transport: &impl Transport) -> bool {
    transport.store().is_none_or(|store| store.has_ephemeral_keys(session))
}

/// Replaces the requests that need a leader. A refusal is a read too, so that it keeps its place
/// among the replies.
pub(super) fn restrict_request(request: ZkRequest) -> ZkRequest {
    match request {
        ZkRequest::Write(_) | ZkRequest::Sync => {
            ZkRequest::Read { read: ZkRead::Fail(ZkError::NotReadOnly), watch: false }
        }
        ZkRequest::CloseSession => ZkRequest::Disconnect,
        request => request,
    }
}
