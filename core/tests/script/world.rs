//! Environment for scripts: real replicas, with a network, disks and a clock that the script
//! controls. Messages arrive in the order in which they were sent, and disks complete writes
//! immediately unless the script delays the writes.

use crate::app::{LinesApp, LinesResponse};
use crate::archive::LogArchive;
use crate::format;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application as _;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Input, Outputs, Replica, Request};
use zabkeeper_core::types::{
    BootToken, ConnId, Incarnation, Instant, Micros, NodeId, Now, ReadLevel, ReplicaResult,
    RequestId, Revision, Txid, WallTime, WriteId,
};
use zabkeeper_core::zab::{
    Action, Config, Entry, EntryBody, Event, Identity, ItemChange, JournalState, LogBase, Member,
    Membership, Message, Position, Record, Rejection, RoleStatus, SnapshotItem, Vote,
};

#[derive(Default)]
pub(crate) struct ScriptEnv {
    nodes: BTreeMap<NodeId, Machine>,
    disk_backups: BTreeMap<NodeId, (JournalState, (Position, Vec<SnapshotItem>))>,
    membership: Option<Arc<Membership>>,
    config_overrides: Vec<(String, u64)>,
    now_micros: u64,
    conns: BTreeMap<ConnId, (NodeId, NodeId)>,
    next_conn: u64,
    next_request_id: u64,
    boot_count: u64,
    partitioned_nodes: BTreeSet<NodeId>,
    paused_nodes: BTreeSet<NodeId>,
    deferred_packets: Vec<Packet>,
    packet_queue: VecDeque<Packet>,
    is_tracing: bool,
    output: String,
}

enum Packet {
    Vote(NodeId, Vote),
    Message(ConnId, NodeId, Message),
    Connected(ConnId, NodeId, NodeId),
    ConnectFailed(NodeId, NodeId),
    Denied(NodeId, NodeId),
    Closed(ConnId, NodeId),
}

impl Packet {
    fn recipient(&self) -> NodeId {
        match self {
            Self::Vote(to, _) | Self::Message(_, to, _) | Self::Closed(_, to) => *to,
            Self::Connected(_, _, to) | Self::ConnectFailed(to, _) | Self::Denied(to, _) => *to,
        }
    }
}

struct Machine {
    replica: Option<Replica<LinesApp>>,
    identity: Identity,
    disk: JournalState,
    archive: LogArchive,
    pending_writes: VecDeque<(WriteId, Record)>,
    defer_writes: bool,
    /// Checkpoints that have started but cannot complete until the script releases the state store.
    deferred_checkpoints: Vec<Txid>,
    /// The received snapshot that cannot become durable until the script releases the state store.
    deferred_seal: Option<u64>,
    defer_state_store: bool,
    checkpoint: (Position, Vec<SnapshotItem>),
    staged_items: Vec<SnapshotItem>,
    staged_parts: u64,
    checkpoint_changes: Vec<ItemChange>,
}

impl Machine {
    /// Makes a record durable.
    fn apply_record(&mut self, record: Record) {
        self.disk.apply(&record).expect("the core issues records that follow");
        self.archive.apply(&record);
        if let Record::Install { base, .. } = record {
            self.checkpoint = (base.at, std::mem::take(&mut self.staged_items));
        }
    }
}

impl ScriptEnv {
    /// Runs a command, and returns its output.
    pub(crate) fn run_command(&mut self, line: &str) -> String {
        self.output.clear();
        let mut words = line.split_whitespace();
        let command = words.next().unwrap_or_default();
        let args: Vec<&str> = words.collect();
        match command {
            "cluster" => self.create_cluster(&args),
            "trace" => self.is_tracing = args == ["on"],
            "start" => parse_nodes(&args).for_each(|node| self.start(node)),
            "crash" => parse_nodes(&args).for_each(|node| self.crash(node)),
            "copy" => parse_nodes(&args).for_each(|node| self.back_up_disk(node)),
            "put_back" => parse_nodes(&args).for_each(|node| self.restore_disk(node)),
            "wipe" => parse_nodes(&args).for_each(|node| self.wipe(node)),
            "cut" => parse_nodes(&args).for_each(|node| self.partition(node)),
            "heal" => parse_nodes(&args).for_each(|node| {
                self.partitioned_nodes.remove(&node);
            }),
            "pause" => self.paused_nodes.extend(parse_nodes(&args)),
            "resume" => {
                parse_nodes(&args).for_each(|node| {
                    self.paused_nodes.remove(&node);
                });
                self.packet_queue.extend(std::mem::take(&mut self.deferred_packets));
            }
            "forget" => self.corrupt_last_entry(parse_node(args[0]), None),
            "forge" => self.corrupt_last_entry(parse_node(args[0]), Some(args[1])),
            "hold" => parse_nodes(&args).for_each(|node| self.machine(node).defer_writes = true),
            "release" => parse_nodes(&args).for_each(|node| self.resume_writes(node)),
            "complete" => self.complete_oldest_write(parse_node(args[0])),
            "hold-state" => {
                parse_nodes(&args).for_each(|node| self.machine(node).defer_state_store = true)
            }
            "release-state" => parse_nodes(&args).for_each(|node| self.resume_state_store(node)),
            "progress" => {
                let bytes = args[1].parse().expect("a number of bytes");
                self.handle_event(parse_node(args[0]), Event::StateProgress(bytes));
            }
            "space" => {
                let is_low = match args[1] {
                    "short" => true,
                    "enough" => false,
                    other => panic!("the disk is short of space or has enough, not {other}"),
                };
                self.handle_event(parse_node(args[0]), Event::SpaceShort(is_low));
            }
            "settle" => self.deliver_all(),
            "until" => self.deliver_until(parse_node(args[0]), args[1]),
            "advance" => self.advance(&args),
            "write" => self.write(parse_node(args[0]), &args[1..].join(" ")),
            "read" => self.read(parse_node(args[0]), ReadLevel::Linearizable),
            "peek" => self.read(parse_node(args[0]), ReadLevel::Local(Revision::ZERO)),
            "fail" => {
                parse_nodes(&args).for_each(|node| self.handle_event(node, Event::StorageFailed))
            }
            "state" => self.print_state(&args),
            "log" => parse_nodes(&args).for_each(|node| self.print_log(node)),
            other => panic!("unknown command {other:?} in {line:?}"),
        }
        std::mem::take(&mut self.output)
    }

    fn create_cluster(&mut self, args: &[&str]) {
        let mut count = 3;
        for arg in args {
            let (name, value) = arg.split_once('=').expect("name=value");
            let value: u64 = value.parse().expect("a number");
            match name {
                "of" => count = value,
                _ => self.config_overrides.push((name.to_owned(), value)),
            }
        }
        let member = |id: u64| {
            let addr = format!("n{id}");
            let member = Member::initial(addr.clone(), addr);
            (NodeId::new(id as u32), member)
        };
        let members = (1..=count).map(member).collect();
        let membership = Arc::new(Membership::initial(members));
        self.membership = Some(membership.clone());
        for id in membership.voters() {
            let machine = self.blank_machine(id, u64::from(id.get()));
            self.nodes.insert(id, machine);
        }
    }

    fn blank_machine(&self, node: NodeId, incarnation: u64) -> Machine {
        let membership = self.membership.clone().expect("cluster comes first");
        let list = membership.list_digest();
        Machine {
            replica: None,
            identity: Identity { list, node, incarnation: Incarnation::new(incarnation) },
            disk: JournalState::new(LogBase { at: Position::ZERO, membership }),
            archive: LogArchive::new(Position::ZERO),
            pending_writes: VecDeque::new(),
            defer_writes: false,
            deferred_checkpoints: Vec::new(),
            deferred_seal: None,
            defer_state_store: false,
            checkpoint: (Position::ZERO, Vec::new()),
            staged_items: Vec::new(),
            staged_parts: 0,
            checkpoint_changes: Vec::new(),
        }
    }

    fn start(&mut self, node: NodeId) {
        self.boot_count += 1;
        let seed = self.boot_count;
        let now = self.clock();
        let mut config = Config::new(node);
        for (name, value) in &self.config_overrides {
            match name.as_str() {
                "retain_bytes" => config.limits.retain_bytes = *value as usize,
                "retain" => config.limits.retain_entries = *value as usize,
                "checkpoint" => config.limits.checkpoint_entries = *value as usize,
                "checkpoint_bytes" => config.limits.checkpoint_bytes = Some(*value as usize),
                "journal_bytes" => config.limits.journal_bytes = *value as usize,
                "counter_max" => config.limits.counter_max = *value,
                "pending" => config.limits.pending_requests = *value as usize,
                "message" => config.limits.message_bytes = *value as usize,
                "window" => config.limits.window_bytes = *value as usize,
                other => panic!("unknown option {other:?}"),
            }
        }
        let machine = self.machine(node);
        let (applied, items) = machine.checkpoint.clone();
        let mut app = LinesApp::empty();
        for item in items {
            app.load(&item.key, &item.value).expect("stored items load");
        }
        let boot_record = machine.disk.boot_record(node, BootToken::new(seed));
        machine.disk.apply(&boot_record).expect("a boot record always applies");
        let disk = machine.disk.clone().into_recovered(machine.identity, applied);
        let (mut replica, out) =
            Replica::restore(config, disk, app, seed, now).expect("a clean disk restores");
        replica.share_step_limits();
        machine.replica = Some(replica);
        self.process_outputs(node, out);
    }

    fn crash(&mut self, node: NodeId) {
        let machine = self.machine(node);
        machine.replica = None;
        machine.pending_writes.clear();
        machine.defer_writes = false;
        machine.defer_state_store = false;
        machine.deferred_checkpoints.clear();
        machine.deferred_seal = None;
        machine.staged_items.clear();
        machine.checkpoint_changes.clear();
        self.break_conns(node);
    }

    fn wipe(&mut self, node: NodeId) {
        self.crash(node);
        let machine = self.blank_machine(node, 1000 + u64::from(node.get()));
        self.nodes.insert(node, machine);
    }

    /// Saves a copy of a stopped node's directory.
    fn back_up_disk(&mut self, node: NodeId) {
        let machine = self.machine(node);
        assert!(machine.replica.is_none(), "a directory is copied while its node is down");
        let copy = (machine.disk.clone(), machine.checkpoint.clone());
        self.disk_backups.insert(node, copy);
    }

    /// Replaces the directory of a stopped node with its saved copy.
    fn restore_disk(&mut self, node: NodeId) {
        let (disk, state) = self.disk_backups[&node].clone();
        let machine = self.machine(node);
        assert!(machine.replica.is_none(), "a directory is replaced while its node is down");
        machine.disk = disk;
        machine.checkpoint = state;
    }

    /// Damages the disk of a stopped node: deletes the last entry, or replaces it with an entry
    /// with the same txid but a different text.
    fn corrupt_last_entry(&mut self, node: NodeId, text: Option<&str>) {
        let disk = &mut self.machine(node).disk;
        let last = disk.log.iter().next_back().expect("there is an entry").clone();
        let before = disk.log.iter().rev().nth(1).map_or(disk.log.base().at, Entry::position);
        disk.log.truncate(before);
        if let Some(text) = text {
            let body = EntryBody::Command(text.as_bytes().into());
            let forged = Entry::new(before, last.txid, last.time, last.origin, body);
            disk.log.append(forged).expect("it follows");
        }
    }

    fn partition(&mut self, node: NodeId) {
        self.partitioned_nodes.insert(node);
        self.break_conns(node);
    }

    /// Breaks the connections of a node, and notifies both ends.
    fn break_conns(&mut self, node: NodeId) {
        let broken = self.conns.iter().filter(|(_, (a, b))| *a == node || *b == node);
        let broken: Vec<_> = broken.map(|(conn, ends)| (*conn, *ends)).collect();
        for (conn, (a, b)) in broken {
            self.conns.remove(&conn);
            self.packet_queue.push_back(Packet::Closed(conn, a));
            self.packet_queue.push_back(Packet::Closed(conn, b));
        }
    }

    fn resume_writes(&mut self, node: NodeId) {
        self.machine(node).defer_writes = false;
        self.flush(node);
    }

    /// Completes the oldest of the writes that the script delays on this node's disk.
    fn complete_oldest_write(&mut self, node: NodeId) {
        let machine = self.machine(node);
        let (id, record) = machine.pending_writes.pop_front().expect("something is being written");
        machine.apply_record(record);
        self.handle_event(node, Event::Persisted(id));
    }

    fn resume_state_store(&mut self, node: NodeId) {
        self.machine(node).defer_state_store = false;
        for upto in std::mem::take(&mut self.machine(node).deferred_checkpoints) {
            self.handle_event(node, Event::Checkpointed(upto));
        }
        if let Some(stage) = self.machine(node).deferred_seal.take() {
            self.handle_event(node, Event::Sealed(stage));
        }
    }

    fn flush(&mut self, node: NodeId) {
        let machine = self.machine(node);
        if machine.defer_writes {
            return;
        }
        let Some((upto, _)) = machine.pending_writes.back() else {
            return;
        };
        let upto = *upto;
        for (_, record) in std::mem::take(&mut machine.pending_writes) {
            machine.apply_record(record);
        }
        self.handle_event(node, Event::Persisted(upto));
    }

    /// Delivers all packets, including those that are sent in response.
    fn deliver_all(&mut self) {
        for _ in 0..100_000 {
            let is_applying = |machine: &Machine| {
                machine.replica.as_ref().is_some_and(|replica| replica.is_applying())
            };
            if let Some(packet) = self.packet_queue.pop_front() {
                self.deliver(packet);
            } else if let Some(node) = self.nodes.iter().find(|(_, it)| is_applying(it)) {
                self.handle_event(*node.0, Event::Tick);
            } else {
                return;
            }
        }
        panic!("the cluster does not settle");
    }

    /// Delivers packets until the next packet is a message to `node` whose text begins with `name`.
    fn deliver_until(&mut self, node: NodeId, name: &str) {
        for _ in 0..100_000 {
            let is_target = |packet: &Packet| match packet {
                Packet::Message(_, to, msg) => {
                    *to == node && format::format_message(msg).starts_with(name)
                }
                _ => false,
            };
            match self.packet_queue.pop_front() {
                Some(packet) if is_target(&packet) => return self.packet_queue.push_front(packet),
                Some(packet) => self.deliver(packet),
                None => assert!(self.tick(u64::MAX), "nothing will ever happen"),
            }
        }
        panic!("{node} never gets {name}");
    }

    fn deliver(&mut self, packet: Packet) {
        if self.paused_nodes.contains(&packet.recipient()) {
            self.deferred_packets.push(packet);
            return;
        }
        match packet {
            Packet::Vote(to, vote) => {
                if self.can_reach(vote.from, to) {
                    self.handle_event(to, Event::Notified(vote));
                }
            }
            Packet::Message(conn, to, msg) => {
                if self.conns.contains_key(&conn) {
                    self.handle_event(to, Event::Received { conn, msg });
                }
            }
            Packet::Connected(conn, from, to) => {
                if self.conns.contains_key(&conn) {
                    self.handle_event(to, Event::Accepted(conn));
                    self.handle_event(from, Event::Connected { conn, to });
                }
            }
            Packet::ConnectFailed(from, to) => {
                let is_down = self.machine(to).replica.is_none();
                let failed =
                    if is_down { Event::ConnectRefused(to) } else { Event::ConnectFailed(to) };
                self.handle_event(from, failed);
            }
            Packet::Denied(to, by) => self.handle_event(to, Event::Denied(by)),
            Packet::Closed(conn, to) => self.handle_event(to, Event::Closed(conn)),
        }
    }

    fn advance(&mut self, args: &[&str]) {
        let millis: u64 =
            args[0].strip_suffix("ms").and_then(|n| n.parse().ok()).expect("advance 250ms");
        let until = self.now_micros + Micros::millis(millis).get();
        self.deliver_all();
        while self.tick(until) {
            self.deliver_all();
        }
        self.now_micros = until;
    }

    /// Advances the clock to the earliest deadline of any running node, and sends a tick to all
    /// running nodes. Returns false if there is no deadline up to `until`.
    fn tick(&mut self, until: u64) -> bool {
        let awake = self.nodes.iter().filter(|(id, _)| !self.paused_nodes.contains(id));
        let next_deadline =
            awake.filter_map(|(_, machine)| machine.replica.as_ref()?.deadline()).min();
        let Some(at) = next_deadline.map(Instant::as_micros).filter(|at| *at <= until) else {
            return false;
        };
        self.now_micros = self.now_micros.max(at);
        let ids = self.nodes.keys().copied().filter(|id| !self.paused_nodes.contains(id));
        for id in ids.collect::<Vec<_>>() {
            self.handle_event(id, Event::Tick);
        }
        true
    }

    fn write(&mut self, node: NodeId, text: &str) {
        self.request(node, Request::Write(text.as_bytes().into()));
    }

    fn read(&mut self, node: NodeId, level: ReadLevel) {
        self.request(node, Request::Read { query: (), level });
    }

    fn request(&mut self, node: NodeId, request: Request<()>) {
        self.next_request_id += 1;
        let request_id = RequestId::new(self.next_request_id);
        let deadline = Instant::from_micros(self.now_micros).after(Micros::millis(5000));
        let now = self.clock();
        let Some(replica) = self.machine(node).replica.as_mut() else {
            return;
        };
        let mut out = Outputs::new();
        let request = ClientRequest { ticket: request_id, deadline, request };
        replica.handle(now, Input::Requests(vec![request]), &mut out);
        replica.check_invariants();
        self.process_outputs(node, out);
    }

    fn handle_event(&mut self, node: NodeId, event: Event) {
        if self.is_tracing {
            match &event {
                Event::Received { msg, .. } => {
                    let _ = writeln!(self.output, "{node} <- {}", format::format_message(msg));
                }
                Event::Notified(vote) => {
                    let _ = writeln!(
                        self.output,
                        "{node} <- {} {}",
                        vote.from,
                        format::format_vote(vote)
                    );
                }
                Event::Persisted(upto) => {
                    let _ = writeln!(self.output, "{node} persisted {upto}");
                }
                _ => {}
            }
        }
        let now = self.clock();
        let Some(replica) = self.machine(node).replica.as_mut() else {
            return;
        };
        let mut out = Outputs::new();
        replica.handle(now, Input::Event(event), &mut out);
        replica.check_invariants();
        self.process_outputs(node, out);
    }

    fn process_outputs(&mut self, node: NodeId, out: Outputs<LinesApp>) {
        for action in out.actions {
            self.execute_action(node, action);
        }
        for (request_id, reply) in out.news.into_iter().filter_map(ClientOutput::into_reply) {
            let text = match reply {
                ReplicaResult::Done { revision, answer: LinesResponse::Applied(text) } => {
                    format!("done at {revision}: {text}")
                }
                ReplicaResult::Done { revision, answer: LinesResponse::Read(text) } => {
                    format!("at {revision}: [{text}]")
                }
                ReplicaResult::Refused(reason) => format!("refused: {reason:?}"),
                ReplicaResult::Invalid(reason) => format!("invalid: {reason}"),
                ReplicaResult::Unknown => "unknown".to_owned(),
            };
            let _ = writeln!(self.output, "{node} answers {request_id}: {text}");
        }
        self.flush(node);
    }

    fn execute_action(&mut self, node: NodeId, action: Action) {
        match action {
            Action::Notify { to, vote } => self.packet_queue.push_back(Packet::Vote(to, vote)),
            // The scripts never change the members, so invitations tell no node anything new.
            Action::NotifyRejected { why: Rejection::Redirect { .. }, .. } => {}
            Action::NotifyRejected { to, why: reason } => {
                let _ = writeln!(self.output, "{node} rejects {to}: {reason:?}");
                self.packet_queue.push_back(Packet::Denied(to, node));
            }
            Action::Connect(to) => {
                let is_up = self.nodes.get(&to).is_some_and(|machine| machine.replica.is_some());
                if !is_up || !self.can_reach(node, to) {
                    self.packet_queue.push_back(Packet::ConnectFailed(node, to));
                    return;
                }
                self.next_conn += 1;
                let conn = ConnId::new(self.next_conn);
                self.conns.insert(conn, (node, to));
                self.packet_queue.push_back(Packet::Connected(conn, node, to));
            }
            Action::Send { to, msg } => {
                for conn in to {
                    if let Some((a, b)) = self.conns.get(&conn) {
                        let other = if *a == node { *b } else { *a };
                        self.packet_queue.push_back(Packet::Message(conn, other, msg.clone()));
                    }
                }
            }
            Action::Close { conn, why: reason } => {
                // Queue the close event behind earlier messages, so that the other node still
                // receives them.
                if let Some((a, b)) = self.conns.get(&conn).copied() {
                    let other = if a == node { b } else { a };
                    self.packet_queue.push_back(Packet::Closed(conn, other));
                    if self.is_tracing {
                        let _ = writeln!(self.output, "{node} closes to {other}: {reason:?}");
                    }
                }
            }
            Action::Persist { id, record } => {
                if self.is_tracing {
                    let text = format::format_record(&record);
                    let _ = writeln!(self.output, "{node} persist {id} {text}");
                }
                self.machine(node).pending_writes.push_back((id, record));
            }
            Action::Speak { .. } => {}
            Action::KeepLog(retention) => self.machine(node).archive.set_retention(retention),
            Action::ReadLog { conn, after, upto, max_bytes } => {
                let archive = &self.machine(node).archive;
                let (from, entries) = archive.read(after, upto, max_bytes);
                self.handle_event(node, Event::LogRead { conn, from, entries });
            }
            Action::StageOpen(_) | Action::StageDrop(_) => {
                let machine = self.machine(node);
                machine.staged_items.clear();
                machine.staged_parts = 0;
                machine.deferred_seal = None;
            }
            Action::Stage { stage, items } => {
                let machine = self.machine(node);
                machine.staged_items.extend(items);
                machine.staged_parts += 1;
                let parts = machine.staged_parts;
                self.handle_event(node, Event::Staged { stage, parts });
            }
            Action::Seal { stage, .. } => {
                let machine = self.machine(node);
                if machine.defer_state_store {
                    machine.deferred_seal = Some(stage)
                } else {
                    self.handle_event(node, Event::Sealed(stage))
                }
            }
            Action::CheckpointPart { changes, .. } => {
                self.machine(node).checkpoint_changes.extend(changes)
            }
            Action::Checkpoint(checkpoint) => {
                let upto = checkpoint.at.txid;
                let parts = std::mem::take(&mut self.machine(node).checkpoint_changes);
                let items = parts.into_iter().chain(checkpoint.changes).filter_map(|change| {
                    Some(SnapshotItem { key: change.key, value: change.value? })
                });
                let state = (checkpoint.at, items.collect());
                let machine = self.machine(node);
                machine.checkpoint = state;
                if machine.defer_state_store {
                    machine.deferred_checkpoints.push(upto)
                } else {
                    self.handle_event(node, Event::Checkpointed(upto))
                }
            }
            Action::Note(note) => {
                let _ = writeln!(self.output, "{node} {note:?}");
            }
            Action::Halt(reason) => {
                let _ = writeln!(self.output, "{node} halts: {reason}");
            }
        }
    }

    fn print_state(&mut self, args: &[&str]) {
        let all: Vec<NodeId> = if args.is_empty() {
            self.nodes.keys().copied().collect()
        } else {
            parse_nodes(args).collect()
        };
        for id in all {
            let Some(replica) = self.machine(id).replica.as_ref() else {
                let _ = writeln!(self.output, "{id} down");
                continue;
            };
            let status = replica.status();
            let role = match status.role {
                RoleStatus::Looking => "looking".to_owned(),
                RoleStatus::Following { leader, serving } => {
                    format!("following {leader}{}", if serving { "" } else { " (not serving)" })
                }
                RoleStatus::Leading { established } => {
                    format!("leading{}", if established { "" } else { " (not established)" })
                }
                RoleStatus::Halted => "halted".to_owned(),
            };
            let state = replica.app().query(&());
            let _ = writeln!(
                self.output,
                "{id} {role} accepted={} current={} base={} last={} commit={} applied={} [{state}]",
                status.accepted,
                status.current,
                status.base,
                status.last,
                status.committed,
                status.applied
            );
        }
    }

    fn print_log(&mut self, node: NodeId) {
        let Some(replica) = self.machine(node).replica.as_ref() else {
            return;
        };
        let list: Vec<_> = replica.node().log().iter().cloned().collect();
        let _ = writeln!(self.output, "{node} {}", format::format_entries(&list));
    }

    fn can_reach(&self, a: NodeId, b: NodeId) -> bool {
        !self.partitioned_nodes.contains(&a) && !self.partitioned_nodes.contains(&b)
    }

    fn clock(&self) -> Now {
        Now {
            at: Instant::from_micros(self.now_micros),
            wall: WallTime::from_millis(self.now_micros / 1000),
        }
    }

    fn machine(&mut self, node: NodeId) -> &mut Machine {
        self.nodes.get_mut(&node).expect("a node of the cluster")
    }
}

fn parse_node(arg: &str) -> NodeId {
    let number = arg.strip_prefix('n').and_then(|n| n.parse().ok());
    NodeId::new(number.unwrap_or_else(|| panic!("{arg:?} is not a node")))
}

fn parse_nodes<'a>(args: &'a [&'a str]) -> impl Iterator<Item = NodeId> + 'a {
    args.iter().map(|arg| parse_node(arg))
}
