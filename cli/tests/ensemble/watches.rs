//! Tests that a watch on three real nodes receives every change, even if nodes are killed.

use crate::cli_support::TEST_TIMEOUT;
use crate::support::{TestEnsemble, key};
use std::time::Duration;
use zabkeeper_client::{ClientOptions, Operations, SessionOptions, SharedClient, WatchStream};
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{Watch, WatchScope};
use zabkeeper_tree::client::WatchEvent;

fn start_watch(ensemble: &TestEnsemble, path: &str, after: Option<u64>) -> WatchStream {
    let endpoints = (0..3).map(|node| ensemble.endpoint(node)).collect();
    let watch = Watch { path: key(path), scope: WatchScope::Subtree, values: true };
    WatchStream::new(ClientOptions::new(endpoints), watch, after.map(Revision::new)).unwrap()
}

/// Waits for `count` changes, and returns the numbers that were written.
fn receive_numbers(stream: &mut WatchStream, count: usize) -> Vec<usize> {
    let mut values = Vec::new();
    while values.len() < count {
        match stream.next_within(TEST_TIMEOUT).unwrap().expect("something happens") {
            WatchEvent::Changes(changes) => {
                let raw_values = changes.effects.iter().filter_map(|effect| effect.value.as_ref());
                let numbers = raw_values.filter_map(|value| std::str::from_utf8(value).ok());
                values.extend(numbers.filter_map(|number| number.parse::<usize>().ok()));
            }
            WatchEvent::Upto(_) => {}
            event => panic!("{event:?}"),
        }
    }
    values
}

#[test]
#[ignore = "needs time"]
fn a_watch_reports_every_change_in_order_while_nodes_are_killed() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = (0..3).map(|node| ensemble.endpoint(node)).collect();
    let session = Some(SessionOptions::new(Duration::from_secs(30)));
    let options = ClientOptions { timeout: TEST_TIMEOUT, session, ..ClientOptions::new(endpoints) };
    let mut client = SharedClient::start(options).unwrap();
    let start_revision = client.set(&key("w"), b"begin".to_vec().into()).unwrap().revision.get();
    let mut stream = start_watch(&ensemble, "w", Some(start_revision));
    const WRITES_PER_ROUND: usize = 100;
    for (round, node) in [0, 1, 2, 0].into_iter().enumerate() {
        for number in round * WRITES_PER_ROUND..(round + 1) * WRITES_PER_ROUND {
            if number == round * WRITES_PER_ROUND + WRITES_PER_ROUND / 2 {
                ensemble.kill(node);
            }
            client.set(&key("w/n"), number.to_string().into_bytes().into()).unwrap();
        }
        let expected: Vec<usize> =
            (round * WRITES_PER_ROUND..(round + 1) * WRITES_PER_ROUND).collect();
        assert_eq!(receive_numbers(&mut stream, WRITES_PER_ROUND), expected);
        ensemble.restart(node);
    }
    // The nodes may have discarded old changes when they restarted. In that case, a watch that
    // starts at revision 0 receives the current state first.
    let mut late_stream = start_watch(&ensemble, "w", Some(0));
    let mut is_resyncing = false;
    loop {
        match late_stream.next_within(TEST_TIMEOUT).unwrap().expect("an event arrives") {
            WatchEvent::Lost(_) => is_resyncing = true,
            WatchEvent::State(entries) if entries.iter().any(|entry| entry.path == key("w")) => {
                assert!(is_resyncing, "the state arrived without a notice of the gap");
                break;
            }
            WatchEvent::Changes(changes) if !is_resyncing => {
                assert_eq!(changes.revision.get(), start_revision, "the first change is missing");
                break;
            }
            WatchEvent::Whole => panic!("the state lacks the watched key"),
            _ => {}
        }
    }
}
