//! The trait that users implement.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use zabkeeper_core::types::EntryMeta;

/// A state that every node holds in memory, and changes by the same commands in the same order.
///
/// [`Default`] must return the state before the first command. The state, commands and responses
/// are stored as CBOR, so all their fields must survive serialization. A node refuses a state or
/// command with a field that its types lack. The calls on a node wait while it encodes the state
/// for a checkpoint, unless you set [`Machine::CLONE_IS_SNAPSHOT`].
///
/// A state cannot be saved if it contains one of the following:
///
/// - a type with both a binary and a text form, such as `SocketAddr`, inside a type that uses
///   `#[serde(tag)]`, `#[serde(untagged)]` or `#[serde(flatten)]`;
/// - a map with `#[serde(flatten)]` that has a key of more than 4,096 bytes;
/// - a field that is written, but neither read nor written again, as with `skip_deserializing` and
///   `skip_serializing_if` together. Use `#[serde(skip)]`;
/// - a recursive type with so many levels that encoding or decoding needs more than 32 MiB of
///   stack. That is over 30,000 levels of a small struct in a release build, and fewer in a debug
///   build. If cloning or dropping the state needs more than 256 MiB of stack, the process aborts.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use zabkeeper_machine::{EntryMeta, Machine};
///
/// #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
/// struct Counter(u64);
///
/// impl Machine for Counter {
///     const NAME: &'static str = "counter";
///     type Command = u64;
///     type Response = u64;
///
///     fn apply(&mut self, _: EntryMeta, amount: u64) -> u64 {
///         self.0 = self.0.saturating_add(amount);
///         self.0
///     }
/// }
/// ```
pub trait Machine: Clone + Default + Debug + Serialize + DeserializeOwned + Send + 'static {
    /// Identifies the application, with up to 64 ASCII letters, digits, `-`, `_` or `.`. A node
    /// refuses the directories and nodes of other applications, so the name must never change.
    const NAME: &'static str;
    /// Promises that `apply` never changes an earlier clone. A node then encodes a clone for each
    /// checkpoint, and serves meanwhile. It does nothing else during `clone`, so set this only if
    /// that is cheap, as with persistent maps.
    ///
    /// **Never set it if clones share mutable data,** as with `Arc<Mutex<..>>`: a restart would apply
    /// commands twice. `Simulation` checks the promise.
    const CLONE_IS_SNAPSHOT: bool = false;
    /// A request to change the state.
    type Command: Serialize + DeserializeOwned;
    /// The result of a command. An invalid command should get an error as its response.
    type Response: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static;

    /// Applies a committed command. Each node calls this, and again after a restart.
    ///
    /// The new state and the response may depend only on the state and the arguments: not on a
    /// clock, on random numbers, or on the order of a `HashMap`. `meta.time` is the leader's clock.
    ///
    /// **Return within 5 ms.** This runs on the thread that sends heartbeats, up to 80 times between
    /// two of them. A node that is silent for `Timeouts.SyncMs`, by default 0.8 s, loses its leader
    /// or its followers. If commands take longer, raise that timeout in proportion on all nodes.
    ///
    /// **A panic stops every node,** also after a restart, until you deploy a version without it.
    fn apply(&mut self, meta: EntryMeta, command: Self::Command) -> Self::Response;

    /// False if the command cannot make the state larger, like one that only removes something. A
    /// node whose disk is almost full refuses all other commands.
    ///
    /// The node that gets the proposal asks this before the command is logged, so its state may be
    /// outdated. This method must not panic.
    fn may_grow(&self, _command: &Self::Command) -> bool {
        true
    }
}
