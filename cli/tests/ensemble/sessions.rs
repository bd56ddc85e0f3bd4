//! Tests sessions with three real nodes: each write is executed exactly once, and ephemeral keys
//! are deleted with their session.

use crate::cli_support::{TEST_TIMEOUT, wait_until};
use crate::support::{TestEnsemble, key};
use serde_json::json;
use std::assert_matches;
use std::time::{Duration, Instant};
use zabkeeper_client::{
    ClientError, ClientOptions, Listing, Operations, SessionOptions, SharedClient,
};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_tree::api::{
    Command, CreateMode, Op, ParentPolicy, Response, SessionError, Step, StepResult, Txn, TxnResult,
};
use zabkeeper_tree::client::SessionState;

fn start_session_client(
    ensemble: &TestEnsemble,
    nodes: &[usize],
    timeout: Duration,
) -> (SharedClient, SessionOptions) {
    let endpoints = nodes.iter().map(|node| ensemble.endpoint(*node)).collect();
    let session = SessionOptions::new(timeout);
    let options = ClientOptions {
        timeout: TEST_TIMEOUT,
        session: Some(session.clone()),
        ..ClientOptions::new(endpoints)
    };
    (SharedClient::start(options).expect("the options are right"), session)
}

/// Returns a write that creates the next numbered key below `q`, with `number` as its value.
fn sequential_create_op(number: usize) -> Op {
    let value = number.to_string().into_bytes().into();
    let parents = ParentPolicy::Make;
    let mode = CreateMode::Persistent;
    let step =
        Step::AddSequential { parent: key("q"), prefix: "n-".to_owned(), value, parents, mode };
    Op::Write(Command::Txn(Txn { then: vec![step], ..Txn::default() }))
}

#[test]
#[ignore = "needs time"]
fn pipelined_writes_stay_in_order_while_leaders_are_killed() {
    let mut ensemble = TestEnsemble::start();
    let (client, _) = start_session_client(&ensemble, &[0, 1, 2], Duration::from_secs(30));
    let mut pending = Vec::new();
    for _ in 0..5 {
        let leader = ensemble.leader();
        let first = pending.len();
        pending
            .extend((first..first + 300).map(|number| client.send(sequential_create_op(number))));
        ensemble.kill(leader);
        let first = pending.len();
        pending
            .extend((first..first + 300).map(|number| client.send(sequential_create_op(number))));
        ensemble.restart(leader);
    }
    for (number, reply) in pending.into_iter().enumerate() {
        let completion = reply.wait().expect("a session knows what became of its writes");
        let Response::Txn(TxnResult { steps: Ok(steps), .. }) = completion.response else {
            panic!("write {number}: {:?}", completion.response);
        };
        let Some(StepResult::CreatedSequential(path, _)) = steps.first() else {
            panic!("{steps:?}")
        };
        // The name of each key contains the number of keys that were created before it. A missing
        // or repeated write would therefore change all later names.
        assert_eq!(path.name(), format!("n-{number:010}"));
    }
    let listing = Listing { values: true, ..Listing::below(key("q")) };
    let read = ensemble.client().list(&listing, ReadLevel::Linearizable);
    let page = read.expect("a read works").answer.expect("the key is there");
    assert_eq!(page.nodes.len(), 3_000);
    for (number, entry) in page.nodes.iter().enumerate() {
        assert_eq!(entry.value.as_deref(), Some(number.to_string().as_bytes()));
    }
}

#[test]
fn retried_session_open_leaves_only_one_session() {
    // With this timeout, the leader keeps leading while its followers are paused.
    let timeouts = json!({"SyncMs": 60_000, "InitMs": 60_000});
    let ensemble = TestEnsemble::builder().config(json!({"Timeouts": timeouts})).start();
    let leader = ensemble.leader();
    let mut observer = ensemble.client_of(&[leader]);
    let last_counter = || ensemble[leader].status().last.counter();
    let before = last_counter();
    let followers = ensemble.others(leader);
    for node in &followers {
        ensemble[*node].pause();
    }
    let (client, _) = start_session_client(&ensemble, &[leader], 10 * TEST_TIMEOUT);
    let write = client.send(sequential_create_op(0));
    wait_until("the client has tried again", || last_counter() >= before + 2);
    for node in &followers {
        ensemble[*node].resume();
    }
    write.wait().expect("the session opens");
    wait_until("only one session is left", || observer.sessions(None).unwrap().0.len() == 1);
}

#[test]
#[ignore = "needs time"]
fn keys_of_a_dead_client_disappear_although_its_node_is_isolated() {
    isolate_client(Duration::from_secs(2));
}

#[test]
#[ignore = "needs an idle machine"]
fn keys_of_an_isolated_client_disappear_soon_after_its_timeout() {
    let (timeout, tick) = (Duration::from_secs(2), Duration::from_secs(2));
    let elapsed = isolate_client(timeout);
    assert!(timeout / 2 < elapsed && elapsed < 2 * timeout + tick, "it took {elapsed:?}");
}

/// Returns the time from the isolation until the client's key is gone.
fn isolate_client(timeout: Duration) -> Duration {
    let ensemble = TestEnsemble::builder().default_timeouts().start();
    let leader = ensemble.leader();
    let others = ensemble.others(leader);
    let (mut isolated, _) = start_session_client(&ensemble, &[others[0]], timeout);
    let (mut other, _) = start_session_client(&ensemble, &[leader], timeout);
    let value = || b"here".as_slice().into();
    isolated
        .create_with_mode(&key("w/mine"), value(), CreateMode::Ephemeral)
        .expect("a write works");
    other.create_with_mode(&key("w/other"), value(), CreateMode::Ephemeral).expect("a write works");
    assert_matches!(isolated.session(), Some(SessionState::Open(..)));
    let mut reader = ensemble.client_of(&[leader]);
    let mut exists = |name| {
        let read = reader.get(&key(name), ReadLevel::Linearizable);
        read.expect("a read works").answer.is_some()
    };
    // The clients are idle for longer than the session timeout, but the library keeps their
    // sessions alive.
    std::thread::sleep(2 * timeout);
    assert!(exists("w/mine") && exists("w/other"), "a client that lives keeps its session");
    ensemble[others[0]].pause();
    let paused_at = Instant::now();
    wait_until("the key of the client behind a node that is cut off is gone", || !exists("w/mine"));
    let elapsed = paused_at.elapsed();
    assert!(exists("w/other"));
    ensemble[others[0]].resume();
    // The session of this client has expired. The client receives an error, and does not open a new
    // session automatically.
    let result = isolated.set(&key("w/late"), value());
    assert_eq!(result, Err(ClientError::Session(SessionError::Gone)));
    assert!(!exists("w/late"));
    assert!(other.lease_expiry().is_some());
    other.end_session().expect("a session can be ended");
    assert_eq!(other.lease_expiry(), None);
    assert!(!exists("w/other"), "at once");
    for _ in 0..2 {
        assert_eq!(
            other.set(&key("w/late"), value()),
            Err(ClientError::Session(SessionError::Gone))
        );
    }
    elapsed
}

#[test]
fn a_session_moves_to_another_process() {
    let ensemble = TestEnsemble::start();
    let (mut first, session) = start_session_client(&ensemble, &[0], TEST_TIMEOUT);
    first
        .create_with_mode(&key("mine"), b"1".as_slice().into(), CreateMode::Ephemeral)
        .expect("a write works");
    let Some(SessionState::Open(info, _)) = first.session() else {
        panic!("{:?}", first.session())
    };
    let options = ClientOptions {
        session: Some(SessionOptions { resume: Some(info.attachment.session), ..session.clone() }),
        timeout: TEST_TIMEOUT,
        ..ClientOptions::new(vec![ensemble.endpoint(1)])
    };
    let mut second = SharedClient::start(options.clone()).expect("the options are right");
    second.set(&key("mine"), b"2".as_slice().into()).expect("it has the session now");
    let result = first.set(&key("mine"), b"1".as_slice().into());
    assert_eq!(result, Err(ClientError::Session(SessionError::Moved)));
    let other = SessionOptions {
        resume: Some(info.attachment.session),
        ..SessionOptions::new(session.timeout)
    };
    let mut wrong_secret = SharedClient::start(ClientOptions { session: Some(other), ..options })
        .expect("the options are right");
    let result = wrong_secret.set(&key("mine"), b"3".as_slice().into());
    assert_eq!(result, Err(ClientError::Session(SessionError::Denied)));
    let entry =
        ensemble.client_of(&[2]).get(&key("mine"), ReadLevel::Linearizable).expect("a read works");
    assert_eq!(entry.answer.and_then(|it| it.value).as_deref(), Some(b"2".as_slice()));
}
