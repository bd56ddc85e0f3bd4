//! Nodes that run from `zoo.cfg`, with files that ZooKeeper has written.

mod backups;
mod budgets;
mod check;
mod closed;
mod copies;
mod data;
mod empty_start;
mod limits;
mod lines;
mod local_users;
mod lost_site;
pub(crate) mod machine;
mod old_release;
mod quorum_stores;
mod quorum_tls;
mod reloads;
mod restores;
mod scripts;
mod secured_quorum;
mod settings;
mod trusted_hosts;
mod way_back;
