//! Time limits for futures, without a runtime. One thread, which starts on first use, serves all
//! timers of the process.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use std::{process, thread};

static QUEUE: Mutex<TimerQueue> =
    Mutex::new(TimerQueue { wakers: BTreeMap::new(), thread_pid: None });
static FIRST_DEADLINE_CHANGED: Condvar = Condvar::new();
static NEXT_TIMER_ID: AtomicU64 = AtomicU64::new(0);

struct TimerQueue {
    /// Waking or dropping a waker can run a task that locks the queue. So both happen only while
    /// the queue is unlocked.
    wakers: BTreeMap<TimerKey, Waker>,
    /// The process in which the thread runs. A forked child needs a thread of its own.
    thread_pid: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TimerKey {
    deadline: Instant,
    id: u64,
}

/// Dropping a timer removes it from the queue.
struct Timer(TimerKey);

/// Calls `poll` until it is ready, at least once. Returns `None` after the time `timeout`.
pub(crate) async fn poll_within<T>(
    timeout: Duration,
    mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Option<T> {
    let timer = Instant::now().checked_add(timeout).map(Timer::new);
    poll_fn(|cx| match (poll(cx), &timer) {
        (Poll::Ready(output), _) => Poll::Ready(Some(output)),
        (Poll::Pending, Some(timer)) => timer.poll(cx).map(|()| None),
        (Poll::Pending, None) => Poll::Pending,
    })
    .await
}

impl Timer {
    fn new(deadline: Instant) -> Self {
        Self(TimerKey { deadline, id: NEXT_TIMER_ID.fetch_add(1, Ordering::Relaxed) })
    }

    fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        if self.0.deadline <= Instant::now() {
            return Poll::Ready(());
        }
        let mut queue = lock_queue();
        let replaced_waker = queue.wakers.insert(self.0, cx.waker().clone());
        if queue.wakers.keys().next() == Some(&self.0) {
            FIRST_DEADLINE_CHANGED.notify_all();
        }
        let has_thread = queue.ensure_thread();
        drop(queue);
        drop(replaced_waker);
        if !has_thread {
            // Polling again at once wastes CPU time, but a missed deadline could make a program
            // continue without its lock.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let waker = lock_queue().wakers.remove(&self.0);
        drop(waker);
    }
}

impl TimerQueue {
    /// Returns false if the thread cannot be started.
    fn ensure_thread(&mut self) -> bool {
        let pid = Some(process::id());
        if self.thread_pid != pid
            && thread::Builder::new().name("zabkeeper timer".to_owned()).spawn(run).is_ok()
        {
            self.thread_pid = pid;
        }
        self.thread_pid == pid
    }
}

fn lock_queue() -> MutexGuard<'static, TimerQueue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn run() {
    loop {
        let waker = wait_for_due_timer();
        // The panic of one executor must not stop the timers of all others.
        let _ = catch_unwind(|| waker.wake());
    }
}

fn wait_for_due_timer() -> Waker {
    let mut queue = lock_queue();
    loop {
        let now = Instant::now();
        let timeout = match queue.wakers.first_entry() {
            Some(first) if first.key().deadline <= now => return first.remove(),
            Some(first) => first.key().deadline - now,
            None => Duration::MAX,
        };
        let woken = FIRST_DEADLINE_CHANGED.wait_timeout(queue, timeout);
        queue = woken.unwrap_or_else(PoisonError::into_inner).0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block_on::block_on;

    #[test]
    fn a_short_timer_does_not_wait_for_an_earlier_long_one() {
        let long_timer = Timer::new(Instant::now() + Duration::from_secs(120));
        assert!(long_timer.poll(&Context::from_waker(Waker::noop())).is_pending());
        // In the second round, the thread certainly runs already.
        for _ in 0..2 {
            let started_at = Instant::now();
            let timeout = Duration::from_millis(20);
            assert_eq!(block_on(poll_within(timeout, |_| Poll::<()>::Pending)), None);
            assert!((timeout..Duration::from_secs(60)).contains(&started_at.elapsed()));
        }
    }

    #[test]
    fn a_dropped_timer_leaves_the_queue() {
        let timer = Timer::new(Instant::now() + Duration::from_secs(120));
        let key = timer.0;
        assert!(timer.poll(&Context::from_waker(Waker::noop())).is_pending());
        assert!(lock_queue().wakers.contains_key(&key));
        drop(timer);
        assert!(!lock_queue().wakers.contains_key(&key));
    }
}
