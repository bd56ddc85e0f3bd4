//! Steps of a process. In each step, the process handles one input, and the simulation checks and
//! carries out the resulting actions.

use crate::check::bounds::{self, RateLimitedAction};
use crate::check::epochs::EpochChecker;
use crate::check::transfers::PreStepState;
use crate::check::{CheckResult, Violation};
use crate::faults::firewall;
use crate::report::trace::TraceEventKind;
use crate::world::disk::DiskOp;
use crate::world::halt::check_only_halts;
use crate::world::host::Process;
use crate::world::log_reads::LogReadRequest;
use crate::world::net::client_of;
use crate::world::rng::RngExt;
use crate::world::{World, WorldEvent, codec, cpu_time, host_index};
use zabkeeper_core::api::Query;
use zabkeeper_core::mutants::{self, Mutant};
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Input, Outputs, Request};
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{ConnId, NodeId, ReadLevel};
use zabkeeper_core::zab::{Action, CloseReason, Event, Message, Note, Rejection};

/// Microseconds until a node learns that another node has rejected it.
const REJECTION_DELAY_MICROS: u64 = 1000;

impl World {
    pub(crate) fn deliver(&mut self, node: NodeId, event: Event) -> CheckResult {
        self.deliver_input(node, Input::Event(event))
    }

    /// Gives an input to a process, or queues it while the process is paused or busy.
    pub(crate) fn deliver_input(&mut self, node: NodeId, input: Input<Query>) -> CheckResult {
        let now = self.now;
        let host = &mut self.hosts[host_index(node)];
        let Some(process) = &mut host.process else { return Ok(()) };
        if let Some(backlog) = &mut process.paused_inputs {
            backlog.push(input);
            return Ok(());
        }
        if process.busy_until > now || !process.queued_inputs.is_empty() {
            process.queued_inputs.push_back(input);
            if process.queued_inputs.len() == 1 {
                let (at, boot) = (process.busy_until, host.boot_count);
                self.queue.push(at, WorldEvent::LoopIteration { node, boot });
            }
            return Ok(());
        }
        self.step(node, input)
    }

    /// Runs one step of a process that is neither paused nor busy.
    pub(crate) fn step(&mut self, node: NodeId, input: Input<Query>) -> CheckResult {
        self.record_read_rounds(node, &input);
        let now = self.now;
        let host = &mut self.hosts[host_index(node)];
        let clock = host.clock(now);
        let Some(process) = &mut host.process else { return Ok(()) };
        let storage_failed = matches!(input, Input::Event(Event::StorageFailed));
        let work = self
            .plan
            .options
            .wide
            .as_ref()
            .map(|bandwidth| cpu_time::input_cost(&input, bandwidth.scale));
        let applied = process.status.applied;
        self.trace.add_to_hash(&(now, node.get()));
        if let Input::Event(event) = &input {
            self.trace.add_to_hash(event);
            match event {
                Event::Closed(conn) => {
                    process.pending_log_reads.remove(conn);
                    process.unpromised_followers.remove(conn);
                }
                Event::Received { conn, msg: Message::FollowerInfo(info) } => {
                    process.unpromised_followers.insert(*conn, info.node);
                }
                Event::Received { conn, msg: Message::EpochAck(ack) } => {
                    if let Some(follower) = process.unpromised_followers.remove(conn) {
                        self.checks.epochs.record_epoch_ack(node, follower, ack);
                    }
                }
                _ => {}
            }
        }
        self.trace.record_event(now, node.get(), || {
            TraceEventKind::Input(crate::report::describe::input(&input))
        });
        let mut out = Outputs::default();
        firewall::report_probes(&mut process.replica, now);
        let before = PreStepState::capture(process.replica.node(), &input);
        process.replica.handle(clock, input, &mut out);
        firewall::check_new_voters_reachable(&process.replica, now)?;
        self.checks.transfers.on_step(host, before, &out.actions, clock.at)?;
        if storage_failed {
            check_only_halts(node, &out)?;
        }
        let scale = self.plan.options.scale();
        let work = work.map(|work| work + cpu_time::output_cost(&out, scale));
        let boot = self.host(node).boot_count;
        self.after_step(node, out)?;
        match work {
            Some(work) => self.charge_cpu_time(node, boot, work, applied),
            None => Ok(()),
        }
    }

    /// Records which linearizable reads a leader accepts, and which heartbeats its followers
    /// answer. A later check uses these records to verify that a quorum confirmed each read.
    fn record_read_rounds(&mut self, node: NodeId, input: &Input<Query>) {
        match input {
            Input::Event(Event::Received { conn, msg: Message::Pong { epoch, nonce, .. } }) => {
                self.checks.read_rounds.on_pong(node, *conn, (*epoch, *nonce));
            }
            Input::Event(_) => {}
            Input::Requests(requests) => {
                let process = self.host(node).process.as_ref();
                let led_epoch = process.and_then(|process| process.replica.node().leader_epoch());
                let Some(epoch) = led_epoch else { return };
                let is_linearizable = |request: &&ClientRequest<Query>| {
                    let level = ReadLevel::Linearizable;
                    matches!(&request.request, Request::Read { level: read_level, .. } if *read_level == level)
                };
                for request in requests.iter().filter(is_linearizable) {
                    self.checks.read_rounds.on_read_accepted(request.ticket, self.now, epoch);
                }
            }
        }
    }

    /// Checks the output of a step. Then carries out its actions, and passes replies and state
    /// changes to the service.
    pub(crate) fn after_step(&mut self, node: NodeId, out: Outputs<Store>) -> CheckResult {
        self.trace.steps += 1;
        self.check_step(node, &out)?;
        let boot = self.host(node).boot_count;
        for action in out.actions {
            if !self.is_running(node, boot) {
                return Ok(());
            }
            if let Some((actions_left, downtime)) = self.host(node).planned_crash {
                if actions_left == 0 {
                    return self.lose_power(node, downtime);
                }
                self.host_mut(node).planned_crash = Some((actions_left - 1, downtime));
            }
            self.execute_action(node, action)?;
        }
        for output in out.news {
            if !self.is_running(node, boot) {
                break;
            }
            match output {
                ClientOutput::Reply(request_id, result) => {
                    self.on_replica_reply(node, request_id, result.into())?
                }
                ClientOutput::Applied(revision, range) => {
                    let mut effects = out.effects[range].to_vec();
                    // For a few log entries, repeat the changes until there are too many for a
                    // watch to report. Clients must then read the current state to learn what has
                    // changed.
                    if self.plan.options.service.is_some() && self.host_mut(node).rng.chance(2_000)
                    {
                        effects = effects.into_iter().cycle().take(10_001).collect();
                    }
                    self.notify_watches(node, revision, &effects)?;
                }
                ClientOutput::Installed(revision) => {
                    if let Some(connections) = self.connections_mut(node) {
                        connections.service.on_snapshot_installed(revision);
                    }
                }
            }
        }
        if self.is_running(node, boot) {
            if let Some((_, downtime)) = self.host(node).planned_crash {
                return self.lose_power(node, downtime);
            }
            self.begin_flushes(node);
            self.maybe_break_snapshot_conns(node);
            self.set_timer(node);
            self.schedule_iteration(node);
        }
        Ok(())
    }

    fn check_step(&mut self, node: NodeId, out: &Outputs<Store>) -> CheckResult {
        let votes = out.actions.iter().filter_map(|action| match action {
            Action::Notify { vote, .. } => Some(vote),
            _ => None,
        });
        if let Some(vote) = votes.clone().next()
            && let Some(process) = &self.host(node).process
        {
            // Check only votes to all peers, because a reply to a single peer may name an older
            // candidate. With two members, broadcasts and replies look the same, so nothing is
            // checked.
            let members = process.replica.node().ensemble().members().len();
            if members > 2 && votes.count() + 1 >= members {
                EpochChecker::check_vote_not_behind(vote, self.checks.log.memberships())?;
            }
        }
        let mut halted = false;
        for action in &out.actions {
            if halted && !matches!(action, Action::Note(_)) {
                let detail = format!("{node} does {action:?} after it halted");
                return Err(Violation::new("HaltIsFinal (33)", detail));
            }
            self.trace.add_to_hash(action);
            match action {
                Action::Note(note) => {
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
                    let name = crate::report::describe::coverage_label(note);
                    if let (Note::MembershipCommitted(_), Some(process)) =
                        (note, &mut self.hosts[host_index(node)].process)
                    {
                        process.saw_membership = true;
                    }
                    self.trigger_armed_fault(node, &name);
                    self.count_event(&name);
                    self.trace.record_event(self.now, node.get(), || {
                        TraceEventKind::Note(crate::report::describe::note(note))
                    });
                }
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
        process.replica.check_invariants();
        let status = process.replica.status();
        process.status = status;
        if process.replica.deferred_reads() > 0 {
            self.count_event("reads put off");
        }
        let host = &self.hosts[host_index(node)];
        let Some(Process { status, .. }) = &host.process else { return Ok(()) };
        self.trace.add_to_hash(&(status.committed, status.applied, status.digest));
        let now = self.now;
        self.trace.record_diagram(|view| view.on_status(now, node, status));
        self.checks.on_step(&self.hosts, host, status, self.now)?;
        self.start_new_members();
        let host = &self.hosts[host_index(node)];
        let Some(Process { status, .. }) = &host.process else { return Ok(()) };
        let queues = bounds::queue_sizes(host, status, &self.queue_limits);
        self.check_queue_sizes(node, queues)
    }

    /// Checks the sizes of a machine's queues, and the number of bytes in transit to its peers.
    fn check_queue_sizes(
        &mut self,
        node: NodeId,
        queues: [(&'static str, u64, u64); 3],
    ) -> CheckResult {
        let peer = (
            "bytes for a peer",
            std::mem::take(&mut self.net.peak_bytes_in_flight),
            self.queue_limits.peer_bytes,
        );
        for (name, bytes, limit) in queues.into_iter().chain([peer]) {
            self.record_peak(name, bytes * 100 / limit);
            bounds::check_queue_size(node, name, bytes, limit)?;
        }
        Ok(())
    }

    /// Counts an action whose rate is limited, and checks that the rate is within its limit.
    pub(super) fn count_action(&mut self, node: NodeId, action: RateLimitedAction) -> CheckResult {
        let hostile = self.action_rates.has_forgeries;
        let mut limit = bounds::max_per_second(action, &self.options_with_spares, hostile);
        if matches!(action, RateLimitedAction::Dial | RateLimitedAction::Election) {
            // Each broken connection may cause another election and another connection attempt.
            limit += self.net.breaks_at(self.now);
        }
        let count = self.action_rates.record(node, action, self.now);
        let name = match action {
            RateLimitedAction::Datagram if hostile => "datagrams a second among false ones",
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
        let bandwidth = self.plan.options.wide.clone();
        let only_slow =
            bandwidth.as_ref().is_some_and(|bandwidth| bandwidth.fair && self.now > bandwidth.from)
                && self.checks.epochs.newest_leader().is_some();
        let changes_leader = matches!(
            note,
            Note::Established { .. } | Note::SteppedDown { .. } | Note::LeftLeader { .. }
        );
        if only_slow && changes_leader && self.quiet_period.is_none() {
            self.count_event("needless election");
            // If the transfer of a full flow-control window takes longer than the nodes' timeout,
            // heartbeats behind it may arrive too late. An election is then allowed.
            let (rate, window) = bandwidth.map_or((0, 0), |bandwidth| {
                (
                    bandwidth.link_rate,
                    self.plan.options.limits.window_bytes as u64 * bandwidth.scale,
                )
            });
            if crate::world::bandwidth::transfer_micros(window, rate)
                > self.plan.options.timeouts.sync
            {
                return Ok(());
            }
            let detail = format!("nothing is worse than slow, but {node}: {note:?}");
            return Err(Violation::new("no needless election", detail));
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
        let newer = self.host(node).config.versions.newest() > peer_versions.newest();
        if newer && codec::add_unknown_request(&mut msg) {
            self.count_event("forwarded: a command that the leader does not know");
        }
        codec::round_trip_message(msg, version, peer_versions)
    }

    fn execute_action(&mut self, node: NodeId, action: Action) -> CheckResult {
        let now = self.now;
        let host = &mut self.hosts[host_index(node)];
        match action {
            Action::Notify { to, vote } => {
                self.trace.record_event(now, node.get(), || TraceEventKind::MessageSent {
                    to: to.get(),
                    text: crate::report::describe::vote(&vote),
                });
                self.checks.on_vote(host, &vote)?;
                self.count_action(node, RateLimitedAction::Datagram)?;
                if !self.is_datagram_routable(node, to) {
                    return Ok(());
                }
                let vote =
                    if self.plan.options.codec { codec::round_trip_vote(vote) } else { vote };
                let text =
                    self.trace.diagram.is_some().then(|| crate::report::describe::vote(&vote));
                let in_transit = self.net.send_vote(to, vote, now, &mut self.queue);
                if let Some(text) = text {
                    let seq = self.net.last_seq;
                    self.trace.record_diagram(|view| {
                        view.on_message_sent(seq, now, (node, to), "Vote", text, in_transit)
                    });
                }
            }
            Action::NotifyRejected { to, why } => {
                let event = match why {
                    Rejection::Redirect { .. } if !self.is_datagram_routable(node, to) => {
                        return Ok(());
                    }
                    Rejection::Redirect { members } => WorldEvent::RedirectNotice { to, members },
                    _ => WorldEvent::RejectionNotice { to, by: node },
                };
                if !self.net.is_cut(node, to) {
                    self.queue.push(now + REJECTION_DELAY_MICROS, event);
                }
            }
            Action::Connect(to) => {
                self.count_action(node, RateLimitedAction::Dial)?;
                self.trace.record_event(now, node.get(), || {
                    TraceEventKind::Action(format!("connect {to}"))
                });
                self.connect(node, to);
            }
            Action::Send { to, msg } => {
                if let Message::Ping { epoch, nonce, .. } = &msg {
                    self.checks.read_rounds.on_ping(node, (*epoch, *nonce), now);
                    for conn in &to {
                        let peer = self.net.peer(*conn);
                        peer.into_iter()
                            .for_each(|peer| self.checks.read_rounds.record_follower(*conn, peer));
                    }
                }
                for conn in to {
                    let Some(peer) = self.net.peer(conn) else { continue };
                    self.trace.record_event(now, node.get(), || TraceEventKind::MessageSent {
                        to: peer.get(),
                        text: format!("{conn} {}", crate::report::describe::message(&msg)),
                    });
                    self.checks.on_send(&self.hosts[host_index(node)], peer, &msg)?;
                    if let (Message::UpToDate { epoch, commit, .. }, None) = (&msg, client_of(peer))
                    {
                        let follower = &self.hosts[host_index(peer)];
                        self.checks.progress.check_up_to_date(node, follower, *epoch, *commit)?;
                    }
                    let msg = match self.plan.options.codec {
                        true => self.round_trip_message(node, conn, msg.clone())?,
                        false => msg.clone(),
                    };
                    let description = self.trace.diagram.is_some().then(|| {
                        let text = format!("{conn} {}", crate::report::describe::message(&msg));
                        (crate::report::describe::variant_name(&msg), text)
                    });
                    let in_transit = self.net.send(conn, msg, now, &mut self.queue);
                    if let Some((kind, text)) = description {
                        let (seq, ends) = (self.net.last_seq, (node, peer));
                        self.trace.record_diagram(|view| {
                            view.on_message_sent(seq, now, ends, &kind, text, in_transit)
                        });
                    }
                }
            }
            Action::Speak { conn, version } => {
                if let Some(current) = self.net.version_mut(conn) {
                    *current = version;
                }
            }
            Action::Close { conn, why } => {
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
            Action::Persist { id, record } => {
                self.trace.record_event(now, node.get(), || {
                    TraceEventKind::Action(format!(
                        "persist {id} {}",
                        crate::report::describe::record(&record)
                    ))
                });
                self.trace.record_diagram(|view| {
                    view.on_write_issued(now, node, id, crate::report::describe::record(&record))
                });
                let record = match self.plan.options.codec {
                    true => codec::round_trip_record(record),
                    false => record,
                };
                host.disk.push(DiskOp::Record(id, record));
            }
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
                if let Some(process) = &mut host.process {
                    process.checkpoint_parts.push((at, changes));
                }
            }
            Action::Checkpoint(mut checkpoint) => {
                let at = checkpoint.at.txid;
                self.trace.record_event(now, node.get(), || {
                    TraceEventKind::Action(format!("checkpoint {at}"))
                });
                let before =
                    host.process.as_mut().map(|process| process.last_checkpoint.replace(at));
                if before == Some(Some(at)) {
                    let detail = format!("{node} stores its state at {at} again");
                    return Err(Violation::new("bounded work (L6)", detail));
                }
                let parts = host
                    .process
                    .as_mut()
                    .map(|process| std::mem::take(&mut process.checkpoint_parts));
                let parts = parts.unwrap_or_default();
                let stamps_late = mutants::is_enabled(Mutant::StampCheckpointLate);
                if parts.iter().any(|(part_txid, _)| *part_txid != at) && !stamps_late {
                    let detail = format!("{node} stores its state at {at} with parts of another");
                    return Err(Violation::new("checkpoints are whole", detail));
                }
                let parts = parts.into_iter().flat_map(|(_, changes)| changes);
                checkpoint.changes = parts.chain(checkpoint.changes).collect();
                host.disk.push(DiskOp::Checkpoint(checkpoint));
            }
            Action::Note(_) => {}
            Action::Halt(why) => return self.on_halt(node, why),
        }
        Ok(())
    }

    fn set_timer(&mut self, node: NodeId) {
        let (now, max_lateness) = (self.now, self.plan.options.tick_late);
        let host = &mut self.hosts[host_index(node)];
        let Some(process) = &host.process else { return };
        let deadline = process.replica.deadline().map(|at| host.to_sim_time(at).max(now + 1));
        let Some(process) = &mut host.process else { return };
        // The timer is rescheduled only if it must fire earlier. A timer that fires too early is
        // harmless, and rescheduling at each step would cost more than the rest of the simulation.
        let must_reschedule = match (deadline, process.tick_at) {
            (Some(at), Some(scheduled_at)) => at < scheduled_at,
            (Some(_), None) => true,
            (None, _) => false,
        };
        if let (true, Some(at)) = (must_reschedule, deadline) {
            // Timers for work that is due immediately have no random delay.
            let at = at
                + if max_lateness > 0 && at > now + 1 {
                    host.rng.between(0, max_lateness)
                } else {
                    0
                };
            process.tick_at = Some(at);
            let boot = host.boot_count;
            self.queue.push(at, WorldEvent::Timer { node, boot, at });
        }
    }
}
