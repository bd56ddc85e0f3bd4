//! The simple interface of this library: keys are strings, values are bytes, and a write whose
//! condition does not hold returns an [`Error`].
//!
//! ```no_run
//! use zabkeeper_client::kv::Client;
//!
//! let client = Client::connect("127.0.0.1:4213,127.0.0.1:4223")?;
//! client.set("app/color", "red")?;
//! let color = client.get("app/color")?.expect("the key was just set");
//! assert_eq!(color.value(), b"red");
//! client.replace(&color, "blue")?; // fails if another client has changed the key
//! # Ok::<(), zabkeeper_client::kv::Error>(())
//! ```
//!
//! Future releases can add fields and variants to the types of this module without breaking
//! programs.

mod client;
mod entry;
pub(crate) mod error;
mod list;
mod transaction;
mod watch;

pub use crate::options::Options;
pub use client::Client;
pub use entry::Entry;
pub use error::Error;
pub use list::Entries;
pub use transaction::Transaction;
pub use watch::{Event, Watch};
