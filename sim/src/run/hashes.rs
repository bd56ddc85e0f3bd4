//! Recorded trace hashes of some seeds. The same seed must give the same run on every machine, in
//! debug and release builds. After a change that affects runs, the hashes must be recorded again.

use super::run;
use super::sweep::{SweepOptions, sweep};
use crate::plan::Plan;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Mutex;

/// Computes the trace hashes of the seeds from 1 to `seeds` on `jobs` threads.
pub fn compute(seeds: u64, jobs: usize) -> BTreeMap<u64, u64> {
    let hashes = Mutex::new(BTreeMap::new());
    let run_seed = |seed| {
        let report = run(&Plan::generate(seed), false);
        let mut hashes = hashes.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        hashes.insert(seed, report.trace_hash);
        report
    };
    sweep(
        &SweepOptions { first_seed: 1, seed_count: seeds, jobs, max_failures: 0 },
        run_seed,
        |_| {},
    );
    hashes.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Formats the hashes as text, with one line `SEED HASH` for each seed.
pub fn to_text(hashes: &BTreeMap<u64, u64>) -> String {
    hashes.iter().fold(String::new(), |mut text, (seed, hash)| {
        let _ = writeln!(text, "{seed} {hash:016x}");
        text
    })
}

/// Parses text in the format that `to_text` produces. The error names the first invalid line.
pub fn from_text(text: &str) -> Result<BTreeMap<u64, u64>, String> {
    let parse = |line: &str| {
        let (seed, hash) = line.split_once(' ')?;
        Some((seed.parse().ok()?, u64::from_str_radix(hash, 16).ok()?))
    };
    text.lines().map(|line| parse(line).ok_or_else(|| format!("not `SEED HASH`: {line}"))).collect()
}

/// Runs the seeds listed in `text` again. Returns their number, or an error that lists the seeds
/// whose hashes differ.
pub fn verify(text: &str, jobs: usize) -> Result<usize, String> {
    let expected = from_text(text)?;
    let last = expected.keys().next_back().copied().unwrap_or_default();
    if last == 0 || expected.len() as u64 != last {
        return Err("the file must list all seeds from 1 on".to_string());
    }
    let actual = compute(last, jobs);
    let differing = expected.iter().filter(|(seed, hash)| actual.get(seed) != Some(hash));
    let differing: Vec<String> = differing.map(|(seed, _)| seed.to_string()).collect();
    if differing.is_empty() {
        Ok(expected.len())
    } else {
        Err(format!("other runs than those written down: seeds {}", differing.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_parsed_as_written_and_other_text_is_refused() {
        let hashes = BTreeMap::from([(1, 7), (2, u64::MAX)]);
        assert_eq!(from_text(&to_text(&hashes)), Ok(hashes));
        assert!(from_text("1 zz").is_err());
        assert!(verify("2 00", 1).is_err());
    }

    #[test]
    #[ignore = "needs time"]
    fn changed_hash_is_detected() {
        let mut hashes = compute(2, 1);
        assert_eq!(verify(&to_text(&hashes), 1), Ok(2));
        hashes.insert(2, 0);
        assert_eq!(
            verify(&to_text(&hashes), 1),
            Err("other runs than those written down: seeds 2".to_string())
        );
    }
}
