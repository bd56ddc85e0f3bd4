//! The simple interface of this library: keys are strings, values are bytes, and a write whose
//! condition does not hold returns an [`Error`]. [`Client`] blocks, and [`AsyncClient`] has the
//! same methods for async programs. The manual has a tutorial, `docs/client.md`.
//!
//! Future releases can add fields and variants to the types of this module without breaking
//! programs.

mod async_client;
mod client;
mod entry;
pub(crate) mod error;
mod list;
mod transaction;
mod watch;

pub use crate::lock::{AsyncLock, Lock};
pub use crate::options::Options;
pub use async_client::AsyncClient;
pub use client::Client;
pub use entry::Entry;
pub use error::Error;
pub use list::{AsyncEntries, Entries};
pub use transaction::{AsyncTransaction, Transaction};
pub use watch::{AsyncWatch, Event, Watch};
