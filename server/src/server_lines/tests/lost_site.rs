//! An ensemble is restored or recovered in place of a lost site, which then returns. Once their listed
//! servers reach each other, exactly one of the two serves 10 s later, and both keep their
//! directories. An ensemble for tests replaces nothing.

use super::line;
use super::machine::Disk;
use super::restores::start_ensemble;
use super::simulation::{Scenario, seeds, simulate_all};
use super::world::{Checked, PlantedBug, STRANGER, TICKS_PER_SECOND, World};
use crate::server_lines::report::Lines;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use std::collections::BTreeSet;

const DEADLINE_TICKS: u32 = 10 * TICKS_PER_SECOND;
const BOTH_SERVE: &str = "the old site serves beside its replacement";
const DRILL_STOPS_PRODUCTION: &str = "a drill has stopped the production that it can see";

enum Event {
    Start(u32),
    LinkReturns,
}

struct Sites {
    old: Vec<u32>,
    /// The first has the restored data, and the others are empty.
    new: Vec<u32>,
    is_recovered: bool,
}

impl Scenario {
    fn any_serves(&self, ids: &[u32]) -> bool {
        ids.iter().any(|id| self.world.serves(*id))
    }

    fn voter_count_at(&self, id: u32) -> usize {
        let replica = self.world.machines[&id].replica();
        replica.map_or(0, |replica| replica.status().membership.voters().count())
    }

    /// Empties the machines, gives them the `lines`, and puts the data of `source` on the first.
    fn prepare_restore(&mut self, ids: &[u32], lines: &Lines, source: &Disk, has_log: bool) {
        for id in ids {
            let empty = Disk { has_fence: true, ..Disk::empty(self.world.next_id()) };
            let machine = self.world.machine(*id);
            machine.file.clone_from(lines);
            machine.old_disks.push(std::mem::replace(&mut machine.disk, empty));
        }
        // With `0.0.0.0`, the server could not run before another one tells it its host.
        self.world.machine(ids[0]).has_wildcard = false;
        self.world.machine(ids[0]).disk = self.restored_disk(ids[0], source, has_log);
    }

    /// Cuts a bare majority off. It has writes that the new ensemble lacks.
    fn split_sites(&mut self) -> Checked<Sites> {
        let mut new = self.shuffled_servers();
        let old = new.split_off(new.len() / 2);
        new.iter().for_each(|id| self.world.stop(*id));
        let source = self.copy_of(new[0]);
        self.await_writes(2)?;
        self.wait(TICKS_PER_SECOND / 2)?;
        self.world.isolate(old.iter().copied().collect());

        let mut lines = self.wanted.clone();
        if self.world.rng.random_bool(0.8) {
            let spare = self.world.machine(STRANGER);
            spare.myid = old[0];
            lines.insert(old[0], line(&spare.host));
            new.push(STRANGER);
        }
        if self.world.rng.random_bool(0.2) {
            new.truncate(self.world.rng.random_range(1..=new.len()));
        }
        let is_recovered = self.world.rng.random_bool(0.3);
        self.prepare_restore(&new, &lines, &source, is_recovered);
        Ok(Sites { old, new, is_recovered })
    }

    /// Returns true if the new ensemble has come so far that it must prevail.
    fn reconnect_sites(&mut self, sites: &Sites) -> Checked<bool> {
        let Sites { old, new, is_recovered } = sites;
        let mut events: Vec<_> = new[1..].iter().copied().map(Event::Start).collect();
        if self.world.rng.random_bool(0.6) {
            old.iter().for_each(|id| self.world.stop(*id));
            events.extend(old.iter().copied().map(Event::Start));
        }
        events.push(Event::LinkReturns);
        if self.world.rng.random_bool(0.4) {
            events.shuffle(&mut self.world.rng);
        }
        self.world.start(new[0])?;
        let mut must_prevail = false;
        for event in events {
            let max_ticks = *[10, 3 * TICKS_PER_SECOND].choose(&mut self.world.rng).unwrap();
            self.pass_time(max_ticks)?;
            match event {
                Event::Start(id) => self.world.start(id)?,
                Event::LinkReturns => {
                    let is_complete = self.voter_count_at(new[0]) > 1;
                    must_prevail = self.world.serves(new[0]) && (*is_recovered || is_complete);
                    self.world.isolate(BTreeSet::new());
                }
            }
        }
        Ok(must_prevail)
    }

    fn lose_site_and_return(&mut self) -> Checked {
        let sites = self.split_sites()?;
        let holders = [sites.old.as_slice(), &sites.new[..1]].concat();
        let directories = |world: &World| -> Vec<_> {
            holders.iter().map(|id| world.machines[id].disk.directory).collect()
        };
        let first_directories = directories(&self.world);
        let must_prevail = self.reconnect_sites(&sites)?;
        self.wait(DEADLINE_TICKS)?;
        // An empty server may have joined either ensemble.
        let serves = |world: &World, is_old: bool| {
            (1..=STRANGER).any(|id| world.serves(id) && world.is_in_production(id) == is_old)
        };
        self.world.log_machines();
        match (serves(&self.world, true), serves(&self.world, false)) {
            (true, true) => return Err(BOTH_SERVE.into()),
            (false, false) => return Err("both ensembles have stopped".into()),
            (true, false) if must_prevail => return Err("a complete restore has given way".into()),
            (true, false) => _ = self.world.accepted_changes.insert("outlasting".into()),
            (false, true) => self.check_old_site_keeps_waiting(&sites)?,
        }
        if directories(&self.world) != first_directories {
            return Err("a server has lost its directory".into());
        }
        Ok(())
    }

    fn check_old_site_keeps_waiting(&mut self, sites: &Sites) -> Checked {
        self.world.stop(sites.new[0]);
        self.wait(2 * TICKS_PER_SECOND)?;
        if self.any_serves(&sites.old) {
            return Err("the old site serves again while its replacement restarts".into());
        }
        Ok(())
    }

    /// A spare machine takes a line of the main site, and gets a backup. The standby site is emptied
    /// for it, while the main site serves.
    fn drill_beside_production(&mut self) -> Checked {
        let mut standby = self.shuffled_servers();
        let main = standby.split_off(standby.len() / 2);
        standby.iter().for_each(|id| self.world.stop(*id));
        self.await_writes(2)?;
        self.wait(TICKS_PER_SECOND / 2)?;

        let mut lines = self.wanted.clone();
        let spare = self.world.machine(STRANGER);
        spare.myid = main[0];
        lines.insert(main[0], line(&spare.host));
        let mut drill = [&[STRANGER], standby.as_slice()].concat();
        self.prepare_restore(&drill, &lines, &self.copy_of(main[0]), false);
        drill.shuffle(&mut self.world.rng);
        for id in drill {
            self.world.start(id)?;
            self.pass_time(TICKS_PER_SECOND)?;
        }
        if self.world.rng.random_bool(0.3) {
            self.world.restart(STRANGER)?;
        }
        self.wait(DEADLINE_TICKS / 5)?;
        for _ in 0..self.world.rng.random_range(0..3) {
            self.disturb_production(&main)?;
        }
        self.wait(DEADLINE_TICKS / 2)?;
        self.world.log_machines();
        if self.world.accepted_changes.contains("stepping") {
            return Err(DRILL_STOPS_PRODUCTION.into());
        }
        if self.world.serves(STRANGER) && !self.world.is_in_production(STRANGER) {
            return Err("a drill serves beside its source".into());
        }
        self.await_writes(1)?;
        if self.world.rng.random_bool(0.5) {
            self.lose_production_during_drill(&main)?;
        }
        Ok(())
    }

    /// For up to 4 s, the spare machine misses some or all of production's servers.
    fn disturb_production(&mut self, main: &[u32]) -> Checked {
        let id = *main.choose(&mut self.world.rng).unwrap();
        let ticks = self.world.rng.random_range(1..4 * TICKS_PER_SECOND);
        match self.world.rng.random_range(0..4) {
            0 => self.world.stop(id),
            1 => self.world.process(id).paused_ticks = ticks,
            2 => self.world.isolate(BTreeSet::from([id])),
            _ => self.world.isolate(main.iter().copied().collect()),
        }
        self.wait(ticks)?;
        self.world.isolate(BTreeSet::new());
        self.world.start(id)
    }

    /// The restored server waits for a silent source only until it restarts.
    fn lose_production_during_drill(&mut self, main: &[u32]) -> Checked {
        let lines = self.world.machines[&STRANGER].file.clone();
        let standby: Vec<u32> = lines.keys().copied().filter(|id| !main.contains(id)).collect();
        // Production may have taken the empty servers back.
        if standby.iter().any(|id| self.world.is_in_production(*id)) {
            return Ok(());
        }
        main.iter().for_each(|id| self.world.stop(*id));
        self.world.restart(STRANGER)?;
        self.run_until("the drill still waits for a lost source", |run| {
            run.world.serves(STRANGER)
        })?;
        self.world.accepted_changes.insert("completing".into());
        Ok(())
    }

    /// Three further machines run production's backup. One then takes the line of a lost server.
    fn list_test_machine(&mut self) -> Checked {
        let test_ids = [4, 5, STRANGER];
        let mut test_lines = Lines::new();
        for (myid, id) in (1..).zip(test_ids) {
            self.world.machine(id).myid = myid;
            test_lines.insert(myid, line(&self.world.machines[&id].host));
        }
        self.prepare_restore(&test_ids, &test_lines, &self.copy_of(1), false);
        self.run_until("the restore for tests is incomplete", |run| {
            test_ids.iter().all(|id| run.voter_count_at(*id) == 3 && run.world.serves(*id))
        })?;

        let mut production = self.shuffled_servers();
        let lost = production.remove(0);
        let listed = test_ids[lost as usize - 1];
        self.world.stop(lost);
        self.wanted.insert(lost, test_lines[&lost].clone());
        let mut edited = production.clone();
        if self.world.rng.random_bool(0.8) {
            edited.insert(self.world.rng.random_range(0..=2), listed);
        }
        for id in edited {
            let machine = self.world.machines.get_mut(&id).unwrap();
            machine.file.clone_from(&self.wanted);
            if self.world.rng.random_bool(0.5) {
                self.world.restart(id)?;
            } else {
                let reconciler = &mut machine.process.as_mut().unwrap().reconciler;
                reconciler.servers.lines.clone_from(&self.wanted);
                reconciler.on_reloaded();
            }
            self.wait(2 * TICKS_PER_SECOND)?;
        }
        self.wait(DEADLINE_TICKS / 2)?;
        let has_stepped_back = self.world.accepted_changes.contains("stepping");
        if has_stepped_back || !production.iter().all(|id| self.world.serves(*id)) {
            self.world.log_machines();
            return Err("an ensemble for tests has stopped production".into());
        }
        Ok(())
    }
}

fn simulate(seed: u64, bug: Option<PlantedBug>) -> Checked<World> {
    let is_test = seed.is_multiple_of(5);
    let mut scenario = start_ensemble(seed, bug, if is_test { &[3] } else { &[3, 3, 5] })?;
    scenario.check_writes()?;
    scenario.wait(TICKS_PER_SECOND / 2)?;
    scenario.world.filters_hosts = scenario.world.rng.random_bool(0.7);
    scenario.world.allows_other_ensembles = true;
    if is_test {
        scenario.list_test_machine()?;
    } else if seed.is_multiple_of(7) {
        scenario.drill_beside_production()?;
    } else {
        scenario.lose_site_and_return()?;
    }
    Ok(scenario.world)
}

#[test]
#[ignore = "needs minutes"]
fn one_ensemble_serves_after_a_lost_site_returns() {
    let done = simulate_all(seeds(), simulate);
    assert!(done.contains("outlasting") && done.contains("completing"), "{done:?}");
}

#[test]
#[ignore = "needs minutes"]
fn simulation_finds_planted_bugs() {
    for (bug, violation) in [
        (PlantedBug::IgnoresCompleteRestore, BOTH_SERVE),
        (PlantedBug::OnlyLeaderAsks, BOTH_SERVE),
        (PlantedBug::IgnoresServingSource, DRILL_STOPS_PRODUCTION),
        (PlantedBug::ForgetsServingSource, DRILL_STOPS_PRODUCTION),
    ] {
        let is_found = |seed| simulate(seed, Some(bug)).is_err_and(|error| error == violation);
        assert!((0..100).any(is_found), "{bug:?}");
    }
}
