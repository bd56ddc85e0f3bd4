//! Nodes that replicate a user's machine, together with the program `zabkeeper`.

mod applications;
mod calls;
mod checkpoints;
mod example;
mod members;
#[allow(dead_code, reason = "only the tests of the example run here, not its `main`")]
#[path = "../../../../examples/queue/src/main.rs"]
mod queue;
mod stock;
mod support;
