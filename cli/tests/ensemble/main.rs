//! Tests with ensembles of several processes. They are compiled into one binary, because linking
//! takes a long time.

#[path = "../cli_support/mod.rs"]
mod cli_support;
#[path = "../ensemble_support/mod.rs"]
mod ensemble_support;

mod client;
mod client_tour;
mod endpoints;
mod failover;
mod joining;
mod kv;
mod machine;
mod members;
mod reachability;
mod recreated;
mod removals;
mod sessions;
mod split_brain;
mod watches;
