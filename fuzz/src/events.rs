//! Fuzz target for a node whose peers send arbitrary messages. The node must neither panic nor
//! violate its own invariants.
//!
//! The target replaces the runtime. Like the runtime, it opens connections before it uses them, and
//! completes writes in order.

mod messages;

use crate::input::FuzzInput;
use messages::MessageGenerator;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Outputs, Replica, Request};
use zabkeeper_core::types::{
    ConnId, Incarnation, Instant, Micros, NodeId, Now, ReadLevel, RequestId, Revision, Txid,
    WallTime, WriteId,
};
use zabkeeper_core::zab::{
    Action, Config, Event, Identity, JournalState, LogBase, Member, Membership, RecoveredState,
};
use zabkeeper_tree::api::{Command, Path, Query};
use zabkeeper_tree::store::Store;

const MAX_STEPS: usize = 400;

/// Sends events to the first node of an ensemble. The input determines these events.
pub fn node_events(input: &[u8]) {
    reached_transitions(input);
}

/// Like [`node_events`], but returns the names of the node's transitions, such as `Elected`. They
/// show how much of the protocol an input covers.
pub fn reached_transitions(input: &[u8]) -> BTreeSet<String> {
    let mut input = FuzzInput(input);
    let mut driver = NodeDriver::new(&mut input);
    for _ in 0..MAX_STEPS {
        if input.is_empty() || driver.halted {
            break;
        }
        driver.step(&mut input);
    }
    driver.transitions
}

struct NodeDriver {
    replica: Replica<Store>,
    generator: MessageGenerator,
    now_micros: u64,
    /// Open connections, each with the number of messages received on it.
    conns: BTreeMap<ConnId, u8>,
    pending_connects: VecDeque<NodeId>,
    last_conn: u64,
    last_request_id: u64,
    /// Ids of the unanswered requests.
    pending_requests: BTreeSet<RequestId>,
    /// Writes that the disk has not completed.
    pending_writes: VecDeque<WriteId>,
    pending_checkpoints: VecDeque<Txid>,
    /// Reads of the log that the disk has not answered yet.
    pending_log_reads: VecDeque<(ConnId, Txid, Txid)>,
    /// The state that results from all journal records of the node. Applying a record checks that
    /// it is consistent with the earlier records.
    journal: JournalState,
    halted: bool,
    transitions: BTreeSet<String>,
}

impl NodeDriver {
    fn new(input: &mut FuzzInput<'_>) -> Self {
        let member = |id: u32| {
            let member = Member::initial(format!("e{id}"), format!("m{id}"));
            (NodeId::new(id), member)
        };
        let voters = if input.next_bool() { 3 } else { 1 + input.next_below(5) as u32 };
        let members: BTreeMap<NodeId, Member> = (1..=voters).map(member).collect();
        let membership = Arc::new(Membership::initial(members));
        let node = NodeId::new(1);
        let identity =
            Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(1) };
        let mut config = Config::new(node);
        if input.next_bool() {
            // Small limits make rare situations frequent.
            config.limits.retain_bytes = 300;
            config.limits.checkpoint_bytes = Some(300);
            config.limits.window_bytes = 300;
            config.limits.message_bytes = 120;
            config.limits.pending_requests = 4;
            config.limits.counter_max = 6;
        }
        let fresh = RecoveredState::fresh(identity, membership.clone());
        let base = LogBase { at: Default::default(), membership: membership.clone() };
        let now = Now { at: Instant::from_micros(1), wall: WallTime::from_millis(1) };
        let restored = Replica::restore(config, fresh, Store::default(), 7, now);
        let (replica, out) = restored.expect("a fresh disk is in order");
        let mut driver = Self {
            replica,
            generator: MessageGenerator::new(membership),
            now_micros: 1,
            conns: BTreeMap::new(),
            pending_connects: VecDeque::new(),
            last_conn: 0,
            last_request_id: 0,
            pending_requests: BTreeSet::new(),
            pending_writes: VecDeque::new(),
            pending_checkpoints: VecDeque::new(),
            pending_log_reads: VecDeque::new(),
            journal: JournalState::new(base),
            halted: false,
            transitions: BTreeSet::new(),
        };
        driver.process_outputs(out);
        driver
    }

    fn step(&mut self, input: &mut FuzzInput<'_>) {
        match input.next_below(20) {
            0 => self.now_micros += input.next_number().min(10_000_000),
            1 => self.tick(),
            2 | 3 => self.complete_random_writes(input),
            4 if !self.pending_log_reads.is_empty() => self.complete_log_read(),
            4 => {
                if let Some(at) = self.pending_checkpoints.pop_front() {
                    self.handle_event(Event::Checkpointed(at));
                }
            }
            5 => self.accept_conn(),
            6 => self.finish_connect(input),
            7 => {
                if let Some(conn) = self.pick_conn(input) {
                    self.conns.remove(&conn);
                    self.handle_event(Event::Closed(conn));
                }
            }
            8 => {
                let vote = self.generator.random_vote(input, self.replica.node());
                self.handle_event(Event::Notified(vote));
            }
            9 if input.next_byte() == 0 => {
                let event = match input.next_bool() {
                    true => Event::Redirected(self.generator.random_membership(input)),
                    false => Event::Denied(NodeId::new(1 + input.next_below(4) as u32)),
                };
                self.handle_event(event);
            }
            9 => self.send_agreeing_votes(input),
            10 => self.submit_requests(input),
            11 if input.next_byte() == 77 => {
                self.handle_event(Event::StorageFailed);
                assert!(self.halted, "a failed disk ends the node");
            }
            11 => {
                let request_ids =
                    self.pending_requests.iter().copied().take(1 + input.next_below(3)).collect();
                self.pending_requests =
                    self.pending_requests.difference(&request_ids).copied().collect();
                self.handle_event(Event::Forget(request_ids.into_iter().collect()));
            }
            _ => self.receive(input),
        }
    }

    fn receive(&mut self, input: &mut FuzzInput<'_>) {
        let Some(conn) = self.pick_conn(input) else { return };
        // Real peers usually wait until the node has completed its writes. So in three of four
        // cases, all writes are completed before the next message arrives.
        if input.next_below(4) > 0 {
            self.complete_writes_up_to(self.pending_writes.len());
        }
        let Some(received_count) = self.conns.get_mut(&conn) else { return };
        let prior_count = *received_count;
        *received_count = received_count.saturating_add(1);
        let msg = self.generator.likely_message(input, self.replica.node(), prior_count);
        self.handle_event(Event::Received { conn, msg });
    }

    /// Advances the time to the node's next deadline, but by at most one hour.
    fn tick(&mut self) {
        if let Some(at) = self.replica.deadline() {
            self.now_micros =
                self.now_micros.max(at.as_micros().min(self.now_micros + 3_600_000_000));
        }
        self.handle_event(Event::Tick);
    }

    /// Sends the votes of two peers that agree on a leader, as in an election without faults.
    fn send_agreeing_votes(&mut self, input: &mut FuzzInput<'_>) {
        let leader = NodeId::new([1, 1, 2, 3][input.next_below(4)]);
        for from in [2, 3] {
            let vote = self.generator.agreeing_vote(NodeId::new(from), leader, self.replica.node());
            self.handle_event(Event::Notified(vote));
        }
        self.tick();
    }

    /// Answers a read of the log. The answer is empty if the journal has discarded the start of the
    /// requested range.
    fn complete_log_read(&mut self) {
        let Some((conn, after, upto)) = self.pending_log_reads.pop_front() else { return };
        let from = self.journal.log.floor(after);
        let entries = match from {
            Some(from) => self.journal.log.copy_batch(from.txid, upto, 100),
            None => Vec::new(),
        };
        self.handle_event(Event::LogRead { conn, from, entries });
    }

    fn complete_random_writes(&mut self, input: &mut FuzzInput<'_>) {
        self.complete_writes_up_to(1 + input.next_below(4));
    }

    /// Completes up to `count` writes.
    fn complete_writes_up_to(&mut self, count: usize) {
        let count = count.min(self.pending_writes.len());
        let done = self.pending_writes.drain(..count).next_back();
        if let Some(last) = done {
            self.handle_event(Event::Persisted(last));
        }
    }

    fn accept_conn(&mut self) {
        let conn = self.new_conn();
        self.handle_event(Event::Accepted(conn));
    }

    fn finish_connect(&mut self, input: &mut FuzzInput<'_>) {
        let Some(to) = self.pending_connects.pop_front() else { return };
        if input.next_below(8) == 7 {
            let refused = input.next_bool();
            return self.handle_event(match refused {
                true => Event::ConnectRefused(to),
                false => Event::ConnectFailed(to),
            });
        }
        let conn = self.new_conn();
        self.handle_event(Event::Connected { conn, to });
    }

    fn submit_requests(&mut self, input: &mut FuzzInput<'_>) {
        let deadline = Instant::from_micros(self.now_micros)
            .after(Micros::new(input.next_number().saturating_mul(1000)));
        let count = 1 + input.next_below(3);
        let requests = (0..count).map(|_| {
            self.last_request_id += 1;
            let request_id = RequestId::new(self.last_request_id);
            self.pending_requests.insert(request_id);
            let path = Path::parse("k").expect("a path");
            let request = match input.next_below(4) {
                0 => Request::Read { query: Query::Get { path }, level: ReadLevel::Linearizable },
                1 => {
                    let min_revision = Revision::new(input.next_number());
                    Request::Read {
                        query: Query::Get { path },
                        level: ReadLevel::Local(min_revision),
                    }
                }
                2 => Request::Write(input.next_bytes().into()),
                _ => {
                    Request::Write(Command::Set { path, value: input.next_bytes().into() }.encode())
                }
            };
            ClientRequest { ticket: request_id, deadline, request }
        });
        let requests = requests.collect();
        self.handle_input(zabkeeper_core::replica::Input::Requests(requests));
    }

    fn new_conn(&mut self) -> ConnId {
        self.last_conn += 1;
        let conn = ConnId::new(self.last_conn);
        self.conns.insert(conn, 0);
        conn
    }

    /// Returns an open connection, usually one of the newest.
    fn pick_conn(&self, input: &mut FuzzInput<'_>) -> Option<ConnId> {
        let age = match input.next_byte() {
            250.. => input.next_below(256),
            small => usize::from(small % 2),
        };
        self.conns.keys().rev().nth(age).or(self.conns.keys().next_back()).copied()
    }

    fn handle_event(&mut self, event: Event) {
        self.handle_input(zabkeeper_core::replica::Input::Event(event));
    }

    fn handle_input(&mut self, input: zabkeeper_core::replica::Input<Query>) {
        self.now_micros += 1;
        let wall = WallTime::from_millis(self.now_micros / 1000);
        let now = Now { at: Instant::from_micros(self.now_micros), wall };
        let mut out = Outputs::default();
        self.replica.handle(now, input, &mut out);
        self.process_outputs(out);
        self.replica.check_invariants();
    }

    fn process_outputs(&mut self, out: Outputs<Store>) {
        for action in out.actions {
            assert!(!self.halted || matches!(action, Action::Note(_)), "{action:?} after the halt");
            match action {
                Action::Connect(to) => self.pending_connects.push_back(to),
                Action::Close { conn, .. } => {
                    assert!(
                        self.conns.remove(&conn).is_some(),
                        "{conn} is closed and was not open"
                    );
                }
                Action::Persist { id, record } => {
                    self.journal.apply(&record).expect("records follow each other");
                    self.pending_writes.push_back(id);
                }
                Action::ReadLog { conn, after, upto, .. } => {
                    self.pending_log_reads.push_back((conn, after, upto));
                }
                Action::Checkpoint(checkpoint) => {
                    self.pending_checkpoints.push_back(checkpoint.at.txid)
                }
                Action::Note(note) => {
                    let name = format!("{note:?}");
                    let end = name.find(|c: char| !c.is_alphanumeric()).unwrap_or(name.len());
                    self.transitions.insert(name[..end].to_owned());
                }
                Action::Halt(_) => {
                    self.halted = true;
                    self.transitions.insert("Halt".to_owned());
                }
                Action::Notify { to, vote } => self.generator.record_challenge(to, vote.stamp),
                Action::Send { to, .. } => assert!(!to.is_empty(), "a message to nobody"),
                _ => {}
            }
        }
        for (request_id, _) in out.news.into_iter().filter_map(ClientOutput::into_reply) {
            assert!(
                self.pending_requests.remove(&request_id),
                "{request_id} was answered and nobody waited"
            );
        }
    }
}
