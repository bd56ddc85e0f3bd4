//! Main loop of the simulation: takes the events from the queue, and passes each to its handler.

use super::World;
use crate::check::{client, linearizability};
use crate::model::disk::queue::DiskFile;
use crate::model::event::WorldEvent;
use crate::mutants::CANARY_MUTANT;
use crate::violation::{CheckResult, Violation};
use std::sync::Arc;
use zabkeeper_core::zab::Event;

/// Maximum number of consecutive events at the same virtual time. A run that exceeds it makes no
/// progress, and fails.
const MAX_EVENTS_PER_INSTANT: u64 = 100_000;

/// Maximum number of states that the linearizability search visits for each key.
const MAX_SEARCH_STATES_PER_KEY: usize = 20_000;

impl World {
    /// Runs the plan and the quiet period that follows it.
    pub fn run(&mut self) -> CheckResult {
        let mut events_at_instant = 0;
        while !self.finished {
            let before = self.now;
            if !self.advance()? {
                break;
            }
            events_at_instant = if self.now > before { 0 } else { events_at_instant + 1 };
            if events_at_instant > MAX_EVENTS_PER_INSTANT {
                return Err(Violation::new("progress", "events follow each other in no time"));
            }
        }
        self.check_history()
    }

    /// Handles the next event. Returns false if there is none.
    pub fn advance(&mut self) -> Result<bool, Violation> {
        let Some((at, event)) = self.queue.pop() else { return Ok(false) };
        self.now = self.now.max(at);
        self.dispatch(event)?;
        Ok(true)
    }

    /// Skips `skip_count` pending events, and handles the event after them. The skipped events are
    /// handled later. If at most `skip_count` events are pending, handles the last one. Ignores the
    /// event that starts the quiet period. Returns false if no other event is pending.
    pub fn advance_out_of_order(&mut self, skip_count: usize) -> Result<bool, Violation> {
        let is_eligible = |event: &WorldEvent| !matches!(event, WorldEvent::StartQuietPeriod);
        let Some((at, event)) = self.queue.take_nth(skip_count, is_eligible) else {
            return Ok(false);
        };
        // A node takes such a jump for a suspension, and rightly does not blame its disk.
        if at.saturating_sub(self.now) > self.plan.options.timeouts.sync {
            self.hosts.iter_mut().for_each(|host| host.record_progress(DiskFile::Journal, at));
        }
        self.now = self.now.max(at);
        self.dispatch(event)?;
        Ok(true)
    }

    /// Time of the next event.
    pub fn next_event_at(&self) -> Option<u64> {
        self.queue.next_at()
    }

    /// Runs the checks that need the complete history.
    pub fn check_history(&mut self) -> CheckResult {
        self.clients.check_watches(&self.checks.log)?;
        if self.plan.mutant.as_deref() == Some(CANARY_MUTANT)
            && !self.checks.log.entries().is_empty()
        {
            return Err(Violation::new("the canary", "something was committed, as it should be"));
        }
        if self.checks.log.machine.is_some() {
            // Each result was compared with the reference when it was given.
            return Ok(());
        }
        client::check_refused_calls(&self.history, &self.checks.log)?;
        for (key, ops) in linearizability::histories_by_key(&self.history) {
            match linearizability::check_linearizable(&ops, MAX_SEARCH_STATES_PER_KEY) {
                linearizability::Verdict::Linearizable => {}
                linearizability::Verdict::BudgetExceeded => {
                    self.count_event("history too long for the search")
                }
                linearizability::Verdict::Violated => {
                    let detail = format!("no order explains the answers about key {key}: {ops:?}");
                    return Err(Violation::new("Linearizable (23)", detail));
                }
            }
        }
        Ok(())
    }

    fn dispatch(&mut self, event: WorldEvent) -> CheckResult {
        match event {
            WorldEvent::StartProcess { node, boot } => self.start_process(node, boot),
            WorldEvent::Timer { node, boot, at } => self.on_timer(node, boot, at),
            WorldEvent::FlushDone { node, boot, file, flush_seq } => {
                self.on_flushed(node, boot, file, flush_seq)
            }
            WorldEvent::CheckFreeSpace(node) => self.poll_free_space(node),
            WorldEvent::LogReadDone { node, boot, read } => self.on_log_read(node, boot, read),
            WorldEvent::Datagram { to, vote, seq } => {
                self.trace_arrival(to, seq);
                self.deliver(to, Event::Notified(Arc::unwrap_or_clone(vote)))
            }
            WorldEvent::DamagedDatagram { to, vote, seed, seq } => {
                self.on_damaged_datagram(to, &vote, seed, seq)
            }
            WorldEvent::KeyExchange { from, boot, to } => {
                self.on_key_exchange(from, boot, to);
                Ok(())
            }
            WorldEvent::ConnectAttempt { from, boot, to, refused, timeout_micros: timeout } => {
                self.on_connect_attempt(from, boot, to, refused, timeout)
            }
            WorldEvent::ConnectFailed { from, boot, to } => {
                self.deliver_if_running(from, boot, Event::ConnectFailed(to))
            }
            WorldEvent::ConnectRefused { from, boot, to } => {
                self.deliver_if_running(from, boot, Event::ConnectRefused(to))
            }
            WorldEvent::RejectionNotice { to, by } => self.deliver(to, Event::Denied(by)),
            WorldEvent::RedirectNotice { to, members } => self.receive_invitation(to, members),
            WorldEvent::ProbeReplies { node, boot, targets } => {
                self.probe_nodes(node, boot, &targets)
            }
            WorldEvent::PacketArrival { pipe, end } => self.on_packet(pipe, end),
            WorldEvent::PartialPacket { pipe, end } => self.on_partial_packet(pipe, end),
            WorldEvent::PlannedFault(index) if self.postpone_for_proposers(Some(index)) => Ok(()),
            WorldEvent::PlannedFault(index) => self.on_planned_fault(index),
            // The checks of liveness assume that the healthy nodes suffer no further fault.
            WorldEvent::ScheduledFault { .. } if self.quiet_period.is_some() => Ok(()),
            WorldEvent::ScheduledFault { node, fault } => self.inject_fault(*fault, node),
            WorldEvent::ReplayVotes { to, epochs_back, until } => {
                self.replay_votes(to, epochs_back, until)
            }
            WorldEvent::ForgedVote { to, from, forgery } => {
                self.deliver_forged_vote(to, from, forgery)
            }
            WorldEvent::FakePeer { node, from, handshake } => {
                self.connect_fake_peer(node, from, handshake)
            }
            WorldEvent::RequestFlood { node, kind, count, timeout_micros: timeout } => {
                self.flood_requests(node, kind, count, timeout)
            }
            WorldEvent::LoopIteration { node, boot } => self.run_iteration(node, boot),
            // All links were restored when the quiet period began, so there is nothing left to
            // restore.
            WorldEvent::HealLinks(_) | WorldEvent::HealStreams(_)
                if self.quiet_period.is_some() =>
            {
                Ok(())
            }
            WorldEvent::HealLinks(links) => {
                for (from, to) in links {
                    self.net.heal(from, to, self.now, &mut self.queue);
                }
                Ok(())
            }
            WorldEvent::HealStreams(links) => {
                for (from, to) in links {
                    self.net.heal_streams(from, to, self.now, &mut self.queue);
                }
                Ok(())
            }
            WorldEvent::ResumeProcess { node, boot } => self.on_resume(node, boot),
            WorldEvent::StartCalls(calls) => self.start_calls(calls),
            WorldEvent::DeliverCalls(calls) => self.deliver_calls(calls),
            WorldEvent::CallResult { call, result } => self.on_call_result(call, *result),
            WorldEvent::CallTimeout { call } => self.on_call_timeout(call),
            WorldEvent::ClientTick { client, at } => self.on_client_tick(client, at),
            WorldEvent::ClientConnect { client, conn, refused } => {
                self.on_client_connect(client, conn, refused)
            }
            WorldEvent::ClientConnectFailed { client, conn } => {
                self.on_client_connect_failed(client, conn)
            }
            WorldEvent::Undelete => {
                self.start_undelete();
                Ok(())
            }
            WorldEvent::ZooKeeperTick { client, at } => self.on_zookeeper_tick(client, at),
            WorldEvent::ZooKeeperConnect { client, address, node, is_refused } => {
                self.on_zookeeper_connect(client, address, node, is_refused)
            }
            WorldEvent::UserTick { client } => self.on_user_tick(client),
            WorldEvent::CallDeadline { call } => {
                client::check_ended_by_deadline(&self.history.calls[call])
            }
            WorldEvent::SlowClientRead { node, boot, conn } => {
                self.on_slow_client_read(node, boot, conn)
            }
            WorldEvent::SweepClients { node, boot } => self.on_sweep_timer(node, boot),
            WorldEvent::StartQuietPeriod if self.postpone_for_proposers(None) => Ok(()),
            WorldEvent::StartQuietPeriod => self.start_quiet_period(),
            WorldEvent::CheckRecovery => self.poll_recovery(),
        }
    }
}
