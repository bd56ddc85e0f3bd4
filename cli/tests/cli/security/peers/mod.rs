//! TLS between nodes, and authenticated votes.

mod members;
mod migration;
mod nodes;
mod outsider;
mod votes;
