//! The membership of the ensemble: voters, quorums, and the disk of each voter.

pub(super) mod change;
pub(super) mod changes;
pub(super) mod list;
pub(super) mod lives;
pub(super) mod member;
pub(super) mod quorum;
mod routing;
