//! `acme`: the CA from which Ingresses get certificates (RFC 8555).

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::error::{ConfigError, require};

const DNS_PROPAGATION_SECONDS: u64 = 30;

/// There is no default server, so that no CA is contacted by accident.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AcmeConfig {
    /// `letsencrypt`, `letsencrypt-staging` or a directory's URL. Setting it accepts the CA's terms of service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The account's contact address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// The CA of the server's own certificate (PEM); without it, the machine's CAs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The time that a DNS-01 record gets to reach the zone's secondary servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns_propagation_seconds: Option<u64>,
}

impl AcmeConfig {
    /// The URL of the CA's directory; `None` if ACME is off.
    pub fn directory_url(&self) -> Option<&str> {
        self.server.as_deref().map(|server| match server {
            "letsencrypt" => "https://acme-v02.api.letsencrypt.org/directory",
            "letsencrypt-staging" => "https://acme-staging-v02.api.letsencrypt.org/directory",
            url => url,
        })
    }

    /// The wait between writing a DNS-01 record and requesting its validation.
    pub fn dns_propagation(&self) -> Duration {
        Duration::from_secs(self.dns_propagation_seconds.unwrap_or(DNS_PROPAGATION_SECONDS))
    }

    /// Whether no option is set.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        let is_plain = |text: &str| {
            !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic() && !matches!(c, '@' | '?' | '#' | ','))
        };
        let Some(url) = self.directory_url() else {
            return require(
                self.is_unset(),
                "acme.server",
                "must be set for the other options of acme to have an effect",
            );
        };
        require(
            url.strip_prefix("https://").is_some_and(is_plain),
            "acme.server",
            "must be letsencrypt, letsencrypt-staging or an https:// URL without credentials or a query",
        )?;
        let is_email = |text: &str| text.split_once('@').is_some_and(|(user, host)| is_plain(user) && is_plain(host));
        require(
            self.email.as_deref().is_none_or(is_email),
            "acme.email",
            "must be one address, such as ops@example.com",
        )?;
        require(self.dns_propagation().as_secs() <= 180, "acme.dnsPropagationSeconds", "must be at most 180")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_cannot_work_are_refused() {
        for (json, is_valid) in [
            ("{}", true),
            (r#"{"server": "letsencrypt", "email": "ops@example.com"}"#, true),
            (r#"{"server": "https://ca.example.com:14000/dir", "dnsPropagationSeconds": 0}"#, true),
            (r#"{"server": "http://ca.example.com/dir"}"#, false),
            (r#"{"server": "letsencrypt", "email": "a@example.com,b@example.com"}"#, false),
            (r#"{"server": "letsencrypt", "dnsPropagationSeconds": 181}"#, false),
            (r#"{"email": "ops@example.com"}"#, false),
        ] {
            let config: AcmeConfig = serde_json::from_str(json).unwrap();
            assert_eq!(config.check().is_ok(), is_valid, "{json}");
        }
    }
}
