//! Lets porcupine-rs decide whether a history of operations on znodes is linearizable.

mod history;
mod model;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use porcupine_rs::{CheckResult, Operation};

use crate::history::History;
use crate::model::ZnodeModel;

const DEFAULT_SECONDS_PER_KEY: u64 = 60;
const BAD_INPUT_EXIT_CODE: u8 = 2;

/// The keys that did not pass.
#[derive(Debug, Default, PartialEq, Eq)]
struct Verdict {
    violated: Vec<u64>,
    undecided: Vec<u64>,
}

impl Verdict {
    fn exit_code(&self) -> u8 {
        if !self.violated.is_empty() {
            1
        } else if !self.undecided.is_empty() {
            3
        } else {
            0
        }
    }
}

fn judge(history: &History, timeout: Duration) -> Verdict {
    let mut verdict = Verdict::default();
    for (&key, operations) in history {
        match porcupine_rs::check_operations_timeout(operations, timeout) {
            CheckResult::Ok => {}
            CheckResult::Illegal => verdict.violated.push(key),
            CheckResult::Unknown => verdict.undecided.push(key),
        }
    }
    verdict
}

/// The line of the operation that ends first among those that the longest legal order lacks.
fn first_unexplained_line(
    operations: &[Operation<ZnodeModel>],
    timeout: Duration,
) -> Option<usize> {
    // This function of porcupine-rs reports a timeout as `Illegal`, so `judge` must not use it.
    let (_, info) = porcupine_rs::check_operations_info_timeout(operations, timeout);
    let longest = info.partial_linearizations.iter().flatten().max_by_key(|order| order.len());
    let explained: BTreeSet<usize> = longest.into_iter().flatten().copied().collect();
    let unexplained = (0..operations.len()).filter(|index| !explained.contains(index));
    let first = unexplained.min_by_key(|&index| operations[index].return_time)?;
    operations[first].metadata
}

fn run(arguments: &[String]) -> Result<Verdict, String> {
    let usage = "usage: zabkeeper-history-checker HISTORY [SECONDS_PER_KEY]";
    let (path, seconds) = match arguments {
        [path] => (path, DEFAULT_SECONDS_PER_KEY),
        [path, seconds] => (path, seconds.parse().map_err(|_| usage)?),
        _ => return Err(usage.to_owned()),
    };
    let timeout = Duration::from_secs(seconds);
    let text = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    let history =
        history::parse(&text).map_err(|line| format!("{path}:{}: malformed line", line.number))?;
    if history.is_empty() {
        return Err(format!("{path} has no operations"));
    }

    let verdict = judge(&history, timeout);
    if let Some(key) = verdict.violated.first() {
        println!("not linearizable: the keys {:?}", verdict.violated);
        if let Some(number) = first_unexplained_line(&history[key], timeout) {
            let line = text.lines().nth(number - 1).unwrap_or_default();
            println!("the search for key {key} gets no further than line {number}: {line}");
        }
    }
    if !verdict.undecided.is_empty() {
        println!("undecided after {seconds} s each: the keys {:?}", verdict.undecided);
    }
    println!(
        "{} keys, {} not linearizable, {} undecided",
        history.len(),
        verdict.violated.len(),
        verdict.undecided.len()
    );
    Ok(verdict)
}

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match run(&arguments) {
        Ok(verdict) => ExitCode::from(verdict.exit_code()),
        Err(message) => {
            eprintln!("{message}");
            ExitCode::from(BAD_INPUT_EXIT_CODE)
        }
    }
}
