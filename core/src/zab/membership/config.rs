//! A membership: the members of the ensemble, as one log entry defines them.

use crate::types::{BootToken, ClusterId, Digester, MemberListDigest, NodeId, Txid, Version};
use crate::zab::membership::boot_tokens::RecordedToken;
use crate::zab::membership::change_status::MemberChanges;
use crate::zab::membership::member::{Addresses, Member, MemberKind};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The members of the ensemble, as defined by one log entry. The txid of that entry is the version
/// of the membership.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Membership {
    version: Txid,
    cluster: Option<ClusterId>,
    members: BTreeMap<NodeId, Member>,
    level: Version,
    changes: MemberChanges,
}

/// The tag of the feature level in the digest of a membership. It differs from every node id, so
/// that the level cannot be mistaken for a member.
const LEVEL_TAG: u64 = 1 << 33;
/// The tag of the [`MemberChanges`] in the digest of a membership. It differs from every node id,
/// so that the changes cannot be mistaken for a member.
const CHANGES_TAG: u64 = 1 << 34;

impl Membership {
    /// The initial membership: the members in a node's configuration, before the ensemble has
    /// formed.
    pub fn initial(members: BTreeMap<NodeId, Member>) -> Self {
        let version = Txid::ZERO;
        let level = Version::FIRST;
        let changes = MemberChanges::default();
        Self { version, cluster: None, members, level, changes }
    }

    /// The membership of the ensemble `cluster`, introduced by the entry `version`.
    pub fn new(version: Txid, cluster: ClusterId, members: BTreeMap<NodeId, Member>) -> Self {
        assert!(!version.is_zero(), "an ensemble forms by an entry");
        let level = Version::FIRST;
        let changes = MemberChanges::default();
        Self { version, cluster: Some(cluster), members, level, changes }
    }

    /// Creates the next membership of the same ensemble, which replaces this one.
    pub(super) fn next_version(
        &self,
        version: Txid,
        members: BTreeMap<NodeId, Member>,
        changes: MemberChanges,
    ) -> Self {
        Self { version, cluster: self.cluster, members, level: self.level, changes }
    }

    /// An initial membership with the same members, for a node that joins the ensemble. The node
    /// uses this membership until it has received the log.
    #[must_use]
    pub fn to_initial(&self) -> Self {
        Self::initial(self.members.clone())
    }

    /// This membership with different [`MemberChanges`].
    #[must_use]
    pub fn with_changes(self, changes: MemberChanges) -> Self {
        Self { changes, ..self }
    }

    /// The running change and the latest completed changes.
    pub fn changes(&self) -> &MemberChanges {
        &self.changes
    }

    /// This membership with a different feature level.
    #[must_use]
    pub fn with_level(self, level: Version) -> Self {
        Self { level, ..self }
    }

    /// The name of the application that the members run. `None` for the tree.
    pub fn application(&self) -> Option<&str> {
        let mut names = self.members.values().map(|it| it.addresses.get(Addresses::APPLICATION));
        names.find(|name| !name.is_empty())
    }

    /// The feature level of the ensemble: a protocol version that every member must support.
    /// Members do not write formats that need a higher version. The effect of a command can depend
    /// on the level.
    pub fn level(&self) -> Version {
        self.level
    }

    /// The cluster id; `None` for the initial membership.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The txid of the entry that introduced this membership; [`Txid::ZERO`] for the initial
    /// membership.
    pub fn version(&self) -> Txid {
        self.version
    }

    /// All members by id.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// The ids of the voters, ascending.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members
            .iter()
            .filter(|(_, member)| mutant!(LearnerCounted, member.kind == MemberKind::Voter => true))
            .map(|(id, _)| *id)
    }

    /// True if `node` is a voter of this membership.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.kind == MemberKind::Voter)
    }

    /// Lists nodes with their election addresses: `n1 (10.0.0.1:5001), n4 (server.3, zk3:3888)`.
    pub fn format_nodes(&self, nodes: &[NodeId]) -> String {
        let name = |node: &NodeId| match self.members.get(node) {
            Some(member) => match member.server_name() {
                Some(name) => format!("{node} ({name}, {})", member.election_addr()),
                None => format!("{node} ({})", member.election_addr()),
            },
            None => format!("{node}"),
        };
        nodes.iter().map(name).collect::<Vec<_>>().join(", ")
    }

    /// This membership, with each member's [`BootToken`] updated from later log entries. The oldest
    /// entry must come first.
    #[must_use]
    pub fn with_boot_tokens<'a>(
        mut self: Arc<Self>,
        entries: impl IntoIterator<Item = (Txid, &'a [(NodeId, BootToken)])>,
    ) -> Arc<Self> {
        for (at, boot_tokens) in entries {
            let members = &mut Arc::make_mut(&mut self).members;
            for (node, token) in boot_tokens {
                if let Some(member) = members.get_mut(node) {
                    member.life = Some(RecordedToken { at, life: *token });
                }
            }
        }
        self
    }

    /// This membership with `boot_tokens` as the last recorded [`BootToken`] of each member.
    #[must_use]
    pub(super) fn with_last_boot_tokens(
        mut self,
        boot_tokens: &BTreeMap<NodeId, RecordedToken>,
    ) -> Self {
        for (node, member) in &mut self.members {
            member.life = boot_tokens.get(node).copied();
        }
        self
    }

    /// This membership without the [`BootToken`] of each member. Nodes outside the ensemble must
    /// not learn these numbers.
    #[must_use]
    pub fn without_boot_tokens(mut self: Arc<Self>) -> Arc<Self> {
        if self.members.values().any(|member| member.life.is_some()) {
            let members = &mut Arc::make_mut(&mut self).members;
            members.values_mut().for_each(|member| member.life = None);
        }
        self
    }

    /// The last recorded [`BootToken`] of each member.
    pub(super) fn boot_tokens(&self) -> BTreeMap<NodeId, RecordedToken> {
        let recorded = |(id, member): (&NodeId, &Member)| Some((*id, member.life?));
        self.members.iter().filter_map(recorded).collect()
    }

    /// The number of voters in a quorum: all voters of the initial membership, or a majority of the
    /// voters of any later membership.
    pub fn quorum_size(&self) -> usize {
        let voters = self.voters().count();
        if self.version.is_zero() { voters } else { voters / 2 + 1 }
    }

    /// True if the voters for which `includes` returns true form a quorum.
    pub fn is_quorum(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        let size = self.quorum_size();
        size > 0 && self.voters().filter(|id| includes(*id)).count() >= size
    }

    /// True if the voters for which `includes` returns true form a majority.
    pub(crate) fn is_majority(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.voters().filter(|id| includes(*id)).count() > self.voters().count() / 2
    }

    /// The last entry that a quorum has on disk. `durable_txid_of` returns the last entry on a
    /// voter's disk.
    pub fn quorum_txid(&self, durable_txid_of: impl Fn(NodeId) -> Txid) -> Txid {
        self.quorum_value(durable_txid_of)
    }

    /// The greatest value that all voters of some quorum have reached. `value_of` returns the value
    /// that a voter has reached.
    pub(super) fn quorum_value<T: Ord + Copy + Default>(
        &self,
        value_of: impl Fn(NodeId) -> T,
    ) -> T {
        let mut values: Vec<T> = self.voters().map(value_of).collect();
        values.sort_unstable_by(|a, b| b.cmp(a));
        let index = self.quorum_size().checked_sub(1);
        index.and_then(|index| values.get(index).copied()).unwrap_or_default()
    }

    /// The digest of this list of members. Nodes compare the digests of their initial memberships.
    pub fn list_digest(&self) -> MemberListDigest {
        let digester = Digester::after(crate::types::Digest::ZERO);
        MemberListDigest::new(self.add_to_digest(digester).finish().get())
    }

    pub(crate) fn add_to_digest(&self, digester: Digester) -> Digester {
        let cluster = self.cluster.map_or(0, |cluster| cluster.get().wrapping_add(1));
        let start = digester.number(cluster).number(self.members.len() as u64);
        let digester = self.members.iter().fold(start, |digester, (id, member)| {
            member.add_to_digest(digester.number(u64::from(id.get())))
        });
        // The first feature level is left out, so that the digest equals that of release 0.1.0,
        // which does not include a level.
        let digester = match self.level {
            Version::FIRST => digester,
            level => digester.number(LEVEL_TAG).number(level.get().into()),
        };
        if self.changes.is_empty() {
            digester
        } else {
            self.changes.add_to_digest(digester.number(CHANGES_TAG))
        }
    }
}
