//! Replicates your own state. [`Node`] runs a [`Machine`](zabkeeper_machine::Machine), and
//! [`ApplicationNode`] runs a state that is too large to be serialized at once.
//! The [guide](crate::guide) builds a whole service.
//!
//! ```no_run
//! # use serde::{Deserialize, Serialize};
//! # use zabkeeper_machine::{EntryMeta, Machine};
//! # #[derive(Clone, Default, Debug, Serialize, Deserialize)]
//! # struct Counter(u64);
//! # impl Machine for Counter {
//! #     const NAME: &'static str = "counter";
//! #     type Command = u64;
//! #     type Response = ();
//! #     fn apply(&mut self, _: EntryMeta, amount: u64) { self.0 += amount }
//! # }
//! use zabkeeper_runtime_mio::Node;
//! use zabkeeper_runtime_mio::config::ServerOptions;
//!
//! let node = Node::<Counter>::start(ServerOptions::load("node.json".as_ref())?)?;
//! let counter = node.handle();
//! counter.propose(5).wait()?;
//! println!("{}", counter.read(|counter| counter.0).wait()?);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod application_handle;
mod application_node;
mod error;
mod exit;
mod frontend;
mod handle;
mod members;
mod node;
mod operator_port;
mod pending;
mod queue;

pub use crate::admin_client::AdminError;
pub use crate::engine::exit_reason::ExitReason;
pub use crate::engine::handle::NotRunningError;
pub use crate::engine::start_error::StartError;
pub use application_handle::ApplicationHandle;
pub use application_node::ApplicationNode;
pub use error::{CallError, Refusal};
pub use handle::NodeHandle;
pub use node::Node;
pub use pending::Pending;
pub use queue::NodeState;
pub use zabkeeper_core::types::NodeId;
