//! Identifies the release and the commit of this build.

/// The release, such as `0.3.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The hash of the commit, or `unknown`. It is known in release builds from a git checkout, and if
/// the variable `ZABKEEPER_COMMIT` was set during the build.
pub const COMMIT: &str = env!("ZABKEEPER_BUILT_COMMIT");

/// The release, followed by the commit if that is known.
pub const LONG_VERSION: &str = env!("ZABKEEPER_LONG_VERSION");
