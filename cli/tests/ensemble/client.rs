//! Tests the client library with three real nodes: choosing a node, paging, and progress reports.

use crate::cli_support::{LONG, until};
use crate::ensemble_support::{Ensemble, key};
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use zabkeeper_core::client::Heard;
use zabkeeper_core::store::{
    Check, Expected, Lasts, Op, Parents, Query, Reach, Step, Stepped, Transacted, Txn, Watch,
};
use zabkeeper_core::words::{ReadLevel, Revision};
use zabkeeper_runtime_mio::client::{
    Calls, Client, ClientError, ClientOptions, Compared, Hook, Listing, SessionOptions, Shared,
    Traced, Watching,
};

const FRESH: ReadLevel = ReadLevel::Linearizable;

fn options(ensemble: &Ensemble) -> ClientOptions {
    let endpoints = (0..3).map(|node| ensemble.endpoint(node)).collect();
    ClientOptions { timeout: LONG, ..ClientOptions::new(endpoints) }
}

#[test]
fn a_client_with_a_prefix_sees_only_that_part_of_the_tree() {
    let ensemble = Ensemble::start("");
    let mut whole = Client::connect(options(&ensemble)).unwrap();
    let inside = ClientOptions { prefix: key("apps/one"), ..options(&ensemble) };
    let mut part = Client::connect(inside.clone()).unwrap();
    let begin = whole.set(&key("apps/two"), b"other".as_slice().into()).unwrap().revision;

    part.set(&key("a/b"), b"1".as_slice().into()).unwrap();
    assert!(whole.get(&key("apps/one/a/b"), FRESH).unwrap().answer.is_some());
    assert_eq!(part.get(&key("a/b"), FRESH).unwrap().answer.unwrap().path, key("a/b"));
    assert_eq!(part.get(&key("apps/two"), FRESH).unwrap().answer, None);
    let (next, _) =
        part.create_next(&key("q"), "n-", b"".as_slice().into(), Lasts::Always).unwrap();
    assert_eq!(next, key("q/n-0000000000"));
    let compared = part.compare_and_set(&key("a/b"), Expected::Absent, b"2".as_slice().into());
    let Ok(Compared::Differs(read)) = compared else { panic!("{compared:?}") };
    assert_eq!(read.answer.unwrap().path, key("a/b"));

    let txn = Txn {
        checks: vec![Check { path: key("a/b"), expected: Expected::Version(0) }],
        then: vec![
            Step::Set { path: key("c"), value: b"3".as_slice().into(), parents: Parents::Need },
            Step::Get(key("c")),
        ],
        otherwise: Vec::new(),
    };
    let (_, Transacted { held: true, steps: Ok(steps) }) = part.transact(txn).unwrap() else {
        panic!("the condition holds");
    };
    assert!(matches!(&steps[1], Stepped::Got(Some(found)) if found.path == key("c")));

    let all = Listing { recursive: true, ..Listing::below(key("")) };
    let all = part.walk(all, FRESH).map(|found| found.unwrap().path).collect::<Vec<_>>();
    assert_eq!(all, ["a", "a/b", "c", "q", "q/n-0000000000"].map(key));

    let watch = Watch { path: key(""), reach: Reach::Subtree, values: false };
    let mut watching = Watching::new(inside, watch, Some(begin)).unwrap();
    let mut heard = Vec::new();
    while !heard.contains(&key("c")) {
        if let Heard::Changes(told) = watching.next_within(LONG).unwrap().unwrap() {
            heard.extend(told.effects.iter().map(|effect| effect.path()));
        }
    }
    assert_eq!(heard, ["", "a", "a/b", "q", "q/n-0000000000", "c"].map(key));
}

#[test]
fn a_value_that_no_node_takes_is_not_sent() {
    let nobody = ClientOptions::new(vec!["127.0.0.1:1".to_owned()]);
    let mut client = Client::connect(nobody).unwrap();
    let value = || vec![0; (1 << 20) + 1].into();
    let set = client.set(&key("a"), value()).map(drop);
    let compared = client.compare_and_set(&key("a"), Expected::Absent, value()).map(drop);
    for refused in [set, compared] {
        assert!(matches!(refused, Err(ClientError::TooLarge { bytes: 1_048_577 })), "{refused:?}");
    }
}

#[test]
fn a_walk_returns_every_key_once_for_any_page_size() {
    let ensemble = Ensemble::start("");
    let mut client = Client::connect(options(&ensemble)).unwrap();
    // A page has at most a megabyte, so this listing needs several pages.
    let value = vec![b'x'; 300_000];
    for number in 0..10 {
        client.set(&key(&format!("w/{number}")), value.clone().into()).unwrap();
    }
    let listing = Listing { values: true, ..Listing::below(key("w")) };
    let page = client.list(&listing, FRESH).unwrap().answer.unwrap();
    assert!(page.more && page.nodes.len() < 10);
    let mut names = |limit| {
        let walk = client.walk(Listing { limit, ..listing.clone() }, FRESH);
        walk.map(|found| found.unwrap().path.name().to_owned()).collect::<Vec<_>>()
    };
    let expected: Vec<_> = (0..10).map(|number| number.to_string()).collect();
    assert_eq!(names(u32::MAX), expected);
    assert_eq!(names(7), expected[..7]);
    let mut nothing = client.walk(Listing::below(key("nothing")), FRESH);
    assert!(nothing.next().is_none() && nothing.is_missing());
}

#[test]
fn clients_spread_over_the_nodes_unless_they_prefer_the_first() {
    let ensemble = Ensemble::start("");
    let asked = |shuffle| {
        let options = ClientOptions { shuffle, ..options(&ensemble) };
        Client::connect(options).unwrap().status().unwrap().node
    };
    let preferred: BTreeSet<_> = (0..5).map(|_| asked(false)).collect();
    assert_eq!(preferred.len(), 1);
    // The probability that 100 random choices miss one of three nodes is about 1 in 10^17.
    let spread: BTreeSet<_> = (0..100).map(|_| asked(true)).collect();
    assert_eq!(spread.len(), 3);
}

#[test]
fn other_threads_can_observe_a_waiting_client() {
    let mut ensemble = Ensemble::start("");
    let steps = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&steps);
    let hook = Hook::new(move |step| {
        let line = match step {
            Traced::Begun { request, .. } => format!("{request:?} begun"),
            Traced::Retried { request, sent } => format!("{request:?} sent {sent} times"),
            Traced::Ended { request, outcome, .. } => format!("{request:?} {}", outcome.is_ok()),
            Traced::Connected { endpoint } => format!("connected {endpoint}"),
            Traced::Trouble { endpoint, .. } => format!("trouble {endpoint}"),
            other => format!("{other:?}"),
        };
        told.lock().unwrap().push(line);
    });
    let options = ClientOptions { hook: Some(hook), shuffle: false, ..options(&ensemble) };
    let mut client = Shared::start(options).unwrap();
    let counters = client.counters();
    client.set(&key("a"), b"1".as_slice().into()).unwrap();
    ensemble.kill(1);
    ensemble.kill(2);
    let query = Query::Get { path: key("a") };
    let asked = client.begin(Op::Read { query, level: FRESH });
    until("the read is sent again", || counters.retries.get() > 0);
    assert_eq!((counters.begun.get(), counters.ended.get()), (2, 1), "{counters:?}");
    ensemble.spawn(1);
    asked.wait().unwrap();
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
fn a_request_takes_no_longer_than_the_clone_that_asks_allows() {
    let mut ensemble = Ensemble::start("");
    let patient = Shared::start(options(&ensemble)).unwrap();
    let mut hasty = patient.clone();
    let timeout = Duration::from_millis(300);
    hasty.set_timeout(timeout);
    hasty.get(&key("a"), ReadLevel::Local(Revision::ZERO)).unwrap();
    ensemble.kill(1);
    ensemble.kill(2);
    let (asked, begin) = (patient.begin(Op::Status), Instant::now());
    let told = hasty.get(&key("a"), FRESH);
    assert!(begin.elapsed() < LONG / 2, "{:?}", begin.elapsed());
    let certainly = matches!(told, Err(ClientError::Timeout(..) | ClientError::Refused(_)));
    assert!(certainly, "{told:?}");
    asked.wait().unwrap();
}

#[test]
fn what_became_of_a_call_that_gave_up_is_nobodys_result() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let nobody = vec![taken.local_addr().unwrap().to_string()];
    drop(taken);
    let timeout = Duration::from_millis(500);
    let options = ClientOptions { fail_fast: true, timeout, ..ClientOptions::new(nobody) };
    let mut client = Client::connect(options).unwrap();
    let begin = Instant::now();
    assert!(client.status().is_err());
    assert!(begin.elapsed() < timeout);
    assert_eq!(client.collect().unwrap(), None);
    let counters = client.counters();
    assert_eq!((counters.begun.get(), counters.ended.get()), (1, 1));
}

#[test]
#[allow(unsafe_code, reason = "the standard library cannot fork")]
fn a_forked_child_gets_other_secrets_than_its_parent() {
    let secret = || *SessionOptions::new(LONG).secret.reveal();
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
