//! The requests and replies of multi and multiRead.

use crate::connection::{Connection, STAT, create, encoded, failure, only_op, path, read};
use std::assert_matches;
use zabkeeper_tree::api::{
    NameList, ZkError, ZkLifetime, ZkOp, ZkOpFailure, ZkOpResult, ZkRead, ZkRequest, ZkResponse,
};
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::client::{AclItem, Create, Request, Response};

fn create_op(opcode: Opcode, flags: i32) -> Request {
    Request::Create(Create { opcode, flags, ttl_millis: 100, ..create("/a") })
}

fn check(path: &str) -> Request {
    Request::Check { path: path.into(), version: 3 }
}

fn get_data(path: &str) -> Request {
    Request::GetData { path: path.into(), watch: true }
}

#[test]
fn flags_decide_on_the_kind_of_node_and_of_result() {
    for (opcode, flags, expected_lifetime, stat) in [
        (Opcode::Create, 0, ZkLifetime::Persistent, None),
        (Opcode::Create2, 1, ZkLifetime::Ephemeral, Some(STAT)),
        (Opcode::Create, 4, ZkLifetime::Container, Some(STAT)),
        (Opcode::CreateContainer, 4, ZkLifetime::Container, Some(STAT)),
        (Opcode::CreateContainer, 0, ZkLifetime::Persistent, None),
        (Opcode::CreateTtl, 5, ZkLifetime::TimeToLive(100), Some(STAT)),
        (Opcode::CreateTtl, 0, ZkLifetime::Persistent, None),
    ] {
        let mut connection = Connection::established();
        let op = only_op(connection.send(&Request::Multi(vec![create_op(opcode, flags)])));
        assert_matches!(op, ZkOp::Create { lifetime, .. } if lifetime == expected_lifetime);
        let written = ZkResponse::Written(Ok(vec![ZkOpResult::Created(path("a"), STAT)]));
        let expected = Response::Multi(vec![Response::Created("/a".into(), stat)]);
        assert_eq!(connection.reply(Opcode::Multi, written).1, expected, "{opcode:?} {flags}");
    }
}

#[test]
fn each_operation_has_a_result() {
    let request = Request::Multi(vec![
        check("/a"),
        Request::SetData { path: "/a".into(), data: Some(vec![]), version: 3 },
        Request::Delete { path: "/a".into(), version: 4 },
    ]);
    let mut connection = Connection::established();
    let ops = vec![
        ZkOp::Check { path: path("a"), version: 3 },
        ZkOp::SetData { path: path("a"), data: Some(vec![].into()), version: 3 },
        ZkOp::Delete { parent: path(""), name: "a".into(), version: 4 },
    ];
    assert_eq!(connection.send(&request), ZkRequest::Write(ops));
    let results = vec![ZkOpResult::Done, ZkOpResult::Updated(STAT), ZkOpResult::Done];
    let expected = Response::Multi(vec![Response::Empty, Response::Stat(STAT), Response::Empty]);
    assert_eq!(connection.reply(Opcode::Multi, ZkResponse::Written(Ok(results))).1, expected);

    let empty = connection.round_trip(&Request::Multi(vec![]), ZkResponse::Written(Ok(vec![])));
    assert_eq!(empty, Response::Multi(vec![]));
}

#[test]
fn failed_multi_has_a_code_for_each_operation_but_none_in_its_header() {
    let ops = vec![check("/a"), create_op(Opcode::Create, 9), check("/b"), check("/c")];
    let mut connection = Connection::established();
    let expected_ops =
        vec![ZkOp::Check { path: path("a"), version: 3 }, ZkOp::Fail(ZkError::BadArguments)];
    assert_eq!(connection.send(&Request::Multi(ops)), ZkRequest::Write(expected_ops));
    let failure = ZkOpFailure { index: 1, error: ZkError::BadArguments };
    let (header, response) = connection.reply(Opcode::Multi, ZkResponse::Written(Err(failure)));
    assert_eq!(header.error, 0);
    assert_eq!(response, Response::Multi([0, -8, -2, -2].map(Response::Error).into()));
}

#[test]
fn operation_of_another_type_fails_the_whole_request() {
    let set_acl = Request::SetAcl { path: "/a".into(), acl: vec![AclItem::open()], version: -1 };
    let get_children2 = Request::GetChildren2 { path: "/a".into(), watch: false };
    let mut connection = Connection::established();
    for request in [
        Request::Multi(vec![check("/a"), get_data("/a")]),
        Request::Multi(vec![check("invalid"), set_acl]),
        Request::Multi(vec![Request::Multi(vec![])]),
        Request::MultiRead(vec![get_data("/a"), check("/a")]),
        Request::MultiRead(vec![get_children2]),
    ] {
        assert_eq!(connection.send(&request), failure(ZkError::Marshalling), "{request:?}");
        let reply = connection.reply(Opcode::Multi, ZkResponse::Error(ZkError::Marshalling));
        assert_eq!(reply.1, Response::Error(-5));
    }
}

#[test]
fn ttl_flags_without_a_ttl_fail_the_whole_request_unless_an_earlier_operation_fails() {
    let request = Request::Multi(vec![check("/a"), create_op(Opcode::Create, 5)]);
    let expected_ops =
        vec![ZkOp::Check { path: path("a"), version: 3 }, ZkOp::Fail(ZkError::Marshalling)];
    let mut connection = Connection::established();
    for (index, error, expected) in [
        (0, ZkError::NoNode, Response::Multi([-101, -2].map(Response::Error).into())),
        (1, ZkError::Marshalling, Response::Error(-5)),
    ] {
        assert_eq!(connection.send(&request), ZkRequest::Write(expected_ops.clone()));
        let written = ZkResponse::Written(Err(ZkOpFailure { index, error }));
        assert_eq!(connection.reply(Opcode::Multi, written).1, expected);
    }
}

#[test]
fn reads_of_a_multi_read_fail_independently_and_set_no_watch() {
    let get_children = Request::GetChildren { path: "/".into(), watch: true };
    let request = Request::MultiRead(vec![get_data("/a"), get_data("invalid"), get_children]);
    let reads = vec![
        ZkRead::GetData(path("a")),
        ZkRead::Fail(ZkError::NoNode),
        ZkRead::GetChildren(path("")),
    ];
    let mut connection = Connection::established();
    assert_eq!(connection.send(&request), read(ZkRead::Multi(reads)));
    let responses = vec![
        ZkResponse::Data(None, STAT),
        ZkResponse::Error(ZkError::NoNode),
        ZkResponse::Children(NameList::default(), STAT),
    ];
    let expected =
        vec![Response::Data(None, STAT), Response::Error(-101), Response::Children(vec![], None)];
    let (_, response) = connection.reply(Opcode::MultiRead, ZkResponse::Multi(responses));
    assert_eq!(response, Response::Multi(expected));
}

#[test]
fn each_operation_counts_towards_the_cost() {
    for request in [
        Request::Multi(vec![check("/a"); 1000]),
        Request::Multi(vec![check("invalid"); 1000]),
        Request::MultiRead(vec![get_data("/a"); 1000]),
    ] {
        assert_eq!(Connection::established().decode_inbound(&encoded(&request)).bytes, 64_000);
    }
}
