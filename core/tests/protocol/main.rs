//! Tests of the protocol through the public API of the core, without I/O. `single_node` and
//! `invalid_messages` play the peers of one node; most others run an ensemble on `network`.

mod checkpoints;
mod cluster_identity;
mod elections;
mod invalid_messages;
mod keepalive_rejoin;
mod leader_hooks;
mod leadership_transfer;
mod liveness;
mod membership;
mod network;
mod replica_steps;
mod single_node;
mod watch_resync;
