//! Tests how commands and programs choose among their endpoints, and follow an ensemble to new
//! nodes.

use crate::cli_support::{TEST_TIMEOUT, TestProcess, run, wait_until, zabkeeper_command};
use crate::operator::{run_admin, run_admin_ok};
use crate::support::{TestEnsemble, TestNode, key};
use std::assert_matches;
use std::process::Stdio;
use std::time::Duration;
use zabkeeper_client::{Client, ClientOptions, Operations, kv};
use zabkeeper_core::types::ReadLevel;

#[test]
fn commands_refuse_endpoints_of_different_ensembles() {
    let ensembles = [TestEnsemble::start(), TestEnsemble::start()];
    let [first, second] = ensembles.each_ref().map(|ensemble| ensemble.endpoint(0));
    let both = format!("{first},{second}");
    for command in [
        &["get", "started"][..],
        &["set", "a", "b"],
        &["watch", "a"],
        &["lock", "a", "--", "true"],
        &["elect", "a", "--", "true"],
    ] {
        let (name, rest) = command.split_at(1);
        let output = run(&[name, &["--endpoints", &both], rest].concat());
        assert_eq!(output.exit_code, 5, "{output:#?}");
        for text in ["different ensembles", &first, &second] {
            assert!(output.stderr.contains(text), "{output:#?}");
        }
    }
    assert_eq!(run_admin(&first, &["get", "a"]).exit_code, 1);
}

#[test]
fn running_programs_follow_a_quick_replacement_of_all_nodes() {
    let mut old = TestEnsemble::start();
    let endpoint = old.endpoint(0);
    let mut new = TestNode::new();
    new.spawn_joining(&endpoint);
    let options =
        ClientOptions { timeout: TEST_TIMEOUT, ..ClientOptions::new(vec![endpoint.clone()]) };
    // This client has no thread, so it reads nothing from its connection during the replacement.
    let mut idle = Client::connect(options.clone()).unwrap();
    idle.status().unwrap();
    let kv_client = kv::Client::open(options.into()).unwrap();
    kv_client.set("app", "old").unwrap();
    let mut watch = kv_client.watch("app").unwrap();
    assert!(watch.any(|event| event == Ok(kv::Event::Complete)));
    let job = "echo $ZABKEEPER_ENDPOINTS; exec cat";
    let elect = ["elect", "leader", "--endpoints", &endpoint, "--", "sh", "-c", job];
    let candidate = TestProcess::start(zabkeeper_command(&elect).stderr(Stdio::null()));
    candidate.wait_for_line(|line| line == endpoint);

    run_admin_ok(&endpoint, &["member", "add", &new.endpoint]);
    run_admin_ok(&endpoint, &["member", "remove", "n1", "n2", "n3"]);
    for node in 0..3 {
        assert_eq!(old[node].wait_for_exit(), Some(8));
    }
    assert!(idle.get(&key("app"), ReadLevel::Linearizable).unwrap().answer.is_some());
    kv_client.set("app", "new").unwrap();
    let event = watch.next_within(TEST_TIMEOUT).unwrap();
    assert_matches!(&event, Some(kv::Event::Set(entry)) if entry.text() == Some("new"));
    assert!(kv_client.try_lock("lock", Duration::ZERO).unwrap().is_some());
    // To be elected again, the command needs new connections.
    wait_until("the key is deleted", || kv_client.delete("leader").is_ok());
    candidate.wait_for_line(|line| line == format!("{endpoint},{}", new.endpoint));
}
