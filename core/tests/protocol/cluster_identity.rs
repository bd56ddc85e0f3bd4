//! Tests how nodes recognise the members of their ensemble: before the ensemble has formed, while
//! it forms, and afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{
    BootToken, ClusterId, ConnId, Digest, Epoch, Incarnation, MemberListDigest, NodeId, Now, Txid,
    WallTime,
};
use zabkeeper_core::zab::{
    Action, Actions, BootTokens, Config, Entry, EntryBody, EpochPromise, Event, FollowerInfo,
    Identity, JournalState, LogBase, Member, Membership, Message, Node, Position, Record,
    RecordedToken, Rejection, SUPPORTED_VERSIONS,
};

const OUR_CLUSTER: ClusterId = ClusterId::new(7);
const OTHER_CLUSTER: ClusterId = ClusterId::new(8);
const CONN: ConnId = ConnId::new(1);

fn first_txid() -> Txid {
    Txid::first(Epoch::new(1))
}

fn incarnation_of(id: NodeId) -> Incarnation {
    Incarnation::new(u64::from(id.get()))
}

fn initial_membership(voters: u32) -> Arc<Membership> {
    let member = |id| (NodeId::new(id), Member::initial(format!("h{id}:1"), format!("h{id}:2")));
    Arc::new(Membership::initial((1..=voters).map(member).collect()))
}

/// The membership of three nodes after their ensemble has formed.
fn formed_membership() -> Arc<Membership> {
    let mut members: BTreeMap<NodeId, Member> = initial_membership(3).members().clone();
    for (id, member) in &mut members {
        member.incarnation = Some(incarnation_of(*id));
        member.life = Some(RecordedToken { at: first_txid(), life: BootToken::new(1) });
    }
    Arc::new(Membership::new(first_txid(), OUR_CLUSTER, members))
}

/// Returns the journal of node 1 after `records` were written.
fn journal_with(voters: u32, records: &[Record]) -> JournalState {
    let mut state =
        JournalState::new(LogBase { at: Position::ZERO, membership: initial_membership(voters) });
    records.iter().for_each(|record| state.apply(record).unwrap());
    state
}

/// Starts node 1 for the first time. `seed` becomes its boot token, the random number that
/// identifies this start.
fn start_node(mut state: JournalState, voters: u32, seed: u64, out: &mut Actions) -> Node {
    let node = NodeId::new(1);
    let list_digest = initial_membership(voters).list_digest();
    state.apply(&state.boot_record(node, BootToken::new(seed))).unwrap();
    let applied = state.log.base().at;
    let recovered = state.into_recovered(
        Identity { list: list_digest, node, incarnation: incarnation_of(node) },
        applied,
    );
    Node::restore(Config::new(node), recovered, seed, Now::default(), out).unwrap()
}

/// The records that node 1 writes while an ensemble of three nodes forms.
fn formation_records() -> Vec<Record> {
    let body = EntryBody::Membership(formed_membership());
    let entry = Entry::new(Position::ZERO, first_txid(), WallTime::default(), None, body);
    let epoch = Epoch::new(1);
    let leader = NodeId::new(3);
    vec![
        Record::Promise(EpochPromise { epoch, leader }),
        Record::Enter(epoch),
        Record::append(vec![entry]),
    ]
}

/// Starts node 1 with a journal of `records`, and returns the cluster id in its last vote.
fn advertised_cluster(records: &[Record]) -> Option<ClusterId> {
    let mut out = Actions::new();
    start_node(journal_with(3, records), 3, 1, &mut out);
    let mut votes = out.actions.iter().filter_map(|action| match action {
        Action::Notify { vote, .. } => Some(vote.cluster),
        _ => None,
    });
    votes.next_back().expect("it votes")
}

/// Starts node 1 with a journal of `records`. Then node 2 connects, and reports the cluster id
/// `cluster` and the digest `list_digest` of its initial member list. Returns the reason why node 1
/// rejects the connection, or `None` if node 1 accepts it.
fn rejection_reason(
    records: &[Record],
    cluster: Option<ClusterId>,
    list_digest: MemberListDigest,
) -> Option<&'static str> {
    let mut out = Actions::new();
    let mut node = start_node(journal_with(3, records), 3, 1, &mut out);
    let id = NodeId::new(2);
    let info = FollowerInfo {
        node: id,
        cluster,
        list: list_digest,
        incarnation: incarnation_of(id),
        lives: BootTokens::first(BootToken::new(1)),
        accepted: Epoch::new(1),
        membership: Txid::ZERO,
        versions: SUPPORTED_VERSIONS,
        client_addr: String::new(),
    };
    let mut out = Actions::new();
    node.handle(Now::default(), Event::Accepted(CONN), &mut out);
    let msg = Message::FollowerInfo(info);
    node.handle(Now::default(), Event::Received { conn: CONN, msg }, &mut out);
    out.actions.iter().find_map(|action| match action {
        Action::Send { msg: Message::Rejected(Rejection::WrongCluster { .. }), .. } => Some("list"),
        Action::Send { msg: Message::Rejected(Rejection::WrongDisk), .. } => Some("disk"),
        _ => None,
    })
}

/// Forms an ensemble that consists only of node 1.
fn form_single_node(seed: u64) -> (JournalState, ClusterId) {
    let mut out = Actions::new();
    let mut state = journal_with(1, &[]);
    let mut node = start_node(state.clone(), 1, seed, &mut out);
    while !out.actions.is_empty() {
        let action = out.actions.remove(0);
        if let Action::Persist { id, record } = action {
            state.apply(&record).unwrap();
            node.handle(Now::default(), Event::Persisted(id), &mut out);
        }
    }
    let cluster = node.ensemble().committed().cluster().expect("it has formed");
    (state, cluster)
}

#[test]
fn ensembles_on_same_addresses_get_different_ids() {
    let (journal, cluster) = form_single_node(1);
    assert_ne!(form_single_node(2).1, cluster);
    let restarted = start_node(journal, 1, 3, &mut Actions::new());
    assert_eq!(restarted.ensemble().committed().cluster(), Some(cluster), "a restart keeps the id");
}

#[test]
fn node_advertises_cluster_id_after_formation_commits() {
    let mut records = formation_records();
    assert_eq!(advertised_cluster(&[]), None);
    assert_eq!(advertised_cluster(&records), None, "logged, and perhaps not committed");
    let mut truncated = records.clone();
    truncated.push(Record::Truncate(Position::ZERO));
    assert_eq!(advertised_cluster(&truncated), None);
    records.push(Record::Commit(first_txid()));
    assert_eq!(advertised_cluster(&records), Some(OUR_CLUSTER));
}

#[test]
fn installed_snapshot_sets_cluster_id() {
    let at = Position { txid: Txid::first(Epoch::new(2)), ..Position::ZERO };
    let promise = EpochPromise { epoch: Epoch::new(2), leader: NodeId::new(3) };
    let base = LogBase { at, membership: formed_membership() };
    let install = Record::Install { base, stage: 1, digest: Digest::ZERO };
    assert_eq!(advertised_cluster(&[Record::Promise(promise), install]), Some(OUR_CLUSTER));
}

#[test]
fn member_list_digests_are_compared_until_formation() {
    let list_digest = initial_membership(3).list_digest();
    let other = initial_membership(4).list_digest();
    let mut committed = formation_records();
    committed.push(Record::Commit(first_txid()));
    for unformed in [Vec::new(), formation_records()] {
        assert_eq!(rejection_reason(&unformed, None, list_digest), None);
        assert_eq!(rejection_reason(&unformed, Some(OUR_CLUSTER), list_digest), None);
        assert_eq!(rejection_reason(&unformed, None, other), Some("list"));
        assert_eq!(rejection_reason(&unformed, Some(OUR_CLUSTER), other), Some("list"));
    }
    assert_eq!(rejection_reason(&committed, None, list_digest), None, "it missed the forming");
    assert_eq!(rejection_reason(&committed, Some(OUR_CLUSTER), list_digest), None);
    assert_eq!(
        rejection_reason(&committed, Some(OUR_CLUSTER), other),
        None,
        "it was configured later"
    );
    assert_eq!(rejection_reason(&committed, None, other), Some("list"));
    assert_eq!(rejection_reason(&committed, Some(OTHER_CLUSTER), other), Some("list"));
    assert_eq!(
        rejection_reason(&committed, Some(OTHER_CLUSTER), list_digest),
        Some("disk"),
        "they formed apart"
    );
}
