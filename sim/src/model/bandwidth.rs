//! Model of limited bandwidth and large states. Links and disks transfer a limited number of bytes
//! per second, and processes need time to handle their inputs.
//!
//! A state of 100 MB is modelled at a reduced scale. Each simulated byte represents many real
//! bytes, and the core's limits are divided by the same factor. The core therefore behaves as with
//! the real sizes.

use super::disk::queue::DiskFile;
use super::size;
use crate::plan::bandwidth::transfer_micros;
use crate::plan::options::SimOptions;
use std::collections::BTreeMap;
use std::fmt::Debug;
use zabkeeper_core::types::NodeId;

/// Temporary slowdown of a disk or a link.
#[derive(Clone, Copy, Debug)]
struct Slowdown {
    ends_at: u64,
    extra_latency_micros: u64,
    bytes_per_second: u64,
}

/// Speed of a disk.
#[derive(Clone, Debug, Default)]
pub struct DiskSpeed {
    limits_start_at: u64,
    journal_bytes_per_second: u64,
    store_bytes_per_second: u64,
    slowdown: Option<Slowdown>,
    journal_busy_until: u64,
}

impl DiskSpeed {
    /// Returns the disk speed that the options specify.
    pub fn new(options: &SimOptions) -> Self {
        let Some(bandwidth) = &options.wide else { return Self::default() };
        let journal_rate = bandwidth.journal_rate;
        let store_rate = bandwidth.store_rate;
        Self {
            limits_start_at: bandwidth.from,
            journal_bytes_per_second: journal_rate,
            store_bytes_per_second: store_rate,
            slowdown: None,
            journal_busy_until: 0,
        }
    }

    /// Slows down the disk until a given time: each flush takes `latency` microseconds longer, and
    /// writes at most `rate` bytes per second.
    pub fn slow_down(&mut self, until: u64, latency: u64, rate: u64) {
        self.slowdown = Some(Slowdown {
            ends_at: until,
            extra_latency_micros: latency,
            bytes_per_second: rate,
        });
    }

    /// Ends the slowdown of the disk.
    pub fn end_slowdown(&mut self) {
        self.slowdown = None;
    }

    /// Duration of a read of the journal in microseconds. A slowdown affects only flushes.
    pub fn read_micros(&mut self, bytes: u64, now: u64) -> u64 {
        if now < self.limits_start_at {
            0
        } else {
            self.occupy_journal(transfer_micros(bytes, self.journal_bytes_per_second), now)
        }
    }

    /// Reads and writes of the journal share one queue. Returns the time until this work is done.
    fn occupy_journal(&mut self, micros: u64, now: u64) -> u64 {
        self.journal_busy_until = self.journal_busy_until.max(now) + micros;
        self.journal_busy_until - now
    }

    /// Time in microseconds that limited bandwidth and slowdowns add to a flush.
    pub fn flush_micros(&mut self, file: DiskFile, bytes: u64, now: u64) -> u64 {
        let rate = match file {
            DiskFile::Journal => self.journal_bytes_per_second,
            DiskFile::Store => self.store_bytes_per_second,
        };
        let normal = if now < self.limits_start_at { 0 } else { transfer_micros(bytes, rate) };
        let normal = match file {
            DiskFile::Journal => self.occupy_journal(normal, now),
            DiskFile::Store => normal,
        };
        match self.slowdown.filter(|slowdown| now < slowdown.ends_at) {
            Some(slowdown) => {
                slowdown.extra_latency_micros
                    + normal.max(transfer_micros(bytes, slowdown.bytes_per_second))
            }
            None => normal,
        }
    }
}

/// Bandwidth of the links.
#[derive(Debug)]
pub struct LinkSpeeds {
    byte_scale: u64,
    limits_start_at: u64,
    bytes_per_second: u64,
    slowdowns: BTreeMap<(NodeId, NodeId), Slowdown>,
}

impl LinkSpeeds {
    /// Returns the link bandwidths that the options specify.
    pub fn new(options: &SimOptions) -> Self {
        let bandwidth = options.wide.as_ref();
        Self {
            byte_scale: options.scale(),
            limits_start_at: bandwidth.map_or(0, |bandwidth| bandwidth.from),
            bytes_per_second: bandwidth.map_or(0, |bandwidth| bandwidth.link_rate),
            slowdowns: BTreeMap::new(),
        }
    }

    /// Limits the bandwidth from one node to another to `rate` bytes per second until a given time.
    pub fn slow_down(&mut self, from: NodeId, to: NodeId, until: u64, rate: u64) {
        self.slowdowns.insert(
            (from, to),
            Slowdown { ends_at: until, extra_latency_micros: 0, bytes_per_second: rate },
        );
    }

    /// Ends all slowdowns. Messages already in transit keep their arrival times.
    pub fn end_slowdown(&mut self) {
        self.slowdowns.clear();
    }

    /// Number of real bytes that a simulated byte represents.
    pub fn byte_scale(&self) -> u64 {
        self.byte_scale
    }

    /// True if the bandwidth from one node to another is limited at the time `now`.
    pub fn is_slow(&self, from: NodeId, to: NodeId, now: u64) -> bool {
        let slowdown =
            self.slowdowns.get(&(from, to)).is_some_and(|slowdown| now < slowdown.ends_at);
        slowdown || self.bytes_per_second > 0 && now >= self.limits_start_at
    }

    /// Duration of a message's transfer in microseconds, if it starts at the time `now`.
    pub fn send_micros(&self, from: NodeId, to: NodeId, bytes: u64, now: u64) -> u64 {
        let normal_rate = if now < self.limits_start_at { 0 } else { self.bytes_per_second };
        let slowdown = self.slowdowns.get(&(from, to)).filter(|slowdown| now < slowdown.ends_at);
        let rate = match (normal_rate, slowdown.map_or(0, |slowdown| slowdown.bytes_per_second)) {
            (0, rate) | (rate, 0) => rate,
            (normal_rate, slowdown) => normal_rate.min(slowdown),
        };
        transfer_micros(size::unscaled_bytes(bytes, 1, self.byte_scale), rate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_link_delays_messages_by_their_size() {
        let mut links = LinkSpeeds::new(&SimOptions::fault_free(2));
        let a = NodeId::new(1);
        let b = NodeId::new(2);
        assert_eq!(links.send_micros(a, b, 1_000, 5), 0, "no limit");
        links.slow_down(a, b, 1_000_000, 1_000);
        assert_eq!(links.send_micros(a, b, 500, 10), 500_000);
        assert_eq!(links.send_micros(b, a, 500, 20), 0, "the other direction is free");
        assert_eq!(links.send_micros(a, b, 500, 1_000_000), 0, "it was for a while");
    }

    #[test]
    fn a_slow_disk_delays_writes_by_their_size() {
        let mut speed = DiskSpeed::new(&SimOptions::fault_free(1));
        assert_eq!(speed.flush_micros(DiskFile::Store, 1_000_000, 0), 0);
        speed.slow_down(10, 5_000, 1_000_000);
        assert_eq!(speed.flush_micros(DiskFile::Store, 1_000, 0), 6_000);
        assert_eq!(speed.flush_micros(DiskFile::Store, 1_000, 10), 0);
    }
}
