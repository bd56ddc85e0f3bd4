//! Quorums of disks, and the memberships that they must satisfy.

use crate::model::host::Host;
use std::sync::Arc;
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{Entry, JournalState, MemberKind, Membership, Position};

/// True if a machine with this journal has the history up to `at`. If the log starts after `at`,
/// the machine's state store contains the effects of this history.
pub fn has_history(journal: &JournalState, at: Position) -> bool {
    at.txid < journal.log.base().at.txid || journal.log.position_at(at.txid) == Some(at)
}

/// Voters of a membership. The checks do not use `Membership::voters`, which has a planted bug.
pub fn voters(membership: &Membership) -> impl Iterator<Item = NodeId> {
    let members = membership.members().iter();
    members.filter(|(_, member)| member.kind == MemberKind::Voter).map(|(node, _)| *node)
}

/// True if the voters for which `counts` returns true form a quorum of this membership. Until the
/// ensemble has formed, a quorum needs all voters. Afterwards, it needs a majority.
pub fn is_quorum(membership: &Membership, formed: bool, counts: impl Fn(NodeId) -> bool) -> bool {
    let voter_count = voters(membership).count();
    let needed = if formed { voter_count / 2 + 1 } else { voter_count };
    voters(membership).filter(|node| counts(*node)).count() >= needed
}

/// Memberships that a machine with this journal must use for quorums, see [`required_memberships`].
pub fn active_memberships(host: &Host, journal: &JournalState) -> Vec<Arc<Membership>> {
    required_memberships(journal, host.disk.state.at.txid)
}

/// Last entry that a node considers committed after a restart with this journal. `stored` is the
/// last entry that the node has applied to its state store.
pub fn known_committed(journal: &JournalState, stored: Txid) -> Txid {
    journal.committed.max(journal.log.base().at.txid).max(stored)
}

/// Memberships that a node with this journal must use for quorums: the newest one and, unless it is
/// known to be committed, also the one before it. An election or a commit needs a quorum of each of
/// them. Entries up to `stored` are known to be committed, because the node has applied them to its
/// state store.
pub fn required_memberships(journal: &JournalState, stored: Txid) -> Vec<Arc<Membership>> {
    let newest = journal.log.membership_at(journal.log.last().txid);
    let committed = known_committed(journal, stored);
    let before = |entry: &Entry| entry.txid < newest.version();
    let start = journal.log.base().at.txid;
    if newest.version() <= committed {
        return vec![newest];
    }
    let before = journal.log.iter().take_while(|entry| before(entry)).last();
    let before = journal.log.membership_at(before.map_or(start, |entry| entry.txid));
    vec![before, newest]
}
