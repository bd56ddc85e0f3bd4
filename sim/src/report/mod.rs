//! Human-readable output of a run: a trace, a timeline and a diagram.

pub mod describe;
pub mod timeline;
pub mod trace;
pub mod view;
