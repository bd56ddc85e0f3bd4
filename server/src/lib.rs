//! A node for Zabkeeper's tree of keys: its client ports, its history, and the takeover from
//! ZooKeeper. It runs `zabkeeper-tree` on the event loop of `zabkeeper-runtime-mio`.
//! It may depend on every other library of Zabkeeper, and none of them depends on it.
//! Begin with [`Server`] and its [`Settings`], or with `examples/embedded.rs`.
//! To follow a request through the code, begin with `frontend.rs`.
//!
//! ```no_run
//! use zabkeeper_server::admin_port::AdminPort;
//! use zabkeeper_server::{Server, Settings};
//!
//! let settings = Settings::load("node.json".as_ref())?;
//! // Open the admin port first, so that it answers health checks while the node starts.
//! let admin_port = settings.admin().map(AdminPort::start).transpose()?;
//! let request_addr = settings.node().request_addr.clone();
//! let server = Server::start_with_options(settings)?;
//! if let Some(port) = &admin_port {
//!     port.attach(server.handle(), request_addr);
//! }
//! for (counter, count) in server.handle().metrics().counters() {
//!     println!("{} {count}", counter.info().name);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | module | job |
//! | --- | --- |
//! | [`settings`] | the configuration of the ports and the history |
//! | [`admin_port`] | metrics, health checks, the console, keys, and an API for cluster managers |
//! | [`backup`] | reads, writes and restores backups |
//! | [`certs`] | a certificate authority for one ensemble |
//! | [`cluster_status`] | collects the status of all nodes |
//! | `takeover` | starts a node in the place of a ZooKeeper server |
//! | `recorder` | implements the setting `History`, and replays its files |
//! | `formats` | the formats that the admin port shares with the command line |
//! | `tls` | Java's key stores, and the TLS of the ZooKeeper port |
//!
//! The last four are public only for the program `zabkeeper` and the fuzzers.

// The print macros panic if the output is closed, so avoid them.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod access_mode;
pub mod admin_port;
pub mod backup;
mod backup_stream;
mod bound_server;
pub mod certs;
mod client;
mod client_limits;
pub mod cluster_status;
mod context;
#[doc(hidden)]
pub mod formats;
mod frontend;
mod gauges;
mod handle;
mod kerberos;
mod published;
#[doc(hidden)]
pub mod recorder;
mod resources;
mod server;
mod server_lines;
pub mod settings;
mod shared;
mod standby;
mod start;
mod state_copy;
#[doc(hidden)]
pub mod takeover;
#[doc(hidden)]
pub mod tls;
mod undelete_token;
mod zookeeper_data;
mod zookeeper_figures;
mod zookeeper_listeners;

#[doc(hidden)]
pub use bound_server::{BoundServer, JoiningServer};
#[doc(hidden)]
pub use client_limits::ClientLimits;
pub use handle::Handle;
pub use server::Server;
pub use settings::Settings;
#[doc(hidden)]
pub use start::check_data_dir;
pub use state_copy::{CopyError, StateCopy};
pub use zabkeeper_runtime_mio::embedded::{ExitReason, NotRunningError, StartError};
#[doc(inline)]
pub use zabkeeper_runtime_mio::parts::{DiskSpace, LogLine, Observation, Sockets};
