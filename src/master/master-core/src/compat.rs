//! Released functions that take [`Extensions`], as adapters.

use barque_config::{ConfigError, Extensions};
use barque_input::Problem;
use barque_notify::Receivers;

use crate::ceph::Ceph;
use crate::policy_files::{check_ceph, check_receivers, read_receivers};

impl Ceph {
    /// See [`Ceph::open`].
    pub fn read(extensions: &Extensions) -> Result<Option<Self>, ConfigError> {
        Self::open(extensions.ceph.as_ref())
    }
}

/// See [`read_receivers`].
pub fn receivers(extensions: &Extensions) -> Result<Receivers, ConfigError> {
    read_receivers(&extensions.notifications)
}

/// Checks the files that these options name.
pub fn check_extensions(extensions: &Extensions, dry_run: bool) -> Result<(), Problem> {
    check_ceph(extensions.ceph.as_ref(), dry_run)?;
    check_receivers(&extensions.notifications, dry_run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_fails_all_but_a_dry_run() {
        let options = serde_json::json!({
            "volumes.ceph": {"monitors": "a", "pool": "p", "keyFile": "missing"},
            "notifications": {"receiversFile": "missing"},
        });
        let extensions: Extensions = serde_json::from_value(options).unwrap();
        assert!(Ceph::read(&extensions).is_err() && receivers(&extensions).is_err());
        assert_eq!([true, false].map(|dry_run| check_extensions(&extensions, dry_run).is_ok()), [true, false]);
    }
}
