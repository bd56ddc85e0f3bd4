//! How many bytes a node with a history writes and reads. The first test needs 2 GiB of memory and
//! 4 GiB of free disk space, because a node with less writes checkpoints more often.

use super::support::{record, recording_ensemble};
use crate::cli_support::wait_until;
use crate::support::{TestNode, filler, key};
use std::ops::Range;
use zabkeeper_client::Operations;

const VALUE_BYTES: usize = 500_000;
const KEY_COUNT: usize = 40;

fn io_counter(node: &TestNode, prefix: &str) -> usize {
    let text = std::fs::read_to_string(format!("/proc/{}/io", node.process().child.id())).unwrap();
    text.lines().find_map(|line| line.strip_prefix(prefix)).unwrap().parse().unwrap()
}

#[test]
#[ignore = "needs minutes"]
fn large_values_are_written_little_more_than_twice_and_survive_a_crash() {
    let mut ensemble = recording_ensemble();
    let mut client = ensemble.client();
    let node = &mut ensemble[0];
    let value = |number: usize| filler(number, VALUE_BYTES);
    let mut write = |numbers: Range<usize>| {
        for number in numbers {
            let name = format!("key{}", number % KEY_COUNT);
            client.set(&key(&name), value(number).as_bytes().into()).unwrap();
            if number % 20 == 19 {
                wait_until("nothing lags", || node.metric("history_lag_entries") == 0);
            }
        }
        io_counter(node, "wchar: ")
    };
    // The journal first grows to its full size. Then two intervals between checkpoints follow.
    let before = write(0..600);
    let bytes_per_write = (write(600..1200) - before) / 600;
    assert!((2 * VALUE_BYTES..VALUE_BYTES * 5 / 2).contains(&bytes_per_write), "{bytes_per_write}");
    node.kill();
    node.spawn();
    node.wait_until_serving();
    assert!(node.succeed(&["get", "key39", "--no-newline"]) == value(1199));
}

#[test]
#[ignore = "needs time"]
fn a_history_that_keeps_up_does_not_read_the_journal_back() {
    let ensemble = recording_ensemble();
    let node = &ensemble[0];
    record(node, "app", "small");
    let before = io_counter(node, "rchar: ");
    let value = filler(0, VALUE_BYTES);
    for _ in 0..20 {
        record(node, "app", &value);
    }
    let bytes_per_write = (io_counter(node, "rchar: ") - before) / 20;
    assert!(bytes_per_write < VALUE_BYTES / 4, "{bytes_per_write}");
}
