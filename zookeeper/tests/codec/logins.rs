//! Required logins, super users, and the codec's part of Kerberos.

use crate::acls::{auth, who_am_i};
use crate::connection::{Connection, XID, create, encoded};
use zabkeeper_tree::api::{AclScheme, ZkId, ZkRequest, ZkResponse};
use zabkeeper_zookeeper::client::{ReplyHeader, Request, Response};
use zabkeeper_zookeeper::{AuthFailure, CodecConfig, Decoded, SaslStep};

const TICKET: &[u8] = b"\x60ticket";

fn accept(configure: impl FnOnce(&mut CodecConfig)) -> Connection {
    let mut config = CodecConfig::default();
    config.accepts_gssapi = true;
    config.required_schemes = vec![AclScheme::Sasl, AclScheme::X509];
    config.super_users = vec![ZkId::imported("sasl", "ann"), ZkId::imported("x509", "CN=ops")];
    configure(&mut config);
    Connection::accept(config, "10.0.0.1")
}

fn connect() -> Connection {
    accept(|_| {}).with_session()
}

/// Sends a token, and verifies it in place of the runtime.
fn exchange(
    connection: &mut Connection,
    token: &[u8],
    result: Result<SaslStep, String>,
) -> Response {
    let request = Request::Sasl { token: token.to_vec() };
    let input = [encoded(&request), encoded(&Request::Ping)].concat();
    for expected in [Some(token), None] {
        assert_eq!(connection.codec.decode(&input), Ok(Decoded::Partial { min_bytes: 0 }));
        assert!(connection.codec.awaits_gssapi_result());
        assert_eq!(connection.codec.take_gssapi_token().as_deref(), expected);
    }
    connection.codec.set_gssapi_result(result);
    connection.round_trip(&request, ZkResponse::Empty)
}

fn begin_login(connection: &mut Connection) {
    let offer = SaslStep { reply_token: Some(vec![0xff]), user: None };
    assert_eq!(exchange(connection, TICKET, Ok(offer)), Response::Token(Some(vec![0xff])));
}

fn log_in(user: &str) -> Connection {
    let mut connection = connect();
    begin_login(&mut connection);
    let success = SaslStep { reply_token: None, user: Some(user.into()) };
    assert_eq!(exchange(&mut connection, b"choice", Ok(success)), Response::Token(None));
    connection
}

#[test]
fn other_schemes_half_a_login_and_skipped_acls_do_not_meet_the_requirement() {
    for request in [Request::Ping, Request::Create(create("/a")), Request::CloseSession] {
        let mut connection = accept(|config| config.skips_acls = true).with_session();
        connection.round_trip(&auth("digest", "a:b"), ZkResponse::Empty);
        begin_login(&mut connection);
        assert_eq!(connection.send(&request), ZkRequest::Disconnect);
        let (header, _) = connection.reply(request.opcode(), ZkResponse::Empty);
        assert_eq!(header, ReplyHeader { xid: XID, zxid: 0, error: -124 });
        assert_eq!(connection.codec.auth_failure(), Some(&AuthFailure::LoginRequired));
    }
}

#[test]
fn super_user_needs_the_scheme_and_the_name() {
    assert_eq!(who_am_i(&mut log_in("ann")), ["ip=10.0.0.1", "super=", "sasl=ann"]);
    assert_eq!(who_am_i(&mut log_in("CN=ops")), ["ip=10.0.0.1", "sasl=CN=ops"]);
    let mut connection = accept(|_| {});
    connection.codec.set_certificate_subject("CN=ops".into());
    assert_eq!(who_am_i(&mut connection.with_session()), ["ip=10.0.0.1", "super=", "x509=CN=ops"]);
}

#[test]
fn refused_ticket_ends_the_connection_and_keeps_the_reason() {
    let mut connection = connect();
    assert_eq!(exchange(&mut connection, TICKET, Err("a replay".into())), Response::Error(-115));
    assert!(connection.codec.auth_failure().unwrap().to_string().ends_with("a replay"));
    assert_eq!(connection.codec.decode(&[0; 12]), Ok(Decoded::Partial { min_bytes: 0 }));
}

#[test]
fn large_token_other_mechanism_and_second_login_are_refused_without_verification() {
    for (mut connection, token) in [
        (connect(), vec![0x60; (64 << 10) + 1]),
        (connect(), vec![]),
        (log_in("bob"), TICKET.to_vec()),
    ] {
        let response = connection.round_trip(&Request::Sasl { token }, ZkResponse::Empty);
        assert_eq!(response, Response::Error(-115));
    }
}
