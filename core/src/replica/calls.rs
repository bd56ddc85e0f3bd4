//! Makes the calls to the application that the consensus node requests, within the limits of one
//! step.

use super::Replica;
use super::app::App;
use super::incoming::Incoming;
use super::outputs::{News, Outputs};
use crate::words::{End, Now, Payload, RefuseReason, Ticket};
use crate::zab::{Action, Actions, Body, Checkpoint, Event, Upcall};
use core::mem;

/// Number of commands that one call of [`App::prefetch`] announces.
const PREFETCH: usize = 32;

impl<A: App> Replica<A> {
    /// True if the next [`Event::Tick`] applies a command that may take long.
    ///
    /// The runtime should send all pending messages before that tick. Then the leader and its
    /// followers apply the command in parallel, not one after another.
    pub fn takes_long(&self) -> bool {
        self.calls.front().and_then(command_of).is_some_and(|command| self.app.is_long(command))
    }

    /// Makes the requested calls to the application, in order, until a limit is reached.
    ///
    /// `ticks` is true if the step handles an [`Event::Tick`]. Only such a step applies a command
    /// that may take long.
    pub(super) fn run(
        &mut self,
        now: Now,
        ticks: bool,
        mut actions: Actions,
        out: &mut Outputs<A>,
    ) {
        for (ticket, revision, answer) in mem::take(&mut self.known) {
            out.reply(ticket, End::Done { revision, answer });
        }
        self.led = self.node.led().or(self.led);
        let (at, mut effort, mut bytes) = self.part;
        if ticks || !self.shares_limits || at != now.at {
            let limits = self.node.limits();
            self.room = limits.read_part.max(1);
            (effort, bytes) = (limits.apply_part.max(1), limits.window_bytes.max(1));
        }
        while self.room > 0
            && let Some(ticket) = self.readable.pop_front()
        {
            self.answer(ticket, out);
        }
        planted!(RaiseBeforeCommit => self.enter_proposed_level());
        let (mut has_read, mut prefetched) = (false, 0);
        self.take_calls(&mut actions);
        // A step reads at most one part of an outgoing snapshot.
        while !has_read
            && effort > 0
            && bytes > 0
            && (ticks || !self.takes_long())
            && let Some(call) = self.calls.pop_front()
        {
            if let Upcall::Deliver { body, .. } = &call {
                bytes = bytes.saturating_sub(body.size());
                if prefetched == 0 && !self.calls.is_empty() {
                    let next = [&call].into_iter().chain(&self.calls).take(PREFETCH);
                    self.app.prefetch(next.filter_map(command_of));
                    prefetched = PREFETCH;
                }
                prefetched = prefetched.saturating_sub(1);
                let answer = self.serve(now, call, &mut actions, out);
                assert!(answer.is_none(), "an entry was answered");
                effort = effort.saturating_sub(self.app.effort());
            } else {
                has_read = matches!(call, Upcall::ReadSnapshot { .. });
                if let Some(event) = self.serve(now, call, &mut actions, out) {
                    self.node.handle(now, event, &mut actions);
                    self.take_calls(&mut actions);
                }
            }
        }
        self.part = (now.at, effort, bytes);
        let delivers = |call: &Upcall| matches!(call, Upcall::Deliver { .. });
        self.caught_up |= self.node.is_serving() && !self.calls.iter().any(delivers);
        self.reign(now, &mut actions);
        if !self.node.has_report() {
            self.report(now);
        }
        // An arriving snapshot will replace the state, so the rest of the checkpoint must be read
        // first.
        if self.incoming.is_some() {
            self.save(usize::MAX, &mut actions);
        } else if !self.saving_paused {
            self.save(self.node.limits().checkpoint_part, &mut actions);
        }
        out.actions = actions.actions;
    }

    /// Queues the new calls to the application behind the calls that earlier steps have postponed.
    pub(super) fn take_calls(&mut self, actions: &mut Actions) {
        let calls = mem::take(&mut actions.upcalls);
        if self.calls.is_empty() {
            self.calls = calls.into();
        } else {
            self.calls.extend(calls);
        }
    }

    /// Reads the next part of a checkpoint, if one is in progress, and passes it to the runtime.
    fn save(&mut self, max: usize, to: &mut Actions) {
        if self.node.is_halted() {
            // A halted node must not output any more actions.
            self.saving = None;
        }
        let Some((at, digest)) = self.saving else { return };
        let (changes, last) = self.app.read_changes(max);
        if !last {
            to.actions.push(Action::CheckpointPart { at: at.txid, changes });
            return;
        }
        self.saving = None;
        let stamp = (at, digest);
        let (at, digest) = planted!(StampCheckpointLate, stamp => self.late_stamp(at));
        to.actions.push(Action::Checkpoint(Checkpoint { at, digest, changes }));
    }

    /// Makes one call to the application. Returns the answer as an event, if the consensus node
    /// expects one.
    fn serve(
        &mut self,
        now: Now,
        call: Upcall,
        to: &mut Actions,
        out: &mut Outputs<A>,
    ) -> Option<Event> {
        match call {
            Upcall::Deliver { at, body, ticket } => {
                self.applied = at;
                let command = match body {
                    Body::Command(command) => command,
                    Body::Membership(membership) => {
                        self.app.enter_level(membership.level());
                        return None;
                    }
                    Body::Lives(_) => return None,
                };
                let answer = self.app.apply(at.moment(), &command);
                let before = out.effects.len();
                out.effects.extend(self.app.effects());
                if out.effects.len() > before {
                    out.news.push(News::Applied(at.revision, before..out.effects.len()));
                }
                match ticket {
                    Some(ticket) if self.orphans.contains(&ticket) => {
                        self.undo(now, ticket, (&command, &answer), to);
                    }
                    Some(ticket) => {
                        let revision = self.app.original().unwrap_or(at.revision);
                        self.tell(ticket, End::Done { revision, answer }, out);
                    }
                    None => self.wake(&command, out),
                }
            }
            Upcall::Readable(ticket) => {
                if self.room > 0 {
                    self.answer(ticket, out);
                } else if self.readable.len() < self.node.limits().pending_requests {
                    self.readable.push_back(ticket);
                } else if self.queries.remove(ticket).is_some() {
                    out.reply(ticket, End::Refused(RefuseReason::Busy));
                }
            }
            Upcall::Refuse { ticket, .. } | Upcall::Unknown(ticket)
                if self.orphans.remove(&ticket) => {}
            Upcall::Refuse { ticket, why } => {
                self.queries.remove(ticket);
                self.tell(ticket, End::Refused(why), out);
            }
            Upcall::Unknown(ticket) => self.tell(ticket, End::Unknown, out),
            Upcall::OpenSnapshot(conn) => {
                self.app.open_snapshot(conn);
                let (digest, bytes) = (self.app.digest(), self.app.bytes() as u64);
                return Some(Event::SnapshotOpened { conn, digest, bytes });
            }
            Upcall::ReadSnapshot { conn, max_bytes } => {
                let (items, last) = self.app.read_snapshot(conn, max_bytes);
                return Some(Event::SnapshotRead { conn, items, last });
            }
            Upcall::CloseSnapshot(conn) => self.app.close_snapshot(conn),
            Upcall::BeginInstall(head) => {
                self.save(usize::MAX, to);
                let app = planted!(SnapshotOverlays, A::empty() => self.app.clone());
                self.incoming = Some(Incoming { app, head, good: true });
            }
            Upcall::InstallItems { stage, items } => {
                let incoming = self.incoming.as_mut().filter(|incoming| incoming.good)?;
                incoming.take(&items);
                return (!incoming.good).then_some(Event::SnapshotVerified { stage, good: false });
            }
            Upcall::VerifyInstall(stage) => {
                return Some(Event::SnapshotVerified { stage, good: self.verify_incoming() });
            }
            Upcall::FinishInstall => {
                if let Some(incoming) = self.incoming.take() {
                    self.app = incoming.app;
                    self.app.enter_level(incoming.head.membership.level());
                    self.applied = incoming.head.at;
                    out.news.push(News::Installed(self.applied.revision));
                }
            }
            Upcall::AbortInstall => self.incoming = None,
            Upcall::Checkpoint(at) => {
                self.app.begin_changes();
                self.node.weigh(self.app.bytes());
                self.saving = Some((at, self.app.digest()));
            }
        }
        None
    }

    /// Answers a read, unless it was cancelled.
    fn answer(&mut self, ticket: Ticket, out: &mut Outputs<A>) {
        if let Some((query, asked)) = self.queries.remove(ticket) {
            self.fresh = self.fresh.into_iter().chain(asked).max_by_key(|it| (it.at, it.wall));
            let answer = self.app.query(&query);
            self.room = self.room.saturating_sub(A::weight(&answer));
            out.reply(ticket, End::Done { revision: self.applied.revision, answer });
        }
    }

    fn verify_incoming(&mut self) -> bool {
        self.incoming.as_mut().is_some_and(|incoming| {
            incoming.good
                && incoming.app.finish_load(incoming.head.at.revision).is_ok()
                && planted!(
                    SnapshotOverlays,
                    incoming.app.digest() == incoming.head.digest => true
                )
        })
    }

    /// Answers the request `ticket`, and all other requests that wait for the same write.
    fn tell(&mut self, ticket: Ticket, end: End<A::Answer>, out: &mut Outputs<A>) {
        if self.twins.is_empty() {
            return out.reply(ticket, end);
        }
        for ticket in self.twins.ended(ticket) {
            out.reply(ticket, end.clone());
        }
    }

    /// Answers all requests at this node that wait for the write `command`. Called after a copy of
    /// this write from another node was applied.
    fn wake(&mut self, command: &[u8], out: &mut Outputs<A>) {
        if !self.twins.is_empty()
            && let Some(name) = A::name(command)
            && let Some((revision, answer)) = self.app.recall(command, |_| true)
        {
            for ticket in self.twins.done(&name) {
                out.reply(ticket, End::Done { revision, answer: answer.clone() });
            }
        }
    }
}

/// The command that a call applies, if any.
fn command_of(call: &Upcall) -> Option<&Payload> {
    match call {
        Upcall::Deliver { body: Body::Command(command), .. } => Some(command),
        _ => None,
    }
}
