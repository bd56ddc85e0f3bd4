//! Carries out the actions of a process.

use crate::check::bounds::RateLimitedAction;
use crate::check::progress::check_journal_has;
use crate::model::codec;
use crate::model::disk::op::DiskOp;
use crate::model::event::{LogReadRequest, WorldEvent};
use crate::model::host::host_index;
use crate::model::net::pipe::client_of;
use crate::report::describe;
use crate::report::trace::TraceEventKind;
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::types::{ConnId, NodeId, WriteId};
use zabkeeper_core::zab::{Action, Checkpoint, CloseReason, Message, Record, Rejection, Vote};

/// Microseconds until a node learns that another node has rejected it.
const REJECTION_DELAY_MICROS: u64 = 1000;

impl World {
    pub(super) fn execute_action(&mut self, node: NodeId, action: Action) -> CheckResult {
        let now = self.now;
        let host = &mut self.hosts[host_index(node)];
        match action {
            Action::Notify { to, vote } => return self.send_vote(node, to, vote),
            Action::NotifyRejected { to, why } => self.send_rejection(node, to, why),
            Action::Connect(to) => {
                self.count_action(node, RateLimitedAction::Dial)?;
                self.trace.record_event(now, node.get(), || {
                    TraceEventKind::Action(format!("connect {to}"))
                });
                self.connect(node, to);
            }
            Action::Send { to, msg } => return self.send_message(node, &to, msg),
            Action::Speak { conn, version } => {
                if let Some(current) = self.net.version_mut(conn) {
                    *current = version;
                }
            }
            Action::Close { conn, why } => self.close_peer_conn(node, conn, why),
            Action::Persist { id, record } => self.persist_record(node, id, record),
            Action::KeepLog(retention) => {
                self.check_retention_covers_reads(node, retention)?;
                self.host_mut(node).disk.push(DiskOp::SetRetention(retention));
            }
            Action::ReadLog { conn, after, upto, max_bytes } => {
                return self.begin_log_read(node, LogReadRequest { conn, after, upto, max_bytes });
            }
            Action::StageOpen(stage) => host.disk.push(DiskOp::StageOpen(stage)),
            Action::Stage { stage, items } => {
                if host.process.as_ref().is_some_and(|process| !process.checkpoint_parts.is_empty())
                {
                    let detail = format!("{node} stores a snapshot amid a checkpoint");
                    return Err(Violation::new("checkpoints are whole", detail));
                }
                host.disk.push(DiskOp::Stage(stage, items));
            }
            Action::Seal { stage, at, digest } => {
                host.disk.push(DiskOp::Seal { stage, at, digest, bytes: 0 });
            }
            Action::StageDrop(stage) => host.disk.push(DiskOp::StageDrop(stage)),
            Action::CheckpointPart { at, changes } => {
                check_journal_has(host, at, "begins to save")?;
                if let Some(process) = &mut host.process {
                    process.checkpoint_parts.push((at, changes));
                }
            }
            Action::Checkpoint(checkpoint) => return self.write_checkpoint(node, checkpoint),
            Action::Note(_) => {}
            Action::Halt(why) => return self.on_halt(node, why),
        }
        Ok(())
    }

    /// Encodes a message, and decodes it as the receiving process does.
    fn round_trip_message(
        &mut self,
        node: NodeId,
        conn: ConnId,
        mut msg: Message,
    ) -> Result<Message, Violation> {
        let (Some(version), Some((peer, boot))) =
            (self.net.version_mut(conn).copied(), self.net.peer_process(conn))
        else {
            return Ok(msg);
        };
        if self.host(peer).boot_count != boot {
            // The receiving process has ended, so nobody decodes the message.
            return Ok(msg);
        }
        let peer_versions = self.host(peer).config.versions;
        let is_sender_newer = self.host(node).config.versions.newest() > peer_versions.newest();
        if is_sender_newer && codec::add_unknown_request(&mut msg) {
            self.count_event("forwarded: a command that the leader does not know");
        }
        codec::round_trip_message(msg, version, peer_versions)
    }

    fn send_vote(&mut self, node: NodeId, to: NodeId, vote: Vote) -> CheckResult {
        let now = self.now;

        self.trace.record_event(now, node.get(), || TraceEventKind::MessageSent {
            to: to.get(),
            text: describe::vote(&vote),
        });
        self.checks.on_vote(&self.hosts[host_index(node)], &vote)?;
        self.count_action(node, RateLimitedAction::Datagram)?;
        if !self.is_datagram_routable(node, to) {
            return Ok(());
        }
        if self.has_vote_key(node, to) {
            self.transmit_vote(node, to, vote);
        } else if let Some(key) = self.vote_key_mut(node, to) {
            key.queue_vote(vote, now);
        }
        Ok(())
    }

    pub(super) fn transmit_vote(&mut self, node: NodeId, to: NodeId, vote: Vote) {
        let now = self.now;
        let vote = if self.plan.options.codec { codec::round_trip_vote(vote) } else { vote };
        let text = self.trace.diagram.is_some().then(|| describe::vote(&vote));
        let in_transit = self.net.send_vote(to, vote, now, &mut self.queue);
        if let Some(text) = text {
            let seq = self.net.last_seq;
            self.trace.record_diagram(|diagram| {
                diagram.on_message_sent(seq, now, (node, to), "Vote", text, in_transit)
            });
        }
    }

    fn send_rejection(&mut self, node: NodeId, to: NodeId, why: Rejection) {
        let now = self.now;

        let event = match why {
            Rejection::Redirect { .. } if !self.is_datagram_routable(node, to) => return,
            Rejection::Redirect { members } => WorldEvent::RedirectNotice { to, members },
            _ => WorldEvent::RejectionNotice { to, by: node },
        };
        if self.has_vote_key(node, to) && !self.net.is_cut(node, to) {
            self.queue.push(now + REJECTION_DELAY_MICROS, event);
        }
    }

    fn send_message(&mut self, node: NodeId, to: &[ConnId], msg: Message) -> CheckResult {
        let now = self.now;
        self.check_read_rounds(node, to, &msg)?;
        for &conn in to {
            let Some(peer) = self.net.peer(conn) else { continue };
            self.trace.record_event(now, node.get(), || TraceEventKind::MessageSent {
                to: peer.get(),
                text: format!("{conn} {}", describe::message(&msg)),
            });
            self.checks.on_send(&self.hosts[host_index(node)], peer, &msg)?;
            if let Message::UpToDate { epoch, commit, .. } = &msg
                && client_of(peer).is_none()
            {
                let follower = &self.hosts[host_index(peer)];
                self.checks.progress.check_up_to_date(node, follower, *epoch, *commit)?;
            }
            let msg = if self.plan.options.codec {
                self.round_trip_message(node, conn, msg.clone())?
            } else {
                msg.clone()
            };
            let description = self.trace.diagram.is_some().then(|| {
                let text = format!("{conn} {}", describe::message(&msg));
                (describe::variant_name(&msg), text)
            });
            let in_transit = self.net.send(conn, msg, now, &mut self.queue);
            if let Some((kind, text)) = description {
                let seq = self.net.last_seq;
                let endpoints = (node, peer);
                self.trace.record_diagram(|diagram| {
                    diagram.on_message_sent(seq, now, endpoints, &kind, text, in_transit)
                });
            }
        }
        Ok(())
    }

    fn close_peer_conn(&mut self, node: NodeId, conn: ConnId, why: CloseReason) {
        let now = self.now;

        self.trace.record_event(now, node.get(), || {
            TraceEventKind::Action(format!("close {conn}: {why:?}"))
        });
        if let Some(process) = &mut self.hosts[host_index(node)].process {
            process.pending_log_reads.remove(&conn);
        }
        self.net.close(conn, now, &mut self.queue);
        if why == CloseReason::TooSlow {
            self.record_follower_dropped();
        }
    }

    fn persist_record(&mut self, node: NodeId, id: WriteId, record: Record) {
        let now = self.now;

        self.trace.record_event(now, node.get(), || {
            TraceEventKind::Action(format!("persist {id} {}", describe::record(&record)))
        });
        self.trace.record_diagram(|diagram| {
            diagram.on_write_issued(now, node, id, describe::record(&record))
        });
        let record =
            if self.plan.options.codec { codec::round_trip_record(record) } else { record };
        self.host_mut(node).disk.push(DiskOp::Record(id, record));
    }

    /// Queues a checkpoint for the disk, together with the parts that the process issued earlier.
    fn write_checkpoint(&mut self, node: NodeId, mut checkpoint: Checkpoint) -> CheckResult {
        let now = self.now;

        let at = checkpoint.at.txid;
        self.trace
            .record_event(now, node.get(), || TraceEventKind::Action(format!("checkpoint {at}")));
        let host = self.host_mut(node);
        check_journal_has(host, at, "saves")?;
        let Some(process) = &mut host.process else { return Ok(()) };
        if process.last_checkpoint == Some(at) {
            let detail = format!("{node} stores its state at {at} again");
            return Err(Violation::new("bounded work (L6)", detail));
        }
        process.last_checkpoint = Some(at);
        let parts = std::mem::take(&mut process.checkpoint_parts);
        let stamps_late = mutants::is_enabled(Mutant::StampCheckpointLate);
        if parts.iter().any(|(part_txid, _)| *part_txid != at) && !stamps_late {
            let detail = format!("{node} stores its state at {at} with parts of another");
            return Err(Violation::new("checkpoints are whole", detail));
        }
        let parts = parts.into_iter().flat_map(|(_, changes)| changes);
        checkpoint.changes = parts.chain(checkpoint.changes).collect();
        host.disk.push(DiskOp::Checkpoint(checkpoint));
        Ok(())
    }
}
