//! The ensembles whose data directories are recorded for each release.

use crate::nodes::Bootstrap::{Join, Learner, Peers};
use crate::nodes::{Addresses, Ensemble};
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
}

impl Layout {
    /// The beginning of the names of the recorded files.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Three => "three",
            Self::Changed => "changed",
            Self::Grown => "grown",
            Self::Restored => "restored",
        }
    }

    /// Prepares the ensemble, without data.
    pub(crate) fn ensemble(self, program: &Path) -> Ensemble {
        let (addresses, bootstraps) = match self {
            Self::One => (Addresses::of_one(1), &[Peers(1)][..]),
            Self::Three => (Addresses::fixed(0, 3), &[Peers(3); 3][..]),
            Self::Changed => {
                (Addresses::fixed(1, 5), &[Peers(3), Peers(3), Peers(3), Join, Learner][..])
            }
            Self::Grown => (Addresses::fixed(2, 3), &[Peers(1), Join, Join][..]),
            Self::Restored => (Addresses::fixed(3, 3), &[Peers(3), Join, Join][..]),
        };
        let mut ensemble = Ensemble::new(program, addresses);
        ensemble.set_bootstraps(bootstraps);
        if self == Self::Changed {
            ensemble.set_members(&[1, 2, 3, 4]);
        }
        ensemble
    }
}
