//! The replicated state. It knows nothing of sockets, tasks or clocks.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use zabkeeper_machine::{EntryMeta, Machine};

/// The whole state is in memory, so it needs limits.
const MAX_JOBS: usize = 10_000;
const MAX_EVENTS: usize = 1_000;

pub(super) type JobId = u64;

#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Queue {
    pub(super) waiting: VecDeque<Job>,
    pub(super) leases: BTreeMap<JobId, Lease>,
    pub(super) pushed_count: u64,
    pub(super) finished_count: u64,
    /// The newest events. They are part of the state, so all nodes give them the same numbers.
    events: VecDeque<Event>,
    pub(super) event_count: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) id: JobId,
    pub(super) text: String,
    /// How often the job was taken. It tells the present worker from one whose lease has ended.
    pub(super) attempt: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) job: Job,
    /// In milliseconds since 1970.
    pub(super) ends_at: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Push(String),
    Take {
        lease_millis: u64,
    },
    Finish {
        id: JobId,
        attempt: u64,
    },
    /// Returns the jobs whose lease has ended to the queue.
    Expire,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Response {
    Pushed(JobId),
    Full,
    Taken(Job),
    Empty,
    Done,
    NotLeased,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Event {
    Pushed(JobId),
    Taken(JobId),
    Finished(JobId),
    Expired(JobId),
}

impl Machine for Queue {
    const NAME: &'static str = "queue";
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, meta: EntryMeta, command: Command) -> Response {
        let now = meta.time.as_millis();
        match command {
            Command::Push(text) => self.push(text),
            // A client chooses the duration, and an overflow would stop every node.
            Command::Take { lease_millis } => self.take(now.saturating_add(lease_millis)),
            Command::Finish { id, attempt } => self.finish(id, attempt),
            Command::Expire => self.expire(now),
        }
    }

    /// Workers can still empty the queue while a disk is almost full.
    fn may_grow(&self, command: &Command) -> bool {
        matches!(command, Command::Push(_))
    }
}

impl Queue {
    pub(super) fn has_ended_lease(&self, now: u64) -> bool {
        self.leases.values().any(|lease| lease.ends_at <= now)
    }

    /// The events after the first `seen` ones. `None` if some of them are no longer kept.
    pub(super) fn events_after(&self, seen: u64) -> Option<Vec<Event>> {
        let dropped = self.event_count - self.events.len() as u64;
        let skipped = seen.checked_sub(dropped)?;
        Some(self.events.iter().skip(skipped as usize).copied().collect())
    }

    fn push(&mut self, text: String) -> Response {
        if self.waiting.len() + self.leases.len() >= MAX_JOBS {
            return Response::Full;
        }
        self.pushed_count += 1;
        let id = self.pushed_count;
        self.waiting.push_back(Job { id, text, attempt: 0 });
        self.record(Event::Pushed(id));
        Response::Pushed(id)
    }

    fn take(&mut self, ends_at: u64) -> Response {
        let Some(mut job) = self.waiting.pop_front() else { return Response::Empty };
        job.attempt += 1;
        self.leases.insert(job.id, Lease { job: job.clone(), ends_at });
        self.record(Event::Taken(job.id));
        Response::Taken(job)
    }

    fn finish(&mut self, id: JobId, attempt: u64) -> Response {
        if self.leases.get(&id).is_none_or(|lease| lease.job.attempt != attempt) {
            return Response::NotLeased;
        }
        self.leases.remove(&id);
        self.finished_count += 1;
        self.record(Event::Finished(id));
        Response::Done
    }

    fn expire(&mut self, now: u64) -> Response {
        let ended: Vec<_> = self.leases.extract_if(.., |_, lease| lease.ends_at <= now).collect();
        for (id, lease) in ended {
            self.waiting.push_back(lease.job);
            self.record(Event::Expired(id));
        }
        Response::Done
    }

    fn record(&mut self, event: Event) {
        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back(event);
        self.event_count += 1;
    }
}
