//! Independent streams of random numbers, derived from the seed of a run.

use std::fmt::Debug;
use zabkeeper_core::types::Rng;

/// Purposes of random choices. Each purpose has its own stream of random numbers, derived from the
/// seed. If a fault is removed from a plan, the choices for other purposes therefore stay the same,
/// which makes shrinking possible.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub(crate) enum RngStream {
    /// Options of the run.
    Options = 1,
    /// Planned faults.
    Faults,
    /// Requests from clients.
    Workload,
    /// Delay and loss of each message.
    Network,
    /// Duration of each flush, and the data that survives a crash.
    Disk,
    /// Random seed that each process receives when it starts.
    Boot,
    /// Clock drift and late timers.
    Clock,
    /// The quiet period at the end of a run.
    QuietPeriod,
    /// Options and timing of simulated processes that use the production client.
    Clients,
    /// Options of runs with a large state, and the mean times between some kinds of faults.
    Bandwidth,
    /// Misbehaving clients, and the limits that nodes set for clients.
    Service,
    /// Release that a process runs.
    SoftwareRelease,
    /// Options and requests of ZooKeeper clients.
    ZooKeeper,
    /// Options of runs with users, and the requests of these users.
    Security,
    /// Times and keys of undeletes.
    Undelete,
    /// Limits of a run with a user's machine.
    Machine,
}

/// Returns the random generator for one purpose.
pub(crate) fn stream_rng(seed: u64, stream: RngStream) -> Rng {
    Rng::new(seed).split(stream as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_of_one_seed_differ() {
        let first = stream_rng(1, RngStream::Network).next_u64();
        assert_ne!(first, stream_rng(1, RngStream::Disk).next_u64());
        assert_ne!(first, stream_rng(2, RngStream::Network).next_u64());
        assert_eq!(first, stream_rng(1, RngStream::Network).next_u64());
    }
}
