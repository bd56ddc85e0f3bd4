//! Steps of a process. In each step, the process handles one input, and the simulation checks and
//! carries out the resulting actions.

use super::cpu_time;
use super::halt::check_halt_is_only_output;
use crate::check::transfers::PreStepState;
use crate::model::event::WorldEvent;
use crate::model::host::{PlannedCrash, host_index};
use crate::report::describe;
use crate::report::trace::TraceEventKind;
use crate::violation::CheckResult;
use crate::world::World;
use crate::world::faults::firewall;
use zabkeeper_core::replica::{ClientOutput, Input, Outputs};
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_core::zab::{Event, Message};
use zabkeeper_tree::api::Query;
use zabkeeper_tree::store::Store;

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
                let at = process.busy_until;
                let boot = host.boot_count;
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
            .map(|bandwidth| cpu_time::input_cost_bytes(&input, bandwidth.scale));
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
        self.trace.record_event(now, node.get(), || TraceEventKind::Input(describe::input(&input)));
        let mut out = Outputs::default();
        firewall::report_probe_results(process, now);
        let before = PreStepState::capture(process.node(), &input);
        process.handle(clock, input, &mut out);
        firewall::check_new_voters_reachable(process, now)?;
        self.checks.transfers.on_step(host, before, &out.actions, clock.at)?;
        if storage_failed {
            check_halt_is_only_output(node, &out)?;
        }
        let scale = self.plan.options.scale();
        let work = work.map(|work| work + cpu_time::output_cost_bytes(&out, scale));
        let boot = self.host(node).boot_count;
        self.after_step(node, out)?;
        match work {
            Some(work) => self.charge_cpu_time(node, boot, work, applied),
            None => Ok(()),
        }
    }

    /// Checks the output of a step. Then carries out its actions, and passes replies and state
    /// changes to the service.
    pub(crate) fn after_step(&mut self, node: NodeId, out: Outputs<Store>) -> CheckResult {
        self.trace.steps += 1;
        self.check_step(node, &out)?;
        let machine_replies = self.take_machine_replies(node)?;
        let boot = self.host(node).boot_count;
        for action in out.actions {
            if !self.is_running(node, boot) {
                return Ok(());
            }
            if let Some(crash) = &mut self.host_mut(node).planned_crash {
                if crash.actions_left == 0 {
                    let downtime = crash.downtime_micros;
                    return self.lose_power(node, downtime);
                }
                crash.actions_left -= 1;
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
                    // changed. ZooKeeper's watches have no such limit, and would report the copies.
                    if self.plan.options.service.is_some()
                        && self.host_mut(node).rng.chance(2_000)
                        && !self.has_zookeeper_watches(node)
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
            self.send_machine_replies(node, machine_replies);
            if let Some(PlannedCrash { downtime_micros: downtime, .. }) =
                self.host(node).planned_crash
            {
                return self.lose_power(node, downtime);
            }
            self.begin_flushes(node);
            self.maybe_break_snapshot_conns(node);
            self.set_timer(node);
            self.schedule_iteration(node);
        }
        Ok(())
    }
}
