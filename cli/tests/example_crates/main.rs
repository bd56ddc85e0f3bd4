//! The crates in `examples/`, with their own tests.

mod booking;
#[path = "../cli_support/mod.rs"]
mod cli_support;
#[allow(dead_code, reason = "only the tests of the example run here, not its `main`")]
#[path = "../../../examples/queue/src/main.rs"]
mod queue;
#[path = "../support/mod.rs"]
mod support;
