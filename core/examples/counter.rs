//! Example of an application: a counter that is replicated by an ensemble of one node. It shows
//! what an `Application` has to implement. See `core/src/store/` for a larger application.
//!
//! Run it with `cargo run -p zabkeeper-core --example counter`.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, LoadError, Request};
use zabkeeper_core::types::{
    ConnId, Digest, Digester, EntryMeta, Incarnation, Instant, NodeId, Now, Payload, ReadLevel,
    ReplicaResult, RequestId, Revision,
};
use zabkeeper_core::zab::{Identity, ItemChange, Member, Membership, RecoveredState, SnapshotItem};
use zabkeeper_core::{Action, Config, Event, Input, Outputs, Replica};

/// A counter. Each command contains a number to add, as eight bytes.
#[derive(Clone, PartialEq, Debug, Default)]
struct Counter {
    count: u64,
    /// The count that the checkpoint in progress must contain. `None` once `read_checkpoint` has
    /// returned it.
    checkpoint_count: Option<u64>,
    /// The count in each snapshot that is being sent. The key is the connection to the receiver.
    snapshots: BTreeMap<ConnId, u64>,
}

impl Application for Counter {
    type Query = ();
    /// The count, or `None` if the command was invalid.
    type Response = Option<u64>;
    /// This application does not support watches.
    type Effect = ();
    type LeaderState = ();
    type Keepalives = ();
    type CommandId = ();

    fn empty() -> Self {
        Self::default()
    }

    fn supports(command: &[u8]) -> bool {
        command.len() == size_of::<u64>()
    }

    fn apply(&mut self, _: EntryMeta, command: &Payload) -> Option<u64> {
        let increment = u64::from_be_bytes(command.as_slice().try_into().ok()?);
        self.count = self.count.wrapping_add(increment);
        Some(self.count)
    }

    fn query(&self, (): &()) -> Option<u64> {
        Some(self.count)
    }

    fn response_cost(_: &Option<u64>) -> usize {
        1
    }

    fn digest(&self) -> Digest {
        Digester::after(Digest::ZERO).number(self.count).finish()
    }

    // The whole state is a single element, so every checkpoint writes all of it.

    fn begin_checkpoint(&mut self) {
        self.checkpoint_count = Some(self.count);
    }

    fn read_checkpoint(&mut self, _: usize) -> (Vec<ItemChange>, bool) {
        let change = |count: u64| ItemChange {
            key: b"count".as_slice().into(),
            value: Some(count.to_be_bytes().as_slice().into()),
        };
        (self.checkpoint_count.take().map(change).into_iter().collect(), true)
    }

    fn open_snapshot(&mut self, id: ConnId) {
        self.snapshots.insert(id, self.count);
    }

    fn read_snapshot(&mut self, id: ConnId, _: usize) -> (Vec<SnapshotItem>, bool) {
        let item = |count: u64| SnapshotItem {
            key: b"count".as_slice().into(),
            value: count.to_be_bytes().as_slice().into(),
        };
        (self.snapshots.remove(&id).map(item).into_iter().collect(), true)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        self.snapshots.remove(&id);
    }

    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let count = value.try_into().map_err(|_| LoadError::Malformed("the count"))?;
        if key != b"count" {
            return Err(LoadError::Malformed("a key"));
        }
        self.count = u64::from_be_bytes(count);
        Ok(())
    }

    fn finish_load(&mut self, _: Revision) -> Result<(), LoadError> {
        Ok(())
    }
}

/// A single node with a disk that completes writes immediately.
struct SingleNode {
    replica: Replica<Counter>,
    out: Outputs<Counter>,
    last_request_id: u64,
}

impl SingleNode {
    fn start() -> Result<Self, Box<dyn Error>> {
        let node = NodeId::new(1);
        let member = Member::initial("host1:5001", "host1:5002");
        let members = BTreeMap::from([(node, member)]);
        let membership = Arc::new(Membership::initial(members));
        let identity =
            Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(7) };
        let recovered = RecoveredState::fresh(identity, membership);
        let (config, app) = (Config::new(node), Counter::empty());
        let (replica, out) = Replica::restore(config, recovered, app, 1, Now::default())?;
        Ok(Self { replica, out, last_request_id: 0 })
    }

    /// Sends a request, and handles events until the replica has nothing left to do.
    fn execute(&mut self, request: Request<()>) -> Option<ReplicaResult<Option<u64>>> {
        self.last_request_id += 1;
        let request_id = RequestId::new(self.last_request_id);
        let deadline = Instant::from_micros(1_000_000);
        let request = ClientRequest { ticket: request_id, deadline, request };
        let mut inputs = VecDeque::from([Input::Requests(vec![request])]);
        loop {
            for action in std::mem::take(&mut self.out.actions) {
                if let Action::Persist { id, .. } = action {
                    inputs.push_back(Input::Event(Event::Persisted(id)));
                }
            }
            let Some(input) = inputs.pop_front() else { break };
            self.replica.handle(Now::default(), input, &mut self.out);
        }
        self.out
            .news
            .drain(..)
            .filter_map(ClientOutput::into_reply)
            .next_back()
            .map(|(_, result)| result)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut node = SingleNode::start()?;
    for increment in [40_u64, 2] {
        let result = node.execute(Request::Write(increment.to_be_bytes().as_slice().into()));
        let Some(ReplicaResult::Done { revision, answer }) = result else {
            return Err(format!("not written: {result:?}").into());
        };
        println!("{increment} added at revision {revision}: {answer:?}");
    }
    let result = node.execute(Request::Read { query: (), level: ReadLevel::Linearizable });
    println!("read: {result:?}");
    match result {
        Some(ReplicaResult::Done { answer: Some(42), .. }) => Ok(()),
        _ => Err("the sum is not 42".into()),
    }
}
