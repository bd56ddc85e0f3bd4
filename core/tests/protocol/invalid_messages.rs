//! Tests of invalid messages, from members and from nodes outside the ensemble. Such a message may
//! close its connection, but must not harm the node.

use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{
    BootToken, ClusterId, ConnId, Epoch, Incarnation, Instant, MemberListDigest, Micros, NodeId,
    Now, RefuseReason, RequestId, Round, Txid, Version, VersionRange, WallTime,
};
use zabkeeper_core::zab::{
    Action, Actions, BootTokens, Candidate, CloseReason, CommandFilter, Config, Entry, EntryBody,
    EpochAck, EpochPromise, Event, FollowerInfo, ForwardedWrite, HaltReason, Identity, Member,
    Membership, Message, Node, NodeEvent, NotReadyReason, Note, PeerFault, PeerState, Position,
    RecordedToken, RecoveredState, Rejection, ReplayStamp, ReplicaEvent, RequestOrigin, RoleStatus,
    SUPPORTED_VERSIONS, Vote,
};

const CONN1: ConnId = ConnId::new(1);
const CONN2: ConnId = ConnId::new(2);

/// The cluster id of the ensemble in these tests.
const CLUSTER: ClusterId = ClusterId::new(9);

fn node_id(id: u32) -> NodeId {
    NodeId::new(id)
}

fn e(epoch: u64) -> Epoch {
    Epoch::new(epoch)
}

fn t(epoch: u64, counter: u64) -> Txid {
    Txid::new(e(epoch), counter).unwrap()
}

/// A node of an ensemble with three members. Its disk completes writes immediately, unless
/// `defer_writes` is true.
struct NodeHarness {
    node: Node,
    now_micros: u64,
    actions: Vec<Action>,
    challenges: BTreeMap<NodeId, u64>,
    vote_seq: u64,
    defer_writes: bool,
}

fn membership(is_formed: bool, voters: &[u32]) -> Membership {
    let member = |id: &u32| Member {
        incarnation: is_formed.then(|| Incarnation::new(u64::from(*id))),
        life: is_formed
            .then(|| RecordedToken { at: t(1, 1), life: BootToken::new(u64::from(*id)) }),
        ..Member::initial(format!("host{id}:1"), format!("host{id}:2"))
    };
    let members = voters.iter().map(|id| (node_id(*id), member(id))).collect();
    if is_formed {
        Membership::new(t(1, 1), CLUSTER, members)
    } else {
        Membership::initial(members)
    }
}

impl NodeHarness {
    fn new(id: u32) -> Self {
        Self::with_voters(id, &[1, 2, 3])
    }

    /// Creates a node whose ensemble has formed with these voters.
    fn with_voters(id: u32, voters: &[u32]) -> Self {
        let initial = membership(false, &[1, 2, 3]);
        let formed = EntryBody::Membership(Arc::new(membership(true, voters)));
        let entry = Entry::new(Position::ZERO, t(1, 1), WallTime::default(), None, formed);
        let identity = Identity {
            list: initial.list_digest(),
            node: node_id(id),
            incarnation: Incarnation::new(u64::from(id)),
        };
        let disk = RecoveredState {
            promise: Some(EpochPromise { epoch: e(1), leader: node_id(3) }),
            current: e(1),
            committed: t(1, 1),
            entries: vec![entry],
            ..RecoveredState::fresh(identity, Arc::new(initial))
        };
        Self::from_disk(disk)
    }

    /// Creates a node whose disk was wiped. The other nodes reject it for that reason, but it has
    /// not received a rejection yet.
    fn with_wiped_disk(id: u32) -> Self {
        let initial = membership(false, &[1, 2, 3]);
        let identity = Identity {
            list: initial.list_digest(),
            node: node_id(id),
            incarnation: Incarnation::new(99),
        };
        Self::from_disk(RecoveredState::fresh(identity, Arc::new(initial)))
    }

    fn from_disk(disk: RecoveredState) -> Self {
        let mut config = Config::new(disk.identity.node);
        config.limits.command_bytes = 100;
        config.versions = VersionRange::upto(Version::new(3));
        config.command_filter = CommandFilter(|command| command != b"newer");
        let mut out = Actions::new();
        let node = Node::restore(config, disk, 7, clock_at(0), &mut out).unwrap();
        let mut harness = Self {
            node,
            now_micros: 0,
            actions: Vec::new(),
            challenges: BTreeMap::new(),
            vote_seq: 0,
            defer_writes: false,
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

    fn record_actions(&mut self, out: Actions) {
        let mut written = None;
        for action in &out.actions {
            match action {
                Action::Persist { id, .. } => written = Some(*id),
                Action::Notify { to, vote } => {
                    self.challenges.insert(*to, vote.stamp.asks);
                }
                _ => {}
            }
        }
        self.actions.extend(out.actions);
        if let Some(upto) = written
            && !self.defer_writes
        {
            self.handle_event(Event::Persisted(upto));
        }
    }

    fn advance_millis(&mut self, millis: u64) {
        let until = self.now_micros + millis * 1000;
        while let Some(at) = self.node.deadline().filter(|at| at.as_micros() <= until) {
            self.now_micros = self.now_micros.max(at.as_micros());
            self.handle_event(Event::Tick);
        }
        self.now_micros = until;
    }

    fn receive(&mut self, conn: ConnId, msg: Message) {
        self.handle_event(Event::Received { conn, msg });
    }

    fn receive_vote(&mut self, from: u32, leader: u32, round: u64, peer_state: PeerState) {
        self.vote_seq += 1;
        let claim = |id| Candidate { epoch: e(1), txid: t(1, 1), node: node_id(id) };
        let vote = Vote {
            from: node_id(from),
            cluster: Some(CLUSTER),
            list: membership(false, &[1, 2, 3]).list_digest(),
            incarnation: Incarnation::new(u64::from(from)),
            stance: peer_state,
            round: Round::new(round),
            candidate: claim(leader),
            own: claim(from),
            abstains: false,
            hears: true,
            membership: t(1, 1),
            lives: BootTokens::first(BootToken::new(u64::from(from))),
            stamp: ReplayStamp {
                boot: u64::from(from),
                seq: self.vote_seq,
                asks: 1,
                answers: self.challenges.get(&node_id(from)).copied().unwrap_or_default(),
            },
        };
        self.handle_event(Event::Notified(vote));
    }

    /// Node 3 as an established leader, with node 2 as a follower that is up to date.
    fn established_leader() -> Self {
        let mut harness = Self::new(3);
        harness.receive_vote(2, 3, 1, PeerState::Looking);
        harness.advance_millis(60);
        harness.handle_event(Event::Accepted(CONN1));
        harness.receive(CONN1, Message::FollowerInfo(follower_info(2)));
        let last = harness.node.log().last();
        harness.receive(CONN1, Message::EpochAck(epoch_ack(last)));
        harness.receive(CONN1, Message::NewLeaderAck { epoch: e(2), end: last.txid, full: false });
        assert_eq!(harness.role(), RoleStatus::Leading { established: true });
        harness.actions.clear();
        harness
    }

    /// Node 1 while it joins node 3, which leads epoch 2.
    fn joining_follower() -> Self {
        let mut harness = Self::new(1);
        harness.receive_leader_votes();
        harness.handle_event(Event::Connected { conn: CONN1, to: node_id(3) });
        harness
    }

    fn receive_leader_votes(&mut self) {
        self.receive_vote(3, 3, 4, PeerState::Leading(Some(e(2))));
        self.receive_vote(2, 3, 4, PeerState::Following(Some(e(2))));
    }

    fn role(&self) -> RoleStatus {
        self.node.status().role
    }

    fn count_actions(&self, predicate: impl Fn(&Action) -> bool) -> usize {
        self.actions.iter().filter(|action| predicate(action)).count()
    }
}

fn clock_at(micros: u64) -> Now {
    Now { at: Instant::from_micros(micros), wall: WallTime::from_millis(1) }
}

fn follower_info(id: u32) -> FollowerInfo {
    FollowerInfo {
        node: node_id(id),
        cluster: Some(CLUSTER),
        list: membership(false, &[1, 2, 3]).list_digest(),
        incarnation: Incarnation::new(u64::from(id)),
        lives: BootTokens::first(BootToken::new(u64::from(id))),
        accepted: e(1),
        membership: t(1, 1),
        versions: SUPPORTED_VERSIONS,
        client_addr: String::new(),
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

fn leader_info(epoch: u64, ping: u64, sync: u64) -> Message {
    Message::LeaderInfo {
        epoch: e(epoch),
        version: Version::FIRST,
        commit: t(1, 1),
        client_addr: String::new(),
        ping: Micros::millis(ping),
        sync: Micros::millis(sync),
    }
}

#[test]
fn implausible_epoch_only_closes_its_connection() {
    for accepted in [u64::MAX, u64::MAX - 1, 1 << 40, 1 << 21] {
        let mut harness = NodeHarness::established_leader();
        harness.handle_event(Event::Accepted(CONN2));
        harness.receive(
            CONN2,
            Message::FollowerInfo(FollowerInfo { accepted: e(accepted), ..follower_info(1) }),
        );
        let why = CloseReason::Fault(PeerFault::EpochTooFar(e(accepted)));
        assert!(harness.actions.contains(&Action::Close { conn: CONN2, why }));
        harness.receive(CONN1, Message::EpochNack { accepted: e(accepted) });
        let why = CloseReason::Fault(PeerFault::EpochTooFar(e(accepted)));
        assert!(harness.actions.contains(&Action::Close { conn: CONN1, why }));
        assert_eq!(harness.role(), RoleStatus::Leading { established: true });
        assert_eq!(harness.node.status().accepted, e(2));
    }
    // A follower rejects an epoch near the maximum, because no higher epochs would remain for later
    // leaders.
    let mut harness = NodeHarness::joining_follower();
    harness.receive(CONN1, leader_info(u64::MAX, 100, 800));
    assert_eq!(harness.node.status().accepted, e(1));
}

#[test]
fn an_impossible_history_only_closes_its_connection() {
    let mut harness = NodeHarness::established_leader();
    harness.handle_event(Event::Accepted(CONN2));
    harness.receive(CONN2, Message::FollowerInfo(follower_info(1)));
    let last = Position { txid: t(9, 1), ..Position::ZERO };
    harness.receive(CONN2, Message::EpochAck(epoch_ack(last)));
    let why = CloseReason::Fault(PeerFault::Claim(t(9, 1)));
    assert!(harness.actions.contains(&Action::Close { conn: CONN2, why }));
    assert_eq!(harness.role(), RoleStatus::Leading { established: true });
}

#[test]
fn nodes_use_the_newest_common_protocol_version() {
    let negotiated = |harness: &NodeHarness| {
        let mut actions = harness.actions.iter();
        actions.find_map(|action| match action {
            Action::Speak { conn: CONN2, version } => Some(version.get()),
            _ => None,
        })
    };
    for (peer_newest, chosen) in [(1, 1), (2, 2), (9, 3)] {
        let mut harness = NodeHarness::established_leader();
        harness.handle_event(Event::Accepted(CONN2));
        let versions = VersionRange::upto(Version::new(peer_newest));
        harness
            .receive(CONN2, Message::FollowerInfo(FollowerInfo { versions, ..follower_info(1) }));
        assert_eq!(negotiated(&harness), Some(chosen));
    }
}

#[test]
fn follower_disconnects_on_unsupported_protocol_version() {
    let mut harness = NodeHarness::joining_follower();
    let version = Version::new(4);
    let Message::LeaderInfo { epoch, commit, client_addr, ping, sync, .. } =
        leader_info(2, 100, 800)
    else {
        unreachable!()
    };
    harness.receive(CONN1, Message::LeaderInfo { epoch, version, commit, client_addr, ping, sync });
    let why = CloseReason::Fault(PeerFault::Version(version));
    assert!(harness.actions.contains(&Action::Close { conn: CONN1, why }));
}

#[test]
fn rejections_leak_neither_disk_ids_nor_members() {
    let mut harness = NodeHarness::established_leader();
    let invalid_peers = [
        FollowerInfo { cluster: None, list: MemberListDigest::new(5), ..follower_info(1) },
        FollowerInfo { cluster: Some(ClusterId::new(5)), ..follower_info(1) },
        FollowerInfo { incarnation: Incarnation::new(77), ..follower_info(1) },
        FollowerInfo {
            versions: VersionRange::new(Version::new(8), Version::new(9)).unwrap(),
            ..follower_info(1)
        },
        follower_info(7),
        follower_info(3),
    ];
    let mut replies = Vec::new();
    for (number, info) in (10..).zip(invalid_peers) {
        harness.handle_event(Event::Accepted(ConnId::new(number)));
        harness.actions.clear();
        harness.receive(ConnId::new(number), Message::FollowerInfo(info));
        replies.extend(harness.actions.drain(..).filter_map(|action| match action {
            Action::Send { msg, .. } => Some(msg),
            _ => None,
        }));
    }
    let no_members = Arc::new(Membership::initial(BTreeMap::new()));
    let expected = [
        Rejection::WrongCluster { members: no_members },
        Rejection::WrongDisk,
        Rejection::WrongDisk,
        Rejection::Version { speaks: VersionRange::upto(Version::new(3)) },
        Rejection::NotMember { version: t(1, 1) },
        Rejection::WrongDisk,
    ];
    assert_eq!(replies, expected.map(Message::Rejected));
}

#[test]
fn a_wiped_node_halts_when_a_majority_rejects_it() {
    let mut harness = NodeHarness::with_wiped_disk(3);
    // A datagram that rejects this node may be forged. So the node does not halt, but occasionally
    // connects to the members to ask for a confirmation.
    for _ in 0..100 {
        harness.handle_event(Event::Denied(node_id(1)));
        harness.handle_event(Event::Denied(node_id(2)));
        harness.handle_event(Event::Denied(node_id(3)));
        harness.handle_event(Event::Denied(node_id(8)));
    }
    assert_eq!(harness.count_actions(|action| matches!(action, Action::Connect(_))), 2);
    harness.handle_event(Event::Connected { conn: CONN1, to: node_id(1) });
    harness.handle_event(Event::Connected { conn: CONN2, to: node_id(2) });
    harness.receive(CONN1, Message::Rejected(Rejection::WrongDisk));
    assert_eq!(harness.role(), RoleStatus::Looking, "one rejection proves nothing");
    harness.receive(CONN2, Message::Rejected(Rejection::WrongDisk));
    let why = HaltReason::WrongDisk { ours: Incarnation::new(99) };
    assert!(harness.actions.contains(&Action::Halt(why)));
}

#[test]
fn no_single_peer_halts_a_node() {
    for why in [Rejection::WrongDisk, Rejection::NotMember { version: t(5, 5) }] {
        let mut harness = NodeHarness::joining_follower();
        harness.receive(CONN1, Message::Rejected(why.clone()));
        assert_eq!(harness.role(), RoleStatus::Looking, "{why:?}");
        for conn in 10..20 {
            harness.advance_millis(2_000);
            harness.receive_leader_votes();
            harness.handle_event(Event::Connected { conn: ConnId::new(conn), to: node_id(3) });
            harness.receive(ConnId::new(conn), Message::Rejected(why.clone()));
        }
        assert_eq!(harness.count_actions(|action| matches!(action, Action::Halt(_))), 0, "{why:?}");
    }
}

#[test]
#[ignore = "needs time"]
fn failed_joins_back_off_exponentially() {
    // A node pauses after every failed attempt to join a leader, whether the reason is an
    // unsupported version, an unexpected message, or a broken connection.
    let failures: [fn(&mut NodeHarness, ConnId); 3] = [
        |harness, conn| {
            harness
                .receive(conn, Message::Rejected(Rejection::Version { speaks: SUPPORTED_VERSIONS }))
        },
        |harness, conn| harness.receive(conn, Message::Ack { epoch: e(2), upto: t(1, 1) }),
        |harness, conn| {
            harness.receive(conn, leader_info(2, 100, 800));
            harness.handle_event(Event::Closed(conn));
        },
    ];
    for (number, fail) in failures.into_iter().enumerate() {
        let mut harness = NodeHarness::new(1);
        let mut join_times = Vec::new();
        let mut last_conn = 0;
        while harness.now_micros < 10_000_000 {
            harness.receive_leader_votes();
            if let RoleStatus::Following { .. } = harness.role() {
                last_conn += 1;
                harness.handle_event(Event::Connected {
                    conn: ConnId::new(last_conn),
                    to: node_id(3),
                });
                fail(&mut harness, ConnId::new(last_conn));
                join_times.push(harness.now_micros / 1000);
            }
            harness.advance_millis(1);
        }
        assert!(join_times.len() <= 16, "{number}: joined at {join_times:?}");
        assert!(join_times.len() >= 8, "{number}: joined at {join_times:?}");
    }
}

#[test]
fn a_rejected_voter_returns_after_the_announced_time() {
    let mut harness = NodeHarness::joining_follower();
    let why = Rejection::NotBefore { epoch: e(2), wait: Micros::millis(20_000) };
    harness.receive(CONN1, Message::Rejected(why));
    harness.actions.clear();
    for _ in 0..190 {
        harness.advance_millis(100);
        harness.receive_leader_votes();
    }
    assert_eq!(harness.count_actions(|action| matches!(action, Action::Connect(_))), 0);
    for _ in 0..20 {
        harness.advance_millis(100);
        harness.receive_leader_votes();
    }
    assert_eq!(harness.count_actions(|action| matches!(action, Action::Connect(_))), 1);
}

#[test]
fn follower_adopts_the_timeout_of_its_leader() {
    let mut harness = NodeHarness::joining_follower();
    harness.receive(CONN1, leader_info(2, 2_000, 6_000));
    let end = harness.node.log().last();
    harness.receive(CONN1, Message::NewLeader { epoch: e(2), end });
    harness.receive(CONN1, Message::UpToDate { epoch: e(2), commit: end.txid, full: false });
    harness.advance_millis(5_900);
    assert_eq!(harness.role(), RoleStatus::Following { leader: node_id(3), serving: true });
    harness.advance_millis(200);
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn pings_report_free_space_only_within_their_epoch() {
    let mut harness = NodeHarness::joining_follower();
    harness.receive(CONN1, leader_info(2, 100, 800));
    let end = harness.node.log().last();
    let ping = |epoch, full| Message::Ping { epoch: e(epoch), nonce: 1, commit: end.txid, full };
    harness.receive(CONN1, ping(2, true));
    assert!(!harness.node.is_out_of_space(), "not synchronised yet");
    harness.receive(CONN1, Message::NewLeader { epoch: e(2), end });
    harness.receive(CONN1, Message::UpToDate { epoch: e(2), commit: end.txid, full: true });
    assert!(harness.node.is_out_of_space(), "UP-TO-DATE reports a full ensemble");
    harness.receive(CONN1, ping(2, false));
    assert!(!harness.node.is_out_of_space());
    harness.receive(CONN1, ping(2, true));
    assert!(harness.node.is_out_of_space());
    harness.receive(CONN1, ping(3, false));
    let expected = PeerFault::Epoch { got: e(3), expected: e(2) };
    let fault = Action::Note(Note::PeerFault { conn: CONN1, fault: expected });
    assert!(harness.actions.contains(&fault), "not its leader's epoch");
}

#[test]
fn only_too_large_and_unknown_forwarded_requests_are_refused() {
    let mut harness = NodeHarness::established_leader();
    let request = |seq: u64, body: &[u8]| ForwardedWrite {
        origin: RequestOrigin { boot: 5, seq },
        body: body.into(),
    };
    let requests = vec![
        request(1, &[7; 10]),
        request(2, &[7; 101]),
        request(3, b"newer"),
        request(4, &[7; 100]),
    ];
    harness.receive(CONN1, Message::Forward { requests });
    let refused: Vec<_> = harness
        .actions
        .iter()
        .filter_map(|action| match action {
            Action::Send { msg: Message::ForwardRefused { seqs, why }, .. } => {
                Some((seqs.clone(), *why))
            }
            _ => None,
        })
        .collect();
    let expected = [(2, RefuseReason::TooLarge), (3, RefuseReason::Unsupported)];
    assert_eq!(refused, expected.map(|(seq, why)| (vec![RequestOrigin { boot: 5, seq }], why)));
    let logged: Vec<u64> = harness
        .node
        .log()
        .iter()
        .filter_map(|entry| entry.origin)
        .map(|origin| origin.seq)
        .collect();
    assert_eq!(logged, [1, 4]);
}

/// A synchronising follower that has received a command of a newer release. `commit` is the
/// leader's commit index.
fn follower_with_unknown_command(commit: Txid) -> NodeHarness {
    let mut harness = NodeHarness::joining_follower();
    let Message::LeaderInfo { epoch, version, client_addr, ping, sync, .. } =
        leader_info(2, 100, 800)
    else {
        unreachable!()
    };
    harness.receive(CONN1, Message::LeaderInfo { epoch, version, commit, client_addr, ping, sync });
    let command = |body: &[u8]| EntryBody::Command(body.into());
    let known = Entry::new(
        harness.node.log().last(),
        t(1, 2),
        WallTime::default(),
        None,
        command(b"known"),
    );
    let newer = Entry::new(known.position(), t(1, 3), WallTime::default(), None, command(b"newer"));
    harness.actions.clear();
    harness.receive(CONN1, Message::LogEntries { entries: vec![known, newer] });
    let stored = |action: &Action| matches!(action, Action::Persist { .. });
    assert_eq!(harness.count_actions(stored), 0, "nothing is written");
    harness
}

#[test]
fn an_unknown_uncommitted_command_closes_the_connection() {
    let mut harness = follower_with_unknown_command(t(1, 2));
    let why = CloseReason::Fault(PeerFault::Unsupported(t(1, 3)));
    assert!(harness.actions.contains(&Action::Close { conn: CONN1, why }));
    harness.receive_leader_votes();
    assert_eq!(harness.role(), RoleStatus::Looking, "it does not come back at once");
    harness.advance_millis(100);
    harness.receive_leader_votes();
    assert_eq!(harness.role(), RoleStatus::Following { leader: node_id(3), serving: false });
}

#[test]
fn a_committed_command_of_a_newer_release_stops_the_node() {
    let harness = follower_with_unknown_command(t(1, 3));
    assert!(harness.actions.contains(&Action::Halt(HaltReason::Unsupported { at: t(1, 3) })));
}

#[test]
fn a_node_that_cannot_vote_reports_the_reason() {
    // This node cannot vote because its disk hangs.
    let mut harness = NodeHarness::established_leader();
    harness.defer_writes = true;
    let body = b"a".as_slice().into();
    let deadline = Instant::from_micros(u64::MAX);
    let request_id = RequestId::new(1);
    harness.handle_event(ReplicaEvent::Submit(vec![zabkeeper_core::zab::Submission {
        ticket: request_id,
        body,
        deadline,
        grows: false,
    }]));
    harness.advance_millis(20_000);
    assert_eq!(harness.role(), RoleStatus::Looking);
    let unready_notes = |harness: &NodeHarness| {
        harness.count_actions(|action| {
            matches!(action, Action::Note(Note::Unready(NotReadyReason::Disk(_))))
        })
    };
    assert!((2..=4).contains(&unready_notes(&harness)), "{}", unready_notes(&harness));
    // This node cannot vote because it was removed from the ensemble.
    let mut harness = NodeHarness::with_voters(1, &[2, 3]);
    harness.advance_millis(6_000);
    assert!(
        harness.actions.contains(&Action::Note(Note::Unready(NotReadyReason::NotVoter(t(1, 1)))))
    );
}

#[test]
fn silent_connection_before_election_is_closed() {
    let mut harness = NodeHarness::new(3);
    harness.handle_event(Event::Accepted(CONN1));
    harness.receive(CONN1, Message::FollowerInfo(follower_info(2)));
    harness.advance_millis(3_100);
    assert!(harness.actions.contains(&Action::Close { conn: CONN1, why: CloseReason::Silent }));
}

#[test]
fn the_cost_of_a_batch_of_reads_is_independent_of_waiting_ones() {
    let mut harness = NodeHarness::joining_follower();
    harness.receive(CONN1, leader_info(2, 100, 800));
    let end = harness.node.log().last();
    harness.receive(CONN1, Message::NewLeader { epoch: e(2), end });
    harness.receive(CONN1, Message::UpToDate { epoch: e(2), commit: end.txid, full: false });
    let mut request_ids = (0..).map(RequestId::new);
    // Submits batches with one read each, and returns the shortest duration of a batch. The minimum
    // is robust, because other processes on the machine can only make a batch slower.
    let mut min_batch_time = |harness: &mut NodeHarness, batches: usize| {
        let reads = request_ids.by_ref().take(batches).map(|request_id| {
            let read = vec![(request_id, Instant::from_micros(u64::MAX))];
            let started_at = std::time::Instant::now();
            let mut out = Actions::new();
            harness.node.handle(clock_at(harness.now_micros), ReplicaEvent::Read(read), &mut out);
            assert_eq!(out.actions.len(), 1, "the leader is asked");
            started_at.elapsed()
        });
        reads.min().unwrap()
    };
    let before = min_batch_time(&mut harness, 200);
    min_batch_time(&mut harness, 40_000);
    let after = min_batch_time(&mut harness, 200);
    // If the node visited all waiting reads for each batch, a batch would take several hundred
    // times as long.
    assert!(after < 30 * before.max(std::time::Duration::from_micros(1)), "{before:?} {after:?}");
}
