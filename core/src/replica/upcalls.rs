//! Makes the calls to the application that the consensus node requests, within the limits of one
//! step.

use super::application::Application;
use super::incoming_snapshot::IncomingSnapshot;
use super::outputs::{ClientOutput, Outputs};
use super::{PendingRead, Replica, StepBudget};
use crate::types::{Now, Payload, RefuseReason, ReplicaResult, RequestId};
use crate::zab::{Action, Actions, Checkpoint, EntryBody, Position, ReplicaEvent, Upcall};
use core::{iter, mem};

impl<A: Application> Replica<A> {
    /// True if the next [`Event::Tick`](crate::Event::Tick) applies a command that may take long.
    ///
    /// The runtime should send all pending messages before that tick. Then the leader and its
    /// followers apply the command in parallel, not one after another.
    pub fn is_next_apply_slow(&self) -> bool {
        self.pending_upcalls
            .front()
            .and_then(command_of)
            .is_some_and(|command| !self.app.is_state_lent() && self.app.is_slow_to_apply(command))
    }

    /// Makes the requested calls to the application, in order, until a limit is reached.
    ///
    /// `is_tick` is true if the step handles an `Event::Tick`. Only such a step applies a command
    /// that may take long.
    pub(super) fn run_upcalls(
        &mut self,
        now: Now,
        is_tick: bool,
        mut actions: Actions,
        out: &mut Outputs<A>,
    ) {
        for (request_id, result) in mem::take(&mut self.known_results) {
            out.reply(request_id, result);
        }
        self.last_leader_contact = self.node.last_leader_contact().or(self.last_leader_contact);
        if is_tick || !self.shares_step_limits || self.budget.renewed_at != now.at {
            let limits = self.node.limits();
            self.budget = StepBudget {
                renewed_at: now.at,
                read_cost: limits.read_part.max(1),
                apply_cost: limits.apply_part.max(1),
                apply_bytes: limits.window_bytes.max(1),
            };
        }
        while self.budget.read_cost > 0
            && !self.app.is_state_lent()
            && let Some(request_id) = self.deferred_reads.pop_front()
        {
            self.reply_to_read(request_id, out);
        }
        mutant!(RaiseBeforeCommit => self.apply_uncommitted_feature_level());
        if is_tick {
            self.poll_jobs(now, &mut actions);
        }
        self.drain_upcalls(now, is_tick, &mut actions, out);
        let is_delivery = |upcall: &Upcall| matches!(upcall, Upcall::Deliver { .. });
        self.is_caught_up |=
            self.node.is_serving() && !self.pending_upcalls.iter().any(is_delivery);
        self.run_leader_hook(now, &mut actions);
        if !self.node.has_keepalive_report() {
            self.report_keepalives(now);
        }
        // An arriving snapshot will replace the state, so the rest of the checkpoint must be read
        // first.
        if self.incoming_snapshot.is_some() {
            self.continue_checkpoint(usize::MAX, &mut actions);
        } else if !self.checkpoints_paused {
            self.continue_checkpoint(self.node.limits().checkpoint_part, &mut actions);
        }
        out.actions = actions.actions;
    }

    /// Makes the pending calls until the budget is used up.
    fn drain_upcalls(
        &mut self,
        now: Now,
        is_tick: bool,
        actions: &mut Actions,
        out: &mut Outputs<A>,
    ) {
        let mut has_read_snapshot = false;
        let mut prefetched_count = 0_usize;
        self.queue_upcalls(actions);
        // A step reads at most one part of an outgoing snapshot.
        while !has_read_snapshot
            && mutant!(ApplyWhileLent, !self.app.is_state_lent() => true)
            && self.budget.apply_cost > 0
            && self.budget.apply_bytes > 0
            && !self.is_blocked_by_ordered_read()
            && (is_tick || !self.is_next_apply_slow())
            && let Some(upcall) = self.pending_upcalls.pop_front()
        {
            if let Upcall::Deliver { body, .. } = &upcall {
                if prefetched_count == 0 {
                    let next = iter::once(&upcall).chain(&self.pending_upcalls);
                    prefetched_count = self.app.prefetch(next.map_while(command_of));
                }
                prefetched_count = prefetched_count.saturating_sub(1);
                let bytes = body.size();
                self.budget.apply_bytes = self.budget.apply_bytes.saturating_sub(bytes);
                let event = self.run_upcall(now, upcall, actions, out);
                assert!(event.is_none(), "a delivery produces no event");
                let cost = self.app.last_apply_cost();
                self.budget.apply_cost = self.budget.apply_cost.saturating_sub(cost);
                self.node.on_apply_cost(bytes, cost);
            } else {
                has_read_snapshot = matches!(upcall, Upcall::ReadSnapshot { .. });
                if let Some(event) = self.run_upcall(now, upcall, actions, out) {
                    self.node.handle(now, event, actions);
                    self.queue_upcalls(actions);
                }
            }
        }
    }

    /// Queues the new calls to the application behind the calls that earlier steps have postponed.
    pub(super) fn queue_upcalls(&mut self, actions: &mut Actions) {
        let upcalls = mem::take(&mut actions.upcalls);
        if self.pending_upcalls.is_empty() {
            self.pending_upcalls = upcalls.into();
        } else {
            self.pending_upcalls.extend(upcalls);
        }
    }

    /// Reads the next part of a checkpoint, if one is in progress, and passes it to the runtime.
    pub(super) fn continue_checkpoint(&mut self, max_elements: usize, actions: &mut Actions) {
        if self.node.is_halted() {
            // A halted node must not output any more actions.
            self.active_checkpoint = None;
        }
        let Some((position, digest)) = self.active_checkpoint else { return };
        let (changes, is_last) = self.app.read_checkpoint(max_elements);
        if !is_last {
            actions.actions.push(Action::CheckpointPart { at: position.txid, changes });
            return;
        }
        self.active_checkpoint = None;
        let stamp = (position, digest);
        mutant!(StampCheckpointLate: stamp = self.position_and_digest_at_checkpoint_end(position));
        let (position, digest) = stamp;
        actions.actions.push(Action::Checkpoint(Checkpoint { at: position, digest, changes }));
    }

    /// Makes one call to the application. Returns its result as an event, if the consensus node
    /// expects one.
    pub(super) fn run_upcall(
        &mut self,
        now: Now,
        upcall: Upcall,
        actions: &mut Actions,
        out: &mut Outputs<A>,
    ) -> Option<ReplicaEvent> {
        match upcall {
            Upcall::Deliver { at: position, body, ticket: request_id } => {
                self.apply_entry(now, position, body, request_id, actions, out);
            }
            Upcall::Readable(request_id) => {
                if self.budget.read_cost > 0 {
                    self.reply_to_read(request_id, out);
                } else if self.deferred_reads.len() < self.node.limits().pending_requests {
                    self.deferred_reads.push_back(request_id);
                } else if self.pending_reads.remove(&request_id).is_some() {
                    out.reply(request_id, ReplicaResult::Refused(RefuseReason::Busy));
                }
            }

            Upcall::Refuse { ticket: request_id, why: reason } => {
                self.pending_reads.remove(&request_id);
                self.reply_with_failure(request_id, ReplicaResult::Refused(reason), out);
            }
            Upcall::Unknown(request_id) => {
                self.reply_with_failure(request_id, ReplicaResult::Unknown, out)
            }
            Upcall::OpenSnapshot(conn) => return self.open_snapshot(now, conn),
            Upcall::ReadSnapshot { conn, max_bytes } => {
                let (items, is_last) = self.app.read_snapshot(conn, max_bytes);
                return Some(ReplicaEvent::SnapshotRead { conn, items, last: is_last });
            }
            Upcall::CloseSnapshot(conn) => {
                self.jobs.forget_snapshot(conn);
                self.app.close_snapshot(conn);
            }
            Upcall::BeginInstall(header) => {
                self.continue_checkpoint(usize::MAX, actions);
                let app = A::empty();
                mutant!(SnapshotOverlays: app = self.app.clone());
                self.incoming_snapshot = Some(IncomingSnapshot::new(app, header));
                self.abandon_unprepared_checkpoint(now, actions);
            }
            Upcall::InstallItems { stage, items } => {
                let incoming =
                    self.incoming_snapshot.as_mut().filter(|incoming| incoming.is_valid)?;
                let error = incoming.load_items(&items).err()?;
                return Some(self.reject_snapshot(now, stage, error, actions));
            }
            Upcall::VerifyInstall(stage) => return self.begin_verification(now, stage, actions),
            Upcall::FinishInstall => {
                if let Some(incoming) = self.incoming_snapshot.take() {
                    self.app = incoming.app;
                    if self.jobs.allows_lending {
                        self.app.allow_lending();
                    }
                    self.jobs.clear_error();
                    self.app.set_feature_level(incoming.header.membership.level());
                    self.applied_position = incoming.header.at;
                    out.news.push(ClientOutput::Installed(self.applied_position.revision));
                }
            }
            Upcall::AbortInstall => self.incoming_snapshot = None,
            Upcall::Checkpoint(position) => self.begin_checkpoint(now, position, actions),
        }
        None
    }

    /// Applies a committed entry, and answers the requests that wait for it.
    fn apply_entry(
        &mut self,
        now: Now,
        position: Position,
        body: EntryBody,
        request_id: Option<RequestId>,
        actions: &mut Actions,
        out: &mut Outputs<A>,
    ) {
        if position.txid.epoch() != self.applied_position.txid.epoch() {
            self.app.on_new_epoch();
        }
        self.applied_position = position;
        let command = match body {
            EntryBody::Command(command) => command,
            EntryBody::Membership(membership) => {
                self.app.set_feature_level(membership.level());
                return;
            }
            EntryBody::Lives(_) => return,
        };
        let response = if self.audits_refusals && request_id.is_some() {
            self.app.apply_audited(position.meta(), &command)
        } else {
            self.app.apply(position.meta(), &command)
        };
        let first_effect = out.effects.len();
        out.effects.extend(self.app.drain_effects());
        if out.effects.len() > first_effect {
            out.news
                .push(ClientOutput::Applied(position.revision, first_effect..out.effects.len()));
        }
        match request_id {
            Some(request_id) if self.orphaned_writes.contains(&request_id) => {
                self.undo_orphan(now, request_id, &command, &response, actions);
            }
            Some(request_id) => {
                let revision = self.app.original_revision().unwrap_or(position.revision);
                self.reply_to_waiters(
                    request_id,
                    ReplicaResult::Done { revision, answer: response },
                    out,
                );
            }
            None => self.reply_to_duplicates(&command, out),
        }
    }

    /// Reports that a request was refused, or that its result is unknown. Nobody waits for an
    /// orphan.
    fn reply_with_failure(
        &mut self,
        request_id: RequestId,
        result: ReplicaResult<A::Response>,
        out: &mut Outputs<A>,
    ) {
        let was_orphan = self.orphaned_writes.remove(&request_id);
        if !was_orphan {
            self.reply_to_waiters(request_id, result, out);
        }
    }

    /// Answers a read, unless it was cancelled.
    fn reply_to_read(&mut self, request_id: RequestId, out: &mut Outputs<A>) {
        if let Some(PendingRead { query, received_at, .. }) = self.pending_reads.remove(&request_id)
        {
            if let Some(received) = received_at
                && self
                    .state_fresh_as_of
                    .is_none_or(|fresh| (fresh.at, fresh.wall) <= (received.at, received.wall))
            {
                self.state_fresh_as_of = Some(received);
            }
            let response = if self.audits_refusals {
                self.app.query_audited(&query)
            } else {
                self.app.query(&query)
            };
            self.app.on_answered(&query, &response);
            self.budget.read_cost =
                self.budget.read_cost.saturating_sub(A::response_cost(&response));
            out.reply(
                request_id,
                ReplicaResult::Done { revision: self.applied_position.revision, answer: response },
            );
        }
    }

    /// Answers the request `request_id`, and all other requests that wait for the same write.
    fn reply_to_waiters(
        &mut self,
        request_id: RequestId,
        result: ReplicaResult<A::Response>,
        out: &mut Outputs<A>,
    ) {
        if self.in_flight_commands.is_empty() {
            out.reply(request_id, result);
            return;
        }
        let waiters = self.in_flight_commands.on_result(request_id);
        for (result, request_id) in iter::repeat_n(result, waiters.len()).zip(waiters) {
            out.reply(request_id, result);
        }
        self.queue_released_reads();
    }

    /// Answers all requests at this node that wait for the write `command`. Called after a copy of
    /// this write from another node was applied.
    fn reply_to_duplicates(&mut self, command: &[u8], out: &mut Outputs<A>) {
        if !self.in_flight_commands.is_empty()
            && let Some(command_id) = A::command_id(command)
            && self.in_flight_commands.contains(&command_id)
            && let Some((revision, response)) = self.app.known_response(command, |_| true)
        {
            for request_id in self.in_flight_commands.complete(&command_id) {
                out.reply(request_id, ReplicaResult::Done { revision, answer: response.clone() });
            }
            self.queue_released_reads();
        }
    }
}

/// The command that a call applies, if any.
fn command_of(upcall: &Upcall) -> Option<&Payload> {
    match upcall {
        Upcall::Deliver { body: EntryBody::Command(command), .. } => Some(command),
        _ => None,
    }
}
