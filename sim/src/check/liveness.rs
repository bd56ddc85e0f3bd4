//! The quiet period at the end of a run. The faults of a random quorum and of its links end, while
//! each other node gets a permanent fault. The quorum, called the *core*, must then recover within
//! a time limit.
//!
//! If the faults of all nodes ended, some bugs would stay hidden. For example, a node that can send
//! but not receive might keep the others from working.

use crate::callers::calls::PROBER;
use crate::check::quorum::{is_quorum, voters};
use crate::check::{Check, Violation};
use crate::run::options::Options;
use crate::run::plan::{Op, OpKind};
use crate::world::dice::{Dice, Stream, stream};
use crate::world::{Occur, World};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::words::{End, Epoch, NodeId, Txid};
use zabkeeper_core::zab::{Log, Membership, RoleStatus};

/// State of the quiet period.
#[derive(Debug)]
pub struct Quiet {
    /// The nodes without faults, which must recover.
    pub core: BTreeSet<NodeId>,
    /// True if the core lacks a quorum of an uncommitted or planned membership. It must then
    /// recover only if its disks allow it to elect a leader.
    partial: bool,
    since: u64,
    /// Time and epoch of the last complete recovery, in which all nodes without faults and all
    /// clients had recovered.
    settled: Option<(u64, Epoch)>,
    /// True if the nodes without faults recovered under a leader that is not one of them. Such a
    /// leader may fail later, and then another node must take over.
    led_from_outside: bool,
    /// Number of times that the time limit for the recovery was restarted.
    given_way: usize,
    /// True if a leader disconnected a follower that was too slow. The follower then has to join
    /// again.
    fell_behind: bool,
    /// Number of times that the deadline was extended because a slow link was still busy.
    crawled: usize,
    /// True once the nodes without faults have recovered, even if clients still wait.
    served: bool,
    /// Version of the membership at the last complete recovery.
    members: Txid,
    probes: BTreeMap<(NodeId, bool), usize>,
}

/// Chance, in parts per million, that the core is chosen without regard to membership changes.
const BARE_CORE_PPM: u32 = 500_000;

/// Microseconds between two checks of the cluster.
const LOOK: u64 = 20_000;

/// Identifies the test write of the client that may use any node. Every other test request goes to
/// one particular node.
const ANYWHERE: (NodeId, bool) = (NodeId::new(0), true);

/// Additional time for a client to find a working node, in microseconds. It is enough for two
/// failed probes and a successful one.
const FAILOVER: u64 = 20_000_000;

/// Timeout of a probe in microseconds.
const PATIENCE: u64 = 5_000_000;

/// Maximum number of times that the deadline is extended because a slow link is busy.
const CRAWLS: usize = 4;

/// Requests from before the quiet period can use up the txids of an epoch, or delay followers. The
/// time limit is then restarted, until the total number of restarts reaches this value plus the
/// number of nodes without faults.
const LATE: usize = 40;

impl World {
    /// Ends the faults and starts the quiet period.
    pub(crate) fn quieten(&mut self) -> Check {
        let mut rng = stream(self.plan.seed, Stream::Quiet);
        self.net.calm_down(rng.chance(400_000));
        self.net.links.recover();
        let bare = rng.split(0).chance(BARE_CORE_PPM);
        let core = self.choose_core(&mut rng, bare);
        let has_quorum =
            |known: &Arc<Membership>| is_quorum(known, true, |node| core.contains(&node));
        let partial = bare && !self.memberships_to_come().iter().all(has_quorum);
        if partial {
            self.mark("quiet without a quorum of the new voters");
        }
        self.tell(0, || format!("quiet: the core is {core:?}"));
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        for a in &nodes {
            for b in nodes.iter().filter(|b| *b != a) {
                self.net.heal_fully(*a, *b, self.now, &mut self.queue);
            }
        }
        self.quiet = Some(Quiet {
            core: core.clone(),
            partial,
            // The time limit starts when the messages in transit on slow links have arrived.
            since: self.now.max(self.net.busy_until()),
            settled: None,
            led_from_outside: false,
            given_way: 0,
            fell_behind: false,
            crawled: 0,
            served: false,
            members: Txid::ZERO,
            probes: BTreeMap::new(),
        });
        for node in &nodes {
            self.see_guests_off(*node);
            if self.doors(*node).is_some_and(|doors| doors.service.is_stopping()) {
                self.lose_power(*node, 1_000)?;
            }
        }
        for node in nodes {
            match core.contains(&node) || self.host(node).twin {
                true => self.heal_node(node, &mut rng),
                false => self.doom_node(node, &mut rng)?,
            }
        }
        if rng.chance(400_000) {
            let back = rng.between(0, 1) as u32;
            self.rates.hostile = true;
            for to in core {
                self.queue.push(self.now, Occur::Echo { to, back, until: u64::MAX });
            }
        }
        self.queue.push(self.now + LOOK, Occur::Look);
        Ok(())
    }

    /// Removes former members from `Quiet::core`, the set of nodes that must recover. Returns true
    /// if the membership has changed since the last complete recovery.
    fn follow_members(&mut self) -> bool {
        let (committed, all) = (self.checks.order.membership(), self.checks.order.memberships());
        let Some(quiet) = &mut self.quiet else { return false };
        // Only former members leave the set of nodes that must recover. A node that was never a
        // member may still join the ensemble.
        quiet.core.retain(|node| {
            let has = |known: &Arc<Membership>| known.members().contains_key(node);
            has(committed) || !all.iter().any(has)
        });
        quiet.settled.is_some() && committed.version() != quiet.members
    }

    /// Checks whether the nodes without faults have recovered. The run succeeds if they then keep
    /// their leader for a while.
    pub(crate) fn look(&mut self) -> Check {
        let result = self.check_recovery();
        let is_hopeless = |quiet: &Quiet| quiet.partial && !self.can_elect(&quiet.core);
        if result.is_err() && self.quiet.as_ref().is_some_and(is_hopeless) {
            self.mark("a change of the members needs voters that are lost");
            self.end();
            return Ok(());
        }
        result
    }

    fn check_recovery(&mut self) -> Check {
        if self.has_spares() && self.follow_members() {
            return self.settle_again();
        }
        let pending = self.pending();
        if let Some(quiet) = &mut self.quiet {
            quiet.served |= pending.is_none();
        }
        let Some(quiet) = &self.quiet else { return Ok(()) };
        let (since, settled) = (quiet.since, quiet.settled);
        let timeouts = &self.plan.options.timeouts;
        // After the nodes have recovered, clients get additional time, because they may still be
        // trying faulty nodes.
        let (name, bound) = match quiet.served {
            false => ("liveness (L1, L3, L4)", self.bound()),
            true => ("liveness (L7): clients get through", self.bound() + FAILOVER),
        };
        let pending = pending.or_else(|| self.clients_pending());
        let epoch = self.checks.epochs.newest().map_or(Epoch::ZERO, |(epoch, _)| epoch);
        match (pending, settled) {
            (None, None) => {
                let took = (self.now.saturating_sub(since)) / 1_000;
                self.tell(0, || format!("recovered after {took} ms"));
                self.mark(bucket(took));
                let leader = self.checks.epochs.newest().map(|(_, leader)| leader);
                let members = self.checks.order.membership().version();
                if let Some(quiet) = &mut self.quiet {
                    quiet.members = members;
                    quiet.settled = Some((self.now, epoch));
                    quiet.led_from_outside =
                        leader.is_some_and(|leader| !quiet.core.contains(&leader));
                }
            }
            // L2: after the recovery, the epoch must not change unless another election is needed,
            // for example because a voter has promised a later epoch.
            (_, Some((at, settled_epoch))) => {
                let leader = self.checks.epochs.newest().map(|(_, leader)| leader);
                let outside = leader.is_some_and(|leader| !quiet.core.contains(&leader));
                if outside || quiet.led_from_outside {
                    self.end();
                    return Ok(());
                }
                let unled = self.unled();
                if epoch != settled_epoch || unled.is_some() {
                    let needed = self.locked_out(settled_epoch)
                        || self.epoch_is_full(settled_epoch)
                        || epoch == settled_epoch && self.fell_behind();
                    if needed {
                        return self.settle_again();
                    }
                    let what = format!(
                        "the core had recovered in {settled_epoch}, now it is {epoch}: {}",
                        unled.unwrap_or_default()
                    );
                    return Err(Violation::new("liveness (L2): stays settled", what));
                }
                if self.now > at + 3 * timeouts.sync && !self.awaits_expiry(at + self.bound())? {
                    self.end();
                    return Ok(());
                }
            }
            (Some(why), None) => {
                if self.now > since + bound && self.unled().is_some() && self.epoch_is_full(epoch) {
                    return self.settle_again();
                }
                if self.now > since + bound && self.crawls() {
                    return Ok(());
                }
                if self.now > since + bound {
                    let waited = (self.now - since) / 1_000;
                    let memory = self.memory_of_clients();
                    let what =
                        format!("after {waited} ms of quiet {why}. Memory of clients: {memory}");
                    return Err(Violation::new(name, what));
                }
                self.probe();
            }
        }
        self.queue.push(self.now + LOOK, Occur::Look);
        Ok(())
    }

    /// Describes the memory that each node uses for its clients.
    fn memory_of_clients(&mut self) -> String {
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        let memory = |node| Some(format!("{node}: {}", self.doors(node)?.service.memory()));
        nodes.into_iter().filter_map(memory).collect::<Vec<_>>().join("; ")
    }

    /// Time limit for the recovery in microseconds.
    fn bound(&self) -> u64 {
        let t = &self.plan.options.timeouts;
        let election = 2 * (t.sync + t.resend_max + t.finalize) + 2 * t.init;
        election
            + 2 * t.disk
            + 5_000_000
            + self.plan.options.moving()
            + 20 * self.plan.options.net.latency_max
            + self.backlog()
    }

    /// Time in microseconds to replicate all client requests. It includes the elections that are
    /// needed when the txids of an epoch are used up.
    fn backlog(&self) -> u64 {
        const ENTRY: usize = 200;
        let Options { limits, net, disk, timeouts, service, .. } = &self.plan.options;
        let of_one = service.as_ref().map_or(u64::MAX, |service| service.requests as u64);
        let at_once = (limits.window_bytes / ENTRY).min(limits.pending_requests) as u64;
        let at_once = at_once.min(of_one).max(1);
        let all = self.plan.ops.len() as u64;
        let election = timeouts.sync + timeouts.finalize + 10 * net.latency_max;
        all * 2 * net.latency_max / at_once
            + all * disk.flush_max
                / disk.batch.clamp(1, (limits.message_bytes / ENTRY).max(1) as u64)
            + all / limits.counter_max.max(1) * election
    }

    /// True if a running node outside `Quiet::core` has promised an epoch later than `settled`, so
    /// that another election is needed. This excuse is accepted only while `Quiet::given_way` is
    /// below the number of nodes in the core. After that, endless elections count as a violation.
    fn locked_out(&self, settled: Epoch) -> bool {
        let may = |quiet: &&Quiet| quiet.given_way < quiet.core.len();
        let Some(quiet) = self.quiet.as_ref().filter(may) else { return false };
        let outside = self.hosts.iter().filter(|host| !quiet.core.contains(&host.id));
        let mut promises = outside.filter_map(|host| Some(host.process.as_ref()?.status.accepted));
        promises.any(|promised| promised > settled)
    }

    /// True if client requests have used up all txids of the epoch `settled`, so that a new epoch
    /// must begin or has begun already. Always false after the maximum number of restarts of the
    /// time limit, so that endless elections count as a violation.
    fn epoch_is_full(&self, settled: Epoch) -> bool {
        let full = self.plan.options.limits.counter_max;
        let end = Txid::new(settled, u64::MAX).unwrap_or_default();
        let is_full = |log: &Log| {
            log.floor(end).is_some_and(|at| at.txid.epoch() == settled && at.txid.counter() >= full)
        };
        // Nodes may have pruned the last entry of the epoch, so the committed history is searched
        // as well.
        let next = settled.next().unwrap_or(settled);
        let last = self.checks.order.committed_before(next).txid;
        let committed = last.epoch() == settled && last.counter() >= full;
        (committed || self.hosts.iter().any(|host| is_full(&host.issued.log)))
            && self.quiet.as_ref().is_some_and(|quiet| quiet.given_way < quiet.core.len() + LATE)
    }

    /// Extends the deadline if a slow link is still busy with old requests, because
    /// acknowledgements queue behind them. The time limit then starts when the link is idle.
    fn crawls(&mut self) -> bool {
        let busy = self.net.busy_until();
        let Some(quiet) = self.quiet.as_mut().filter(|quiet| quiet.crawled < CRAWLS) else {
            return false;
        };
        let crawls = busy > self.now + PATIENCE;
        if crawls {
            quiet.crawled += 1;
            quiet.since = busy;
            self.queue.push(busy, Occur::Look);
        }
        crawls
    }

    /// Records that a leader disconnected a slow follower. The log entries that the follower needed
    /// were already deleted.
    pub(crate) fn note_too_slow(&mut self) {
        if let Some(quiet) = &mut self.quiet {
            quiet.fell_behind = true;
        }
    }

    fn fell_behind(&mut self) -> bool {
        let few = |quiet: &&mut Quiet| quiet.given_way < quiet.core.len() + LATE;
        let quiet = self.quiet.as_mut().filter(few);
        quiet.is_some_and(|quiet| std::mem::take(&mut quiet.fell_behind))
    }

    /// Restarts the time limit of the recovery, because an election was needed or the members
    /// changed.
    fn settle_again(&mut self) -> Check {
        let now = self.now;
        self.tell(0, || "a full epoch, or a voter that was locked out or too slow".to_string());
        self.mark("recovered again after a needed election");
        if let Some(quiet) = &mut self.quiet {
            (quiet.settled, quiet.since, quiet.served) = (None, now, false);
            quiet.given_way += 1;
            quiet.probes.clear();
        }
        self.queue.push(now + LOOK, Occur::Look);
        Ok(())
    }

    /// The nodes without faults that are members of the ensemble. Other nodes without faults may
    /// still join it.
    fn required<'a>(&'a self, quiet: &'a Quiet) -> impl Iterator<Item = NodeId> + Clone + 'a {
        let members = self.checks.order.membership().members();
        quiet.core.iter().copied().filter(|node| members.contains_key(node))
    }

    /// Reason why the nodes without faults do not all follow the same leader in the same epoch, or
    /// `None` if they do.
    fn unled(&self) -> Option<String> {
        let quiet = self.quiet.as_ref()?;
        let mut leaders = BTreeSet::new();
        for node in self.required(quiet) {
            let Some(process) = &self.host(node).process else {
                return Some(format!("{node} is not running"));
            };
            let epoch = process.status.current;
            match &process.status.role {
                RoleStatus::Leading { established: true } => leaders.insert((node, epoch)),
                // The leader may be a faulty node, because not every fault prevents a node from
                // leading.
                RoleStatus::Following { serving: true, leader } => leaders.insert((*leader, epoch)),
                role => return Some(format!("{node} is {role:?}")),
            };
        }
        (leaders.len() != 1).then(|| format!("the leaders are {leaders:?}"))
    }

    /// Reason why the nodes without faults have not recovered yet, or `None` if they have.
    pub(crate) fn pending(&self) -> Option<String> {
        let quiet = self.quiet.as_ref()?;
        if let Some(unled) = self.unled() {
            return Some(unled);
        }
        let mut positions = BTreeSet::new();
        for process in self.required(quiet).filter_map(|node| self.host(node).process.as_ref()) {
            let status = &process.status;
            positions.insert((status.committed, status.applied, status.digest));
            // Ignore calls of the client that may use any node. The client may have tried other
            // nodes first, so its call may have reached this node only a moment ago.
            let is_late = |call: &&Option<usize>| {
                call.is_none_or(|call| self.clients.calls[call].op.client != PROBER)
            };
            if let Some(call) = process.tickets.values().find(is_late) {
                return Some(format!("{} has not answered call {call:?}", status.node));
            }
        }
        if positions.len() != 1 {
            return Some(format!("the nodes stand at {positions:?}"));
        }
        if let Some(change) = self.unfinished_change(&quiet.core) {
            return Some(change);
        }
        if let Some(twin) = self.running_twin(&quiet.core) {
            return Some(twin);
        }
        let mut unproven = self.required(quiet).flat_map(|node| [(node, true), (node, false)]);
        let unproven = unproven.find(|probe| !self.probe_succeeded(*probe));
        let (node, write) = unproven?;
        let what = if write { "write" } else { "read" };
        Some(format!("no new {what} through {node} succeeded"))
    }

    /// Describes a membership change that is still in progress although it waits only for nodes
    /// without faults. Also reports a leader that is no longer a voter.
    fn unfinished_change(&self, core: &BTreeSet<NodeId>) -> Option<String> {
        let (_, leader) = self.checks.epochs.newest()?;
        let mut voters = voters(self.checks.order.membership());
        if core.contains(&leader) && !voters.any(|node| node == leader) {
            return Some(format!("{leader} leads, though it is no voter any more"));
        }
        let status = &self.host(leader).process.as_ref()?.status;
        let change = status.membership.changes().status.as_ref()?;
        let waits = change.waiting_for.iter().all(|node| core.contains(node));
        waits.then(|| format!("the members are still changing: {change:?}"))
    }

    /// Reason why the production clients have not recovered yet, or `None` if they have.
    fn clients_pending(&self) -> Option<String> {
        self.plan.options.clients.as_ref()?;
        if !self.probe_succeeded(ANYWHERE) {
            return Some("no new write of a client that knows all nodes succeeded".to_string());
        }
        let waiting = self.sessions.waiting().map(|client| format!("client {client} still waits"));
        waiting.or_else(|| self.sessions.unheard(&self.checks.order))
    }

    fn probe_succeeded(&self, probe: (NodeId, bool)) -> bool {
        let quiet = self.quiet.as_ref();
        let call = quiet.and_then(|quiet| quiet.probes.get(&probe));
        call.and_then(|call| self.clients.calls[*call].ended.as_ref())
            .is_some_and(|(_, ending)| matches!(ending, End::Done { .. }))
    }

    /// Sends a write and a read through each node without faults, and repeats them until they
    /// succeed.
    fn probe(&mut self) {
        let Some(quiet) = &self.quiet else { return };
        let core = self.required(quiet).flat_map(|node| [(node, true), (node, false)]);
        let anywhere = self.plan.options.clients.as_ref().map(|_| ANYWHERE);
        let wanted: Vec<(NodeId, bool)> = core.chain(anywhere).collect();
        for probe in wanted {
            let last = self.quiet.as_ref().and_then(|quiet| quiet.probes.get(&probe));
            let open = last.is_some_and(|call| self.clients.calls[*call].ended.is_none());
            if open || self.probe_succeeded(probe) {
                continue;
            }
            let (node, write) = probe;
            let call = self.clients.add(Op {
                at: self.now,
                client: PROBER + node.get(),
                node: node.get().max(1),
                kind: if write { OpKind::Set } else { OpKind::Get },
                key: 1,
                size: 0,
                patience: PATIENCE,
            });
            self.queue.push(self.now, Occur::Ask(vec![call]));
            if let Some(quiet) = &mut self.quiet {
                quiet.probes.insert(probe, call);
            }
        }
    }
}

/// Describes the range to which a recovery time belongs. The summary of a run counts the recoveries
/// in each range.
fn bucket(millis: u64) -> &'static str {
    match millis {
        0..=499 => "recovered within 0.5 s",
        500..=1_999 => "recovered within 2 s",
        2_000..=9_999 => "recovered within 10 s",
        _ => "recovered after more than 10 s",
    }
}
