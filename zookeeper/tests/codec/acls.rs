//! Auth packets, the ids of a connection, and the normalisation of ACLs.

use crate::connection::{Connection, create, encoded, only_frame, raw_packet, read};
use std::assert_matches;
use zabkeeper_tree::api::{Acl, Permissions, ZkError, ZkOp, ZkRead, ZkRequest, ZkResponse};
use zabkeeper_zookeeper::client::{AclItem, Create, Request, Response};
use zabkeeper_zookeeper::{CodecConfig, MAX_PACKET_BYTES, Opcode, digest_id};

/// The example in ZooKeeper's own tests, for the credentials `super:test`.
const SUPER_DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

pub(crate) fn auth(scheme: &str, credentials: &str) -> Request {
    Request::Auth { scheme: scheme.into(), credentials: credentials.into() }
}

pub(crate) fn item(permissions: u32, scheme: &str, id: &str) -> AclItem {
    AclItem::new(Permissions(permissions), scheme, id)
}

fn set_acl(acl: Vec<AclItem>) -> Request {
    Request::SetAcl { path: "/a".into(), acl, version: -1 }
}

pub(crate) fn normalise(
    connection: &mut Connection,
    acl: Vec<AclItem>,
) -> Result<Vec<AclItem>, ZkError> {
    let acl = match connection.send_write(&set_acl(acl)) {
        ZkOp::SetAcl { acl, .. } => acl,
        ZkOp::Fail(error) => return Err(error),
        other => panic!("unexpected: {other:?}"),
    };
    let Some(entries) = acl.entries() else { return Ok(vec![AclItem::open()]) };
    Ok(entries.iter().map(|it| item(it.permissions.0, it.id.scheme.name(), &it.id.id)).collect())
}

pub(crate) fn who_am_i(connection: &mut Connection) -> Vec<String> {
    match connection.round_trip(&Request::WhoAmI, ZkResponse::Empty) {
        Response::Ids(ids) => ids.iter().map(|(scheme, user)| format!("{scheme}={user}")).collect(),
        other => panic!("unexpected: {other:?}"),
    }
}

/// A connection whose ids nearly reach their limit.
fn connection_with_many_ids() -> Connection {
    let mut connection = Connection::established();
    for user in 0..80 {
        let request = connection.send(&auth("digest", &format!("u{user}:secret")));
        assert_matches!(request, ZkRequest::SetIds(_));
    }
    connection
}

#[test]
fn digest_id_is_the_user_and_the_hash_of_the_credentials() {
    assert_eq!(digest_id(b"super:test"), SUPER_DIGEST);
    assert_eq!(digest_id(b"abc"), "abc:qZk+NkcGgWq6PiVxeFDCbJzQ2J0=");
    assert!(digest_id(b"a:b:c").starts_with("a:"));
    assert_ne!(digest_id(b"a:\xfe"), digest_id(b"a:\xff"));
}

#[test]
fn address_has_the_text_form_of_java() {
    for (address, expected) in [
        ("10.0.0.1", "ip=10.0.0.1"),
        ("::ffff:10.0.0.1", "ip=10.0.0.1"),
        ("::1", "ip=0:0:0:0:0:0:0:1"),
        ("2001:DB8::a", "ip=2001:db8:0:0:0:0:0:a"),
    ] {
        let mut connection = Connection::accept(CodecConfig::default(), address).with_session();
        assert_eq!(who_am_i(&mut connection), [expected]);
    }
}

#[test]
fn auth_adds_an_id_once_and_is_answered_with_zxid_zero() {
    let mut connection = Connection::established();
    let ZkRequest::SetIds(ids) = connection.send(&auth("digest", "super:test")) else {
        panic!("the ids have not changed")
    };
    let ids: Vec<_> = ids.as_slice().iter().map(|id| id.id.as_str()).collect();
    assert_eq!(ids, ["10.0.0.1", SUPER_DIGEST]);
    assert_eq!(connection.send(&auth("digest", "super:test")), read(ZkRead::Nothing));
    assert_eq!(connection.send(&auth("ip", "")), read(ZkRead::Nothing));
    for _ in 0..3 {
        let (header, _) = connection.reply(Opcode::Auth, ZkResponse::Empty);
        assert_eq!((header.zxid, header.error), (0, 0));
    }
}

#[test]
fn only_the_configured_digest_becomes_super() {
    let mut config = CodecConfig::default();
    config.super_digest = Some(SUPER_DIGEST.into());
    assert!(!format!("{config:?}").contains(SUPER_DIGEST));
    let mut connection = Connection::accept(config, "10.0.0.1").with_session();
    connection.round_trip(&auth("digest", "super:wrong"), ZkResponse::Empty);
    assert_eq!(who_am_i(&mut connection), ["ip=10.0.0.1", "digest=super"]);
    connection.round_trip(&auth("digest", "super:test"), ZkResponse::Empty);
    assert!(who_am_i(&mut connection).contains(&"super=".to_owned()));
    let expanded = normalise(&mut connection, vec![item(31, "auth", "")]).unwrap();
    assert!(expanded.iter().all(|entry| entry.scheme == "digest"), "{expanded:?}");
}

#[test]
fn who_am_i_omits_the_ids_of_a_later_auth_packet() {
    let mut connection = Connection::established();
    connection.send(&Request::WhoAmI);
    connection.send(&auth("digest", "a:b"));
    let (_, response) = connection.reply(Opcode::WhoAmI, ZkResponse::Empty);
    assert_eq!(response, Response::Ids(vec![("ip".into(), "10.0.0.1".into())]));
}

#[test]
fn failed_auth_is_the_last_request() {
    let long_user = "u".repeat(4096);
    let schemes = ["", "world", "super", "sasl", "x509", "Digest"].map(|it| auth(it, "a:b"));
    for request in schemes.into_iter().chain([auth("digest", &long_user)]) {
        let mut connection = Connection::established();
        assert_eq!(connection.send(&request), ZkRequest::Disconnect);
        assert_eq!(connection.reply(Opcode::Auth, ZkResponse::Empty).1, Response::Error(-115));
    }
    let mut connection = connection_with_many_ids();
    assert_eq!(connection.send(&auth("digest", &long_user[..100])), ZkRequest::Disconnect);
}

#[test]
fn acl_keeps_its_order_and_loses_its_duplicates() {
    let entries = [
        item(1, "digest", "other:hash"),
        item(3, "world", "anyone"),
        item(0, "ip", "10.0.0.0/8"),
        item(1 << 31, "ip", "::1"),
    ];
    let mut connection = Connection::established();
    let repeated = [entries.as_slice(), entries.as_slice()].concat();
    assert_eq!(normalise(&mut connection, repeated), Ok(entries.into()));
    let op = connection.send_write(&set_acl(vec![AclItem::open(); 2]));
    assert_matches!(op, ZkOp::SetAcl { acl, .. } if acl == Acl::OPEN);
}

#[test]
fn invalid_acl_fails() {
    let mut connection = Connection::established();
    assert_eq!(normalise(&mut connection, vec![]), Err(ZkError::InvalidAcl));
    for (scheme, id) in [
        ("auth", ""),
        ("", ""),
        ("unknown", "a"),
        ("world", "someone"),
        ("super", ""),
        ("sasl", "a"),
        ("x509", "CN=a"),
        ("digest", "user"),
        ("digest", "user:"),
        ("digest", "a:b:c"),
        ("ip", "host"),
        ("ip", "10.0.0.0/33"),
    ] {
        let acl = vec![AclItem::open(), item(31, scheme, id)];
        assert_eq!(normalise(&mut connection, acl), Err(ZkError::InvalidAcl), "{scheme}:{id}");
    }
}

#[test]
fn auth_entry_stands_for_the_digests_at_the_time_of_the_request() {
    let mut connection = Connection::established();
    connection.send(&auth("digest", "a:1"));
    connection.send(&auth("digest", "b:2"));
    let acl = vec![item(5, "auth", "ignored"), item(1, "world", "anyone")];
    let expected = vec![
        item(5, "digest", &digest_id(b"a:1")),
        item(5, "digest", &digest_id(b"b:2")),
        item(1, "world", "anyone"),
    ];
    assert_eq!(normalise(&mut connection, acl), Ok(expected));

    // Kazoo encodes an empty id as null.
    let packet = raw_packet(Opcode::SetAcl.code(), |writer| {
        writer.string("/a").count(1).int(31).string("auth").buffer(None).int(-1);
    });
    let request = connection.decode(&packet);
    assert_matches!(request, ZkRequest::Write(ops) if matches!(ops[..], [ZkOp::SetAcl { .. }]));
}

#[test]
fn expansion_of_auth_entries_is_limited_and_counts_towards_the_cost() {
    let op = Request::Create(Create { acl: vec![item(31, "auth", "")], ..create("/a") });
    let mut connection = connection_with_many_ids();
    let cost = connection.decode_inbound(&encoded(&Request::Multi(vec![op.clone(); 100]))).bytes;
    assert!(cost > 100 * 3_900, "{cost}");

    let ZkRequest::Write(ops) = connection.send(&Request::Multi(vec![op; 10_000])) else {
        panic!("not a write")
    };
    assert!(ops.len() < MAX_PACKET_BYTES / 3_900, "{}", ops.len());
    assert_eq!(ops.last(), Some(&ZkOp::Fail(ZkError::BadArguments)));

    let distinct_entries = (0..60_000).map(|permissions| item(permissions, "auth", "")).collect();
    assert_eq!(normalise(&mut connection, distinct_entries), Err(ZkError::BadArguments));
}

#[test]
fn largest_packet_can_have_an_auth_entry() {
    let with_data = |bytes| {
        let acl = vec![item(31, "auth", "")];
        Request::Create(Create { acl, data: Some(vec![0; bytes]), ..create("/a") })
    };
    let largest = with_data(MAX_PACKET_BYTES - only_frame(&encoded(&with_data(0))).len());
    assert_matches!(connection_with_many_ids().send_write(&largest), ZkOp::Create { .. });
}
