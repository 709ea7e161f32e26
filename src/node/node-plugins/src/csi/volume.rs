//! A Pod's CSI volumes, and what a driver is told about them. No I/O.
//!
//! Names, paths and rules are those of Kubernetes' `pkg/volume/csi`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{
    self as core, CSIPersistentVolumeSource, PersistentVolume, Pod, PodSpec, SecretReference,
};
use barque_api::quantity::Quantity;
use barque_api::validation::Fields as _;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::csi::driver::Capability;
use crate::csi::proto::access_mode::Mode;
use crate::csi::proto::volume_capability::AccessType;
use crate::csi::proto::{AccessMode, Empty, MountVolume, VolumeCapability};
use crate::csi::source::BuiltIn;
use crate::csi::{Error, Strings};

const PLUGIN_DIR: &str = "plugins/kubernetes.io/csi";

pub fn digest(parts: &[&str]) -> String {
    barque_api::hex::encode(&Sha256::digest(parts.concat()))
}

pub fn bytes(quantity: &str) -> i64 {
    Quantity::parse(quantity).map_or(0, Quantity::value)
}

/// One volume of one Pod, with a CSI driver or a built-in one.
#[derive(Debug, Clone, Default)]
pub struct Volume {
    /// Its names in `spec.volumes`: a Pod may list a claim more than once.
    pub names: Vec<String>,
    pub(crate) pod: Arc<Pod>,
    /// The PersistentVolume's name, or that of an inline volume.
    pub(crate) name: String,
    /// `None` for an inline volume.
    pub(crate) claim: Option<String>,
    pub(crate) source: CSIPersistentVolumeSource,
    pub(crate) read_only: bool,
    pub(crate) block: bool,
    pub(crate) capacity: String,
    pub(crate) access_modes: Vec<String>,
    pub(crate) mount_options: Vec<String>,
    /// Set for a built-in driver, for which `source` only identifies the volume.
    pub(crate) built_in: Option<BuiltIn>,
}

impl Volume {
    /// The CSI volumes that a Pod's containers use. `bound` has the PersistentVolumes by claim name.
    pub fn of(pod: &Arc<Pod>, bound: &BTreeMap<String, Arc<PersistentVolume>>) -> Vec<Self> {
        let mut found: Vec<Self> = Vec::new();
        let Some(spec) = &pod.spec else { return found };
        for entry in spec.volumes.iter().flatten() {
            let volume = Self::inline(pod, entry).or_else(|| Self::persistent(pod, entry, bound));
            let Some(mut volume) = volume.filter(|_| used(spec).contains(&entry.name)) else { continue };
            if volume.claim.is_none() && bound.values().any(|other| other.metadata.name.as_ref() == Some(&volume.name))
            {
                // The two would share a directory.
                volume.name.push_str("~inline");
            }
            match found.iter_mut().find(|other| other.name == volume.name) {
                Some(same) => {
                    same.read_only &= volume.read_only;
                    same.names.push(entry.name.clone());
                }
                None => found.push(Self { names: vec![entry.name.clone()], pod: Arc::clone(pod), ..volume }),
            }
        }
        found
    }

    fn inline(pod: &Pod, entry: &core::Volume) -> Option<Self> {
        if let Some(built_in) = BuiltIn::inline(pod, entry) {
            let (name, source, read_only) = (entry.name.clone(), built_in.as_csi(), built_in.is_read_only());
            return Some(Self { name, source, read_only, built_in: Some(built_in), ..Self::default() });
        }
        let csi = entry.csi.clone()?;
        let namespace = pod.metadata.namespace.clone();
        let source = CSIPersistentVolumeSource {
            driver: csi.driver,
            volume_handle: format!("csi-{}", digest(&[pod.metadata.uid.as_deref()?, &entry.name])),
            fs_type: csi.fs_type,
            volume_attributes: csi.volume_attributes,
            node_publish_secret_ref: csi
                .node_publish_secret_ref
                .map(|secret| SecretReference { name: Some(secret.name), namespace }),
            ..CSIPersistentVolumeSource::default()
        };
        Some(Self { name: entry.name.clone(), source, read_only: csi.read_only == Some(true), ..Self::default() })
    }

    fn persistent(pod: &Pod, entry: &core::Volume, bound: &BTreeMap<String, Arc<PersistentVolume>>) -> Option<Self> {
        let (claim, read_only) = match (&entry.persistent_volume_claim, &entry.ephemeral) {
            (Some(claim), _) => (claim.claim_name.clone(), claim.read_only == Some(true)),
            (None, Some(_)) => (format!("{}-{}", pod.metadata.name.as_ref()?, entry.name), false),
            (None, None) => return None,
        };
        let volume = bound.get(&claim)?;
        let spec = volume.spec.as_ref()?;
        let built_in = BuiltIn::persistent(pod, volume);
        Some(Self {
            source: spec.csi.clone().or_else(|| built_in.as_ref().map(BuiltIn::as_csi))?,
            name: volume.metadata.name.clone()?,
            claim: Some(claim),
            read_only: read_only || built_in.as_ref().is_some_and(BuiltIn::is_read_only),
            built_in,
            block: spec.volume_mode.as_deref() == Some("Block"),
            capacity: spec.capacity.as_ref().and_then(|all| Some(all.get("storage")?.0.clone())).unwrap_or_default(),
            access_modes: spec.access_modes.clone().unwrap_or_default(),
            mount_options: spec.mount_options.clone().unwrap_or_default(),
            ..Self::default()
        })
    }

    pub(crate) fn pod_uid(&self) -> &str {
        self.pod.metadata.uid.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn account(&self) -> &str {
        self.pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default")
    }

    pub(crate) fn size(&self) -> i64 {
        bytes(&self.capacity)
    }

    fn fs_group(&self) -> Option<i64> {
        self.pod.spec.as_ref()?.security_context.as_ref()?.fs_group
    }

    pub(crate) fn target(&self, root: &Path) -> PathBuf {
        let (name, uid) = (&self.name, self.pod_uid());
        root.join(if self.block {
            format!("{PLUGIN_DIR}/volumeDevices/publish/{name}/{uid}")
        } else if let Some(source) = &self.built_in {
            format!("pods/{uid}/volumes/kubernetes.io~{}/{name}", source.plugin())
        } else {
            format!("pods/{uid}/volumes/kubernetes.io~csi/{name}/mount")
        })
    }

    pub(crate) fn staging(&self, root: &Path) -> PathBuf {
        root.join(if let Some(source) = &self.built_in {
            format!("plugins/kubernetes.io/{}/{}/globalmount", source.plugin(), source.name())
        } else if self.block {
            format!("{PLUGIN_DIR}/volumeDevices/staging/{}", self.name)
        } else {
            format!("{PLUGIN_DIR}/{}/{}/globalmount", self.source.driver, digest(&[&self.source.volume_handle]))
        })
    }

    /// The name of its VolumeAttachment.
    pub(crate) fn attachment(&self, node: &str) -> String {
        format!("csi-{}", digest(&[&self.source.volume_handle, &self.source.driver, node]))
    }

    /// Whether it must be attached to the node before it is mounted.
    pub(crate) fn is_attachable(&self, driver_spec: &Value) -> bool {
        self.claim.is_some() && driver_spec["attachRequired"] != false
    }

    pub(crate) fn lifecycle(&self) -> &'static str {
        if self.claim.is_some() { "Persistent" } else { "Ephemeral" }
    }

    /// A Pod's author chooses the attributes of an inline volume, so a driver must opt in to those.
    pub(crate) fn check_lifecycle(&self, driver_spec: &Value) -> Result<(), Error> {
        let (mode, listed) = (self.lifecycle(), driver_spec.list("volumeLifecycleModes"));
        if listed.iter().any(|entry| entry == mode) || listed.is_empty() && self.claim.is_some() {
            return Ok(());
        }
        let driver = &self.source.driver;
        Err(Error::Invalid(format!(
            "volume mode {mode:?} not supported by driver {driver}: no CSIDriver lists it in volumeLifecycleModes"
        )))
    }

    pub(crate) fn capability(&self, driver: &[Capability]) -> VolumeCapability {
        let counts_writers = driver.contains(&Capability::SingleNodeMultiWriter);
        let mode = match self.access_modes.first().map(String::as_str) {
            Some("ReadOnlyMany") => Mode::MultiNodeReaderOnly,
            Some("ReadWriteMany") => Mode::MultiNodeMultiWriter,
            Some("ReadWriteOncePod") if counts_writers => Mode::SingleNodeSingleWriter,
            _ if counts_writers => Mode::SingleNodeMultiWriter,
            _ => Mode::SingleNodeWriter,
        };
        let group = self.fs_group().filter(|_| driver.contains(&Capability::VolumeMountGroup));
        let access = if self.block {
            AccessType::Block(Empty {})
        } else {
            AccessType::Mount(MountVolume {
                fs_type: self.source.fs_type.clone().unwrap_or_default(),
                mount_flags: self.mount_options.clone(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            })
        };
        VolumeCapability { access_type: Some(access), access_mode: Some(AccessMode { mode: mode.into() }) }
    }

    /// `volume_context` for publishing. The Pod's identity overrides attributes of the same name.
    pub(crate) fn context(&self, driver_spec: &Value) -> Strings {
        let mut context = self.source.volume_attributes.clone().unwrap_or_default();
        if driver_spec.flag("podInfoOnMount") {
            let info = [
                ("pod.name", self.pod.metadata.name.as_deref().unwrap_or_default()),
                ("pod.namespace", self.namespace()),
                ("pod.uid", self.pod_uid()),
                ("serviceAccount.name", self.account()),
                ("ephemeral", if self.claim.is_none() { "true" } else { "false" }),
            ];
            context.extend(info.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value.to_owned())));
        }
        context
    }

    /// Whether the node applies `fsGroup` to the files.
    pub(crate) fn needs_fs_group(&self, driver_spec: &Value, driver: &[Capability]) -> bool {
        if self.fs_group().is_none() || self.block || self.read_only || driver.contains(&Capability::VolumeMountGroup) {
            return false;
        }
        let single_node =
            self.claim.is_none() || self.access_modes.iter().any(|mode| mode.starts_with("ReadWriteOnce"));
        match driver_spec.text("fsGroupPolicy") {
            "None" => false,
            "File" => true,
            _ => single_node && self.source.fs_type.as_ref().is_some_and(|kind| !kind.is_empty()),
        }
    }
}

/// Names of the volumes that containers mount or map.
fn used(spec: &PodSpec) -> BTreeSet<&String> {
    let regular = spec.init_containers.iter().flatten().chain(&spec.containers);
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(|it| (&it.volume_mounts, &it.volume_devices));
    let mut names = BTreeSet::new();
    for (mounts, devices) in regular.map(|it| (&it.volume_mounts, &it.volume_devices)).chain(ephemeral) {
        names.extend(mounts.iter().flatten().map(|mount| &mount.name));
        names.extend(devices.iter().flatten().map(|device| &device.name));
    }
    names
}

#[cfg(test)]
mod tests {
    use barque_api::typed;
    use serde_json::json;

    use super::*;

    /// A claim that is listed twice, and an inline volume with its PersistentVolume's name.
    fn volumes(mode: &str, fs_type: &str) -> [Volume; 2] {
        let mounts = ["a", "b", "pv"].map(|name| json!({"name": name, "mountPath": name}));
        let pod = json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": {
            "securityContext": {"fsGroup": 7},
            "containers": [{"name": "main", "volumeMounts": mounts}],
            "volumes": [
                {"name": "a", "persistentVolumeClaim": {"claimName": "c", "readOnly": true}},
                {"name": "b", "persistentVolumeClaim": {"claimName": "c"}},
                {"name": "pv", "csi": {"driver": "d", "volumeAttributes": {"csi.storage.k8s.io/pod.namespace": "x"}}},
                {"name": "unused", "csi": {"driver": "d"}}]}});
        let volume = json!({"metadata": {"name": "pv"},
            "spec": {"accessModes": [mode], "csi": {"driver": "d", "volumeHandle": "../h", "fsType": fs_type}}});
        let bound = BTreeMap::from([("c".to_owned(), Arc::new(typed::from_value(volume).unwrap()))]);
        Volume::of(&Arc::new(typed::from_value(pod).unwrap()), &bound).try_into().unwrap()
    }

    #[test]
    fn each_used_volume_has_one_target() {
        let ([claimed, inline], root) = (volumes("ReadWriteOnce", ""), Path::new("/k"));
        assert_eq!(claimed.names, ["a", "b"]);
        assert!(!claimed.read_only);
        assert_eq!(claimed.target(root), Path::new("/k/pods/u/volumes/kubernetes.io~csi/pv/mount"));
        assert_ne!(inline.target(root), claimed.target(root));
        assert!(!claimed.staging(root).to_str().unwrap().contains(".."));
    }

    #[test]
    fn inline_volumes_are_opt_in_and_cannot_override_the_identity() {
        let [claimed, inline] = volumes("ReadWriteOnce", "");
        let spec = json!({"volumeLifecycleModes": ["Ephemeral"], "podInfoOnMount": true});
        assert!(claimed.check_lifecycle(&Value::Null).is_ok() && inline.check_lifecycle(&Value::Null).is_err());
        assert!(claimed.check_lifecycle(&spec).is_err() && inline.check_lifecycle(&spec).is_ok());
        assert_eq!(inline.context(&spec)["csi.storage.k8s.io/pod.namespace"], "n");
        assert!(claimed.context(&Value::Null).is_empty());
    }

    #[test]
    fn access_modes_have_the_numbers_of_the_specification() {
        for (mode, numbers) in [
            ("ReadWriteOnce", [1, 7]),
            ("ReadWriteOncePod", [1, 6]),
            ("ReadOnlyMany", [3, 3]),
            ("ReadWriteMany", [5, 5]),
        ] {
            let number = |driver: &[Capability]| volumes(mode, "")[0].capability(driver).access_mode.unwrap().mode;
            assert_eq!([number(&[]), number(&[Capability::SingleNodeMultiWriter])], numbers, "{mode}");
        }
    }

    #[test]
    fn fs_group_follows_the_policy_unless_the_driver_applies_it() {
        for (policy, mode, fs_type, expected) in [
            ("", "ReadWriteOnce", "ext4", true),
            ("", "ReadWriteOnce", "", false),
            ("ReadWriteOnceWithFSType", "ReadWriteMany", "nfs", false),
            ("File", "ReadWriteMany", "", true),
            ("None", "ReadWriteOnce", "ext4", false),
        ] {
            let ([volume, _], spec) = (volumes(mode, fs_type), json!({"fsGroupPolicy": policy}));
            assert_eq!(volume.needs_fs_group(&spec, &[]), expected, "{policy} {mode} {fs_type}");
            let driver = [Capability::VolumeMountGroup];
            assert!(!volume.needs_fs_group(&spec, &driver));
            let access = volume.capability(&driver).access_type;
            assert!(matches!(access, Some(AccessType::Mount(mount)) if mount.volume_mount_group == "7"));
        }
    }
}
