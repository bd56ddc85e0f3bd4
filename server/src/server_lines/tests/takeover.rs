//! Simulates takeovers. Nodes crash between any two writes, reports are outdated, a volume may
//! vanish, and ZooKeeper starts again wherever it can.

use super::lines;
use super::machine::Disk;
use super::simulation::print_excuses;
use super::world::{Checked, PlantedBug, World};
use rand::RngExt;

const SEEDS: u64 = 600;
const FAULTY_STEPS: i64 = 400;

/// Starts ZooKeeper on some machines. A majority elects a leader, whose history is then committed,
/// and which proposes a write to some of them.
fn run_zookeeper(world: &mut World, count: u32, epoch: i64, acked: &mut Vec<i64>) -> Checked {
    let starts = |id: &u32| !world.machines[id].disk.has_fence && world.rng.random_bool(0.7);
    let running: Vec<_> = (1..=count).filter(starts).collect();
    running.iter().for_each(|id| world.stop(*id));
    if running.len() as u32 <= count / 2 {
        return Ok(());
    } else if world.members.is_some() {
        return Err("both systems serve".into());
    }
    let files = running.iter().filter_map(|id| world.machines[id].disk.zookeeper.clone());
    (_, *acked) =
        files.max_by_key(|(epoch, log)| (*epoch, log.last().copied())).unwrap_or((0, vec![1]));
    let (zxid, mut acks) = ((epoch << 32) + 1, 0);
    for id in running {
        let is_logged = world.rng.random_bool(0.3);
        let (_, log) = world.machine(id).disk.zookeeper.insert((epoch, acked.clone()));
        log.extend(is_logged.then_some(zxid));
        acks += u32::from(is_logged);
    }
    acked.extend((acks > count / 2).then_some(zxid));
    Ok(())
}

/// Returns false if the takeover waits for a lost volume.
fn simulate(seed: u64, bug: Option<PlantedBug>) -> Checked<bool> {
    let (mut world, mut acked, mut has_lost_volume) = (World::new(seed, bug), Vec::new(), false);
    let count = [1, 2, 3, 3, 3, 5][world.rng.random_range(0..6)];
    (1..=count).for_each(|id| world.machine(id).file = lines(1..=count));
    world.crash_odds = 0.1;
    for step in 1..world.rng.random_range(0..FAULTY_STEPS) {
        let id = world.rng.random_range(1..=count);
        match world.rng.random_range(0..if step as u64 <= seed % 8 { 3 } else { 100 }) {
            0..3 => run_zookeeper(&mut world, count, step, &mut acked)?,
            3..6 => world.stop(id),
            6..16 if count > 1 && !has_lost_volume && world.machines[&id].disk.data.is_some() => {
                (has_lost_volume, world.machine(id).disk) = (true, Disk::empty(world.next_id()));
                world.stop(id);
            }
            _ => world.step(id)?,
        }
    }
    world.crash_odds = 0.0;
    (1..=count).try_for_each(|id| world.restart(id))?;
    let is_member = |disk: &Disk| disk.data.is_some() && disk.has_fence;
    for id in (1..=count).cycle().take(50 * count as usize) {
        // The ensemble has members once a conversion has finished.
        if world.members.is_some() && !world.converted_log.starts_with(&acked) {
            return Err("a lost write".into());
        }
        if (1..=count).all(|id| is_member(&world.machines[&id].disk)) {
            return Ok(true);
        }
        world.step(id)?;
    }
    if has_lost_volume { Ok(false) } else { Err("the takeover is stuck".into()) }
}

#[test]
#[ignore = "needs time"]
fn crashes_at_any_step_cause_neither_two_ensembles_nor_a_lost_write() {
    let seeds = std::env::var("TAKEOVER_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    let first = std::env::var("FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let seeds = first..first + seeds;
    let is_complete =
        |seed| simulate(seed, None).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    let waiting_count = seeds.clone().filter(|seed| !is_complete(*seed)).count();
    print_excuses(&seeds, &format!("{{LostVolume: {waiting_count}}}"));
}

#[test]
#[ignore = "needs minutes"]
fn simulation_finds_planted_bugs() {
    for (bug, violation) in [
        (PlantedBug::CommitAlone, "both systems serve"),
        (PlantedBug::ForgetPromise, "two ensembles"),
        (PlantedBug::PromiseWithoutFence, "both systems serve"),
        (PlantedBug::IgnoreZxid, "a lost write"),
    ] {
        let is_found = |seed| simulate(seed, Some(bug)) == Err(violation.into());
        assert!((0..10 * SEEDS).any(is_found), "{bug:?}");
    }
}
