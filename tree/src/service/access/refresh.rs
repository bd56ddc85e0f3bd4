//! Checks connections again after their identities, the settings, or users and roles have changed.

use super::zookeeper::choose_identity;
use crate::api::{
    ACCESS_FEATURE_LEVEL, ACL_CHECK_FEATURE_LEVEL, AccessMode, CallerId, Permission, Refusal,
    RequestResult,
};
use crate::service::conn::Protocol;
use crate::service::transport::Transport;
use crate::service::{Service, WatcherId};
use crate::store::{AccessTable, AclChanges};
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::types::{ConnId, Version};

impl Service {
    fn set_feature_level(&mut self, level: Version) {
        self.supports_acl_checks = level >= ACL_CHECK_FEATURE_LEVEL;
        let supports_users = level >= ACCESS_FEATURE_LEVEL;
        if self.access.policy.supports_users != supports_users {
            self.access.policy.supports_users = supports_users;
            self.access.has_new_settings = true;
        }
    }

    /// Applies changes of users, roles, ACLs and settings. Methods that read or send do this first.
    /// The runtime must call it only before [`Service::submit_local`], which has no transport.
    #[inline]
    pub fn refresh_access(&mut self, transport: &mut impl Transport) {
        self.set_feature_level(transport.feature_level());
        self.access.freshness = transport.freshness();
        mutant!(ServeWhileReplaying => self.access.freshness = super::super::Freshness::CaughtUp);
        if self.access.has_new_settings || self.access.table_version != transport.access().version()
        {
            self.check_all_conns(transport);
        }
        if !self.access.new_conns.is_empty() {
            self.check_new_conns(transport);
        }
        if transport.acl_changes().last_revision() > self.access.last_acl_change {
            self.end_watches_after_acl_changes(transport.acl_changes());
        }
    }

    /// The clients set their watches again, and learn of the gap if it concerns them.
    #[cold]
    fn end_watches_after_acl_changes(&mut self, changes: &AclChanges) {
        let after = mem::replace(&mut self.access.last_acl_change, changes.last_revision());
        if let Some(subtree) = changes.subtree_set_after(after) {
            self.fanout.end_public_watches_below(&subtree, self.applied_revision);
        }
    }

    fn check_new_conns(&mut self, transport: &mut impl Transport) {
        let conn_ids = mem::take(&mut self.access.new_conns);
        for conn_id in &conn_ids {
            self.check_conn(*conn_id, transport);
        }
        // Until now, strangers may have held the slots.
        for conn_id in conn_ids {
            self.try_upgrade_status_only(conn_id);
        }
    }

    #[cold]
    fn check_all_conns(&mut self, transport: &mut impl Transport) {
        let table = transport.access();
        self.access.has_new_settings = false;
        self.access.table_version = table.version();
        self.access.policy.mode = table.mode();
        self.close_zookeeper_conns_if_grants_were_lost(table);
        let conn_ids: Vec<ConnId> = self.conns.iter().map(|(conn_id, _)| conn_id).collect();
        for conn_id in conn_ids {
            self.check_conn(conn_id, transport);
            if self.access.policy.mode == AccessMode::LogOnly {
                self.audit_effects_of_enforcement(conn_id, transport.access());
            }
        }
    }

    /// Finds the caller of a connection, and ends what the caller may no longer do.
    pub(super) fn check_conn(&mut self, conn_id: ConnId, transport: &mut impl Transport) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let table = transport.access();
        let policy = self.access.policy;
        let is_zookeeper = conn.protocol.is_zookeeper();
        if let Protocol::ZooKeeper(zookeeper) = &conn.protocol {
            let configured = &self.access.zookeeper_identity;
            let identity = choose_identity(&zookeeper.certificate, configured, table);
            conn.access.set_zookeeper_identity(identity);
        }
        let previous_caller = conn.access.caller();
        conn.access.resolve(table, policy);
        let caller = conn.access.caller();
        let refusal = conn.access.refusal();
        conn.session.take_if(|id| refusal.is_some() || !table.may_use_session(caller, *id));
        self.update_service_level(conn_id);
        if is_zookeeper {
            if policy.is_enforced() {
                let grants = self.access.zookeeper_grants.entry(caller);
                grants.or_insert_with(|| table.grants_of_caller(caller));
            }
            if refusal.is_some() || caller != previous_caller {
                self.close_zookeeper_session_conn(conn_id, refusal);
            }
            return;
        }
        let has_lost_caller = caller != previous_caller && previous_caller != CallerId::Anonymous;
        if refusal.is_some() || policy.is_enforced() && has_lost_caller {
            self.refuse_pending_reads(conn_id, refusal.unwrap_or(Refusal::PermissionDenied));
        }
        // One change can end all watches of the node, so they must take turns.
        for topic_id in self.revoke_forbidden_watches(conn_id, table) {
            self.fanout.visit_watchers(topic_id, self.applied_revision);
        }
    }

    /// A read can wait for a later revision, and its reply for earlier replies. Neither may outlast
    /// the client's access.
    fn refuse_pending_reads(&mut self, conn_id: ConnId, refusal: Refusal) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let reads = conn.pipeline.replace_read_results(&RequestResult::Refused(refusal));
        if reads.is_empty() {
            return;
        }
        for read in reads {
            if read.result.is_none() {
                self.outbox.cancel(read.request_id);
            }
            if read.starts_watch {
                self.remove_watch(WatcherId { conn_id, wire_id: read.wire_id });
            }
        }
        self.update_resource_charge(conn_id);
        self.queue_for_writing(conn_id);
    }

    /// Returns the topics of the watches that must report their end.
    fn revoke_forbidden_watches(&mut self, conn_id: ConnId, table: &AccessTable) -> Vec<u64> {
        mutant!(WatchSurvivesRevocation => return Vec::new());
        let Some(conn) = self.conns.get_mut(conn_id) else { return Vec::new() };
        let caller = conn.access.caller();
        let is_refused = conn.access.refusal().is_some();
        let is_enforced = self.access.policy.is_enforced();
        let bypasses_acls = table.bypasses_acls(caller);
        let Some(watches) = conn.protocol.watches_mut() else { return Vec::new() };
        watches.revoke(|active| {
            is_refused
                || active.bypasses_acls() != bypasses_acls
                || is_enforced && !table.allows(caller, Permission::Watch, &active.watch().path)
        })
    }
}
