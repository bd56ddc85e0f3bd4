//! The commands that show what loads an ensemble: `top` for requests, and `du` for memory.

pub(crate) mod du;
mod numbers;
mod ranking;
mod subtrees;
pub(crate) mod top;
