//! Tests two guarantees that the core gives to applications: an application can propose commands
//! while its node leads, and the core reports a change before it answers any read that shows this
//! change.

mod rejoining;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use zabkeeper_core::replica::{App, ClientRequest, Input, LoadError, News, Request};
use zabkeeper_core::words::{
    ConnId, Digest, End, Incarnation, Instant, Micros, Moment, NodeId, Now, Payload, ReadLevel,
    Revision, Ticket,
};
use zabkeeper_core::zab::{Change, Hearing, Identity, Item, Member, Membership, Recovered};
use zabkeeper_core::{Action, Config, Event, Outputs, Replica};

/// Interval at which the application proposes commands while its node leads.
const BEAT: Micros = Micros::millis(1_000);

/// An application whose state is the list of all executed commands.
#[derive(Clone, Debug, Default, PartialEq)]
struct Beats(Vec<Payload>);

impl App for Beats {
    type Query = ();
    type Answer = usize;
    type Effect = usize;
    /// The time at which the application proposes its next command.
    type Reign = Option<Instant>;
    type Signs = ();
    type Name = ();

    fn empty() -> Self {
        Self::default()
    }

    fn knows(_: &[u8]) -> bool {
        true
    }

    fn apply(&mut self, _: Moment, command: &Payload) -> usize {
        self.0.push(command.clone());
        self.0.len()
    }

    fn effects(&mut self) -> impl Iterator<Item = usize> {
        [self.0.len()].into_iter()
    }

    fn reign(
        &self,
        due: &mut Option<Instant>,
        (): &mut (),
        now: Now,
        _: Hearing,
    ) -> (Vec<Payload>, Option<Instant>) {
        let at = *due.get_or_insert(now.at.after(BEAT));
        if now.at < at {
            return (Vec::new(), Some(at));
        }
        *due = Some(now.at.after(BEAT));
        (vec![b"beat".as_slice().into()], *due)
    }

    fn delays_reads(&self, command: &[u8]) -> bool {
        command == b"beat"
    }

    fn query(&self, (): &()) -> usize {
        self.0.len()
    }

    fn weight(_: &usize) -> usize {
        1
    }

    fn digest(&self) -> Digest {
        Digest::ZERO
    }

    fn begin_changes(&mut self) {}

    fn read_changes(&mut self, _: usize) -> (Vec<Change>, bool) {
        (Vec::new(), true)
    }

    fn open_snapshot(&mut self, _: ConnId) {}

    fn read_snapshot(&mut self, _: ConnId, _: usize) -> (Vec<Item>, bool) {
        (Vec::new(), true)
    }

    fn close_snapshot(&mut self, _: ConnId) {}

    fn load(&mut self, _: &[u8], _: &[u8]) -> Result<(), LoadError> {
        Ok(())
    }

    fn finish_load(&mut self, _: Revision) -> Result<(), LoadError> {
        Ok(())
    }
}

/// The only running node of an ensemble. Its disk completes writes immediately.
struct Alone {
    replica: Replica<Beats>,
    out: Outputs<Beats>,
    now: Now,
}

impl Alone {
    fn start(nodes: u32) -> Self {
        let member = |id| {
            let addr = format!("host{id}:1");
            let member = Member::initial(addr.clone(), addr);
            (NodeId::new(id), member)
        };
        let members: BTreeMap<_, _> = (1..=nodes).map(member).collect();
        let membership = Arc::new(Membership::initial(members));
        let (list, node) = (membership.list_digest(), NodeId::new(1));
        let identity = Identity { list, node, incarnation: Incarnation::new(7) };
        let disk = Recovered::fresh(identity, membership);
        let now = Now::default();
        let (replica, out) =
            Replica::restore(Config::new(node), disk, Beats::empty(), 1, now).unwrap();
        let mut alone = Self { replica, out, now };
        alone.settle();
        alone
    }

    fn give(&mut self, input: Input<()>) {
        self.replica.handle(self.now, input, &mut self.out);
        self.settle();
    }

    fn settle(&mut self) {
        let mut done = VecDeque::new();
        loop {
            for action in std::mem::take(&mut self.out.actions) {
                if let Action::Persist { id, .. } = action {
                    done.push_back(id);
                }
            }
            let Some(id) = done.pop_front() else { return };
            self.replica.handle(self.now, Input::Event(Event::Persisted(id)), &mut self.out);
        }
    }

    /// Advances the clock by `span`, and sends the node a tick at each of its deadlines.
    fn pass(&mut self, span: Micros) {
        let end = self.now.at.after(span);
        while let Some(at) = self.replica.deadline().filter(|at| *at <= end) {
            self.now.at = self.now.at.max(at);
            self.give(Input::Event(Event::Tick));
        }
        self.now.at = end;
    }
}

#[test]
fn the_application_can_propose_commands_while_its_node_leads() {
    let mut alone = Alone::start(1);
    alone.pass(Micros::millis(3_500));
    assert_eq!(alone.replica.app().0.len(), 3);
}

#[test]
fn an_application_whose_node_does_not_lead_is_not_asked() {
    let mut alone = Alone::start(3);
    alone.pass(Micros::millis(3_500));
    assert_eq!(alone.replica.app().0.len(), 0);
}

#[test]
fn a_read_waits_for_a_command_that_the_application_has_proposed() {
    let mut alone = Alone::start(1);
    alone.pass(Micros::millis(900));
    alone.out.news.clear();
    alone.now.at = alone.now.at.after(Micros::millis(200));
    // The disk does not complete the write of the proposed command yet.
    alone.replica.handle(alone.now, Input::Event(Event::Tick), &mut alone.out);
    let request = Request::Read { query: (), level: ReadLevel::Linearizable };
    let deadline = alone.now.at.after(Micros::millis(1_000));
    let read = ClientRequest { ticket: Ticket::new(1), deadline, request };
    alone.replica.handle(alone.now, Input::Requests(vec![read]), &mut alone.out);
    assert_eq!(alone.out.news, []);
    alone.settle();
    let revision = alone.replica.status().revision;
    let done = News::Reply(Ticket::new(1), End::Done { revision, answer: 1 });
    assert_eq!(alone.out.news.last(), Some(&done));
}

#[test]
fn changes_are_reported_before_reads_that_show_them() {
    let mut alone = Alone::start(1);
    alone.out.news.clear();
    let request = |ticket, request| ClientRequest {
        ticket: Ticket::new(ticket),
        deadline: Instant::from_micros(1_000_000),
        request,
    };
    let read = || Request::Read { query: (), level: ReadLevel::Linearizable };
    alone.give(Input::Requests(vec![request(1, Request::Write(b"a".as_slice().into()))]));
    alone.give(Input::Requests(vec![request(2, read())]));
    alone.give(Input::Requests(vec![request(3, Request::Write(b"b".as_slice().into()))]));
    let done = |ticket, revision, answer| {
        News::Reply(Ticket::new(ticket), End::Done { revision: Revision::new(revision), answer })
    };
    let applied = |revision, at| News::Applied(Revision::new(revision), at..at + 1);
    let first = alone.replica.status().revision.get() - 1;
    assert_eq!(
        alone.out.news,
        [
            applied(first, 0),
            done(1, first, 1),
            done(2, first, 1),
            applied(first + 1, 1),
            done(3, first + 1, 2),
        ]
    );
    assert_eq!(alone.out.effects, [1, 2]);
}
