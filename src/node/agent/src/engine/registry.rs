//! Docker's image store, as the engine of [`barque_images`].

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use barque_images::keyring::Credentials;
use barque_images::{Details, Error, Image, Progress, Reference};
use bollard::auth::DockerCredentials;
use bollard::models::CreateImageInfo;
use bollard::query_parameters::{CreateImageOptionsBuilder, ImportImageOptionsBuilder, RemoveImageOptions};
use bollard::{Docker, body_try_stream};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use super::{Engine, message, time};

/// Longest time that the import of one archive may take.
const LOAD_TIMEOUT: Duration = Duration::from_hours(1);
/// The engine sends the response headers of a pull with its first message, which may wait
/// for a download slot. The deadline on progress ends a stalled pull long before this.
const PULL_RESPONSE_TIMEOUT: Duration = Duration::from_hours(24);
const LOAD_CHUNK_BYTES: usize = 256 * 1024;

#[async_trait]
impl barque_images::Engine for Engine {
    async fn inspect(&self, name: &str) -> Result<Option<Image>, Error> {
        Ok(self.image(name).await.map_err(failed)?.map(|image| {
            let names = image.repo_digests.iter().chain(&image.repo_tags).flatten();
            Image {
                names: names.filter_map(|name| name.parse().ok()).collect(),
                id: image.id.unwrap_or_default(),
                size: image.size.unwrap_or_default(),
                user: image.config.and_then(|config| config.user).unwrap_or_default(),
            }
        }))
    }

    fn pull(&self, image: &Reference, credentials: Option<&Credentials>) -> BoxStream<'_, Result<Progress, Error>> {
        let progress = |step: CreateImageInfo| Progress {
            layer: step.id.unwrap_or_default(),
            status: step.status.unwrap_or_default(),
            current: step.progress_detail.and_then(|detail| detail.current).unwrap_or_default(),
        };
        let client = self.docker.clone().with_timeout(PULL_RESPONSE_TIMEOUT);
        pull_with(&self.docker, &client, image, credentials).map_ok(progress).map_err(failed).boxed()
    }

    async fn load(&self, archive: &Path) -> Result<Vec<String>, Error> {
        let file = tokio::fs::File::open(archive).await.map_err(|error| failed(error.into()))?;
        loaded_names(&self.import(Box::new(file.into_std().await)).await?)
    }
}

impl Engine {
    /// Imports an archive of one image, and returns its name or id.
    pub(crate) async fn load_one(&self, archive: Box<dyn Read + Send>) -> Result<String, Error> {
        let output = self.import(archive).await?;
        let loaded = loaded_names(&output);
        // The containerd image store keeps an image that it cannot unpack, which would count as present.
        let broken = output.lines().find_map(loaded_name).filter(|_| loaded.is_err());
        if let Some(image) = broken
            && let Err(error) = self.docker.remove_image(&image, None::<RemoveImageOptions>, None).await
        {
            tracing::warn!(image, error = message(&error), "cannot remove an image that failed to load");
        }
        loaded?.pop().ok_or(Error::Vanished)
    }

    pub(crate) async fn image_details(&self, id: &str) -> Result<Details, Error> {
        let image = self.inspect_image(id).await.map_err(failed)?;
        Ok(Details {
            created: time(image.created.as_deref())
                .map_or(0, |at| i64::try_from(at.as_nanosecond()).unwrap_or(i64::MAX)),
            platform: format!("{}/{}", image.os.unwrap_or_default(), image.architecture.unwrap_or_default()),
            layers: image.root_fs.and_then(|root| root.layers).unwrap_or_default(),
        })
    }

    /// A name's digest in its registry. Nothing is pulled.
    pub(crate) async fn registry_digest(
        &self,
        image: &Reference,
        login: Option<&Credentials>,
    ) -> Result<String, Error> {
        let found = self.docker.inspect_registry_image(&image.to_string(), for_engine(image, login)).await;
        found.map_err(failed)?.descriptor.digest.ok_or_else(|| Error::Engine("the registry sent no digest".to_owned()))
    }

    /// The output of `docker load`.
    async fn import(&self, archive: Box<dyn Read + Send>) -> Result<String, Error> {
        let options = ImportImageOptionsBuilder::new().quiet(true).build();
        let docker = self.docker.clone().with_timeout(LOAD_TIMEOUT);
        let lines = docker.import_image(options, body_try_stream(chunks(archive)), None);
        let output = lines.map_ok(|line| line.stream.unwrap_or_default()).boxed().try_collect::<String>();
        let output = tokio::time::timeout(LOAD_TIMEOUT, output).await.map_err(|_| Error::Stalled(LOAD_TIMEOUT))?;
        output.map_err(failed)
    }
}

fn chunks(archive: impl Read + Send + 'static) -> BoxStream<'static, io::Result<Bytes>> {
    let chunks = stream::try_unfold(archive, |mut archive| async move {
        let read = tokio::task::spawn_blocking(move || {
            let mut chunk = Vec::with_capacity(LOAD_CHUNK_BYTES);
            let read = Read::take(&mut archive, LOAD_CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
            io::Result::Ok((read > 0).then_some((Bytes::from(chunk), archive)))
        });
        read.await.map_err(io::Error::other)?
    });
    chunks.boxed()
}

fn loaded_name(line: &str) -> Option<String> {
    Some(line.strip_prefix("Loaded image")?.split_once(": ")?.1.trim().to_owned())
}

fn failed(error: bollard::errors::Error) -> Error {
    Error::Engine(message(&error))
}

/// The containerd image store reports a failure to unpack as ordinary output.
fn loaded_names(output: &str) -> Result<Vec<String>, Error> {
    if let Some(line) = output.lines().find(|line| line.starts_with("Error ")) {
        return Err(Error::Engine(line.to_owned()));
    }
    let names: Vec<String> = output.lines().filter_map(loaded_name).collect();
    if names.is_empty() { Err(Error::Engine("the archive holds no image".to_owned())) } else { Ok(names) }
}

/// Parses a name, or refuses it with the status that the engine would use.
pub fn parse(name: &str) -> Result<Reference, bollard::errors::Error> {
    let refusal = |message| bollard::errors::Error::DockerResponseServerError { status_code: 400, message };
    name.parse::<Reference>().map_err(|error| refusal(error.to_string()))
}

/// One attempt to pull, as the engine's progress messages.
pub fn pull<'a>(
    docker: &'a Docker,
    image: &Reference,
    credentials: Option<&Credentials>,
) -> BoxStream<'a, Result<CreateImageInfo, bollard::errors::Error>> {
    pull_with(docker, docker, image, credentials)
}

/// As [`pull`], with the download requested by `client`, which may have another timeout.
fn pull_with<'a>(
    docker: &'a Docker,
    client: &Docker,
    image: &Reference,
    credentials: Option<&Credentials>,
) -> BoxStream<'a, Result<CreateImageInfo, bollard::errors::Error>> {
    let credentials = for_engine(image, credentials);
    let options = CreateImageOptionsBuilder::new().from_image(&image.to_string()).build();
    let steps = client.create_image(Some(options), None, credentials.clone()).boxed();
    if !image.has_digest() {
        return steps;
    }
    // The classic image store serves a cached digest whatever the credentials are.
    // Unless a layer was downloaded, the registry has yet to accept them.
    let downloaded = Arc::new(AtomicBool::new(false));
    let (seen, name) = (Arc::clone(&downloaded), image.to_string());
    let steps = steps.map_ok(move |step| {
        seen.fetch_or(step.status.as_deref() == Some("Pull complete"), Ordering::Relaxed);
        step
    });
    let authorize = async move {
        if !downloaded.load(Ordering::Relaxed) {
            docker.inspect_registry_image(&name, credentials).await?;
        }
        Ok::<_, bollard::errors::Error>(CreateImageInfo::default())
    };
    steps.chain(stream::once(authorize)).boxed()
}

fn for_engine(image: &Reference, credentials: Option<&Credentials>) -> Option<DockerCredentials> {
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    credentials.map(|credentials| DockerCredentials {
        username: given(&credentials.username),
        password: given(&credentials.password),
        identitytoken: given(&credentials.identity_token),
        // Not the entry's key, which may be a pattern: the containerd image store compares it with the host.
        serveraddress: given(image.server()),
        ..DockerCredentials::default()
    })
}

/// `imageID` of a container's status: a digest to pull by, preferably in the repository that the Pod names.
pub fn status_id(image: &Image, name: Option<&str>) -> String {
    let wanted = name.and_then(|name| name.parse::<Reference>().ok());
    let distance = |digest: &&Reference| {
        wanted.as_ref().map(|it| (it.repository() != digest.repository(), it.to_string() != digest.to_string()))
    };
    match image.names.iter().filter(|name| name.has_digest()).min_by_key(distance) {
        Some(digest) => format!("docker-pullable://{}", digest.as_written()),
        None => format!("docker://{}", image.id),
    }
}
