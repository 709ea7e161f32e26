//! `publish` and `addressHook`: how DNS and the operator's program learn which machines are alive.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use barque_model::names;
use serde::{Deserialize, Serialize};

use crate::error::{ConfigError, require};

const TTL_SECONDS: u32 = 30;
const HOOK_TIMEOUT_SECONDS: u64 = 30;

/// Names that follow live machines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PublishConfig {
    /// The API's DNS name. Masters add it to their certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_name: Option<String>,
    /// The DNS server that takes updates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsUpdateConfig>,
}

impl PublishConfig {
    /// Whether no option is set.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.dns.as_ref().map_or(Ok(()), DnsUpdateConfig::check)?;
        let Some(name) = &self.api_name else { return Ok(()) };
        require(
            names::domain_name(name).is_empty() && !name.ends_with('.') && name.parse::<IpAddr>().is_err(),
            "publish.apiName",
            "must be a DNS name in lower case without a final dot, such as api.example.com",
        )?;
        require(
            self.dns.as_ref().is_none_or(|dns| dns.contains(name)),
            "publish.apiName",
            "must be in publish.dns.zone",
        )
    }
}

/// A zone's primary server, for dynamic updates (RFC 2136) signed with TSIG.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct DnsUpdateConfig {
    /// `host:port`, over TCP.
    pub server: String,
    /// The zone's name.
    pub zone: String,
    /// A file with one line, `hmac-sha256:NAME:BASE64`.
    pub key_file: PathBuf,
    /// The TTL of the records.
    pub ttl_seconds: u32,
}

impl Default for DnsUpdateConfig {
    fn default() -> Self {
        Self { server: String::new(), zone: String::new(), key_file: PathBuf::new(), ttl_seconds: TTL_SECONDS }
    }
}

impl DnsUpdateConfig {
    /// Whether a name in lower case is the zone's own or lies below it.
    pub fn contains(&self, name: &str) -> bool {
        let rest = name.trim_end_matches('.').strip_suffix(self.zone.trim_end_matches('.'));
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        let is_name = |name: &str| {
            let name = name.strip_suffix('.').unwrap_or(name);
            name.len() <= names::SUBDOMAIN_MAX && name.split('.').all(|label| names::dns_label(label).is_empty())
        };
        let is_named =
            self.server.rsplit_once(':').is_some_and(|(host, port)| is_name(host) && port.parse::<u16>().is_ok());
        require(
            is_named || self.server.parse::<SocketAddr>().is_ok(),
            "publish.dns.server",
            "must be host:port, such as 192.0.2.53:53 or [2001:db8::53]:53",
        )?;
        require(is_name(&self.zone), "publish.dns.zone", "must be a DNS name in lower case, such as example.com")?;
        require(!self.key_file.as_os_str().is_empty(), "publish.dns.keyFile", "must name a file with a TSIG key")?;
        require((1..=86_400).contains(&self.ttl_seconds), "publish.dns.ttlSeconds", "must be between 1 and 86400")
    }
}

/// The operator's program that moves an address, such as a cloud's floating IP.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AddressHookConfig {
    /// The program and its first arguments; no shell interprets them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The program is killed after this time, and counts as failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u64>,
}

impl AddressHookConfig {
    /// How long the program may run.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.unwrap_or(HOOK_TIMEOUT_SECONDS))
    }

    /// Whether no option is set.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        let (command, timeout) = ("addressHook.command", "addressHook.timeoutSeconds");
        require(!self.command.first().is_some_and(String::is_empty), command, "must begin with a program")?;
        require(!self.command.iter().any(|word| word.contains('\0')), command, "must not contain a NUL character")?;
        let Some(seconds) = self.timeout_seconds else { return Ok(()) };
        require((1..=3_600).contains(&seconds), timeout, "must be between 1 and 3600")?;
        require(!self.command.is_empty(), timeout, "has no effect without addressHook.command")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_refusal_names_the_option() {
        let dns = |option: &str, value: Value| {
            let mut dns = json!({"server": "ns.example.com:53", "zone": "example.com.", "keyFile": "/key"});
            dns[option] = value;
            json!({"apiName": "api.example.com", "dns": dns})
        };
        for (document, refused) in [
            (json!({}), None),
            (json!({"apiName": "api.example.com"}), None),
            (json!({"apiName": "192.0.2.1"}), Some("publish.apiName")),
            (json!({"apiName": "API.example.com"}), Some("publish.apiName")),
            (dns("server", json!("[2001:db8::53]:53")), None),
            (dns("server", json!("2001:db8::53")), Some("publish.dns.server")),
            (dns("server", json!("192.0.2.53")), Some("publish.dns.server")),
            (dns("zone", json!("")), Some("publish.dns.zone")),
            (dns("zone", json!("ample.com")), Some("publish.apiName")),
            (dns("keyFile", json!("")), Some("publish.dns.keyFile")),
            (dns("ttlSeconds", json!(0)), Some("publish.dns.ttlSeconds")),
        ] {
            let config: PublishConfig = serde_json::from_value(document.clone()).unwrap();
            let option = config.check().err().map(|error| match error {
                ConfigError::Option { option, .. } => option,
                other => panic!("{other}"),
            });
            assert_eq!(option, refused, "{document}");
        }
    }

    #[test]
    fn a_hook_that_cannot_run_is_refused() {
        for (json, is_valid) in [
            (r#"{"command": ["/bin/move", ""], "timeoutSeconds": 5}"#, true),
            (r#"{"command": [""]}"#, false),
            (r#"{"command": ["/bin/move", "a\u0000"]}"#, false),
            (r#"{"command": ["/bin/move"], "timeoutSeconds": 0}"#, false),
            (r#"{"timeoutSeconds": 5}"#, false),
        ] {
            let config: AddressHookConfig = serde_json::from_str(json).unwrap();
            assert_eq!(config.check().is_ok(), is_valid, "{json}");
        }
    }
}
