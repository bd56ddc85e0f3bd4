//! Converts authentication, users and roles to and from protobuf.

pub(super) mod requests;
pub(super) mod responses;
pub(super) mod values;
