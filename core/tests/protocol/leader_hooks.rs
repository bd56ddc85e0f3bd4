//! Tests two guarantees that the core gives to applications: an application can propose commands
//! while its node leads, and the core reports a change before it answers any read that shows this
//! change.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Input, LoadError, Request};
use zabkeeper_core::types::{
    ConnId, Digest, EntryMeta, Incarnation, Instant, Micros, NodeId, Now, Payload, ReadLevel,
    ReplicaResult, RequestId, Revision,
};
use zabkeeper_core::zab::{
    Identity, ItemChange, KeepaliveGrace, Member, Membership, RecoveredState, SnapshotItem,
};
use zabkeeper_core::{Action, Config, Event, Outputs, Replica};

/// Interval at which the application proposes commands while its node leads.
const PROPOSAL_INTERVAL: Micros = Micros::millis(1_000);

/// An application whose state is the list of all executed commands.
#[derive(Clone, Debug, Default, PartialEq)]
struct HeartbeatApp(Vec<Payload>);

impl Application for HeartbeatApp {
    type Query = ();
    type Response = usize;
    type Effect = usize;
    /// The time at which the application proposes its next command.
    type LeaderState = Option<Instant>;
    type Keepalives = ();
    type CommandId = ();

    fn empty() -> Self {
        Self::default()
    }

    fn supports(_: &[u8]) -> bool {
        true
    }

    fn apply(&mut self, _: EntryMeta, command: &Payload) -> usize {
        self.0.push(command.clone());
        self.0.len()
    }

    fn drain_effects(&mut self) -> impl Iterator<Item = usize> {
        [self.0.len()].into_iter()
    }

    fn on_leader_step(
        &self,
        next_proposal_at: &mut Option<Instant>,
        (): &mut (),
        now: Now,
        _: KeepaliveGrace,
    ) -> (Vec<Payload>, Option<Instant>) {
        let at = *next_proposal_at.get_or_insert(now.at.after(PROPOSAL_INTERVAL));
        if now.at < at {
            return (Vec::new(), Some(at));
        }
        *next_proposal_at = Some(now.at.after(PROPOSAL_INTERVAL));
        (vec![b"beat".as_slice().into()], *next_proposal_at)
    }

    fn delays_reads(&self, command: &[u8]) -> bool {
        command == b"beat"
    }

    fn query(&self, (): &()) -> usize {
        self.0.len()
    }

    fn response_cost(_: &usize) -> usize {
        1
    }

    fn digest(&self) -> Digest {
        Digest::ZERO
    }

    fn begin_checkpoint(&mut self) {}

    fn read_checkpoint(&mut self, _: usize) -> (Vec<ItemChange>, bool) {
        (Vec::new(), true)
    }

    fn open_snapshot(&mut self, _: ConnId) {}

    fn read_snapshot(&mut self, _: ConnId, _: usize) -> (Vec<SnapshotItem>, bool) {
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
struct SingleNode {
    replica: Replica<HeartbeatApp>,
    out: Outputs<HeartbeatApp>,
    now: Now,
}

impl SingleNode {
    fn start(nodes: u32) -> Self {
        let member = |id| {
            let addr = format!("host{id}:1");
            let member = Member::initial(addr.clone(), addr);
            (NodeId::new(id), member)
        };
        let members: BTreeMap<_, _> = (1..=nodes).map(member).collect();
        let membership = Arc::new(Membership::initial(members));
        let list_digest = membership.list_digest();
        let node = NodeId::new(1);
        let identity = Identity { list: list_digest, node, incarnation: Incarnation::new(7) };
        let disk = RecoveredState::fresh(identity, membership);
        let now = Now::default();
        let (replica, out) =
            Replica::restore(Config::new(node), disk, HeartbeatApp::empty(), 1, now).unwrap();
        let mut harness = Self { replica, out, now };
        harness.complete_writes();
        harness
    }

    fn handle_input(&mut self, input: Input<()>) {
        self.replica.handle(self.now, input, &mut self.out);
        self.complete_writes();
    }

    fn complete_writes(&mut self) {
        let mut pending_writes = VecDeque::new();
        loop {
            for action in std::mem::take(&mut self.out.actions) {
                if let Action::Persist { id, .. } = action {
                    pending_writes.push_back(id);
                }
            }
            let Some(id) = pending_writes.pop_front() else { return };
            self.replica.handle(self.now, Input::Event(Event::Persisted(id)), &mut self.out);
        }
    }

    /// Advances the clock by `duration`, and sends the node a tick at each of its deadlines.
    fn advance(&mut self, duration: Micros) {
        let end = self.now.at.after(duration);
        while let Some(at) = self.replica.deadline().filter(|at| *at <= end) {
            self.now.at = self.now.at.max(at);
            self.handle_input(Input::Event(Event::Tick));
        }
        self.now.at = end;
    }
}

#[test]
fn the_application_can_propose_commands_while_its_node_leads() {
    let mut node = SingleNode::start(1);
    node.advance(Micros::millis(3_500));
    assert_eq!(node.replica.app().0.len(), 3);
}

#[test]
fn leader_hook_does_not_run_on_a_non_leader() {
    let mut node = SingleNode::start(3);
    node.advance(Micros::millis(3_500));
    assert_eq!(node.replica.app().0.len(), 0);
}

#[test]
fn a_read_waits_for_a_command_that_the_application_has_proposed() {
    let mut node = SingleNode::start(1);
    node.advance(Micros::millis(900));
    node.out.news.clear();
    node.now.at = node.now.at.after(Micros::millis(200));
    // The disk does not complete the write of the proposed command yet.
    node.replica.handle(node.now, Input::Event(Event::Tick), &mut node.out);
    let request = Request::Read { query: (), level: ReadLevel::Linearizable };
    let deadline = node.now.at.after(Micros::millis(1_000));
    let read = ClientRequest { ticket: RequestId::new(1), deadline, request };
    node.replica.handle(node.now, Input::Requests(vec![read]), &mut node.out);
    assert_eq!(node.out.news, []);
    node.complete_writes();
    let revision = node.replica.status().revision;
    let done = ClientOutput::Reply(RequestId::new(1), ReplicaResult::Done { revision, answer: 1 });
    assert_eq!(node.out.news.last(), Some(&done));
}

#[test]
fn changes_are_reported_before_reads_that_show_them() {
    let mut node = SingleNode::start(1);
    node.out.news.clear();
    let request = |request_id, request| ClientRequest {
        ticket: RequestId::new(request_id),
        deadline: Instant::from_micros(1_000_000),
        request,
    };
    let read = || Request::Read { query: (), level: ReadLevel::Linearizable };
    node.handle_input(Input::Requests(vec![request(1, Request::Write(b"a".as_slice().into()))]));
    node.handle_input(Input::Requests(vec![request(2, read())]));
    node.handle_input(Input::Requests(vec![request(3, Request::Write(b"b".as_slice().into()))]));
    let done = |request_id, revision, answer| {
        ClientOutput::Reply(
            RequestId::new(request_id),
            ReplicaResult::Done { revision: Revision::new(revision), answer },
        )
    };
    let applied = |revision, at| ClientOutput::Applied(Revision::new(revision), at..at + 1);
    let first = node.replica.status().revision.get() - 1;
    assert_eq!(
        node.out.news,
        [
            applied(first, 0),
            done(1, first, 1),
            done(2, first, 1),
            applied(first + 1, 1),
            done(3, first + 1, 2),
        ]
    );
    assert_eq!(node.out.effects, [1, 2]);
}
