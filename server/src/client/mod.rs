//! The request port and the ZooKeeper port, to which clients connect.
//!
//! `handler` owns the one `Service`, which decides when each client is served, and the sockets. The
//! service reaches the sockets through `transport`. Each socket has its own instance of a `codec`,
//! so clients with different protocols can share the service, its limits and its memory budget.

mod anonymous;
mod audit;
mod blinded_digest;
mod codec;
mod credentials;
pub(crate) mod handler;
mod latency;
pub(crate) mod load_sampler;
mod local_requests;
mod native_codec;
mod operator;
mod protocol;
mod remote_sample;
mod request_prefix;
mod session_secrets;
pub(crate) mod sockets;
mod transport;
pub(crate) mod zookeeper;
