//! Nodes that replicate a user's machine, together with the program `zabkeeper`.

mod applications;
mod calls;
mod checkpoints;
mod example;
mod lending;
mod loading;
mod members;
mod memory;
mod stock;
mod support;
mod versions;
