//! `volumes`: the storage behind the StorageClasses `nfs` and `ceph`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ceph::CephConfig;

/// Version 3 mounts paths of up to 1,024 bytes (RFC 1813, `MNTPATHLEN`), and a volume adds up to 256.
const MAX_PATH_BYTES: usize = 768;
const MAX_HOST_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// The StorageClasses that the leader keeps beside `node-local`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct VolumesConfig {
    /// The export of the class `nfs`, as `SERVER:/PATH`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nfs: Option<NfsExport>,
    /// The Ceph behind the class `ceph`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ceph: Option<CephConfig>,
}

impl VolumesConfig {
    /// Whether no option is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A directory on an NFS server, written `SERVER:/PATH` with an IPv6 address in brackets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NfsExport {
    server: String,
    path: String,
}

/// Why a text is no [`NfsExport`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidNfsExport {
    /// It has no server or no absolute path.
    #[error("{0:?} is not SERVER:/PATH, such as files.example.com:/srv/barque or [fd00::1]:/srv/barque")]
    Form(String),
    /// The server is malformed.
    #[error("NFS server {0:?} is not a host name or a unicast IP address")]
    Server(String),
    /// The path is malformed.
    #[error("NFS path {path:?} {problem}")]
    Path {
        /// The path.
        path: String,
        /// The rule that it breaks.
        problem: &'static str,
    },
}

impl NfsExport {
    /// Checks both parts. An IPv6 address may be in brackets, and the path may end in a slash.
    pub fn new(server: &str, path: &str) -> Result<Self, InvalidNfsExport> {
        let server = canonical_server(server).ok_or_else(|| InvalidNfsExport::Server(server.to_owned()))?;
        let trimmed = path.strip_suffix('/').unwrap_or(path);
        let problem = if !path.starts_with('/') {
            "must be absolute"
        } else if trimmed.split('/').skip(1).any(|part| matches!(part, "" | "." | "..")) {
            "must not contain `//`, `.` or `..`"
        } else if path.contains(char::is_control) || trimmed.ends_with(char::is_whitespace) {
            "must not contain control characters or end in a space"
        } else if path.len() > MAX_PATH_BYTES {
            "must be at most 768 bytes long"
        } else {
            return Ok(Self { server, path: if trimmed.is_empty() { "/" } else { trimmed }.to_owned() });
        };
        Err(InvalidNfsExport::Path { path: path.to_owned(), problem })
    }

    /// A host name, or an IP address without brackets.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// An absolute path, which ends in a slash only if it is `/`.
    pub fn path(&self) -> &str {
        &self.path
    }
}

fn canonical_server(text: &str) -> Option<String> {
    let address = match text.strip_prefix('[') {
        Some(rest) => Some(IpAddr::V6(rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?)),
        None => text.parse::<IpAddr>().ok(),
    };
    match address {
        Some(address) => (!address.is_unspecified() && !address.is_multicast()).then(|| address.to_string()),
        None => is_host_name(text).then(|| text.to_owned()),
    }
}

fn is_host_name(text: &str) -> bool {
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // A mistyped address, which a resolver might read as another one.
    let is_numeric = name.rsplit('.').next().is_some_and(|last| last.chars().all(|c| c.is_ascii_digit()));
    name.len() <= MAX_HOST_NAME_BYTES && name.split('.').all(is_label) && !is_numeric
}

impl FromStr for NfsExport {
    type Err = InvalidNfsExport;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once(":/").filter(|(server, _)| server.starts_with('[') || !server.contains(':'));
        let (server, path) = parts.ok_or_else(|| InvalidNfsExport::Form(text.to_owned()))?;
        Self::new(server, &format!("/{path}"))
    }
}

impl fmt::Display for NfsExport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, path } = self;
        if server.contains(':') { write!(f, "[{server}]:{path}") } else { write!(f, "{server}:{path}") }
    }
}

impl TryFrom<String> for NfsExport {
    type Error = InvalidNfsExport;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<NfsExport> for String {
    fn from(export: NfsExport) -> Self {
        export.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_are_read_and_written_back() {
        for (text, server, path) in [
            ("files.example.com:/srv/barque/", "files.example.com", "/srv/barque"),
            ("192.0.2.9:/", "192.0.2.9", "/"),
            ("[FD00:0::1]:/a b,c:/d", "fd00::1", "/a b,c:/d"),
        ] {
            let export: NfsExport = text.parse().unwrap();
            assert_eq!((export.server(), export.path()), (server, path));
            assert_eq!(NfsExport::new(server, path).as_ref(), Ok(&export));
            let config = VolumesConfig { nfs: Some(export), ceph: None };
            let written = serde_yaml::to_string(&config).unwrap();
            assert_eq!(serde_yaml::from_str::<VolumesConfig>(&written).unwrap(), config);
        }
    }

    #[test]
    fn malformed_exports_are_refused() {
        let refusal = |text: &str| text.parse::<NfsExport>().unwrap_err();
        for text in ["", "files", "/srv", "files:srv", "fd00::1:/srv", "files:2049:/srv"] {
            assert!(matches!(refusal(text), InvalidNfsExport::Form(_)), "{text}");
        }
        for server in ["", "a,sec=none", "a b", "-a", "a..b", "192.0.2", "0.0.0.0", "[::]", "[files]", "[fe80::1%2]"] {
            assert_eq!(refusal(&format!("{server}:/srv")), InvalidNfsExport::Server(server.to_owned()));
        }
        let long = "/a".repeat(MAX_PATH_BYTES);
        for path in ["//", "//host/srv", "/srv/..", "/./srv", "/a\nb", "/srv ", long.as_str()] {
            assert!(matches!(refusal(&format!("files:{path}")), InvalidNfsExport::Path { .. }), "{path}");
        }
        assert!(NfsExport::new("files", "srv").is_err());
    }
}
