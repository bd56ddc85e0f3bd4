//! Tests the admin port as an HTTP server: tokens, limits, and clients that misbehave.

use crate::cli_support::{DevEnsemble, TEST_TIMEOUT, send_signal, wait_until};
use crate::support::{Connection, Http, Port, TestNode, http_get, unused_addr};
use serde_json::json;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// More connections than the port serves at a time.
const FLOOD_CONNECTIONS: usize = 100;
/// The same for a port with `AdminKeyApi`.
const KEY_API_FLOOD_CONNECTIONS: usize = 350;
/// Less than any timeout after which the port would close a connection by itself.
const PROMPT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
const CHANGE_REQUEST_HEAD: &str =
    "POST /v1/changes HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer secret\r\n";

/// Starts a single node whose token is in the file `token`. Also returns its admin address.
fn start_with_token() -> (TestNode, String) {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminTokenFile": "token"}));
    node.write("token", "secret\n");
    let address = node.admin_addr.clone();
    (node.start(), address)
}

fn send_request(address: &str, text: &str) -> Connection {
    Http::new(address).send_text(text)
}

fn send_and_half_close(address: &str, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    stream
}

fn status_of(address: &str, text: &str) -> u16 {
    send_request(address, text).read_head().unwrap().status
}

fn assert_prompt_response(address: &str, path: &str, status: u16) {
    let start = Instant::now();
    assert_eq!(http_get(address, path).0, status, "{path}");
    assert!(start.elapsed() < PROMPT_RESPONSE_TIMEOUT, "{path} took {:?}", start.elapsed());
}

fn assert_prompt_probes_during_flood(address: &str, text: &str) {
    let _flood: Vec<_> = (0..FLOOD_CONNECTIONS).map(|_| send_request(address, text)).collect();
    assert_prompt_response(address, "/livez", 200);
    assert_prompt_response(address, "/readyz", 200);
}

#[test]
fn probes_are_answered_during_a_connection_flood() {
    let (_node, address) = start_with_token();
    let topology: serde_json::Value =
        serde_json::from_str(&http_get(&address, "/v1/topology").1).unwrap();
    let rev = topology["rev"].as_str().unwrap();
    for text in [
        String::new(),
        "GET /livez HT".to_owned(),
        format!("{CHANGE_REQUEST_HEAD}Content-Length: 100\r\n\r\n{{"),
        format!("GET /v1/topology?rev={rev}&wait=30 HTTP/1.1\r\nHost: node\r\n\r\n"),
    ] {
        assert_prompt_probes_during_flood(&address, &text);
    }
}

/// A probe takes turns with these clients, so its delay depends on the node's share of the CPU.
#[test]
#[ignore = "needs an idle machine"]
fn pipelined_requests_do_not_delay_probes() {
    let (_node, address) = start_with_token();
    for path in ["/", "/livez"] {
        let requests = format!("GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").repeat(550);
        assert_prompt_probes_during_flood(&address, &requests);
    }
}

#[test]
fn new_connections_do_not_interrupt_a_backup() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let address = dev.admin_addr(0).to_owned();
    // The backup must not fit into the buffers of the sockets.
    for key in 0..12 {
        assert_eq!(
            dev.run_with_input(&["set", &format!("k{key}"), "-"], &[b'x'; 1 << 20]).exit_code,
            0
        );
    }
    let http = Http::new(&address).with_token(&dev.node_token(0));
    let mut backup = http.send("GET", "/v1/backup", b"").unwrap();
    backup.read_head().unwrap().expect(200);
    let _flood: Vec<_> =
        (0..KEY_API_FLOOD_CONNECTIONS).map(|_| send_request(&address, "")).collect();
    assert_prompt_response(&address, "/livez", 200);
    let length = backup.read_chunks().unwrap().len();
    assert!(length > 11 << 20, "{length} bytes");
}

#[test]
fn requests_that_need_a_leader_do_not_delay_the_status() {
    let dev = DevEnsemble::start(&[]);
    let address = dev.admin_addr(0).to_owned();
    send_signal(dev.pids()[1], "KILL");
    send_signal(dev.pids()[2], "KILL");
    wait_until("the last node is not ready", || http_get(&address, "/readyz").0 == 503);
    let tasks = "GET /v1/tasks HTTP/1.1\r\nHost: node\r\n\r\n";
    let pending: Vec<_> = (0..40).map(|_| send_request(&address, tasks)).collect();
    assert_prompt_response(&address, "/v1/status", 200);
    assert!(pending.into_iter().all(|connection| connection.finish().unwrap().status == 503));
    let (status, body) = http_get(&address, "/v1/tasks");
    assert!(status == 503 && body.contains("this node knows no leader"), "{body}");
    assert!(http_get(&address, "/v1/topology").1.contains("\"confirmed\":false"));
}

#[test]
fn health_checks_of_common_tools_are_answered() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let address = dev.admin_addr(0).to_owned();
    assert_eq!(status_of(&address, "OPTIONS /livez HTTP/1.0\r\n\r\n"), 200);
    assert_eq!(status_of(&address, "OPTIONS /v1/backup HTTP/1.0\r\n\r\n"), 405);
    for path in ["/livez", "/v1/status"] {
        let stream = send_and_half_close(&address, &format!("GET {path} HTTP/1.0\r\n\r\n"));
        let reply = Connection::over(stream).read_head().unwrap();
        assert_eq!(reply.status, 200, "{path} after a half-close");
    }
}

#[test]
fn proxied_requests_get_the_status_page_but_no_backup() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let address = dev.admin_addr(0).to_owned();
    let page = http_get(&address, "/").1;
    assert!(page.contains("\"v1/status\"") && !page.contains("\"/v1/"));
    let token = dev.node_token(0);
    let head = format!(
        "GET /v1/backup HTTP/1.0\r\nHost: 127.0.0.1:5004\r\nAuthorization: Bearer {token}\r\n"
    );
    assert_eq!(status_of(&address, &format!("{head}Connection: close\r\n\r\n")), 403);
    assert_eq!(status_of(&address, &format!("{head}\r\n")), 200);
}

#[test]
fn the_token_is_accepted_in_each_usual_form() {
    let (node, address) = start_with_token();
    let status = |credentials: &str| {
        let head = format!("DELETE /v1/tasks/1 HTTP/1.0\r\nAuthorization: {credentials}\r\n\r\n");
        status_of(&address, &head)
    };
    // There is no such task, so 404 means that the token was accepted.
    assert_eq!([status("bearer secret"), status("BEARER  secret")], [404; 2]);
    assert_eq!([status("Bearer SECRET"), status("Basic secret"), status("Bearer")], [401; 3]);
    node.write("token", "\u{feff}other\r\n");
    assert_eq!([status("Bearer other"), status("Bearer secret")], [404, 401]);
    node.write("token", "\u{feff}\n");
    assert_eq!(status("Bearer "), 403);
}

#[test]
fn a_large_body_is_refused_before_it_is_sent() {
    let (_node, address) = start_with_token();
    let head =
        format!("{CHANGE_REQUEST_HEAD}Content-Length: 1000000000\r\nExpect: 100-continue\r\n\r\n");
    assert_eq!(status_of(&address, &head), 413);
}

#[test]
fn a_change_is_abandoned_when_its_client_disconnects() {
    let (_node, address) = start_with_token();
    let topology: serde_json::Value =
        serde_json::from_str(&http_get(&address, "/v1/topology").1).unwrap();
    // No node runs at the new address, so the request waits for one.
    let new_node = unused_addr();
    let body = json!({"id": 1, "base_rev": topology["rev"], "keep": ["n1", new_node]}).to_string();
    let mut stream = send_and_half_close(
        &address,
        &format!("{CHANGE_REQUEST_HEAD}Content-Length: {}\r\n\r\n{body}", body.len()),
    );
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert_eq!(response, "");
}
