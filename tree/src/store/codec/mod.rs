//! The encoding of commands in the log, and of the results that sessions store.

pub(super) mod access;
pub(super) mod acl;
pub(super) mod command;
pub(super) mod primitives;
pub(super) mod results;
pub(super) mod stat;
pub(super) mod txn;
pub(super) mod undelete;
pub(super) mod zookeeper;
