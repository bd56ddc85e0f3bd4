//! A model of users and roles at every revision, and the checks that compare commands and replies
//! with it.

pub(crate) mod connection;
pub(crate) mod keys;
pub(crate) mod model;
pub(crate) mod reads;
pub(crate) mod state;

const WRITE_INVARIANT: &str = "AuthorizedWrite (90)";
const READ_INVARIANT: &str = "AuthorizedRead (91)";
const SESSION_INVARIANT: &str = "SessionOwner (92)";
const CALLER_INVARIANT: &str = "AuthenticCaller (93)";
const ADMIN_INVARIANT: &str = "AccessChange (94)";
