//! Example of an application: a counter that is replicated by an ensemble of one node. It shows
//! what a `StateMachine` has to implement. See `core/src/store/` for a larger application, which
//! implements `Application` itself.
//!
//! Run it with `cargo run -p zabkeeper-core --example counter`.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::sync::Arc;

use zabkeeper_core::replica::{ClientOutput, ClientRequest, LoadError, Request};
use zabkeeper_core::types::{
    EntryMeta, Incarnation, Instant, NodeId, Now, ReadLevel, ReplicaResult, RequestId,
};
use zabkeeper_core::zab::{Identity, Member, Membership, RecoveredState};
use zabkeeper_core::{
    Action, Config, Event, Input, Outputs, Replica, StateMachine, StateMachineApp,
};

/// A counter. Each command contains a number to add, as eight bytes.
#[derive(Clone, PartialEq, Debug, Default)]
struct Counter {
    count: u64,
}

impl StateMachine for Counter {
    type Query = ();
    /// The count, or `None` if the command was invalid.
    type Response = Option<u64>;

    fn apply(&mut self, _: EntryMeta, command: &[u8]) -> Option<u64> {
        let increment = u64::from_be_bytes(command.try_into().ok()?);
        self.count = self.count.wrapping_add(increment);
        Some(self.count)
    }

    fn query(&self, (): &()) -> Option<u64> {
        Some(self.count)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.count.to_be_bytes().to_vec()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, LoadError> {
        let bytes = snapshot.try_into().map_err(|_| LoadError::Malformed("the count"))?;
        Ok(Self { count: u64::from_be_bytes(bytes) })
    }
}

/// A single node with a disk that completes writes immediately.
struct SingleNode {
    replica: Replica<StateMachineApp<Counter>>,
    out: Outputs<StateMachineApp<Counter>>,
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
        let config = Config::new(node);
        let app = StateMachineApp::default();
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
        let Some(ReplicaResult::Done { revision, answer: count }) = result else {
            return Err(format!("not written: {result:?}").into());
        };
        println!("{increment} added at revision {revision}: {count:?}");
    }
    let result = node.execute(Request::Read { query: (), level: ReadLevel::Linearizable });
    println!("read: {result:?}");
    match result {
        Some(ReplicaResult::Done { answer: Some(42), .. }) => Ok(()),
        _ => Err("the sum is not 42".into()),
    }
}
