//! A majority of the voters keeps its disks and its network. It must serve, and keep all writes,
//! whatever the other machines contain or do. Its own processes crash and pause too.

use super::line;
use super::machine::{Disk, Process};
use super::restores::{SIZES, start_ensemble};
use super::simulation::{Scenario, seeds, simulate_all};
use super::world::{Checked, Excuse, PlantedBug, STRANGER, TICKS_PER_SECOND, World};
use crate::server_lines::survey::Answer;
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::collections::BTreeSet;
use std::mem;
use zabkeeper_core::Action;
use zabkeeper_core::types::{ClusterId, Micros, Revision};
use zabkeeper_core::zab::{Record, RoleStatus};
use zabkeeper_runtime_mio::recovery::parts::{RESTORE_POINT_FILE, RestorePoint};

const MAX_OUTAGE_TICKS: u32 = 10 * TICKS_PER_SECOND;
const MAX_EVENTS: u32 = 14;
const NO_SERVICE: &str = "a healthy majority does not serve";
const GIVES_WAY: &str = "a healthy majority gives way";
const OLD_DATA: &str = "a restored backup serves although it has seen its source serve";

struct Run {
    scenario: Scenario,
    majority: Vec<u32>,
    others: Vec<u32>,
    /// Earlier states of the servers, which also serve as backups.
    snapshots: Vec<Disk>,
    /// For how long the majority has run without serving.
    outage_ticks: u32,
    /// The restored backups that have served, because they had no sign of the majority.
    active_restores: BTreeSet<u32>,
    /// True if the majority was down while there was such a backup, and has not served since.
    may_be_replaced: bool,
    /// Set if an old copy could vote while the only intact disk with some entry was down. Nobody can
    /// recognise the copy then, so the manual admits the loss of the entries up to this revision.
    /// That excuse ends once the majority's running servers serve with these entries.
    revision_at_risk: Option<Revision>,
}

impl World {
    /// True if the machine has a restored backup of the production ensemble, and hears that one of
    /// its listed voters serves that ensemble.
    pub(super) fn sees_production_serve(&self, id: u32) -> bool {
        let (machine, cluster) = (&self.machines[&id], self.members.as_ref().unwrap().cluster());
        if !machine.disk.files.contains_key(RESTORE_POINT_FILE) {
            return false;
        }
        let results = &machine.process.as_ref().unwrap().results;
        let voters = machine.file.values().filter(|line| !line.is_observer);
        let serves = voters.filter_map(|line| results.get(&line.request_addr())).any(|result| {
            // The report of a new member shows the writes one step after it has begun to serve.
            let shows_writes =
                |answer: &&Answer| answer.inventory().is_some_and(|data| data.has_writes);
            let status = result.answer.as_ref().filter(shows_writes).map(|answer| &answer.status);
            status.is_some_and(|own| own.role.is_serving() && own.membership.cluster() == cluster)
                || result
                    .probe_replies
                    .iter()
                    .any(|reply| reply.serving && reply.cluster == cluster)
        });
        let point: RestorePoint = machine.disk.read(RESTORE_POINT_FILE).unwrap();
        serves && point.source_cluster.map(ClusterId::new) == cluster
    }

    pub(super) fn serves(&self, id: u32) -> bool {
        self.machines[&id].process.as_ref().is_some_and(|process| {
            let replica = process.replica.as_ref();
            !process.awaits_majority && replica.is_some_and(|replica| replica.node().is_serving())
        })
    }

    fn running(&self, id: u32) -> Option<&Process> {
        self.machines[&id].process.as_ref().filter(|process| process.paused_ticks == 0)
    }
}

impl Run {
    const fn world(&mut self) -> &mut World {
        &mut self.scenario.world
    }

    fn random_ticks(&mut self) -> u32 {
        let limits = [3, 20, 20, 2 * TICKS_PER_SECOND, 6 * TICKS_PER_SECOND];
        let limit = *limits.choose(&mut self.world().rng).unwrap();
        self.world().rng.random_range(0..limit)
    }

    fn pass_time(&mut self) -> Checked {
        (0..self.random_ticks()).try_for_each(|_| self.tick())
    }

    fn tick(&mut self) -> Checked {
        self.world().tick()?;
        self.check_restores()?;
        self.update_revision_at_risk();
        let world = &self.scenario.world;
        let running: Vec<_> = self.majority.iter().filter_map(|id| world.running(*id)).collect();
        let is_down = !running.iter().any(|process| process.has_served);
        self.may_be_replaced |= is_down && !self.active_restores.is_empty();
        let mut reports = running.iter().filter_map(|process| process.report.as_ref());
        if reports
            .any(|report| report.warnings.iter().any(|text| text.contains("zabkeeper recover")))
        {
            return Err("a healthy majority advises `recover`".into());
        }
        if !self.may_be_replaced && running.iter().any(|process| process.has_exited) {
            return Err(GIVES_WAY.into());
        }
        if self.majority.iter().all(|id| world.serves(*id)) && !is_down {
            self.outage_ticks = 0;
            self.may_be_replaced = false;
        } else if running.len() < self.majority.len() {
            self.outage_ticks = 0;
        } else {
            self.outage_ticks += 1;
        }
        if self.outage_ticks <= MAX_OUTAGE_TICKS {
            Ok(())
        } else if self.may_be_replaced {
            self.undo_restores()
        } else {
            world.log_machines();
            Err(NO_SERVICE.into())
        }
    }

    fn update_revision_at_risk(&mut self) {
        let world = &self.scenario.world;
        if self.can_old_copy_elect_a_shorter_log() {
            self.revision_at_risk = world.history.keys().next_back().copied();
        } else if let Some(revision) = self.revision_at_risk {
            let has_entries = |id: &u32| {
                world.serves(*id)
                    && world.machines[id].replica().unwrap().applied_revision() >= revision
            };
            let mut running =
                self.majority.iter().filter(|id| world.running(**id).is_some()).peekable();
            if running.peek().is_some() && running.all(has_entries) {
                self.revision_at_risk = None;
            }
        }
    }

    fn can_old_copy_elect_a_shorter_log(&self) -> bool {
        let world = &self.scenario.world;
        let log_end = |id: &u32| world.machines[id].disk.last().txid;
        let is_electing_copy = |id: &u32| {
            let machine = &world.machines[id];
            machine.disk.is_copy && machine.replica().is_some() && !world.serves(*id)
        };
        let running = self.majority.iter().filter(|id| world.running(**id).is_some());
        self.others.iter().any(is_electing_copy)
            && running
                .map(log_end)
                .max()
                .is_some_and(|end| self.majority.iter().any(|id| log_end(id) > end))
    }

    fn check_restores(&mut self) -> Checked {
        let world = &self.scenario.world;
        for id in &self.others {
            let machine = &world.machines[id];
            let is_alone = machine.file.len() == 1;
            let leads = machine.replica().is_some_and(|replica| replica.node().is_established());
            if world.is_in_production(*id) || is_alone || machine.disk.data.is_none() {
                self.active_restores.remove(id);
            } else if machine.disk.has_seen_production {
                if leads && world.serves(*id) {
                    return Err(OLD_DATA.into());
                }
                self.active_restores.remove(id);
            } else if machine.disk.files.contains_key(RESTORE_POINT_FILE)
                && machine.replica().is_some()
                && machine.process.as_ref().is_some_and(|process| !process.awaits_majority)
            {
                self.active_restores.insert(*id);
            }
        }
        Ok(())
    }

    /// To the nodes, a backup has taken over while they were down. They print this way back.
    fn undo_restores(&mut self) -> Checked {
        log::debug!("the operator undoes the restores");
        self.world().excuses.insert(Excuse::RestoreWhileDown);
        self.world().isolate(BTreeSet::new());
        for id in self.others.clone() {
            if !self.world().is_in_production(id) {
                self.world().machine(id).file = self.scenario.wanted.clone();
                self.scenario.move_data_away(id)?;
            }
        }
        self.may_be_replaced = false;
        self.majority.clone().into_iter().try_for_each(|id| self.restart(id))
    }

    /// A server gets the wanted lines whenever it starts.
    fn restart(&mut self, id: u32) -> Checked {
        if self.majority.contains(&id) {
            self.outage_ticks = 0;
        }
        self.world().machine(id).file = self.scenario.wanted.clone();
        self.world().restart(id)
    }

    fn random_event(&mut self) -> Checked {
        let rng = &mut self.scenario.world.rng;
        let (own, other) = (*self.majority.choose(rng).unwrap(), *self.others.choose(rng).unwrap());
        let any = if rng.random_bool(0.5) { own } else { other };
        let choice = rng.random_range(0..100);
        log::debug!("tick {}: event {choice} for {:?}", self.world().ticks, (own, other, any));
        match choice {
            0..25 => self.replace_machine(other)?,
            25..42 => self.world().stop(any),
            42..54 => self.restart(any)?,
            54..62 => {
                let ticks = self.random_ticks();
                if let Some(process) = &mut self.world().machine(any).process {
                    process.paused_ticks = ticks;
                }
            }
            62..69 => self.world().isolate([other].into()),
            69..74 => self.world().isolate(BTreeSet::new()),
            74..82 => {
                self.majority.iter().for_each(|id| self.scenario.world.stop(*id));
                self.await_service()?;
            }
            82..92 => self.interrupt_catch_up(own)?,
            _ => self.await_service()?,
        }
        Ok(())
    }

    /// Lets a server fall behind, and interrupts it soon after it has found a leader.
    fn interrupt_catch_up(&mut self, id: u32) -> Checked {
        self.world().stop(id);
        (0..TICKS_PER_SECOND).try_for_each(|_| self.tick())?;
        if self.world().rng.random_bool(0.7) {
            self.others.iter().for_each(|other| self.scenario.world.stop(*other));
            (0..TICKS_PER_SECOND).try_for_each(|_| self.tick())?;
        }
        self.restart(id)?;
        for _ in 0..2 * TICKS_PER_SECOND {
            self.tick()?;
            let role = self.world().machine(id).replica().map(|replica| replica.status().role);
            let follows = matches!(role, Some(RoleStatus::Following { .. }));
            if follows && self.world().rng.random_bool(0.2) {
                break;
            }
        }
        let ticks = self.world().rng.random_range(0..6 * TICKS_PER_SECOND);
        if self.world().rng.random_bool(0.3) {
            self.world().process(id).paused_ticks = ticks;
        } else {
            self.world().stop(id);
        }
        (0..ticks).try_for_each(|_| self.tick())?;
        self.await_service()
    }

    fn replace_machine(&mut self, id: u32) -> Checked {
        self.world().stop(id);
        let hours = self.world().rng.random_range(0..3);
        self.world().machine(id).clock_offset = Micros::millis(hours * 3_600_000);
        match self.world().rng.random_range(0..6) {
            0 => self.scenario.rename_host(id),
            1 | 2 => {
                self.world().machine(id).resolves_at = self.world().ticks + self.random_ticks()
            }
            _ => {}
        }
        let is_test = self.world().rng.random_bool(0.25);
        let own_line = line(&self.world().machine(id).host);
        self.world().machine(id).file =
            if is_test { [(id, own_line)].into() } else { self.scenario.wanted.clone() };
        let disk = self.random_disk(id, is_test);
        let machine = self.world().machine(id);
        machine.old_disks.push(mem::replace(&mut machine.disk, disk));
        self.active_restores.remove(&id);
        if is_test {
            self.world().start(id)?;
            self.pass_time()?;
        }
        self.restart(id)
    }

    fn random_disk(&mut self, id: u32, is_test: bool) -> Disk {
        let snapshot = self.snapshots.choose(&mut self.scenario.world.rng).unwrap().clone();
        let has_log = self.world().bug == Some(PlantedBug::RestoreStopsItsSource);
        let choice = self.world().rng.random_range(0..10);
        log::debug!("machine {id} gets a disk of kind {choice}, for a test: {is_test}");
        match choice {
            0 => Disk::empty(self.world().next_id()),
            // This is `recover`, rehearsed with a copy of a directory.
            1 | 2 if is_test => self.scenario.restored_disk(id, &snapshot, true),
            // This is an ensemble with writes that has nothing to do with a backup.
            3 if is_test => {
                let disk = self.scenario.restored_disk(id, &snapshot, false);
                Disk { files: [].into(), ..disk }
            }
            // This is an old copy of the server's own disk, or a clone of another one.
            1..4 => snapshot,
            4 => {
                let unrelated = self.scenario.restored_disk(id, &snapshot, false);
                self.scenario.restored_disk(id, &unrelated, has_log)
            }
            _ => self.scenario.restored_disk(id, &snapshot, has_log),
        }
    }

    fn await_service(&mut self) -> Checked {
        for id in self.majority.clone() {
            if self.world().machine(id).process.is_none() {
                self.pass_time()?;
                self.restart(id)?;
            }
        }
        while !self.majority.iter().all(|id| self.scenario.world.serves(*id)) {
            self.tick()?;
        }
        Ok(())
    }
}

fn start(seed: u64, bug: Option<PlantedBug>) -> Checked<Run> {
    let mut scenario = start_ensemble(seed, bug, SIZES)?;
    let ids = scenario.shuffled_servers();
    scenario.check_writes()?;
    let snapshots = ids.iter().map(|id| scenario.copy_of(*id)).collect();
    scenario.await_writes(2)?;
    scenario.check_writes()?;
    let mut majority: Vec<_> =
        ids.into_iter().filter(|id| !scenario.wanted[id].is_observer).collect();
    if scenario.wanted.len() == 3 && scenario.world.rng.random_bool(0.25) {
        scenario.wanted = super::lines(1..STRANGER);
    } else {
        majority.truncate(majority.len() / 2 + 1);
    }
    let others = scenario.wanted.keys().copied().filter(|id| !majority.contains(id)).collect();
    log::debug!("the majority is {majority:?}");
    scenario.world.filters_hosts = scenario.world.rng.random_bool(0.7);
    scenario.world.allows_other_ensembles = true;
    let active_restores = BTreeSet::new();
    Ok(Run {
        scenario,
        majority,
        others,
        snapshots,
        outage_ticks: 0,
        active_restores,
        may_be_replaced: false,
        revision_at_risk: None,
    })
}

fn simulate(seed: u64, bug: Option<PlantedBug>) -> Checked<World> {
    let mut run = start(seed, bug)?;
    match run_events(&mut run) {
        Err(error) if error == "two histories" && run.revision_at_risk.is_some() => {
            run.world().excuses.insert(Excuse::UndetectableCopy);
        }
        result => result?,
    }
    Ok(run.scenario.world)
}

fn run_events(run: &mut Run) -> Checked {
    for _ in 0..run.world().rng.random_range(1..=MAX_EVENTS) {
        run.random_event()?;
        run.pass_time()?;
    }
    run.world().isolate(BTreeSet::new());
    run.await_service()?;
    (0..2 * TICKS_PER_SECOND).try_for_each(|_| run.tick())?;
    for id in run.scenario.shuffled_servers() {
        if run.scenario.world.machines[&id].file != run.scenario.wanted {
            run.restart(id)?;
        }
        run.await_service()?;
    }
    run.scenario.follow_remedies()
}

#[test]
#[ignore = "needs minutes"]
fn healthy_majority_serves_whatever_the_other_machines_do() {
    assert!(simulate_all(seeds(), simulate).contains("run `mv "));
}

#[test]
#[ignore = "needs minutes"]
fn simulation_finds_planted_bugs() {
    for (bug, violation) in [
        (PlantedBug::RestoreStopsItsSource, GIVES_WAY),
        (PlantedBug::ForgetsSuspension, OLD_DATA),
        (PlantedBug::LaggingNodeWins, NO_SERVICE),
    ] {
        let is_found = |seed| simulate(seed, Some(bug)).is_err_and(|error| error == violation);
        assert!((0..500).any(is_found), "{bug:?}");
    }
}

#[test]
fn crash_keeps_or_loses_a_record_that_the_disk_has_not_confirmed() {
    let mut scenario = start_ensemble(0, None, &[3]).unwrap();
    scenario.world.machine(1).flush_ticks = 5;
    let is_appending = |scenario: &Scenario| {
        let next = scenario.world.running(1).and_then(|process| process.unflushed.front());
        matches!(next, Some((_, Action::Persist { record: Record::Append { .. }, .. })))
    };
    let mut outcomes = BTreeSet::new();
    for _ in 0..20 {
        scenario.run_until("no entry", is_appending).unwrap();
        let last = scenario.world.machine(1).disk.last();
        scenario.world.stop(1);
        outcomes.insert(scenario.world.machine(1).disk.last() == last);
    }
    assert_eq!(outcomes, [false, true].into());
}

#[test]
#[ignore = "needs time"]
fn restored_server_that_has_learned_an_outdated_host_prints_a_remedy() {
    assert!(simulate_all(126_000_991..126_000_992, simulate).contains("run `mv "));
}

#[test]
fn intact_server_may_halt_if_an_old_copy_has_voted_while_it_was_down() {
    assert!(simulate(27_111_677, None).unwrap().excuses.contains(&Excuse::UndetectableCopy));
}
