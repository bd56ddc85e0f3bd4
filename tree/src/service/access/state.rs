//! The part of the service's state that access control needs.

use super::audit_queue::AuditQueue;
use crate::api::{CallerId, Grant, VerifiedIdentity};
use crate::service::conn::{AccessPolicy, EvictionRank};
use crate::service::transport::Freshness;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use zabkeeper_core::types::{ConnId, Revision};

#[derive(Clone, Debug, Default)]
pub(in crate::service) struct ServiceAccess {
    pub(in crate::service) policy: AccessPolicy,
    /// The version of the users and roles with which the connections were last checked.
    pub(in crate::service) table_version: Revision,
    /// The last change of an ACL with which the watches were checked.
    pub(super) last_acl_change: Revision,
    pub(super) has_new_settings: bool,
    pub(in crate::service) freshness: Freshness,
    /// True if only nodes with a certificate can become members, and so receive all data.
    pub(super) authenticates_members: bool,
    /// Connections whose identity has no caller yet.
    pub(super) new_conns: Vec<ConnId>,
    /// Connections whose clients may do nothing, in the order in which they are closed.
    pub(in crate::service) unauthenticated_conns: BTreeSet<(EvictionRank, ConnId)>,
    pub(in crate::service) derives_session_passwords: bool,
    pub(super) zookeeper_identity: VerifiedIdentity,
    /// What the users of ZooKeeper's clients may do, as of `table_version`. Empty unless access is
    /// `on`.
    pub(super) zookeeper_grants: BTreeMap<CallerId, Vec<Grant>>,
    pub(in crate::service) audit: AuditQueue,
}
