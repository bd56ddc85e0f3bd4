//! Runs the clients, and the service with which each node answers them.

mod calls;
mod connections;
mod driver;
mod machine;
mod proposers;
mod serving;
mod undelete;
mod users;
mod watchers;
mod zookeeper;
