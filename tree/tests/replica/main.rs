//! Tests of the store on a replica, through the public API and without I/O.

mod checkpoints;
mod keepalive_rejoin;
mod replica_steps;
mod watch_resync;
