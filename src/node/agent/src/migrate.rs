//! Readers of what earlier releases left on a node.
//!
//! Two such forms are read where today's code must handle them anyway: a state file with plain objects
//! ([`crate::state`]), and a container without a record, which a crash can leave too.

use std::path::{Path, PathBuf};
use std::{fs, io};

use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_config::AgentError;
use serde_json::Value;

use crate::pods::model::Desired;
use crate::state_key::StateKey;

/// How far the clocks of two masters may differ.
const SKEW_SECONDS: i64 = 1;
/// The scheduler binds a Pod within this time after its volume was provisioned.
const BIND_SECONDS: i64 = 60;

/// Drops the retired key `defaults` from the document of an agent's file.
pub(crate) fn options(document: &mut Value) {
    if let Some(options) = document.as_object_mut() {
        options.retain(|key, _| key != "defaults");
    }
}

/// Encrypts a state file that was set aside in plain text, because it holds Secrets.
pub(crate) fn damaged_state(path: &Path, key: &StateKey) -> Result<(), AgentError> {
    let is_plain = |text: &Vec<u8>| String::from_utf8_lossy(text).contains(r#""json":"#);
    let Some(text) = fs::read(path).ok().filter(is_plain) else { return Ok(()) };
    key.save()?;
    fs::write(path, key.encrypt(text)).map_err(AgentError::file("write", path))
}

/// The node-local volumes of an agent that kept no records of them. If it `ran_before` in this data directory,
/// the directories in `volumes` are its own, also the empty ones.
pub(crate) fn unrecorded_volumes(volumes: &Path, ran_before: bool) -> io::Result<Vec<PathBuf>> {
    if !ran_before || !volumes.exists() {
        return Ok(Vec::new());
    }
    fs::read_dir(volumes)?.map(|entry| Ok(entry?.path())).collect()
}

/// Whether a volume that is not marked as unused still waits for this Pod's first start. Releases without that
/// mark provisioned a volume between the creation and the binding of its first Pod.
pub(crate) fn was_provisioned_for(volume: &PersistentVolume, desired: &Desired) -> bool {
    let second = |time: &Option<Time>| time.as_ref().map(|time| time.0.as_second());
    let times = second(&desired.pod.metadata.creation_timestamp).zip(second(&volume.metadata.creation_timestamp));
    let Some((created, provisioned)) = times else { return false };
    let mut conditions = desired.pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let scheduled = conditions.find(|condition| condition.type_ == "PodScheduled");
    let bound = scheduled.and_then(|condition| second(&condition.last_transition_time));
    !desired.accepted()
        && created <= provisioned + SKEW_SECONDS
        && bound.is_none_or(|bound| bound <= provisioned + BIND_SECONDS)
}
