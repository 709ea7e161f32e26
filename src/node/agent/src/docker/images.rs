//! Volumes with the content of an image. Old engines mount no images: a Pod gets
//! a copy, which two containers that never run pass on to its directory.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::ImageVolumeSource;
use barque_images::{Lookup, Manager as Images};
use bollard::body_try_stream;
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, HostConfig, Mount};
use bollard::query_parameters::UploadToContainerOptionsBuilder;
use futures::TryStreamExt as _;
use tokio::sync::watch;

use super::create::bind_file;
use crate::engine::{Engine, labels, message};
use crate::pods::backoff::Schedule;
use crate::pods::model::Desired;
use crate::pods::registry;
use crate::volumes::{VolumeError, pod_dir};

/// Where the container that takes a copy in has its directory.
const TARGET: &str = "/volume";
/// Longest time that one copy may take.
const COPY_LIMIT: Duration = Duration::from_mins(10);

/// Makes the volumes of images that are not there yet; they stay as they are
/// while the Pod lives. A Pod that has to go, as `newest` says, waits for none.
pub async fn prepare(
    engine: &Engine,
    images: &Images,
    desired: &Desired,
    mut newest: watch::Receiver<Arc<Desired>>,
) -> Result<(), VolumeError> {
    let made = async {
        for volume in desired.spec().volumes.iter().flatten() {
            let Some(source) = &volume.image else { continue };
            let failed = |problem| VolumeError { volume: volume.name.clone(), problem };
            make(engine, images, desired, &volume.name, source).await.map_err(failed)?;
        }
        Ok::<_, VolumeError>(())
    };
    let gone = async {
        let _ = newest.wait_for(|pod| pod.deleting() || pod.removed).await;
    };
    tokio::select! { done = made => done, () = gone => Ok(()) }
}

/// The delays after failures to make a Pod's volumes, which are shorter if one has a shipped image.
pub fn retries(desired: &Desired, usual: Schedule) -> Schedule {
    let images = desired.spec().volumes.iter().flatten().filter_map(|it| it.image.as_ref()?.reference.as_deref());
    images.fold(usual, |schedule, image| registry::retries(image, schedule))
}

async fn make(
    engine: &Engine,
    images: &Images,
    desired: &Desired,
    volume: &str,
    source: &ImageVolumeSource,
) -> Result<(), String> {
    let path = pod_dir(&engine.data_dir, desired.uid()).join("volumes").join(volume);
    if path.exists() {
        return Ok(());
    }
    let image = fetch(images, desired, source).await?;
    // No volume can have this name.
    let part = path.with_file_name(format!("{volume}.part"));
    let text = |error: io::Error| error.to_string();
    crate::volumes::remove(part.clone()).await.map_err(text)?;
    tokio::fs::create_dir_all(&part).await.map_err(text)?;
    copy(engine, desired.uid(), volume, &image, &part).await.map_err(|error| message(&error))?;
    tokio::fs::rename(&part, &path).await.map_err(text)
}

/// The id of a volume's image, which is pulled by the same rules as a container's.
async fn fetch(images: &Images, desired: &Desired, source: &ImageVolumeSource) -> Result<String, String> {
    let name = source.reference.as_deref().unwrap_or_default();
    let request = registry::request(desired, name, source.pull_policy.as_deref()).map_err(|error| error.to_string())?;
    let failed = |error| format!("failed to pull image {name:?}: {error}");
    match images.lookup(&request).await.map_err(failed)? {
        Lookup::Present(image) => Ok(image.id),
        Lookup::Pull => Ok(images.pull(&request).await.map_err(failed)?.image.id),
        Lookup::NeverPull => Err(format!("image {name:?} is not present with pull policy of Never")),
        Lookup::Importing => Err(registry::IMPORTING.to_owned()),
    }
}

/// Copies what is in an image to a directory.
async fn copy(engine: &Engine, uid: &str, volume: &str, image: &str, directory: &Path) -> Result<(), Error> {
    let body = |mounts: Vec<Mount>| ContainerCreateBody {
        image: Some(image.to_owned()),
        // The engine insists on a command.
        entrypoint: Some(vec!["none".to_owned()]),
        labels: Some(HashMap::from([(labels::UID.to_owned(), uid.to_owned())])),
        host_config: Some(HostConfig { mounts: Some(mounts), ..HostConfig::default() }),
        ..ContainerCreateBody::default()
    };
    let from = engine.create(&format!("barque_{uid}_{volume}_from"), body(Vec::new())).await?;
    let to = engine.create(&format!("barque_{uid}_{volume}_to"), body(vec![bind_file(directory, TARGET)])).await?;
    let content = engine.docker.export_container(&from).map_err(|error| io::Error::other(message(&error)));
    let options = UploadToContainerOptionsBuilder::new().path(TARGET).build();
    let docker = engine.docker.clone().with_timeout(COPY_LIMIT);
    let copied = docker.upload_to_container(&to, Some(options), body_try_stream(content)).await;
    for id in [from, to] {
        engine.remove(&id).await?;
    }
    copied
}
