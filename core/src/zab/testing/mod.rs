//! Support for unit tests, mutation tests and exhaustive search.

#[cfg(feature = "mutants")]
mod mutant;
#[cfg(feature = "explore")]
pub(super) mod rebase;
#[cfg(test)]
pub(super) mod test_context;
