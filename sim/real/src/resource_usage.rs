//! Resources that the daemons use during a run, and periods in which no client was served.

use crate::link_conditions::NODE_COUNT;
use std::time::{Duration, Instant};
use std::{fmt, fs};

/// Number of recent faults that the report lists for the longest period without replies.
const RECENT_FAULT_COUNT: usize = 8;
/// Minimum number of fault phases in the second third of a run, and also in the last third. If
/// there are fewer, the memory usage in these two periods is not compared.
const MIN_RSS_SAMPLES_PER_PERIOD: usize = 5;

/// Resources that a daemon uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ProcessUsage {
    /// Number of open file descriptors.
    pub open_fd_count: usize,
    /// Resident memory in KiB.
    pub rss_kib: u64,
}

impl ProcessUsage {
    /// Returns the resources that a process uses, if the system reports them.
    pub(crate) fn of_process(pid: u32) -> Option<Self> {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        let rss_kib = line.split_whitespace().next()?.parse().ok()?;
        Some(Self { open_fd_count: descriptors, rss_kib })
    }
}

/// Resources of all daemons at a moment when all of them serve clients.
#[derive(Clone, Copy, Debug)]
pub struct UsageSample {
    /// Time since the start of the run.
    pub elapsed: Duration,
    /// Resources of each daemon; `None` if the system does not report them.
    pub usage: [Option<ProcessUsage>; NODE_COUNT],
}

/// Period in which no client got a reply.
#[derive(Clone, Debug, Default)]
pub struct Outage {
    /// Length of the period.
    pub duration: Duration,
    /// Delay that was added to each flush on the slowest disk during the period.
    pub flush_delay: Duration,
    /// The last faults that were injected before the end of the period, with their times.
    pub recent_faults: Vec<String>,
}

impl Outage {
    /// Length of the period, minus the delay that a slow disk adds to an election. An election
    /// needs five consecutive flushes.
    fn excess_duration(&self) -> Duration {
        const FLUSHES_PER_ELECTION: u32 = 5;
        self.duration.saturating_sub(self.flush_delay * FLUSHES_PER_ELECTION)
    }
}

/// Conditions under which a quorum can serve clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ServingQuorum {
    /// Hash of the process ids and the link conditions.
    pub(crate) fingerprint: u64,
    /// Delay that is added to each flush on the slowest disk.
    pub(crate) flush_delay: Duration,
}

/// Measurements of a run.
#[derive(Clone, Debug, Default)]
pub struct ResourceUsage {
    /// Resource usage at the start, about once a minute, and at the end.
    pub samples: Vec<UsageSample>,
    /// Mean memory usage of the nodes in KiB, recorded after each fault phase.
    mean_rss_samples: Vec<(Duration, u64)>,
    /// Longest period without replies while no disk was slowed down. During this period, a quorum
    /// was running and connected, and no node or link changed.
    pub longest_outage: Outage,
    /// Longest period without replies while a disk was slowed down. During this period, a quorum
    /// was running and connected, and no node or link changed. Slow disks prolong such periods,
    /// because an election needs several flushes.
    pub longest_slow_disk_outage: Outage,
    /// The current quorum, and the time since which it has been unchanged and has answered nothing.
    stable_quorum: Option<(ServingQuorum, Instant)>,
    response_count: u64,
}

impl ResourceUsage {
    /// Records the memory usage. Also records all resources about once a minute, and whenever
    /// `force` is true.
    pub(crate) fn sample(&mut self, sample: UsageSample, force: bool) {
        let usage = sample.usage.iter().flatten().map(|usage| usage.rss_kib);
        let nodes = sample.usage.iter().flatten().count() as u64;
        self.mean_rss_samples.push((sample.elapsed, usage.sum::<u64>() / nodes.max(1)));
        let minute = |sample: &UsageSample| sample.elapsed.as_secs() / 60;
        if force || self.samples.last().is_none_or(|last| minute(last) < minute(&sample)) {
            self.samples.push(sample);
        }
    }

    /// Updates the longest periods without replies. `quorum` is `None` if no quorum can serve
    /// clients. `answered` is the number of requests answered since the start of the run.
    pub(crate) fn track_outage(
        &mut self,
        quorum: Option<ServingQuorum>,
        answered: u64,
        fault_log: &[String],
    ) {
        let now = Instant::now();
        match (quorum, self.stable_quorum) {
            (Some(state), Some((previous, since)))
                if state == previous && answered == self.response_count =>
            {
                let recent_faults =
                    || fault_log.iter().rev().take(RECENT_FAULT_COUNT).rev().cloned().collect();
                let outage = Outage {
                    duration: now - since,
                    flush_delay: state.flush_delay,
                    recent_faults: Vec::new(),
                };
                let longest = if outage.flush_delay.is_zero() {
                    &mut self.longest_outage
                } else {
                    &mut self.longest_slow_disk_outage
                };
                if outage.excess_duration() > longest.excess_duration() {
                    *longest = Outage { recent_faults: recent_faults(), ..outage };
                }
            }
            (quorum, _) => self.stable_quorum = quorum.map(|state| (state, now)),
        }
        self.response_count = answered;
    }

    /// Returns the mean memory usage of a node in KiB, in the second and in the last third of the
    /// run. The first third is ignored, because a node uses less memory shortly after its start.
    /// Returns `None` if there were too few fault phases.
    fn mean_rss_kib_mid_and_late_run(&self) -> Option<(u64, u64)> {
        let end = self.mean_rss_samples.last()?.0;
        let mean = |third: u32| {
            let from = end * third / 3;
            let to = end * (third + 1) / 3;
            let within = self.mean_rss_samples.iter().filter(|(at, _)| (from..=to).contains(at));
            let values: Vec<u64> = within.map(|(_, rss_kib)| *rss_kib).collect();
            (values.len() >= MIN_RSS_SAMPLES_PER_PERIOD)
                .then(|| values.iter().sum::<u64>() / values.len() as u64)
        };
        Some((mean(1)?, mean(2)?))
    }

    /// True if the total number of open descriptors is not higher than at the start.
    pub(crate) fn has_no_fd_leak(&self, sample: &UsageSample) -> bool {
        let count = |sample: &UsageSample| -> usize {
            sample.usage.iter().map(|usage| usage.map_or(0, |usage| usage.open_fd_count)).sum()
        };
        self.samples.first().is_none_or(|first| count(sample) <= count(first))
    }
}

impl fmt::Display for ResourceUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for sample in &self.samples {
            let node = |usage: &Option<ProcessUsage>| match usage {
                Some(usage) => {
                    format!("{} descriptors {} MiB", usage.open_fd_count, usage.rss_kib >> 10)
                }
                None => "?".to_string(),
            };
            let nodes: Vec<String> = sample.usage.iter().map(node).collect();
            writeln!(f, "at {:>4} s: {}", sample.elapsed.as_secs(), nodes.join(", "))?;
        }
        let descriptors = |sample: Option<&UsageSample>| -> String {
            let usage = sample.map(|sample| sample.usage).unwrap_or_default();
            let usage =
                usage.iter().map(|usage| usage.map_or(0, |usage| usage.open_fd_count).to_string());
            usage.collect::<Vec<_>>().join(", ")
        };
        writeln!(
            f,
            "descriptors: {} at first, {} at last",
            descriptors(self.samples.first()),
            descriptors(self.samples.last())
        )?;
        match self.mean_rss_kib_mid_and_late_run() {
            Some((second, last)) => {
                let percent = last * 100 / second.max(1);
                writeln!(
                    f,
                    "memory: {second} KiB a node in the mean of the second third, {last} of the \
                     last: {percent} % of that"
                )?;
            }
            None => writeln!(f, "memory: the run is too short to compare its thirds")?,
        }
        write!(
            f,
            "the longest gap while a quorum was up and linked: {:.2} s",
            self.longest_outage.duration.as_secs_f64()
        )?;
        self.longest_outage.recent_faults.iter().try_for_each(|line| write!(f, "\n    {line}"))?;
        write!(
            f,
            "\nwhile a disk was slow: {:.2} s, of which {:.2} s beyond five flushes",
            self.longest_slow_disk_outage.duration.as_secs_f64(),
            self.longest_slow_disk_outage.excess_duration().as_secs_f64()
        )?;
        self.longest_slow_disk_outage
            .recent_faults
            .iter()
            .try_for_each(|line| write!(f, "\n    {line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(second: u64, rss_kib: u64) -> UsageSample {
        let usage = [Some(ProcessUsage { open_fd_count: 9, rss_kib }); NODE_COUNT];
        UsageSample { elapsed: Duration::from_secs(second), usage }
    }

    #[test]
    fn rss_growth_is_measured_after_warm_up() {
        let mut resources = ResourceUsage::default();
        // The memory usage is much higher in the first third, and then alternates between two
        // values. Neither may affect the comparison.
        for second in 0..=90 {
            let rss_kib = if second < 30 { 900 } else { 100 + second % 2 * 50 };
            resources.sample(sample(second, rss_kib), false);
        }
        let (previous, after) = resources.mean_rss_kib_mid_and_late_run().unwrap();
        assert!(previous.abs_diff(after) <= 2, "{previous} and {after}");
        for second in 91..=180 {
            resources.sample(sample(second, second), false);
        }
        let (previous, after) = resources.mean_rss_kib_mid_and_late_run().unwrap();
        assert!(after > previous + 30, "it grows: {previous} and {after}");
        assert_eq!(resources.samples.len(), 4, "one a minute");
    }

    #[test]
    fn short_run_skips_memory_growth_check() {
        let mut resources = ResourceUsage::default();
        (0..10).for_each(|second| resources.sample(sample(second, 100), false));
        assert_eq!(resources.mean_rss_kib_mid_and_late_run(), None);
    }

    #[test]
    fn leaked_descriptor_is_detected() {
        let mut resources = ResourceUsage::default();
        resources.sample(sample(0, 100), true);
        let mut later = sample(60, 100);
        assert!(resources.has_no_fd_leak(&later));
        later.usage[1] = Some(ProcessUsage { open_fd_count: 10, rss_kib: 100 });
        assert!(!resources.has_no_fd_leak(&later));
    }

    #[test]
    fn outages_with_slow_disks_are_tracked_separately() {
        let mut resources = ResourceUsage::default();
        let fault_log = ["kill n1".to_string()];
        for (flush_delay, pause) in [(Duration::ZERO, 2), (Duration::from_micros(1), 30)] {
            let quorum = ServingQuorum { fingerprint: 1, flush_delay };
            resources.track_outage(Some(quorum), 0, &fault_log);
            std::thread::sleep(Duration::from_millis(pause));
            resources.track_outage(Some(quorum), 0, &fault_log);
        }
        assert!(resources.longest_outage.duration >= Duration::from_millis(2));
        assert!(resources.longest_slow_disk_outage.duration >= Duration::from_millis(30));
    }
}
