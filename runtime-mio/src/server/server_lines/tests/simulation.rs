//! Lets an operator and faults act on simulated servers in any order, while clients write. Each run
//! begins with a takeover, and ends with a rollout that replaces every machine.

use super::machine::{Disk, Machine};
use super::world::{Checked, PlantedBug, STRANGER, TICKS_PER_SECOND, World};
use super::{line, lines};
use crate::server::server_lines::record::Record;
use crate::server::server_lines::report::{Lines, ServerLine};
use rand::RngExt;
use std::collections::BTreeSet;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use zabkeeper_core::zab::Membership;

const SEEDS: u64 = 300;
const MAX_EVENTS: u32 = 70;
const SETTLE_SECONDS: u32 = 90;
const MIN_VOTERS: usize = 3;

struct Scenario {
    world: World,
    /// The lines that the operator is rolling out.
    wanted: Lines,
    /// The only server whose file can have a typing error.
    careless: u32,
}

impl Scenario {
    fn random_event(&mut self) -> Checked {
        let id = self.world.rng.random_range(1..STRANGER);
        match self.world.rng.random_range(0..100) {
            0..25 => (1..=STRANGER).try_for_each(|id| self.world.start(id))?,
            25..33 => self.world.stop(id),
            33..38 => {
                let side = (1..=STRANGER).filter(|_| self.world.rng.random_bool(0.3)).collect();
                self.world.isolate(side);
            }
            38..46 => self.world.isolate(BTreeSet::new()),
            // Until the takeover has an ensemble, different files are an error.
            _ if self.world.members.is_none() => {}
            46..56 => self.edit_wanted_lines(id),
            56..58 => (1..STRANGER).for_each(|id| self.rename_host(id)),
            58..72 => self.deploy(id)?,
            72..80 => (1..STRANGER).try_for_each(|id| self.deploy(id))?,
            80..94 => {
                let empty = Disk::empty(self.world.next_id());
                self.swap_disk(id, empty)?;
            }
            _ => {
                if let Some(old) = self.world.machine(id).old_disks.pop() {
                    self.swap_disk(id, old)?;
                }
            }
        }
        Ok(())
    }

    fn edit_wanted_lines(&mut self, id: u32) {
        let mut lines = self.wanted.clone();
        match (self.world.rng.random_range(0..4), lines.get_mut(&id)) {
            (0, _) => return self.rename_host(id),
            (1, Some(line)) => line.is_observer ^= true,
            (_, Some(_)) => drop(lines.remove(&id)),
            (choice, None) => {
                let new =
                    ServerLine { is_observer: choice == 1, ..line(&self.world.machines[&id].host) };
                lines.insert(id, new);
            }
        }
        if lines.values().filter(|line| !line.is_observer).count() >= MIN_VOTERS {
            self.wanted = lines;
        }
    }

    /// The old name usually ends at once.
    fn rename_host(&mut self, id: u32) {
        let host = format!("host{}", self.world.next_id());
        if self.world.rng.random_bool(0.7) {
            self.world.hosts.retain(|_, machine| *machine != id);
        }
        self.world.hosts.insert(host.clone(), id);
        self.wanted.entry(id).and_modify(|line| line.host = Some(host.clone()));
        self.world.machine(id).host = host;
    }

    /// Restarts a server with the wanted lines, unless these leave it out.
    fn deploy(&mut self, id: u32) -> Checked {
        let mut file = self.wanted.clone();
        if id == self.careless {
            match self.world.rng.random_range(0..4) {
                0 => file.extend(lines([STRANGER])),
                1 => file.retain(|other, _| *other == id || *other != id % 5 + 1),
                2 => file.entry(id % 5 + 1).or_insert(line("")).host = Some("typo".into()),
                _ => {}
            }
        }
        if !file.contains_key(&id) || !self.lists_a_fence(&file) {
            return Ok(());
        }
        self.world.stop(id);
        self.world.machine(id).file = file;
        self.world.start(id)
    }

    /// Servers that list only empty voters without a fence form a new ensemble, as they should.
    fn lists_a_fence(&self, file: &Lines) -> bool {
        file.iter().any(|(id, line)| !line.is_observer && self.world.machines[id].disk.has_fence)
    }

    /// Does nothing unless a majority of the disks survives.
    fn swap_disk(&mut self, id: u32, disk: Disk) -> Checked {
        let old = mem::replace(&mut self.world.machine(id).disk, disk);
        let survives = self.has_majority_of_disks(|_| true)
            && self.world.machines.values().all(|machine| self.lists_a_fence(&machine.file));
        let machine = self.world.machine(id);
        if !survives {
            let unused = mem::replace(&mut machine.disk, old);
            machine.old_disks.push(unused);
            return Ok(());
        }
        machine.old_disks.push(old);
        self.world.stop(id);
        self.world.start(id)
    }

    /// The newest committed membership, and those that may yet be committed.
    fn memberships(&self) -> Vec<Arc<Membership>> {
        let committed = self.world.members.clone().unwrap();
        let disks =
            self.world.machines.values().flat_map(|it| it.old_disks.iter().chain([&it.disk]));
        let logs = disks.filter_map(|disk| Some(&disk.data.as_ref()?.journal.log));
        let latest = logs.map(|log| log.membership_at(log.last().txid));
        let mut all: Vec<_> = latest.filter(|it| it.version() > committed.version()).collect();
        all.push(committed);
        all
    }

    /// True if the servers that `counts` selects have the data of a majority of the voters.
    fn has_majority_of_disks(&self, counts: impl Fn(u32) -> bool) -> bool {
        self.memberships().iter().all(|members| {
            members.is_quorum(|node| {
                self.world.machines.iter().any(|(id, Machine { disk, .. })| {
                    members.members()[&node].incarnation == Some(disk.directory)
                        && !disk.last().txid.is_zero()
                        && counts(*id)
                })
            })
        })
    }

    fn end_faults(&mut self) -> Checked {
        self.world.isolate(BTreeSet::new());
        // Servers without a line cannot agree to their removal, so a majority must keep its lines.
        for id in 1..STRANGER {
            if self.world.members.is_some()
                && !self.has_majority_of_disks(|id| self.wanted.contains_key(&id))
            {
                self.wanted.entry(id).or_insert(line(&self.world.machines[&id].host));
            }
        }
        for id in 1..STRANGER {
            self.world.stop(id);
            self.world.machine(id).file.clone_from(&self.wanted);
        }
        self.run_until("the members differ from the lines", Self::is_settled)
    }

    /// Like a supervisor, starts the servers again whenever they have ended.
    fn run_until(&mut self, failure: &str, is_done: impl Fn(&Self) -> bool) -> Checked {
        for tick in 0..SETTLE_SECONDS * TICKS_PER_SECOND {
            if tick % TICKS_PER_SECOND == 0 {
                (1..=STRANGER).try_for_each(|id| self.world.start(id))?;
            }
            self.world.tick()?;
            if is_done(self) {
                return Ok(());
            }
        }
        Err(failure.into())
    }

    fn is_settled(&self) -> bool {
        let Some(members) = &self.world.members else { return false };
        let is_member = |(id, line): (&u32, &ServerLine)| {
            let node = self.world.machines[id].replica().map(|replica| replica.node());
            let member =
                node.filter(|it| it.is_serving()).and_then(|it| members.members().get(&it.id()));
            member.is_some_and(|it| {
                it.server_id() == Some(*id) && it.kind == line.kind() && line.is_at(it)
            })
        };
        members.members().len() == self.wanted.len()
            && members.changes().running().is_none()
            && self.wanted.iter().all(is_member)
            && Record::read(members)
                .is_some_and(|it| it.pending.is_empty() && it.lines == self.wanted)
    }

    /// Empties one disk after the other, and waits only until its server answers `imok`.
    fn replace_all_machines(&mut self) -> Checked {
        for id in self.wanted.keys().copied().collect::<Vec<_>>() {
            self.world.stop(id);
            let empty = Disk::empty(self.world.next_id());
            let machine = self.world.machine(id);
            machine.old_disks.push(mem::replace(&mut machine.disk, empty));
            if !self.has_majority_of_disks(|_| true) {
                return Err("the rollout has destroyed a majority".into());
            }
            let is_ready =
                |it: &Self| it.world.machines[&id].process.as_ref().is_some_and(|it| it.is_ready);
            self.run_until("the rollout is stuck", is_ready)?;
        }
        self.run_until("the members differ after the rollout", Self::is_settled)
    }

    fn check_writes(&mut self) -> Checked {
        let acknowledged = self.world.acknowledged.clone();
        self.run_until("a lost write", |scenario| {
            scenario.wanted.keys().all(|id| {
                let replica = scenario.world.machines[id].replica();
                replica.is_some_and(|it| it.app().machine().0.is_superset(&acknowledged))
            })
        })
    }
}

fn simulate(seed: u64, bug: Option<PlantedBug>) -> Checked<World> {
    let mut world = World::new(seed, bug);
    let careless = world.rng.random_range(1..STRANGER);
    let mut scenario = Scenario { world, wanted: lines(1..=3), careless };
    (1..=3).try_for_each(|id| scenario.world.start(id))?;
    for _ in 0..scenario.world.rng.random_range(0..MAX_EVENTS) {
        let max_ticks = [3, 20, 3 * TICKS_PER_SECOND][scenario.world.rng.random_range(0..3)];
        (0..scenario.world.rng.random_range(0..max_ticks))
            .try_for_each(|_| scenario.world.tick())?;
        scenario.random_event()?;
    }
    scenario.end_faults()?;
    scenario.replace_all_machines()?;
    scenario.check_writes()?;
    Ok(scenario.world)
}

/// Returns the kinds of changes that the leaders have made.
fn simulate_all(seeds: Range<u64>) -> BTreeSet<String> {
    let (mut changes, mut failures, mut writes) = (BTreeSet::new(), Vec::new(), 0);
    for seed in seeds {
        match simulate(seed, None) {
            Ok(world) => {
                writes += world.acknowledged.len();
                changes.extend(world.accepted_changes);
            }
            Err(failure) => failures.push(format!("seed {seed}: {failure}")),
        }
    }
    assert!(failures.is_empty() && writes > 0, "{writes} writes, {failures:#?}");
    changes
}

#[test]
fn members_follow_the_lines_in_a_few_runs() {
    assert!(simulate_all(0..3).contains("replacing"));
}

/// `SERVER_LINES_SEEDS=FROM..TO` runs other seeds.
#[test]
#[ignore = "needs time"]
fn no_order_of_edits_and_faults_loses_a_write_or_leaves_other_members() {
    let range = std::env::var("SERVER_LINES_SEEDS").unwrap_or(format!("0..{SEEDS}"));
    let (from, to) = range.split_once("..").unwrap();
    let changes = simulate_all(from.parse().unwrap()..to.parse().unwrap());
    let expected =
        "adding cancelling demoting promoting recording rejoining removing replacing setting";
    assert_eq!(Vec::from_iter(changes).join(" "), expected);
}

#[test]
#[ignore = "needs time"]
fn simulation_finds_planted_bugs() {
    for (bug, violation) in [
        (PlantedBug::OneFileDecides, "a stranger has joined"),
        (PlantedBug::ReadyAsLearner, "the rollout has destroyed a majority"),
        (PlantedBug::FounderVotesAlone, "only one disk has an acknowledged write"),
        (PlantedBug::NeverCancel, "the members differ from the lines"),
        (PlantedBug::NeverLocate, "the members differ from the lines"),
    ] {
        let is_found = |seed| simulate(seed, Some(bug)).is_err_and(|it| it == violation);
        assert!((0..SEEDS).any(is_found), "{bug:?}");
    }
}
