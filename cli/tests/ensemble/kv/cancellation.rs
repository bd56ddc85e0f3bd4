//! Drops the futures, guards and streams of the async client, and checks that it never blocks.

use super::{TestNode, block_on_tokio, node_options};
use crate::cli_support::{TEST_TIMEOUT, wait_until};
use crate::support::timed;
use pollster::block_on;
use std::assert_matches;
use std::net::TcpListener;
use std::pin::{Pin, pin};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use zabkeeper_client::kv::{AsyncClient, Client, Event, Options};
use zabkeeper_client::{Hook, TraceEvent};
use zabkeeper_tree::api::Op;

fn poll_once<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Polls each future only once, until one is ready. Counts the dropped futures.
macro_rules! retry_with_new_futures {
    ($future:expr, $dropped:ident) => {{
        let started_at = Instant::now();
        loop {
            if let Poll::Ready(output) = poll_once(pin!($future)) {
                break output;
            }
            $dropped += 1;
            assert!(started_at.elapsed() < TEST_TIMEOUT);
            std::thread::yield_now();
        }
    }};
}

/// The options of a session that does not expire during a test, so that only the client can delete
/// its keys.
fn long_session_options(node: &TestNode) -> Options {
    node_options(node).session_timeout(TEST_TIMEOUT * 10).unwrap()
}

#[derive(PartialEq, Debug)]
enum Traced {
    WriteStarted,
    RequestEnded,
}

/// Returns a client, and a channel that reports its requests. Every thread of the client owns the
/// sender, so the channel closes when all of them have ended.
fn traced_client(options: Options) -> (AsyncClient, Receiver<Traced>) {
    let (sender, requests) = mpsc::channel();
    let hook = Hook::from_fn(move |event| {
        let _ = match event {
            TraceEvent::Started { op: Op::Write(_), .. } => sender.send(Traced::WriteStarted),
            TraceEvent::Ended { .. } => sender.send(Traced::RequestEnded),
            _ => Ok(()),
        };
    });
    (AsyncClient::open(options.hook(hook)).unwrap(), requests)
}

/// Waits until all threads of a traced client have ended. Returns the number of its further writes.
fn wait_for_threads(requests: &Receiver<Traced>) -> usize {
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut writes = 0;
    loop {
        match requests.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(Traced::WriteStarted) => writes += 1,
            Ok(Traced::RequestEnded) => {}
            Err(RecvTimeoutError::Disconnected) => return writes,
            Err(RecvTimeoutError::Timeout) => panic!("a thread of the client still runs"),
        }
    }
}

#[test]
fn a_dropped_waiter_ends_its_threads_and_never_takes_the_lock() {
    let node = TestNode::start();
    let other = Client::open(long_session_options(&node)).unwrap();
    let holder = other.lock("lock").unwrap();
    let (client, requests) = traced_client(long_session_options(&node));
    let mut waiter = Box::pin(client.lock("lock"));
    assert!(poll_once(waiter.as_mut()).is_pending());
    assert_eq!(requests.recv_timeout(TEST_TIMEOUT), Ok(Traced::RequestEnded), "it saw the holder");
    drop(waiter);
    drop(client);
    holder.release().unwrap();
    assert_eq!(wait_for_threads(&requests), 0);
    assert_eq!(other.get("lock"), Ok(None));
}

#[test]
fn a_future_that_is_dropped_while_it_creates_its_key_deletes_the_key() {
    let node = TestNode::start();
    let other = Client::open(node_options(&node)).unwrap();
    let mut watch = other.watch("service").unwrap();
    assert_eq!(watch.next(), Some(Ok(Event::Complete)));

    // The hook holds the write back until the future is dropped.
    let gate = Arc::new(Mutex::new(()));
    let closed_gate = gate.lock().unwrap();
    let (sender, writes) = mpsc::channel();
    let hook_gate = Arc::clone(&gate);
    let hook = Hook::from_fn(move |event| {
        if let TraceEvent::Started { op: Op::Write(_), .. } = event {
            let _ = sender.send(());
            drop(hook_gate.lock());
        }
    });
    let client = AsyncClient::open(long_session_options(&node).hook(hook)).unwrap();
    let mut registration = Box::pin(client.register("service", ""));
    assert!(poll_once(registration.as_mut()).is_pending());
    writes.recv_timeout(TEST_TIMEOUT).unwrap();
    drop(registration);
    drop(closed_gate);
    assert_matches!(watch.next_within(TEST_TIMEOUT), Ok(Some(Event::Set(_))));
    assert_eq!(watch.next_within(TEST_TIMEOUT), Ok(Some(Event::Deleted("service".to_owned()))));
}

#[test]
fn a_future_that_is_dropped_while_it_reads_its_key_does_not_create_the_key() {
    let node = TestNode::start();
    // The hook holds the read back until the future is dropped.
    let gate = Arc::new(Mutex::new(()));
    let closed_gate = gate.lock().unwrap();
    let (sender, requests) = mpsc::channel();
    let hook_gate = Arc::clone(&gate);
    let hook = Hook::from_fn(move |event| match event {
        TraceEvent::Started { op: Op::Write(_), .. } => {
            let _ = sender.send(Traced::WriteStarted);
        }
        TraceEvent::Ended { .. } => {
            let _ = sender.send(Traced::RequestEnded);
            drop(hook_gate.lock());
        }
        _ => {}
    });
    let client = AsyncClient::open(long_session_options(&node).hook(hook)).unwrap();
    let mut candidate = Box::pin(client.elect("leader", "gone"));
    assert!(poll_once(candidate.as_mut()).is_pending());
    assert_eq!(requests.recv_timeout(TEST_TIMEOUT), Ok(Traced::RequestEnded));
    drop(candidate);
    drop((closed_gate, client));
    assert_eq!(wait_for_threads(&requests), 0);
}

#[test]
fn dropped_guards_and_releases_delete_their_keys_and_end_their_threads() {
    let node = TestNode::start();
    let other = Client::open(node_options(&node)).unwrap();
    let (client, requests) = traced_client(long_session_options(&node));
    let lock = block_on(client.lock("guards/lock")).unwrap();
    let registration = block_on(client.register("guards/service", "")).unwrap();
    let unpolled_release = block_on(client.lock("guards/unpolled")).unwrap().release();
    let mut release = Box::pin(block_on(client.lock("guards/polled")).unwrap().release());
    // Without a holder, the future's thread could acquire the key during the first poll.
    let holder = other.lock("guards/unclaimed").unwrap();
    let mut unclaimed = Box::pin(client.elect("guards/unclaimed", ""));
    assert!(poll_once(unclaimed.as_mut()).is_pending());
    holder.release().unwrap();
    wait_until("all keys exist", || other.list("guards").unwrap().count() == 5);
    let _ = poll_once(release.as_mut());
    drop((lock, registration, unpolled_release, release, unclaimed));
    drop(client);
    wait_for_threads(&requests);
    assert_eq!(other.list("guards").unwrap().count(), 0);
}

#[test]
fn a_dropped_blocking_guard_has_deleted_its_key() {
    let node = TestNode::start();
    let client = Client::open(long_session_options(&node)).unwrap();
    let guards =
        [client.lock("guards/lock").unwrap(), client.register("guards/service", "").unwrap()];
    let ((), elapsed) = timed(|| drop(guards));
    // A guard waits for at most two seconds, which a slow disk can exceed.
    if elapsed >= Duration::from_secs(2) {
        wait_until("the keys are deleted", || client.list("guards").unwrap().count() == 0);
    }
    assert_eq!(client.list("guards").unwrap().count(), 0);
}

#[test]
fn a_dropped_watch_ends_its_thread_even_if_its_buffer_is_full() {
    let node = TestNode::start();
    let (client, requests) = traced_client(node_options(&node));
    let mut watches = [client.watch("idle").unwrap(), client.watch("busy").unwrap()];
    for watch in &mut watches {
        assert_eq!(block_on(watch.next()), Some(Ok(Event::Complete)));
    }
    for _ in 0..40 {
        block_on(client.set("busy", "")).unwrap();
    }
    drop((watches, client));
    assert_eq!(wait_for_threads(&requests), 40);
}

#[test]
fn dropped_calls_of_next_lose_nothing() {
    let node = TestNode::start();
    let client = AsyncClient::open(node_options(&node)).unwrap();
    let mut watch = client.watch("app").unwrap();
    let mut dropped = 0;
    assert_eq!(retry_with_new_futures!(watch.next(), dropped), Some(Ok(Event::Complete)));
    assert!(poll_once(pin!(watch.next_within(TEST_TIMEOUT))).is_pending());
    // These are more changes than the watch buffers, and more bytes than a page holds.
    let keys: Vec<_> = (0..40).map(|n| format!("app/{n:02}")).collect();
    for key in &keys {
        block_on(client.set(key, vec![0; 64 << 10])).unwrap();
    }
    let mut entries = client.list("app").unwrap();
    for key in ["app".to_owned()].iter().chain(&keys) {
        let event = retry_with_new_futures!(watch.next(), dropped);
        assert_matches!(event, Some(Ok(Event::Set(entry))) if entry.key() == key, "{key}");
    }
    for key in &keys {
        assert_eq!(retry_with_new_futures!(entries.next(), dropped).unwrap().unwrap().key(), key);
    }
    assert_eq!(retry_with_new_futures!(entries.next(), dropped), None);
    assert!(dropped > 0);
}

#[test]
fn a_future_that_was_never_polled_sends_nothing() {
    let node = TestNode::start();
    let (client, requests) = traced_client(node_options(&node));
    drop((client.set("a", ""), client.lock("b"), client.transaction().set("c", "").commit()));
    drop(client);
    assert_eq!(wait_for_threads(&requests), 0);
}

#[test]
fn nothing_blocks_while_the_node_is_silent() {
    let node = TestNode::start();
    let client = AsyncClient::open(node_options(&node)).unwrap();
    let guards: Vec<_> = (0..5).map(|n| block_on(client.lock(&n.to_string())).unwrap()).collect();
    let endpoint = node.endpoint.clone();
    drop(node);
    // The guards keep trying after this test, and must not reach the node of another one.
    std::mem::forget(TcpListener::bind(endpoint));
    let silent_node = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = silent_node.local_addr().unwrap().to_string();
    std::mem::forget(silent_node);
    let ((), elapsed) = timed(|| {
        let client = AsyncClient::open(Options::new(&endpoint).unwrap().timeout(TEST_TIMEOUT));
        let client = client.unwrap();
        assert!(poll_once(pin!(client.get("a"))).is_pending());
        assert!(poll_once(pin!(client.set_with_ttl("a", "", TEST_TIMEOUT))).is_pending());
        assert!(poll_once(pin!(client.delete_all("a"))).is_pending());
        assert!(poll_once(pin!(client.transaction().set("a", "").commit())).is_pending());
        assert!(poll_once(pin!(client.list("a").unwrap().next())).is_pending());
        assert!(poll_once(pin!(client.watch("a").unwrap().next())).is_pending());
        assert!(poll_once(pin!(client.lock("a"))).is_pending());
        assert!(poll_once(pin!(client.register("a", ""))).is_pending());
        drop(guards);
    });
    // Each blocking guard would take two seconds, and each blocking request a minute.
    assert!(elapsed < Duration::from_secs(9), "{elapsed:?}");
}

#[test]
fn tasks_on_one_thread_hand_a_lock_to_each_other() {
    let node = TestNode::start();
    let client = AsyncClient::open(node_options(&node)).unwrap();
    let increment = |client: AsyncClient| async move {
        let _lock = client.lock("lock").await.unwrap();
        let before = client.get("count").await.unwrap().map_or(0, |entry| entry.value()[0]);
        client.set("count", [before + 1]).await.unwrap();
    };
    block_on_tokio(async {
        let tasks: Vec<_> = (0..4).map(|_| tokio::spawn(increment(client.clone()))).collect();
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(client.get("count").await.unwrap().unwrap().value(), [4]);
    });
}
