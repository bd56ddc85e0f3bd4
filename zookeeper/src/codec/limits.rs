//! Limits of the elements in one request. No packet of the default size reaches them, but a larger
//! packet of tiny elements would block a node for long enough to cause an election.

/// Operations of a multi or multiRead.
pub(super) const MAX_OPERATIONS: usize = 100_000;
/// Entries of all ACLs together.
pub(super) const MAX_ACL_ENTRIES: usize = 200_000;
/// Paths in all lists of a setWatches.
pub(super) const MAX_WATCH_PATHS: usize = 1 << 18;
