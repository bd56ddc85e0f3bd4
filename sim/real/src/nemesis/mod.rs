//! Fault phases: periods with many faults. The seed determines which faults are injected, and in
//! which order. Their effects depend on the machine.

mod faults;

use crate::ensemble::{Ensemble, SMALL_DISK_NODE};
use crate::flood::Flood;
use crate::history::History;
use crate::link_conditions::{CLIENT_ENDPOINT_INDEX, HEALTHY_LINK, LinkConditions, NODE_COUNT};
use crate::resource_usage::{ResourceUsage, ServingQuorum};
use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Rng, RngExt};
use zabkeeper_core::zab::{RoleStatus, Status};

/// Maximum time from the end of all faults until clients are served and all nodes agree.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(25);
/// Pause between two checks of the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time that the nodes may take to close their client connections after the last request.
const CONN_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Exit codes of a node whose disk is full: the first if it fails during its start, and the second
/// if it fails later.
const DISK_FULL_EXIT_CODES: [i32; 2] = [1, 4];

/// Fault that can be injected into an ensemble.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    Kill,
    KillLeader,
    KillAll,
    Pause,
    PauseLeader,
    Partition,
    CutOffClients,
    CutConnections,
    LossyLinks,
    SlowLinks,
    SlowDisk,
    Flood,
    FullDisk,
}

const ALL_FAULTS: [Fault; 13] = [
    Fault::Kill,
    Fault::KillLeader,
    Fault::KillAll,
    Fault::Pause,
    Fault::PauseLeader,
    Fault::Partition,
    Fault::CutOffClients,
    Fault::CutConnections,
    Fault::LossyLinks,
    Fault::SlowLinks,
    Fault::SlowDisk,
    Fault::Flood,
    Fault::FullDisk,
];

/// Action that ends a fault, or some of its effects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HealAction {
    Start(usize),
    Resume(usize),
    OpenLinks,
    RestoreLinks,
    ClearFlushDelays,
    EndFlood,
    FreeDisk,
}

/// Injects faults into an ensemble.
pub(crate) struct Nemesis<'a> {
    pub(crate) ensemble: &'a mut Ensemble,
    /// Number of faults of each kind.
    pub(crate) fault_counts: BTreeMap<String, u64>,
    /// Log of all faults, with their times.
    pub(crate) fault_log: Vec<String>,
    /// Longest time from the end of a fault phase until clients were served again.
    pub(crate) max_recovery_time: Duration,
    /// Resources that the daemons used, and periods in which no client was served.
    pub(crate) resource_usage: ResourceUsage,
    floods: Vec<Flood>,
    history: &'a History,
    rng: Rng,
    fault_weights: Vec<u32>,
    scheduled_heals: BTreeMap<(Instant, u64), HealAction>,
    baseline_link: LinkConditions,
    prints_faults: bool,
    disk_was_full: bool,
}

impl<'a> Nemesis<'a> {
    /// Chooses random weights for the kinds of faults. Some kinds get the weight 0 and do not occur
    /// in the run.
    pub(crate) fn new(
        ensemble: &'a mut Ensemble,
        history: &'a History,
        rng: &Rng,
        prints_faults: bool,
    ) -> Self {
        let mut rng = rng.split(1000);
        let mut weights: Vec<u32> = ALL_FAULTS
            .iter()
            .map(|_| if rng.chance(750_000) { rng.between(1, 8) as u32 } else { 0 })
            .collect();
        weights[0] += 1;

        Self {
            ensemble,
            fault_counts: BTreeMap::new(),
            fault_log: Vec::new(),
            max_recovery_time: Duration::ZERO,
            resource_usage: ResourceUsage::default(),
            floods: Vec::new(),
            history,
            rng,
            fault_weights: weights,
            scheduled_heals: BTreeMap::new(),
            baseline_link: HEALTHY_LINK,
            prints_faults,
            disk_was_full: false,
        }
    }

    /// Starts all nodes, and waits until they serve clients. Injects no faults, because a new
    /// ensemble forms only while all its nodes are running.
    pub(crate) fn form_ensemble(&mut self) -> Result<(), String> {
        for node in 0..NODE_COUNT {
            self.start(node)?;
        }
        self.wait_until("all nodes serve after their first start", Self::are_all_serving)
    }

    /// Injects faults for the duration `duration`, then ends them all and waits until clients are
    /// served again.
    pub(crate) fn run_fault_phase(&mut self, duration: Duration) -> Result<(), String> {
        self.baseline_link.loss_ppm = self.rng.between(0, 300_000) as u32;
        self.baseline_link.duplicate_ppm = self.rng.between(0, 200_000) as u32;
        self.baseline_link.max_delay_micros = self.rng.log_uniform(1, 20_000);
        self.log_event(&format!(
            "storm: {} % of datagrams lost, {} % doubled, delays of up to {} ms",
            self.baseline_link.loss_ppm / 10_000,
            self.baseline_link.duplicate_ppm / 10_000,
            self.baseline_link.max_delay_micros / 1000
        ));
        self.heal(HealAction::RestoreLinks)?;
        let deadline = Instant::now() + duration;
        let mut next_fault_at = Instant::now();
        while Instant::now() < deadline {
            self.heal_due_faults_and_check_exits()?;
            if next_fault_at <= Instant::now() {
                let fault = ALL_FAULTS[self.rng.weighted_index(&self.fault_weights)];
                self.inject(fault)?;
                next_fault_at = Instant::now() + self.random_millis(50, 2000);
            }
            thread::sleep(POLL_INTERVAL);
        }
        self.heal_all()
    }

    /// Ends all faults, and waits until all nodes serve and clients get replies.
    fn heal_all(&mut self) -> Result<(), String> {
        self.log_event("clear");
        self.scheduled_heals.clear();
        self.ensemble.network.heal_all();
        self.ensemble.free_disk();
        self.ensemble.clear_flush_delays();
        self.floods.clear();
        for node in 0..NODE_COUNT {
            self.heal(HealAction::Resume(node))?;
            self.heal(HealAction::Start(node))?;
        }
        let start = Instant::now();
        let answered_before = self.history.counts().answered;
        self.wait_until("every node serves, and clients are served, after a storm", |nemesis| {
            nemesis.are_all_serving() && nemesis.history.counts().answered >= answered_before + 20
        })?;
        self.max_recovery_time = self.max_recovery_time.max(start.elapsed());
        self.sample_usage(false);
        self.disk_was_full = false;
        Ok(())
    }

    /// Waits until all nodes serve and have the same state.
    pub(crate) fn wait_for_agreement(&mut self) -> Result<(), String> {
        self.wait_until("all nodes serve and have the same state", |nemesis| {
            let statuses: Vec<_> =
                (0..NODE_COUNT).filter_map(|node| nemesis.ensemble.status(node)).collect();
            let is_same_state =
                |[a, b]: &[Status; 2]| (a.applied, a.digest) == (b.applied, b.digest);
            nemesis.are_all_serving()
                && statuses.len() == NODE_COUNT
                && statuses.array_windows().all(is_same_state)
        })
    }

    /// Kills all nodes, copies their disks, and starts the nodes again.
    pub(crate) fn save_disks(&mut self) -> Result<(), String> {
        self.copy_disks_with_nodes_stopped(Ensemble::save_disks, "all disks copied")
    }

    /// Restarts all nodes with the copies of their disks. This loses acknowledged writes, so the
    /// checks must then fail.
    pub(crate) fn restore_disks(&mut self) -> Result<(), String> {
        self.copy_disks_with_nodes_stopped(Ensemble::restore_disks, "all disks put back")
    }

    fn copy_disks_with_nodes_stopped(
        &mut self,
        copy_disks: fn(&Ensemble) -> std::io::Result<()>,
        description: &str,
    ) -> Result<(), String> {
        for node in 0..NODE_COUNT {
            self.ensemble.kill(node);
        }
        copy_disks(self.ensemble)
            .map_err(|error| format!("the disks cannot be copied: {error}"))?;
        self.log_event(description);
        (0..NODE_COUNT).try_for_each(|node| self.start(node))
    }

    /// True if one node leads and all others follow it. Compares epochs, because a node that has
    /// just been resumed may report an outdated role.
    fn are_all_serving(&self) -> bool {
        let statuses: Vec<_> =
            (0..NODE_COUNT).filter_map(|node| self.ensemble.status(node)).collect();
        let is_leading =
            |status: &&Status| status.role == RoleStatus::Leading { established: true };
        let Some(leader) = statuses.iter().find(is_leading) else { return false };
        statuses.len() == NODE_COUNT
            && statuses.iter().all(|status| {
                let follower_role = RoleStatus::Following { leader: leader.node, serving: true };
                status.current == leader.current
                    && (status.node == leader.node || status.role == follower_role)
            })
    }

    fn wait_until(
        &mut self,
        description: &str,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let start = Instant::now();
        while !is_done(self) {
            self.heal_due_faults_and_check_exits()?;
            if start.elapsed() > RECOVERY_TIMEOUT {
                let mut text =
                    format!("in vain waited for {RECOVERY_TIMEOUT:?} until {description}");
                for node in 0..NODE_COUNT {
                    let status = self.ensemble.status(node);
                    let status = status.map(|status| {
                        (status.role, status.current, status.last, status.applied, status.digest)
                    });
                    text.push_str(&format!("; n{}: {status:?}", node + 1));
                }
                return Err(text);
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Ends the faults whose time is over, and checks whether a daemon has exited by itself.
    fn heal_due_faults_and_check_exits(&mut self) -> Result<(), String> {
        while let Some(entry) = self.scheduled_heals.first_entry()
            && entry.key().0 <= Instant::now()
        {
            let action = entry.remove();
            self.heal(action)?;
        }
        while let Some((node, status)) = self.ensemble.take_exited_node() {
            let code = status.code().unwrap_or(-1);
            if !(node == SMALL_DISK_NODE
                && self.disk_was_full
                && DISK_FULL_EXIT_CODES.contains(&code))
            {
                let log = std::fs::read_to_string(self.ensemble.log_path(node)).unwrap_or_default();
                let last_lines: Vec<&str> = log.lines().rev().take(8).collect();
                let last_lines: String =
                    last_lines.into_iter().rev().map(|line| format!("\n    {line}")).collect();
                return Err(format!("n{} ended by itself, with {status}:{last_lines}", node + 1));
            }
            self.count_fault(&format!("ended with {code} by a full disk"));
            self.log_event(&format!("n{} ended with {code}: its disk is full", node + 1));
            let delay = self.random_millis(50, 1000);
            self.schedule_heal(delay, HealAction::Start(node));
        }
        let quorum = self.ensemble.serving_quorum_hash().map(|fingerprint| ServingQuorum {
            fingerprint,
            flush_delay: self.ensemble.max_flush_delay(),
        });
        self.resource_usage.track_outage(quorum, self.history.counts().answered, &self.fault_log);
        match self.history.first_violation() {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }

    /// Records the memory usage of the nodes. Also records their other resources about once a
    /// minute, and whenever `force` is true. Call this while all nodes serve clients.
    pub(crate) fn sample_usage(&mut self, force: bool) {
        let at = Duration::from_micros(self.history.now_micros());
        self.resource_usage.sample(self.ensemble.sample_usage(at), force);
    }

    /// Records the resources at the end of the run. Waits briefly until the nodes have closed their
    /// client connections, because nodes may notice late that the clients are gone.
    pub(crate) fn sample_final_usage(&mut self) {
        let deadline = Instant::now() + CONN_CLOSE_TIMEOUT;
        while Instant::now() < deadline {
            let at = Duration::from_micros(self.history.now_micros());
            if self.resource_usage.has_no_fd_leak(&self.ensemble.sample_usage(at)) {
                break;
            }
            thread::sleep(Duration::from_millis(20));
        }
        self.sample_usage(true);
    }

    fn heal(&mut self, action: HealAction) -> Result<(), String> {
        match action {
            HealAction::Start(node) if !self.ensemble.is_running(node) => {
                self.log_event(&format!("start n{}", node + 1));
                self.start(node)?;
            }
            HealAction::Start(_) => {}
            HealAction::Resume(node) => self.ensemble.resume(node),
            HealAction::OpenLinks => {
                self.ensemble.network.update_links(|_, _| true, |link| link.is_open = true)
            }
            HealAction::RestoreLinks => self.set_peer_links(self.baseline_link),
            HealAction::ClearFlushDelays => self.ensemble.clear_flush_delays(),
            HealAction::EndFlood => {
                self.floods.pop();
            }
            HealAction::FreeDisk => self.ensemble.free_disk(),
        }
        Ok(())
    }

    /// Sets the conditions on all network paths between nodes. The paths to clients do not change.
    fn set_peer_links(&self, conditions: LinkConditions) {
        self.ensemble.network.update_links(
            |from, to| from != CLIENT_ENDPOINT_INDEX && to != CLIENT_ENDPOINT_INDEX,
            |link| {
                *link = LinkConditions {
                    is_open: link.is_open,
                    disconnect_count: link.disconnect_count,
                    ..conditions
                }
            },
        );
    }

    fn start(&mut self, node: usize) -> Result<(), String> {
        self.ensemble
            .start(node)
            .map_err(|error| format!("n{} cannot be started: {error}", node + 1))
    }

    fn random_millis(&mut self, low: u64, high: u64) -> Duration {
        let millis = if self.rng.chance(500_000) {
            self.rng.between(low, high)
        } else {
            self.rng.log_uniform(low, high)
        };
        Duration::from_millis(millis)
    }

    fn schedule_heal(&mut self, delay: Duration, action: HealAction) {
        let tie_breaker = self.rng.next_u64();
        self.scheduled_heals.insert((Instant::now() + delay, tie_breaker), action);
    }

    fn count_fault(&mut self, description: &str) {
        *self.fault_counts.entry(description.to_string()).or_default() += 1;
    }

    fn log_event(&mut self, description: &str) {
        let line = format!("{:>9.3} {description}", self.history.now_micros() as f64 / 1e6);
        if self.prints_faults {
            println!("{line}");
        }
        self.fault_log.push(line);
    }
}
