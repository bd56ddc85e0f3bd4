//! How many bytes a node with a history writes. The test needs 2 GiB of memory and 4 GiB of free
//! disk space, because a node with less writes checkpoints more often.

use super::support::recording_ensemble;
use crate::cli_support::wait_until;
use crate::support::{TestNode, key};
use std::ops::Range;
use zabkeeper_client::Operations;

const VALUE_BYTES: usize = 500_000;
const KEY_COUNT: usize = 40;

fn written_bytes(node: &TestNode) -> usize {
    let text = std::fs::read_to_string(format!("/proc/{}/io", node.process().child.id())).unwrap();
    text.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
}

#[test]
#[ignore = "needs time"]
fn large_values_are_written_little_more_than_once_and_survive_a_crash() {
    let mut ensemble = recording_ensemble();
    let mut client = ensemble.client();
    let node = &mut ensemble[0];
    let value = |number: usize| format!("{number:04}").repeat(VALUE_BYTES / 4);
    let mut write = |numbers: Range<usize>| {
        for number in numbers {
            let name = format!("key{}", number % KEY_COUNT);
            client.set(&key(&name), value(number).as_bytes().into()).unwrap();
            if number % 20 == 19 {
                wait_until("nothing lags", || node.metric("history_lag_entries") == 0);
            }
        }
        written_bytes(node)
    };
    // The journal first grows to its full size. Then two intervals between checkpoints follow.
    let before = write(0..600);
    let bytes_per_write = (write(600..1200) - before) / 600;
    assert!((VALUE_BYTES..VALUE_BYTES * 3 / 2).contains(&bytes_per_write), "{bytes_per_write}");
    node.kill();
    node.spawn();
    node.wait_until_serving();
    assert!(node.succeed(&["get", "key39", "--no-newline"]) == value(1199));
}
