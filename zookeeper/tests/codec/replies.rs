//! The records of replies and events.

use crate::connection::{Connection, STAT, ZXID, create, failure, only_frame, path, raw_packet};
use zabkeeper_tree::api::{
    Acl, AclEntry, NameList, Permissions, RequestResult, ZkError, ZkEvent, ZkEventKind, ZkId,
    ZkOpFailure, ZkOpResult, ZkResponse,
};
use zabkeeper_tree::service::Reply;
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::client::{AclItem, Create, Event, ReplyHeader, Request, Response};

fn names(texts: &[&str]) -> NameList {
    let mut list = NameList::default();
    for text in texts {
        list.push(text);
    }
    list
}

fn round_trip(request: Request, response: ZkResponse) -> Response {
    Connection::established().round_trip(&request, response)
}

/// Both sides share the code for Stats and headers, so a round trip cannot check their layout.
#[test]
fn get_data_has_the_layout_of_zookeeper() {
    let mut connection = Connection::established();
    connection.decode(b"\0\0\0\x0f\0\0\0\x01\0\0\0\x04\0\0\0\x02/a\0");
    let output = connection.encode(ZkResponse::Data(Some(b"hi".as_slice().into()), STAT));
    let hex: String = output.iter().map(|byte| format!("{byte:02x}")).collect();
    let expected = "0000005a 00000001 000000000000002a 00000000 00000002 6869 \
        0000000000000001 0000000000000002 0000000000000003 0000000000000004 \
        00000005 00000006 00000007 0000000000000008 00000009 0000000a 000000000000000b";
    assert_eq!(hex, expected.replace(' ', ""));
}

#[test]
fn only_the_newer_opcodes_return_a_stat() {
    let created = ZkResponse::Written(Ok(vec![ZkOpResult::Created(path("a/b"), STAT)]));
    for (opcode, stat) in [
        (Opcode::Create, None),
        (Opcode::Create2, Some(STAT)),
        (Opcode::CreateContainer, Some(STAT)),
        (Opcode::CreateTtl, Some(STAT)),
    ] {
        let request = Request::Create(Create { opcode, ..create("/a/b") });
        assert_eq!(round_trip(request, created.clone()), Response::Created("/a/b".into(), stat));
    }
    let children = ZkResponse::Children(names(&["x", "é"]), STAT);
    for (request, stat) in [
        (Request::GetChildren { path: "/".into(), watch: false }, None),
        (Request::GetChildren2 { path: "/".into(), watch: false }, Some(STAT)),
    ] {
        let expected = Response::Children(vec!["x".into(), "é".into()], stat);
        assert_eq!(round_trip(request, children.clone()), expected);
    }
}

#[test]
fn null_data_differs_from_empty_data() {
    for data in [None, Some(vec![])] {
        let request = Request::GetData { path: "/a".into(), watch: false };
        let response = ZkResponse::Data(data.clone().map(Into::into), STAT);
        assert_eq!(round_trip(request, response), Response::Data(data, STAT));
    }
}

#[test]
fn each_result_reaches_the_client() {
    let text = || "/a".to_owned();
    let written = |result| ZkResponse::Written(Ok(vec![result]));
    let read_only = Acl::new(vec![AclEntry { permissions: Permissions::READ, id: ZkId::anyone() }]);
    for (request, response, expected) in [
        (Request::Ping, ZkResponse::Empty, Response::Empty),
        (Request::Delete { path: text(), version: 1 }, written(ZkOpResult::Done), Response::Empty),
        (
            Request::SetData { path: text(), data: None, version: 1 },
            written(ZkOpResult::Updated(STAT)),
            Response::Stat(STAT),
        ),
        (
            Request::Exists { path: text(), watch: true },
            ZkResponse::Stat(STAT),
            Response::Stat(STAT),
        ),
        (
            Request::GetAcl { path: text() },
            ZkResponse::Acl(Acl::OPEN, STAT),
            Response::Acl(vec![AclItem::open()], STAT),
        ),
        (
            Request::GetAcl { path: text() },
            ZkResponse::Acl(read_only, STAT),
            Response::Acl(vec![AclItem::new(Permissions::READ, "world", "anyone")], STAT),
        ),
        (Request::Sync { path: "a//".into() }, ZkResponse::Empty, Response::Synced("a//".into())),
        (Request::GetAllChildrenNumber { path: text() }, ZkResponse::Count(3), Response::Count(3)),
        (
            Request::GetEphemerals { prefix: text() },
            ZkResponse::Paths(names(&["/a/b"])),
            Response::Paths(vec!["/a/b".into()]),
        ),
        (
            Request::AddWatch { path: text(), is_recursive: false },
            ZkResponse::Empty,
            Response::Empty,
        ),
    ] {
        assert_eq!(round_trip(request, response), expected);
    }
}

#[test]
fn error_reply_is_only_a_header() {
    let node_exists = ZkOpFailure { index: 0, error: ZkError::NodeExists };
    for (request, response, code) in [
        (Request::Create(create("/a")), ZkResponse::Written(Err(node_exists)), -110),
        (Request::GetChildren { path: "/".into(), watch: false }, ZkResponse::TooLarge, -5),
        (Request::Multi(vec![]), ZkResponse::Error(ZkError::SessionExpired), -112),
        (Request::Sync { path: "/".into() }, ZkResponse::Error(ZkError::SessionExpired), -112),
    ] {
        let mut connection = Connection::established();
        connection.send(&request);
        let output = connection.encode(response);
        let (header, record) = ReplyHeader::decode(only_frame(&output)).unwrap();
        assert_eq!((header.error, record.len()), (code, 0));
    }
}

#[test]
fn unknown_result_is_reported_as_a_lost_connection() {
    let mut connection = Connection::established();
    connection.send(&Request::Create(create("/a")));
    let mut output = Vec::new();
    let reply = Reply { id: 0, result: &RequestResult::Unknown, is_event: false };
    connection.codec.encode(reply, &mut output);
    assert_eq!(ReplyHeader::decode(only_frame(&output)).unwrap().0.error, -4);
}

#[test]
fn reconfig_and_sasl_are_disabled() {
    let mut connection = Connection::established();
    connection.decode(&raw_packet(Opcode::Sasl.code(), |writer| {
        writer.buffer(Some(b""));
    }));
    assert_eq!(connection.reply(Opcode::Sasl, ZkResponse::Empty).1, Response::Token(None));
    let reconfig = raw_packet(Opcode::Reconfig.code(), |writer| {
        writer.buffer(None).string("3").buffer(None).long(-1);
    });
    assert_eq!(connection.decode(&reconfig), failure(ZkError::ReconfigDisabled));
}

#[test]
fn event_has_its_zxid_and_answers_no_request() {
    let mut connection = Connection::established();
    connection.send(&Request::Ping);
    let kind = ZkEventKind::ChildrenChanged;
    let output = connection.encode(ZkResponse::Event(ZkEvent { kind, path: path("") }));
    let (header, record) = ReplyHeader::decode(only_frame(&output)).unwrap();
    assert_eq!(header, ReplyHeader { xid: -1, zxid: ZXID, error: 0 });
    assert_eq!(record, b"\0\0\0\x04\0\0\0\x03\0\0\0\x01/");
    assert_eq!(Event::decode(record), Ok(Event { kind, path: "/".into() }));
    assert_eq!(connection.codec.stats().queued, 1);
}
