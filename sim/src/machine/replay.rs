//! Applies the commands of a failed run again without an ensemble, to find a few that fail alike.
//! This is much faster than another run.

use super::checker::{
    CONDITION_CHECK, Checker, Condition, DETERMINISM_CHECK, Simulated, apply_caught,
};
use super::text::{show, show_millis};
use crate::violation::Violation;
use zabkeeper_core::types::EntryMeta;
use zabkeeper_machine::Machine;

/// These limits end the search within a few seconds, even if every command is needed.
const MAX_TRIES: usize = 400;
const MAX_REPLAYED_COMMANDS: usize = 100_000;
/// A failure that depends on the order of a hash map appears only in some attempts.
const ATTEMPTS_TO_REPRODUCE: usize = 8;
const MAX_SHOWN_COMMANDS: usize = 10;

pub(super) type Commands<M> = Vec<(EntryMeta, <M as Machine>::Command)>;

struct Failure {
    violation: Violation,
    condition: Option<usize>,
    /// The number of commands up to and including the one that fails.
    command_count: usize,
}

impl Failure {
    fn is_like(&self, other: &Self) -> bool {
        self.violation.invariant == other.violation.invariant && self.condition == other.condition
    }
}

/// Returns the violation with as few commands as the search finds, and lists the last of them.
/// `violation` remains if the commands fail only on an ensemble.
pub(super) fn explain<M: Simulated>(
    conditions: &[Condition<M>],
    mut commands: Commands<M>,
    violation: Violation,
) -> Violation {
    let total = commands.len();
    let failure = (0..ATTEMPTS_TO_REPRODUCE)
        .find_map(|_| check_last(conditions, &commands, violation.invariant))
        .or_else(|| check_each(conditions, &commands));
    let (mut violation, heading) = match failure {
        Some(failure) => {
            let violation = shrink(conditions, &mut commands, failure);
            (violation, format!("{} command(s) of the run's {total} suffice", commands.len()))
        }
        None => (violation, format!("{total} command(s) were committed")),
    };
    // Another call of a machine that is not deterministic would show yet other responses.
    let shows_responses = violation.invariant != DETERMINISM_CHECK;
    violation.detail += &format!("\n{heading}{}", list::<M>(&commands, shows_responses));
    violation
}

/// Applies all commands, but checks only the last one. `check` is the one that is expected to fail.
fn check_last<M: Simulated>(
    conditions: &[Condition<M>],
    commands: &[(EntryMeta, M::Command)],
    check: &str,
) -> Option<Failure> {
    let ((meta, last), earlier) = commands.split_last()?;
    let mut state = M::default();
    for (command_count, (meta, command)) in (1..).zip(earlier) {
        if let Err(violation) = apply_caught(&mut state, *meta, command) {
            return Some(Failure { violation, condition: None, command_count });
        }
    }
    let mut checker = Checker::new(conditions, state, M::default());
    let result = checker.restore_copy().and_then(|_| {
        if check == CONDITION_CHECK {
            checker.apply(*meta, last).map(drop)
        } else {
            apply_and_restore(&mut checker, *meta, last)
        }
    });
    let condition = checker.failed_condition();
    Some(Failure { violation: result.err()?, condition, command_count: commands.len() })
}

/// A run does not take a snapshot of a large state after every command. So a node may have met a
/// mistake that an earlier command shows more clearly.
fn check_each<M: Simulated>(
    conditions: &[Condition<M>],
    commands: &[(EntryMeta, M::Command)],
) -> Option<Failure> {
    let mut checker = Checker::new(conditions, M::default(), M::default());
    for (command_count, (meta, command)) in (1..).zip(commands) {
        if let Err(violation) = apply_and_restore(&mut checker, *meta, command) {
            let condition = checker.failed_condition();
            return Some(Failure { violation, condition, command_count });
        }
    }
    None
}

fn apply_and_restore<M: Simulated>(
    checker: &mut Checker<M>,
    meta: EntryMeta,
    command: &M::Command,
) -> Result<(), Violation> {
    checker.apply(meta, command)?;
    checker.restore_copy().map(drop)
}

/// Deletes commands in ever smaller pieces, as long as the rest fails alike.
fn shrink<M: Simulated>(
    conditions: &[Condition<M>],
    commands: &mut Commands<M>,
    mut failure: Failure,
) -> Violation {
    commands.truncate(failure.command_count);
    let mut tries = 0;
    let mut replayed = 0;
    let mut piece = commands.len().div_ceil(2);
    while piece > 0 {
        let length_before = commands.len();
        let mut start = 0;
        while start < commands.len() {
            if tries == MAX_TRIES || replayed > MAX_REPLAYED_COMMANDS {
                return failure.violation;
            }
            let end = commands.len().min(start + piece);
            let rest = [&commands[..start], &commands[end..]].concat();
            tries += 1;
            replayed += rest.len();
            match check_last(conditions, &rest, failure.violation.invariant) {
                Some(found) if found.is_like(&failure) => {
                    *commands = rest;
                    commands.truncate(found.command_count);
                    failure = found;
                }
                _ => start = end,
            }
        }
        // The deletion of one command can make another one unnecessary.
        if piece > 1 || commands.len() == length_before {
            piece /= 2;
        }
    }
    failure.violation
}

fn list<M: Simulated>(commands: &[(EntryMeta, M::Command)], shows_responses: bool) -> String {
    let first_shown = commands.len().saturating_sub(MAX_SHOWN_COMMANDS);
    let mut text = if first_shown > 0 { ", ending with:" } else { ":" }.to_owned();
    let mut state = M::default();
    let mut previous_millis = None;
    for (index, (meta, command)) in commands.iter().enumerate() {
        let response = apply_caught(&mut state, *meta, command);
        let millis = meta.time.as_millis();
        let elapsed = millis.saturating_sub(previous_millis.replace(millis).unwrap_or(millis));
        if index < first_shown {
            continue;
        }
        let elapsed = show_millis(elapsed);
        text += &format!("\n  {} at {millis} (+{elapsed}): {}", meta.revision, show(command));
        if let Ok(response) = response
            && shows_responses
        {
            text += &format!(" -> {}", show(&response));
        }
    }
    text
}
