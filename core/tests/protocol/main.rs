//! Tests of the protocol through the public API of the core, without I/O. `single_node` and
//! `invalid_messages` play the peers of one node; most others run an ensemble on `network`.

mod cluster_identity;
mod elections;
mod invalid_messages;
mod leader_hooks;
mod leadership_transfer;
mod liveness;
mod membership;
mod network;
mod single_node;
