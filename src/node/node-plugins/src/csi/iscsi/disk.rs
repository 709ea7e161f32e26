//! An `iscsi` volume's fields, checked for use in commands and in the paths of open-iscsi's records. No I/O.

use std::fmt;
use std::net::Ipv6Addr;

use barque_api::iscsi::{ATTACHER, handle};
use barque_api::k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, ISCSIPersistentVolumeSource, ISCSIVolumeSource, PersistentVolumeSpec, Pod,
    SecretReference,
};
use serde::{Deserialize, Serialize};

use crate::csi::Strings;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::fields::{given, read_only_and_shared, secret_of};
use crate::csi::builtin::filesystem::FILE_SYSTEMS;
use crate::csi::volume::digest;

const DEFAULT_PORT: u16 = 3260;
/// RFC 7143, section 4.2.7.1.
const MAX_NAME_BYTES: usize = 223;
/// open-iscsi truncates longer values.
const MAX_SECRET_BYTES: usize = 255;

/// Part of the mount state on disk. Pods share a mount only if all of it is equal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Disk {
    /// `targetPortal`, then `portals`.
    pub portals: Vec<String>,
    pub iqn: String,
    pub lun: i32,
    pub interface: String,
    pub initiator_name: Option<String>,
    pub fs_type: String,
    /// No Pod may write.
    pub read_only: bool,
    /// Other nodes may write at the same time.
    pub shared: bool,
    pub chap_discovery: bool,
    pub chap_session: bool,
    /// The CHAP Secret's namespace and name.
    pub secret: Option<(String, String)>,
}

impl Disk {
    pub fn inline(pod: &Pod, source: &ISCSIVolumeSource) -> Self {
        let source = source.clone();
        let source = ISCSIPersistentVolumeSource {
            chap_auth_discovery: source.chap_auth_discovery,
            chap_auth_session: source.chap_auth_session,
            fs_type: source.fs_type,
            initiator_name: source.initiator_name,
            iqn: source.iqn,
            iscsi_interface: source.iscsi_interface,
            lun: source.lun,
            portals: source.portals,
            read_only: source.read_only,
            secret_ref: source.secret_ref.map(|secret| SecretReference { name: Some(secret.name), namespace: None }),
            target_portal: source.target_portal,
        };
        Self::new(pod, source)
    }

    /// `None` for other types of volume.
    pub fn persistent(pod: &Pod, spec: &PersistentVolumeSpec) -> Option<Self> {
        let mut disk = Self::new(pod, spec.iscsi.clone()?);
        (disk.read_only, disk.shared) = read_only_and_shared(spec, disk.read_only);
        Some(disk)
    }

    fn new(pod: &Pod, source: ISCSIPersistentVolumeSource) -> Self {
        let (chap_discovery, chap_session) =
            (source.chap_auth_discovery == Some(true), source.chap_auth_session == Some(true));
        let secret = source.secret_ref.filter(|_| chap_discovery || chap_session).map(|secret| secret_of(pod, secret));
        let mut portals = vec![source.target_portal];
        portals.extend(source.portals.unwrap_or_default());
        Self {
            portals,
            iqn: source.iqn,
            lun: source.lun,
            interface: given(source.iscsi_interface).unwrap_or_else(|| "default".to_owned()),
            initiator_name: given(source.initiator_name),
            fs_type: given(source.fs_type).unwrap_or_else(|| "ext4".to_owned()),
            read_only: source.read_only == Some(true),
            shared: false,
            chap_discovery,
            chap_session,
            secret,
        }
    }

    /// The driver and handle by which the manager and the attach/detach controller know it.
    pub fn as_csi(&self) -> CSIPersistentVolumeSource {
        CSIPersistentVolumeSource {
            driver: ATTACHER.to_owned(),
            volume_handle: handle(&self.iqn, self.lun.into()),
            ..CSIPersistentVolumeSource::default()
        }
    }

    /// The name of its open-iscsi interface, and of its files on the node.
    pub fn name(&self) -> String {
        format!("barque-{}", &digest(&[&handle(&self.iqn, self.lun.into())])[..32])
    }

    /// Checks every field, and returns the distinct portals.
    pub fn check(&self) -> Result<Vec<Portal>, Failure> {
        let invalid = |field, value: &str, expected| Failure::Field { field, value: value.to_owned(), expected };
        let names = [
            ("iqn", Some(&self.iqn)),
            ("iscsiInterface", Some(&self.interface)),
            ("initiatorName", self.initiator_name.as_ref()),
        ];
        for (field, name) in names {
            if let Some(name) = name.filter(|name| !is_name(name)) {
                return Err(invalid(field, name.as_str(), "at most 223 letters, digits and .-:_+=@"));
            }
        }
        if !FILE_SYSTEMS.contains(&self.fs_type.as_str()) {
            return Err(invalid("fsType", self.fs_type.as_str(), "ext2, ext3, ext4, xfs or btrfs"));
        }
        let mut portals = Vec::new();
        for (index, text) in self.portals.iter().enumerate() {
            let field = if index == 0 { "targetPortal" } else { "portals" };
            let Some(portal) = Portal::parse(text) else {
                return Err(invalid(field, text.as_str(), "HOST, HOST:PORT or [IPV6]:PORT"));
            };
            if !portals.contains(&portal) {
                portals.push(portal);
            }
        }
        Ok(portals)
    }
}

fn is_name(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(char::is_alphanumeric)
        && name.chars().all(|c| c.is_alphanumeric() || ".-:_+=@".contains(c))
}

#[derive(Debug, PartialEq)]
pub struct Portal {
    host: String,
    port: u16,
}

impl Portal {
    fn parse(text: &str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') => (host, port.parse::<u16>().ok().filter(|port| *port > 0)?),
            _ => (text, DEFAULT_PORT),
        };
        let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().ok()?.to_string(),
            None => crate::csi::api::is_name(host).then(|| host.to_owned())?,
        };
        Some(Self { host, port })
    }

    /// As in the paths of open-iscsi's records.
    pub fn file_name(&self) -> String {
        format!("{},{}", self.host, self.port)
    }
}

impl fmt::Display for Portal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(formatter, "[{host}]:{port}") } else { write!(formatter, "{host}:{port}") }
    }
}

/// The lines of an open-iscsi record that turn CHAP on. The Secret's keys are the settings' names, which
/// begin with `node.session` or `discovery.sendtargets`.
pub fn chap_settings(prefix: &str, secret: &Strings) -> Result<String, Failure> {
    let key = |field: &str| format!("{prefix}.auth.{field}");
    let value = |field: &str| secret.get(&key(field)).filter(|value| !value.is_empty());
    let mut fields = vec!["username", "password"];
    if value("username_in").or(value("password_in")).is_some() {
        fields.extend(["username_in", "password_in"]);
    }
    let mut lines = format!("{} = CHAP\n", key("authmethod"));
    for field in fields {
        let problem = match value(field) {
            None => "is missing or empty",
            Some(text) if text.len() > MAX_SECRET_BYTES => "is longer than 255 bytes",
            Some(text) if text.contains(char::is_control) || text.starts_with(' ') || text.ends_with(' ') => {
                "has a newline or another control character, or a space at either end"
            }
            Some(text) => {
                lines.push_str(&format!("{} = {text}\n", key(field)));
                continue;
            }
        };
        return Err(Failure::Secret { key: key(field), problem });
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_portal_is_a_host_with_an_optional_port() {
        let parsed = |text: &str| Portal::parse(text).map(|portal| portal.to_string());
        assert_eq!(parsed("nas.example").as_deref(), Some("nas.example:3260"));
        assert_eq!(parsed("192.0.2.1:860").as_deref(), Some("192.0.2.1:860"));
        assert_eq!(parsed("[2001:db8::1]").as_deref(), Some("[2001:db8::1]:3260"));
        assert_eq!(Portal::parse("[::1]:1").unwrap().file_name(), "::1,1");
        for text in ["", "-p", "a:", "a:0", "a:65536", "a:3260,1", "a/b", "a b", "2001:db8::1", "[a]"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }

    #[test]
    fn a_bad_secret_is_reported_by_its_key_alone() {
        let settings = |entries: &[(&str, &str)]| {
            let secret: Strings =
                entries.iter().map(|(key, value)| (format!("p.auth.{key}"), (*value).to_owned())).collect();
            chap_settings("p", &secret).map_err(|failure| failure.to_string())
        };
        let (user, password) = (("username", "u"), ("password", "a b#"));
        assert_eq!(
            settings(&[user, password]).unwrap(),
            "p.auth.authmethod = CHAP\np.auth.username = u\np.auth.password = a b#\n"
        );
        assert!(settings(&[user]).unwrap_err().contains("p.auth.password of"));
        assert!(settings(&[user, password, ("username_in", "t")]).unwrap_err().contains("password_in"));
        let refused = settings(&[user, ("password", "hidden\nnode.startup = automatic")]).unwrap_err();
        assert!(refused.contains("newline") && !refused.contains("hidden"), "{refused}");
    }
}
