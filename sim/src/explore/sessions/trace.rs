//! Describes the steps of a trace.

use super::step::Step;
use super::world::World;
use crate::explore::search::SearchState;
use crate::panics::catch_as_violation;
use zabkeeper_core::mutants::Mutant;

/// Describes each step in one line of text. `world` is the state before the first step. The last
/// step may violate an invariant.
pub(super) fn describe_steps(world: World, steps: &[Step], mutant: &Option<Mutant>) -> Vec<String> {
    let mut world = world;
    let mut lines = Vec::new();
    for step in steps {
        lines.push(world.describe_step(*step));
        match catch_as_violation(|| world.successor(*step, mutant)) {
            Ok(next) => world = next,
            Err(_) => break,
        }
    }
    lines
}

impl World {
    fn describe_step(&self, step: Step) -> String {
        let next = self.log.len() + 1;
        let leader = node_name(self.leader);
        match step {
            Step::Commit => format!("entry {} is committed", self.committed_count + 1),
            Step::Apply(node) => {
                format!(
                    "{} applies entry {}",
                    node_name(node),
                    self.replica(node).applied_count + 1
                )
            }
            Step::Request { attachment, sequence, first_unacked } => {
                let (sender, _) = self.history.attachments()[usize::from(attachment)];
                let acked_note = match first_unacked {
                    1 => String::new(),
                    first_unacked => {
                        format!(", whose client has the answers before {first_unacked},")
                    }
                };
                let since = sender.since.get();
                format!(
                    "{leader} logs entry {next}: command {sequence}{acked_note} as attached by {since}"
                )
            }
            Step::Attach(after) => {
                let (seen, _) = self.history.attachments()[usize::from(after)];
                let since = seen.since.get();
                format!("{leader} logs entry {next}: ATTACH, if nobody did since {since}")
            }
            Step::SessionTimeout => {
                let seen = self.replica(self.leader).applied_count;
                format!(
                    "{leader} hears nothing for long, and logs entry {next}: END of the session as \
                     it is after {seen}"
                )
            }
            Step::ChangeLeader { node, kept_entries } => {
                let kept_entries = self.committed_count + usize::from(kept_entries);
                format!("{} LEADS with the entries up to {kept_entries}", node_name(node))
            }
            Step::LoadSnapshot { from, to } if from == to => {
                format!("{} STARTS AGAIN from its state store", node_name(to))
            }
            Step::LoadSnapshot { from, to } => {
                let upto = self.replica(from).applied_count;
                format!("{} takes a SNAPSHOT of {}, up to {upto}", node_name(to), node_name(from))
            }
        }
    }
}

fn node_name(node: u8) -> String {
    format!("n{}", node + 1)
}
