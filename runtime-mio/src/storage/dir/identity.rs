//! Checks at each start that the data directory belongs to the configured node, so that mistakes in
//! a configuration file are found before the node sends anything.
//!
//! Before the ensemble has formed, the configured list of members must be the one for which the
//! directory was created.
//!
//! Afterwards, the log contains the members, and the configured list is only compared with it. Both
//! may be outdated: the list, because members were changed later, and the log, because members were
//! changed while this node was down. So the list is valid if it contains at least one known peer.
//! An empty list is valid if the log contains no peers, or if the members were changed.
//!
//! As long as the log contains no change, a peer with only one known address counts as a typing
//! error.

use crate::storage::error::{MemberList, OpenError};
use crate::storage::journal::segment_head::HeadRecord;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_core::types::{BootToken, Incarnation, NodeId};
use zabkeeper_core::zab::{Member, Membership};

/// The configuration with which an empty directory is initialised. If the directory has data,
/// the data must belong to the configured node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BootstrapConfig {
    /// The id of this node.
    pub node: NodeId,
    /// For a new ensemble, its initial members, with version 0. For a node that joins an existing
    /// ensemble, the current members of that ensemble and the node itself.
    pub membership: Arc<Membership>,
    /// A random number that identifies a new directory. Ignored if the directory has data.
    pub incarnation: Incarnation,
    /// A random initial value for the checksums of the records in a new journal. The caller must
    /// keep it secret. Ignored if the directory has data.
    pub secret: u64,
    /// A random number that identifies this start of the node.
    pub life: BootToken,
}

/// Checks that the directory, whose journal names these `members`, belongs to the application.
pub(super) fn check_application(
    dir: &Path,
    members: &Membership,
    expected: Option<&str>,
) -> Result<(), OpenError> {
    if members.application() == expected {
        return Ok(());
    }
    let [stored, expected] = [members.application(), expected].map(|it| it.map(str::to_owned));
    Err(OpenError::WrongApplication { dir: dir.to_path_buf(), stored, expected })
}

/// Checks that the directory belongs to the configured node. `members` is the latest membership in
/// its log. A configuration without any member accepts every directory.
pub(crate) fn check_identity(
    dir: &Path,
    bootstrap: &BootstrapConfig,
    head: &HeadRecord,
    members: &Membership,
) -> Result<(), OpenError> {
    let stored = head.identity.node;
    let configured = &bootstrap.membership;
    if configured.members().is_empty() {
        return Ok(());
    }
    // The log of a node that joins an existing ensemble is empty at first, and then contains
    // outdated memberships. Until the node has caught up, use the membership in the journal's head.
    let is_catching_up = head.initial_membership.cluster().is_some()
        && members.version() < head.initial_membership.version();
    let members = if is_catching_up { &*head.initial_membership } else { members };
    let wrong_node =
        |configured| Err(OpenError::WrongNode { dir: dir.to_path_buf(), stored, configured });
    let is_formed = members.cluster().is_some();
    let configured_peers = peer_addresses(configured, bootstrap.node);
    let known_peers =
        [peer_addresses(members, stored), peer_addresses(&head.initial_membership, stored)];
    let members_changed = !members.changes().is_empty();
    let is_same_ensemble = if !is_formed {
        head.identity.list == configured.list_digest()
    } else if known_peers.contains(&configured_peers) {
        true
    } else if configured_peers.is_empty() {
        members_changed
    } else {
        let shares_a_peer = known_peers.iter().any(|known| !known.is_disjoint(&configured_peers));
        shares_a_peer
            && (members_changed
                || !has_half_matching_peer_address(&configured_peers, &known_peers[0]))
    };
    if is_formed
        && let Some(other) = member_at_own_address(bootstrap, members)
        && other != stored
        && !has_changed_address(stored, configured, members)
        && !is_replaced_server(stored, other, members)
    {
        return wrong_node(other);
    }
    if !is_same_ensemble {
        return Err(OpenError::WrongCluster {
            dir: dir.to_path_buf(),
            stored: if is_formed {
                members.clone().into()
            } else {
                head.initial_membership.clone()
            },
            configured: configured.clone(),
        });
    }
    if !is_formed && stored != bootstrap.node {
        return wrong_node(bootstrap.node);
    }
    if is_formed && !members_changed && !known_peers.contains(&configured_peers) {
        log::warn!(
            "{}: the configured members are {}, but the log contains {}, and no change of them. \
             This is normal if members were changed while this node was down. Otherwise, correct \
             the list of peers",
            dir.display(),
            MemberList(configured),
            MemberList(members)
        );
    }
    Ok(())
}

/// True if only one of a listed peer's two addresses belongs to a known peer.
fn has_half_matching_peer_address(
    listed: &BTreeSet<(&str, &str)>,
    known: &BTreeSet<(&str, &str)>,
) -> bool {
    let is_half_known = |(election, message): &(&str, &str)| {
        known.iter().any(|peer| peer.0 == *election || peer.1 == *message)
    };
    listed.difference(known).any(is_half_known)
}

/// True if `other` has taken the place of `stored` as a server of `zoo.cfg`. The ensemble then
/// decides whether the old directory is still needed.
fn is_replaced_server(stored: NodeId, other: NodeId, members: &Membership) -> bool {
    let members = members.members();
    members.get(&stored).is_none_or(|member| member.election_addr().is_empty())
        && members.get(&other).is_some_and(|member| member.server_name().is_some())
}

/// The id of the member that has the configured node's address. `None` if there is no such member.
fn member_at_own_address(bootstrap: &BootstrapConfig, members: &Membership) -> Option<NodeId> {
    let own_member = bootstrap.membership.members().get(&bootstrap.node)?;
    let mut members = members.members().iter();
    members
        .find(|(_, member)| member.election_addr() == own_member.election_addr())
        .map(|(id, _)| *id)
}

/// True if the configured list shows that node `stored` has a new address, because the list names
/// other nodes, but not the node's address in the log. The new address may have belonged to another
/// member that moved while the node was down.
fn has_changed_address(stored: NodeId, configured: &Membership, members: &Membership) -> bool {
    let listed = configured.members();
    let is_listed =
        |member: &Member| listed.values().any(|it| it.election_addr() == member.election_addr());
    listed.len() > 1 && members.members().get(&stored).is_some_and(|member| !is_listed(member))
}

/// The addresses of all members except `own_id`. Omits the ids, because they depend on the order of
/// the addresses if the configuration does not contain ids.
fn peer_addresses(members: &Membership, own_id: NodeId) -> BTreeSet<(&str, &str)> {
    let others = members.members().iter().filter(|(id, _)| **id != own_id);
    others.map(|(_, member)| (member.election_addr(), member.message_addr())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::{ClusterId, Epoch, MemberListDigest, Txid};
    use zabkeeper_core::zab::{BootTokens, Identity, LogBase, MemberChanges, Position};

    /// Members with these hosts. Their ids start at 1.
    fn members(hosts: &[&str]) -> Membership {
        let member = |host: &&str| Member::initial(format!("{host}:1"), format!("{host}:2"));
        Membership::initial((1..).map(NodeId::new).zip(hosts.iter().map(member)).collect())
    }

    /// Checks whether `node` may start with a data directory that belongs to node 2. The directory
    /// was created for an ensemble with the hosts a, b and c. `configured` lists the hosts in the
    /// configuration of `node`. `logged_hosts` lists the hosts in the log, if the ensemble has
    /// formed.
    fn check_start(node: u32, configured: &[&str], logged_hosts: Option<&[&str]>) -> &'static str {
        check_start_with_head(members(&["a", "b", "c"]), node, configured, logged_hosts)
    }

    /// Like [`check_start`], but the head of the journal contains the members `initial`.
    fn check_start_with_head(
        initial: Membership,
        node: u32,
        configured: &[&str],
        logged_hosts: Option<&[&str]>,
    ) -> &'static str {
        let initial = Arc::new(initial);
        let bootstrap = BootstrapConfig {
            node: NodeId::new(node),
            membership: Arc::new(members(configured)),
            incarnation: Incarnation::new(1),
            secret: 1,
            life: BootToken::new(1),
        };
        let list: MemberListDigest = initial.list_digest();
        let head = HeadRecord {
            identity: Identity { list, node: NodeId::new(2), incarnation: Incarnation::new(1) },
            initial_membership: initial.clone(),
            promise: None,
            current_epoch: Epoch::ZERO,
            committed: Txid::ZERO,
            boot_tokens: BootTokens::default(),
            has_entered_epoch: false,
            generation: 0,
            log_base: Txid::ZERO,
            truncations: Default::default(),
            log_end: LogBase { at: Position::ZERO, membership: initial.clone() },
        };
        let at = Txid::first(Epoch::new(1));
        let logged = logged_hosts.map(|logged| members(logged).members().clone());
        let formed = logged.map(|logged| Arc::new(Membership::new(at, ClusterId::new(7), logged)));
        match check_identity(Path::new("dir"), &bootstrap, &head, &formed.unwrap_or(initial)) {
            Ok(()) => "starts",
            Err(OpenError::WrongNode { .. }) => "another node's",
            Err(OpenError::WrongCluster { .. }) => "another ensemble's",
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn member_list_must_not_change_before_ensemble_forms() {
        assert_eq!(check_start(2, &["a", "b", "c"], None), "starts");
        assert_eq!(check_start(3, &["a", "b", "c"], None), "another node's");
        assert_eq!(check_start(2, &["a", "b", "d"], None), "another ensemble's");
        assert_eq!(check_start(2, &["a", "b2", "c"], None), "another ensemble's");
    }

    #[test]
    fn an_address_may_change_once_the_ensemble_has_formed() {
        let formed: &[&str] = &["a", "b", "c"];
        assert_eq!(check_start(2, formed, Some(formed)), "starts");
        // The node's own address has changed. Without configured ids, this may also change the
        // node's id.
        assert_eq!(check_start(2, &["a", "b2", "c"], Some(formed)), "starts");
        assert_eq!(check_start(3, &["a", "c", "z"], Some(formed)), "starts");
        // A peer's address was changed in the log. The configuration may contain the old or the new
        // address.
        assert_eq!(check_start(2, formed, Some(&["a2", "b", "c"])), "starts");
        assert_eq!(check_start(2, &["a2", "b", "c"], Some(&["a2", "b", "c"])), "starts");
    }

    #[test]
    fn configured_members_may_be_newer_than_the_log() {
        let formed: &[&str] = &["a", "b", "c"];
        // While the node was down, a member was added, replaced or removed.
        assert_eq!(check_start(2, &["a", "b", "c", "d"], Some(formed)), "starts");
        assert_eq!(check_start(2, &["a", "b", "d"], Some(formed)), "starts");
        assert_eq!(check_start(1, &["b", "c"], Some(formed)), "starts");
    }

    #[test]
    fn mistyped_peer_address_is_detected() {
        let known = BTreeSet::from([("a:1", "a:2"), ("c:1", "c:2")]);
        assert!(!has_half_matching_peer_address(&known, &known));
        assert!(!has_half_matching_peer_address(
            &BTreeSet::from([("a:1", "a:2"), ("d:1", "d:2")]),
            &known
        ));
        assert!(has_half_matching_peer_address(
            &BTreeSet::from([("a:1", "a:2"), ("c:1", "c:3")]),
            &known
        ));
    }

    #[test]
    fn a_node_may_get_the_former_address_of_another_member() {
        let formed: &[&str] = &["a", "b", "c"];
        // Node 1 has moved from a to z, and node 2 from b to a.
        assert_eq!(check_start(2, &["z", "a", "c"], Some(formed)), "starts");
        // If b is still in use, the directory belongs to the node there.
        assert_eq!(check_start(1, &["a", "b", "z"], Some(formed)), "another node's");
        assert_eq!(check_start(1, &["a"], Some(formed)), "another node's");
    }

    #[test]
    fn a_new_node_may_restart_before_its_log_contains_it() {
        // The node was added as node 2. Its log may still contain an earlier node 1 at the same
        // address.
        let second_epoch = Txid::first(Epoch::new(2));
        let joined = members(&["a", "b", "c"]).members().clone();
        let changes = MemberChanges { last_id: NodeId::new(3), ..MemberChanges::default() };
        let joined = Membership::new(second_epoch, ClusterId::new(7), joined).with_changes(changes);
        assert_eq!(check_start_with_head(joined.clone(), 1, &["b"], None), "starts");
        assert_eq!(check_start_with_head(joined, 1, &["b"], Some(&["b", "a", "c"])), "starts");
    }

    #[test]
    fn wrong_node_or_ensemble_is_detected_after_forming() {
        let formed: &[&str] = &["a", "b", "c"];
        assert_eq!(check_start(1, formed, Some(formed)), "another node's");
        assert_eq!(check_start(2, &["d", "b", "e"], Some(formed)), "another ensemble's");
        assert_eq!(check_start(1, &["x", "y", "z"], Some(formed)), "another ensemble's");
        assert_eq!(check_start(1, &["b"], Some(formed)), "another ensemble's");
    }
}
