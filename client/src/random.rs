//! Random numbers that differ between a process and its forked children.

use rand::SeedableRng;
use rand::rngs::{StdRng, SysRng};

/// Creates a generator with a seed from the operating system. The thread's own generator is not
/// reseeded after a fork, so all children of a process would get the same numbers from it.
pub(super) fn new_rng() -> StdRng {
    StdRng::try_from_rng(&mut SysRng).expect("the operating system provides random numbers")
}
