//! Runs Zabkeeper nodes, with mio for sockets. Use [`server::Server`] to embed a node in a
//! program. A node stores its log in a journal, and its tree in sorted tables. The database sled
//! holds only the manifest, which lists these tables.
//!
//! # Linking
//!
//! This crate defines the C function `sync_file_range`, because sled's flush would otherwise not
//! survive a power cut. Calls of other code are passed on to the C library, unless they wait for
//! the write of a file named `db`, as sled does: these become `fdatasync`.
//!
//! In a shared library, such as an extension for Python or Java, sled's call may bind to the C
//! library instead. A node then refuses to start, with [`storage::OpenError::NoFlush`]. Link such a
//! library with `-C link-arg=-Wl,-Bsymbolic-functions`.

// The print macros panic if the output is closed, so avoid them.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod admin_client;
pub mod admin_port;
pub mod backup;
pub mod build_info;
pub mod certs;
pub mod cluster_status;
pub mod config;
mod event_log;
pub mod exit_code;
#[doc(hidden)]
pub mod formats;
mod host_filter;
mod kerberos;
pub mod metrics;
mod net;
#[doc(hidden)]
pub mod recorder;
mod reload;
pub mod server;
pub mod storage;
pub mod text;
pub mod tls;
mod v0_1;
#[doc(hidden)]
pub mod vote_keys;

#[doc(no_inline)]
pub use zabkeeper_client as client;

#[doc(hidden)]
pub use crate::v0_1::aliases::root::*;
