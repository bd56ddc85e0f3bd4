//! Keeps programs compiling that were written for releases 0.1.0 and 0.2.0. New code uses nothing
//! of this module, and its types never change.
#![allow(missing_docs, reason = "the documentation shows only the successors of these items")]

pub(crate) mod aliases;
mod app;
mod methods;
mod requests;
mod responses;
#[cfg(test)]
mod tests;
mod tree;
