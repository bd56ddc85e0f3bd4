//! Runs a [`Machine`](crate::Machine) on a runtime of your own, with the core's
//! [`Replica`](zabkeeper_core::Replica). `zabkeeper_runtime_mio::Node` needs nothing from here.
//!
//! | to | use |
//! | --- | --- |
//! | start a replica | a [`MachineApp`] as its application |
//! | propose a command | [`encode_command`], in a `Request::Write` |
//! | retry safely | the same id from [`new_proposal_id`] in each attempt |
//! | read | a `Request::Read` with the query `()`, and after its reply `replica.app().machine().get()` |
//! | notice a state that cannot be saved | `Replica::save_error` |
//! | keep checkpoints off the replica's thread | `Replica::delegate_jobs`, `Replica::allow_lending` and `Replica::take_job` |
//! | save the state before a stop | `Replica::final_checkpoint` |
//! | survive deeply nested states | threads with a stack of [`STACK_BYTES`] |
//!
//! ```
//! # use serde::{Deserialize, Serialize};
//! # use zabkeeper_machine::{EntryMeta, Machine, Revision};
//! # #[derive(Clone, Default, Debug, Serialize, Deserialize)]
//! # struct Counter(u64);
//! # impl Machine for Counter {
//! #     const NAME: &'static str = "counter";
//! #     type Command = u64;
//! #     type Response = u64;
//! #     fn apply(&mut self, _: EntryMeta, amount: u64) -> u64 { self.0 += amount; self.0 }
//! # }
//! use zabkeeper_core::replica::application::Application;
//! use zabkeeper_machine::adapter::{MachineApp, encode_command, new_proposal_id};
//!
//! let mut app = MachineApp::<Counter>::empty();
//! let id = new_proposal_id([0x5eed, 0xcafe], Revision::ZERO);
//! let command = encode_command(Some(id), &5)?;
//! // A replica makes these calls if the command was committed twice.
//! assert_eq!(app.apply(EntryMeta::default(), &command), Ok(5));
//! assert_eq!(app.apply(EntryMeta::default(), &command), Ok(5));
//! assert_eq!(app.machine().get().0, 5);
//! # Ok::<(), String>(())
//! ```

pub use crate::app::MachineApp;
pub use crate::cbor::STACK_BYTES;
pub use crate::proposal::{decode_command, encode_command, new_proposal_id};
pub use crate::state::{MachineState, NoResponse};
