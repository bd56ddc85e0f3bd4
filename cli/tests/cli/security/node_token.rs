//! What needs the node's token, and how commands find it without giving it away.

use super::{expect_failure, expect_success};
use crate::cli_support::{DevEnsemble, run, wait_until};
use crate::support::{Port, TestEnsemble, TestNode, read_node_token};
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::channel;
use std::thread;
use zabkeeper_server::admin_port::CHALLENGE_HEADER;

const REFUSAL_LINE: &str = "audit: the admin port refused a backup";

/// A field of each node in a status.
fn column(status: &Value, field: &str) -> Vec<Value> {
    status["nodes"].as_array().unwrap().iter().map(|node| node[field].clone()).collect()
}

#[test]
fn a_local_request_gets_no_protected_data_without_a_token() {
    let ensemble = TestEnsemble::builder().nodes(2).port(Port::Admin).start();
    let node = &ensemble[0];
    let file = node.data_dir().join("undelete-token").display().to_string();
    let other_token = read_node_token(&ensemble[1].data_dir());
    for stranger in [node.http(), node.http().with_token(&other_token)] {
        for route in ["/v1/backup", "/v1/top?seconds=1"] {
            assert!(stranger.get(route).expect_error(403, "forbidden").contains(&file));
            let foreign_page = stranger.with("Host", "page.example");
            assert!(!foreign_page.get(route).expect_error(403, "forbidden").contains(&file));
        }
        wait_until("the nodes are compared", || {
            let status = stranger.get("/v1/status").expect(200).json();
            assert!(column(&status, "digest").iter().all(Value::is_null), "{status}");
            column(&status, "same") == [true, true]
        });
    }
    node.wait_for_log(&[REFUSAL_LINE]);
    let status = node.http_as_owner().get("/v1/status").json();
    assert!(column(&status, "digest").iter().all(Value::is_string), "{status}");
}

#[test]
fn the_admin_token_shows_the_digest() {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminTokenFile": "token"}));
    node.write("token", "right");
    let node = node.start();
    for (token, gets_digest) in [("right", true), ("wrong", false)] {
        let status = node.http().with_token(token).get("/v1/status").expect(200).json();
        assert_eq!(status["nodes"][0]["digest"].is_string(), gets_digest, "{status}");
    }
}

#[test]
fn nodes_with_certificates_are_compared_without_showing_their_digests_to_strangers() {
    let ensemble = TestEnsemble::builder().nodes(2).tls("require-internode").start();
    let status = |options: &[&str]| -> Value {
        let args = ["status", "-o", "json", "--endpoints", &ensemble[0].endpoint];
        serde_json::from_str(&expect_success(run(&[&args, options].concat()))).unwrap()
    };
    wait_until("the nodes are compared", || {
        let status = status(&[]);
        assert!(column(&status, "digest").iter().all(Value::is_null), "{status}");
        column(&status, "same") == [true, true]
    });
    let status = status(&["--tls", &ensemble.tls_dir("admin").display().to_string()]);
    assert!(column(&status, "digest").iter().all(Value::is_string), "{status}");
}

#[test]
fn a_deleted_token_file_does_not_prevent_a_backup() {
    let node = TestNode::new().with_port(Port::Admin).start();
    node.succeed(&["set", "app", "1"]);
    fs::remove_file(node.data_dir().join("undelete-token")).unwrap();
    let file = node.path("now.zkb").display().to_string();
    expect_success(run(&["backup", &file, "--admin", &node.admin_addr]));
}

#[test]
fn commands_find_the_token_through_the_admin_port() {
    let node = TestNode::new().with_port(Port::Admin).start();
    node.succeed(&["set", "app", "1"]);
    let backup = node.path("today.zkb").display().to_string();
    for command in [&["backup", &backup][..], &["du"], &["top", "--seconds", "1"]] {
        expect_success(run(&[command, &["--admin", &node.admin_addr]].concat()));
    }
    assert!(!node.log().contains("audit: the admin port refused"), "{}", node.log());

    node.write("wrong", "wrong");
    let wrong = node.path("wrong").display().to_string();
    let output = run(&["du", "--admin", &node.admin_addr, "--token-file", &wrong]);
    expect_failure(&output, 3, "needs the token in");
    node.write("data/undelete-token", "no token");
    expect_failure(&run(&["du", "--admin", &node.admin_addr]), 3, "needs the token in");
    node.wait_for_log(&[REFUSAL_LINE, "by an anonymous client"]);
}

#[test]
fn commands_find_the_token_of_dev_at_localhost() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let port = dev.admin_addr(0).rsplit_once(':').unwrap().1;
    expect_success(run(&["du", "--admin", &format!("localhost:{port}")]));
}

/// Runs `du` against a program that refuses with `refuse(challenge)`, and returns all that it got.
fn requests_to_impostor(refuse: impl Fn(&str) -> Value + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let (sender, heads) = channel();
    thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let prefix = format!("{CHALLENGE_HEADER}: ");
            let challenge = head.iter().find_map(|line| line.strip_prefix(&prefix));
            let body = refuse(challenge.unwrap_or("none")).to_string();
            sender.send(head.join("\n")).unwrap();
            write!(stream, "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n{body}").unwrap();
        }
    });
    expect_failure(&run(&["du", "--admin", &addr]), 3, "needs the token");
    heads.try_iter().collect::<String>().to_lowercase()
}

#[test]
fn a_program_that_names_a_data_directory_gets_no_token() {
    let node = TestNode::new().with_port(Port::Admin).start();
    let with_pipe = tempfile::tempdir().unwrap();
    mkfifoat(CWD, with_pipe.path().join("undelete-token"), Mode::RUSR).unwrap();
    let mut requests = Vec::new();
    for dir in [node.data_dir(), with_pipe.path().to_owned()] {
        let refusal = json!({"error": "needs the token", "data_dir": dir, "proof": ""});
        requests.push(requests_to_impostor(move |_| refusal.clone()));
    }
    let real_port = node.http();
    requests.push(requests_to_impostor(move |challenge| {
        let refusal = real_port.with(CHALLENGE_HEADER, challenge).get("/v1/backup").json();
        assert!(refusal["proof"].is_string(), "{refusal}");
        refusal
    }));
    for text in requests {
        assert!(text.contains(CHALLENGE_HEADER) && !text.contains("authorization"), "{text}");
    }
}
