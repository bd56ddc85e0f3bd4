//! The methods with which the runtime reports identities and settings. They take effect before the
//! service next reads or sends.

use super::audit_queue::AuditEvent;
use crate::api::{AccessName, CallerId, VerifiedIdentity};
use crate::service::Service;
use crate::service::conn::Protocol;
use alloc::vec::Vec;
use zabkeeper_core::types::ConnId;
use zabkeeper_core::zab::Status;

impl Service {
    /// Declares that a new connection uses TLS, and what its certificate proves. Must directly
    /// follow [`Service::on_opened`] or [`Service::mark_zookeeper`]. All other connections count as
    /// plain text.
    pub fn set_identity(&mut self, conn_id: ConnId, identity: VerifiedIdentity) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        if let Protocol::ZooKeeper(zookeeper) = &mut conn.protocol {
            zookeeper.certificate = identity;
            conn.access.mark_encrypted();
        } else {
            conn.access.set_tls_identity(identity);
        }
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

    /// Sets whether members need a certificate. If they do, the node cannot assume that access is
    /// `off` until it has caught up.
    pub const fn set_authenticates_members(&mut self, authenticates: bool) {
        self.access.authenticates_members = authenticates;
    }

    /// Gives new sessions of ZooKeeper's clients their
    /// [`session_password`](crate::api::session_password) instead of a random one, once the
    /// ensemble has the feature level for that.
    pub const fn set_derives_session_passwords(&mut self, derives: bool) {
        self.access.derives_session_passwords = derives;
    }

    /// Sets the user whose roles apply to ZooKeeper's clients, unless their certificate names one.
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

    /// The status that every user may see: while access is or may be `on`, it has no digest. Valid
    /// directly after [`Service::write_replies`].
    pub(super) fn public_status(&self, mut status: Status) -> Status {
        if self.access.policy.is_enforced() || self.has_outdated_roles(CallerId::Anonymous) {
            status.digest = Status::WITHHELD_DIGEST;
        }
        status
    }

    /// Takes the events for the audit log, oldest first.
    pub fn take_audit_events(&mut self) -> Vec<AuditEvent> {
        self.access.audit.take_events()
    }

    pub(in crate::service) const fn has_unchecked_access(&self) -> bool {
        self.access.has_new_settings || !self.access.new_conns.is_empty()
    }

    /// Without security settings, a new connection needs no check.
    pub(in crate::service) fn schedule_check_of_new_conn(&mut self, conn_id: ConnId) {
        let policy = self.access.policy;
        if policy.requires_authentication || policy.is_enforced() {
            self.access.new_conns.push(conn_id);
        }
    }

    pub(in crate::service) fn identify_zookeeper_conn(&mut self, conn_id: ConnId) {
        if self.access.zookeeper_identity != VerifiedIdentity::Anonymous {
            self.access.new_conns.push(conn_id);
        }
    }
}
