//! `wireguard`: encryption of the Pod network.

use barque_model::pod_network::WireGuard;
use serde::{Deserialize, Serialize};

use crate::error::ConfigError;
use crate::pod_backend::invalid;
use crate::pod_networks::PodNetworksConfig;

const PORT: &str = "wireguard.port";
const KEY_ROTATION: &str = "wireguard.keyRotationSeconds";
/// A new key must reach all nodes within a third of a period.
const MIN_ROTATION_SECONDS: u64 = 20;

/// An option that is not set has the default of [`WireGuard`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct WireGuardConfig {
    /// Whether Pod traffic between nodes is encrypted. If it is not set, nodes keep what they were last told.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// The first of two consecutive UDP ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// How often a node replaces one of its two keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_rotation_seconds: Option<u64>,
}

impl WireGuardConfig {
    /// The settings that agents receive; `None` unless `enabled` is set.
    pub fn for_nodes(&self) -> Option<WireGuard> {
        let defaults = WireGuard::default();
        Some(WireGuard {
            enabled: self.enabled?,
            port: self.port.unwrap_or(defaults.port),
            key_rotation_seconds: self.key_rotation_seconds.unwrap_or(defaults.key_rotation_seconds),
        })
    }

    /// Whether encryption is switched on.
    pub fn is_enabled(&self) -> bool {
        self.enabled == Some(true)
    }

    /// Whether no option is set.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Checks what the types do not.
    pub fn check(&self, network: &PodNetworksConfig) -> Result<(), ConfigError> {
        let Some(WireGuard { enabled, port, key_rotation_seconds }) = self.for_nodes() else {
            let option = if self.port.is_some() { PORT } else { KEY_ROTATION };
            return if self.is_unset() {
                Ok(())
            } else {
                Err(invalid(option, "has no effect without wireguard.enabled"))
            };
        };
        if !(1..u16::MAX).contains(&port) {
            return Err(invalid(PORT, "must be between 1 and 65534: the next port is used too"));
        }
        if key_rotation_seconds < MIN_ROTATION_SECONDS {
            return Err(invalid(KEY_ROTATION, format!("must be at least {MIN_ROTATION_SECONDS}")));
        }
        if enabled && !network.has_backend() {
            return Err(invalid("wireguard.enabled", "needs a Pod network, but podNetworks.backend is none"));
        }
        if enabled && [port, port + 1].contains(&network.vxlan_port) {
            let problem = format!("UDP {port} and {} are needed, but one is podNetworks.vxlanPort", port + 1);
            return Err(invalid(PORT, problem));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(options: &str) -> WireGuardConfig {
        serde_yaml::from_str(&format!("{{{options}}}")).unwrap()
    }

    #[test]
    fn only_an_explicit_choice_reaches_the_nodes() {
        assert_eq!(config("").for_nodes(), None);
        assert_eq!(config("enabled: false").for_nodes(), Some(WireGuard::default()));
        let chosen = WireGuard { enabled: true, port: 51_820, ..WireGuard::default() };
        assert_eq!(config("enabled: true, port: 51820").for_nodes(), Some(chosen));
    }

    #[test]
    fn bad_settings_name_their_cause() {
        for (options, cause) in [
            ("port: 51820", "has no effect"),
            ("keyRotationSeconds: 3600", "has no effect"),
            ("enabled: true, port: 0", "between 1 and 65534"),
            ("enabled: true, port: 65535", "between 1 and 65534"),
            ("enabled: true, port: 8471", "vxlanPort"),
            ("enabled: true, port: 8472", "vxlanPort"),
            ("enabled: true, keyRotationSeconds: 19", "at least 20"),
        ] {
            let error = config(options).check(&PodNetworksConfig::vxlan()).unwrap_err().to_string();
            assert!(error.contains(cause), "{options}: {error}");
        }
        config("enabled: true").check(&PodNetworksConfig::vxlan()).unwrap();
        config("enabled: true").check(&PodNetworksConfig::default()).unwrap_err();
        config("enabled: false").check(&PodNetworksConfig::default()).unwrap();
    }
}
