//! The ensembles whose data directories are recorded for each release.

use crate::support::TestEnsemble;
use serde_json::json;
use std::path::Path;

/// The addresses and configurations of a recorded ensemble. The recorded data depends on them, so
/// they must not change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Layout {
    /// A single node.
    One,
    /// Three nodes that have formed the ensemble.
    Three,
    /// Formed by n1 to n3. Then n4 has replaced n1, and n5 has joined as a learner.
    Changed,
    /// Formed by n1 alone, whose configuration still lists no peers. Then n2 and n3 have joined.
    Grown,
    /// Restored on n1, whose configuration lists three nodes. Then n2 and n3 have joined.
    Restored,
    /// Three nodes that require TLS, with users, ACLs and sessions of ZooKeeper's clients.
    Secured,
    /// A single node with the storage engine sled.
    Sled,
}

impl Layout {
    pub(crate) const IN_TABLES: [Self; 6] =
        [Self::One, Self::Three, Self::Changed, Self::Grown, Self::Restored, Self::Secured];

    /// The beginning of the names of the recorded files.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Three => "three",
            Self::Changed => "changed",
            Self::Grown => "grown",
            Self::Restored => "restored",
            Self::Secured => "secured",
            Self::Sled => "sled",
        }
    }

    /// Prepares the ensemble, without data. `recording` is the directory of the recorded files.
    pub(crate) fn ensemble(self, program: &Path, recording: &Path) -> TestEnsemble {
        let builder = TestEnsemble::builder().program(program);
        // A single node can start at another address than the one in its recorded log.
        let (builder, peer_count, joined) = match self {
            Self::One => (builder.nodes(1), 1, 0..0),
            Self::Sled => (builder.nodes(1).config(json!({"Storage": "sled"})), 1, 0..0),
            Self::Three => (builder.recorded_nodes(0, 3), 3, 0..0),
            Self::Changed => (builder.recorded_nodes(1, 5), 3, 3..5),
            Self::Grown => (builder.recorded_nodes(2, 3), 1, 1..3),
            Self::Restored => (builder.recorded_nodes(3, 3), 3, 1..3),
            Self::Secured => (builder.recorded_nodes(4, 3), 3, 0..0),
        };
        let mut ensemble = builder.build();
        (0..peer_count).for_each(|node| ensemble.set_peers(node, peer_count));
        joined.for_each(|node| ensemble.set_join(node));
        if self == Self::Changed {
            ensemble[4].add_options(&["--learner"]);
            ensemble.members.remove(&0);
        }
        if self == Self::Secured {
            ensemble.require_tls(recording);
        }
        ensemble
    }
}
