//! What tells this machine from a copy of it, and what the agent remembers of that on disk.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use barque_api::machine::MachineIdentity;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use tokio::sync::watch;

use crate::node::line_of;
use crate::pods::model::stable_hash;

/// In the data directory: the machine that last had a session with this disk, or was refused one.
const FILE: &str = "agent/machine.json";

/// The identity of the machine that this agent runs on.
pub struct Identity {
    path: PathBuf,
    /// As the agent starts.
    pub current: MachineIdentity,
    /// The disk was last used by another machine, which may still run what it says.
    pub has_foreign_disk: bool,
}

impl Identity {
    pub fn detect(data_dir: &Path, address: IpAddr) -> Self {
        let uuid = line_of("/sys/class/dmi/id/product_uuid");
        let current = MachineIdentity::new(instance(), address.to_string(), uuid, macs(address));
        Self::remembering(data_dir.join(FILE), current)
    }

    fn remembering(path: PathBuf, mut current: MachineIdentity) -> Self {
        let stored = stored(&path);
        let has_foreign_disk = stored.as_ref().is_some_and(|stored| !current.continues(stored));
        current.is_copy = stored.is_some_and(|stored| stored.is_copy);
        Self { path, current, has_foreign_disk }
    }

    /// Stores each verdict of a leader, and passes it on to `changed`.
    pub async fn follow(
        self,
        mut verdicts: watch::Receiver<Option<MachineIdentity>>,
        changed: impl Fn(&MachineIdentity),
    ) {
        while verdicts.changed().await.is_ok() {
            let Some(machine) = verdicts.borrow_and_update().clone() else { continue };
            changed(&machine);
            let path = self.path.clone();
            let write = move || barque_process::files::write(&path, machine.encode().as_bytes());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                tracing::error!(%error, "cannot record the machine's identity");
            }
        }
    }
}

/// Whether the leader has refused the agent of this data directory, because another machine is its node.
pub fn is_copy(data_dir: &Path) -> bool {
    stored(&data_dir.join(FILE)).is_some_and(|machine| machine.is_copy)
}

/// `None` if no agent has left one. One that cannot be decoded is like no machine.
fn stored(path: &Path) -> Option<MachineIdentity> {
    std::fs::read(path).ok().map(|text| serde_json::from_slice(&text).unwrap_or_default())
}

/// Runs `work` except while the machine is refused as a copy.
pub async fn unless_copy<F: Future<Output = ()>>(
    mut verdicts: watch::Receiver<Option<MachineIdentity>>,
    work: impl Fn() -> F,
) {
    let is_copy = |verdict: &Option<MachineIdentity>| verdict.as_ref().is_some_and(|machine| machine.is_copy);
    while verdicts.wait_for(|verdict| !is_copy(verdict)).await.is_ok() {
        tokio::select! {
            () = work() => return,
            () = async { drop(verdicts.wait_for(is_copy).await) } => {}
        }
    }
}

/// Machines that are containers share their kernel's boot id, but not their first process and their network.
fn instance() -> String {
    let stat = line_of("/proc/1/stat");
    // Field 22 of proc(5); the name, field 2, may contain spaces.
    let started = stat.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(19));
    let (boot, network) = (line_of("/proc/sys/kernel/random/boot_id"), std::fs::read_link("/proc/self/ns/net"));
    let facts = format!("{boot} {} {}", started.unwrap_or_default(), network.unwrap_or_default().display());
    format!("{:016x}", stable_hash(facts.bytes()))
}

/// Those of the physical interfaces, and of the one that has the node's address.
fn macs(address: IpAddr) -> BTreeSet<String> {
    let all: Vec<InterfaceAddress> = getifaddrs().into_iter().flatten().collect();
    let has_address =
        |interface: &&InterfaceAddress| interface.address.as_ref().and_then(crate::address::ip_of) == Some(address);
    let own = all.iter().find(has_address).map(|interface| interface.interface_name.as_str());
    let is_hardware = |name: &str| Some(name) == own || Path::new("/sys/class/net").join(name).join("device").exists();
    let interfaces = all.iter().filter(|interface| is_hardware(&interface.interface_name));
    let macs = interfaces.filter_map(|interface| interface.address.as_ref()?.as_link_addr()?.addr());
    macs.filter(|mac| *mac != [0; 6]).map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_remembers_its_machine_and_a_refusal() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("machine.json");
        let machine =
            |boot: &str, address: &str| MachineIdentity::new(boot.into(), address.into(), String::new(), [].into());
        let seen = |now| {
            let identity = Identity::remembering(path.clone(), now);
            (identity.has_foreign_disk, identity.current.is_copy)
        };
        assert_eq!(seen(machine("1", "a")), (false, false));
        let mut stored = machine("1", "a");
        std::fs::write(&path, stored.encode()).unwrap();
        assert_eq!([machine("2", "a"), machine("2", "b")].map(seen), [(false, false), (true, false)]);
        stored.is_copy = true;
        std::fs::write(&path, stored.encode()).unwrap();
        assert_eq!(seen(machine("2", "a")), (false, true));
    }

    /// See `docs/internals/packaging.md`.
    #[test]
    fn a_released_agent_and_its_node_name_the_same_machine() {
        let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("node"));
        let dirs: Vec<PathBuf> = all.filter(|dir| dir.exists()).collect();
        assert!(!dirs.is_empty(), "no release has a node");
        for dir in dirs {
            let read = |name: &str| -> serde_json::Value {
                serde_json::from_slice(&std::fs::read(dir.join(name)).unwrap()).unwrap()
            };
            let machine = stored(&dir.join("machine.json")).unwrap();
            assert_eq!((machine.address.as_str(), machine.instance.len(), machine.is_copy), ("198.18.1.1", 16, false));
            assert_eq!(machine.macs, BTreeSet::from(["02:00:00:00:00:03".to_owned()]));
            let (then, again) = (read("machine.json"), serde_json::to_value(&machine).unwrap());
            for (field, value) in then.as_object().unwrap() {
                assert_eq!(&again[field], value, "{field}");
            }

            let node = barque_api::Object::from_value(read("node.json")).unwrap();
            assert_eq!(MachineIdentity::of(&node).unwrap().as_ref(), Some(&machine));
            assert!(!Identity::remembering(dir.join("machine.json"), machine).has_foreign_disk);
        }
    }
}
