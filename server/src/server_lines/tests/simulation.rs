//! Lets an operator and faults act on simulated servers in any order, while clients write. Each run
//! begins with a takeover, and ends with a rollout that replaces every machine.

use super::machine::{Disk, Machine, Process};
use super::world::{Checked, Excuse, PlantedBug, STRANGER, TEST_OFFSET, TICKS_PER_SECOND, World};
use super::{line, lines};
use crate::server_lines::record::Record;
use crate::server_lines::report::{Lines, ServerLine};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use zabkeeper_core::zab::Membership;

const SEEDS: u64 = 300;
const MAX_EVENTS: u32 = 70;
/// The planner may wait for a silent server first.
const SETTLE_SECONDS: u32 = 120;
const MIN_VOTERS: usize = 3;

pub(super) struct Scenario {
    pub(super) world: World,
    /// The lines that the operator is rolling out.
    pub(super) wanted: Lines,
    /// The only server whose file can have a typing error.
    pub(super) careless: u32,
}

impl Scenario {
    fn random_event(&mut self) -> Checked {
        let id = self.world.rng.random_range(1..STRANGER);
        match self.world.rng.random_range(0..118) {
            0..25 => (1..=STRANGER).try_for_each(|id| self.world.start(id))?,
            25..33 => self.world.stop(id),
            33..38 => {
                let side = (1..=STRANGER).filter(|_| self.world.rng.random_bool(0.3)).collect();
                self.world.isolate(side);
            }
            38..46 => self.world.isolate(BTreeSet::new()),
            // Until the takeover has an ensemble, different files are an error.
            _ if self.world.members.is_none() => {}
            _ if self.wanted.len() == 1 => self.grow()?,
            46..56 => self.edit_wanted_lines(id),
            56..58 => (1..STRANGER).for_each(|id| self.rename_host(id)),
            58..72 => self.deploy(id)?,
            72..80 => (1..STRANGER).try_for_each(|id| self.deploy(id))?,
            80..94 => {
                let empty = Disk::empty(self.world.next_id());
                self.swap_disk(id, empty)?;
            }
            100..106 => self.clone_machine(id)?,
            106..108 => self.copy_for_tests()?,
            108..111 => self.run_alone(id)?,
            111..113 => self.swap_addresses(id, id % 5 + 1)?,
            113..116 => self.take_removal_back(id)?,
            116..118 => self.mount_volumes_late()?,
            _ => {
                if let Some(old) = self.world.machine(id).old_disks.pop() {
                    self.swap_disk(id, old)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn pass_time(&mut self, max_ticks: u32) -> Checked {
        (0..self.world.rng.random_range(0..max_ticks)).try_for_each(|_| self.world.tick())
    }

    /// One server becomes three. The new ones are empty, have run alone, or get its directory.
    fn grow(&mut self) -> Checked {
        if self.world.acknowledged.is_empty() {
            return Ok(());
        }
        self.wanted = lines(1..=3);
        for id in [2, 3] {
            self.world.stop(id);
            match self.world.rng.random_range(0..3) {
                0 => self.clone_single_server(id)?,
                1 => self.run_alone(id)?,
                _ => {}
            }
        }
        let first = self.world.rng.random_range(0..3);
        for id in [0, 1, 2].map(|index| (first + index) % 3 + 1) {
            self.deploy(id)?;
            self.pass_time(TICKS_PER_SECOND)?;
        }
        Ok(())
    }

    /// The clone may boot with the file of its original, and then has the newer epoch.
    fn clone_single_server(&mut self, id: u32) -> Checked {
        self.world.machine(id).disk = self.copy_of(1);
        let test = TEST_OFFSET + 1;
        let (disk, file) = (self.copy_of(1), [(1, line("localhost"))].into());
        self.world.stop(test);
        (self.world.machine(test).disk, self.world.machine(test).file) = (disk, file);
        for _ in 0..self.world.rng.random_range(0..3) {
            self.world.start(test)?;
            self.pass_time(TICKS_PER_SECOND)?;
            self.world.stop(test);
            self.world.machine(id).disk = self.copy_of(test);
        }
        Ok(())
    }

    pub(super) fn copy_of(&self, id: u32) -> Disk {
        Disk { is_copy: true, new_directory: None, ..self.world.machines[&id].disk.clone() }
    }

    /// The directory of another server comes to this machine, while its original runs.
    fn clone_machine(&mut self, id: u32) -> Checked {
        let source = self.world.rng.random_range(1..STRANGER);
        let copy = self.copy_of(source);
        let stored = copy.stored_member();
        let member = stored.as_ref().and_then(|stored| stored.member());
        let own_line = line(&self.world.machines[&id].host);
        // With the `myid` or at the address of its member, a directory counts as that member.
        if member.is_none_or(|it| it.server_id() == Some(id) || own_line.has_quorum_addr_of(it)) {
            return Ok(());
        }
        if self.wanted.len() < 5 && self.world.rng.random_bool(0.7) {
            self.wanted.entry(id).or_insert(own_line);
        }
        self.world.stop(id);
        self.deploy(id)?;
        self.swap_disk(id, copy)
    }

    /// Some servers are copied to other hosts with their `myid`, and get the lines of these hosts.
    fn copy_for_tests(&mut self) -> Checked {
        let mut file = self.wanted.clone();
        for (id, line) in &mut file {
            line.host = Some(format!("zk{}", TEST_OFFSET + id));
        }
        (1..STRANGER).for_each(|id| self.world.stop(TEST_OFFSET + id));
        for id in 1..STRANGER {
            let is_empty = self.world.rng.random_bool(0.1) || !self.world.is_in_production(id);
            let empty = Disk { has_fence: true, ..Disk::empty(self.world.next_id()) };
            let disk = if is_empty { empty } else { self.copy_of(id) };
            let machine = self.world.machine(TEST_OFFSET + id);
            (machine.disk, machine.file) = (disk, file.clone());
            if self.world.rng.random_bool(0.8) {
                self.world.start(TEST_OFFSET + id)?;
            }
        }
        Ok(())
    }

    /// A new machine first runs with the default file of a package, which has no other server.
    fn run_alone(&mut self, id: u32) -> Checked {
        if self.world.has_original(id) || self.world.acknowledged.is_empty() {
            return Ok(());
        }
        let empty = Disk::empty(self.world.next_id());
        let directory = empty.directory;
        self.swap_disk(id, empty)?;
        if self.world.machines[&id].disk.directory != directory {
            return Ok(());
        }
        self.world.machine(id).file = [(id, line("localhost"))].into();
        self.world.restart(id)?;
        self.pass_time(TICKS_PER_SECOND)
    }

    /// All machines start before their volumes are mounted, and then get them back in turn.
    fn mount_volumes_late(&mut self) -> Checked {
        if self.world.acknowledged.is_empty() {
            return Ok(());
        }
        self.world.has_clients = false;
        (1..=STRANGER).for_each(|id| self.world.stop(id));
        let mut volumes = Vec::new();
        for id in 1..STRANGER {
            let empty = Disk::empty(self.world.next_id());
            volumes.push((id, mem::replace(&mut self.world.machine(id).disk, empty)));
            self.world.start(id)?;
        }
        // Beside empty servers, the copy of a single server is a quorum, for ZooKeeper too.
        volumes.sort_by_key(|(_, volume)| {
            volume.is_copy && volume.stored_member().is_some_and(|stored| stored.is_sole_voter())
        });
        for (id, volume) in volumes {
            self.pass_time(3 * TICKS_PER_SECOND)?;
            // The ensemble may have replaced the server by now.
            if self.world.is_in_production(id) {
                self.world.machine(id).old_disks.push(volume);
            } else {
                self.world.machine(id).disk = volume;
                self.world.restart(id)?;
            }
        }
        self.world.has_clients = true;
        Ok(())
    }

    fn swap_addresses(&mut self, one: u32, other: u32) -> Checked {
        let has_copy = |id| {
            let Machine { disk, old_disks, .. } = &self.world.machines[id];
            old_disks.iter().chain([disk]).any(|disk| disk.is_copy)
        };
        // A copy at the address of its member would count as that member.
        if [one, other].iter().any(|id| !self.wanted.contains_key(id) || has_copy(id)) {
            return Ok(());
        }
        let hosts = [other, one].map(|id| self.world.machines[&id].host.clone());
        for (id, host) in [one, other].into_iter().zip(hosts) {
            self.world.stop(id);
            self.world.hosts.insert(host.clone(), id);
            self.wanted.entry(id).and_modify(|line| line.host = Some(host.clone()));
            self.world.machine(id).host = host;
        }
        [one, other].into_iter().try_for_each(|id| self.deploy(id))
    }

    /// A line is dropped from the running servers, and returns while its removal waits for a port.
    fn take_removal_back(&mut self, id: u32) -> Checked {
        let mut without = self.wanted.clone();
        without.remove(&id);
        if !self.lists_a_fence(&without) {
            return Ok(());
        }
        self.world.are_ports_closed = true;
        for lines in [without, self.wanted.clone()] {
            for machine in (1..STRANGER).filter(|other| *other != id) {
                let Machine { file, process, .. } = self.world.machine(machine);
                let has_own_line = file.len() > 1 && file.get(&machine) == lines.get(&machine);
                if has_own_line && let Some(Process { replica: Some(_), reconciler, .. }) = process
                {
                    reconciler.servers.lines.clone_from(&lines);
                    reconciler.on_reloaded();
                    file.clone_from(&lines);
                }
            }
            self.pass_time(2 * TICKS_PER_SECOND)?;
        }
        self.world.are_ports_closed = false;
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
    pub(super) fn rename_host(&mut self, id: u32) {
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
        if !file.contains_key(&id) || !self.lists_a_fence(&file) || self.lacks_original(id, &file) {
            return Ok(());
        }
        self.world.machine(id).file = file;
        self.world.restart(id)
    }

    /// Servers that list only empty or unused voters form a new ensemble, as they should.
    fn lists_a_fence(&self, file: &Lines) -> bool {
        let has_fence = |id: &u32| {
            let disk = &self.world.machines[id].disk;
            disk.has_fence && (disk.data.is_none() || self.world.is_in_production(*id))
        };
        // Copies of a single server that do not list it are a new ensemble too.
        let is_single = self.world.members.as_ref().is_some_and(|it| it.voters().count() == 1);
        let lists_single = file.get(&1).is_some_and(|line| !line.is_observer);
        (!is_single || lists_single)
            && file.iter().any(|(id, line)| !line.is_observer && has_fence(id))
    }

    /// The copy of a single server cannot tell that it is one unless it lists an original.
    fn lacks_original(&self, id: u32, file: &Lines) -> bool {
        let disk = &self.world.machines[&id].disk;
        disk.is_copy
            && disk.stored_member().is_some_and(|stored| stored.is_sole_voter())
            && !file.keys().any(|listed| self.world.has_original(*listed))
    }

    /// Does nothing unless a majority of the disks survives.
    fn swap_disk(&mut self, id: u32, disk: Disk) -> Checked {
        // With only its own line, a copy of a single server would be a new ensemble.
        let runs_alone = disk.data.is_some() && self.world.machines[&id].file.len() == 1;
        let old = mem::replace(&mut self.world.machine(id).disk, disk);
        let survives = !runs_alone
            && !self.lacks_original(id, &self.world.machines[&id].file)
            && self.can_restart(|_| true)
            && self.servers().all(|(_, it)| it.file.len() == 1 || self.lists_a_fence(&it.file));
        let machine = self.world.machine(id);
        if !survives {
            let unused = mem::replace(&mut machine.disk, old);
            machine.old_disks.push(unused);
            return Ok(());
        }
        machine.old_disks.push(old);
        self.world.restart(id)
    }

    fn servers(&self) -> impl Iterator<Item = (&u32, &Machine)> {
        self.world.machines.range(..TEST_OFFSET)
    }

    /// The newest committed membership, and those that may yet be committed.
    fn memberships(&self) -> Vec<Arc<Membership>> {
        let committed = self.world.members.clone().unwrap();
        let cluster = committed.cluster();
        let disks = self.servers().flat_map(|(_, it)| it.old_disks.iter().chain([&it.disk]));
        let logs = disks
            .filter(|disk| !disk.is_copy)
            .filter_map(|disk| Some(&disk.data.as_ref()?.journal.log));
        let latest = logs.map(|log| log.membership_at(log.last().txid));
        let latest = latest.filter(|it| it.cluster() == cluster);
        let mut all: Vec<_> = latest.filter(|it| it.version() > committed.version()).collect();
        // A leader may complete a removal before it notices that a disk has just been lost.
        all.push(Arc::new(committed.finish_change(committed.version())));
        all.push(committed);
        all
    }

    /// After a restart, the servers also need the majority of the newest members that one of their
    /// disks records as committed.
    fn can_restart(&self, counts: impl Fn(u32) -> bool) -> bool {
        let cluster = self.world.members.as_ref().and_then(|members| members.cluster());
        let restarted = self.servers().filter(|(id, _)| counts(**id));
        let installed = restarted.map(|(_, it)| &it.disk).filter(|disk| !disk.is_copy);
        let journals = installed.filter_map(|disk| Some(&disk.data.as_ref()?.journal));
        let known =
            journals.map(|it| it.log.membership_at(it.committed.max(it.log.base().at.txid)));
        let mut all = self.memberships();
        all.extend(known.filter(|it| it.cluster() == cluster).max_by_key(|it| it.version()));
        self.has_majority_of_disks(&all, counts)
    }

    /// True if the servers that `counts` selects have the data of a majority of the voters.
    fn has_majority_of_disks(
        &self,
        memberships: &[Arc<Membership>],
        counts: impl Fn(u32) -> bool,
    ) -> bool {
        memberships.iter().all(|members| {
            members.is_quorum(|node| {
                self.servers().any(|(id, Machine { disk, .. })| {
                    members.members()[&node].incarnation == Some(disk.directory)
                        && !disk.last().txid.is_zero()
                        && !disk.is_copy
                        && counts(*id)
                })
            })
        })
    }

    fn end_faults(&mut self) -> Checked {
        self.world.crash_odds = 0.0;
        self.world.isolate(BTreeSet::new());
        if self.wanted.len() == 1 {
            self.run_until("no write", |scenario| !scenario.world.acknowledged.is_empty())?;
            self.grow()?;
        }
        // Servers without a line cannot agree to their removal, so a majority must keep its lines.
        for id in 1..STRANGER {
            if self.world.members.is_some() && !self.can_restart(|id| self.wanted.contains_key(&id))
            {
                self.wanted.entry(id).or_insert(line(&self.world.machines[&id].host));
            }
        }
        for id in 1..STRANGER {
            self.world.stop(id);
            self.world.machine(id).file.clone_from(&self.wanted);
        }
        let failure = "the members differ from the lines";
        self.run_until(failure, |it| {
            it.is_settled()
                || it.find_displaced_original().is_some()
                || it.find_outdated_original().is_some()
        })?;
        if let Some((original, copy)) = self.find_displaced_original() {
            self.world.excuses.insert(Excuse::DisplacedOriginal);
            // The operator follows the warning, and starts the server without its data.
            self.world.stop(original);
            self.world.machine(original).disk = Disk::empty(self.world.next_id());
            self.world.machine(copy).disk.is_copy = false;
            self.run_until(failure, Self::is_settled)?;
        } else if let Some((original, newest)) = self.find_outdated_original() {
            self.world.excuses.insert(Excuse::DisplacedOriginal);
            // The operator follows the warning, and brings the newest directory back.
            self.world.stop(original);
            self.world.machine(original).disk =
                Disk { is_copy: false, new_directory: None, ..newest };
            self.run_until(failure, Self::is_settled)?;
        }
        (1..STRANGER).for_each(|id| self.world.stop(TEST_OFFSET + id));
        Ok(())
    }

    /// With `0.0.0.0`, a copy can learn the address of its member from a server with older lines.
    /// Returns an original that waits with a remedy, and such a copy that serves in its place.
    fn find_displaced_original(&self) -> Option<(u32, u32)> {
        let (copy_id, copy) = self.servers().find(|(_, machine)| {
            let serves = machine.replica().is_some_and(|replica| replica.node().is_serving());
            machine.disk.has_had_members_address && serves
        })?;
        let (original_id, original) = self.servers().find(|(_, machine)| {
            machine.disk.directory == copy.disk.directory && !machine.disk.is_copy
        })?;
        let warnings = original.answer()?.report.warnings;
        let has_remedy = warnings.iter().any(|text| text.contains("start them without it"));
        has_remedy.then_some((*original_id, *copy_id))
    }

    /// Such a copy may have been taken out after it has served, and then has the newest data of its
    /// member. Returns an original that waits with the remedy for that, and the copy.
    fn find_outdated_original(&self) -> Option<(u32, Disk)> {
        let old_disks = self.servers().flat_map(|(_, machine)| &machine.old_disks);
        let copies = old_disks.filter(|disk| disk.has_had_members_address);
        let copy = copies.max_by_key(|disk| disk.last().txid)?;
        let (original_id, original) = self.servers().find(|(_, Machine { disk, .. })| {
            disk.directory == copy.directory && !disk.is_copy && disk.last().txid < copy.last().txid
        })?;
        let warnings = original.answer()?.report.warnings;
        let has_remedy = warnings.iter().any(|text| text.contains("bring their newest ones back"));
        has_remedy.then(|| (*original_id, copy.clone()))
    }

    /// Like a supervisor, starts the servers again whenever they have ended.
    pub(super) fn run_until(&mut self, failure: &str, is_done: impl Fn(&Self) -> bool) -> Checked {
        for tick in 0..SETTLE_SECONDS * TICKS_PER_SECOND {
            if tick % TICKS_PER_SECOND == 0 {
                (1..=STRANGER).try_for_each(|id| self.world.start(id))?;
            }
            self.world.tick()?;
            if is_done(self) {
                return Ok(());
            }
        }
        self.world.log_machines();
        Err(failure.into())
    }

    pub(super) fn is_settled(&self) -> bool {
        let Some(members) = &self.world.members else { return false };
        let is_member = |(id, line): (&u32, &ServerLine)| {
            let node = self.world.machines[id].replica().map(|replica| replica.node());
            let member =
                node.filter(|it| it.is_serving()).and_then(|it| members.members().get(&it.id()));
            self.world.is_in_production(*id)
                && member.is_some_and(|it| {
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
            if !self.has_majority_of_disks(&self.memberships(), |_| true) {
                return Err("the rollout has destroyed a majority".into());
            }
            let is_hasty = self.world.bug == Some(PlantedBug::ReadyAsLearner);
            let is_ready = |scenario: &Self| {
                let machine = &scenario.world.machines[&id];
                machine.process.as_ref().is_some_and(Process::answers_imok)
                    || (is_hasty && machine.replica().is_some())
            };
            self.run_until("the rollout is stuck", is_ready)?;
        }
        self.run_until("the members differ after the rollout", Self::is_settled)
    }

    pub(super) fn check_writes(&mut self) -> Checked {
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
    simulate_in(World::new(seed, bug), seed)
}

fn simulate_in(mut world: World, seed: u64) -> Checked<World> {
    world.choose_disk_delays();
    let count = if world.rng.random_bool(0.2) { 1 } else { 3 };
    world.machine(1).file = lines(1..=count);
    // The file of a single server is that of a majority.
    let careless = world.rng.random_range(if count == 1 { 2 } else { 1 }..STRANGER);
    let slow = world.rng.random_range(1..=2 * STRANGER);
    world.machines.entry(slow).and_modify(|machine| machine.is_slow = true);
    world.machines.values_mut().for_each(|machine| machine.has_wildcard = seed % 4 == 3);
    let mut scenario = Scenario { world, wanted: lines(1..=count), careless };
    (1..=3).try_for_each(|id| scenario.world.start(id))?;
    for _ in 0..scenario.world.rng.random_range(0..MAX_EVENTS) {
        let max_ticks = [3, 20, 3 * TICKS_PER_SECOND][scenario.world.rng.random_range(0..3)];
        scenario.pass_time(max_ticks)?;
        scenario.random_event()?;
    }
    scenario.end_faults()?;
    scenario.replace_all_machines()?;
    scenario.check_writes()?;
    Ok(scenario.world)
}

/// Returns the kinds of changes that the leaders have made.
pub(super) fn simulate_all(
    seeds: Range<u64>,
    simulate: impl Fn(u64, Option<PlantedBug>) -> Checked<World>,
) -> BTreeSet<String> {
    // `RUST_LOG=debug` shows what the machines do.
    let _ = env_logger::builder().is_test(true).try_init();
    let (mut changes, mut failures, mut writes) = (BTreeSet::new(), Vec::new(), 0);
    let mut excused_seeds = BTreeMap::new();
    for seed in seeds.clone() {
        match simulate(seed, None) {
            Ok(world) => {
                writes += world.acknowledged.len();
                changes.extend(world.accepted_changes);
                for excuse in world.excuses {
                    *excused_seeds.entry(excuse).or_insert(0) += 1;
                }
            }
            Err(failure) => failures.push(format!("seed {seed}: {failure}")),
        }
    }
    print_excuses(&seeds, &format!("{excused_seeds:?}"));
    assert!(failures.is_empty() && writes > 0, "{writes} writes, {failures:#?}");
    changes
}

/// Says how many seeds of a sweep each excuse has covered. Unlike `eprintln!`, this also shows if the
/// test passes.
pub(super) fn print_excuses(seeds: &Range<u64>, counts: &str) {
    if seeds.end - seeds.start >= SEEDS {
        let thread = std::thread::current();
        let test = thread.name().and_then(|name| name.rsplit("::").next()).unwrap_or_default();
        let line = format!("{test}: excused among the seeds {seeds:?}: {counts}\n");
        io::stderr().write_all(line.as_bytes()).unwrap();
    }
}

#[test]
fn members_follow_the_lines_in_a_few_runs() {
    assert!(simulate_all(0..3, simulate).contains("replacing"));
}

/// `SERVER_LINES_SEEDS=FROM..TO` runs other seeds.
pub(super) fn seeds() -> Range<u64> {
    let range = std::env::var("SERVER_LINES_SEEDS").unwrap_or(format!("0..{SEEDS}"));
    let (from, to) = range.split_once("..").unwrap();
    from.parse().unwrap()..to.parse().unwrap()
}

#[test]
#[ignore = "needs time"]
fn no_order_of_edits_and_faults_loses_a_write_or_leaves_other_members() {
    let changes = simulate_all(seeds(), simulate);
    let expected = "adding cancelling copying demoting promoting recording rejoining removing replacing \
         setting stepping yielding";
    assert_eq!(Vec::from_iter(changes).join(" "), expected);
}

#[test]
#[ignore = "needs minutes"]
fn simulation_finds_planted_bugs() {
    for (bug, violation) in [
        (PlantedBug::OneFileDecides, "a stranger has joined"),
        (PlantedBug::ReadyAsLearner, "the rollout has destroyed a majority"),
        (PlantedBug::FounderVotesAlone, "only one disk has an acknowledged write"),
        (PlantedBug::NeverCancel, "the members differ from the lines"),
        (PlantedBug::NeverLocate, "the members differ from the lines"),
        (PlantedBug::CopyIsMember, "two histories"),
        (PlantedBug::CopyIsMember, "an original has halted"),
        (PlantedBug::ContactsOldHosts, "a copy for tests has reached production"),
        (PlantedBug::SoleVoterServes, "two ensembles"),
        (PlantedBug::SoleVoterServes, "only one disk has an acknowledged write"),
        (PlantedBug::CancelsOnSilence, "the rollout is stuck"),
        (PlantedBug::RecordsDuringChange, "the members differ from the lines"),
    ] {
        let is_found = |seed| simulate(seed, Some(bug)).is_err_and(|it| it == violation);
        assert!((0..SEEDS).any(is_found), "{bug:?}");
    }
}

#[test]
#[ignore = "needs time"]
fn rare_orders_of_edits_and_faults_end_well() {
    // These seeds need followers that ask nobody, because each answer takes random numbers.
    let simulate = |seed, bug| {
        let mut world = World::new(seed, bug);
        world.do_followers_ask = false;
        simulate_in(world, seed)
    };
    // A server with `0.0.0.0` has stored a host that another server had mistyped.
    assert_eq!(simulate(2_002_427, None).err(), None);
    // A sole voter loses its proposal of a promotion, which the clone of a learner has.
    assert_eq!(simulate(2_006_340, None).err(), None);
    // After a swap of addresses, a clone with `0.0.0.0` gets the address of its member.
    assert_eq!(simulate(5_016_707, None).err(), None);
}

#[test]
#[ignore = "needs time"]
fn servers_go_on_once_a_copy_that_has_served_is_brought_back() {
    let world = simulate(1_798_989_175, None).unwrap();
    assert!(world.excuses.contains(&Excuse::DisplacedOriginal));
}
