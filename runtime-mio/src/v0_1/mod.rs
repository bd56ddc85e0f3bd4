//! Keeps programs compiling that were written for releases 0.1.0 and 0.2.0. New code uses nothing
//! of this module.

pub(crate) mod aliases;
mod functions;
mod methods;
#[cfg(test)]
mod path_tests;
mod server_methods;
