//! Tests of a single node that receives chosen events. They cover cases that rarely occur in tests
//! with several nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{
    BootToken, ClusterId, ConnId, Digest, Epoch, Incarnation, Instant, MemberListDigest, Micros,
    NodeId, Now, RefuseReason, RequestId, Revision, Round, Txid, Version, WallTime, WriteId,
};
use zabkeeper_core::zab::{
    Action, Actions, BootTokens, Candidate, CloseReason, Config, Entry, EntryBody, EpochAck,
    EpochPromise, Event, FollowerInfo, HaltReason, Identity, LeaveReason, LogBase, Member,
    MemberKind, Membership, Message, Node, NodeEvent, Note, PeerFault, PeerState, Position,
    RecordedToken, RecoveredState, Rejection, ReplayStamp, ReplicaEvent, RoleStatus,
    SUPPORTED_VERSIONS, SnapshotHeader, Submission, Upcall, Vote,
};

mod broadcast;
mod catch_up;
mod disks;
mod early_commit;
mod follower_sync;
mod following;
mod halting;
mod leading;
mod reads;
mod retention;
mod slow_disk;
mod stale_disks;
mod status;
mod timestamps;
mod transfer;
mod uneven_disks;
mod votes;

/// The cluster id of the ensemble in these tests.
const CLUSTER: ClusterId = ClusterId::new(9);
const CONN1: ConnId = ConnId::new(1);
const CONN2: ConnId = ConnId::new(2);

fn n(id: u32) -> NodeId {
    NodeId::new(id)
}

fn e(epoch: u64) -> Epoch {
    Epoch::new(epoch)
}

fn t(epoch: u64, counter: u64) -> Txid {
    Txid::new(e(epoch), counter).unwrap()
}

/// A node of an ensemble with three voters, and the actions that it has requested.
struct NodeHarness {
    node: Node,
    now_micros: u64,
    actions: Vec<Action>,
    upcalls: Vec<Upcall>,
    defer_writes: bool,
    /// If true, requests to read the log on disk stay unanswered. Otherwise, these requests fail.
    defer_log_reads: bool,
    /// The last challenge that the node sent to each voter, which the voter must return in its
    /// vote.
    challenges: BTreeMap<NodeId, u64>,
    vote_seq: u64,
}

impl NodeHarness {
    /// Creates a node whose log has the membership entry 1.1 and `extra_entries` more entries of
    /// epoch 1.
    fn new(id: u32, extra_entries: u64) -> Self {
        Self::with_committed(Config::new(n(id)), extra_entries, t(1, 1))
    }

    /// Like [`NodeHarness::new`], but with the given configuration, and with `committed` as the
    /// commit index on disk.
    fn with_committed(config: Config, extra_entries: u64, committed: Txid) -> Self {
        let (membership, entries) = initial_history(extra_entries);
        let identity = identity(config.node.get());
        let disk = RecoveredState {
            promise: Some(EpochPromise { epoch: e(1), leader: n(3) }),
            current: e(1),
            committed,
            entries,
            ..RecoveredState::fresh(identity, membership)
        };
        Self::from_disk(config, disk, false)
    }

    /// Creates a node whose disk contains `disk`. If `defer_writes` is true, disk writes do not
    /// complete.
    fn from_disk(config: Config, disk: RecoveredState, defer_writes: bool) -> Self {
        let mut out = Actions::new();
        let node = Node::restore(config, disk, 7, clock_at(0), &mut out).unwrap();
        let mut harness = Self {
            node,
            now_micros: 0,
            actions: Vec::new(),
            upcalls: Vec::new(),
            defer_writes,
            defer_log_reads: false,
            challenges: BTreeMap::new(),
            vote_seq: 0,
        };
        harness.record_actions(out);
        harness
    }

    fn handle_event(&mut self, event: impl Into<NodeEvent>) {
        let mut out = Actions::new();
        self.node.handle(clock_at(self.now_micros), event, &mut out);
        self.node.assert_invariants();
        self.record_actions(out);
    }

    /// Collects the node's actions, and completes the requested disk writes unless `defer_writes`
    /// is true.
    fn record_actions(&mut self, out: Actions) {
        let written = out.actions.iter().filter_map(|action| match action {
            Action::Persist { id, .. } => Some(*id),
            _ => None,
        });
        let upto: Option<WriteId> = written.max();
        self.challenges.extend(out.actions.iter().filter_map(|action| match action {
            Action::Notify { to, vote } => Some((*to, vote.stamp.asks)),
            _ => None,
        }));
        let log_reads =
            out.actions.iter().filter_map(log_read_conn).filter(|_| !self.defer_log_reads);
        let reads: Vec<ConnId> = log_reads.collect();
        self.actions.extend(out.actions);
        self.upcalls.extend(out.upcalls);
        for conn in reads {
            self.handle_event(Event::LogRead { conn, from: None, entries: Vec::new() });
        }
        if let Some(upto) = upto
            && !self.defer_writes
        {
            self.handle_event(Event::Persisted(upto));
        }
    }

    /// Completes all disk writes that the node has requested.
    fn complete_writes(&mut self) {
        self.handle_event(Event::Persisted(last_write_id(&self.actions)));
    }

    /// The id of the snapshot that the node began to store most recently.
    fn last_stage_id(&self) -> u64 {
        let opened = self.actions.iter().rev().find_map(|action| match action {
            Action::StageOpen(stage) => Some(*stage),
            _ => None,
        });
        opened.expect("a snapshot is staged")
    }

    fn finish_verification(&mut self, is_valid: bool) {
        self.handle_event(ReplicaEvent::SnapshotVerified {
            stage: self.last_stage_id(),
            good: is_valid,
        });
    }

    fn receive(&mut self, conn: ConnId, msg: Message) {
        self.handle_event(Event::Received { conn, msg });
    }

    fn advance(&mut self, duration: Micros) {
        let until = self.now_micros + duration.get();
        while let Some(at) = self.node.deadline().filter(|at| at.as_micros() <= until) {
            self.now_micros = self.now_micros.max(at.as_micros());
            self.handle_event(Event::Tick);
        }
        self.now_micros = until;
    }

    fn receive_vote(&mut self, from: u32, candidate: Candidate, round: u64, peer_state: PeerState) {
        self.vote_seq += 1;
        let response = self.challenges.get(&n(from)).copied().unwrap_or_default();
        let stamp =
            ReplayStamp { boot: u64::from(from), seq: self.vote_seq, asks: 1, answers: response };
        let vote = Vote { stamp, ..make_vote(from, candidate, round, peer_state) };
        self.handle_event(Event::Notified(vote));
    }

    fn role(&self) -> RoleStatus {
        self.node.status().role
    }

    fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    fn has_sent(&self, predicate: impl Fn(&Message) -> bool) -> bool {
        self.actions.iter().any(|action| match action {
            Action::Send { msg, .. } => predicate(msg),
            _ => false,
        })
    }

    fn has_note(&self, note: &Note) -> bool {
        self.actions.contains(&Action::Note(note.clone()))
    }

    /// Elects node 3 with the vote of node 2. Then node 2 connects as a follower.
    fn elected_with_follower() -> Self {
        Self::elected_with_config(Config::new(n(3)))
    }

    fn elected_with_config(config: Config) -> Self {
        let mut harness = Self::with_committed(config, 1, t(1, 1));
        let own_candidate = Candidate { epoch: e(1), txid: t(1, 2), node: n(3) };
        harness.receive_vote(2, own_candidate, 1, PeerState::Looking);
        harness.advance(Micros::millis(60));
        assert_eq!(harness.role(), RoleStatus::Leading { established: false });
        harness.handle_event(Event::Accepted(CONN1));
        harness.receive(CONN1, Message::FollowerInfo(follower_info(2)));
        assert!(
            harness
                .has_sent(|msg| matches!(msg, Message::LeaderInfo { epoch, .. } if *epoch == e(2)))
        );
        harness
    }

    /// Establishes node 3 as the leader, with node 2 as a follower that is up to date.
    fn established_leader() -> Self {
        Self::established_leader_with(Config::new(n(3)))
    }

    fn established_leader_with(config: Config) -> Self {
        let mut harness = Self::elected_with_config(config);
        let last = harness.node.log().last();
        harness.receive(CONN1, Message::EpochAck(epoch_ack(last)));
        harness.receive(CONN1, Message::NewLeaderAck { epoch: e(2), end: last.txid, full: false });
        assert_eq!(harness.role(), RoleStatus::Leading { established: true });
        harness.take_actions();
        harness
    }

    /// Like [`NodeHarness::established_leader_with`], but node 1 follows too, on `CONN2`.
    fn leader_with_two_followers(config: Config) -> Self {
        let mut harness = Self::established_leader_with(config);
        harness.handle_event(Event::Accepted(CONN2));
        harness.receive(CONN2, Message::FollowerInfo(follower_info(1)));
        let last = harness.node.log().last();
        harness.receive(CONN2, Message::EpochAck(epoch_ack(last)));
        harness.receive(CONN2, Message::NewLeaderAck { epoch: e(2), end: last.txid, full: false });
        harness.take_actions();
        harness
    }

    /// Ends the synchronisation of a follower that has the whole log of its leader.
    fn finish_sync(&mut self, conn: ConnId) {
        let end = self.node.log().last();
        self.receive(conn, Message::NewLeader { epoch: e(2), end });
        self.receive(conn, Message::UpToDate { epoch: e(2), commit: end.txid, full: false });
        assert_eq!(self.role(), RoleStatus::Following { leader: n(3), serving: true });
    }
}

/// The id of the last disk write in `actions`.
fn last_write_id(actions: &[Action]) -> WriteId {
    let write = |action: &Action| match action {
        Action::Persist { id, .. } => Some(*id),
        _ => None,
    };
    actions.iter().rev().find_map(write).expect("a disk write")
}

/// If the action reads the log on disk for a follower, returns the follower's connection.
fn log_read_conn(action: &Action) -> Option<ConnId> {
    match action {
        Action::ReadLog { conn, .. } => Some(*conn),
        _ => None,
    }
}

fn clock_at(micros: u64) -> Now {
    Now { at: Instant::from_micros(micros), wall: WallTime::from_millis(1) }
}

fn identity(id: u32) -> Identity {
    Identity {
        list: initial_membership().list_digest(),
        node: n(id),
        incarnation: Incarnation::new(u64::from(id)),
    }
}

fn members(is_formed: bool) -> BTreeMap<NodeId, Member> {
    let member = |id: u32| Member {
        incarnation: is_formed.then(|| Incarnation::new(u64::from(id))),
        life: is_formed.then(|| RecordedToken { at: t(1, 1), life: BootToken::new(u64::from(id)) }),
        ..Member::initial(format!("host{id}:1"), format!("host{id}:2"))
    };
    (1..=3).map(|id| (n(id), member(id))).collect()
}

fn initial_membership() -> Membership {
    Membership::initial(members(false))
}

fn initial_history(extra_entries: u64) -> (Arc<Membership>, Vec<Entry>) {
    let formed = Arc::new(Membership::new(t(1, 1), CLUSTER, members(true)));
    let wall = WallTime::default();
    let mut entries =
        vec![Entry::new(Position::ZERO, t(1, 1), wall, None, EntryBody::Membership(formed))];
    for counter in 2..2 + extra_entries {
        let after = entries.last().unwrap().position();
        let body = EntryBody::Command(b"x".as_slice().into());
        entries.push(Entry::new(after, t(1, counter), wall, None, body));
    }
    (Arc::new(initial_membership()), entries)
}

/// The end of the log of [`initial_history`].
fn initial_log_end(extra_entries: u64) -> Position {
    let (_, entries) = initial_history(extra_entries);
    entries.last().unwrap().position()
}

fn make_vote(from: u32, candidate: Candidate, round: u64, peer_state: PeerState) -> Vote {
    Vote {
        from: n(from),
        cluster: Some(CLUSTER),
        list: initial_membership().list_digest(),
        incarnation: Incarnation::new(u64::from(from)),
        stance: peer_state,
        round: Round::new(round),
        candidate,
        own: if candidate.node == n(from) {
            candidate
        } else {
            Candidate { epoch: e(1), txid: t(1, 1), node: n(from) }
        },
        abstains: false,
        hears: true,
        membership: t(1, 1),
        lives: initial_boot_tokens(from),
        stamp: ReplayStamp::default(),
    }
}

fn leader_info(epoch: u64) -> Message {
    Message::LeaderInfo {
        epoch: e(epoch),
        version: Version::FIRST,
        commit: t(1, 1),
        client_addr: String::new(),
        ping: Micros::millis(100),
        sync: Micros::millis(800),
    }
}

/// The boot tokens of a node that has not restarted since the ensemble formed.
fn initial_boot_tokens(id: u32) -> BootTokens {
    BootTokens::first(BootToken::new(u64::from(id)))
}

fn follower_info(id: u32) -> FollowerInfo {
    FollowerInfo {
        node: n(id),
        cluster: Some(CLUSTER),
        list: initial_membership().list_digest(),
        incarnation: Incarnation::new(u64::from(id)),
        lives: initial_boot_tokens(id),
        accepted: e(1),
        membership: t(1, 1),
        versions: SUPPORTED_VERSIONS,
        client_addr: String::new(),
    }
}

fn submission(request_id: u64) -> Submission {
    Submission {
        ticket: RequestId::new(request_id),
        body: b"a".as_slice().into(),
        deadline: Instant::from_micros(u64::MAX),
        grows: false,
    }
}

fn epoch_ack(last: Position) -> EpochAck {
    EpochAck {
        epoch: e(2),
        counted: true,
        current: e(1),
        last,
        base: Txid::ZERO,
        commit: t(1, 1),
        staged: None,
    }
}

/// Node 1 as a follower that waits for the leader's history.
fn syncing_follower() -> NodeHarness {
    start_sync(NodeHarness::new(1, 0))
}

fn start_sync(mut harness: NodeHarness) -> NodeHarness {
    let leader = Candidate { epoch: e(1), txid: t(1, 1), node: n(3) };
    harness.receive_vote(3, leader, 4, PeerState::Leading(Some(e(2))));
    harness.receive_vote(2, leader, 4, PeerState::Following(Some(e(2))));
    harness.handle_event(Event::Connected { conn: CONN1, to: n(3) });
    harness.receive(CONN1, leader_info(2));
    assert!(harness.has_sent(|msg| matches!(msg, Message::EpochAck(_))));
    harness
}

fn snapshot_chunk(from: u64, bytes: &[u8], last: bool) -> Message {
    Message::SnapshotChunk { from, bytes: bytes.into(), last }
}

/// A position with an arbitrary digest, which matches no log in these tests.
fn foreign_position(epoch: u64, counter: u64) -> Position {
    let txid = t(epoch, counter);
    let revision = Revision::new(counter);
    Position { txid, revision, chain: Digest::new(1), ..Position::ZERO }
}

fn snapshot_message(epoch: u64, counter: u64) -> Message {
    let at = foreign_position(epoch, counter);
    let membership = Arc::new(Membership::new(t(1, 1), CLUSTER, members(true)));
    Message::Snapshot(SnapshotHeader { at, membership, digest: Digest::ZERO, bytes: 0 })
}
