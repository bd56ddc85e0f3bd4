//! Matches on the `#[non_exhaustive]` enums of the core's API.

use std::panic;

/// The wildcard arm of such a match. A run that reaches it fails, so the simulator cannot ignore a
/// new kind of request unnoticed.
#[track_caller]
pub(crate) fn unknown_variant() -> ! {
    panic!("the simulator lacks a variant of the core's API")
}
