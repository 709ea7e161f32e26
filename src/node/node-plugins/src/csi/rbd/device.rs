//! This agent's mappings of one image in the kernel. Only mapping needs a key and the monitors.

use std::fs;
use std::path::{Path, PathBuf};

use barque_ceph::{Image, TIMEOUT};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::disk::Disk;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::mounter::Mounter;
use crate::csi::builtin::system::blocking;

const NO_CONFIGURATION: &str = "--conf=/dev/null";
/// Tags are between this and its double, which is below the kernel's limit.
const MIN_TAG_SECONDS: u32 = 1_000_000;

pub struct Mapping {
    pub device: PathBuf,
    /// Of its client, as `IP:0/NONCE`.
    pub address: String,
}

/// From `rbd device list`.
#[derive(Deserialize)]
struct Listed {
    id: String,
    pool: String,
    name: String,
    device: PathBuf,
}

pub struct Devices {
    pub disk: Disk,
    pub mounter: Mounter,
    /// Has a directory for each mapping.
    pub sysfs: PathBuf,
    /// See [`tag`].
    pub tag: String,
}

/// The map option that marks a mapping as ours: a timeout of weeks, where the default is none. The kernel keeps
/// the options in `config_info`. Unlike a file of ours, that appears with the mapping, whenever the agent is killed.
pub fn tag(staging: &Path) -> String {
    let hash = Sha256::digest(staging.as_os_str().as_encoded_bytes());
    let number = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    format!("lock_timeout={}", MIN_TAG_SECONDS + number % MIN_TAG_SECONDS)
}

/// `rbd` gives the kernel only the monitors of one protocol. Port 6789 means the older, any other port the newer,
/// and no port both.
fn protocol_option(monitors: &[String]) -> Option<&'static str> {
    let port = |monitor: &String| {
        let (host, port) = monitor.rsplit_once(':')?;
        port.parse::<u16>().ok().filter(|_| host.ends_with(']') || !host.contains(':'))
    };
    monitors.iter().find_map(port).map(|port| if port == 6789 { "ms_mode=legacy" } else { "ms_mode=prefer-crc" })
}

impl Devices {
    /// The caller has unmapped all earlier ones.
    pub async fn map(&self, image: &Image, monitors: &[String]) -> Result<Mapping, Failure> {
        // Without `noudev`, `rbd` waits for udevd, which need not run.
        let mut options = vec!["--options=noshare", "noudev", self.tag.as_str()];
        options.extend(protocol_option(monitors));
        let options = options.join(",");
        let mut arguments = vec!["device", "map", image.spec(), options.as_str()];
        arguments.extend(self.disk.read_only.then_some("--read-only"));
        image.client().rbd(&arguments, TIMEOUT).await?;
        self.only().await
    }

    /// The one mapping of a staged volume.
    pub async fn only(&self) -> Result<Mapping, Failure> {
        let [mapping] = <[Mapping; 1]>::try_from(self.list().await?).map_err(|all| Failure::Mappings(all.len()))?;
        Ok(mapping)
    }

    /// The kernel refuses while a device is open or mounted, in any namespace. Its last user has flushed it.
    pub async fn unmap(&self) -> Result<(), Failure> {
        for mapping in self.list().await? {
            let device = mapping.device.display().to_string();
            self.mounter
                .run("rbd", &["device", "unmap", device.as_str(), "--options=noudev", NO_CONFIGURATION])
                .await?;
        }
        Ok(())
    }

    async fn list(&self) -> Result<Vec<Mapping>, Failure> {
        let output = self.mounter.run("rbd", &["device", "list", "--format=json", NO_CONFIGURATION]).await?;
        let mut all: Vec<Listed> = serde_json::from_str(&output)
            .map_err(|error| barque_ceph::Error::Decode("the output of `rbd device list`".to_owned(), error))?;
        all.retain(|listed| listed.pool == self.disk.pool && listed.name == self.disk.image);
        let mut own = Vec::new();
        for Listed { id, device, .. } in all {
            // It can hold a key.
            let configuration = self.attribute(&id, "config_info").await?;
            if configuration.split([',', ' ']).any(|option| option == self.tag) {
                own.push(Mapping { device, address: self.attribute(&id, "client_addr").await? });
            }
        }
        Ok(own)
    }

    async fn attribute(&self, id: &str, name: &str) -> Result<String, Failure> {
        blocking("read", &self.sysfs.join(id).join(name), |path| Ok(fs::read_to_string(path)?.trim().to_owned())).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_selects_the_protocol() {
        for (monitor, expected) in [
            ("mon.example", None),
            ("[2001:db8::1]", None),
            ("2001:db8::1", None),
            ("192.0.2.1:6789", Some("ms_mode=legacy")),
            ("[2001:db8::1]:3300", Some("ms_mode=prefer-crc")),
        ] {
            assert_eq!(protocol_option(&[monitor.to_owned()]), expected, "{monitor}");
        }
    }

    /// An upgraded agent must recognize its mappings.
    #[test]
    fn the_tag_is_stable() {
        assert_eq!(tag(Path::new("/k")), "lock_timeout=1426680");
    }
}
