//! Which thread loads a stored machine, and who learns of a failure.

use super::support::{handle, options};
use crate::support::TestNode;
use serde::{Deserialize, Serialize};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{self, ThreadId};
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct ThreadProbe {
    #[serde(skip, default = "current_thread")]
    decoded_on: Option<ThreadId>,
}

fn current_thread() -> Option<ThreadId> {
    Some(thread::current().id())
}

impl Machine for ThreadProbe {
    const NAME: &'static str = "probe";
    type Command = ();
    /// True if the thread that applies the command has also decoded the machine.
    type Response = bool;

    fn apply(&mut self, _: EntryMeta, (): ()) -> bool {
        self.decoded_on == current_thread()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Panicking;

impl Default for Panicking {
    fn default() -> Self {
        panic!("no initial state")
    }
}

impl Machine for Panicking {
    const NAME: &'static str = ThreadProbe::NAME;
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: EntryMeta, (): ()) {}
}

#[test]
fn the_nodes_thread_loads_the_machine_and_a_panic_there_reaches_the_caller() {
    let config = TestNode::new();
    Node::restore(&options(&config), ThreadProbe::default()).unwrap();
    let result = catch_unwind(AssertUnwindSafe(|| Node::<Panicking>::start(options(&config))));
    assert_eq!(result.unwrap_err().downcast_ref(), Some(&"no initial state"));

    // The failed start has released the ports and the directory.
    let node = Node::<ThreadProbe>::start(options(&config)).unwrap();
    assert!(handle(&node).propose(()).wait().unwrap());
}
