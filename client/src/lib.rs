//! A client for Zabkeeper, a distributed key-value store for coordination.
//!
//! Most programs need [`kv::Client`]:
//!
//! ```no_run
//! use zabkeeper_client::kv::Client;
//!
//! let client = Client::connect("127.0.0.1:4213,127.0.0.1:4223")?;
//! client.set("answer", "42")?;
//! assert_eq!(client.get("answer")?.expect("it was just set").value(), b"42");
//! # Ok::<(), zabkeeper_client::kv::Error>(())
//! ```
//!
//! If a node fails, the client continues with another one. No write is executed twice: without a
//! session, the client repeats a write only if it was certainly not executed. With a session, the
//! nodes recognise repeated writes.
//!
//! The other clients of this crate offer sessions, transactions that read, and the metadata of
//! keys:
//!
//! - [`SharedClient`] is for any number of threads, and [`AsyncClient`] for async programs.
//! - [`Client`] belongs to one thread, and starts other threads only to look up host names and to
//!   compare its endpoints. With [`Client::send`] and [`Client::receive`], it can have many
//!   requests in progress at the same time.
//!
//! All clients take the same [`Options`].
#![cfg_attr(not(doctest), doc = "\n", doc = include_str!("../README.md"))]
//!

#[macro_use]
mod v0_1;

mod async_client;
mod client;
mod endpoint_list;
mod error;
mod fork;
pub mod kv;
mod lock;
mod member_cache;
mod net;
mod operations;
mod options;
mod prefix;
mod random;
mod reply_slot;
mod results;
mod shared_client;
mod sockets;
mod trace;
mod watch_stream;

pub use async_client::{AsyncClient, AsyncWatchStream, Reply};
pub use client::Client;
pub use endpoint_list::endpoint_list;
pub use error::{ClientError, FailedEndpoints};
pub use lock::{BlockReason, Lock};
pub use member_cache::MemberCache;
#[cfg(feature = "tls")]
pub use net::tls::{
    file_error::TlsFileError,
    settings::Tls,
    token::{TokenFormatError, format_token, parse_token},
};
pub use operations::access::AccessOperations;
#[cfg(feature = "tls")]
pub use operations::access::IssuedToken;
pub use operations::typed_op::Listing;
pub use operations::{ListIter, Operations};
pub use options::{ClientOptions, Options, SessionOptions, SlowCallNotice};
pub use reply_slot::PendingReply;
pub use results::{CasResult, CompletedRequest, Completion, Deleted, Read, Written};
pub use shared_client::SharedClient;
pub use trace::{Counter, Counters, Hook, TraceEvent};
pub use watch_stream::{Canceller, WatchStream};
pub use zabkeeper_core::client::{Position, PositionError, SessionState, WatchEvent};
pub use zabkeeper_core::zab::{
    FollowerStatus, HealthIssue, Membership, MisaddressedVotes, RoleStatus, Status,
};
#[doc(no_inline)]
pub use zabkeeper_core::{api, store, types};

#[doc(hidden)]
pub use crate::v0_1::aliases::root::*;

/// Modules that the nodes also use. They are not part of the stable API.
#[doc(hidden)]
pub mod parts {
    pub use crate::net::blocking::BlockingConn;
    pub use crate::net::clock::Clock;
    pub use crate::net::conn::{Conn, ReadStatus};
    pub use crate::net::connector::{Connector, DialedConn, is_misconfiguration};
    pub use crate::net::lookup::{canonical_addr, resolve_blocking, resolve_with_timeout};
    pub use crate::net::name_cache::{NameCache, ResolveFn};

    /// Certificates, keys, tokens and the settings of rustls.
    #[cfg(feature = "tls")]
    pub mod tls {
        pub use crate::net::tls::certificate::CertificateInfo;
        pub use crate::net::tls::config::{check_chain_length, client_config_builder, provider};
        pub use crate::net::tls::ensemble_name::{
            EnsembleName, NameHolder, authority_name, node_name, user_name,
        };
        pub use crate::net::tls::failure::{TlsFailure, describe_error};
        pub use crate::net::tls::file_error::TlsFileError;
        pub use crate::net::tls::files::{Identity, Roots, TlsFile, read_identity, read_roots};
        pub use crate::net::tls::settings::DialConfig;
        pub use crate::net::tls::token::{
            TOKEN_PREFIX, digest_token, format_token, generate_token, parse_token,
        };
    }
}
