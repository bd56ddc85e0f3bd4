//! A raised limit for packets.

use crate::acls::{auth, item};
use crate::connection::{Connection, create, encoded, failure};
use zabkeeper_tree::api::{AclScheme, ZkError};
use zabkeeper_zookeeper::client::{Create, Request, SetWatches};
use zabkeeper_zookeeper::{CodecConfig, MAX_PACKET_BYTES};

const LIMIT: usize = 8 << 20;

fn config() -> CodecConfig {
    let mut config = CodecConfig::default();
    config.max_packet_bytes = LIMIT;
    config
}

fn accepts(connection: &mut Connection, length: usize) -> bool {
    connection.codec.decode(&u32::try_from(length).unwrap().to_be_bytes()).is_ok()
}

#[test]
fn limit_rises_only_after_the_handshake_and_a_required_login() {
    assert!(!accepts(&mut Connection::accept(config(), "10.0.0.1"), MAX_PACKET_BYTES + 1));
    let mut config = config();
    config.required_schemes = vec![AclScheme::Digest];
    let mut connection = Connection::accept(config, "10.0.0.1").with_session();
    assert!(!accepts(&mut connection, MAX_PACKET_BYTES + 1));
    connection.send(&auth("digest", "a:b"));
    assert!(accepts(&mut connection, LIMIT) && !accepts(&mut connection, LIMIT + 1));
    let large_auth = encoded(&auth("digest", &"a".repeat(MAX_PACKET_BYTES)));
    assert!(connection.codec.decode(&large_auth).is_err());
}

#[test]
fn too_many_elements_are_a_marshalling_error() {
    let check = Request::Check { path: "/".into(), version: -1 };
    let get = Request::GetData { path: "/".into(), watch: false };
    let long_acl = Create { acl: vec![item(1, "world", "anyone"); 100_001], ..create("/a") };
    let paths = vec![String::new(); (1 << 17) + 1];
    let mut connection = Connection::accept(config(), "10.0.0.1").with_session();
    let refusal = failure(ZkError::Marshalling);
    assert!(connection.send(&Request::Multi(vec![check.clone(); 100_000])) != refusal);
    for request in [
        Request::Multi(vec![check; 100_001]),
        Request::MultiRead(vec![get; 100_001]),
        Request::Multi(vec![Request::Create(long_acl); 2]),
        Request::SetWatches(SetWatches {
            data: paths.clone(),
            exists: paths,
            ..SetWatches::default()
        }),
    ] {
        assert!(connection.send(&request) == refusal, "{:?}", request.opcode());
    }
}
