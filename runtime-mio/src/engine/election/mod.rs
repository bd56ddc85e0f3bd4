//! The election port, and the probes that detect a node in the wrong ensemble.

mod authentication;
pub(crate) mod handler;
pub(crate) mod prober;
