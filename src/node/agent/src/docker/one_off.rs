//! Attaches to the container of `barque run` before it starts, and holds the streams for the client.
//! A later attach would miss the first output, and a log has neither separate streams nor exact bytes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::compose::ONE_OFF;
use barque_api::k8s_openapi::api::core::v1::Container;
use bollard::container::AttachContainerResults;
use bollard::query_parameters::AttachContainerOptionsBuilder;
use parking_lot::Mutex;
use tonic::Status;

use crate::engine::Engine;
use crate::pods::compose::annotation;
use crate::pods::model::Desired;

/// Until then, a container that has filled the engine's buffer waits for its client.
const HOLD_TIMEOUT: Duration = Duration::from_mins(2);

/// A container's id and streams.
pub type Attached = (String, AttachContainerResults);

/// By the UIDs of their Pods.
#[derive(Default)]
pub struct HeldStreams(Arc<Mutex<HashMap<String, Attached>>>);

fn is_one_off(desired: &Desired, container: &str) -> bool {
    annotation(&desired.pod, ONE_OFF) == Some(container)
}

impl HeldStreams {
    /// Does nothing for other containers. After a failure, [`Self::take`] tells the client.
    pub async fn hold(&self, engine: &Engine, desired: &Desired, container: &Container, id: &str) {
        if !is_one_off(desired, &container.name) {
            return;
        }
        let options = AttachContainerOptionsBuilder::new().stream(true).stdout(true).stderr(true);
        let options = options.stdin(container.stdin == Some(true)).build();
        match engine.docker.attach_container(id, Some(options)).await {
            Ok(streams) => {
                let (all, uid) = (Arc::clone(&self.0), desired.uid().to_owned());
                all.lock().insert(uid.clone(), (id.to_owned(), streams));
                tokio::spawn(async move {
                    tokio::time::sleep(HOLD_TIMEOUT).await;
                    all.lock().remove(&uid);
                });
            }
            Err(error) => tracing::warn!(pod = desired.full_name(), %error, "cannot attach to a one-off container"),
        }
    }

    /// `None` for other containers.
    pub fn take(&self, desired: &Desired, container: &str) -> Result<Option<Attached>, Status> {
        if !is_one_off(desired, container) {
            return Ok(None);
        }
        let held = self.0.lock().remove(desired.uid());
        held.map(Some).ok_or_else(|| Status::failed_precondition("this one-off container's output is only in its log"))
    }
}
