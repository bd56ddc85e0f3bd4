//! The steps before and after a measurement: they create and remove keys, connections and sessions.

use crate::conn::{Conn, ConnState};
use crate::driver::{Driver, Op};
use crate::engine::{Engine, MAX_CHECK_INTERVAL_MICROS};
use crate::error::Error;
use crate::keys::KEYS_PER_GROUP;
use crate::workload::Phase;
use std::collections::VecDeque;
use std::time::Duration;

/// Number of connections to one server that are opened at the same time. ZooKeeper's backlog holds
/// 50 connections, and a client that does not fit into it waits for a second.
const MAX_CONNECTING_PER_ENDPOINT: u32 = 32;
/// Interval at which the engine checks a condition that it waits for.
const POLL_INTERVAL_MICROS: u64 = 1_000;

impl<D: Driver> Engine<D> {
    /// Writes every key once.
    pub fn create_keys(&mut self) -> Result<(), Error> {
        self.run_batch(Op::Create, (0..self.plan.key_count).collect())
    }

    /// Creates the keys of a [`KeySpace::Grouped`](crate::KeySpace::Grouped), with one transaction
    /// for each group.
    pub fn create_groups(&mut self) -> Result<(), Error> {
        self.run_batch(Op::CreateGroup, (0..self.plan.key_count / KEYS_PER_GROUP).collect())
    }

    /// Takes over the keys that the load of `other` has inserted, and deletes them.
    pub fn delete_keys_inserted_by(&mut self, other: &mut Self) -> Result<(), Error> {
        self.run_batch(Op::Delete, other.workload.take_inserted_keys())
    }

    /// Opens connections until there are `total`, and waits until all of them accept requests.
    pub fn open_connections(&mut self, total: u32) -> Result<(), Error> {
        let endpoint_count = u32::try_from(self.plan.endpoints.len()).unwrap_or(1).max(1);
        loop {
            self.wait_for_each_conn(|conn| conn.state == ConnState::Open)?;
            let missing_count = total.saturating_sub(self.connection_count());
            if missing_count == 0 {
                return Ok(());
            }
            self.add_conns(missing_count.min(endpoint_count * MAX_CONNECTING_PER_ENDPOINT));
        }
    }

    /// Ends all sessions and waits for the replies, so that no session expires during a later
    /// measurement.
    pub fn close_sessions(&mut self) -> Result<(), Error> {
        self.workload.phase = Phase::Idle;
        self.wait_for_each_conn(|conn| conn.waiting_since_micros().is_none())?;
        let now = self.now_micros();
        for conn in &mut self.conns {
            conn.request_session_end(now);
        }
        self.wait_for_each_conn(|conn| !conn.has_session())
    }

    /// Stops sending requests, and waits for the answers and watch events of all that were sent.
    pub(crate) fn drain(&mut self) -> Result<(), Error> {
        self.workload.phase = Phase::Idle;
        let awaits_reply =
            |conn: &Conn<D>| conn.state == ConnState::Open && conn.waiting_since_micros().is_some();
        while self.conns.iter().any(awaits_reply) && !self.is_stopped() {
            self.run_until(self.now_micros() + POLL_INTERVAL_MICROS)?;
        }
        self.wait_until(|engine| engine.workload.missing_event_count() == 0)?;
        self.stats.errors.missing += u64::from(self.workload.missing_event_count());
        Ok(())
    }

    /// Sends a request for each key, and repeats it until it succeeds.
    fn run_batch(&mut self, op: Op, keys: VecDeque<u32>) -> Result<(), Error> {
        let mut last_remaining = keys.len();
        let mut last_progress_at = self.now_micros();
        self.workload.phase = Phase::Batch { op, remaining_count: keys.len(), unsent_keys: keys };
        while last_remaining > 0 {
            self.run_until(self.now_micros() + MAX_CHECK_INTERVAL_MICROS)?;
            let now = self.now_micros();
            let remaining = self.workload.remaining_in_batch().unwrap_or(0);
            if remaining < last_remaining {
                last_remaining = remaining;
                last_progress_at = now;
            } else if self.is_stopped() {
                return Err(Error::Stopped);
            } else if now - last_progress_at > self.request_timeout_micros {
                let duration = Duration::from_micros(now - last_progress_at);
                return Err(Error::NoProgress(duration, self.stats.errors));
            }
        }
        // Errors do not matter here, because failed requests were repeated until they succeeded.
        self.stats.reset();
        self.workload.phase = Phase::Idle;
        Ok(())
    }

    fn wait_for_each_conn(&mut self, condition: impl Fn(&Conn<D>) -> bool) -> Result<(), Error> {
        if self.wait_until(|engine| engine.conns.iter().all(&condition))? {
            Ok(())
        } else if self.is_stopped() {
            Err(Error::Stopped)
        } else {
            Err(Error::ConnTimeout(self.plan.request_timeout))
        }
    }

    /// Returns false if the condition does not hold within the time limit for an answer.
    fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) -> Result<bool, Error> {
        let deadline = self.now_micros() + self.request_timeout_micros;
        while !condition(self) {
            if self.now_micros() > deadline || self.is_stopped() {
                return Ok(false);
            }
            self.run_until(self.now_micros() + POLL_INTERVAL_MICROS)?;
        }
        Ok(true)
    }
}
