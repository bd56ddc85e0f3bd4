//! The election port, and the probes that detect a node in the wrong ensemble.

pub(crate) mod handler;
pub(crate) mod prober;
