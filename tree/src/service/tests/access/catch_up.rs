//! A node that has not caught up since its start does not decide with the permissions of the past.

use super::*;
use crate::api::{Attachment, SessionSeq};
use core::assert_matches;
use zabkeeper_core::types::SessionId;

const LEADERLESS: NodeBacklog = NodeBacklog { is_leaderless: true, ..NO_BACKLOG };
const LOCAL: ReadLevel = ReadLevel::Local(Revision::ZERO);

fn get_at(level: ReadLevel) -> Op {
    Op::Read { query: Query::Get { path: path("a") }, level }
}

fn watch_history() -> Op {
    let watch = Watch { path: path("a"), scope: WatchScope::Subtree, values: true };
    Op::Read { query: Query::Watch { watch, after: Some(Revision::ZERO) }, level: LOCAL }
}

fn starting_node(freshness: Freshness, has_tls: bool) -> AccessHarness {
    let mut harness = AccessHarness::new(AccessMode::Off);
    harness.apply_as_admin(set_key("a"));
    harness.node.transport.freshness = Some(freshness);
    harness.node.service.set_authenticates_members(has_tls);
    harness
}

#[test]
fn requests_wait_for_the_permissions_that_the_log_has_yet_to_bring() {
    let attachment = Attachment { session: SessionId::new(1), since: Revision::new(1) };
    let seq = SessionSeq { attachment, sequence: 1, first_unacked: 1 };
    for op in [
        get_at(LOCAL),
        list(),
        watch_history(),
        Op::Write(Command::Sequenced(seq, Box::new(set_key("a")))),
        Op::Operator(Box::new(OperatorRequest::Identify)),
    ] {
        for has_token in [true, false] {
            let mut harness = starting_node(Freshness::Outdated, true);
            let conn =
                if has_token { harness.connect_with_ann_token() } else { harness.node.connect() };
            harness.node.send(conn, 1, op.clone());
            let requests = harness.node.read_all();
            let [lookup] = requests.as_slice() else { panic!("{op:?}: {requests:?}") };
            assert_matches!(lookup.request, Request::Read { level: ReadLevel::Linearizable, .. });
            harness.change(AccessCommand::SetMode(AccessMode::On));
            harness.change(AccessCommand::DeleteUser { user: name("ann") });
            harness.execute(requests);
            assert_eq!(harness.replies(conn), [refused(Refusal::AuthenticationRequired)], "{op:?}");
        }
    }
}

#[test]
fn without_a_leader_only_admin_reads_until_the_node_has_caught_up() {
    let mut harness = starting_node(Freshness::Recovered(Revision::new(4)), true);
    harness.node.backlog = LEADERLESS;
    let admin = harness.connect_with_tls(VerifiedIdentity::Admin);
    let ann = harness.connect_as("ann");
    let shows_digest =
        |harness: &mut AccessHarness, conn| match response(harness.call(conn, Op::Status)) {
            Response::Status(status) => status.known_digest().is_some(),
            response => panic!("{response:?}"),
        };
    response(harness.call(admin, get_at(LOCAL)));
    assert_eq!(harness.call(ann, get_at(LOCAL)), refused(Refusal::NoLeader));
    assert!(shows_digest(&mut harness, admin) && !shows_digest(&mut harness, ann));

    harness.node.transport.freshness = None;
    response(harness.call(ann, get_at(LOCAL)));
    assert!(shows_digest(&mut harness, ann));
}

#[test]
fn without_tls_a_node_answers_only_from_its_recovered_state() {
    let recovered = Freshness::Recovered(Revision::new(4));
    for (freshness, op, is_answered) in [
        (recovered, get_at(LOCAL), true),
        (recovered, list(), true),
        (recovered, get_at(ReadLevel::Local(Revision::new(5))), false),
        (recovered, watch_history(), false),
        (Freshness::Outdated, get_at(LOCAL), false),
    ] {
        let mut harness = starting_node(freshness, false);
        harness.node.backlog = LEADERLESS;
        let conn = harness.node.connect();
        let result = harness.call(conn, op.clone());
        assert_eq!(result != refused(Refusal::NoLeader), is_answered, "{op:?}: {result:?}");
    }
}

#[test]
fn words_that_show_keys_wait_too() {
    let mut harness = starting_node(Freshness::Outdated, true);
    assert!(!harness.answers_word(Some("ann"), *b"dump"));
    assert!(harness.answers_word(Some("ann"), *b"srvr"));
    harness.node.transport.freshness = None;
    assert!(harness.answers_word(Some("ann"), *b"dump"));
}
