//! Tests of the requests of ZooKeeper's clients, and of ACLs on both ports.

mod access;
mod errors;
mod fixture;
mod formats;
mod import;
mod large_values;
mod lifetimes;
mod model;
mod partial_listings;
mod reads;
mod reference;
mod shared_lists;
mod stats;
mod strategies;
mod undelete;
mod watches;

pub(super) use formats::commands_of_level_4;
pub(super) use undelete::undelete_commands;
