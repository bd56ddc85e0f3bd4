//! Authentication and access control: identities, users, roles and their requests.

pub(super) mod audit;
pub(super) mod identity;
pub(super) mod name;
pub(super) mod request;
pub(super) mod response;
pub(super) mod role;
