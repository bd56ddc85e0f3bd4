//! Timeline of a run as text, with a column for each node and a line for each change.
//!
//! ```text
//! time        n1                  n2                  n3
//! +0.112034s  looking r1          .                   .
//! +0.158220s  .                   .                   leads e3 from 2.17
//! ```
//!
//! Lines that describe a node:
//!
//! - `looking rN`: it looks for a leader in round N.
//! - `elected nX`: it considers node X elected.
//! - `proposes eN`: as a new leader, it proposes epoch N.
//! - `promises eN nX`: it promises epoch N to node X.
//! - `leads eN from T`: it becomes the established leader of epoch N, whose initial history ends at
//!   log position T.
//! - `follows nX in eN`: it follows node X and serves clients.
//! - `gives up: WHY` and `leaves: WHY`: it stops leading, or leaves its leader.
//! - `cut to T` and `snapshot T`: its log is truncated after T, or replaced by a snapshot up to T.
//! - `CRASH`, `start`, `paused` and `HALT`: events of its process.
//!
//! Injected faults have their own lines, which begin with `==`.

use super::describe::format_time;
use super::trace::{TraceEvent, TraceEventKind};
use std::fmt::Write;
use zabkeeper_core::zab::Note;

const COLUMN_WIDTH: usize = 22;

/// Creates the timeline of a run from the events in its trace.
pub fn render_timeline(events: &[TraceEvent], nodes: u32) -> String {
    let mut text = format!("{:<13}", "time");
    for node in 1..=nodes {
        let _ = write!(text, "{:<COLUMN_WIDTH$}", format!("n{node}"));
    }
    text.push('\n');
    for event in events {
        let time = format_time(event.at);
        match (&event.kind, event.node) {
            (TraceEventKind::World(description), 0) if is_fault(description) => {
                let _ = writeln!(text, "{time:<13}== {description}");
            }
            (TraceEventKind::World(description), node) if node > 0 => {
                if let Some(label) = process_event_label(description) {
                    push_row(&mut text, &time, node, nodes, &label);
                }
            }
            (TraceEventKind::Note(note), node) => {
                if let Some(label) = note_label(note) {
                    push_row(&mut text, &time, node, nodes, &label);
                }
            }
            _ => {}
        }
    }
    text
}

fn push_row(text: &mut String, time: &str, node: u32, nodes: u32, description: &str) {
    let _ = write!(text, "{time:<13}");
    for column in 1..=nodes {
        let cell = if column == node { description } else { "." };
        let _ = write!(text, "{cell:<COLUMN_WIDTH$}");
    }
    let end = text.trim_end().len();
    text.truncate(end);
    text.push('\n');
}

fn is_fault(description: &str) -> bool {
    !description.starts_with("client")
}

fn process_event_label(description: &str) -> Option<String> {
    let label = match description {
        "crashes" => "CRASH",
        "starts" => "start",
        "is paused" => "paused",
        "goes on" => "goes on",
        "its disk is wiped" => "WIPED",
        "it gets its disk of another ensemble" => "FOREIGN DISK",
        "an old copy of its disk is put back" => "OLD DISK",
        "a flush fails" => "FLUSH FAILS",
        text if text.starts_with("halts") => "HALT",
        text if text.contains(" springs ") => "ambushed",
        _ => return None,
    };
    Some(label.to_string())
}

/// Returns the text that the timeline shows for a transition, or `None` if the timeline omits it.
fn note_label(note: &Note) -> Option<String> {
    Some(match note {
        Note::Looking { round, .. } => format!("looking {round}"),
        Note::Elected { leader, .. } => format!("elected {leader}"),
        Note::Joins { leader, epoch } => format!("joins {leader} in {epoch}"),
        Note::EpochProposed(epoch) => format!("proposes {epoch}"),
        Note::EpochAccepted { epoch, leader, .. } => format!("promises {epoch} {leader}"),
        Note::Established { epoch, last } => format!("leads {epoch} from {last}"),
        Note::Serving { epoch, leader } => format!("follows {leader} in {epoch}"),
        Note::SteppedDown { why, .. } => format!("gives up: {why:?}"),
        Note::LeftLeader { why, .. } => format!("leaves: {why:?}"),
        Note::Truncated { to, .. } => format!("cut to {to}"),
        Note::Installed(txid) => format!("snapshot {txid}"),
        Note::MembershipCommitted(_) => "formed".to_string(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;
    use crate::run::run;
    use zabkeeper_core::types::{Epoch, Txid};
    use zabkeeper_core::zab::LeaveReason;

    #[test]
    fn timeline_has_one_line_per_leader() {
        let plan = Plan::generate(5);
        let report = run(&plan, true);
        let text = render_timeline(&report.trace, plan.options.nodes);
        let leader_lines = text.matches("leads e").count();
        assert_eq!(leader_lines, report.leader_count, "{text}");
        assert!(report.leader_count > 0);
    }

    #[test]
    fn notes_are_abbreviated() {
        let epoch = Epoch::new(3);
        let stepped_down = |why| note_label(&Note::SteppedDown { epoch: Some(epoch), why });
        assert_eq!(stepped_down(LeaveReason::Silence).as_deref(), Some("gives up: Silence"));
        assert_eq!(
            stepped_down(LeaveReason::HigherEpoch(epoch)).as_deref(),
            Some("gives up: HigherEpoch(e3)")
        );
        assert_eq!(note_label(&Note::EpochProposed(epoch)).as_deref(), Some("proposes e3"));
        assert_eq!(note_label(&Note::Pruned(Txid::ZERO)), None);
    }
}
