//! Reads the CPU time and the memory of processes from `/proc`.

use rustix::param::clock_ticks_per_second;
use rustix::time::{ClockId, clock_gettime};
use std::fs;
use std::time::Duration;

/// CPU time that a process has used, in user and kernel mode.
pub fn process_cpu_time(pid: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let ticks = parse_cpu_ticks(&stat)?;
    Some(Duration::from_micros(ticks.saturating_mul(1_000_000) / clock_ticks_per_second().max(1)))
}

/// CPU time that this process has used.
pub fn own_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The resident memory (RSS) of a process in bytes. Also its proportional set size (PSS), if the
/// kernel reports it.
pub(crate) fn memory_usage(pid: u32) -> Option<(u64, Option<u64>)> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok();
    Some((
        parse_kb_field(&status, "VmRSS:")?,
        rollup.and_then(|text| parse_kb_field(&text, "Pss:")),
    ))
}

/// The clock ticks that a process has used in user and kernel mode, from fields 14 and 15 of its
/// `stat` file. The search starts after the process name, because the name may contain spaces and
/// parentheses.
fn parse_cpu_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let kernel: u64 = fields.next()?.parse().ok()?;
    Some(user + kernel)
}

/// Finds a line such as `VmRSS: 1234 kB`, and returns its value in bytes.
fn parse_kb_field(text: &str, field: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let number: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(number * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_are_parsed_despite_parentheses_in_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 25 17 0 0 20 0 1 0 100 0 0";
        assert_eq!(parse_cpu_ticks(stat), Some(42));
        assert_eq!(parse_cpu_ticks("7 (a"), None);
    }

    #[test]
    fn own_cpu_time_and_memory_are_reported() {
        let pid = std::process::id();
        assert!(process_cpu_time(pid).is_some());
        assert!(own_cpu_time() > Duration::ZERO);
        let (resident, proportional) = memory_usage(pid).unwrap();
        assert!(resident > 1 << 20);
        assert!(proportional.is_none_or(|pss| pss <= resident + (1 << 20)));
        assert_eq!(parse_kb_field("Pss:    12 kB\n", "Pss:"), Some(12 << 10));
    }
}
