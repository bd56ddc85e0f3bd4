//! Applies roles to ZooKeeper's clients.
//!
//! An event names a watched node, or a node below it. Grants cover whole subtrees, so it is enough
//! to check a watch when it is set, and to close a user's connections when it loses a grant.

use super::audit_queue::AuditKind;
use crate::api::{
    AccessMode, CallerId, Grant, Key, Op, Path, Permission, Query, Refusal, SEPARATOR,
    VerifiedIdentity, ZkError, ZkQuery, ZkRead,
};
use crate::service::Service;
use crate::service::conn::{Protocol, ResultAction, ZkStage};
use crate::service::transport::ClientFault;
use crate::store::AccessTable;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::types::ConnId;

/// These words only show that the process is alive.
const PUBLIC_WORDS: [[u8; 4]; 2] = [*b"ruok", *b"isro"];
/// These words show the sessions of others, and their keys.
const ADMIN_WORDS: [[u8; 4]; 2] = [*b"cons", *b"dump"];

impl Service {
    /// The clients reconnect, and setWatches checks their watches again.
    pub(super) fn close_zookeeper_conns_if_grants_were_lost(&mut self, table: &AccessTable) {
        let mut previous_grants = mem::take(&mut self.access.zookeeper_grants);
        if !self.access.policy.is_enforced() {
            return;
        }
        mutant!(WatchSurvivesRevocation => return);
        let mut has_lost_grant = BTreeMap::new();
        let mut conn_ids = Vec::new();
        for (conn_id, conn) in self.conns.iter().filter(|(_, conn)| conn.protocol.is_zookeeper()) {
            let user = conn.access.caller();
            let is_lost = |grant: &Grant| {
                !table.has_grant(user, grant.permission, grant.prefix.to_key().as_bytes())
            };
            let compare = || {
                previous_grants.remove(&user).unwrap_or_else(grants_on_all_keys).iter().any(is_lost)
            };
            if *has_lost_grant.entry(user).or_insert_with(compare) {
                conn_ids.push(conn_id);
            }
        }
        for conn_id in conn_ids {
            self.close_zookeeper_session_conn(conn_id, None);
        }
    }

    /// Closes a ZooKeeper connection without any further event, if it has begun its handshake.
    pub(super) fn close_zookeeper_session_conn(
        &mut self,
        conn_id: ConnId,
        refusal: Option<Refusal>,
    ) {
        let conn = self.conns.get(conn_id).and_then(|conn| conn.protocol.zookeeper());
        if conn.is_some_and(|conn| !matches!(conn.stage, ZkStage::Accepted(_))) {
            let fault = ClientFault::Refused(refusal.unwrap_or(Refusal::PermissionDenied));
            self.abort_zookeeper_conn(conn_id, fault);
        }
    }

    pub(in crate::service) fn may_answer_four_letter_word(
        &mut self,
        conn_id: ConnId,
        word: [u8; 4],
        table: &AccessTable,
    ) -> bool {
        const OPERATION: &str = "four-letter word";
        let Some(conn) = self.conns.get(conn_id) else { return false };
        if PUBLIC_WORDS.contains(&word) {
            return true;
        }
        if let Some(refusal) = conn.access.refusal() {
            self.audit_refusal(conn_id, OPERATION, refusal);
            return false;
        }
        // A node without a leader only answers that it does not serve.
        if ADMIN_WORDS.contains(&word)
            && !self.backlog.is_leaderless
            && self.has_outdated_roles(conn.access.caller())
        {
            return false;
        }
        if ADMIN_WORDS.contains(&word) && !table.is_admin(conn.access.caller()) {
            let missing = Grant { prefix: Path::root(), permission: Permission::Admin };
            return !self.deny_if_enforced(conn_id, OPERATION, Some(missing));
        }
        conn.access.caller() != CallerId::Anonymous
            || !self.deny_if_enforced(conn_id, OPERATION, None)
    }

    /// Makes a translated read fail if it would set a forbidden watch. Forbidden watches in
    /// setWatches are dropped, because clients cannot handle an error.
    pub(in crate::service) fn check_zookeeper_watches(
        &mut self,
        conn_id: ConnId,
        op: &mut Op,
        table: &AccessTable,
    ) {
        let Op::Read { query: Query::ZooKeeper(query), .. } = op else { return };
        let ZkQuery { read, .. } = &mut **query;
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let Protocol::ZooKeeper(zookeeper) = &mut conn.protocol else { return };
        let caller = conn.access.caller();
        let is_forbidden = |path: &Path| !may_watch_node(table, caller, &path.to_key());
        let is_enforced = self.access.policy.mode == AccessMode::On;
        let mut forbidden_path = None;
        if let Some(ResultAction::SetWatch(path, _)) = &zookeeper.next_action
            && is_forbidden(path)
        {
            forbidden_path = Some(path.clone());
            if is_enforced {
                zookeeper.next_action = None;
                *read = ZkRead::Fail(ZkError::NoAuth);
            }
        } else if is_enforced && let ZkRead::SetWatches { watches, .. } = read {
            // The store checks them too. But it may see a grant that is lost again before the
            // service has noticed it.
            let forbidden = watches.extract_if(.., |watch| is_forbidden(&watch.path));
            forbidden_path = forbidden.last().map(|watch| watch.path);
        }
        if let Some(prefix) = forbidden_path {
            let missing = Some(Grant { prefix, permission: Permission::Watch });
            self.audit(conn_id, AuditKind::Denied { operation: "watch", missing, is_enforced });
        }
    }
}

/// The user of the certificate, or else the configured one. A certificate for a user without a record
/// does not get the configured user, because deleting a user must lock its clients out.
pub(super) fn choose_identity(
    certificate: &VerifiedIdentity,
    configured: &VerifiedIdentity,
    table: &AccessTable,
) -> VerifiedIdentity {
    let names_user = match certificate {
        VerifiedIdentity::Anonymous => return configured.clone(),
        VerifiedIdentity::Admin | VerifiedIdentity::UserName(_) => true,
        VerifiedIdentity::CertificateNames(_) => {
            !table.authenticate(certificate).is_ok_and(|found| found.caller == CallerId::Anonymous)
        }
        VerifiedIdentity::Node | VerifiedIdentity::TokenDigest(_) => false,
    };
    if names_user {
        certificate.clone()
    } else if *configured == VerifiedIdentity::Anonymous {
        // The client has authenticated, which is all that TLS requires until access is `on`.
        VerifiedIdentity::CertificateNames(Vec::new())
    } else {
        configured.clone()
    }
}

fn grants_on_all_keys() -> Vec<Grant> {
    let permissions = [Permission::Read, Permission::Write, Permission::Watch];
    permissions.map(|permission| Grant { prefix: Path::root(), permission }).into()
}

/// `/zookeeper` and the nodes below it need no permission.
pub(super) fn may_watch_node(table: &AccessTable, caller: CallerId, key: &Key) -> bool {
    let has = |permission| table.has_grant(caller, permission, key.as_bytes());
    key.split(SEPARATOR).next() == Some("zookeeper")
        || has(Permission::Watch) && has(Permission::Read)
}
