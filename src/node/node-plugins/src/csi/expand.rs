//! The node's half of volume expansion. The external resizer grows the disk and
//! the PersistentVolume; the node grows the file system and completes the claim.

use barque_api::validation::Fields as _;
use barque_api::world::format_time;
use serde_json::{Value, json};
use tonic::Code;

use crate::csi::driver::{Capability, Driver, call, request};
use crate::csi::proto::{CapacityRange, ExpandRequest};
use crate::csi::task::Task;
use crate::csi::volume::bytes;
use crate::csi::{Error, Host as _, Request, Volume, api, rbd};

const NOT_REQUIRED: &str = "volume.kubernetes.io/node-expansion-not-required";
const NODE_ERROR: &str = "NodeResizeError";
const RESIZE_CONDITIONS: [&str; 4] = ["Resizing", "FileSystemResizePending", "ControllerResizeError", NODE_ERROR];

#[derive(Debug, PartialEq)]
enum Step {
    Nothing,
    /// The resizer has not handed over yet.
    Wait,
    /// Another node has completed the claim of this shared volume.
    ExpandOnly,
    ExpandAndReport,
}

enum Expander {
    Driver(Box<Driver>),
    Rbd(Box<rbd::Stage>),
}

/// What to do about a PersistentVolume of `size` bytes that had `size_here` on this node.
fn step(claim: &Value, size: i64, size_here: i64) -> Step {
    let status = &claim["status"];
    if bytes(status["capacity"].text("storage")) >= size {
        let shared = claim["spec"].texts("accessModes").any(|mode| mode == "ReadWriteMany");
        let required = claim["metadata"]["annotations"].given(NOT_REQUIRED).is_none();
        return if shared && required && size_here < size { Step::ExpandOnly } else { Step::Nothing };
    }
    let has = |kind: &str| status.list("conditions").iter().any(|condition| condition["type"] == kind);
    let handed_over = match status["allocatedResourceStatuses"].text("storage") {
        // Older resizers use conditions only.
        "" => has("FileSystemResizePending") || !has("Resizing"),
        state => state.starts_with("NodeResize"),
    };
    if handed_over { Step::ExpandAndReport } else { Step::Wait }
}

/// The patch of the claim's status after the driver's response, if it changes anything.
fn outcome(claim: &Value, capacity: &str, error: Option<&Error>, now: &str) -> Option<Value> {
    let mut conditions = claim["status"].list("conditions").to_vec();
    let Some(error) = error else {
        conditions.retain(|condition| !RESIZE_CONDITIONS.contains(&condition.text("type")));
        return Some(
            json!({"capacity": {"storage": capacity}, "conditions": conditions, "allocatedResourceStatuses": null}),
        );
    };
    let infeasible = matches!(error.final_code()?, Code::InvalidArgument | Code::OutOfRange | Code::NotFound);
    let message = error.text();
    if conditions.iter().any(|condition| condition["message"] == message) {
        return None;
    }
    conditions.retain(|condition| condition["type"] != NODE_ERROR);
    conditions.push(json!({"type": NODE_ERROR, "status": "True", "message": message, "lastTransitionTime": now}));
    let state = if infeasible { "NodeResizeInfeasible" } else { "NodeResizeInProgress" };
    Some(json!({"conditions": conditions, "allocatedResourceStatuses": {"storage": state}}))
}

impl Task {
    /// Expands a published volume if it is due. False while waiting for the resizer.
    pub async fn expand(&self, volume: &Volume) -> Result<bool, Error> {
        let Some(name) = volume.claim.as_ref().filter(|_| !volume.read_only) else { return Ok(true) };
        let (host, size) = (&self.host, volume.size());
        let _operation = self.operation.lock().await;
        let record = self.record();
        let expander = match &record.rbd {
            Some(disk) => Expander::Rbd(Box::new(rbd::Stage::new(&record, disk))),
            None => Expander::Driver(Box::new(self.manager.registry.open(&volume.source.driver).await?)),
        };
        if matches!(&expander, Expander::Driver(driver) if !driver.has(Capability::ExpandVolume)) {
            return Ok(true);
        }
        let path = format!("/api/v1/namespaces/{}/persistentvolumeclaims/{name}", volume.namespace());
        let (mut claim, path) = (host.request(&path, Request::Get).await?, format!("{path}/status"));
        let report = match step(&claim, size, record.size) {
            Step::Nothing => return Ok(true),
            Step::Wait => return Ok(false),
            Step::ExpandOnly => false,
            Step::ExpandAndReport => true,
        };
        let secrets = api::secret(host, &volume.source.node_expand_secret_ref).await?;
        if report && claim["status"]["allocatedResourceStatuses"]["storage"] == "NodeResizePending" {
            let started = json!({"status": {"allocatedResourceStatuses": {"storage": "NodeResizeInProgress"}}});
            claim = api::update(host, &path, &claim, started).await?;
        }
        let error = match expander {
            Expander::Rbd(stage) => stage.grow(size as u64).await.err().map(Error::from),
            Expander::Driver(mut driver) => {
                let expand = ExpandRequest {
                    volume_id: volume.source.volume_handle.clone(),
                    volume_path: self.target.display().to_string(),
                    capacity_range: Some(CapacityRange { required_bytes: size }),
                    staging_target_path: record.staged_at(),
                    volume_capability: Some(volume.capability(&driver.capabilities)),
                    secrets,
                };
                call("NodeExpandVolume", driver.client.node_expand_volume(request(expand))).await.err()
            }
        };
        if report && let Some(status) = outcome(&claim, &volume.capacity, error.as_ref(), &format_time(host.now())) {
            api::update(host, &path, &claim, json!({"status": status})).await?;
        }
        match error {
            None => {
                let message = format!("MountVolume.NodeExpandVolume succeeded for volume {:?}", volume.name);
                host.event(&volume.pod, "Normal", "FileSystemResizeSuccessful", &message);
                self.save(|record| record.size = size).await?;
            }
            // The specification forbids a retry while the volume is in use.
            Some(error) if error.final_code() == Some(Code::FailedPrecondition) => {
                let message = format!("volume {:?} cannot be expanded while in use: {error}", volume.name);
                host.event(&volume.pod, "Warning", "VolumeResizeFailed", &message);
            }
            Some(error) => return Err(error),
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    fn claim(mode: &str, capacity: &str, state: &str, condition: &str) -> Value {
        json!({"spec": {"accessModes": [mode]}, "status": {"capacity": {"storage": capacity},
            "allocatedResourceStatuses": {"storage": state},
            "conditions": [{"type": "ModifyingVolume"}, {"type": condition}]}})
    }

    #[test]
    fn the_node_expands_after_the_resizer() {
        for (claim, expected) in [
            (claim("ReadWriteOnce", "1Ki", "ControllerResizeInProgress", "Resizing"), Step::Wait),
            (claim("ReadWriteOnce", "1Ki", "", "Resizing"), Step::Wait),
            (claim("ReadWriteOnce", "1Ki", "NodeResizePending", "Resizing"), Step::ExpandAndReport),
            (claim("ReadWriteOnce", "1Ki", "", "FileSystemResizePending"), Step::ExpandAndReport),
            (claim("ReadWriteOnce", "2Ki", "", ""), Step::Nothing),
            (claim("ReadWriteMany", "2Ki", "", ""), Step::ExpandOnly),
        ] {
            assert_eq!(step(&claim, 2048, 1024), expected, "{claim}");
        }
        assert_eq!(step(&claim("ReadWriteMany", "2Ki", "", ""), 2048, 2048), Step::Nothing);
    }

    #[test]
    fn a_final_error_is_written_once_and_success_clears_it() {
        let pending = claim("ReadWriteOnce", "1Ki", "NodeResizeInProgress", "FileSystemResizePending");
        let after = |claim: &Value, status| outcome(claim, "2Ki", Some(&Error::Rpc("NodeExpandVolume", status)), "");
        assert_eq!(after(&pending, Status::unavailable("")), None);
        let failed = json!({"status": after(&pending, Status::out_of_range("too large"))});
        assert_eq!(failed["status"]["allocatedResourceStatuses"]["storage"], "NodeResizeInfeasible");
        assert_eq!(after(&failed, Status::out_of_range("too large")), None);
        assert_eq!(outcome(&failed, "2Ki", None, "").unwrap()["conditions"], json!([{"type": "ModifyingVolume"}]));
    }
}
