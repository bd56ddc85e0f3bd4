//! A server whose release is too old for this one. It is simulated, because no test has its program.

use super::machine::machines;
use crate::cli_support::run;
use crate::client::{leader_status, serve};
use std::net::TcpListener;
use std::thread;
use zabkeeper_core::types::Version;
use zabkeeper_proto::client::request_id;
use zabkeeper_proto::{StatusDetails, encode_status};

const WARNING: &str = "its release 0.10.0 is too old";
const REMEDY: &str = "or stop all nodes, install";

/// Answers every request with the status of a leader. Returns its address.
fn start_mock(addr: &str, release: &'static str) -> String {
    let listener = TcpListener::bind(addr).unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let answer = move |stream| {
        serve(stream, |frame| {
            let (mut details, mut bytes) = (StatusDetails::default(), Vec::new());
            release.clone_into(&mut details.release);
            let status = leader_status(2, Version::FIRST);
            encode_status(request_id(frame)?, &status, &details, &mut bytes);
            Some(bytes)
        });
    };
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || answer(stream));
        }
    });
    addr
}

#[test]
fn new_server_waits_instead_of_joining_an_outdated_one_and_names_the_upgrade() {
    let [mut new, old] = machines();
    start_mock(&old.node.endpoint, "0.10.0");
    new.add_data();
    new.spawn();
    new.node.wait_for_log(&["server.2", WARNING, REMEDY]);
    assert!(!new.has_fence());
}

#[test]
fn status_warns_only_of_a_node_whose_release_is_outdated() {
    for (release, is_outdated) in [("0.10.0", true), (env!("CARGO_PKG_VERSION"), false)] {
        let addr = start_mock("127.0.0.1:0", release);
        for format in ["text", "json"] {
            let output = run(&["status", "--endpoints", &addr, "--output", format]);
            assert!(output.stdout.contains(release), "{output:#?}");
            let has_warning = [WARNING, REMEDY].iter().all(|it| output.stdout.contains(it));
            assert_eq!(has_warning, is_outdated, "{output:#?}");
        }
    }
}
