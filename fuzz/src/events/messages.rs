//! Creates votes and messages that are similar to what the node expects. Purely random messages
//! would rarely pass the node's first checks.

use crate::input::FuzzInput;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{
    BootToken, ClusterId, ConnId, Digest, EntryMeta, Epoch, Incarnation, MemberListDigest, Micros,
    NodeId, Payload, RefuseReason, Revision, Round, Txid, Version, VersionRange, WallTime,
};
use zabkeeper_core::zab::{
    BootTokens, Candidate, Entry, EntryBody, EpochAck, FollowerInfo, ForwardedWrite, Member,
    Membership, Message, Node, PeerState, Position, RecordedToken, Rejection, ReplayStamp,
    RequestOrigin, RoleStatus, SUPPORTED_VERSIONS, SnapshotHeader, SnapshotResumePoint, Vote,
    stream,
};
use zabkeeper_tree::api::{Command, Path};
use zabkeeper_tree::store::Store;

/// Id of the ensemble in all memberships that this file creates.
const CLUSTER: ClusterId = ClusterId::new(6);

/// Creates messages from peers.
pub(super) struct MessageGenerator {
    membership: Arc<Membership>,
    /// Position of the last entry that was created for a message. Later messages often contain
    /// entries that follow this entry.
    last_generated_position: Position,
    last_origin_seq: u64,
    /// The latest challenge that the node has sent to each peer. A peer proves its identity by
    /// returning this challenge in its vote.
    challenges: BTreeMap<NodeId, u64>,
    votes_sent: u64,
}

impl MessageGenerator {
    pub(super) fn new(membership: Arc<Membership>) -> Self {
        Self {
            membership,
            last_generated_position: Position::ZERO,
            last_origin_seq: 0,
            challenges: BTreeMap::new(),
            votes_sent: 0,
        }
    }

    /// Remembers the challenge from a vote that the node has sent to a peer.
    pub(super) fn record_challenge(&mut self, to: NodeId, stamp: ReplayStamp) {
        self.challenges.insert(to, stamp.asks);
    }

    fn next_stamp(&mut self, from: NodeId) -> ReplayStamp {
        self.votes_sent += 1;
        let answers = self.challenges.get(&from).copied().unwrap_or_default();
        ReplayStamp { boot: u64::from(from.get()), seq: self.votes_sent, asks: 1, answers }
    }

    pub(super) fn random_vote(&mut self, input: &mut FuzzInput<'_>, node: &Node) -> Vote {
        let status = node.status();
        let epoch = self.random_epoch(input, node);
        let peer_state = match input.next_below(5) {
            0 | 1 => PeerState::Looking,
            2 => PeerState::Following(input.next_bool().then_some(epoch)),
            _ => PeerState::Leading(input.next_bool().then_some(epoch)),
        };
        let from = random_peer(input);
        let (cluster, list_digest) = self.cluster_identity(input, node);
        Vote {
            from,
            cluster,
            list: list_digest,
            incarnation: random_incarnation(input),
            stance: peer_state,
            round: match input.next_below(4) {
                0 => Round::new(input.next_number()),
                1 => status.round.next(),
                _ => status.round,
            },
            candidate: Candidate {
                epoch: self.random_epoch(input, node),
                txid: self.random_txid(input, node),
                node: if input.next_bool() { random_peer(input) } else { NodeId::new(1) },
            },
            own: Candidate {
                epoch: self.random_epoch(input, node),
                txid: self.random_txid(input, node),
                node: NodeId::new(2),
            },
            abstains: input.next_byte() == 1,
            hears: input.next_bool(),
            membership: if input.next_bool() { self.random_txid(input, node) } else { Txid::ZERO },
            lives: random_boot_tokens(input),
            stamp: if input.next_byte() == 9 {
                ReplayStamp::default()
            } else {
                self.next_stamp(from)
            },
        }
    }

    /// Creates a vote of `from` for `leader` in the current election round of the tested node.
    pub(super) fn agreeing_vote(&mut self, from: NodeId, leader: NodeId, node: &Node) -> Vote {
        let status = node.status();
        Vote {
            from,
            cluster: node.ensemble().committed().cluster(),
            list: self.membership.list_digest(),
            incarnation: Incarnation::new(u64::from(from.get())),
            stance: PeerState::Looking,
            round: status.round,
            candidate: Candidate { epoch: status.current, txid: status.last, node: leader },
            own: Candidate { epoch: status.current, txid: status.last, node: from },
            abstains: false,
            hears: true,
            membership: Txid::ZERO,
            lives: BootTokens::first(BootToken::new(u64::from(from.get()))),
            stamp: self.next_stamp(from),
        }
    }

    /// Creates the message that the protocol expects after `prior_count` earlier messages on a
    /// connection. In one of ten cases, creates an arbitrary message instead.
    pub(super) fn likely_message(
        &mut self,
        input: &mut FuzzInput<'_>,
        node: &Node,
        prior_count: u8,
    ) -> Message {
        let status = node.status();
        if input.next_below(10) == 9 {
            return self.random_message(input, node);
        }
        match status.role {
            RoleStatus::Following { .. } => self.next_leader_message(input, node, prior_count),
            _ => self.next_follower_message(input, node, prior_count),
        }
    }

    fn next_leader_message(
        &mut self,
        input: &mut FuzzInput<'_>,
        node: &Node,
        prior_count: u8,
    ) -> Message {
        let (status, last) = (node.status(), node.log().last());
        let epoch = status.accepted;
        match prior_count {
            0 => {
                let epoch = epoch.next().unwrap_or(epoch);
                leader_info(epoch)
            }
            1 => match input.next_below(6) {
                0 => Message::Truncate { to: self.random_position(input, node) },
                1 => Message::Snapshot(self.random_snapshot_header(input, node)),
                _ => {
                    // The leader sends the entries that the follower lacks. They come from earlier
                    // epochs, not from the leader's own.
                    let epoch = last.txid.epoch().max(Epoch::new(1));
                    Message::LogEntries { entries: self.random_entries(input, node, epoch) }
                }
            },
            2 => Message::NewLeader { epoch, end: last },
            3 => Message::UpToDate { epoch, commit: last.txid, full: false },
            _ => match input.next_below(5) {
                0 => Message::Commit { epoch, upto: last.txid },
                1 => Message::Ping {
                    epoch,
                    nonce: input.next_number(),
                    commit: last.txid,
                    full: false,
                },
                2 => Message::ReadIndexAck { id: read_index_id(input), index: last.txid },
                3 => Message::Ack { epoch, upto: last.txid },
                _ => Message::Propose { epoch, entries: self.random_entries(input, node, epoch) },
            },
        }
    }

    fn next_follower_message(
        &mut self,
        input: &mut FuzzInput<'_>,
        node: &Node,
        prior_count: u8,
    ) -> Message {
        let (status, last) = (node.status(), node.log().last());
        let epoch = status.accepted;
        match prior_count {
            0 => Message::FollowerInfo(self.follower_info(input, node)),
            1 => Message::EpochAck(EpochAck {
                epoch,
                counted: true,
                current: status.current,
                last: self.random_position(input, node),
                base: Txid::ZERO,
                commit: Txid::ZERO,
                staged: None,
            }),
            2 => Message::NewLeaderAck { epoch, end: last.txid, full: false },
            _ => match input.next_below(5) {
                0 => self.random_forward(input),
                1 => Message::ReadIndex { id: read_index_id(input) },
                2 => Message::Pong {
                    epoch,
                    nonce: input.next_number(),
                    room: None,
                    full: false,
                    activated: Txid::ZERO,
                },
                _ => Message::Ack { epoch, upto: last.txid },
            },
        }
    }

    fn random_message(&mut self, input: &mut FuzzInput<'_>, node: &Node) -> Message {
        let epoch = self.random_epoch(input, node);
        match input.next_below(25) {
            0 | 1 => Message::FollowerInfo(self.follower_info(input, node)),
            2 => Message::Rejected(self.random_rejection(input)),
            3 | 4 => leader_info(epoch),
            5 => Message::EpochAck(EpochAck {
                epoch,
                counted: input.next_bool(),
                current: self.random_epoch(input, node),
                last: self.random_position(input, node),
                base: if input.next_bool() { Txid::ZERO } else { self.random_txid(input, node) },
                commit: self.random_txid(input, node),
                staged: input.next_bool().then(|| SnapshotResumePoint {
                    at: self.random_position(input, node),
                    received: input.next_number(),
                    whole: input.next_bool(),
                }),
            }),
            6 => Message::EpochNack { accepted: epoch },
            7 => Message::Truncate { to: self.random_position(input, node) },
            8 => Message::Snapshot(self.random_snapshot_header(input, node)),
            9 => self.random_snapshot_chunk(input),
            10 => Message::SnapshotChunkAck { upto: input.next_number(), done: input.next_bool() },
            11 => Message::LogEntries { entries: self.random_entries(input, node, epoch) },
            12 => Message::LogEntriesAck { upto: self.random_txid(input, node) },
            13 => Message::NewLeader { epoch, end: self.random_position(input, node) },
            14 => Message::NewLeaderAck {
                epoch,
                end: self.random_txid(input, node),
                full: input.next_bool(),
            },
            15 => Message::UpToDate {
                epoch,
                commit: self.random_txid(input, node),
                full: input.next_bool(),
            },
            16 => Message::Propose { epoch, entries: self.random_entries(input, node, epoch) },
            17 => Message::Ack { epoch, upto: self.random_txid(input, node) },
            18 => Message::Commit { epoch, upto: self.random_txid(input, node) },
            19 => Message::Ping {
                epoch,
                nonce: input.next_number(),
                commit: self.random_txid(input, node),
                full: input.next_byte() > 127,
            },
            20 => Message::Pong {
                epoch,
                nonce: input.next_number(),
                room: Some(input.next_number()),
                full: input.next_byte() > 127,
                activated: self.random_txid(input, node),
            },
            21 => self.random_forward(input),
            22 => Message::Alive { epoch, work: input.next_number() },
            23 => {
                let at = self.random_txid(input, node);
                Message::SnapshotResume { at, from: u64::from(input.next_byte()) }
            }
            _ => self.random_read_index(input, node),
        }
    }

    /// Returns a txid that the node knows, or a random one.
    pub(super) fn random_txid(&self, input: &mut FuzzInput<'_>, node: &Node) -> Txid {
        let status = node.status();
        match input.next_below(8) {
            0 => Txid::ZERO,
            1 => status.base,
            2 => status.committed,
            3 => status.last.next().unwrap_or(status.last),
            4 => self.last_generated_position.txid,
            5 => {
                let epoch = self.random_epoch(input, node);
                Txid::new(epoch, input.next_number()).unwrap_or(Txid::ZERO)
            }
            _ => status.last,
        }
    }

    fn random_position(&self, input: &mut FuzzInput<'_>, node: &Node) -> Position {
        let txid = self.random_txid(input, node);
        let known = node.log().position_at(txid).filter(|_| input.next_byte() != 7);
        match known {
            Some(position) => position,
            None if txid == self.last_generated_position.txid => self.last_generated_position,
            None if txid.is_zero() => Position::ZERO,
            None => {
                let (revision, chain) = (Revision::new(1), Digest::new(input.next_number()));
                Position { txid, revision, chain, ..Position::ZERO }
            }
        }
    }

    fn random_epoch(&self, input: &mut FuzzInput<'_>, node: &Node) -> Epoch {
        let status = node.status();
        let epoch = match input.next_below(8) {
            0 => Epoch::new(input.next_number()),
            1 | 2 => status.accepted.next().unwrap_or(status.accepted),
            3 => status.current,
            _ => status.accepted,
        };
        // The decoder rejects epoch 0, because no leader has it.
        if epoch == Epoch::ZERO { Epoch::new(1) } else { epoch }
    }

    /// Creates entries that usually follow the last entry of the node, or an entry of an earlier
    /// message.
    fn random_entries(
        &mut self,
        input: &mut FuzzInput<'_>,
        node: &Node,
        epoch: Epoch,
    ) -> Vec<Entry> {
        let mut after = match input.next_below(4) {
            0 => self.last_generated_position,
            1 => self.random_position(input, node),
            _ => node.log().last(),
        };
        let count = input.next_below(5);
        let mut entries = Vec::new();
        for _ in 0..count {
            let next = after.txid.next().filter(|txid| txid.epoch() == epoch);
            let txid = match input.next_byte() {
                9 => self.random_txid(input, node),
                _ => next.unwrap_or(Txid::first(epoch)),
            };
            if txid.is_zero() {
                break;
            }
            let entry = self.random_entry(input, after, txid);
            after = entry.position();
            entries.push(entry);
        }
        self.last_generated_position = after;
        entries
    }

    /// Creates a newer membership, in which a random node is added or replaced.
    pub(super) fn random_membership(&self, input: &mut FuzzInput<'_>) -> Arc<Membership> {
        let mut members = self.membership.members().clone();
        let new_member = Member::initial("stranger:1", "stranger:2");
        members.insert(NodeId::new(1 + input.next_below(9) as u32), new_member);
        let version = Txid::first(Epoch::new(input.next_number().saturating_add(1)));
        Arc::new(Membership::new(version, CLUSTER, members))
    }

    fn random_entry(&mut self, input: &mut FuzzInput<'_>, after: Position, txid: Txid) -> Entry {
        let time = WallTime::from_millis(input.next_number());
        let origin = input.next_bool().then(|| self.next_origin(input));
        let body = match input.next_below(8) {
            0 => {
                let members = self.membership.members().clone();
                EntryBody::Membership(Arc::new(Membership::new(txid, CLUSTER, members)))
            }
            1 => {
                let known = self.membership.members().iter().map(|(id, member)| {
                    let mut member = member.clone();
                    member.incarnation = Some(Incarnation::new(u64::from(id.get())));
                    (*id, member)
                });
                EntryBody::Membership(Arc::new(Membership::new(txid, CLUSTER, known.collect())))
            }
            2 => EntryBody::Command(input.next_bytes().into()),
            3 => EntryBody::Lives(vec![(
                random_peer(input),
                BootToken::new(1 + input.next_below(4) as u64),
            )]),
            _ => EntryBody::Command(random_command(input)),
        };
        let mut entry = Entry::new(after, txid, time, origin, body);
        if input.next_byte() == 13 {
            entry.chain = Digest::new(input.next_number());
        }
        entry
    }

    fn follower_info(&self, input: &mut FuzzInput<'_>, node: &Node) -> FollowerInfo {
        let node_id = random_peer(input);
        let expected = Incarnation::new(u64::from(node_id.get()));
        let (cluster, list_digest) = self.cluster_identity(input, node);
        FollowerInfo {
            node: node_id,
            cluster,
            list: list_digest,
            incarnation: if input.next_byte() == 8 { random_incarnation(input) } else { expected },
            accepted: if input.next_bool() { Epoch::ZERO } else { self.random_epoch(input, node) },
            membership: if input.next_bool() { Txid::ZERO } else { self.random_txid(input, node) },
            versions: if input.next_byte() == 3 {
                VersionRange::new(Version::new(2), Version::new(3)).expect("a range")
            } else {
                SUPPORTED_VERSIONS
            },
            client_addr: String::new(),
            lives: if input.next_byte() == 9 {
                random_boot_tokens(input)
            } else {
                BootTokens::first(BootToken::new(u64::from(node_id.get())))
            },
        }
    }

    fn random_rejection(&self, input: &mut FuzzInput<'_>) -> Rejection {
        match input.next_below(5) {
            0 => Rejection::NotMember { version: Txid::ZERO },
            4 => Rejection::OldDisk,
            1 => Rejection::WrongCluster { members: self.membership.clone() },
            2 => Rejection::NotBefore {
                epoch: Epoch::new(input.next_number() | 1),
                wait: Micros::new(input.next_number()),
            },
            _ => Rejection::WrongDisk,
        }
    }

    fn random_snapshot_header(&self, input: &mut FuzzInput<'_>, node: &Node) -> SnapshotHeader {
        let at = match input.next_bool() {
            true => self.last_generated_position,
            false => self.random_position(input, node),
        };
        let digest = match input.next_bool() {
            true => random_tree(input).digest(),
            false => Digest::ZERO,
        };
        SnapshotHeader {
            at,
            membership: self.membership.clone(),
            digest,
            bytes: input.next_number(),
        }
    }

    fn random_snapshot_chunk(&self, input: &mut FuzzInput<'_>) -> Message {
        let mut tree = random_tree(input);
        let id = ConnId::new(1);
        tree.open_snapshot(id);
        let (items, last) = tree.read_snapshot(id, 1 + input.next_below(200));
        let mut bytes = Vec::new();
        items.iter().for_each(|item| stream::encode_item(item, &mut bytes));
        bytes.truncate(bytes.len() - input.next_below(2));
        let from = u64::from(input.next_byte() / 64);
        Message::SnapshotChunk { from, bytes: bytes.into(), last }
    }

    fn random_forward(&mut self, input: &mut FuzzInput<'_>) -> Message {
        if input.next_below(4) == 0 {
            let origins = vec![self.next_origin(input)];
            return Message::ForwardRefused { seqs: origins, why: RefuseReason::Busy };
        }
        let count = input.next_below(4);
        let requests = (0..count)
            .map(|_| ForwardedWrite {
                origin: self.next_origin(input),
                body: random_command(input),
            })
            .collect();
        Message::Forward { requests }
    }

    fn random_read_index(&self, input: &mut FuzzInput<'_>, node: &Node) -> Message {
        let id = read_index_id(input);
        match input.next_bool() {
            true => Message::ReadIndex { id },
            false => Message::ReadIndexAck { id, index: self.random_txid(input, node) },
        }
    }

    fn next_origin(&mut self, input: &mut FuzzInput<'_>) -> RequestOrigin {
        self.last_origin_seq += 1;
        let seq = if input.next_bool() { self.last_origin_seq } else { input.next_number() };
        RequestOrigin { boot: u64::from(input.next_byte() % 4), seq }
    }

    /// The id of a sender's ensemble, and the digest of its initial member list. Usually, both
    /// match those of the tested node.
    fn cluster_identity(
        &self,
        input: &mut FuzzInput<'_>,
        node: &Node,
    ) -> (Option<ClusterId>, MemberListDigest) {
        let list_digest = self.membership.list_digest();
        match input.next_byte() {
            5 => (None, MemberListDigest::new(input.next_number())),
            6 => (Some(ClusterId::new(input.next_number())), list_digest),
            7 => (None, list_digest),
            _ => (node.ensemble().committed().cluster(), list_digest),
        }
    }
}

/// Often returns one of the two highest ids, with which a follower requests or declines the leader's
/// ACKs.
fn read_index_id(input: &mut FuzzInput<'_>) -> u64 {
    match input.next_byte() {
        128..224 => u64::MAX,
        224.. => u64::MAX - 1,
        small => u64::from(small),
    }
}

fn leader_info(epoch: Epoch) -> Message {
    let (ping, sync) = (Micros::millis(100), Micros::millis(800));
    Message::LeaderInfo {
        epoch,
        version: Version::FIRST,
        commit: Txid::ZERO,
        client_addr: String::new(),
        ping,
        sync,
    }
}

/// Usually returns one of the two other voters, and sometimes the node itself or an unknown node.
fn random_peer(input: &mut FuzzInput<'_>) -> NodeId {
    NodeId::new(match input.next_byte() {
        250.. => 9,
        240.. => 1,
        small => 2 + u32::from(small % 2),
    })
}

fn random_incarnation(input: &mut FuzzInput<'_>) -> Incarnation {
    Incarnation::new(match input.next_byte() {
        240.. => 9,
        small => 2 + u64::from(small % 2),
    })
}

fn random_boot_tokens(input: &mut FuzzInput<'_>) -> BootTokens {
    let random_token = |input: &mut FuzzInput<'_>| BootToken::new(1 + input.next_below(4) as u64);
    let recorded = input
        .next_bool()
        .then(|| RecordedToken { at: Txid::first(Epoch::new(1)), life: random_token(input) });
    BootTokens { recorded, drawn: (0..input.next_below(3)).map(|_| random_token(input)).collect() }
}

fn random_command(input: &mut FuzzInput<'_>) -> Payload {
    let path = Path::parse(["a", "a/b", "c", "a/b/d"][input.next_below(4)]).expect("a path");
    match input.next_below(4) {
        3 => Command::Clear { path },
        0 => Command::Add { path, value: input.next_bytes().into() },
        1 => Command::Delete { path, recursive: input.next_bool() },
        _ => Command::Set { path, value: input.next_bytes().into() },
    }
    .encode()
}

/// Creates a tree by executing up to two commands, which the input determines.
fn random_tree(input: &mut FuzzInput<'_>) -> Store {
    let mut tree = Store::empty();
    for counter in 1..=input.next_below(3) as u64 {
        let meta =
            EntryMeta { revision: Revision::new(counter), time: WallTime::from_millis(counter) };
        let _ = tree.apply(meta, &random_command(input));
    }
    tree
}
