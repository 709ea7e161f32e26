//! `/barque/v1/volume-imports`: chooses the node for an [import](barque_api::volume_import), and passes its stream on.
//!
//! As in a move, the command records the step with its user's rights, and a master carries out only what is recorded.

use std::time::Duration;

use barque_admin::operations::Kind;
use barque_admin::routes::{CheckVolumeImport, WriteVolumeImport};
use barque_admin::volumes::{ImportPlace, ImportPlan, ImportProgress};
use barque_api::node_volumes::{self, ENFORCE_SIZE, PROVISIONER};
use barque_api::object::texts;
use barque_api::volume_import::{CHUNK_BYTES, Import, requested_bytes};
use barque_api::{Object, Reason, StatusError};
use barque_master_core::nodes::NodeStreams;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::{Consistency, attributes, judge};
use barque_proto::v1::agent_imports_client::AgentImportsClient;
use barque_proto::v1::{ImportChunk, ImportNeed, LocalVolume, MoveTarget};
use barque_store::Snapshot;
use serde_json::Value;

use super::VolumePaths;
use super::agents::refused;
use super::steps::directory_of;

const CLAIMS: &str = "persistentvolumeclaims";
const CLASSES: &str = "storageclasses.storage.k8s.io";
/// What it takes to copy files through a Pod, and to record the import: verb, resource and subresource.
const RIGHTS: [(&str, &str, &str); 4] =
    [("create", CLAIMS, ""), ("update", CLAIMS, ""), ("create", "pods", ""), ("create", "pods", "exec")];
/// The most nodes that one check asks.
const MAX_CANDIDATES: usize = 64;
/// Of their refusals, so many are shown.
const MAX_REFUSALS: usize = 5;
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The class that a claim has, or would get.
fn class_of(snapshot: &Snapshot, claim: &Object) -> Option<Object> {
    let named = claim.annotation("volume.beta.kubernetes.io/storage-class");
    let named = named.or_else(|| claim.get(&["spec", "storageClassName"])?.as_str());
    let is_wanted = |class: &Object| match named {
        Some(name) => class.name() == name,
        None => class.annotation("storageclass.kubernetes.io/is-default-class") == Some("true"),
    };
    let classes = snapshot.list(CLASSES, None).map(|record| Object::clone(record.object())).filter(is_wanted);
    classes.max_by_key(|class| class.text(&["metadata", "creationTimestamp"]).to_owned())
}

/// The size of a claim that would get a new node-local volume, and whether that is enforced.
fn size_of(claim: &Object, class: Option<&Object>) -> Result<(u64, bool), StatusError> {
    let refuse = |why: &str| StatusError::bad_request(format!("claim {} {why}", claim.name()));
    let Some(class) = class.filter(|class| class.text(&["provisioner"]) == PROVISIONER) else {
        return Err(refuse(
            "is not node-local. Import into one of the StorageClass node-local; \
             docs/operate/move-to-ceph.md then moves it to another class",
        ));
    };
    if claim.is_terminating() || !claim.text(&["spec", "volumeName"]).is_empty() {
        return Err(refuse("has a volume already, or is being deleted"));
    }
    let is_shared = texts(claim.get(&["spec", "accessModes"])).iter().any(|mode| mode.ends_with("Many"));
    let has = |field: &str| claim.get(&["spec", field]).is_some_and(|value| !value.is_null());
    if is_shared || claim.text(&["spec", "volumeMode"]) == "Block" || has("selector") {
        return Err(refuse("needs the access mode ReadWriteOnce, the volume mode Filesystem, and no selector"));
    }
    if has("dataSource") || has("dataSourceRef") {
        return Err(refuse("has another source of data"));
    }
    let size = requested_bytes(claim).ok_or_else(|| refuse("requests no valid size"))?;
    Ok((size, class.annotation(ENFORCE_SIZE) == Some("true")))
}

/// Fails unless a node may get the claims. Only one that is asked for by name may have taints.
fn check_node(node: &Object, plan: &ImportPlan) -> Result<(), StatusError> {
    directory_of(node)?;
    let mut taints = node.get(&["spec", "taints"]).and_then(Value::as_array).into_iter().flatten();
    if plan.node.is_none() && taints.any(|taint| taint["effect"] != "PreferNoSchedule") {
        return Err(StatusError::bad_request(format!("node {} has a taint", node.name())));
    }
    Ok(())
}

/// The free bytes of a node that has room for `bytes`, and its name.
async fn room(nodes: &NodeStreams, node: String, bytes: u64) -> Result<(u64, String), StatusError> {
    let need = ImportNeed { bytes };
    let ask = async {
        let response = AgentImportsClient::new(nodes.channel(&node).await?).check(need).await;
        response.map_err(|status| refused(&node, &status))
    };
    let response = tokio::time::timeout(CHECK_TIMEOUT, ask).await;
    let response =
        response.map_err(|_| StatusError::new(Reason::Timeout, format!("node {node} does not respond")))??;
    Ok((response.into_inner().available_bytes, node))
}

impl VolumePaths {
    async fn may_import(&self, user: &User, namespace: &str) -> Result<(), StatusError> {
        for (verb, resource, subresource) in RIGHTS {
            let asked = attributes(verb, &self.pipeline.target(resource, namespace, "")?, subresource);
            let decision = self.pipeline.decide_finally(user, &asked).await;
            judge(user, &asked, decision)?;
        }
        Ok(())
    }

    pub(super) async fn check_import(
        &self,
        user: &User,
        request: CheckVolumeImport,
    ) -> Result<ImportPlace, StatusError> {
        self.may_import(user, &request.namespace).await?;
        let (plan, snapshot) = (request.body, self.pipeline.snapshot(Consistency::Linearizable).await?);
        // As for a move, the restarts of another operation would interrupt the copy.
        self.operations.admit(&snapshot, Kind::VolumeMove)?;
        let mut total = 0_u64;
        for wanted in &plan.claims {
            let claim = Object(wanted.claim.clone());
            let (size, _) = size_of(&claim, class_of(&snapshot, &claim).as_ref())?;
            if wanted.bytes > size {
                let (name, needed) = (claim.name(), wanted.bytes.div_ceil(1 << 20));
                let why = format!("the files take {needed} MiB, and claim {name} requests {} MiB", size >> 20);
                return Err(StatusError::bad_request(why));
            }
            total = total.saturating_add(wanted.bytes);
        }
        let (mut asked, mut refusals) = (Vec::new(), Vec::new());
        for record in snapshot.list("nodes", None) {
            let name = record.object().name().to_owned();
            let is_allowed = plan.allowed.as_ref().is_none_or(|allowed| allowed.contains(&name));
            if is_allowed && plan.node.as_ref().is_none_or(|node| *node == name) && asked.len() < MAX_CANDIDATES {
                match check_node(record.object(), &plan) {
                    Ok(()) => asked.push(room(&self.nodes, name, total)),
                    Err(refusal) => refusals.push(refusal.message),
                }
            }
        }
        drop(snapshot);
        let mut roomiest: Option<(u64, String)> = None;
        for result in futures::future::join_all(asked).await {
            match result {
                Ok(found) => roomiest = roomiest.max(Some(found)),
                Err(refusal) => refusals.insert(0, refusal.message),
            }
        }
        if let Some((_, node)) = roomiest {
            return Ok(ImportPlace { node });
        }
        refusals.truncate(MAX_REFUSALS);
        Err(StatusError::bad_request(match plan.node {
            _ if !refusals.is_empty() => format!("no node can take the files: {}", refusals.join("; ")),
            Some(node) => format!("there is no node {node:?} among those that may take the files"),
            None => "there is no node that may take the files".to_owned(),
        }))
    }

    pub(super) async fn write_import(
        &self,
        user: &User,
        request: WriteVolumeImport,
    ) -> Result<ImportProgress, StatusError> {
        self.may_import(user, &request.namespace).await?;
        if request.body.0.len() > CHUNK_BYTES {
            return Err(StatusError::bad_request(format!("a chunk may have at most {CHUNK_BYTES} bytes")));
        }
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        if request.offset == 0 {
            self.operations.admit(&snapshot, Kind::VolumeMove)?;
        }
        let (node, chunk) = chunk_for(&snapshot, request)?;
        drop(snapshot);
        let channel = self.connections.get(&node, Box::pin(self.nodes.channel(&node))).await?;
        let mut agent = AgentImportsClient::new(channel);
        let state = agent.write(chunk).await.map_err(|status| refused(&node, &status))?.into_inner();
        Ok(ImportProgress { offset: state.offset, is_done: state.is_done })
    }
}

/// The node and its message, if the claim still records the request's attempt and has no volume.
fn chunk_for(snapshot: &Snapshot, request: WriteVolumeImport) -> Result<(String, ImportChunk), StatusError> {
    let changed = || StatusError::new(Reason::Conflict, "the claim has been deleted, or changed by another command");
    let record = snapshot.find(CLAIMS, &request.namespace, &request.claim).ok_or_else(changed)?;
    let claim: &Object = record.object();
    let is_recorded = |import: &Import| import.attempt == request.attempt && import.filled.is_none();
    let import = Import::of(claim).filter(|import| claim.uid() == request.uid && is_recorded(import));
    let import = import.ok_or_else(changed)?;
    let (size, is_enforced) = size_of(claim, class_of(snapshot, claim).as_ref())?;
    let name = node_volumes::volume_name(claim.uid());
    if snapshot.find("persistentvolumes", "", &name).is_some() {
        return Err(changed());
    }
    let node = snapshot.find("nodes", "", &import.node);
    if let Some(node) = node.filter(|_| request.offset == 0) {
        directory_of(node.object())?;
    }
    let directory = node.and_then(|node| node.object().annotation(node_volumes::DIRECTORY));
    let no_node = || StatusError::bad_request(format!("there is no node {:?} that offers volumes", import.node));
    let path = format!("{}/{name}", directory.ok_or_else(no_node)?.trim_end_matches('/'));
    let volume = LocalVolume { name, path, limit_bytes: is_enforced.then_some(size), unused: false };
    let target = Some(MoveTarget { volume: Some(volume), move_id: request.uid, attempt: import.attempt });
    let chunk = ImportChunk { target, max_bytes: size, offset: request.offset, data: request.body.0 };
    Ok((import.node, chunk))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_claim_that_would_get_a_new_directory_can_be_filled() {
        let checked = |provisioner: &str, field: &str, value: Value| {
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Ki"}}});
            let mut claim = Object::from_value(json!({"metadata": {"name": "data"}, "spec": spec})).unwrap();
            claim.set(&["spec", field], value);
            let class = Object::from_value(json!({"provisioner": provisioner})).unwrap();
            size_of(&claim, Some(&class)).ok()
        };
        assert_eq!(checked(PROVISIONER, "volumeMode", json!("Filesystem")), Some((1024, false)));
        assert_eq!(checked("another", "volumeMode", json!("Filesystem")), None);
        for (field, value) in [
            ("volumeName", json!("pvc-1")),
            ("volumeMode", json!("Block")),
            ("accessModes", json!(["ReadWriteMany"])),
            ("dataSourceRef", json!({"kind": "VolumeBackup", "name": "other"})),
        ] {
            assert_eq!(checked(PROVISIONER, field, value), None, "{field}");
        }
    }
}
