//! For whom the tokens are meant that Pods ask for in their volumes.

use barque_api::validation::Fields as _;
use barque_api::{Object, StatusError};
use barque_store::{Record, Snapshot};
use serde_json::Value;

/// Storage name, group and kind of what lies between a Pod and a driver.
const CLAIMS: (&str, &str, &str) = ("persistentvolumeclaims", "", "persistentvolumeclaim");
const VOLUMES: (&str, &str, &str) = ("persistentvolumes", "", "persistentvolume");
const CSI_DRIVERS: (&str, &str, &str) = ("csidrivers.storage.k8s.io", "storage.k8s.io", "csidriver");
/// Drivers that have taken over sources of volumes from Kubernetes itself.
const DRIVERS: &[(&str, &str)] = &[
    ("awsElasticBlockStore", "ebs.csi.aws.com"),
    ("azureDisk", "disk.csi.azure.com"),
    ("azureFile", "file.csi.azure.com"),
    ("cinder", "cinder.csi.openstack.org"),
    ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    ("portworxVolume", "pxd.portworx.com"),
    ("vsphereVolume", "csi.vsphere.vmware.com"),
];

/// Whether a Pod asks for tokens of an audience: by a projected volume, or
/// through the driver of one of its volumes.
///
/// # Errors
/// What could not be looked up, if nothing that could asks for them.
pub(super) fn wants_audience(pod: &Object, audience: &str, snapshot: &Snapshot) -> Result<bool, String> {
    let mut missing = Vec::new();
    for volume in pod.at("spec").list("volumes") {
        let sources = volume.at("projected").list("sources").iter();
        let mut tokens = sources.filter_map(|source| source.given("serviceAccountToken"));
        if tokens.any(|token| token.text("audience") == audience) {
            return Ok(true);
        }
        match driver_wants(pod, volume, audience, snapshot) {
            Ok(true) => return Ok(true),
            Err(what) if !missing.contains(&what) => missing.push(what),
            Ok(false) | Err(_) => {}
        }
    }
    match missing.as_slice() {
        [] => Ok(false),
        [one] => Err(one.clone()),
        several => Err(format!("[{}]", several.join(", "))),
    }
}

fn find<'a>(
    snapshot: &'a Snapshot,
    (storage, group, kind): (&str, &str, &str),
    namespace: &str,
    name: &str,
) -> Result<&'a Record, String> {
    let found = snapshot.find(storage, namespace, name);
    found.map(AsRef::as_ref).ok_or_else(|| StatusError::not_found(group, kind, name).message)
}

fn driver_wants(pod: &Object, volume: &Value, audience: &str, snapshot: &Snapshot) -> Result<bool, String> {
    let claim = match volume.at("ephemeral").given("volumeClaimTemplate") {
        Some(_) => format!("{}-{}", pod.name(), volume.text("name")),
        None => volume.at("persistentVolumeClaim").text("claimName").to_owned(),
    };
    let driver = if claim.is_empty() {
        driver_of(volume)
    } else {
        let claim = find(snapshot, CLAIMS, pod.namespace(), &claim)?;
        let name = claim.object().text(&["spec", "volumeName"]);
        driver_of(find(snapshot, VOLUMES, "", name)?.object().at("spec"))
    };
    if driver.is_empty() {
        return Ok(false);
    }
    let driver = find(snapshot, CSI_DRIVERS, "", driver)?;
    let requests = driver.object().at("spec").list("tokenRequests");
    Ok(requests.iter().any(|request| request.text("audience") == audience))
}

/// The driver behind a source, "" if there is none.
fn driver_of(source: &Value) -> &str {
    match source.at("csi").text("driver") {
        "" => DRIVERS.iter().find(|(field, _)| source.given(field).is_some()).map_or("", |(_, driver)| *driver),
        driver => driver,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::world;
    use super::*;
    use crate::testing::parse;

    #[test]
    fn pods_ask_for_tokens_themselves_and_through_drivers() {
        let driver = |name: &str, audience: &str| json!({"metadata": {"name": name}, "spec": {"tokenRequests": [{"audience": audience}]}});
        let claim = |name: &str, volume: &str| json!({"metadata": {"name": name, "namespace": "a"}, "spec": {"volumeName": volume}});
        let snapshot = world(&[
            ("csidrivers.storage.k8s.io", driver("disks", "vault")),
            ("csidrivers.storage.k8s.io", driver("file.csi.azure.com", "files")),
            ("persistentvolumeclaims", claim("data", "v1")),
            ("persistentvolumeclaims", claim("p-scratch", "v1")),
            ("persistentvolumeclaims", claim("new", "")),
            ("persistentvolumes", json!({"metadata": {"name": "v1"}, "spec": {"csi": {"driver": "disks"}}})),
        ]);
        let wants = |volumes: Value, audience: &str| {
            let pod = parse(json!({"metadata": {"name": "p", "namespace": "a"}, "spec": {"volumes": volumes}}));
            wants_audience(&pod, audience, &snapshot)
        };
        let token = json!({"projected": {"sources": [{"configMap": {}}, {"serviceAccountToken": {"path": "token"}}]}});
        let lost = json!({"csi": {"driver": "gone"}});
        for (volumes, audience, expected) in [
            (json!([token]), "", Ok(true)),
            (json!([token]), "vault", Ok(false)),
            (json!([{"csi": {"driver": "disks"}}]), "vault", Ok(true)),
            (json!([{"persistentVolumeClaim": {"claimName": "data"}}]), "vault", Ok(true)),
            (json!([{"persistentVolumeClaim": {"claimName": "data"}}]), "files", Ok(false)),
            (json!([{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {}}}]), "vault", Ok(true)),
            (json!([{"azureFile": {"secretName": "s"}}]), "files", Ok(true)),
            (json!([lost, token]), "", Ok(true)),
            (json!([lost, lost]), "x", Err("csidriver.storage.k8s.io \"gone\" not found")),
            (
                json!([lost, {"persistentVolumeClaim": {"claimName": "new"}}]),
                "x",
                Err("[csidriver.storage.k8s.io \"gone\" not found, persistentvolume \"\" not found]"),
            ),
            (
                json!([{"persistentVolumeClaim": {"claimName": "none"}}]),
                "x",
                Err("persistentvolumeclaim \"none\" not found"),
            ),
        ] {
            assert_eq!(wants(volumes.clone(), audience), expected.map_err(ToOwned::to_owned), "{volumes} {audience}");
        }
    }
}
