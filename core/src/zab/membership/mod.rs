//! The membership of the ensemble: voters, quorums, and the disk of each voter.

pub(super) mod boot_tokens;
pub(super) mod change;
pub(super) mod change_status;
pub(super) mod config;
pub(super) mod member;
pub(super) mod quorum;
mod routing;
