//! Machines with names, a network that can be cut, and what their processes do in each tick.

use super::lines;
use super::machine::{App, Disk, Machine, NodeData, Process, Role};
use crate::config::ServerConfig;
use crate::server::server_lines::planner::Planner;
use crate::server::server_lines::readiness::{is_becoming_voter, may_rejoin, replaces_voter};
use crate::server::server_lines::record::config_with_members;
use crate::server::server_lines::report::{DataSize, Peer, ServerLine, ServerList, StoredData};
use crate::server::server_lines::survey::Survey;
use crate::server::takeover::decision::{Action as TakeoverAction, Directories, Takeover};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Request};
use zabkeeper_core::types::{
    ConnId, Digest, Instant, Micros, NodeId, Now, ReplicaResult, RequestId, Revision, WallTime,
};
use zabkeeper_core::zab::{AdminRequest, HaltReason, Member, Membership, Rejection};
use zabkeeper_core::{Action, Event, Input, Outputs};

/// Messages and disk writes take one tick.
const TICK: Micros = Micros::millis(20);
pub(super) const TICKS_PER_SECOND: u32 = 50;
/// A server that no majority ever lists.
pub(super) const STRANGER: u32 = 6;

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
}

struct Delivery {
    from: u32,
    to: u32,
    process: u64,
    input: Input<()>,
}

pub(super) struct World {
    pub(super) rng: StdRng,
    bug: Option<PlantedBug>,
    pub(super) machines: BTreeMap<u32, Machine>,
    /// The machine of each host name.
    pub(super) hosts: BTreeMap<String, u32>,
    /// The machines on one side of a partition.
    isolated: BTreeSet<u32>,
    conns: BTreeMap<ConnId, [u32; 2]>,
    deliveries: Vec<Delivery>,
    time: Instant,
    last_id: u64,
    /// The newest committed membership, once the takeover has created one.
    pub(super) members: Option<Arc<Membership>>,
    pub(super) acknowledged: BTreeSet<u64>,
    history: BTreeMap<Revision, Digest>,
    /// The first word of each change that a leader has accepted.
    pub(super) accepted_changes: BTreeSet<String>,
}

impl World {
    pub(super) fn new(seed: u64, bug: Option<PlantedBug>) -> Self {
        let machine = |id: u32| Machine {
            host: format!("zk{id}"),
            file: lines((1..=3).chain([id])),
            disk: Disk::empty(id.into()),
            old_disks: Vec::new(),
            process: None,
        };
        Self {
            rng: StdRng::seed_from_u64(seed),
            bug,
            machines: (1..=STRANGER).map(|id| (id, machine(id))).collect(),
            hosts: (1..=STRANGER).map(|id| (format!("zk{id}"), id)).collect(),
            isolated: BTreeSet::new(),
            conns: BTreeMap::new(),
            deliveries: Vec::new(),
            time: Instant::from_micros(1),
            last_id: 100,
            members: None,
            acknowledged: BTreeSet::new(),
            history: BTreeMap::new(),
            accepted_changes: BTreeSet::new(),
        }
    }

    pub(super) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn now(&self) -> Now {
        Now { at: self.time, wall: WallTime::from_millis(1 + self.time.as_micros() / 1000) }
    }

    pub(super) fn machine(&mut self, id: u32) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    fn process(&mut self, id: u32) -> &mut Process {
        self.machine(id).process.as_mut().unwrap()
    }

    /// Does nothing if the machine runs, or if its file lacks its own line.
    pub(super) fn start(&mut self, id: u32) -> Checked {
        let process_id = self.next_id();
        let Machine { file, disk, process, .. } = self.machine(id);
        if process.is_some() || !file.contains_key(&id) {
            return Ok(());
        }
        let servers = ServerList { own_id: id, lines: file.clone() };
        let Disk { directory, has_fence, promise, .. } = *disk;
        let role = if servers.voter(id).is_some() && Takeover::may_offer(has_fence, promise) {
            let (servers, data) = (servers.clone(), StoredData::Empty);
            Role::Offering(Takeover::new(servers, directory.get(), data, has_fence, promise).into())
        } else {
            Role::Joining
        };
        let (results, survey) = Default::default();
        let (has_served, is_ready) = (false, false);
        *process =
            Some(Process { id: process_id, role, servers, results, survey, has_served, is_ready });
        if disk.data.is_some() { self.start_replica(id) } else { Ok(()) }
    }

    fn start_replica(&mut self, id: u32) -> Checked {
        let (seed, now) = (self.next_id(), self.now());
        let disk = &mut self.machine(id).disk;
        (disk.has_fence, disk.promise) = (true, None);
        let (replica, outputs) = disk.data.as_mut().unwrap().start(seed, now);
        let process = self.process(id);
        (process.role, process.results) = (Role::Member(replica.into()), BTreeMap::new());
        self.perform(id, id, outputs)
    }

    pub(super) fn stop(&mut self, id: u32) {
        self.machine(id).process = None;
        let conns = self.conns.iter().filter(|(_, ends)| ends.contains(&id));
        for conn in conns.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.close(id, conn);
        }
    }

    /// Connections across the cut fall silent.
    pub(super) fn isolate(&mut self, ids: BTreeSet<u32>) {
        self.conns.retain(|_, [one, other]| ids.contains(one) == ids.contains(other));
        self.isolated = ids;
    }

    fn resolve(&self, from: u32, addr: &str) -> Option<u32> {
        let to = *self.hosts.get(addr.split_once(':')?.0)?;
        (self.isolated.contains(&from) == self.isolated.contains(&to)).then_some(to)
    }

    fn send(&mut self, from: u32, to: u32, event: Event) {
        self.enqueue(from, to, Input::Event(event));
    }

    fn enqueue(&mut self, from: u32, to: u32, input: Input<()>) {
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
        self.time = self.time.after(TICK);
        for Delivery { from, to, process, input } in mem::take(&mut self.deliveries) {
            if self.machines[&to].process.as_ref().is_some_and(|it| it.id == process) {
                self.handle(from, to, input)?;
            }
        }
        for id in 1..=STRANGER {
            let deadline = self.machines[&id].replica().and_then(|replica| replica.deadline());
            if deadline.is_some_and(|at| at <= self.time) {
                self.handle(id, id, Input::Event(Event::Tick))?;
            }
            if self.machines[&id].process.is_some() && self.rng.random_bool(0.15) {
                self.step(id)?;
            }
        }
        if self.rng.random_bool(0.1) {
            let (id, number) = (self.rng.random_range(1..STRANGER), self.next_id());
            let (ticket, deadline) =
                (RequestId::new(number), self.time.after(Micros::millis(2_000)));
            let request = Request::Write(number.to_be_bytes().as_slice().into());
            self.enqueue(
                id,
                id,
                Input::Requests(vec![ClientRequest { ticket, deadline, request }]),
            );
        }
        Ok(())
    }

    pub(super) fn handle(&mut self, from: u32, id: u32, input: Input<()>) -> Checked {
        let now = self.now();
        let process = self.process(id);
        let Role::Member(replica) = &mut process.role else { return Ok(()) };
        let mut outputs = Outputs::new();
        replica.handle(now, input, &mut outputs);
        process.has_served |= replica.node().is_serving();
        let (applied, members) =
            (replica.node().applied(), replica.node().ensemble().committed().clone());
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
    fn perform(&mut self, sender: u32, id: u32, outputs: Outputs<App>) -> Checked {
        for (ticket, result) in outputs.news.into_iter().filter_map(ClientOutput::into_reply) {
            let ReplicaResult::Done { revision, .. } = result else { continue };
            let disks = self.machines.values().flat_map(|it| it.old_disks.iter().chain([&it.disk]));
            if disks.filter(|disk| disk.last().revision >= revision).count() < 2 {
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
            match action {
                Action::Notify { to, vote } => {
                    for to in receivers(to) {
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
                    if let Some(event) =
                        self.machine(id).disk.data.as_mut().unwrap().perform(action)
                    {
                        self.send(id, id, event);
                    }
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

    fn halt(&mut self, id: u32, reason: &HaltReason) -> Checked {
        if !matches!(reason, HaltReason::NotMember | HaltReason::WrongDisk { .. }) {
            return Err(format!("server.{id} has halted: {reason:?}"));
        }
        let Process { servers, has_served, .. } = self.machine(id).process.take().unwrap();
        self.stop(id);
        let answers = servers.others().filter_map(|(_, line)| {
            let addr = line.request_addr();
            Some((addr.clone(), self.machines[&self.resolve(id, &addr)?].answer()?))
        });
        let survey = Survey { answers: answers.collect(), is_complete: true };
        if !may_rejoin(&survey, &servers, has_served) {
            return Ok(());
        }
        let empty = Disk { has_fence: true, ..Disk::empty(self.next_id()) };
        let machine = self.machine(id);
        machine.old_disks.push(mem::replace(&mut machine.disk, empty));
        self.accepted_changes.insert("rejoining".into());
        self.start(id)
    }

    /// Renews some answers, so that the others are outdated.
    fn ask(&mut self, id: u32) -> Survey {
        let own = self.machines[&id].answer().unwrap();
        let Process { servers, survey, results, .. } = self.process(id);
        let own_addr = servers.own_line().unwrap().request_addr();
        let mut addresses = survey.addresses_to_ask(&own.status.membership, servers);
        addresses.remove(&own_addr);
        results.retain(|addr, _| addresses.contains(addr));
        for addr in &addresses {
            if self.rng.random_bool(0.6) {
                let answer = self.resolve(id, addr).and_then(|to| self.machines[&to].answer());
                self.process(id).results.insert(addr.clone(), answer);
            }
        }
        let Process { survey, results, .. } = self.process(id);
        let answers = results.iter().filter_map(|(addr, it)| Some((addr.clone(), it.clone()?)));
        let is_complete = results.len() == addresses.len();
        *survey = Survey { answers: answers.chain([(own_addr, own)]).collect(), is_complete };
        survey.clone()
    }

    /// What the threads of a process do beside the replica.
    fn step(&mut self, id: u32) -> Checked {
        let survey = self.ask(id);
        let Machine { disk, process, .. } = self.machine(id);
        let process = process.as_mut().unwrap();
        if matches!(process.role, Role::Member(_)) {
            return self.reconcile(id, &survey);
        }
        let replaces_voter = replaces_voter(&survey, &process.servers, Some(disk.directory));
        process.is_ready = replaces_voter == Some(false);
        if replaces_voter.is_some() && !disk.has_fence {
            (disk.has_fence, process.role) = (true, Role::Joining);
        }
        if matches!(process.role, Role::Offering(_)) {
            return if survey.is_complete { self.negotiate(id, &survey) } else { Ok(()) };
        }
        for members in survey.memberships() {
            let mut all = members.members().iter();
            if let Some((node, _)) = all.find(|(_, it)| it.incarnation == Some(disk.directory)) {
                disk.data = Some(NodeData::joined(*node, disk.directory, members));
                return self.start_replica(id);
            }
        }
        Ok(())
    }

    fn negotiate(&mut self, id: u32, survey: &Survey) -> Checked {
        let (has_ensemble, bug) = (self.members.is_some(), self.bug);
        let Machine { disk, process, .. } = self.machine(id);
        let Process { role, servers, .. } = process.as_mut().unwrap();
        let Role::Offering(takeover) = role else { return Ok(()) };
        let peer = |line: &ServerLine| Peer {
            report: survey.at_line(line).map(|answer| answer.report.clone()),
            failures: Vec::new(),
        };
        match takeover.step(&servers.others().map(|(id, line)| (id, peer(line))).collect()) {
            TakeoverAction::Wait(_) => {}
            TakeoverAction::Fail(_) => *process = None,
            TakeoverAction::Join => *role = Role::Joining,
            TakeoverAction::Convert(voters) => takeover.on_converted(voters, DataSize::default()),
            TakeoverAction::Promise(ballot) => {
                (disk.has_fence, disk.promise) = (true, Some(ballot));
                takeover.on_promised(ballot);
            }
            TakeoverAction::Commit(_) if has_ensemble => return Err("two ensembles".into()),
            TakeoverAction::Commit(mut voters) => {
                if bug == Some(PlantedBug::FounderVotesAlone) {
                    voters.clear();
                }
                let config = initial_config(servers, &voters);
                let data = NodeData::converted(config.node, disk.directory, &config.membership);
                let members = data.journal.log.base().membership.clone();
                disk.data = Some(data);
                self.members = Some(members);
                return self.start_replica(id);
            }
        }
        Ok(())
    }

    fn reconcile(&mut self, id: u32, survey: &Survey) -> Checked {
        let (bug, status) = (self.bug, self.machines[&id].answer().unwrap().status);
        let Process { role: Role::Member(replica), servers, is_ready, .. } = self.process(id)
        else {
            return Ok(());
        };
        *is_ready = bug == Some(PlantedBug::ReadyAsLearner) || !is_becoming_voter(&status, servers);
        if bug != Some(PlantedBug::NeverLocate) {
            replica.report_located(survey.locate(&status, servers));
        }
        if !replica.node().is_established() {
            return Ok(());
        }
        let mut survey = survey.clone();
        let mut files = survey.answers.values().map(|it| &it.report.servers);
        let wrong_file = files.find(|it| it.own_id != STRANGER && it.lines.contains_key(&STRANGER));
        if let Some(file) = wrong_file.cloned().filter(|_| bug == Some(PlantedBug::OneFileDecides))
        {
            let answers = survey.answers.values_mut();
            answers.for_each(|it| it.report.servers.lines.clone_from(&file.lines));
        }
        let change = Planner::new(&status, &survey, false).changes().into_iter().find(|change| {
            let is_cancel = matches!(change.request, AdminRequest::Cancel(_));
            replica.node().check_admin(&change.request).is_ok()
                && !(is_cancel && bug == Some(PlantedBug::NeverCancel))
        });
        if let Some(change) = change {
            self.accepted_changes.extend(change.text.split(' ').next().map(str::to_owned));
            self.send(id, id, Event::Administer(change.request));
        }
        Ok(())
    }
}

/// The configuration from which a takeover creates the first members.
pub(super) fn initial_config(servers: &ServerList, others: &Directories) -> ServerConfig {
    let (node, line) = (NodeId::new(1), servers.own_line().unwrap());
    let own = Member { addresses: line.addresses(), ..Member::initial("", "") };
    let members = Arc::new(Membership::initial([(node, own)].into()));
    let config = ServerConfig::new(node, members, line.request_addr(), "data".into());
    config_with_members(&config, servers, others)
}
