//! Requests and responses of ZooKeeper's protocol, independent of their encoding.
//!
//! A codec turns each packet into one [`ZkRequest`]. The service adds the connection's session and
//! ids, and passes a [`ZkCommand`] or [`ZkQuery`] to the store. Every reply and event returns to
//! the codec as a [`ZkResponse`].

pub(super) mod acl;
pub(super) mod error;
mod grants;
pub(super) mod names;
pub(super) mod password;
pub(super) mod read;
pub(super) mod request;
pub(super) mod response;
pub(super) mod watch;
pub(super) mod write;
