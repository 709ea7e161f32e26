//! What a Compose project needs to know of an image, and the volumes that the image declares.

use barque_api::compose::INSPECT;
use bollard::errors::Error;
use bollard::models::ContainerCreateBody;

use super::{Container, Desired, Worker, message};
use crate::docker::anonymous_volumes;
use crate::pods::compose;

impl Worker {
    /// Describes a container's image instead of starting it, if that is all that the Pod is for.
    pub(super) async fn only_describe(
        &mut self,
        desired: &Desired,
        container: &Container,
        image_id: &str,
    ) -> Result<bool, Error> {
        if compose::annotation(&desired.pod, INSPECT).is_none() {
            return Ok(false);
        }
        let config = self.shared.engine.inspect_image(image_id).await?.config.unwrap_or_default();
        let now = self.now();
        compose::report(&mut self.memory, &container.name, &compose::describe(container, config), now);
        Ok(true)
    }

    /// Called after each look at the engine, and so before any container is removed.
    pub(super) async fn hold_anonymous_volumes(&mut self, desired: &Desired) {
        if let Err(error) = self.find_anonymous_volumes(desired).await {
            tracing::warn!(pod = desired.full_name(), error = message(&error), "cannot keep the image's volumes");
        }
    }

    async fn find_anonymous_volumes(&mut self, desired: &Desired) -> Result<(), Error> {
        let service = compose::service(&desired.pod).filter(|_| self.anonymous_volumes.is_none());
        if let Some(latest) = service.and_then(|service| self.seen.latest(&service.name)) {
            let site = self.shared.site.read().clone();
            self.anonymous_volumes = anonymous_volumes::hold(&self.shared.engine, &site, desired, &latest.id).await?;
        }
        Ok(())
    }

    /// Gives a Compose service's container the anonymous volumes of its earlier attempts.
    pub(super) async fn mount_anonymous_volumes(
        &mut self,
        desired: &Desired,
        container: &Container,
        path: &str,
        body: &mut ContainerCreateBody,
    ) -> Result<(), Error> {
        if compose::service(&desired.pod).is_none_or(|service| service.name != container.name) {
            return Ok(());
        }
        self.find_anonymous_volumes(desired).await?;
        let mounts = self.anonymous_volumes.iter().flatten().map(anonymous_volumes::Volume::mount);
        body.host_config.get_or_insert_default().mounts.get_or_insert_default().extend(mounts);
        if desired.restart_policy() == "Always" {
            let image = self.shared.engine.inspect_image(body.image.as_deref().unwrap_or_default()).await?;
            for warning in compose::warnings(container, image.config.and_then(|it| it.volumes).unwrap_or_default()) {
                self.tell(desired, "Warning", "ImageVolumeNotKept", &warning, path);
            }
        }
        Ok(())
    }
}
