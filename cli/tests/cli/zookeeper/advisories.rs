//! Why these [advisories of ZooKeeper](https://security.apache.org/projects/zookeeper/) do not
//! apply, with one test for the class of each.

use super::logins::start_node;
use super::sasl::{log_in, may_read};
use crate::cli_support::wait_until;
use crate::incidents::history::support::wait_until_recorded;
use crate::support::{Port, TestEnsemble};
use crate::zookeeper_client::{ZkClient, create_request, send_word, set_request};
use serde_json::json;
use std::assert_matches;
use std::io::Write;
use zabkeeper_tree::api::{Permissions, ZkError};
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response, SetWatches};

const NO_AUTH: Response = Response::Error(ZkError::NoAuth.code());

fn create_private(owner: &mut ZkClient, path: &str, flags: CreateFlags) {
    let acl = vec![AclItem::new(Permissions::ALL, "auth", "")];
    let response = owner.call(&Request::Create(Create { acl, ..Create::new(path, None, flags) }));
    assert_matches!(response, Response::Created(..));
}

fn add_auth(client: &mut ZkClient, scheme: &str, credentials: &str) -> Response {
    client.call(&Request::Auth { scheme: scheme.into(), credentials: credentials.into() })
}

/// CVE-2026-59739: restored watches bypass ACLs. In Zabkeeper, `setWatches` reports a change only
/// to a client that is allowed to read the znode.
#[test]
fn restored_watches_reveal_no_protected_znode() {
    let (_node, addr) = start_node(json!({}));
    let (stranger, mut owner) = (ZkClient::connect(&addr), log_in(&addr, "app", "a").unwrap());
    create_private(&mut owner, "/hidden", CreateFlags::Persistent);
    owner.create("/secret/child", b"", CreateFlags::Persistent);
    owner.call(&set_request("/secret", b"changed"));
    owner.create("/open", b"", CreateFlags::Persistent);
    let mut stranger = stranger.resume_at(&addr).unwrap();
    stranger.call(&Request::SetWatches(SetWatches {
        exists: vec!["/hidden".into(), "/open".into()],
        data: vec!["/secret".into()],
        children: vec!["/secret".into()],
        ..SetWatches::default()
    }));
    stranger.call(&Request::Ping);
    assert_eq!(stranger.events.iter().map(|it| &it.path).collect::<Vec<_>>(), ["/open"]);
}

/// CVE-2026-79993: an internal operation deletes without a check. In Zabkeeper, the port refuses
/// `deleteContainer`, and closes the connection.
#[test]
fn internal_opcode_deletes_nothing() {
    const DELETE_CONTAINER: i32 = 20;
    let (_node, addr) = start_node(json!({}));
    let mut owner = log_in(&addr, "app", "a").unwrap();
    for (path, flags) in
        [("/secret/a", CreateFlags::Persistent), ("/secret/b", CreateFlags::Container)]
    {
        create_private(&mut owner, path, flags);
        let mut stranger = ZkClient::connect(&addr);
        let header = [12 + path.len() as i32, 1, DELETE_CONTAINER, path.len() as i32];
        let packet = [header.map(i32::to_be_bytes).as_flattened(), path.as_bytes()].concat();
        stranger.stream.write_all(&packet).unwrap();
        assert_eq!(
            stranger.receive(&Request::Ping),
            Response::Error(ZkError::Unimplemented.code())
        );
        stranger.expect_close();
        let exists = owner.call(&Request::Exists { path: path.into(), watch: false });
        assert_matches!(exists, Response::Stat(_));
    }
}

/// CVE-2026-84439: forged audit records. In Zabkeeper, the log omits names that clients choose, and
/// commands quote them.
#[test]
fn names_that_clients_choose_forge_no_audit_record() {
    const NAME: &str = "x\tresult=success\nFORGED, user admin";
    let (mut node, addr) = start_node(json!({}));
    node.stop();
    let node = node.with(json!({"History": {"Hours": 1}})).start();
    let history = || node.run(&["history", "/", "--values", "--config", &node.config_file]);
    wait_until("the history has begun", || history().exit_code == 0);
    let mut client = ZkClient::connect(&addr);
    add_auth(&mut client, "digest", &format!("{NAME}:pw"));
    client.create("/a", b"", CreateFlags::Persistent);
    let acl = vec![AclItem::new(Permissions::ALL, "digest", &format!("{NAME}:hash"))];
    client.call(&Request::SetAcl { path: "/a".into(), acl, version: -1 });
    assert!(!may_read(&mut client));
    node.wait_for_log(&["audit: denied"]);
    assert!(!node.log().contains("FORGED"));
    wait_until_recorded(&node);
    for (text, count) in [(history().stdout, 3), (node.succeed(&["session", "list"]), 1)] {
        assert_eq!(text.matches("FORGED").count(), count, "{text}");
        assert_eq!(text.matches("FORGED, user admin\"").count(), count, "{text}");
        assert!(!text.contains('\t') && !text.contains("\nFORGED"), "{text}");
    }
}

/// CVE-2026-84501: forged log lines. In Zabkeeper, a failed login is logged without the client's
/// text.
#[test]
fn failed_logins_forge_no_log_line() {
    let (node, addr) = start_node(json!({}));
    for (scheme, credentials) in [("ensemble", "x\nFORGED"), ("x\nFORGED", "")] {
        let mut client = ZkClient::connect(&addr);
        let response = add_auth(&mut client, scheme, credentials);
        assert_eq!(response, Response::Error(ZkError::AuthFailed.code()));
    }
    assert!(log_in(&addr, "x\nFORGED", "a").is_none());
    wait_until("all are logged", || node.log().matches("failed to authenticate").count() == 3);
    assert!(!node.log().contains("FORGED"));
}

/// CVE-2026-100235: writes pass an ACL that was just revoked. In Zabkeeper, a write is checked when
/// it is applied, in the order of the log.
#[test]
fn revoked_acl_applies_to_the_requests_right_behind_it() {
    let ensemble = TestEnsemble::builder().nodes(3).port(Port::ZooKeeper).start();
    for index in 0..3 {
        let (addr, path) = (ensemble[index].addr(Port::ZooKeeper), format!("/{index}"));
        wait_until("the node serves", || send_word(&addr, "isro") == "rw");
        let mut client = ZkClient::connect(&addr);
        client.create(&path, b"", CreateFlags::Persistent);
        client.create(&format!("{path}/old"), b"", CreateFlags::Persistent);
        let set_acl = |permissions| Request::SetAcl {
            path: path.clone(),
            acl: vec![AclItem::new(permissions, "world", "anyone")],
            version: -1,
        };
        let requests = [
            set_acl(Permissions::READ),
            set_request(&path, b"late"),
            create_request(&format!("{path}/new"), b"", CreateFlags::Persistent),
            Request::Delete { path: format!("{path}/old"), version: -1 },
            set_acl(Permissions::ALL),
        ];
        client.send(&requests);
        let responses = requests.map(|request| client.receive(&request));
        assert_matches!(responses[0], Response::Stat(_), "{responses:?}");
        assert_eq!(responses[1..], [NO_AUTH; 4]);
    }
}

/// CVE-2026-100252: a SASL client chooses its identity. In Zabkeeper, the id is always the
/// authenticated name.
#[test]
fn authorization_id_of_a_sasl_client_grants_nothing() {
    let (_node, addr) = start_node(json!({"SuperUsers": ["sasl:ann"]}));
    let mut client = ZkClient::connect(&addr);
    let Response::Token(Some(challenge)) = client.call(&Request::Sasl { token: vec![] }) else {
        panic!("the node sends no challenge")
    };
    let challenge = String::from_utf8(challenge).unwrap();
    let nonce = challenge.split("nonce=\"").nth(1).unwrap().split('"').next().unwrap();
    let md5 = |parts: &[&[u8]]| <md5::Md5 as md5::Digest>::digest(parts.concat()).to_vec();
    let hex = |bytes: Vec<u8>| bytes.iter().map(|it| format!("{it:02x}")).collect::<String>();
    let first = hex(md5(&[&md5(&[b"bob:zk-sasl-md5:c"]), format!(":{nonce}:x:ann").as_bytes()]));
    let second = hex(md5(&[b"AUTHENTICATE:zookeeper/zk-sasl-md5"]));
    let proof = hex(md5(&[format!("{first}:{nonce}:00000001:x:auth:{second}").as_bytes()]));
    let token = format!(
        "username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"{nonce}\",cnonce=\"x\",nc=00000001,qop=auth,\
         digest-uri=\"zookeeper/zk-sasl-md5\",response={proof},authzid=\"ann\""
    );
    let response = client.call(&Request::Sasl { token: token.into() });
    assert_matches!(response, Response::Token(Some(_)));
    assert!(!may_read(&mut client) && may_read(&mut log_in(&addr, "ann", "b").unwrap()));
}

/// CVE-2026-100300: invalid quotas crash the servers. In Zabkeeper, there are no quotas, and
/// `/zookeeper` is read-only.
#[test]
fn nobody_writes_below_the_quota_node() {
    let (mut node, addr) = start_node(json!({"SuperUsers": ["sasl:ann"]}));
    for mut client in [ZkClient::connect(&addr), log_in(&addr, "ann", "b").unwrap()] {
        for name in ["zookeeper_limits", "zookeeper_stats", "secret"] {
            let path = format!("/zookeeper/quota/{name}");
            assert_eq!(
                client.call(&create_request(&path, b"count=x", CreateFlags::Persistent)),
                NO_AUTH
            );
        }
        assert_eq!(client.call(&set_request("/zookeeper/quota", b"count=x")), NO_AUTH);
    }
    assert_eq!(node.run(&["set", "zookeeper/quota/a", "count=x"]).exit_code, 1);
    node.kill();
    node.restart();
    node.succeed(&["set", "a", "1"]);
}

/// CVE-2026-100302: `multiRead` exhausts the memory. In Zabkeeper, the reply counts towards
/// `Limits.ClientsBytes`.
#[test]
fn multi_read_cannot_exhaust_the_memory() {
    let (node, addr) = start_node(json!({}));
    let mut client = ZkClient::connect(&addr);
    client.create("/a", &vec![0; 1_000_000], CreateFlags::Persistent);
    let read = |count| {
        Request::MultiRead(vec![Request::GetData { path: "/a".into(), watch: false }; count])
    };
    assert_eq!(client.try_call(&read(50_000)), None);
    node.wait_for_log(&["multiRead would be too large", "Limits.ClientsBytes"]);
    let mut client = client.resume_at(&addr).unwrap();
    assert!(!matches!(client.call(&read(2)), Response::Error(_)));
}
