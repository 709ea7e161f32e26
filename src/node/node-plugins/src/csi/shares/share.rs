//! What a Pod or a PersistentVolume says about a share, with Kubernetes' defaults. No I/O.

use std::path::PathBuf;

use barque_api::k8s_openapi::api::core::v1::{
    self as core, CSIPersistentVolumeSource, CephFSPersistentVolumeSource, GlusterfsPersistentVolumeSource,
    PersistentVolume, Pod, SecretReference,
};
use serde::{Deserialize, Serialize};

use crate::csi::volume::digest;

/// One Pod's use of a share. It holds no secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Share {
    /// Mounts with the same one wait for each other, so only those of a `ReadWriteOncePod` volume have.
    pub id: String,
    pub server: Server,
    /// Absolute. For Gluster, it begins with the volume's name.
    pub path: String,
    pub read_only: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Server {
    Ceph { monitors: Vec<String>, user: String, key: Key },
    Gluster { namespace: String, endpoints: String },
}

/// Where a Ceph user's key is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Key {
    Secret(SecretReference),
    File(PathBuf),
}

fn given(field: Option<String>) -> Option<String> {
    field.filter(|text| !text.is_empty())
}

impl Share {
    pub fn inline(pod: &Pod, entry: &core::Volume) -> Option<Self> {
        let id = [pod.metadata.uid.as_deref()?, "/inline/", entry.name.as_str()];
        if let Some(source) = entry.cephfs.clone() {
            let core::CephFSVolumeSource { monitors, path, read_only, secret_file, secret_ref, user } = source;
            let secret_ref = secret_ref.map(|secret| SecretReference { name: Some(secret.name), namespace: None });
            let source = CephFSPersistentVolumeSource { monitors, path, read_only, secret_file, secret_ref, user };
            return Some(Self::ceph(&id, pod, source));
        }
        let core::GlusterfsVolumeSource { endpoints, path, read_only } = entry.glusterfs.clone()?;
        let source = GlusterfsPersistentVolumeSource { endpoints, endpoints_namespace: None, path, read_only };
        Some(Self::gluster(&id, pod, source))
    }

    pub fn persistent(pod: &Pod, volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let is_exclusive = spec.access_modes.iter().flatten().any(|mode| mode == "ReadWriteOncePod");
        let id = [if is_exclusive { "" } else { pod.metadata.uid.as_deref()? }, "/", volume.metadata.name.as_deref()?];
        let ceph = spec.cephfs.clone().map(|source| Self::ceph(&id, pod, source));
        ceph.or_else(|| spec.glusterfs.clone().map(|source| Self::gluster(&id, pod, source)))
    }

    fn ceph(id: &[&str], pod: &Pod, source: CephFSPersistentVolumeSource) -> Self {
        let user = given(source.user).unwrap_or_else(|| "admin".to_owned());
        let SecretReference { name, namespace } = source.secret_ref.unwrap_or_default();
        let (name, namespace) = (given(name), given(namespace).or_else(|| pod.metadata.namespace.clone()));
        let key = if name.is_some() {
            Key::Secret(SecretReference { name, namespace })
        } else {
            Key::File(given(source.secret_file).unwrap_or_else(|| format!("/etc/ceph/{user}.secret")).into())
        };
        let server = Server::Ceph { monitors: source.monitors, user, key };
        Self::new(id, server, &source.path.unwrap_or_default(), source.read_only)
    }

    fn gluster(id: &[&str], pod: &Pod, source: GlusterfsPersistentVolumeSource) -> Self {
        let namespace = source.endpoints_namespace.or_else(|| pod.metadata.namespace.clone()).unwrap_or_default();
        Self::new(id, Server::Gluster { namespace, endpoints: source.endpoints }, &source.path, source.read_only)
    }

    fn new(id: &[&str], server: Server, path: &str, read_only: Option<bool>) -> Self {
        let path = format!("/{}", path.trim_matches('/'));
        Self { id: digest(id), server, path, read_only: read_only == Some(true) }
    }

    /// The namespace and name of the Secret with its key.
    pub fn secret(self) -> Option<(String, String)> {
        let Server::Ceph { key: Key::Secret(secret), .. } = self.server else { return None };
        secret.namespace.zip(secret.name)
    }

    pub fn plugin(&self) -> &'static str {
        match self.server {
            Server::Ceph { .. } => "cephfs",
            Server::Gluster { .. } => "glusterfs",
        }
    }

    pub fn as_csi(&self) -> CSIPersistentVolumeSource {
        let driver = format!("{}.barque.dev", self.plugin());
        CSIPersistentVolumeSource { driver, volume_handle: self.id.clone(), ..CSIPersistentVolumeSource::default() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn share(uid: &str, spec: Value) -> Share {
        let pod: Pod = from_value(json!({"metadata": {"namespace": "n", "uid": uid}})).unwrap();
        let volume: PersistentVolume = from_value(json!({"metadata": {"name": "pv"}, "spec": spec})).unwrap();
        Share::persistent(&pod, &volume).unwrap()
    }

    #[test]
    fn a_secret_overrides_the_nodes_file() {
        for (mut source, key) in [
            (json!({}), json!({"file": "/etc/ceph/admin.secret"})),
            (json!({"secretFile": "/k"}), json!({"file": "/k"})),
            (
                json!({"secretFile": "/k", "secretRef": {"name": "s"}}),
                json!({"secret": {"name": "s", "namespace": "n"}}),
            ),
        ] {
            source["monitors"] = json!(["m"]);
            assert_eq!(json!(share("u", json!({"cephfs": source})).server)["ceph"]["key"], key);
        }
    }

    #[test]
    fn pods_contend_only_for_an_exclusive_volume() {
        for (mode, is_same) in [("ReadWriteMany", false), ("ReadWriteOncePod", true)] {
            let spec = json!({"accessModes": [mode], "glusterfs": {"endpoints": "e", "path": "v"}});
            assert_eq!(share("a", spec.clone()).id == share("b", spec).id, is_same);
        }
    }
}
