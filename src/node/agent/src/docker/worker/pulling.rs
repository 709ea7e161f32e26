//! Gets a container's image, and reports pulls with the kubelet's events and reasons.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Container;
use barque_images::{Error, Image, Lookup, PullPolicy, Pulled, Request};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

use super::{Answer, Worker};
use crate::pods::backoff::{CONFIG, CRASH, Schedule};
use crate::pods::model::{Desired, Failure, Pull, Waiting};
use crate::pods::registry;

/// Between checks whether the node's archives are imported, or the engine is back.
const SOON: Schedule = Schedule { initial: 1, maximum: 4 };

impl Worker {
    /// The image to create a container from. Without one a pull has begun, or the reason is noted.
    pub(in crate::docker) async fn image_for(
        &mut self,
        desired: &Desired,
        container: &Container,
        path: &str,
    ) -> Option<Image> {
        let (name, text) = (&container.name, container.image.as_deref().unwrap_or_default());
        self.images.insert(name.clone(), text.to_owned());
        let pulled = self.memory.pulls.remove(name) == Some(Pull::Done);
        let (event, reason, message, schedule) =
            match registry::request(desired, text, container.image_pull_policy.as_deref()) {
                Ok(mut request) => {
                    if pulled {
                        request.policy = PullPolicy::IfNotPresent;
                    }
                    match self.shared.images.lookup(&request).await {
                        Ok(Lookup::Present(image)) => {
                            if !pulled {
                                let message = format!("Container image \"{text}\" already present on machine");
                                self.tell(desired, "Normal", "Pulled", &message, path);
                            }
                            return Some(image);
                        }
                        Ok(Lookup::Pull) if !pulled => {
                            self.begin_pull(desired, name, request, path);
                            return None;
                        }
                        Ok(Lookup::Pull) => {
                            ("Failed", "ErrImagePull", Error::Vanished.to_string(), registry::retries(text, CRASH))
                        }
                        Ok(Lookup::Importing) => {
                            self.retry_start(name, "ContainerCreating", registry::IMPORTING.to_owned(), SOON);
                            return None;
                        }
                        Ok(Lookup::NeverPull) => {
                            let message =
                                format!("Container image \"{text}\" is not present with pull policy of Never");
                            ("ErrImageNeverPull", "ErrImageNeverPull", message, CONFIG)
                        }
                        Err(error) => (
                            "InspectFailed",
                            "ImageInspectError",
                            format!("Failed to inspect image {text:?}: {error}"),
                            SOON,
                        ),
                    }
                }
                Err(cause @ registry::Unusable::Reference(..)) => (
                    "InspectFailed",
                    "InvalidImageName",
                    format!("Failed to apply default image tag {text:?}: {cause}"),
                    CONFIG,
                ),
                Err(error) => ("InspectFailed", "InvalidImageName", error.to_string(), CONFIG),
            };
        self.tell(desired, "Warning", event, &message, path);
        self.tell(desired, "Warning", "Failed", &format!("Error: {reason}"), path);
        self.retry_start(name, reason, message, schedule);
        None
    }

    fn retry_start(&mut self, name: &str, reason: &str, message: String, schedule: Schedule) -> Failure {
        let waiting = Waiting { reason: reason.to_owned(), message };
        let before = self.memory.starts.get(name).filter(|failure| failure.waiting.reason == reason);
        let failure = Failure::after(before, waiting, self.now(), schedule);
        self.memory.starts.insert(name.to_owned(), failure.clone());
        failure
    }

    fn begin_pull(&mut self, desired: &Desired, container: &str, request: Request, path: &str) {
        if let Some(warning) = registry::missing_secrets(desired) {
            self.tell(desired, "Warning", "FailedToRetrieveImagePullSecret", &warning, "");
        }
        let (name, image) = (container.to_owned(), request.image.as_written().to_owned());
        self.tell(desired, "Normal", "Pulling", &format!("Pulling image \"{image}\""), path);
        let (images, answers) = (Arc::clone(&self.shared.images), self.answers.0.clone());
        let pull = async move {
            let begun = Instant::now();
            let result = images.pull(&request).await;
            let _ = answers.send(Answer::Pulled { name, image, took: begun.elapsed(), result }).await;
        };
        let task = tokio::spawn(pull.in_current_span());
        self.memory.pulls.insert(container.to_owned(), Pull::Running);
        self.pulls.insert(container.to_owned(), AbortOnDropHandle::new(task));
    }

    /// Takes the result of a pull; `total` includes the time in the queue.
    pub(super) fn pull_ended(
        &mut self,
        desired: &Desired,
        name: String,
        image: &str,
        total: Duration,
        result: Result<Pulled, Error>,
    ) {
        // The pull may have been cancelled while its result was on the way.
        if self.images.get(&name).is_none_or(|wanted| wanted != image) || self.pulls.remove(&name).is_none() {
            return;
        }
        let Some((kind, _)) = desired.container(&name) else { return };
        let path = kind.field_path(&name);
        self.shared.metrics.operation("pull_image", result.is_ok(), total);
        let state = match result {
            Ok(pulled) => {
                let (took, total, size) = (pulled.took.as_secs_f64(), total.as_secs_f64(), pulled.image.size);
                let times = format!("{took:.3}s ({total:.3}s including waiting)");
                let message = format!("Successfully pulled image \"{image}\" in {times}. Image size: {size} bytes.");
                self.tell(desired, "Normal", "Pulled", &message, &path);
                Pull::Done
            }
            Err(error) => {
                self.tell(desired, "Warning", "Failed", &format!("Failed to pull image \"{image}\": {error}"), &path);
                self.tell(desired, "Warning", "Failed", "Error: ErrImagePull", &path);
                let schedule = registry::retries(image, CRASH);
                Pull::Failed(self.retry_start(&name, "ErrImagePull", error.to_string(), schedule))
            }
        };
        self.memory.pulls.insert(name, state);
    }

    /// Cancels the pulls of a Pod that ends, and the pull and back-off of a container with a new image.
    pub(super) fn cancel_stale_pulls(&mut self, desired: &Desired) {
        if desired.deleting() || desired.removed || self.memory.verdict.is_some() {
            self.pulls.clear();
            self.memory.pulls.retain(|_, pull| *pull != Pull::Running);
        }
        self.images.retain(|name, image| {
            let current =
                desired.container(name).is_some_and(|(_, it)| it.image.as_deref().unwrap_or_default() == image);
            if !current {
                self.pulls.remove(name);
                self.memory.pulls.remove(name);
                self.memory.starts.remove(name);
            }
            current
        });
    }
}
