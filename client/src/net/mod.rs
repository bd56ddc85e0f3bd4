//! Connections, name resolution and clocks. Nodes use this module, too.

pub(crate) mod blocking;
mod buffers;
pub(crate) mod client_port;
pub(crate) mod clock;
pub(crate) mod conn;
pub(crate) mod connector;
pub(crate) mod lookup;
pub(crate) mod name_cache;
pub(crate) mod no_sigpipe;
pub(crate) mod node_status;
pub(crate) mod resolver;
#[cfg(feature = "tls")]
pub(crate) mod tls;
pub(crate) mod wake_guard;
