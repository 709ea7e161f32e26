//! Which versions of Barque may be members of one cluster with this one.

use semver::Version;

/// The oldest one.
pub const OLDEST_MEMBER: Version = Version::new(0, 6, 0);

/// Whether a master or agent that reports this version is older than [`OLDEST_MEMBER`]. Every release reports a
/// semantic version, so any other text is not that of an old one.
#[must_use]
pub fn is_too_old(version: &str) -> bool {
    Version::parse(version).is_ok_and(|version| version < OLDEST_MEMBER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        let versions = ["0.1.0", "0.5.9", "0.6.0", "0.10.0", "1.0.0", env!("CARGO_PKG_VERSION")];
        assert_eq!(versions.map(is_too_old), [true, true, false, false, false, false]);
    }
}
