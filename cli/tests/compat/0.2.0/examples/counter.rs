//! Example of an application: a counter that is replicated by an ensemble of one node. It shows
//! what an `App` has to implement. See `core/src/store/` for a larger application.
//!
//! Run it with `cargo run -p zabkeeper-core --example counter`.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::sync::Arc;
use zabkeeper_core::replica::{ClientRequest, LoadError, News, Request};
use zabkeeper_core::words::{
    ConnId, Digest, Digester, End, Incarnation, Instant, Moment, NodeId, Now, Payload, ReadLevel,
    Revision, Ticket,
};
use zabkeeper_core::zab::{Change, Identity, Item, Member, Membership, Recovered};
use zabkeeper_core::{Action, App, Config, Event, Input, Outputs, Replica};

/// A counter. Each command contains a number to add, as eight bytes.
#[derive(Clone, PartialEq, Debug, Default)]
struct Counter {
    count: u64,
    /// The count that the checkpoint in progress must contain. `None` once `read_changes` has
    /// returned it.
    changed: Option<u64>,
    /// The count in each snapshot that is being sent. The key is the connection to the receiver.
    held: BTreeMap<ConnId, u64>,
}

impl App for Counter {
    type Query = ();
    /// The count, or `None` if the command was invalid.
    type Answer = Option<u64>;
    /// This application does not support watches.
    type Effect = ();
    type Reign = ();
    type Signs = ();
    type Name = ();

    fn empty() -> Self {
        Self::default()
    }

    fn knows(command: &[u8]) -> bool {
        command.len() == size_of::<u64>()
    }

    fn apply(&mut self, _: Moment, command: &Payload) -> Option<u64> {
        let more = u64::from_be_bytes(command.as_slice().try_into().ok()?);
        self.count = self.count.wrapping_add(more);
        Some(self.count)
    }

    fn query(&self, (): &()) -> Option<u64> {
        Some(self.count)
    }

    fn weight(_: &Option<u64>) -> usize {
        1
    }

    fn digest(&self) -> Digest {
        Digester::after(Digest::ZERO).number(self.count).finish()
    }

    // The whole state is a single element, so every checkpoint writes all of it.

    fn begin_changes(&mut self) {
        self.changed = Some(self.count);
    }

    fn read_changes(&mut self, _: usize) -> (Vec<Change>, bool) {
        let change = |count: u64| Change {
            key: b"count".as_slice().into(),
            value: Some(count.to_be_bytes().as_slice().into()),
        };
        (self.changed.take().map(change).into_iter().collect(), true)
    }

    fn open_snapshot(&mut self, id: ConnId) {
        self.held.insert(id, self.count);
    }

    fn read_snapshot(&mut self, id: ConnId, _: usize) -> (Vec<Item>, bool) {
        let item = |count: u64| Item {
            key: b"count".as_slice().into(),
            value: count.to_be_bytes().as_slice().into(),
        };
        (self.held.remove(&id).map(item).into_iter().collect(), true)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        self.held.remove(&id);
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
struct Alone {
    replica: Replica<Counter>,
    out: Outputs<Counter>,
    tickets: u64,
}

impl Alone {
    fn start() -> Result<Self, Box<dyn Error>> {
        let node = NodeId::new(1);
        let member = Member::initial("host1:5001", "host1:5002");
        let members = BTreeMap::from([(node, member)]);
        let membership = Arc::new(Membership::initial(members));
        let identity =
            Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(7) };
        let disk = Recovered::fresh(identity, membership);
        let (config, app) = (Config::new(node), Counter::empty());
        let (replica, out) = Replica::restore(config, disk, app, 1, Now::default())?;
        Ok(Self { replica, out, tickets: 0 })
    }

    /// Sends a request, and handles events until the replica has nothing left to do.
    fn ask(&mut self, request: Request<()>) -> Option<End<Option<u64>>> {
        self.tickets += 1;
        let ticket = Ticket::new(self.tickets);
        let deadline = Instant::from_micros(1_000_000);
        let request = ClientRequest { ticket, deadline, request };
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
        self.out.news.drain(..).filter_map(News::into_reply).next_back().map(|(_, end)| end)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut alone = Alone::start()?;
    for more in [40_u64, 2] {
        let end = alone.ask(Request::Write(more.to_be_bytes().as_slice().into()));
        let Some(End::Done { revision, answer }) = end else {
            return Err(format!("not written: {end:?}").into());
        };
        println!("{more} added at revision {revision}: {answer:?}");
    }
    let end = alone.ask(Request::Read { query: (), level: ReadLevel::Linearizable });
    println!("read: {end:?}");
    match end {
        Some(End::Done { answer: Some(42), .. }) => Ok(()),
        _ => Err("the sum is not 42".into()),
    }
}
