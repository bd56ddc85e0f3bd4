//! Clients that write large values as fast as they can.

use super::{TestEnsemble, filler, key};
use crate::cli_support::TEST_TIMEOUT;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_client::{Client, Operations};
use zabkeeper_core::types::Payload;

/// For [`TestNode::spawn_preloaded`](super::TestNode::spawn_preloaded).
pub(crate) const BUSY_JOURNAL: &str = include_str!("busy_journal.c");
const VALUE_BYTES: usize = 900_000;
const KEY_COUNT: usize = 16;
const WRITER_COUNT: usize = 8;
const MAX_BYTES: u64 = 3 << 30;

/// Rewrites some keys below `large` until `is_done` returns true. It gets the number of bytes that
/// were acknowledged. The values cannot be compressed.
pub(crate) fn flood_until(ensemble: &TestEnsemble, is_done: impl FnMut(u64) -> bool) {
    flood_with(ensemble, |bytes| filler(0, bytes).into_bytes(), is_done);
}

/// Like [`flood_until`], with the value that `new_value` makes for the given size.
pub(crate) fn flood_with(
    ensemble: &TestEnsemble,
    new_value: fn(usize) -> Vec<u8>,
    mut is_done: impl FnMut(u64) -> bool,
) {
    let value = Payload::from(new_value(VALUE_BYTES));
    let (written_bytes, must_stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let write = |mut client: Client, first_key: usize| {
        let numbers = (first_key..).step_by(WRITER_COUNT);
        for number in numbers.take_while(|_| !must_stop.load(Ordering::Relaxed)) {
            let name = key(&format!("large/{}", number % KEY_COUNT));
            if client.set(&name, value.clone()).is_ok() {
                written_bytes.fetch_add(VALUE_BYTES as u64, Ordering::Relaxed);
            }
        }
    };
    thread::scope(|scope| {
        // The scope waits for its threads, so they must stop after a panic too.
        let _stop = DropGuard::new(&must_stop, |flag| flag.store(true, Ordering::Relaxed));
        for first_key in 0..WRITER_COUNT {
            let client = ensemble.client();
            scope.spawn(move || write(client, first_key));
        }
        let (mut bytes, mut changed_at) = (0, Instant::now());
        while !is_done(bytes) {
            thread::sleep(Duration::from_millis(20));
            if std::mem::replace(&mut bytes, written_bytes.load(Ordering::Relaxed)) != bytes {
                changed_at = Instant::now();
            }
            assert!(
                bytes < MAX_BYTES && changed_at.elapsed() < TEST_TIMEOUT,
                "after {bytes} bytes"
            );
        }
    });
}
