//! `ingress`: the Traefik add-on.

use serde::{Deserialize, Serialize};

use crate::error::ConfigError;

/// The pinned version. `tests/tools/traefik-image.sh` builds the newest of its series that conda-forge has.
pub const TRAEFIK_IMAGE: &str = "docker.io/library/traefik:v3.7.20";

/// How Traefik is run.
#[derive(Debug, Clone, Default)]
pub struct TraefikOptions {
    /// Its image, whose entry point takes Traefik's flags.
    pub image: String,
    /// Whether it serves the Gateway API too.
    pub gateway_api: bool,
    /// Further flags. Each replaces a built-in flag of the same name.
    pub extra_args: Vec<String>,
}

/// The desired state of the add-on.
#[derive(Debug, Clone)]
pub enum IngressAddon {
    /// Traefik runs, once the cluster has a node.
    Installed(TraefikOptions),
    /// Its objects are deleted.
    Removed,
}

/// The ingress controller that the leader installs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct IngressConfig {
    /// `true` installs it and `false` removes it. If unset, its objects are left alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Traefik's image, instead of the one that this version pins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Whether it serves the Gateway API too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gateway_api: bool,
    /// Further flags of Traefik. Each replaces a built-in flag of the same name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra_args: Vec<String>,
}

impl IngressConfig {
    /// Whether no option is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The image to run.
    pub fn image(&self) -> &str {
        self.image.as_deref().unwrap_or(TRAEFIK_IMAGE)
    }

    /// Whether the add-on is installed.
    pub fn is_enabled(&self) -> bool {
        self.enabled == Some(true)
    }

    /// The leader's task. A master on which `enabled` is unset has none, so that it
    /// does not remove what another one installed.
    pub fn addon(&self) -> Option<IngressAddon> {
        if !self.is_enabled() {
            return self.enabled.map(|_| IngressAddon::Removed);
        }
        Some(IngressAddon::Installed(TraefikOptions {
            image: self.image().to_owned(),
            gateway_api: self.gateway_api,
            extra_args: self.extra_args.clone(),
        }))
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        let image = self.image();
        let allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@[]".contains(c);
        if image.is_empty() || image.contains("://") || !image.chars().all(allowed) {
            let problem = format!("{image:?} is not an image name such as {TRAEFIK_IMAGE}");
            return Err(ConfigError::Option { option: "ingress.image", problem });
        }
        if let Some(argument) = self.extra_args.iter().find(|argument| !argument.starts_with("--")) {
            let problem = format!("{argument:?} is not of the form --name=value");
            return Err(ConfigError::Option { option: "ingress.extraArgs", problem });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(yaml: &str) -> IngressConfig {
        serde_yaml::from_str(yaml).unwrap()
    }

    #[test]
    fn only_true_installs_and_only_an_explicit_false_removes() {
        assert!(parse("{}").addon().is_none());
        assert!(matches!(parse("enabled: true").addon(), Some(IngressAddon::Installed(_))));
        assert!(matches!(parse("enabled: false").addon(), Some(IngressAddon::Removed)));
    }

    #[test]
    fn malformed_values_are_refused() {
        parse("{image: 'registry:5000/traefik@sha256:00', extraArgs: [--accesslog]}").check().unwrap();
        for yaml in ["image: ''", "image: a b", "image: https://a/b", "extraArgs: [--log.level, DEBUG]"] {
            assert!(parse(yaml).check().is_err(), "{yaml}");
        }
    }
}
