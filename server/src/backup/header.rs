//! The header of a backup.

use crate::state_copy::StateCopy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ClusterId, Digest, NodeId, Version};
use zabkeeper_core::zab::{Membership, Position};
use zabkeeper_runtime_mio::recovery::StoppedNode;
use zabkeeper_tree::store::ImportedTree;

/// The first block of a backup, which describes the saved state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct BackupHeader {
    pub revision: u64,
    /// The epoch and counter of the last entry that the state contains.
    pub last: (u64, u64),
    /// The wall-clock time of the last entry in milliseconds.
    pub time_ms: u64,
    pub digest: u64,
    pub feature_level: u32,
    /// The id of the ensemble. `None` if it has not formed yet.
    pub cluster: Option<String>,
    /// The node that wrote the backup.
    pub node: String,
    /// The addresses of each member, by purpose. Empty in backups of older releases.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<String, BTreeMap<String, String>>,
}

impl BackupHeader {
    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster.as_ref()?.strip_prefix('k')?.parse().ok().map(ClusterId::new)
    }

    /// Creates the header for a backup of a running node.
    pub fn for_running_node(copy: &StateCopy, status: &zabkeeper_core::zab::Status) -> Self {
        let header = Self::new(status.node, copy.position(), copy.digest(), &status.membership);
        // The level may have been raised since the status was taken.
        Self { feature_level: copy.feature_level().get().into(), ..header }
    }

    /// Creates the header for a backup of a stopped node.
    pub fn for_stopped_node(node: &StoppedNode, digest: Digest) -> Self {
        Self::new(node.node(), node.last_position(), digest, &node.membership())
    }

    /// Creates the header for a state that no ensemble has had yet.
    pub(super) fn for_imported_tree(tree: &ImportedTree) -> Self {
        Self {
            revision: tree.revision.get(),
            last: (0, 0),
            time_ms: tree.time.as_millis(),
            digest: tree.store.digest().get(),
            feature_level: tree.store.feature_level().get().into(),
            cluster: None,
            node: "convert".to_owned(),
            members: BTreeMap::new(),
        }
    }

    fn new(node: NodeId, at: Position, digest: Digest, membership: &Membership) -> Self {
        Self {
            revision: at.revision.get(),
            last: (at.txid.epoch().get(), at.txid.counter()),
            time_ms: at.time.as_millis(),
            digest: digest.get(),
            feature_level: membership.level().get().into(),
            cluster: membership.cluster().map(|cluster| cluster.to_string()),
            node: node.to_string(),
            members: member_addresses(membership),
        }
    }

    pub(crate) fn set_position(&mut self, at: Position, digest: Digest) {
        self.revision = at.revision.get();
        self.last = (at.txid.epoch().get(), at.txid.counter());
        self.time_ms = at.time.as_millis();
        self.digest = digest.get();
    }

    pub(crate) fn set_membership(&mut self, membership: &Membership) {
        self.feature_level = membership.level().get().into();
        self.members = member_addresses(membership);
    }

    pub(crate) fn feature_level(&self) -> Option<Version> {
        self.feature_level.try_into().ok().map(Version::new)
    }
}

fn member_addresses(membership: &Membership) -> BTreeMap<String, BTreeMap<String, String>> {
    let to_owned_pair = |(purpose, address): (&str, &str)| (purpose.to_owned(), address.to_owned());
    let members = membership.members().iter();
    members
        .map(|(node, member)| {
            // Purposes such as `line.2` record `zoo.cfg`, and say nothing about this member.
            let addresses = member.addresses.iter().filter(|(purpose, _)| !purpose.contains('.'));
            (node.to_string(), addresses.map(to_owned_pair).collect())
        })
        .collect()
}
