//! Gives inputs to the machines of a state, and carries out the resulting actions.

use super::fingerprint::Fingerprinted;
use super::transition::{MachineInput, TransitionCache};
use super::world::{ChannelState, World, WriteOutcome, machine_index};
use crate::violation::{CheckResult, Violation};
use std::collections::VecDeque;
use std::sync::Arc;
use zabkeeper_core::types::{ConnId, NodeId, Txid};
use zabkeeper_core::zab::{Action, HaltReason, Message, NodeEvent, Position, Upcall};

impl World {
    pub(super) fn handle_event(
        &mut self,
        index: u8,
        event: impl Into<NodeEvent>,
        cache: &TransitionCache,
    ) -> CheckResult {
        self.handle_input(index, &MachineInput::Event(Box::new(event.into())), cache)
    }

    /// Gives an input to a machine. Then checks the resulting actions, and carries them out.
    pub(super) fn handle_input(
        &mut self,
        index: u8,
        input: &MachineInput,
        cache: &TransitionCache,
    ) -> CheckResult {
        let before = self.machines[usize::from(index)].clone();
        let id = before.id;
        let transition = cache.get_or_compute(&before, input)?;
        self.machines[usize::from(index)] = transition.machine.clone();
        if let MachineInput::Flush(_) | MachineInput::Crash(_) = input {
            self.check_disk(&transition.machine)?;
        }
        for action in &transition.output.actions {
            match action {
                Action::Note(note) => self.check_note(id, note)?,
                Action::Persist { record, .. } => self.check_record(&before, record)?,
                _ => {}
            }
        }
        self.check_unique_leader(id, transition.led_epoch)?;
        self.extend_committed(id, transition.committed_after)?;
        self.check_read_indexes()?;
        self.check_upcalls(id, transition.applied_before, &transition.output.upcalls)?;
        transition
            .output
            .actions
            .iter()
            .try_for_each(|action| self.perform_action(index, id, action, cache))
    }

    fn check_upcalls(&mut self, id: NodeId, applied: Txid, upcalls: &[Upcall]) -> CheckResult {
        let mut applied = applied;
        for upcall in upcalls {
            match upcall {
                Upcall::Deliver { at: Position { txid, .. }, ticket: request_id, .. } => {
                    self.check_delivery(id, applied, *txid)?;
                    applied = *txid;
                    if let Some(request_id) = request_id {
                        self.check_response(id, *request_id, WriteOutcome::Done(*txid))?;
                    }
                }
                Upcall::Refuse { ticket: request_id, .. } => {
                    self.check_response(id, *request_id, WriteOutcome::Refused)?
                }
                Upcall::Unknown(request_id) => {
                    self.check_response(id, *request_id, WriteOutcome::Unknown)?
                }
                other => {
                    let message = format!("{id} asks its application for {other:?}");
                    return Err(Violation::new("outside of what is explored", message));
                }
            }
        }
        Ok(())
    }

    fn perform_action(
        &mut self,
        index: u8,
        id: NodeId,
        action: &Action,
        cache: &TransitionCache,
    ) -> CheckResult {
        match action {
            Action::Notify { to, vote } => {
                let to = machine_index(*to) as u8;
                if self.machines[usize::from(to)].node.is_some() {
                    let empty = || Fingerprinted::new(VecDeque::new());
                    let queue = self.votes_in_flight.entry((index, to)).or_insert_with(empty);
                    if queue.back() != Some(vote) {
                        let queue = queue.make_mut();
                        if !cache.orderings.deliver_superseded_votes {
                            queue.clear();
                        }
                        queue.push_back(vote.clone());
                    }
                }
            }
            Action::Connect(to) => {
                self.pending_connects.insert((index, machine_index(*to) as u8));
            }
            Action::Send { to, msg } => {
                let msg = Arc::new(msg.clone());
                to.iter().try_for_each(|conn| self.send(index, id, *conn, &msg))?;
            }
            Action::Close { conn, .. } => self.close_conn_end(index, *conn, ChannelState::Closed),
            Action::Halt(HaltReason::NotMember) => self.check_removed(id)?,
            Action::NotifyRejected { to, why } => self.deliver_rejection(id, *to, why, cache)?,
            Action::Halt(why) => {
                let message = format!("{id} halts without cause: {why}");
                return Err(Violation::new("no needless halt", message));
            }
            Action::Note(_) | Action::Persist { .. } | Action::Speak { .. } => {}
            other @ (Action::KeepLog(_)
            | Action::ReadLog { .. }
            | Action::StageOpen(_)
            | Action::Stage { .. }
            | Action::Seal { .. }
            | Action::StageDrop(_)
            | Action::CheckpointPart { .. }
            | Action::Checkpoint(_)) => {
                let message = format!("{id} wants {other:?}");
                return Err(Violation::new("outside of what is explored", message));
            }
        }
        Ok(())
    }

    fn send(&mut self, index: u8, id: NodeId, conn: ConnId, msg: &Arc<Message>) -> CheckResult {
        let Some(link) = self.links.get(&conn) else { return Ok(()) };
        let from = link.direction_from(index);
        let to = self.machines[usize::from(link.ends[1 - from])].id;
        self.check_message(id, to, msg)?;
        if let Some(link) = self.links.get_mut(&conn)
            && link.channels[from].state == ChannelState::Open
        {
            link.make_mut().channels[from].queue.push_back(msg.clone());
        }
        Ok(())
    }

    pub(super) fn close_conn_end(&mut self, index: u8, conn: ConnId, state: ChannelState) {
        let Some(link) = self.links.get_mut(&conn) else { return };
        link.make_mut().close_end(index, state);
        if link.is_finished() {
            self.links.remove(&conn);
        }
    }
}
