//! Event queue, ordered by virtual time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt::Debug;

/// Event queue, ordered by virtual time in microseconds. Events due at the same time come in the
/// order in which they were scheduled.
#[derive(Debug)]
pub struct EventQueue<T> {
    heap: BinaryHeap<Reverse<ScheduledEvent<T>>>,
    last_seq: u64,
}

#[derive(Debug)]
struct ScheduledEvent<T> {
    at: u64,
    seq: u64,
    event: T,
}

impl<T> PartialEq for ScheduledEvent<T> {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.seq) == (other.at, other.seq)
    }
}

impl<T> Eq for ScheduledEvent<T> {}

impl<T> PartialOrd for ScheduledEvent<T> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for ScheduledEvent<T> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.seq).cmp(&(other.at, other.seq))
    }
}

impl<T> Default for EventQueue<T> {
    fn default() -> Self {
        Self { heap: BinaryHeap::new(), last_seq: 0 }
    }
}

impl<T> EventQueue<T> {
    /// Schedules an event for the time `at`.
    pub fn push(&mut self, at: u64, event: T) {
        self.last_seq += 1;
        let seq = self.last_seq;
        self.heap.push(Reverse(ScheduledEvent { at, seq, event }));
    }

    /// Time of the next event.
    pub fn next_at(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse(scheduled)| scheduled.at)
    }

    /// Takes the `n`-th event for which `is_eligible` holds, counted from 0 in chronological order.
    /// If there are fewer such events, takes the last of them.
    pub fn take_nth(&mut self, n: usize, is_eligible: impl Fn(&T) -> bool) -> Option<(u64, T)> {
        let all = std::mem::take(&mut self.heap).into_vec();
        let (mut eligible, rest): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|Reverse(scheduled)| is_eligible(&scheduled.event));
        eligible.sort_unstable_by(|Reverse(a), Reverse(b)| a.cmp(b));
        let taken = eligible.len().checked_sub(1).map(|last| eligible.remove(n.min(last)));
        self.heap = eligible.into_iter().chain(rest).collect();
        taken.map(|Reverse(scheduled)| (scheduled.at, scheduled.event))
    }

    /// Removes the events for which `should_cancel` holds.
    pub fn cancel(&mut self, should_cancel: impl Fn(&T) -> bool) {
        self.heap.retain(|Reverse(scheduled)| !should_cancel(&scheduled.event));
    }

    /// Takes the next event.
    pub fn pop(&mut self) -> Option<(u64, T)> {
        self.heap.pop().map(|Reverse(scheduled)| (scheduled.at, scheduled.event))
    }
}

/// Time later than the end of any run, in microseconds.
pub(crate) const FAR_FUTURE_MICROS: u64 = u64::MAX / 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_events_pop_in_scheduling_order() {
        let mut queue = EventQueue::default();
        for (at, event) in [(5, 'c'), (3, 'a'), (5, 'd'), (4, 'b')] {
            queue.push(at, event);
        }
        let log: String = std::iter::from_fn(|| queue.pop()).map(|(_, event)| event).collect();
        assert_eq!(log, "abcd");
    }

    #[test]
    fn removing_an_event_keeps_the_order_of_the_others() {
        let mut queue = EventQueue::default();
        for (at, event) in [(5, 'c'), (3, 'a'), (5, 'd'), (4, 'b')] {
            queue.push(at, event);
        }
        assert_eq!(queue.take_nth(1, |event| *event != 'a'), Some((5, 'c')));
        assert_eq!(queue.take_nth(9, |event| *event != 'd'), Some((4, 'b')));
        assert_eq!(queue.take_nth(0, |_| false), None);
        let log: String = std::iter::from_fn(|| queue.pop()).map(|(_, event)| event).collect();
        assert_eq!(log, "ad");
    }
}
