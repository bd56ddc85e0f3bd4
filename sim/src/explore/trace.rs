//! Describes the steps of a trace.

use super::step::Step;
use super::transition::TransitionCache;
use super::world::World;
use crate::panics::catch_as_violation;
use crate::report::describe;
use zabkeeper_core::types::ConnId;

/// Describes each step in one line of text. `world` is the state before the first step. The last
/// step may violate an invariant.
pub(super) fn describe_steps(world: World, steps: &[Step], cache: &TransitionCache) -> Vec<String> {
    let mut world = world;
    let mut lines = Vec::new();
    for step in steps {
        let mut line = world.describe_step(*step);
        let result = catch_as_violation(|| {
            world.apply_step(*step, cache)?;
            while let Some(step) = world.eager_step(cache) {
                line = format!("{line}; {}", world.describe_step(step));
                world.apply_step(step, cache)?;
            }
            Ok(())
        });
        lines.push(line);
        if result.is_err() {
            break;
        }
        world.refresh_fingerprints();
    }
    lines
}

impl World {
    fn describe_step(&self, step: Step) -> String {
        let id = |node: u8| self.machines[usize::from(node)].id;
        match step {
            Step::Tick(index) => format!("{} a timer fires", id(index)),
            Step::Flush { node: index, writes } => {
                let records = self.describe_records(index, 0, usize::from(writes));
                format!("{} has on disk: {records}", id(index))
            }
            Step::Deliver { conn, direction } => {
                let Some(link) = self.links.get(&ConnId::new(conn.into())) else {
                    return String::new();
                };
                let msg = link.channels[usize::from(direction)].queue.front();
                let msg = msg.map_or(String::new(), |msg| describe::message(msg));
                let [from, to] =
                    [direction, 1 - direction].map(|end| id(link.ends[usize::from(end)]));
                format!("{to} <- {from} {msg}")
            }
            Step::NotifyClosed { conn, direction } => {
                let Some(link) = self.links.get(&ConnId::new(conn.into())) else {
                    return String::new();
                };
                let [from, to] =
                    [direction, 1 - direction].map(|end| id(link.ends[usize::from(end)]));
                let lost = match link.channels[usize::from(direction)].queue.len() {
                    0 => String::new(),
                    1 => ", a message is lost".to_string(),
                    lost => format!(", {lost} messages are lost"),
                };
                format!("{to} <- {from} the connection has ended{lost}")
            }
            Step::DeliverVote { from, to } | Step::LoseVote { from, to } => {
                let vote = self.votes_in_flight.get(&(from, to)).and_then(|queue| queue.front());
                let vote = vote.map_or(String::new(), describe::vote);
                let lost = if matches!(step, Step::LoseVote { .. }) { "LOST: " } else { "" };
                format!("{} <- {} {lost}{vote}", id(to), id(from))
            }
            Step::Connect { from, to } => format!("{} connects to {}", id(from), id(to)),
            Step::Start(index) => format!("{} starts", id(index)),
            Step::Propose(index) => {
                let number = self.history.write_outcomes.len();
                format!("{} is asked for write {number}", id(index))
            }
            Step::Crash { node: index, flushed } => {
                let flushed = usize::from(flushed);
                let total = self.machines[usize::from(index)].pending_writes.len();
                let describe = |prefix, from, to| match self.describe_records(index, from, to) {
                    records if records.is_empty() => records,
                    records => format!(" {prefix} {records}"),
                };
                format!(
                    "{} CRASHES{}{}",
                    id(index),
                    describe("with", 0, flushed),
                    describe("without", flushed, total)
                )
            }
            Step::BreakConnection(conn) => {
                let link = self.links.get(&ConnId::new(conn.into()));
                let ends = link.map_or([0, 0], |link| link.ends).map(id);
                format!("the connection of {} and {} BREAKS", ends[0], ends[1])
            }
            Step::ExpireTimeouts(index) => format!("{} has waited too long", id(index)),
            Step::AdvanceChange(index) => {
                format!("{} continues the change of the members", id(index))
            }
            Step::RequestChange(index) => {
                format!("{} is asked for another change of the members", id(index))
            }
        }
    }

    fn describe_records(&self, index: u8, from: usize, to: usize) -> String {
        let pending = &self.machines[usize::from(index)].pending_writes;
        let records = pending.iter().take(to).skip(from).map(describe::record);
        records.collect::<Vec<_>>().join(", ")
    }
}
