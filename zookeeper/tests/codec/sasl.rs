//! SASL exchanges, client certificates, and the ACLs with their ids.

use crate::acls::{auth, item, normalise, who_am_i};
use crate::connection::{Connection, NEW_PASSWORD, SESSION, XID, only_frame, read};
use md5::{Digest, Md5};
use std::sync::Arc;
use zabkeeper_tree::api::{Secret, ZkError, ZkRead, ZkRequest, ZkResponse};
use zabkeeper_zookeeper::client::{
    ConnectRequest, ReplyHeader, Request, Response, SaslClientError, SaslProof,
};
use zabkeeper_zookeeper::{
    AuthFailure, Codec, CodecConfig, Decoded, Opcode, SaslFailure, SaslUsers,
};

const USERS: &str = "kafka:secret\njörg:pässword\nq\"u,o\\te:€";
const SUBJECT: &str = "CN=kafka,O=Example";

fn config() -> CodecConfig {
    let mut config = CodecConfig::default();
    config.sasl_users = Some(SaslUsers::parse(USERS.as_bytes()).unwrap().into());
    config.accepts_x509 = true;
    config
}

fn connect() -> Connection {
    Connection::accept(config(), "10.0.0.1").with_session()
}

fn sasl(token: impl AsRef<[u8]>) -> Request {
    Request::Sasl { token: token.as_ref().to_vec() }
}

fn exchange(connection: &mut Connection, token: impl AsRef<[u8]>) -> String {
    connection.send(&sasl(token));
    match connection.reply(Opcode::Sasl, ZkResponse::Empty) {
        (ReplyHeader { xid: XID, zxid: 0, error: 0 }, Response::Token(Some(token))) => {
            String::from_utf8(token).unwrap()
        }
        other => panic!("unexpected: {other:?}"),
    }
}

fn answer_challenge(connection: &mut Connection, user: &str, password: &str) -> SaslProof {
    SaslProof::new(exchange(connection, "").as_bytes(), user, password, [1; 16]).unwrap()
}

/// Also checks that the reply is the same for every reason, and that no request follows it.
fn expect_refusal(mut connection: Connection, token: impl AsRef<[u8]>) -> SaslFailure {
    assert_eq!(connection.send(&sasl(token)), ZkRequest::Disconnect);
    let output = connection.encode(ZkResponse::Empty);
    let (header, record) = ReplyHeader::decode(only_frame(&output)).unwrap();
    let null_token = (-1_i32).to_be_bytes();
    assert_eq!((header, record), (ReplyHeader { xid: XID, zxid: 0, error: -115 }, &null_token[..]));
    assert_eq!(connection.codec.decode(&[0; 12]), Ok(Decoded::Partial { min_bytes: 0 }));
    match connection.codec.auth_failure() {
        Some(AuthFailure::Sasl(failure)) => failure.clone(),
        other => panic!("unexpected: {other:?}"),
    }
}

/// A token that is computed without the crate, as other libraries write it.
fn foreign_token(challenge: &str, user: &[u8], hashed: &[u8], authzid: Option<&str>) -> Vec<u8> {
    let hex = |bytes: &[u8]| format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()));
    let nonce = challenge.split('"').nth(3).unwrap();
    let suffix = authzid.map(|id| format!(":{id}")).unwrap_or_default();
    let a1 = hex(&[&Md5::digest(hashed), format!(":{nonce}:c{suffix}").as_bytes()].concat());
    let a2 = hex(b"AUTHENTICATE:zookeeper/zk-sasl-md5");
    let response = hex(format!("{a1}:{nonce}:00000001:c:auth:{a2}").as_bytes());
    let authzid = authzid.map(|id| format!(",authzid=\"{id}\"")).unwrap_or_default();
    let rest = format!(
        "\",realm=\"zk-sasl-md5\",nonce=\"{nonce}\",cnonce=\"c\",nc=00000001,maxbuf=65536,\
         digest-uri=\"zookeeper/zk-sasl-md5\",response={response}{authzid}"
    );
    [b"username=\"", user, rest.as_bytes()].concat()
}

#[test]
fn both_sides_prove_the_password() {
    for (user, password) in USERS.lines().map(|line| line.split_once(':').unwrap()) {
        let mut connection = connect();
        let proof = answer_challenge(&mut connection, user, password);
        assert_eq!(who_am_i(&mut connection), ["ip=10.0.0.1"]);
        let last_token = exchange(&mut connection, proof.token());
        assert_eq!(proof.verify_server(last_token.as_bytes()), Ok(()));
        assert_eq!(who_am_i(&mut connection), ["ip=10.0.0.1".to_owned(), format!("sasl={user}")]);
        assert_eq!(connection.codec.auth_failure(), None);
        assert_eq!(expect_refusal(connection, ""), SaslFailure::InvalidToken);
    }
}

#[test]
fn client_refuses_a_server_without_a_valid_challenge_or_proof() {
    let error = SaslProof::new(b"realm=a", "kafka", "secret", [1; 16]).unwrap_err();
    assert_eq!(error, SaslClientError::InvalidChallenge);
    let proof = answer_challenge(&mut connect(), "kafka", "secret");
    for token in ["", "rspauth=\"\"", "rspauth=ea40f60335c427b5527b84dbabcdfffd"] {
        assert_eq!(proof.verify_server(token.as_bytes()), Err(SaslClientError::WrongServerProof));
    }
}

#[test]
fn encodings_of_other_clients_are_accepted_and_authzid_is_not_the_id() {
    let latin1: &[u8] = b"j\xf6rg:zk-sasl-md5:p\xe4ssword";
    for (user, hashed, authzid) in [
        ("jörg".as_bytes(), latin1, Some("super")),
        ("jörg".as_bytes(), "jörg:zk-sasl-md5:pässword".as_bytes(), None),
        (b"j\xf6rg", latin1, None),
    ] {
        let mut connection = connect();
        let challenge = exchange(&mut connection, "");
        exchange(&mut connection, foreign_token(&challenge, user, hashed, authzid));
        assert_eq!(who_am_i(&mut connection), ["ip=10.0.0.1", "sasl=jörg"]);
    }
}

#[test]
fn wrong_password_and_unknown_user_get_the_same_reply() {
    for (user, expected) in
        [("kafka", SaslFailure::WrongPassword("kafka".into())), ("Kafka", SaslFailure::UnknownUser)]
    {
        let mut connection = connect();
        let proof = answer_challenge(&mut connection, user, "Secret");
        assert_eq!(expect_refusal(connection, proof.token()), expected);
    }
}

#[test]
fn changed_or_repeated_directive_is_refused() {
    let wrong = SaslFailure::WrongDirective;
    for (old, new, expected) in [
        ("realm=\"zk", "realm=\"ZK", wrong("realm")),
        (",nonce=\"", ",nonce=\"x", wrong("nonce")),
        ("nc=00000001", "nc=00000002", wrong("nc")),
        ("qop=auth", "qop=auth-conf", wrong("qop")),
        ("utf-8", "utf-16", wrong("charset")),
        ("zookeeper/", "imap/", wrong("digest-uri")),
        ("digest-uri", "other", SaslFailure::InvalidToken),
        ("response", "other", SaslFailure::InvalidToken),
        ("qop=auth", "qop=auth,username=super", SaslFailure::InvalidToken),
        ("qop=auth", "qop=auth,authzid=super", SaslFailure::WrongPassword("kafka".into())),
        ("response=", "response=\"\",other=", SaslFailure::WrongPassword("kafka".into())),
    ] {
        let mut connection = connect();
        let proof = answer_challenge(&mut connection, "kafka", "secret");
        let token = str::from_utf8(proof.token()).unwrap().replace(old, new);
        assert_eq!(expect_refusal(connection, token), expected, "{new}");
    }
}

#[test]
fn proof_is_useless_on_another_connection_of_the_same_session() {
    let proof = answer_challenge(&mut connect(), "kafka", "secret");
    let codec = Codec::new(Arc::new(config()), [10, 0, 0, 1].into(), Secret::new([9; 16]));
    let mut resumed = Connection { codec };
    let password = NEW_PASSWORD.into();
    resumed.connect(&ConnectRequest { session_id: 17, password, ..ConnectRequest::new(10_000) });
    resumed.encode(ZkResponse::Connected { session: SESSION, password: None });
    assert!(exchange(&mut resumed, proof.token()).starts_with("realm="));
    assert_eq!(expect_refusal(resumed, proof.token()), SaslFailure::WrongDirective("nonce"));
}

#[test]
fn kerberos_is_recognised_with_and_without_users() {
    let token = [&[0x60, 0x82, 0x20, 0x00][..], &[0; 0x2000]].concat();
    assert_eq!(expect_refusal(connect(), &token), SaslFailure::Kerberos);
    for (token, expected) in [(token, SaslFailure::Kerberos), (vec![], SaslFailure::NotConfigured)]
    {
        let mut connection = Connection::established();
        assert_eq!(connection.send(&sasl(token)), read(ZkRead::Nothing));
        assert_eq!(connection.reply(Opcode::Sasl, ZkResponse::Empty).1, Response::Token(None));
        assert_eq!(connection.codec.auth_failure(), Some(&AuthFailure::Sasl(expected)));
    }
}

#[test]
fn auth_entry_stands_for_the_certificate_and_the_sasl_user() {
    let mut connection = Connection::accept(config(), "10.0.0.1");
    connection.codec.set_certificate_subject(SUBJECT.into());
    let mut connection = connection.with_session();
    assert_eq!(
        connection.round_trip(&auth("x509", "CN=other"), ZkResponse::Empty),
        Response::Empty
    );
    let proof = answer_challenge(&mut connection, "kafka", "secret");
    exchange(&mut connection, proof.token());
    assert_eq!(
        who_am_i(&mut connection),
        ["ip=10.0.0.1", &format!("x509={SUBJECT}"), "sasl=kafka"]
    );
    let expected = vec![item(3, "x509", SUBJECT), item(3, "sasl", "kafka")];
    assert_eq!(normalise(&mut connection, vec![item(3, "auth", "")]), Ok(expected));
    assert_eq!(connection.send(&auth("sasl", "kafka:secret")), ZkRequest::Disconnect);
}

#[test]
fn oversized_subject_gives_no_id() {
    let mut connection = Connection::accept(config(), "10.0.0.1");
    connection.codec.set_certificate_subject(format!("CN={}", "a".repeat(4096)));
    assert_eq!(connection.codec.auth_failure(), Some(&AuthFailure::IdsTooLarge));
    assert_eq!(who_am_i(&mut connection.with_session()), ["ip=10.0.0.1"]);
}

#[test]
fn ids_in_an_acl_need_the_syntax_of_their_scheme() {
    let mut connection = connect();
    let mut check = |scheme, ids: &[&str], is_valid: bool| {
        for id in ids {
            let acl = vec![item(31, scheme, id)];
            let expected = if is_valid { Ok(acl.clone()) } else { Err(ZkError::InvalidAcl) };
            assert_eq!(normalise(&mut connection, acl), expected, "{scheme}:{id}");
        }
    };
    check("sasl", &["", "kafka", "a/b/c", "a@R", "a/host@R"], true);
    check("sasl", &["a@b@c", "a/b/c@R", "a@R/b"], false);
    check("x509", &["", "cn=a, O = b;C=DE", r"CN=a\,b+UID=c", "CN=\"a,b\"", "1.2.3=#0c0161"], true);
    check("x509", &["kafka", "CN=a,", "CN=a,b", "NAME=a", "CN=\"a", "CN=a\\", "1=a"], false);
}
