//! Tests how commands and programs choose among their endpoints, and follow an ensemble to new
//! nodes.

use crate::cli_support::{LONG, Process, run, until, zabkeeper};
use crate::ensemble_support::{Ensemble, key};
use crate::machine::{Machine, accept, admin};
use std::process::Stdio;
use std::time::Duration;
use zabkeeper_client::{Calls, Client, ClientOptions, kv};
use zabkeeper_core::words::ReadLevel;

#[test]
fn commands_refuse_endpoints_of_different_ensembles() {
    let ensembles = [Ensemble::start(""), Ensemble::start("")];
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
        let ran = run(&[name, &["--endpoints", &both], rest].concat());
        assert_eq!(ran.code, 5, "{ran:#?}");
        for text in ["different ensembles", &first, &second] {
            assert!(ran.err.contains(text), "{ran:#?}");
        }
    }
    assert_eq!(admin(&first, &["get", "a"]).code, 1);
}

#[test]
fn running_programs_follow_a_quick_replacement_of_all_nodes() {
    let mut old = Ensemble::start("");
    let endpoint = old.endpoint(0);
    let mut new = Machine::new();
    new.start(&endpoint);
    let options = ClientOptions { timeout: LONG, ..ClientOptions::new(vec![endpoint.clone()]) };
    // This client has no thread, so it reads nothing from its connection during the replacement.
    let mut idle = Client::connect(options.clone()).unwrap();
    idle.status().unwrap();
    let simple = kv::Client::open(options.into()).unwrap();
    simple.set("app", "old").unwrap();
    let mut watch = simple.watch("app").unwrap();
    assert!(watch.any(|event| event == Ok(kv::Event::Complete)));
    let job = "echo $ZABKEEPER_ENDPOINTS; exec cat";
    let elect = ["elect", "leader", "--endpoints", &endpoint, "--", "sh", "-c", job];
    let candidate = Process::start(zabkeeper(&elect).stderr(Stdio::null()));
    candidate.line(|line| line == endpoint);

    accept(&endpoint, &["member", "add", &new.address]);
    accept(&endpoint, &["member", "remove", "n1", "n2", "n3"]);
    for node in 0..3 {
        assert_eq!(old.exit_code(node), Some(8));
    }
    assert!(idle.get(&key("app"), ReadLevel::Linearizable).unwrap().answer.is_some());
    simple.set("app", "new").unwrap();
    let event = watch.next_within(LONG).unwrap();
    assert!(matches!(&event, Some(kv::Event::Set(entry)) if entry.text() == Some("new")));
    assert!(simple.try_lock("lock", Duration::ZERO).unwrap().is_some());
    // To be elected again, the command needs new connections.
    until("the key is deleted", || simple.delete("leader").is_ok());
    candidate.line(|line| line == format!("{endpoint},{}", new.address));
}
