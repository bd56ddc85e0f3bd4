//! Clients that must not notice when the settings of their ensemble change.

use crate::cli_support::{TEST_TIMEOUT, wait_until};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use zabkeeper_client::{Lock, Options, SessionOptions, kv};

/// A client with a session that creates one key after the other, and a client that holds a lock.
/// Any failed or repeated write, and the loss of the lock, fail the test.
pub(super) struct Load {
    writes: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    writer: JoinHandle<()>,
    lock: Lock,
}

impl Load {
    pub(super) fn start(writer: Options, lock_holder: Options, prefix: &'static str) -> Self {
        let session = || SessionOptions::new(TEST_TIMEOUT);
        let key = zabkeeper_tree::api::Path::parse(&format!("{prefix}/lock")).unwrap();
        let lock =
            Lock::open(lock_holder.session(session()), &key, Vec::new().into(), Some(TEST_TIMEOUT));
        let lock = lock.unwrap().expect("the lock is free");
        let client = kv::Client::open(writer.session(session())).unwrap();
        let (writes, is_stopped) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let writer = thread::spawn({
            let (writes, is_stopped) = (Arc::clone(&writes), Arc::clone(&is_stopped));
            move || {
                while !is_stopped.load(Ordering::Relaxed) {
                    let number = writes.load(Ordering::Relaxed);
                    client.create(&format!("{prefix}/{number}"), "").expect("no write fails");
                    writes.store(number + 1, Ordering::Relaxed);
                }
            }
        });
        let load = Self { writes, is_stopped, writer, lock };
        load.wait_for_writes();
        load
    }

    pub(super) fn wait_for_writes(&self) {
        let goal = self.writes.load(Ordering::Relaxed) + 5;
        wait_until("more writes succeed", || {
            assert!(!self.writer.is_finished(), "a write has failed");
            self.writes.load(Ordering::Relaxed) >= goal
        });
    }

    pub(super) fn finish(mut self) {
        self.wait_for_writes();
        self.is_stopped.store(true, Ordering::Relaxed);
        self.writer.join().unwrap();
        assert!(self.lock.is_held(Duration::from_millis(10)), "the lock was lost");
        self.lock.release().unwrap();
    }
}
