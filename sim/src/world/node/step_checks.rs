//! Passes the inputs and outputs of each step to the invariant checks.

use crate::check::bounds::{self, QueueSize, RateLimitedAction};
use crate::check::epochs::EpochChecker;
use crate::model::host::{Process, host_index};
use crate::plan::bandwidth::transfer_micros;
use crate::report::describe;
use crate::report::trace::TraceEventKind;
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use std::sync::Arc;
use zabkeeper_core::replica::{ClientRequest, Input, Outputs, Request};
use zabkeeper_core::types::{ConnId, NodeId, ReadLevel};
use zabkeeper_core::zab::{Action, Event, Membership, Message, Note};
use zabkeeper_tree::api::Query;
use zabkeeper_tree::store::Store;

impl World {
    /// Records which linearizable reads a leader accepts, and which heartbeats its followers
    /// answer. A later check uses these records to verify that a quorum confirmed each read.
    pub(super) fn record_read_rounds(&mut self, node: NodeId, input: &Input<Query>) {
        match input {
            Input::Event(Event::Received { conn, msg: Message::Pong { epoch, nonce, .. } }) => {
                self.checks.read_rounds.on_pong(node, *conn, (*epoch, *nonce));
            }
            Input::Event(Event::Received { conn, msg: Message::ReadIndex { id } }) => {
                if let Some(process) = &self.hosts[host_index(node)].process {
                    self.checks.read_rounds.on_read_index(
                        node,
                        process.node(),
                        (*conn, *id),
                        self.now,
                    );
                }
            }
            Input::Event(_) => {}
            Input::Requests(requests) => {
                let process = self.host(node).process.as_ref();
                let led_epoch = process.and_then(|process| process.node().leader_epoch());
                let Some(epoch) = led_epoch else { return };
                let is_linearizable = |request: &&ClientRequest<Query>| {
                    matches!(&request.request, Request::Read { level: ReadLevel::Linearizable, .. })
                };
                for request in requests.iter().filter(is_linearizable) {
                    self.checks.read_rounds.on_read_accepted(request.ticket, self.now, epoch);
                }
            }
        }
    }

    /// Records or checks what a message of a leader means for linearizable reads.
    pub(super) fn check_read_rounds(
        &mut self,
        node: NodeId,
        to: &[ConnId],
        msg: &Message,
    ) -> CheckResult {
        if matches!(msg, Message::Ping { .. } | Message::UpToDate { .. }) {
            for &conn in to {
                if let Some(peer) = self.net.peer(conn) {
                    self.checks.read_rounds.record_follower(conn, peer);
                }
            }
        }
        match msg {
            Message::Ping { epoch, nonce, .. } => {
                self.checks.read_rounds.on_ping(node, (*epoch, *nonce), self.now)
            }
            Message::Propose { entries, .. } => self.checks.read_rounds.on_proposed(entries),
            // The reads of a user's machine are judged by their answers.
            Message::ReadIndexAck { id, index } if self.checks.log.machine.is_none() => {
                let latest = self.latest_memberships(node);
                for &conn in to {
                    self.checks.read_rounds.check_read_index(node, (conn, *id), *index, &latest)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The memberships of which a quorum may have confirmed a read that this leader answers now.
    pub(crate) fn latest_memberships(&self, leader: NodeId) -> Vec<Arc<Membership>> {
        let process = self.host(leader).process.as_ref();
        let pending = process.and_then(|process| process.node().ensemble().pending());
        let committed = self.checks.log.memberships();
        committed[committed.len().saturating_sub(2)..].iter().chain(pending).cloned().collect()
    }

    pub(super) fn check_step(&mut self, node: NodeId, out: &Outputs<Store>) -> CheckResult {
        self.check_broadcast_vote(node, &out.actions)?;
        bounds::check_journal_backlog(self.host(node), &out.actions)?;
        let mut halted = false;
        for action in &out.actions {
            if halted && !matches!(action, Action::Note(_)) {
                let detail = format!("{node} does {action:?} after it halted");
                return Err(Violation::new("HaltIsFinal (33)", detail));
            }
            self.trace.add_to_hash(action);
            match action {
                Action::Note(note) => self.on_note(node, note)?,
                Action::Persist { record, .. } => {
                    self.checks.on_record_issued(
                        &self.hosts[host_index(node)],
                        record,
                        self.now,
                    )?;
                    let applied = self.host_mut(node).issued_journal.apply(record);
                    applied.map_err(|error| {
                        let detail = format!("{node} issues {record:?}: {error}");
                        Violation::new("storage rules", detail)
                    })?;
                }
                Action::Halt(_) => halted = true,
                _ => {}
            }
        }
        let host = &mut self.hosts[host_index(node)];
        let Some(process) = &mut host.process else { return Ok(()) };
        process.check_replica();
        if process.replica.deferred_reads() > 0 {
            self.count_event("reads put off");
        }
        let host = &self.hosts[host_index(node)];
        let Some(Process { status, .. }) = &host.process else { return Ok(()) };
        self.trace.add_to_hash(&(status.committed, status.applied, status.digest));
        let now = self.now;
        self.trace.record_diagram(|diagram| diagram.on_status(now, node, status));
        self.checks.on_step(&self.hosts, host, status, self.now)?;
        self.start_new_members();
        let host = &self.hosts[host_index(node)];
        // The limits of the queues allow only for the sizes of the tree's values.
        let Some(Process { status, machine: None, .. }) = &host.process else { return Ok(()) };
        let queues = bounds::queue_sizes(host, status, &self.queue_limits);
        self.check_queue_sizes(node, queues)
    }

    /// Checks the sizes of a machine's queues, and the number of bytes in transit to its peers.
    fn check_queue_sizes(&mut self, node: NodeId, queues: [QueueSize; 3]) -> CheckResult {
        let peer = QueueSize {
            name: "bytes for a peer",
            bytes: std::mem::take(&mut self.net.peak_bytes_in_flight),
            limit_bytes: self.queue_limits.peer_in_flight_bytes,
        };
        for QueueSize { name, bytes, limit_bytes: limit } in queues.into_iter().chain([peer]) {
            self.record_peak(name, bytes * 100 / limit);
            bounds::check_queue_size(node, name, bytes, limit)?;
        }
        Ok(())
    }

    /// Counts an action whose rate is limited, and checks that the rate is within its limit.
    pub(crate) fn count_action(&mut self, node: NodeId, action: RateLimitedAction) -> CheckResult {
        let has_forgeries = self.action_rates.has_forged_messages;
        let mut limit = bounds::max_per_second(action, &self.options_with_spares, has_forgeries);
        if matches!(action, RateLimitedAction::Dial | RateLimitedAction::Election) {
            // Each broken connection may cause another election and another connection attempt.
            limit += self.net.conn_breaks_in_second(self.now);
        }
        let count = self.action_rates.record(node, action, self.now);
        if action == RateLimitedAction::Datagram {
            // In each election, a node answers a peer's challenge, and replies to the peer's answer.
            let peers = u64::from(self.options_with_spares.nodes) - 1;
            limit += 2 * peers * self.action_rates.count(node, RateLimitedAction::Election);
        }
        let name = match action {
            RateLimitedAction::Datagram if has_forgeries => "datagrams a second among false ones",
            RateLimitedAction::Datagram => "datagrams a second",
            RateLimitedAction::Dial => "dials a second",
            RateLimitedAction::Election => "elections a second",
            RateLimitedAction::Halt => "halts a second",
        };
        self.record_peak(name, count * 100 / limit);
        bounds::check_rate(node, action, count, limit)
    }

    /// Checks that no election takes place while slowness is the only fault.
    fn check_election_needed(&mut self, node: NodeId, note: &Note) -> CheckResult {
        let Some(bandwidth) = self.plan.options.wide.clone() else { return Ok(()) };
        let only_slow = bandwidth.fair
            && self.now > bandwidth.from
            && self.checks.epochs.newest_leader().is_some();
        let changes_leader = matches!(
            note,
            Note::Established { .. } | Note::SteppedDown { .. } | Note::LeftLeader { .. }
        );
        if only_slow && changes_leader && self.quiet_period.is_none() {
            self.count_event("needless election");
            // If the transfer of a full flow-control window takes longer than the nodes' timeout,
            // heartbeats behind it may arrive too late. An election is then allowed.
            let window = self.plan.options.limits.window_bytes as u64 * bandwidth.scale;
            if transfer_micros(window, bandwidth.link_rate) > self.plan.options.timeouts.sync {
                return Ok(());
            }
            let detail = format!("nothing is worse than slow, but {node}: {note:?}");
            return Err(Violation::new("no needless election", detail));
        }
        Ok(())
    }

    /// Checks and counts a transition of a node, and triggers a fault that waits for it.
    fn on_note(&mut self, node: NodeId, note: &Note) -> CheckResult {
        match note {
            Note::PeerFault { conn, .. } if self.net.is_fake_peer(*conn) => {
                self.count_event("a stranger is found out");
            }
            _ => self.checks.on_note(&self.hosts, node, note)?,
        }
        self.check_election_needed(node, note)?;
        if matches!(note, Note::Looking { .. }) {
            self.count_action(node, RateLimitedAction::Election)?;
        }
        let name = describe::coverage_label(note);
        if matches!(note, Note::MembershipCommitted(_))
            && let Some(process) = &mut self.host_mut(node).process
        {
            process.saw_membership = true;
        }
        self.trigger_armed_fault(node, &name);
        self.count_event(&name);
        self.trace.record_event(self.now, node.get(), || TraceEventKind::Note(note.clone()));
        Ok(())
    }

    fn check_broadcast_vote(&self, node: NodeId, actions: &[Action]) -> CheckResult {
        let votes = actions.iter().filter_map(|action| match action {
            Action::Notify { vote, .. } => Some(vote),
            _ => None,
        });
        if let Some(vote) = votes.clone().next()
            && let Some(process) = &self.host(node).process
        {
            // Check only votes to all peers, because a reply to a single peer may name an older
            // candidate. With two members, broadcasts and replies look the same, so nothing is
            // checked.
            let members = process.node().ensemble().members().len();
            if members > 2 && votes.count() + 1 >= members {
                EpochChecker::check_vote_not_behind(vote, self.checks.log.memberships())?;
            }
        }
        Ok(())
    }
}
