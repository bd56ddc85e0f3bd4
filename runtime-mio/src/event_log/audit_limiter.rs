//! Limits the audit lines about each subject to the first one, and a summary each minute.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use zabkeeper_core::types::Micros;

/// After each line about a subject, its owner calls [`AuditLimiter::take_summary`] after this time.
pub const AUDIT_SUMMARY_INTERVAL: Micros = Micros::millis(60_000);

/// The events that were not logged since the last line about their subject.
#[derive(Debug)]
pub struct Suppressed<Event> {
    pub count: u64,
    pub last: Event,
}

/// Remembers the subjects that were logged recently. Its owner must limit their number.
#[derive(Debug)]
pub struct AuditLimiter<Subject, Event> {
    subjects: BTreeMap<Subject, Option<Suppressed<Event>>>,
}

impl<Subject, Event> Default for AuditLimiter<Subject, Event> {
    fn default() -> Self {
        Self { subjects: BTreeMap::new() }
    }
}

impl<Subject: Ord, Event> AuditLimiter<Subject, Event> {
    pub fn len(&self) -> usize {
        self.subjects.len()
    }

    pub fn is_empty(&self) -> bool {
        self.subjects.is_empty()
    }

    pub fn contains(&self, subject: &Subject) -> bool {
        self.subjects.contains_key(subject)
    }

    /// Returns the event if it is the first about its subject, and so must be logged now.
    /// Otherwise, it counts `count` times in the next summary.
    pub fn admit(&mut self, subject: Subject, count: u64, event: Event) -> Option<Event> {
        match self.subjects.entry(subject) {
            Entry::Vacant(entry) => {
                entry.insert(None);
                Some(event)
            }
            Entry::Occupied(mut entry) => {
                let count = count + entry.get().as_ref().map_or(0, |earlier| earlier.count);
                entry.insert(Some(Suppressed { count, last: event }));
                None
            }
        }
    }

    /// Forgets the subject if nothing was suppressed.
    pub fn take_summary<Key>(&mut self, subject: &Key) -> Option<Suppressed<Event>>
    where
        Subject: Borrow<Key>,
        Key: Ord + ?Sized,
    {
        let summary = self.subjects.get_mut(subject)?.take();
        if summary.is_none() {
            self.subjects.remove(subject);
        }
        summary
    }
}
