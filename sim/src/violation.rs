//! Violations of invariants.

use std::fmt::{self, Debug};

/// Violation of an invariant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// Name and number of the invariant.
    pub invariant: &'static str,
    /// Description of the violation.
    pub detail: String,
}

impl Violation {
    /// Creates a violation of `invariant`.
    pub fn new(invariant: &'static str, detail: impl Into<String>) -> Self {
        Self { invariant, detail: detail.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

/// Result of a check: `Err` if an invariant is violated.
pub type CheckResult = Result<(), Violation>;

/// Fails with a [`Violation`] unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $invariant:expr, $($detail:tt)*) => {
        if !$condition {
            return Err($crate::violation::Violation::new($invariant, format!($($detail)*)));
        }
    };
}
pub(crate) use ensure;

/// Returns a [`Violation`] from the current function.
macro_rules! fail {
    ($invariant:expr, $($detail:tt)*) => {
        return Err($crate::violation::Violation::new($invariant, format!($($detail)*)))
    };
}
pub(crate) use fail;
