//! Support for mutation tests and exhaustive search.

#[cfg(feature = "mutants")]
mod mutant;
#[cfg(feature = "explore")]
pub(super) mod rebase;
