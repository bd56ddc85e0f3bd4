//! Large values, derived passwords and checks of ACLs reach the log only at their feature level.

use super::*;
use crate::api::{MAX_LARGE_VALUE_BYTES, ParentPolicy, Step, Txn};
use crate::store::MAX_VALUE_BYTES;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Version;

fn harness_at_level(level: u8) -> ServiceHarness {
    let mut harness = ServiceHarness::new(|limits| limits.max_value_bytes = MAX_LARGE_VALUE_BYTES);
    harness.transport.store.set_feature_level(Version::new(level));
    harness
}

fn only_command(requests: &[ClientRequest<Query>]) -> Command {
    let [ClientRequest { request: Request::Write(bytes), .. }] = requests else {
        panic!("not one write")
    };
    Command::decode(bytes).unwrap()
}

#[test]
fn password_is_derived_only_for_a_new_session_with_the_setting_and_the_level() {
    let resumed = Some(SessionId::new(1));
    for (level, is_set, session, is_derived) in [
        (5, true, None, true),
        (4, true, None, false),
        (5, false, None, false),
        (5, true, resumed, false),
    ] {
        let mut harness = harness_at_level(level);
        harness.service.set_derives_session_passwords(is_set);
        let conn = harness.accept_zookeeper();
        let ZkRequest::Connect(connect) = handshake(0) else { unreachable!() };
        let requests = harness.submit(conn, [ZkRequest::Connect(ZkConnect { session, ..connect })]);
        let Command::ZooKeeper(command) = only_command(&requests) else { panic!("{requests:?}") };
        assert_eq!(matches!(command, ZkCommand::OpenWithDerivedPassword { .. }), is_derived);
        // The reply must match the command, even if the level rises in between.
        harness.transport.store.set_feature_level(Version::new(5));
        harness.deliver_result_to_all(&requests, &session_reply());
        assert_eq!(harness.packets(conn)[0].contains("password: Some"), is_derived);
    }
}

#[test]
fn a_check_of_an_acl_is_logged_only_from_level_6() {
    let steps = vec![Step::CheckNoAcl(path("a"))];
    let in_then = Txn { then: steps.clone(), ..Txn::default() };
    for txn in [in_then, Txn { otherwise: steps, ..Txn::default() }] {
        for (level, logged_count) in [(5, 0), (6, 1)] {
            let mut harness = harness_at_level(level);
            let conn = harness.connect();
            harness.send(conn, 1, Op::Write(Command::Txn(txn.clone())));
            assert_eq!(harness.read_all().len(), logged_count);
        }
    }
}

#[test]
fn data_above_the_limit_of_the_level_is_not_logged() {
    for (level, limit) in [(4, MAX_VALUE_BYTES), (5, MAX_LARGE_VALUE_BYTES)] {
        for (bytes, logged_bytes) in [(limit, limit), (limit + 1, 0)] {
            let mut harness = harness_at_level(level);
            let conn = harness.open_zookeeper_session();
            let requests = harness.submit(conn, [set_data(bytes)]);
            assert_eq!(only_command(&requests).max_value_bytes(), logged_bytes);
        }
    }
}

#[test]
fn large_multi_closes_its_connection_below_the_level() {
    let ZkRequest::Write(ops) = set_data(MAX_VALUE_BYTES) else { unreachable!() };
    let multi = ZkRequest::Write([ops.clone(), ops].concat());
    let mut harness = harness_at_level(4);
    let [early, late] = [(); 2].map(|()| harness.open_zookeeper_session());
    assert_eq!(harness.submit(early, [multi.clone()]).len(), 0);
    assert!(harness.packets(early).is_empty());
    assert_eq!(
        harness.transport.closed_conns,
        [(early, Some(ClientFault::Refused(Refusal::TooLarge)))]
    );
    harness.transport.store.set_feature_level(Version::new(5));
    assert_eq!(harness.submit(late, [multi]).len(), 1);
}

#[test]
fn native_writes_keep_their_limits() {
    let mut harness = harness_at_level(5);
    let value = |bytes| Payload::from(vec![0; bytes]);
    let step =
        Step::Set { path: path("a"), value: value(MAX_VALUE_BYTES), parents: ParentPolicy::Make };
    for command in [
        Command::Set { path: path("a"), value: value(MAX_VALUE_BYTES + 1) },
        Command::Txn(Txn { then: vec![step; 2], ..Txn::default() }),
    ] {
        let op = Ok(Op::Write(command));
        let request = InboundRequest { id: 1, timeout: Micros::millis(5_000), bytes: 0, op };
        harness.service.submit_local(at_millis(0), request, node_status);
        let refusal = RequestResult::Refused(Refusal::TooLarge);
        assert_eq!(harness.service.next_local_reply(), Some((1, refusal)));
    }
}

#[test]
fn undelete_is_refused_below_the_level() {
    let mut harness = harness_at_level(4);
    let op = Ok(Op::Write(Command::Undelete(vec![])));
    let request = InboundRequest { id: 1, timeout: Micros::millis(5_000), bytes: 0, op };
    harness.service.submit_local(at_millis(0), request, node_status);
    let refusal = RequestResult::Refused(Refusal::Unsupported);
    assert_eq!(harness.service.next_local_reply(), Some((1, refusal)));
}
