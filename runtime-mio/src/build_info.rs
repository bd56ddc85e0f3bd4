//! Identifies the release and the commit of this build.

/// The release, such as `0.3.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The hash of the commit, or `unknown`. It is known in release builds from a git checkout, and if
/// the variable `ZABKEEPER_COMMIT` was set during the build.
pub const COMMIT: &str = env!("ZABKEEPER_BUILT_COMMIT");

/// The release, followed by the commit if that is known.
pub const LONG_VERSION: &str = env!("ZABKEEPER_LONG_VERSION");

/// The oldest release with which this one runs in one ensemble.
pub(crate) const PREVIOUS_RELEASE: &str = "0.11.0";

/// Describes the problem, with its remedy, if a node's `release` is too old for this build's ensemble.
/// A node that names no release proves nothing.
pub fn describe_outdated_release(release: &str) -> Option<String> {
    let major_and_minor = |version: &str| {
        let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
        Some((numbers.next()??, numbers.next()??))
    };
    (major_and_minor(release)? < major_and_minor(PREVIOUS_RELEASE)?).then(|| {
        format!(
            "its release {release} is too old for an ensemble with {VERSION}: upgrade all nodes to \
             {PREVIOUS_RELEASE} first, or stop all nodes, install {VERSION}, and start them"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_the_previous_one_are_outdated() {
        for release in ["0.3.0", "0.9.0", "0.10.7"] {
            assert!(describe_outdated_release(release).is_some(), "{release}");
        }
        for release in [PREVIOUS_RELEASE, VERSION, "0.100.0", "1.0.0-rc.1", "", "unknown"] {
            assert_eq!(describe_outdated_release(release), None, "{release}");
        }
    }
}
