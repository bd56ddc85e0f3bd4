//! Connections with limited buffers, and name resolution. This module does not depend on Zab.

mod exchange;
mod resolve;

pub(crate) use exchange::{connect, exchange};
pub(crate) use resolve::{
    NameCache, ResolveFn, canonical_addr, resolve_blocking, resolve_with_timeout,
};
pub(crate) use zabkeeper_client::parts::{Conn, ReadStatus};
