//! State of the simulated machines, disks and network, and the events that change it.

pub mod bandwidth;
pub mod codec;
pub mod disk;
pub mod event;
pub mod host;
pub(crate) mod machine;
pub(crate) mod machine_clock;
pub mod net;
pub mod queue;
pub mod quiet_period;
pub mod size;
pub(crate) mod vote_keys;
