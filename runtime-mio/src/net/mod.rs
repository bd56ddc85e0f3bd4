//! Connections with limited buffers, and name resolution. This module does not depend on Zab.

mod exchange;
mod resolve;

pub(crate) use exchange::{connect, exchange};
pub(crate) use resolve::{Names, Resolver, canonical, resolve_now, resolve_within};
pub(crate) use zabkeeper_client::parts::{Conn, Drained};
