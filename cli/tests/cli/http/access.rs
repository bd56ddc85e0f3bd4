//! Requests for keys have the permissions of their sender, and no others.

use super::support::Http;
use crate::cli_support::wait_until;
use crate::security::https::{AdminNode, Certificates, FILE_TOKEN};
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;
use zabkeeper_client::{Operations, Options, SessionOptions, SharedClient, Tls};
use zabkeeper_core::api::{CreateMode, Path};

struct Fixture {
    node: AdminNode,
    certs: Certificates,
}

impl Fixture {
    fn plain(&self) -> Http {
        Http::new(&self.node.admin_addr)
    }

    fn https(&self, user: Option<&str>) -> Http {
        self.plain().with_tls(self.certs.client_config(user))
    }

    fn administer(&self, args: &[&str]) -> String {
        self.node.execute(&self.certs.path("admin"), args)
    }
}

fn with_token(http: &Http, token: &str) -> Http {
    http.with("Authorization", &format!("Bearer {}", token.trim()))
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
    let mut settings = certs.settings("allow");
    settings["AdminKeyApi"] = true.into();
    settings["AdminTokenFile"] = certs.path("file-token").into();
    let node = AdminNode::configure(certs.path("n1"), settings).start();
    let fixture = Fixture { node, certs };
    fixture.administer(&["role", "add", "app", "read,write:/app", "read:/shared"]);
    fixture.administer(&["user", "add", "alice", "--role", "app", "--no-token"]);
    let token = fixture.administer(&["user", "add", "carol", "--role", "app"]);
    check_access_off(&fixture, &token);
    fixture.administer(&["access", "on"]);
    check_roles(&fixture, &token);
    check_sessions(&fixture);
    check_revocation(&fixture, &token);
    fixture.administer(&["access", "off"]);
    check_required_tls(&fixture);
}

fn check_access_off(fixture: &Fixture, token: &str) {
    for http in [fixture.plain(), fixture.https(None), fixture.https(Some("bob"))] {
        assert_eq!(status_codes(&http, "other"), ALLOWED);
    }
    for http in [fixture.plain(), fixture.https(None)] {
        assert_eq!(status_codes(&with_token(&http, "wrong"), "other"), [401; 5]);
    }
    let refused = with_token(&fixture.plain(), token).get("/v1/kv/other");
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
    for user in [fixture.https(Some("alice")), with_token(&fixture.https(None), token)] {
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
        let is_denial = |line: &str| {
            ["audit: ", user, "127.0.0.1", "/shared/probe"].iter().all(|it| line.contains(it))
        };
        wait_until("the denial is logged", || fixture.node.log().lines().any(is_denial));
    }
    for admin in [fixture.https(Some("admin")), with_token(&fixture.plain(), FILE_TOKEN)] {
        assert_eq!(status_codes(&admin, "other"), ALLOWED);
    }
    let both = with_token(&fixture.https(Some("admin")), token);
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
    let carol = with_token(&fixture.https(None), token);
    let waiting = carol.with("Content-Length", "1").with("Expect", "100-continue");
    let mut put = waiting.send_raw("PUT", "/v1/kv/app/late", b"").unwrap();
    put.read_head().unwrap().expect(100);
    fixture.administer(&["user", "delete", "carol"]);
    put.send_more(b"x").unwrap();
    put.finish().unwrap().expect(401);
    assert_eq!(status_codes(&carol, "app"), [401; 5]);
    let alice = fixture.https(Some("alice"));
    alice.get("/v1/kv/app/late").expect(404);
    fixture.administer(&["user", "revoke", "alice", "app"]);
    assert_eq!(status_codes(&alice, "app"), [403; 5]);
}

fn check_required_tls(fixture: &Fixture) {
    let config = fs::read_to_string(&fixture.node.config).unwrap();
    let staged = fixture.certs.path("staged.json");
    fs::write(&staged, config.replace("\"allow\"", "\"require\"")).unwrap();
    fs::rename(staged, &fixture.node.config).unwrap();
    wait_until("TLS is required", || fixture.plain().get("/v1/kv/other").status == 403);
    assert_eq!(status_codes(&with_token(&fixture.plain(), FILE_TOKEN), "other"), [403; 5]);
    assert_eq!(status_codes(&fixture.https(None), "other"), [401; 5]);
    assert_eq!(status_codes(&with_token(&fixture.https(None), FILE_TOKEN), "other"), ALLOWED);
    assert_eq!(status_codes(&fixture.https(Some("bob")), "other"), ALLOWED);
}
