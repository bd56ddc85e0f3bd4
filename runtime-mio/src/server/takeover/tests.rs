//! Runs the decisions on simulated machines. Nodes crash between any two writes, reports are
//! outdated, a volume may vanish, and ZooKeeper starts again wherever it can.

use crate::server::server_lines::report::{
    Ballot, DataSize, Offer, Peer, Peers, Position, Report, ServerLine, ServerList, Stage,
    StoredData,
};
use crate::server::server_lines::tests::lines;
use crate::server::takeover::decision::{Action, Takeover, compare_servers, find_newest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

const SEEDS: u64 = 600;
const FAULTY_STEPS: usize = 400;

fn servers(own_id: u32, count: u32) -> ServerList {
    ServerList { own_id, lines: lines(0..count) }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum PlantedBug {
    /// A node takes its own promise for that of all.
    CommitAlone,
    ForgetPromise,
    PromiseWithoutFence,
    IgnoreZxid,
}

#[derive(Default)]
struct Disk {
    epoch: i64,
    log: Vec<i64>,
    has_fence: bool,
    incarnation: u64,
    promise: Option<Ballot>,
    is_member: bool,
}

#[derive(Default)]
enum Process {
    #[default]
    Stopped,
    ZooKeeper,
    Offering(Box<OfferingNode>),
    Joining,
    Member,
}

struct OfferingNode {
    takeover: Takeover,
    peers: Peers,
    converted: Vec<i64>,
}

struct World {
    rng: StdRng,
    bug: Option<PlantedBug>,
    disks: Vec<Disk>,
    processes: Vec<Process>,
    acknowledged: Vec<i64>,
    last_epoch: i64,
    /// The directories that the ensemble adds, once it exists.
    ensemble: Option<BTreeMap<u32, u64>>,
    has_lost_volume: bool,
}

impl World {
    fn start_node(&mut self, index: usize) {
        let disk = &self.disks[index];
        let mask = if self.bug == Some(PlantedBug::IgnoreZxid) { 0 } else { -1 };
        let position =
            disk.log.last().map(|zxid| Position { epoch: disk.epoch, zxid: zxid & mask });
        let data = position.map_or(StoredData::Empty, StoredData::Complete);
        self.processes[index] = if disk.is_member {
            Process::Member
        } else if Takeover::may_offer(disk.has_fence, disk.promise) {
            let list = servers(index as u32, self.disks.len() as u32);
            let promise = disk.promise.filter(|_| self.bug != Some(PlantedBug::ForgetPromise));
            let has_fence = disk.has_fence || self.bug == Some(PlantedBug::PromiseWithoutFence);
            let takeover = Takeover::new(list, disk.incarnation, data, has_fence, promise);
            let (peers, converted) = Default::default();
            Process::Offering(Box::new(OfferingNode { takeover, peers, converted }))
        } else {
            Process::Joining
        };
    }

    fn poll(&mut self, index: usize, target: usize) {
        let mut stage = match &self.processes[target] {
            Process::Stopped | Process::ZooKeeper => None,
            Process::Offering(node) => Some(Stage::Offering(node.takeover.offer())),
            Process::Joining => Some(Stage::Joining),
            Process::Member => Some(Stage::Member),
        };
        let Process::Offering(node) = &mut self.processes[index] else { return };
        if let (Some(Stage::Offering(offer)), Some(PlantedBug::CommitAlone)) =
            (&mut stage, self.bug)
        {
            offer.promise = node.takeover.offer().promise;
        }
        let servers = servers(target as u32, self.disks.len() as u32);
        let report = stage.map(|stage| Report::new(&servers, stage));
        node.peers.insert(target as u32, Peer { report, failures: Vec::new() });
    }

    fn step(&mut self, index: usize, crashes: bool) -> Result<(), &'static str> {
        let (disk, process) = (&mut self.disks[index], &mut self.processes[index]);
        let added = self.ensemble.as_ref().and_then(|voters| voters.get(&(index as u32)));
        match process {
            Process::Offering(node) => match node.takeover.step(&node.peers) {
                Action::Wait(_) => return Ok(()),
                Action::Fail(_) => *process = Process::Stopped,
                Action::Join => *process = Process::Joining,
                Action::Convert(voters) => {
                    node.converted.clone_from(&disk.log);
                    node.takeover.on_converted(voters, DataSize::default());
                }
                Action::Promise(ballot) => {
                    disk.promise = Some(ballot);
                    disk.has_fence |= !crashes || self.rng.random();
                    node.takeover.on_promised(ballot);
                }
                Action::Commit(voters) => {
                    if self.ensemble.replace(voters).is_some() {
                        return Err("two ensembles");
                    }
                    if !self.has_lost_volume && !node.converted.starts_with(&self.acknowledged) {
                        return Err("a lost write");
                    }
                    disk.is_member = true;
                    *process = Process::Member;
                }
            },
            Process::Joining if added == Some(&disk.incarnation) => {
                disk.promise = None;
                if !crashes {
                    (disk.has_fence, disk.is_member) = (true, true);
                    *process = Process::Member;
                }
            }
            _ => return Ok(()),
        }
        if crashes {
            *process = Process::Stopped;
        }
        Ok(())
    }

    /// Starts ZooKeeper on some machines. A majority elects a leader, whose history is then
    /// committed, and which proposes a write to some of them.
    fn run_zookeeper(&mut self) -> Result<(), &'static str> {
        let mut running = Vec::new();
        for (index, disk) in self.disks.iter().enumerate() {
            if !disk.has_fence && self.rng.random_bool(0.7) {
                self.processes[index] = Process::ZooKeeper;
                running.push(index);
            }
        }
        if running.len() <= self.disks.len() / 2 {
            return Ok(());
        }
        if self.ensemble.is_some() {
            return Err("both systems serve");
        }
        let disks = running.iter().map(|index| &self.disks[*index]);
        let mut history =
            disks.max_by_key(|disk| (disk.epoch, disk.log.last())).unwrap().log.clone();
        if history.is_empty() {
            history.push(1);
        }
        self.last_epoch += 1;
        let zxid = (self.last_epoch << 32) + 1;
        let mut acks = 0;
        for index in running {
            let disk = &mut self.disks[index];
            (disk.epoch, disk.log) = (self.last_epoch, history.clone());
            if self.rng.random_bool(0.3) {
                disk.log.push(zxid);
                acks += 1;
            }
        }
        history.extend((acks > self.disks.len() / 2).then_some(zxid));
        self.acknowledged = history;
        Ok(())
    }

    fn random_event(&mut self) -> Result<(), &'static str> {
        let count = self.disks.len();
        let index = self.rng.random_range(0..count);
        let is_stopped = matches!(self.processes[index], Process::Stopped | Process::ZooKeeper);
        match self.rng.random_range(0..100) {
            0..3 => self.run_zookeeper()?,
            3..6 => self.processes[index] = Process::Stopped,
            6..16 if count > 1 && !self.has_lost_volume && self.disks[index].is_member => {
                self.has_lost_volume = true;
                self.disks[index] = Disk { incarnation: self.rng.random(), ..Disk::default() };
                self.processes[index] = Process::Stopped;
            }
            _ if is_stopped => self.start_node(index),
            number => {
                for target in (0..count).filter(|target| *target != index) {
                    if self.rng.random_bool(0.6) {
                        self.poll(index, target);
                    }
                }
                self.step(index, number >= 70)?;
            }
        }
        Ok(())
    }
}

fn simulate(seed: u64, bug: Option<PlantedBug>) -> Result<(), &'static str> {
    let mut rng = StdRng::seed_from_u64(seed);
    let count = [1, 2, 3, 3, 3, 5][rng.random_range(0..6)];
    let mut world = World {
        disks: (0..count).map(|_| Disk { incarnation: rng.random(), ..Disk::default() }).collect(),
        processes: (0..count).map(|_| Process::Stopped).collect(),
        rng,
        bug,
        acknowledged: Vec::new(),
        last_epoch: 0,
        ensemble: None,
        has_lost_volume: false,
    };
    for _ in 0..seed % 8 {
        world.run_zookeeper()?;
    }
    for _ in 0..world.rng.random_range(0..FAULTY_STEPS) {
        world.random_event()?;
    }
    (0..count).for_each(|index| world.start_node(index));
    for index in (0..count).cycle().take(10 * count) {
        (0..count).filter(|target| *target != index).for_each(|target| world.poll(index, target));
        world.step(index, false)?;
    }
    let is_complete = world.disks.iter().all(|disk| disk.is_member && disk.has_fence);
    if is_complete || world.has_lost_volume { Ok(()) } else { Err("the takeover is stuck") }
}

#[test]
fn crashes_at_any_step_cause_neither_two_ensembles_nor_a_lost_write() {
    let seeds = std::env::var("TAKEOVER_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    let first = std::env::var("FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + seeds {
        assert_eq!(simulate(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn simulation_finds_planted_bugs() {
    for (bug, violation) in [
        (PlantedBug::CommitAlone, "both systems serve"),
        (PlantedBug::ForgetPromise, "two ensembles"),
        (PlantedBug::PromiseWithoutFence, "both systems serve"),
        (PlantedBug::IgnoreZxid, "a lost write"),
    ] {
        assert!((0..10 * SEEDS).any(|seed| simulate(seed, Some(bug)) == Err(violation)), "{bug:?}");
    }
}

#[test]
fn newest_server_needs_a_majority_with_logs() {
    use StoredData::{Complete, Empty, WithoutLogs};
    let [old, new] = [(1, 9), (2, 5)].map(|(epoch, zxid)| Position { epoch, zxid });
    let newest = |data: [StoredData; 3]| find_newest(&(1..).zip(data).collect());
    assert_eq!(newest([Empty; 3]), Ok((None, 3)));
    assert_eq!(newest([Complete(new), Complete(old), Empty]), Ok((Some(new), 1)));
    assert_eq!(newest([Complete(new), Complete(new), WithoutLogs(new)]), Ok((Some(new), 2)));
    for (data, expected) in [
        ([Complete(new), Empty, Empty], "only a minority"),
        ([Complete(old), Complete(old), WithoutLogs(new)], "server.3 has a snapshot without"),
        ([Complete(new), WithoutLogs(old), WithoutLogs(old)], "server.2 has a snapshot without"),
        ([Empty, Empty, WithoutLogs(old)], "server.3 has a snapshot without"),
    ] {
        assert!(newest(data).unwrap_err().contains(expected), "{data:?}");
    }
}

#[test]
fn servers_must_agree_on_the_voters_and_their_ids() {
    let compare = |change: fn(&mut ServerLine)| {
        let mut other = servers(1, 3);
        change(other.lines.get_mut(&1).unwrap());
        compare_servers(&servers(0, 3), 1, &other).is_ok()
    };
    assert!(compare(|line| line.host = None));
    assert!(!compare(|line| line.host = Some("other".into())));
    assert!(!compare(|line| line.election_port = 1));
    assert!(!compare(|line| line.is_observer = true));
    assert!(compare_servers(&servers(0, 3), 1, &servers(1, 5)).unwrap_err().contains("server.3"));
    assert!(compare_servers(&servers(0, 3), 1, &servers(0, 3)).unwrap_err().contains("myid 0"));
}

#[test]
fn nobody_promises_unless_all_voters_have_room_and_are_named_in_the_data() {
    let size = DataSize { disk_bytes: 100, memory_bytes: 100, keys: 10 };
    let new = |id, incarnation| {
        Takeover::new(servers(id, 2), incarnation, StoredData::Empty, false, None)
    };
    let step = |own_room, other_room, other_directory| {
        let (mut first, other) = (new(1, 1), new(0, other_directory));
        first.set_room(own_room);
        first.on_converted([(0, 7)].into(), size);
        let stage = Stage::Offering(Offer { is_ready: true, room: other_room, ..other.offer() });
        let report = Some(Report::new(&servers(0, 2), stage));
        format!("{:?}", first.step(&[(0, Peer { report, failures: Vec::new() })].into()))
    };
    assert!(step(DataSize { disk_bytes: 0, ..size }, Some(size), 7).starts_with("Promise"));
    assert!(step(size, None, 7).starts_with("Promise"));
    assert_eq!(step(size, Some(size), 8), "Convert({0: 8})");
    assert!(step(size, Some(DataSize { disk_bytes: 99, ..size }), 7).contains("server.0 has room"));
    assert!(step(DataSize { keys: 9, ..size }, Some(size), 7).contains("Limits.TreeKeys"));
}

#[test]
fn promise_holds_when_the_line_of_its_server_is_dropped() {
    let promise = Ballot { position: None, server_id: 1, incarnation: 1 };
    let listed = |own_id| {
        let mut listed = servers(own_id, 3);
        listed.lines.remove(&1);
        listed
    };
    let mut first = Takeover::new(listed(0), 7, StoredData::Empty, true, Some(promise));
    let other = Takeover::new(listed(2), 8, StoredData::Empty, false, None);
    let report = Some(Report::new(&listed(2), Stage::Offering(other.offer())));
    let action = first.step(&[(2, Peer { report, failures: Vec::new() })].into());
    assert!(matches!(&action, Action::Wait(whom) if whom.starts_with("server.1 ")), "{action:?}");
    assert!(!first.offer().is_ready);
}
