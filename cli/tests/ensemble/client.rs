//! Tests the client library with three real nodes: choosing a node, paging, and progress reports.

use crate::cli_support::{TEST_TIMEOUT, wait_until};
use crate::support::{TestEnsemble, key, unused_addr};
use std::assert_matches;
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use zabkeeper_client::{
    CasResult, Client, ClientError, ClientOptions, Hook, Listing, Operations, SessionOptions,
    SharedClient, TraceEvent, WatchStream,
};
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_tree::api::{
    Check, CreateMode, ExpectedState, Op, ParentPolicy, Query, Step, StepResult, Txn, TxnResult,
    Watch, WatchScope,
};
use zabkeeper_tree::client::WatchEvent;

const LINEARIZABLE: ReadLevel = ReadLevel::Linearizable;

fn client_options(ensemble: &TestEnsemble) -> ClientOptions {
    let endpoints = (0..3).map(|node| ensemble.endpoint(node)).collect();
    ClientOptions { timeout: TEST_TIMEOUT, ..ClientOptions::new(endpoints) }
}

#[test]
fn a_client_with_a_prefix_sees_only_that_part_of_the_tree() {
    let ensemble = TestEnsemble::start();
    let mut unprefixed = Client::connect(client_options(&ensemble)).unwrap();
    let prefixed_options = ClientOptions { prefix: key("apps/one"), ..client_options(&ensemble) };
    let mut prefixed = Client::connect(prefixed_options.clone()).unwrap();
    let start_revision =
        unprefixed.set(&key("apps/two"), b"other".as_slice().into()).unwrap().revision;

    prefixed.set(&key("a/b"), b"1".as_slice().into()).unwrap();
    assert!(unprefixed.get(&key("apps/one/a/b"), LINEARIZABLE).unwrap().answer.is_some());
    assert_eq!(prefixed.get(&key("a/b"), LINEARIZABLE).unwrap().answer.unwrap().path, key("a/b"));
    assert_eq!(prefixed.get(&key("apps/two"), LINEARIZABLE).unwrap().answer, None);
    let (next, _) = prefixed
        .create_sequential(&key("q"), "n-", b"".as_slice().into(), CreateMode::Persistent)
        .unwrap();
    assert_eq!(next, key("q/n-0000000000"));
    let cas_result =
        prefixed.compare_and_set(&key("a/b"), ExpectedState::Absent, b"2".as_slice().into());
    let Ok(CasResult::Differs(read)) = cas_result else { panic!("{cas_result:?}") };
    assert_eq!(read.answer.unwrap().path, key("a/b"));

    let txn = Txn {
        checks: vec![Check { path: key("a/b"), expected: ExpectedState::Version(0) }],
        then: vec![
            Step::Set {
                path: key("c"),
                value: b"3".as_slice().into(),
                parents: ParentPolicy::Need,
            },
            Step::Get(key("c")),
        ],
        otherwise: Vec::new(),
    };
    let (_, TxnResult { checks_passed: true, steps: Ok(steps) }) = prefixed.run_txn(txn).unwrap()
    else {
        panic!("the condition holds");
    };
    assert_matches!(&steps[1], StepResult::Read(Some(entry)) if entry.path == key("c"));

    let all = Listing { recursive: true, ..Listing::below(key("")) };
    let all =
        prefixed.list_iter(all, LINEARIZABLE).map(|entry| entry.unwrap().path).collect::<Vec<_>>();
    assert_eq!(all, ["a", "a/b", "c", "q", "q/n-0000000000"].map(key));

    let watch = Watch { path: key(""), scope: WatchScope::Subtree, values: false };
    let mut stream = WatchStream::new(prefixed_options, watch, Some(start_revision)).unwrap();
    let mut changed_keys = Vec::new();
    while !changed_keys.contains(&key("c")) {
        if let WatchEvent::Changes(changes) = stream.next_within(TEST_TIMEOUT).unwrap().unwrap() {
            changed_keys.extend(changes.effects.iter().map(|effect| effect.path()));
        }
    }
    assert_eq!(changed_keys, ["", "a", "a/b", "q", "q/n-0000000000", "c"].map(key));
}

#[test]
fn oversized_value_is_not_sent() {
    let dead_endpoint = ClientOptions::new(vec!["127.0.0.1:1".to_owned()]);
    let mut client = Client::connect(dead_endpoint).unwrap();
    let value = || vec![0; (1 << 20) + 1].into();
    let set = client.set(&key("a"), value()).map(drop);
    let cas_result = client.compare_and_set(&key("a"), ExpectedState::Absent, value()).map(drop);
    for refused in [set, cas_result] {
        assert_matches!(refused, Err(ClientError::TooLarge { bytes: 1_048_577 }));
    }
}

#[test]
fn list_iterator_returns_every_key_once_for_any_page_size() {
    let ensemble = TestEnsemble::start();
    let mut client = Client::connect(client_options(&ensemble)).unwrap();
    // A page has at most a megabyte, so this listing needs several pages.
    let value = vec![b'x'; 300_000];
    for number in 0..10 {
        client.set(&key(&format!("w/{number}")), value.clone().into()).unwrap();
    }
    let listing = Listing { values: true, ..Listing::below(key("w")) };
    let page = client.list(&listing, LINEARIZABLE).unwrap().answer.unwrap();
    assert!(page.more && page.nodes.len() < 10);
    let mut names = |limit| {
        let iter = client.list_iter(Listing { limit, ..listing.clone() }, LINEARIZABLE);
        iter.map(|entry| entry.unwrap().path.name().to_owned()).collect::<Vec<_>>()
    };
    let expected: Vec<_> = (0..10).map(|number| number.to_string()).collect();
    assert_eq!(names(u32::MAX), expected);
    assert_eq!(names(7), expected[..7]);
    let mut missing = client.list_iter(Listing::below(key("nothing")), LINEARIZABLE);
    assert!(missing.next().is_none() && missing.is_missing());
}

#[test]
fn clients_spread_over_the_nodes_unless_they_prefer_the_first() {
    let ensemble = TestEnsemble::start();
    let connected_node = |shuffle| {
        let options = ClientOptions { shuffle, ..client_options(&ensemble) };
        Client::connect(options).unwrap().status().unwrap().node
    };
    let preferred: BTreeSet<_> = (0..5).map(|_| connected_node(false)).collect();
    assert_eq!(preferred.len(), 1);
    // The probability that 100 random choices miss one of three nodes is about 1 in 10^17.
    let spread: BTreeSet<_> = (0..100).map(|_| connected_node(true)).collect();
    assert_eq!(spread.len(), 3);
}

#[test]
fn other_threads_can_observe_a_waiting_client() {
    let mut ensemble = TestEnsemble::builder().default_timeouts().start();
    let steps = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&steps);
    let hook = Hook::from_fn(move |step| {
        let line = match step {
            TraceEvent::Started { request_id, .. } => format!("{request_id:?} begun"),
            TraceEvent::Retried { request_id, send_count } => {
                format!("{request_id:?} sent {send_count} times")
            }
            TraceEvent::Ended { request_id, result, .. } => {
                format!("{request_id:?} {}", result.is_ok())
            }
            TraceEvent::Connected { endpoint } => format!("connected {endpoint}"),
            TraceEvent::ConnectionFailed { endpoint, .. } => format!("failed {endpoint}"),
            other => format!("{other:?}"),
        };
        recorded.lock().unwrap().push(line);
    });
    let options = ClientOptions { hook: Some(hook), shuffle: false, ..client_options(&ensemble) };
    let mut client = SharedClient::start(options).unwrap();
    let counters = client.counters();
    client.set(&key("a"), b"1".as_slice().into()).unwrap();
    let earlier_retries = counters.retries.get();
    ensemble.kill(1);
    ensemble.kill(2);
    let query = Query::Get { path: key("a") };
    let pending = client.send(Op::Read { query, level: LINEARIZABLE });
    wait_until("the read is sent again", || counters.retries.get() > earlier_retries);
    assert_eq!((counters.begun.get(), counters.ended.get()), (2, 1), "{counters:?}");
    ensemble.restart(1);
    pending.wait().unwrap();
    assert_eq!((counters.ended.get(), counters.failed.get()), (2, 0), "{counters:?}");
    assert!(counters.connections.get() >= 2, "{counters:?}");
    assert!(counters.bytes_sent.get() > 0 && counters.bytes_received.get() > 0, "{counters:?}");
    let steps = steps.lock().unwrap();
    let first = format!("connected {}", ensemble.endpoint(0));
    assert_eq!(steps.iter().filter(|step| step.ends_with("begun")).count(), 2, "{steps:?}");
    assert!(steps.contains(&first), "{steps:?}");
    assert!(steps.iter().any(|step| step.ends_with("sent 2 times")), "{steps:?}");
    assert!(steps.last().is_some_and(|step| step.ends_with("true")), "{steps:?}");
}

#[test]
fn each_client_clone_has_its_own_timeout() {
    let mut ensemble = TestEnsemble::start();
    let long_timeout = SharedClient::start(client_options(&ensemble)).unwrap();
    let mut short_timeout = long_timeout.clone();
    let timeout = Duration::from_millis(300);
    short_timeout.set_timeout(timeout);
    wait_until("a read ends in time", || {
        short_timeout.get(&key("a"), ReadLevel::Local(Revision::ZERO)).is_ok()
    });
    ensemble.kill(1);
    ensemble.kill(2);
    let pending = long_timeout.send(Op::Status);
    let started_at = Instant::now();
    let result = short_timeout.get(&key("a"), LINEARIZABLE);
    assert!(started_at.elapsed() < TEST_TIMEOUT / 2, "{:?}", started_at.elapsed());
    let is_not_done = matches!(result, Err(ClientError::Timeout(..) | ClientError::Refused(_)));
    assert!(is_not_done, "{result:?}");
    pending.wait().unwrap();
}

#[test]
fn failed_call_leaves_no_result_to_collect() {
    let (dead_endpoint, timeout) = (vec![unused_addr()], TEST_TIMEOUT);
    let options = ClientOptions { fail_fast: true, timeout, ..ClientOptions::new(dead_endpoint) };
    let mut client = Client::connect(options).unwrap();
    let started_at = Instant::now();
    assert!(client.status().is_err());
    assert!(started_at.elapsed() < timeout);
    assert_eq!(client.receive().unwrap(), None);
    let counters = client.counters();
    assert_eq!((counters.begun.get(), counters.ended.get()), (1, 1));
}

#[test]
#[allow(unsafe_code, reason = "the standard library cannot fork")]
fn a_forked_child_gets_other_secrets_than_its_parent() {
    let secret = || *SessionOptions::new(TEST_TIMEOUT).secret.reveal();
    let (mut reader, mut writer) = std::io::pipe().unwrap();
    // A generator that keeps its state would now be seeded, and the fork would copy it.
    secret();
    // SAFETY: the child takes no lock that another thread may hold, and runs no destructors.
    let child = unsafe { libc::fork() };
    if child == 0 {
        let has_failed = writer.write_all(&secret()).is_err();
        // SAFETY: `_exit` has no preconditions.
        unsafe { libc::_exit(has_failed.into()) };
    }
    drop(writer);
    let mut child_secret = [0; 16];
    reader.read_exact(&mut child_secret).unwrap();
    // SAFETY: `waitpid` accepts a null pointer for the status.
    unsafe { libc::waitpid(child, std::ptr::null_mut(), 0) };
    assert_ne!(child_secret, secret());
}
