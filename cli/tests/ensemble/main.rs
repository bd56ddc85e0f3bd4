//! Tests with ensembles of several processes. They are compiled into one binary, because linking
//! takes a long time.

#[path = "../cli_support/mod.rs"]
mod cli_support;
#[path = "../support/mod.rs"]
mod support;

mod client;
mod client_tour;
mod compression;
mod default_dir;
mod embedded;
mod endpoints;
mod failover;
mod joining;
mod kv;
mod members;
mod memory;
mod operator;
mod reachability;
mod recreated;
mod removals;
mod sessions;
mod split_brain;
mod storage_engines;
mod supervisor;
mod watches;
