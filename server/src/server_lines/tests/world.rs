//! Machines with names, a network that can be cut, and the checks of each step.

use super::lines;
use super::machine::{App, Disk, Machine, NodeData, Process};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Request};
use zabkeeper_core::types::{
    ConnId, Digest, Epoch, Instant, Micros, NodeId, Now, ReplicaResult, RequestId, Revision,
    WallTime,
};
use zabkeeper_core::zab::{Membership, Rejection};
use zabkeeper_core::{Action, Event, Input, Outputs};

/// A message takes one tick, and so does the news that a disk has completed a write.
const TICK: Micros = Micros::millis(20);
pub(super) const TICKS_PER_SECOND: u32 = 50;
/// A server that no majority ever lists.
pub(super) const STRANGER: u32 = 6;
/// The machine with this number plus a `myid` gets copies of that server for tests.
pub(super) const TEST_OFFSET: u32 = 10;

pub(super) type Checked<T = ()> = Result<T, String>;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum PlantedBug {
    /// The leader takes any file that lists the stranger for that of all voters.
    OneFileDecides,
    /// A server is ready as soon as it has been added.
    ReadyAsLearner,
    /// The first node of a takeover is the only voter.
    FounderVotesAlone,
    NeverCancel,
    NeverLocate,
    /// A directory counts as its member under every `myid`, at every address.
    CopyIsMember,
    /// A node that has moved also uses the addresses in its log.
    ContactsOldHosts,
    /// A sole voter serves whatever its lines say.
    SoleVoterServes,
    /// The planner cancels a change as soon as the server for which it waits does not answer.
    CancelsOnSilence,
    /// The planner compares new lines with the present roles, although a change is running.
    RecordsDuringChange,
    /// A node takes its own promise for that of all.
    CommitAlone,
    ForgetPromise,
    PromiseWithoutFence,
    IgnoreZxid,
    /// A node votes as if the listed servers had not told it how far their logs reach.
    ElectsWithoutAnswers,
    /// The advice takes old copies for a quorum.
    OldCopiesCountAsVoters,
    /// A recovered ensemble does not record which one it replaces.
    ForgetsRestore,
    /// A server joins any recovered ensemble whose log was at least as long and as new as its own.
    IgnoresRecoveredLog,
    /// A restored backup replaces an ensemble that serves, as `recover` does.
    RestoreStopsItsSource,
    /// A restored server forgets with its next start that it has seen its source serve.
    ForgetsSuspension,
    /// A node that lacks a required entry keeps its rank in the elections of the others.
    LaggingNodeWins,
    /// An ensemble that is up never gives way to a backup, even if a majority serves that.
    IgnoresCompleteRestore,
    /// Of the nodes that serve, only the leader looks for a successor.
    OnlyLeaderAsks,
    /// A suspended backup starts with empty servers, although a probe shows that its source serves.
    IgnoresServingSource,
    /// A suspended backup starts as soon as its source misses a probe.
    ForgetsServingSource,
}

/// A situation in which the manual admits that an invariant does not hold.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Excuse {
    UndetectableCopy,
    EmptyMemberLeaves,
    RestoreWhileDown,
    DisplacedOriginal,
    ReusedEpoch,
}

struct Delivery {
    from: u32,
    to: u32,
    process: u64,
    input: Input<()>,
}

pub(super) struct World {
    pub(super) rng: StdRng,
    pub(super) bug: Option<PlantedBug>,
    pub(super) machines: BTreeMap<u32, Machine>,
    /// The machine of each host name.
    pub(super) hosts: BTreeMap<String, u32>,
    /// The machines on one side of a partition.
    isolated: BTreeSet<u32>,
    /// If true, the leader's tests of ports fail, so no change of the voters completes.
    pub(super) are_ports_closed: bool,
    /// If false, nobody writes, so servers without their volumes may form an unused ensemble.
    pub(super) has_clients: bool,
    pub(super) crash_odds: f64,
    /// If false, a server that runs can seem silent for seconds.
    pub(super) has_prompt_answers: bool,
    /// If true, a member reports its status only to the hosts in its lines and in its log.
    pub(super) filters_hosts: bool,
    /// If false, a follower that has settled asks no other server.
    pub(super) do_followers_ask: bool,
    /// If true, the scenario itself checks when a second ensemble may serve.
    pub(super) allows_other_ensembles: bool,
    /// The writes that every node must have before it acknowledges another one.
    pub(super) required: BTreeSet<u64>,
    /// A recovered server serves alone until the others have joined.
    pub(super) is_recovering: bool,
    /// An observer and the epoch that only its copy has entered, after all disks were reset.
    pub(super) lost_epoch: Option<(u32, Epoch)>,
    /// That observer, if it has halted because the voters have used its epoch again.
    pub(super) diverged_observer: Option<u32>,
    pub(super) converted_log: Vec<i64>,
    has_reached_production: bool,
    conns: BTreeMap<ConnId, [u32; 2]>,
    deliveries: Vec<Delivery>,
    time: Instant,
    pub(super) ticks: u32,
    last_id: u64,
    /// The newest committed membership, once the takeover has created one.
    pub(super) members: Option<Arc<Membership>>,
    pub(super) acknowledged: BTreeSet<u64>,
    pub(super) history: BTreeMap<Revision, Digest>,
    /// The kinds of changes that a leader has accepted, and further events that a sweep must reach.
    pub(super) accepted_changes: BTreeSet<String>,
    /// Those without which this run would have failed.
    pub(super) excuses: BTreeSet<Excuse>,
}

impl World {
    pub(super) fn new(seed: u64, bug: Option<PlantedBug>) -> Self {
        let machine = |id: u32| Machine {
            myid: id % TEST_OFFSET,
            host: format!("zk{id}"),
            file: lines((1..=3).chain([id])),
            disk: Disk::empty(id.into()),
            ..Machine::default()
        };
        let ids = (1..=STRANGER).chain(TEST_OFFSET + 1..TEST_OFFSET + STRANGER);
        Self {
            rng: StdRng::seed_from_u64(seed),
            bug,
            machines: ids.clone().map(|id| (id, machine(id))).collect(),
            hosts: ids.map(|id| (format!("zk{id}"), id)).collect(),
            are_ports_closed: false,
            has_clients: true,
            crash_odds: 0.01,
            has_prompt_answers: false,
            filters_hosts: false,
            lost_epoch: None,
            diverged_observer: None,
            do_followers_ask: bug != Some(PlantedBug::OnlyLeaderAsks),
            allows_other_ensembles: false,
            required: BTreeSet::new(),
            is_recovering: false,
            converted_log: Vec::new(),
            has_reached_production: false,
            ticks: 0,
            isolated: BTreeSet::new(),
            conns: BTreeMap::new(),
            deliveries: Vec::new(),
            time: Instant::from_micros(1),
            last_id: 100,
            members: None,
            acknowledged: BTreeSet::new(),
            history: BTreeMap::new(),
            accepted_changes: BTreeSet::new(),
            excuses: BTreeSet::new(),
        }
    }

    pub(super) fn choose_disk_delays(&mut self) {
        for machine in self.machines.values_mut() {
            machine.flush_ticks = *[0, 0, 1, 3, 5].choose(&mut self.rng).unwrap();
        }
    }

    pub(super) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn now(&self, id: u32) -> Now {
        let wall = self.time.after(self.machines[&id].clock_offset);
        Now { at: self.time, wall: WallTime::from_millis(1 + wall.as_micros() / 1000) }
    }

    pub(super) fn machine(&mut self, id: u32) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    pub(super) fn process(&mut self, id: u32) -> &mut Process {
        self.machine(id).process.as_mut().unwrap()
    }

    /// True if the machine has the directory of a member, and no copy of it.
    pub(super) fn has_original(&self, id: u32) -> bool {
        let disk = &self.machines[&id].disk;
        let node = disk.stored_member().map(|stored| stored.node);
        let member = node.and_then(|node| self.members.as_ref()?.members().get(&node));
        let is_member = member.is_some_and(|member| member.incarnation == Some(disk.directory));
        self.is_in_production(id) && !disk.is_copy && is_member
    }

    /// False for a machine for tests, and for one that has formed an ensemble of its own.
    pub(super) fn is_in_production(&self, id: u32) -> bool {
        let cluster = self.machines[&id].disk.data.as_ref().and_then(NodeData::cluster);
        id < TEST_OFFSET && self.members.as_ref().is_some_and(|it| it.cluster() == cluster)
    }

    pub(super) fn log_machines(&self) {
        for (id, machine) in &self.machines {
            let Some(answer) = machine.answer() else { continue };
            let (status, report) = (&answer.status, &answer.report);
            log::debug!(
                "machine {id}: {:?}",
                (status.node, status.role, report.stage, answer.log(), &report.warnings)
            );
        }
    }

    /// Cuts the power, so the disk keeps only a beginning of the actions that wait for it.
    pub(super) fn stop(&mut self, id: u32) {
        let Machine { process, disk, .. } = self.machines.get_mut(&id).unwrap();
        // The scenario may have replaced the disk already.
        if let Some(process) = process.take().filter(|process| !process.unflushed.is_empty())
            && let Some(data) = disk.data.as_mut().filter(|data| data.process == process.id)
        {
            let count = self.rng.random_range(0..=process.unflushed.len());
            for (_, action) in process.unflushed.into_iter().take(count) {
                data.perform(action);
            }
        }
        let conns = self.conns.iter().filter(|(_, ends)| ends.contains(&id));
        for conn in conns.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.close(id, conn);
        }
    }

    pub(super) fn restart(&mut self, id: u32) -> Checked {
        self.stop(id);
        self.start(id)
    }

    /// Connections across the cut fall silent.
    pub(super) fn isolate(&mut self, ids: BTreeSet<u32>) {
        self.conns.retain(|_, [one, other]| ids.contains(one) == ids.contains(other));
        self.isolated = ids;
    }

    pub(super) fn resolve(&self, from: u32, addr: &str) -> Option<u32> {
        let process = self.machines[&from].process.as_ref();
        let to = *self.hosts.get(addr.split_once(':')?.0)?;
        let allowed = process.and_then(|process| process.allowed_addresses.as_ref());
        if allowed.is_some_and(|allowed| !allowed.contains(addr)) {
            return None;
        }
        if self.ticks < self.machines[&to].resolves_at {
            return None;
        }
        (self.isolated.contains(&from) == self.isolated.contains(&to)).then_some(to)
    }

    pub(super) fn send(&mut self, from: u32, to: u32, event: Event) {
        self.enqueue(from, to, Input::Event(event));
    }

    fn enqueue(&mut self, from: u32, to: u32, input: Input<()>) {
        self.has_reached_production |= from > TEST_OFFSET && to < TEST_OFFSET;
        if let Some(process) = &self.machines[&to].process {
            self.deliveries.push(Delivery { from, to, process: process.id, input });
        }
    }

    fn peer(&self, id: u32, conn: ConnId) -> Option<u32> {
        let [one, other] = *self.conns.get(&conn)?;
        Some(if one == id { other } else { one })
    }

    fn close(&mut self, id: u32, conn: ConnId) {
        if let Some(peer) = self.peer(id, conn) {
            self.conns.remove(&conn);
            self.send(id, peer, Event::Closed(conn));
        }
    }

    pub(super) fn tick(&mut self) -> Checked {
        (self.time, self.ticks) = (self.time.after(TICK), self.ticks + 1);
        if self.has_reached_production {
            return Err("a copy for tests has reached production".into());
        }
        let is_due = |delivery: &mut Delivery| {
            let process = self.machines[&delivery.to].process.as_ref();
            process.is_none_or(|process| process.paused_ticks == 0)
        };
        let due: Vec<_> = self.deliveries.extract_if(.., is_due).collect();
        for Delivery { from, to, process, input } in due {
            if self.machines[&to].process.as_ref().is_some_and(|it| it.id == process) {
                self.handle(from, to, input)?;
            }
        }
        for id in self.machines.keys().copied().collect::<Vec<_>>() {
            let Some(process) = &mut self.machine(id).process else { continue };
            if process.paused_ticks > 0 {
                process.paused_ticks -= 1;
                process.age += Duration::from_micros(TICK.get());
                continue;
            }
            self.flush(id);
            let deadline = self.machines[&id].replica().and_then(|replica| replica.deadline());
            if deadline.is_some_and(|at| at <= self.time) {
                self.handle(id, id, Input::Event(Event::Tick))?;
            }
            let Some(process) = &mut self.machine(id).process else { continue };
            process.age += Duration::from_micros(TICK.get());
            let is_due = self.has_prompt_answers && (self.ticks + id).is_multiple_of(5);
            if is_due || (!self.has_prompt_answers && self.rng.random_bool(0.15)) {
                self.step(id)?;
            }
        }
        if self.rng.random_bool(0.1) {
            let (id, number) = (self.rng.random_range(1..STRANGER), self.next_id());
            let Some(process) = &self.machines[&id].process else { return Ok(()) };
            // No client knows a machine that runs alone with the default file of a package.
            let is_unknown = self.machines[&id].file.len() == 1 && !self.is_in_production(id);
            if process.awaits_majority || is_unknown || !self.has_clients {
                return Ok(());
            }
            let (ticket, deadline) =
                (RequestId::new(number), self.time.after(Micros::millis(2_000)));
            let request = Request::Write(number.to_be_bytes().as_slice().into());
            let requests = vec![ClientRequest { ticket, deadline, request }];
            self.enqueue(id, id, Input::Requests(requests));
        }
        Ok(())
    }

    fn flush(&mut self, id: u32) {
        let now = self.ticks;
        while let Some((_, action)) = self.process(id).unflushed.pop_front_if(|(at, _)| *at <= now)
        {
            if let Some(event) = self.machine(id).disk.data.as_mut().unwrap().perform(action) {
                self.send(id, id, event);
            }
        }
    }

    pub(super) fn handle(&mut self, from: u32, id: u32, input: Input<()>) -> Checked {
        let now = self.now(id);
        let Some(replica) = &mut self.process(id).replica else { return Ok(()) };
        let mut outputs = Outputs::new();
        replica.handle(now, input, &mut outputs);
        let (applied, members) =
            (replica.node().applied(), replica.node().ensemble().committed().clone());
        let cluster = self.members.as_ref().and_then(|known| known.cluster());
        if id > TEST_OFFSET || members.cluster().is_some_and(|own| Some(own) != cluster) {
            return self.perform(from, id, outputs);
        }
        if applied.revision > Revision::ZERO
            && *self.history.entry(applied.revision).or_insert(applied.chain) != applied.chain
        {
            return Err("two histories".into());
        }
        if self.members.as_ref().is_none_or(|known| known.version() < members.version()) {
            if members.members().values().any(|it| it.server_id() == Some(STRANGER)) {
                return Err("a stranger has joined".into());
            }
            self.members = Some(members);
        }
        self.perform(from, id, outputs)
    }

    /// `sender` is the machine whose input has caused the outputs.
    pub(super) fn perform(&mut self, sender: u32, id: u32, outputs: Outputs<App>) -> Checked {
        for (ticket, result) in outputs.news.into_iter().filter_map(ClientOutput::into_reply) {
            let ReplicaResult::Done { revision, .. } = result else { continue };
            let disks = self.machines.values().flat_map(|it| it.old_disks.iter().chain([&it.disk]));
            if !self.is_in_production(id) {
                if self.allows_other_ensembles {
                    continue;
                }
                return Err("two ensembles".into());
            }
            let machine = &self.machines[&id];
            if !machine.replica().unwrap().app().machine().0.is_superset(&self.required) {
                return Err("an ensemble serves without acknowledged writes".into());
            }
            let lists_others = !self.is_recovering
                && machine.file.values().filter(|line| !line.is_observer).count() > 1;
            if lists_others && disks.filter(|disk| disk.last().revision >= revision).count() < 2 {
                return Err("only one disk has an acknowledged write".into());
            }
            self.acknowledged.insert(ticket.get());
        }
        for action in outputs.actions {
            let node = self.machines[&id].replica().unwrap().node();
            let (own_node, ensemble) = (node.id(), node.ensemble());
            let receivers = |to| -> Vec<u32> {
                let addresses = ensemble.election_addresses(to).into_iter();
                addresses.filter_map(|addr| self.resolve(id, addr)).collect()
            };
            log::trace!("tick {}, machine {id}: {action:?}", self.ticks);
            match action {
                Action::Notify { to, mut vote } => {
                    for to in receivers(to) {
                        if self.bug == Some(PlantedBug::LaggingNodeWins) {
                            vote.abstains &= vote.own.txid >= self.process(id).required_txid;
                        }
                        self.send(id, to, Event::Notified(vote.clone()));
                    }
                }
                Action::NotifyRejected { to, why: Rejection::Redirect { members } } => {
                    for to in receivers(to) {
                        self.send(id, to, Event::Redirected(members.clone()));
                    }
                }
                Action::NotifyRejected {
                    why: Rejection::WrongDisk | Rejection::NotMember { .. },
                    ..
                } => {
                    self.send(id, sender, Event::Denied(own_node));
                }
                Action::Connect(to) => {
                    let peer =
                        ensemble.member(to).and_then(|it| self.resolve(id, it.message_addr()));
                    self.connect(id, to, peer);
                }
                Action::Send { to, msg } => {
                    for conn in to {
                        if let Some(peer) = self.peer(id, conn) {
                            self.send(id, peer, Event::Received { conn, msg: msg.clone() });
                        }
                    }
                }
                Action::Close { conn, .. } => self.close(id, conn),
                Action::Halt(reason) => return self.halt(id, &reason),
                action => {
                    let due = self.ticks + self.machines[&id].flush_ticks;
                    self.process(id).unflushed.push_back((due, action));
                    self.flush(id);
                }
            }
        }
        Ok(())
    }

    fn connect(&mut self, id: u32, to: NodeId, peer: Option<u32>) {
        let Some(peer) = peer.filter(|peer| *peer != id && self.machines[peer].replica().is_some())
        else {
            return self.send(id, id, Event::ConnectFailed(to));
        };
        let conn = ConnId::new(self.next_id());
        self.conns.insert(conn, [id, peer]);
        self.send(id, peer, Event::Accepted(conn));
        self.send(id, id, Event::Connected { conn, to });
    }
}
