//! `zookeeper revert`, with the directories of real nodes. `conformance/` starts ZooKeeper on them.

mod content;
mod ensembles;
mod interruptions;
pub(super) mod machine;
