//! A machine whose clones share their data, and which a node therefore lends to its job.

use super::support::{forgetful, handle, options, start};
use crate::cli_support::wait_until;
use crate::support::TestNode;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::json;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::embedded::{Pending, Refusal};

#[derive(Clone, Default, Debug)]
struct Counter {
    count: Arc<Mutex<u64>>,
    /// The next encoding takes this, and waits until the sender is dropped. A message makes it panic.
    pause: Arc<Mutex<Option<Receiver<()>>>>,
}

impl Serialize for Counter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let pause = self.pause.lock().unwrap().take();
        assert!(pause.is_none_or(|pause| pause.recv().is_err()), "the encoder fails");
        Mutex::serialize(&self.count, serializer)
    }
}

impl<'de> Deserialize<'de> for Counter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self { count: Arc::new(Mutex::deserialize(deserializer)?), ..Self::default() })
    }
}

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: EntryMeta, amount: u64) {
        *self.count.lock().unwrap() += amount;
    }
}

fn count(node: &Node<Counter>) -> Pending<u64> {
    handle(node).read(|counter| *counter.count.lock().unwrap())
}

/// Repeats `cause` until the node's encoder waits for the returned sender.
fn pause_encoder(node: &Node<Counter>, mut cause: impl FnMut()) -> Sender<()> {
    let pause = handle(node).read(|counter| Arc::clone(&counter.pause)).wait().unwrap();
    let (sender, receiver) = channel();
    *pause.lock().unwrap() = Some(receiver);
    wait_until("the encoder runs", || {
        cause();
        pause.lock().unwrap().is_none()
    });
    sender
}

fn pause_checkpoint(node: &Node<Counter>) -> Sender<()> {
    pause_encoder(node, || drop(handle(node).propose(0)))
}

#[test]
fn node_that_encodes_stays_in_the_quorum_and_can_be_stopped() {
    let ensemble = forgetful(2).build();
    let [lender, other] = [0, 1].map(|index| start::<Counter>(&ensemble[index]));
    let pause = pause_checkpoint(&lender);
    for _ in 0..3 {
        handle(&other).propose(1).wait().unwrap();
    }
    let waiting = handle(&lender).propose(100);
    lender.handle().stop();
    assert_eq!(waiting.wait(), Err(Refusal::Stopped.into()));
    drop(pause);
    assert_eq!(lender.wait().exit_code(), 0);
    assert_eq!(count(&start(&ensemble[0])).wait(), Ok(3));
}

#[test]
fn calls_wait_until_their_timeout_or_until_the_encoder_ends_even_with_a_panic() {
    let ensemble = forgetful(1).build();
    let node = start::<Counter>(&ensemble[0]);
    handle(&node).propose(1).wait().unwrap();
    let pause = pause_checkpoint(&node);
    let patient = handle(&node).propose(2);
    let impatient = node.handle().with_timeout(Duration::from_millis(50)).propose(100);
    assert_eq!(impatient.wait(), Err(Refusal::Busy.into()));
    pause.send(()).unwrap();
    patient.wait().unwrap();
    assert_eq!(count(&node).wait(), Ok(3));
}

#[test]
fn snapshot_lacks_the_commands_that_arrive_while_it_is_encoded() {
    let first = TestNode::new();
    Node::restore(&options(&first), Counter::default()).unwrap();
    let leader = start::<Counter>(&first);
    let joining = TestNode::new().with(json!({"Join": [first.endpoint]}));
    let mut learner = None;
    let pause = pause_encoder(&leader, || {
        learner.get_or_insert_with(|| Node::start(options(&joining).with_learner(true)).unwrap());
    });
    let write = handle(&leader).propose(1);
    let read = leader.handle().with_timeout(Duration::from_millis(50)).read_local(|_| ());
    assert_eq!(read.wait(), Err(Refusal::Busy.into()));
    drop(pause);
    write.wait().unwrap();
    assert_eq!(count(&learner.unwrap()).wait(), Ok(1));
}
