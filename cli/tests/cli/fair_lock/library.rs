//! `Options::fair_locks` with the blocking and the async client.

use super::{KEY, QUEUE, start_node, wait_for_queue, wait_until_nothing_is_left};
use crate::cli_support::{TEST_TIMEOUT, send_signal};
use crate::support::{TestEnsemble, key};
use pollster::block_on;
use std::sync::{Once, mpsc};
use std::task::{Context, Waker};
use std::thread;
use std::time::Duration;
use zabkeeper_client::kv::{AsyncClient, Client};
use zabkeeper_client::{BlockReason, ClientError, Hook, Lock, MemberCache, Options, TraceEvent};
use zabkeeper_tree::api::{Command, Op, Query, Step};

/// These sessions outlast the tests, so only their clients can delete their keys.
fn fair_options(ensemble: &TestEnsemble) -> Options {
    ensemble.client_options().session_timeout(TEST_TIMEOUT * 10).unwrap().fair_locks()
}

#[test]
fn futures_of_one_client_are_served_in_order_and_a_dropped_one_leaves_the_queue() {
    let ensemble = start_node();
    let client = AsyncClient::open(fair_options(&ensemble).prefix("jobs").unwrap()).unwrap();
    let mut holder = block_on(client.lock("a")).unwrap();
    let names = ["first", "dropped", "second", "third"];
    let mut waiters = Vec::new();
    for name in names {
        let mut waiter = Box::pin(client.elect("a", name));
        assert!(waiter.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        waiters.push(waiter);
        wait_for_queue(&ensemble, &names[..waiters.len()]);
    }
    drop(waiters.remove(1));
    assert!(block_on(client.try_lock("a", Duration::ZERO)).unwrap().is_none());
    let mut queue = vec!["first", "second", "third"];
    wait_for_queue(&ensemble, &queue);
    for waiter in waiters {
        let token = holder.token();
        block_on(holder.release()).unwrap();
        queue.remove(0);
        wait_for_queue(&ensemble, &queue);
        holder = block_on(waiter).unwrap();
        assert!(holder.token() > token);
    }
    drop(holder);
    wait_until_nothing_is_left(&ensemble);
}

#[test]
fn a_release_makes_no_later_waiter_write_or_list_the_queue() {
    let ensemble = start_node();
    let client = Client::open(fair_options(&ensemble)).unwrap();
    let holder = client.lock(KEY).unwrap();
    let elect = |name: &'static str| {
        let client = client.clone();
        thread::spawn(move || client.elect(KEY, name).unwrap())
    };
    let first = elect("first");
    wait_for_queue(&ensemble, &["first"]);
    let second = elect("second");
    wait_for_queue(&ensemble, &["first", "second"]);

    let (sender, requests) = mpsc::channel();
    let hook = Hook::from_fn(move |event| {
        if let TraceEvent::Started { op, .. } = event
            && matches!(op, Op::Write(Command::Txn(_)) | Op::Read { query: Query::List { .. }, .. })
        {
            let _ = sender.send(());
        }
    });
    let mut holder = Some(holder);
    let until_first_holds = |reason: &BlockReason| {
        if let Some(holder) = holder.take() {
            assert_eq!(requests.try_iter().count(), 2, "one ticket and one listing");
            holder.release().unwrap();
        }
        !matches!(reason, BlockReason::Held(entry) if entry.value.as_deref() == Some(b"first".as_slice()))
    };
    let options = fair_options(&ensemble).hook(hook);
    let value = b"third".as_slice().into();
    let third =
        Lock::acquire_with(options, &key(KEY), value, &MemberCache::new(), until_first_holds);
    assert!(third.unwrap().is_none());
    assert_eq!(requests.try_iter().count(), 0);
    first.join().unwrap().release().unwrap();
    second.join().unwrap().release().unwrap();
}

#[test]
fn a_holder_that_has_lost_its_key_does_not_block_the_queue() {
    let ensemble = start_node();
    let client = Client::open(fair_options(&ensemble)).unwrap();
    let lost = client.lock(KEY).unwrap();
    client.delete(KEY).unwrap();
    let next = client.try_lock(KEY, Duration::ZERO).unwrap().expect("the lock is free");
    assert!(next.token() > lost.token());
}

#[test]
fn registrations_and_plain_locks_need_no_queue() {
    let ensemble = start_node();
    let fair = Client::open(fair_options(&ensemble)).unwrap();
    let plain = Client::open(ensemble.client_options()).unwrap();
    // An ephemeral key cannot have children, so no ticket can be created while this one exists.
    let _obstacle = plain.lock(QUEUE).unwrap();
    assert!(fair.lock(KEY).is_err());
    fair.register(KEY, "address").unwrap().release().unwrap();
    plain.lock(KEY).unwrap().release().unwrap();
}

#[test]
#[ignore = "needs time"]
fn an_unanswered_creation_of_the_ticket_or_the_key_does_not_block_its_own_waiter() {
    let ensemble = start_node();
    let pid = ensemble[0].process().child.id();
    for unanswered in [QUEUE, KEY] {
        let pause = Once::new();
        let (sender, errors) = mpsc::channel();
        let creates_it =
            move |step: &Step| matches!(step, Step::Add { path, .. } if *path == key(unanswered));
        // The node is paused from just before the write until the client's time limit.
        let hook = Hook::from_fn(move |event| match event {
            TraceEvent::Started { op: Op::Write(Command::Txn(txn)), .. }
                if txn.then.iter().any(creates_it) =>
            {
                pause.call_once(|| send_signal(pid, "STOP"));
            }
            TraceEvent::Ended { result: Err(error), .. } => {
                let _ = sender.send(error.clone());
                send_signal(pid, "CONT");
            }
            _ => {}
        });
        let options = fair_options(&ensemble).timeout(Duration::from_secs(5)).hook(hook);
        let lock = Lock::open(options, &key(KEY), b"".as_slice().into(), Some(TEST_TIMEOUT));
        let mut lock = lock.unwrap().expect("nobody else waits");
        assert!(errors.try_iter().any(|error| error == ClientError::Unknown));
        assert!(lock.is_held(Duration::ZERO));
        wait_for_queue(&ensemble, &[]);
        lock.release().unwrap();
        wait_until_nothing_is_left(&ensemble);
    }
}
