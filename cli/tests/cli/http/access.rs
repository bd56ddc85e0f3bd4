//! Requests for keys have the permissions of their sender, and no others.

use crate::cli_support::wait_until;
use crate::security::certificates::{Certificates, FILE_TOKEN};
use crate::support::{Http, TestNode};
use serde_json::{Value, json};
use std::time::Duration;
use zabkeeper_client::{Operations, Options, SessionOptions, SharedClient, Tls};
use zabkeeper_tree::api::{CreateMode, Path};

struct Fixture {
    node: TestNode,
    certs: Certificates,
}

impl Fixture {
    fn plain(&self) -> Http {
        self.node.http()
    }

    fn https(&self, user: Option<&str>) -> Http {
        self.certs.https(&self.node, user)
    }
}

/// The status codes of a write, a read, a listing, a transaction and a deletion below `parent`.
fn status_codes(http: &Http, parent: &str) -> [u16; 5] {
    let target = format!("/v1/kv/{parent}/probe");
    let replies = [
        http.put(&target, "x"),
        http.get(&target),
        http.get(&format!("/v1/kv/{parent}?list")),
        http.txn(&json!({"then": [["set", format!("{parent}/probe"), "y"]]})),
        http.delete(&target),
    ];
    replies.map(|reply| reply.status)
}

const ALLOWED: [u16; 5] = [201, 200, 200, 200, 200];

#[test]
fn keys_are_used_with_the_permissions_of_the_sender() {
    let certs = Certificates::new();
    let node = certs.node_with_token("allow").with(json!({"AdminKeyApi": true})).start();
    let mut fixture = Fixture { node, certs };
    fixture.node.succeed(&["role", "add", "app", "read,write:/app", "read:/shared"]);
    fixture.node.succeed(&["user", "add", "alice", "--role", "app", "--no-token"]);
    let token = fixture.node.succeed(&["user", "add", "carol", "--role", "app"]);
    check_access_off(&fixture, &token);
    fixture.node.succeed(&["access", "on"]);
    check_roles(&fixture, &token);
    check_sessions(&fixture);
    check_revocation(&fixture, &token);
    fixture.node.succeed(&["access", "off"]);
    check_required_tls(&mut fixture);
}

fn check_access_off(fixture: &Fixture, token: &str) {
    for http in [fixture.plain(), fixture.https(None), fixture.https(Some("bob"))] {
        assert_eq!(status_codes(&http, "other"), ALLOWED);
    }
    for http in [fixture.plain(), fixture.https(None)] {
        assert_eq!(status_codes(&http.with_token("wrong"), "other"), [401; 5]);
    }
    let refused = fixture.plain().with_token(token).get("/v1/kv/other");
    assert!(refused.expect_error(401, "forbidden").contains("https://"));
    fixture.plain().put("/v1/kv/shared/probe", "x").expect(201);
}

fn check_roles(fixture: &Fixture, token: &str) {
    for stranger in [fixture.plain(), fixture.https(None)] {
        assert_eq!(status_codes(&stranger, "app"), [401; 5]);
        let refused = stranger.get("/v1/sessions").expect(401);
        assert_eq!(refused.header("www-authenticate"), Some("Bearer"));
    }
    for name in ["bob", "node"] {
        assert_eq!(status_codes(&fixture.https(Some(name)), "app"), [403; 5], "{name}");
    }
    for user in [fixture.https(Some("alice")), fixture.https(None).with_token(token)] {
        assert_eq!(status_codes(&user, "app"), ALLOWED);
        assert_eq!(status_codes(&user, "shared"), [403, 200, 200, 403, 403]);
        assert_eq!(status_codes(&user, "other"), [403; 5]);
        // Otherwise, the status would reveal whether the key exists.
        for condition in ["If-Match", "If-None-Match"] {
            for target in ["/v1/kv/other", "/v1/kv/other?ttl=1h", "/v1/kv/nothing"] {
                user.with(condition, "*").put(target, "x").expect_error(403, "permission_denied");
            }
        }
    }
    for user in ["alice", "carol"] {
        fixture.node.wait_for_log(&["audit: ", user, "127.0.0.1", "/shared/probe"]);
    }
    for admin in [fixture.https(Some("admin")), fixture.plain().with_token(FILE_TOKEN)] {
        assert_eq!(status_codes(&admin, "other"), ALLOWED);
    }
    let both = fixture.https(Some("admin")).with_token(token);
    assert_eq!(status_codes(&both, "other"), [403; 5], "a token replaces the certificate");
    let browser = fixture.https(Some("admin")).with("Origin", "https://other.example");
    assert_eq!(status_codes(&browser, "other"), [403; 5]);
    let by_name = fixture.https(Some("admin")).with("Host", "node.main.zabkeeper.internal");
    assert_eq!(status_codes(&by_name, "other"), ALLOWED);
}

fn check_sessions(fixture: &Fixture) {
    let _clients = [("alice", "app/lock"), ("admin", "other/lock")].map(|(user, key)| {
        let options = Options::new(&fixture.node.endpoint).unwrap();
        let options = options.tls(Tls::from_dir(fixture.certs.path(user)).unwrap());
        let session = SessionOptions::new(Duration::from_secs(60));
        let mut client = SharedClient::open(options.session(session)).unwrap();
        let path = Path::parse(key).unwrap();
        client.create_with_mode(&path, Vec::new().into(), CreateMode::Ephemeral).unwrap();
        client
    });
    let owned = |user| -> Value {
        let page = fixture.https(Some(user)).get("/v1/sessions").expect(200).json();
        page["sessions"].as_array().unwrap().iter().map(|it| it["owned"].clone()).collect()
    };
    assert_eq!(owned("alice"), json!([["/app/lock"]]));
    assert_eq!(owned("admin"), json!([["/app/lock"], ["/other/lock"]]));
}

fn check_revocation(fixture: &Fixture, token: &str) {
    let carol = fixture.https(None).with_token(token);
    let waiting = carol.with("Content-Length", "1").with("Expect", "100-continue");
    let mut put = waiting.send_raw("PUT", "/v1/kv/app/late", b"").unwrap();
    put.read_head().unwrap().expect(100);
    fixture.node.succeed(&["user", "delete", "carol"]);
    put.send_more(b"x").unwrap();
    put.finish().unwrap().expect(401);
    assert_eq!(status_codes(&carol, "app"), [401; 5]);
    let alice = fixture.https(Some("alice"));
    alice.get("/v1/kv/app/late").expect(404);
    fixture.node.succeed(&["user", "revoke", "alice", "app"]);
    assert_eq!(status_codes(&alice, "app"), [403; 5]);
}

fn check_required_tls(fixture: &mut Fixture) {
    fixture.node.configure(json!({"Tls": {"Mode": "require"}}));
    wait_until("TLS is required", || fixture.plain().get("/v1/kv/other").status == 403);
    assert_eq!(status_codes(&fixture.plain().with_token(FILE_TOKEN), "other"), [403; 5]);
    assert_eq!(status_codes(&fixture.https(None), "other"), [401; 5]);
    assert_eq!(status_codes(&fixture.https(None).with_token(FILE_TOKEN), "other"), ALLOWED);
    assert_eq!(status_codes(&fixture.https(Some("bob")), "other"), ALLOWED);
}
