//! Authenticates connections, and decides what the store cannot.
//!
//! 1. The store checks every command and query. The service only adds the connection's caller.
//! 2. The service checks the requests that never reach the store, and what outlasts a request:
//!    watches, and the session for which a connection's data counts as a keepalive.
//! 3. After a change of users, roles or settings, it checks all connections again before it reads
//!    or sends anything.
//! 4. A connection whose client may do nothing has no slot and almost no memory, and is soon
//!    closed. So strangers cannot displace other clients.

pub(super) mod audit;
mod change_text;
mod estimates;
mod refresh;
pub(super) mod requests;
mod unauthenticated;
mod zookeeper;

use super::Service;
use super::conn::{AccessPolicy, EvictionRank};
use crate::api::{AccessName, Grant, VerifiedIdentity};
use crate::types::{ConnId, Revision};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use audit::{AuditEvent, AuditQueue};

#[derive(Clone, Debug, Default)]
pub(super) struct ServiceAccess {
    pub(super) policy: AccessPolicy,
    /// The version of the users and roles with which the connections were last checked.
    pub(super) table_version: Revision,
    has_new_settings: bool,
    /// Connections whose identity has no caller yet.
    new_conns: Vec<ConnId>,
    /// Connections whose clients may do nothing, in the order in which they are closed.
    pub(super) unauthenticated_conns: BTreeSet<(EvictionRank, ConnId)>,
    zookeeper_identity: VerifiedIdentity,
    /// What ZooKeeper's clients may do, as of `table_version`. `None` stands for everything.
    zookeeper_grants: Option<Vec<Grant>>,
    pub(super) audit: AuditQueue,
}

impl Service {
    /// Declares that a new connection uses TLS, and what its certificate proves. Must directly
    /// follow [`Service::on_opened`]. All other connections count as plain text.
    pub fn set_identity(&mut self, conn_id: ConnId, identity: VerifiedIdentity) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        conn.access.set_tls_identity(identity);
        self.access.new_conns.push(conn_id);
        // The client may have sent its token together with the end of the handshake.
        self.schedule_socket_read(conn_id);
    }

    /// Sets whether clients need TLS, and a certificate or token, even while access is `off`. This
    /// also applies to existing connections.
    pub fn set_requires_authentication(&mut self, is_required: bool) {
        if self.access.policy.requires_authentication != is_required {
            self.access.policy.requires_authentication = is_required;
            self.access.has_new_settings = true;
        }
    }

    /// Sets the user whose roles apply to ZooKeeper's clients.
    pub fn set_zookeeper_user(&mut self, user: Option<AccessName>) {
        let identity = user.map_or(VerifiedIdentity::Anonymous, VerifiedIdentity::UserName);
        if self.access.zookeeper_identity != identity {
            self.access.zookeeper_identity = identity;
            self.access.has_new_settings = true;
        }
    }

    /// True if the runtime may send the node's status on a connection without a request. Valid
    /// directly after [`Service::write_replies`].
    pub fn may_see_status(&self, conn_id: ConnId) -> bool {
        self.conns.get(conn_id).is_some_and(|conn| conn.access.refusal().is_none())
    }

    /// Takes the events for the audit log, oldest first.
    pub fn take_audit_events(&mut self) -> Vec<AuditEvent> {
        self.access.audit.take_events()
    }

    pub(super) const fn has_unchecked_access(&self) -> bool {
        self.access.has_new_settings || !self.access.new_conns.is_empty()
    }

    /// Without security settings, a new connection needs no check.
    pub(super) fn schedule_check_of_new_conn(&mut self, conn_id: ConnId) {
        let policy = self.access.policy;
        if policy.requires_authentication || policy.is_enforced() {
            self.access.new_conns.push(conn_id);
        }
    }

    pub(super) fn identify_zookeeper_conn(&mut self, conn_id: ConnId) {
        if self.access.zookeeper_identity != VerifiedIdentity::Anonymous {
            self.access.new_conns.push(conn_id);
        }
    }
}
