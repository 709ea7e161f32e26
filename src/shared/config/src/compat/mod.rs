//! Released types and functions, as adapters to the sealed configurations.

#[cfg(feature = "machine")]
pub(crate) mod agent;
pub(crate) mod extensions;
pub(crate) mod overlay;

use std::collections::BTreeMap;

use self::extensions::Extensions;
use crate::server::ServerConfig;

/// As [`digests_extended`], without later options.
pub fn digests(config: &ServerConfig) -> BTreeMap<String, String> {
    digests_extended(config, &Extensions::default())
}

/// See [`MasterConfig::digests`](crate::MasterConfig::digests).
pub fn digests_extended(config: &ServerConfig, extensions: &Extensions) -> BTreeMap<String, String> {
    extensions.with(config.clone()).digests()
}

/// Whether two configurations of a master agree in all that the cluster can hold.
pub fn same_sections(a: &ServerConfig, b: &ServerConfig) -> bool {
    let [a, b] = [a, b].map(|config| Extensions::default().with(config.clone()));
    a.has_same_settings(&b)
}

/// As [`in_force_extended`], without later options.
#[must_use]
pub fn in_force(config: &ServerConfig) -> BTreeMap<String, String> {
    in_force_extended(config, &Extensions::default())
}

/// See [`flags`](crate::overrides::flags).
#[must_use]
pub fn in_force_extended(config: &ServerConfig, extensions: &Extensions) -> BTreeMap<String, String> {
    crate::overrides::flags(&extensions.with(config.clone()))
}

#[cfg(test)]
mod tests;
