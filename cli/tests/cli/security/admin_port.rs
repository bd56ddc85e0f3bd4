//! Tests who may use the admin port, and what `status` says about security.

use super::certificates::{Certificates, FILE_TOKEN};
use super::{expect_failure, expect_success};
use crate::cli_support::{TEST_TIMEOUT, TestProcess, run, wait_until, zabkeeper_command};
use crate::support::{Connection, Port, TestNode, http_get, own_host};
use serde_json::{Value, json};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};
use zabkeeper_server::certs::{Authority, Validity};

const ALLOWED: [u16; 4] = [200, 200, 404, 200];
const DAY: Duration = Duration::from_hours(24);

fn plain_status(node: &TestNode, path: &str, token: &str) -> u16 {
    let head = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer {token}");
    let mut connection = node.http().send_text(&format!("{}\r\n\r\n", head.trim_end()));
    connection.read_head().unwrap().status
}

fn connect_with_token(certs: &Certificates, node: &TestNode, token: &str) -> Connection {
    certs.https(node, None).with_token(token).connect().unwrap()
}

/// The status codes of a read, a diagnosis, a change and a backup. The change names a task that
/// does not exist, so 404 means that it was allowed.
fn status_codes(connection: &mut Connection) -> [u16; 4] {
    let requests = [
        ("GET", "/metrics"),
        ("GET", "/v1/safe-to-stop?nodes=n1"),
        ("DELETE", "/v1/tasks/1"),
        ("GET", "/v1/backup"),
    ];
    requests.map(|(method, path)| connection.request(method, path).unwrap().status)
}

fn counter(metrics: &str, name: &str) -> u64 {
    let value = metrics.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
    value.unwrap().parse().unwrap()
}

#[test]
fn each_caller_gets_only_what_its_credentials_allow() {
    let certs = Certificates::new();
    let node = certs.node_with_token("require").start();
    check_strangers(&certs, &node);
    check_certificates(&certs, &node);
    check_digests(&certs, &node);
    check_tokens(&certs, &node);
    check_other_origins(&certs, &node);
    check_audit_lines(&certs, &node);
    check_stalled_handshakes(&certs, &node);
}

fn check_strangers(certs: &Certificates, node: &TestNode) {
    let mut stranger = certs.connect(node, None);
    for path in ["/livez", "/readyz"] {
        assert_eq!(http_get(&node.admin_addr, path), (200, "ok\n".to_owned()));
        assert_eq!(stranger.get(path), (200, "ok\n".to_owned()));
    }
    assert_eq!(stranger.get("/").0, 200);
    assert_eq!(http_get(&node.admin_addr, "/").0, 403);
    let (_, spec) = certs.connect(node, Some("admin")).get("/v1/openapi.json");
    let spec: Value = serde_json::from_str(&spec).unwrap();
    let described = spec["paths"].as_object().unwrap().keys().map(String::as_str);
    for path in described.chain(["/metrics", "/v1/openapi.json", "/nothing"]) {
        let path = path.replace("{id}", "1");
        assert_eq!(plain_status(node, &path, FILE_TOKEN), 403, "{path}");
        for method in ["GET", "POST", "DELETE", "OPTIONS"] {
            assert_eq!(stranger.request(method, &path).unwrap().status, 401, "{method} {path}");
        }
    }
    let status = run(&["status", "--endpoints", &node.endpoint]);
    expect_failure(&status, 3, "--tls or ZABKEEPER_TLS");
    assert!(status.stdout.contains("no: refused: it requires TLS"), "{status:?}");
    let foreign = Authority::create("main").unwrap().issue_client("admin", Validity::client());
    foreign.unwrap().write(Path::new(&certs.path("foreign"))).unwrap();
    assert!(certs.connect(node, Some("foreign")).request("GET", "/metrics").is_err());
    node.wait_for_log(&["audit: the admin port refused a certificate from 127.0.0.1: "]);
}

fn check_certificates(certs: &Certificates, node: &TestNode) {
    let mut alice = certs.connect(node, Some("alice"));
    assert_eq!(status_codes(&mut alice), [200, 200, 403, 403], "access is off");
    node.succeed(&["access", "on"]);
    assert_eq!(status_codes(&mut alice), [403; 4], "she has no record");
    node.succeed(&["user", "add", "alice", "--no-token"]);
    assert_eq!(status_codes(&mut alice), [200, 403, 403, 403]);
    node.succeed(&["role", "add", "operator", "admin:/"]);
    node.succeed(&["user", "grant", "alice", "operator"]);
    assert_eq!(status_codes(&mut alice), ALLOWED);
    node.succeed(&["user", "revoke", "alice", "operator"]);
    assert_eq!(status_codes(&mut alice), [200, 403, 403, 403]);
    assert_eq!(status_codes(&mut certs.connect(node, Some("admin"))), ALLOWED);
    assert_eq!(status_codes(&mut certs.connect(node, Some("node"))), [200, 200, 403, 403]);
}

fn check_digests(certs: &Certificates, node: &TestNode) {
    for (user, gets_digest) in [("admin", true), ("alice", false)] {
        let printed =
            expect_success(node.run_as(certs.path(user), &["status", "--output", "json"]));
        let served = certs.connect(node, Some(user)).get("/v1/status").1;
        for text in [printed, served] {
            let status: Value = serde_json::from_str(&text).unwrap();
            assert_eq!(status["nodes"][0]["reached"], true, "{text}");
            assert_eq!(status["nodes"][0]["digest"].is_string(), gets_digest, "{text}");
        }
    }
}

fn check_tokens(certs: &Certificates, node: &TestNode) {
    assert_eq!(status_codes(&mut connect_with_token(certs, node, FILE_TOKEN)), ALLOWED);
    let token = node.succeed(&["user", "add", "carol", "--role", "operator"]);
    let mut carol = connect_with_token(certs, node, &token);
    assert_eq!(status_codes(&mut carol), ALLOWED);
    node.succeed(&["user", "delete", "carol"]);
    assert_eq!(status_codes(&mut carol), [401; 4]);
    let mut both = certs.https(node, Some("admin")).with_token(&token).connect().unwrap();
    assert_eq!(status_codes(&mut both), [401; 4], "a token replaces the certificate");
    node.wait_for_log(&["change of members by a client with invalid credentials from 127.0.0.1"]);
    assert!(!node.log().contains(token.trim()) && !node.log().contains(FILE_TOKEN));
}

fn check_other_origins(certs: &Certificates, node: &TestNode) {
    let admin = certs.https(node, Some("admin"));
    let browser = |name, value| admin.with(name, value).connect().unwrap();
    assert_eq!(status_codes(&mut browser("Sec-Fetch-Site", "same-origin")), ALLOWED);
    assert_eq!(status_codes(&mut browser("Sec-Fetch-Site", "cross-site")), [403; 4]);
    assert_eq!(status_codes(&mut browser("Origin", "https://other.example")), [403; 4]);
    for (host, status) in [("node.main.zabkeeper.internal", 200), ("other.example", 403)] {
        let page = admin.with("Host", host).with("Sec-Fetch-Site", "same-origin");
        assert_eq!(page.get("/metrics").status, status, "{host}");
    }
}

fn check_audit_lines(certs: &Certificates, node: &TestNode) {
    assert_ne!(node.run_as(certs.path("alice"), &["get", "secret-name"]).exit_code, 0);
    node.wait_for_log(&["secret-name"]);
    let line = "audit: the admin port refused a backup by user alice from 127.0.0.1: lacks the";
    assert_eq!(node.log().matches(line).count(), 1, "repetitions are only counted");
    let mut admin = certs.connect(node, Some("admin"));
    let history = |body: String| serde_json::from_str::<Value>(&body).unwrap()["log"].clone();
    let before = counter(&admin.get("/metrics").1, "zabkeeper_admin_refused_total");
    let mut alice = certs.connect(node, Some("alice"));
    assert_eq!(alice.get("/v1/backup").0, 403);
    assert_eq!(history(alice.get("/v1/history").1), json!([]));
    assert_eq!(counter(&admin.get("/metrics").1, "zabkeeper_admin_refused_total"), before + 1);
    let log = history(admin.get("/v1/history").1);
    assert!(log != json!([]) && !log.to_string().contains("secret-name"), "{log}");
}

fn check_stalled_handshakes(certs: &Certificates, node: &TestNode) {
    let begin_handshake = |_| {
        let mut stream = TcpStream::connect(&node.admin_addr).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream.write_all(&[22, 3, 1, 1, 0]).unwrap();
        stream
    };
    let mut stalled: Vec<TcpStream> = Vec::new();
    // On a busy machine, an attempt can take longer than the time limit of a handshake.
    wait_until("requests are answered before the stalled handshakes end", || {
        stalled = (0..100).map(begin_handshake).collect();
        assert_eq!(http_get(&node.admin_addr, "/livez").0, 200);
        assert_eq!(certs.connect(node, Some("admin")).get("/metrics").0, 200);
        let handshake = &stalled[50];
        handshake.set_nonblocking(true).unwrap();
        handshake.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    });
    assert_eq!(stalled[99].read(&mut [0]).unwrap(), 0, "the time limit ends a handshake");
}

#[test]
fn a_node_that_waits_to_join_tells_only_admins_why_it_is_not_ready() {
    let certs = Certificates::new();
    let member = certs.node("require").start();
    let mut node = certs.node("require").with(json!({"Join": [member.endpoint]}));
    node.spawn();
    node.wait_for_log(&["waiting to be added"]);
    assert_eq!(http_get(&node.admin_addr, "/livez"), (200, "ok\n".to_owned()));
    assert_eq!(http_get(&node.admin_addr, "/readyz"), (503, "failed\n".to_owned()));
    assert_eq!(certs.connect(&node, None).get("/readyz"), (503, "failed\n".to_owned()));
    assert!(certs.connect(&node, Some("admin")).get("/readyz").1.contains("waits to be added"));
    assert_eq!(certs.connect(&node, Some("alice")).get("/metrics").0, 503);
}

#[test]
fn the_port_and_the_status_follow_the_steps_of_a_migration() {
    let certs = Certificates::new();
    let node = certs.node("allow").start();
    node.succeed(&["role", "add", "operator", "admin:/"]);
    let token = node.succeed(&["user", "add", "carol", "--role", "operator"]);
    let backup = ["backup", &certs.path("backup"), "--admin", &node.admin_addr];
    check_status(&certs, &node);

    node.succeed(&["access", "log-only"]);
    let mut carol = connect_with_token(&certs, &node, &token);
    assert_eq!(status_codes(&mut carol), ALLOWED);
    assert_eq!(counter(&carol.get("/metrics").1, "zabkeeper_admin_would_refuse_total"), 0);
    assert_eq!(http_get(&node.admin_addr, "/metrics").0, 200);
    assert_eq!(run(&backup).exit_code, 0);
    assert_eq!(counter(&carol.get("/metrics").1, "zabkeeper_admin_would_refuse_total"), 2);
    node.wait_for_log(&["audit: the admin port would refuse a backup by undelete-token"]);

    node.succeed(&["access", "on"]);
    assert_eq!(plain_status(&node, "/metrics", &token), 401, "a token needs TLS");
    assert!(run(&backup).stderr.contains("access control is on"));
    assert_eq!(status_codes(&mut carol), ALLOWED);

    // A connection loses its identity when its CA is no longer trusted.
    let mut old_admin = certs.connect(&node, Some("admin"));
    assert_eq!(old_admin.get("/metrics").0, 200);
    let other = Authority::create("main").unwrap().issue_node(&[""; 0], Validity::node()).unwrap();
    other.write(Path::new(&certs.path("node"))).unwrap();
    wait_until("the old certificate is refused", || old_admin.get("/metrics").0 == 401);
}

fn check_status(certs: &Certificates, node: &TestNode) {
    let text = node.succeed(&["status"]);
    assert!(text.contains(" tls ") && text.contains(" allow "), "{text}");
    assert!(text.contains("\naccess: off\n") && !text.contains("expires in"), "{text}");

    let now = SystemTime::now();
    let validity = Validity::between(now - 300 * DAY, now + 3 * DAY + DAY / 2);
    let expiring = certs.authority.issue_node(&[&own_host().to_string()], validity).unwrap();
    expiring.write(Path::new(&certs.path("node"))).unwrap();
    let mut watch = zabkeeper_command(&["watch", "key", "--endpoints", &node.endpoint]);
    let _plain_client = TestProcess::start(&mut watch);
    wait_until("the status warns", || {
        let text = node.succeed(&["status"]);
        text.contains("\nn1: its certificate expires in 3 days: ")
            && text.contains("\nn1: 1 client uses plain text, from 127.0.0.1: ")
    });
    let printed = node.succeed(&["status", "--output", "json"]);
    let served = certs.connect(node, Some("admin")).get("/v1/status").1;
    for text in [printed, served] {
        let status: Value = serde_json::from_str(&text).unwrap();
        let tls = &status["nodes"][0]["tls"];
        let fields = json!([status["access"], tls["mode"], tls["expires_soon"]]);
        assert_eq!(fields, json!(["off", "allow", true]));
        assert_eq!(tls["plain_text_client_addresses"], json!(["127.0.0.1"]));
    }
}

#[test]
fn the_api_reaches_a_leader_that_has_no_certificate_yet() {
    let certs = Certificates::new();
    let leader = TestNode::new().with_port(Port::Admin).start();
    let mut node = certs.node("allow").with(json!({"Join": [leader.endpoint]}));
    node.spawn();
    expect_success(run(&["member", "add", &node.endpoint, "--endpoints", &leader.endpoint]));
    node.wait_until_serving();
    assert!(http_get(&node.admin_addr, "/v1/topology").1.contains("\"confirmed\":true"));
    let status: Value = serde_json::from_str(&http_get(&node.admin_addr, "/v1/status").1).unwrap();
    let [first, second] = [0, 1].map(|index| &status["nodes"][index]);
    let fields = json!([first["reached"], first["tls"], second["tls"]["plain_text_members"]]);
    assert_eq!(fields, json!([true, null, ["n1"]]), "{status}");
    let text = expect_success(run(&["status", "--endpoints", &leader.endpoint]));
    assert!(text.contains(" off ") && text.contains("\nn2: plain text with n1: "), "{text}");
}

#[test]
#[ignore = "needs time"]
fn a_supervisor_drives_an_ensemble_with_tls_and_access_control() {
    let certs = Certificates::new();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/supervisor.py");
    let program = zabkeeper_command(&[]).get_program().to_owned();
    let output = Command::new("python3").arg(script).arg(program).arg(certs.path("")).output();
    let output = output.expect("python3 is installed");
    let out = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{out}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(out.contains("turned access control on\n") && out.ends_with("stopped all nodes\n"));
}
