//! An image in the user's Docker, through the `docker` command, which has the user's context.

use std::fs::File;
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_api::compose::Image;
use barque_images::Reference;
use barque_images::saved::Saved;
use barque_process::run::Run;
use serde::Deserialize;
use serde_json::Value;

use super::error::ImageError;
use super::listener::REPOSITORY;

const QUERY_TIMEOUT: Duration = Duration::from_mins(1);
pub(super) const SAVE_TIMEOUT: Duration = Duration::from_hours(2);

#[derive(Clone)]
pub struct Local {
    /// The last part of its name, which its shipped name keeps.
    pub repository: String,
    /// Unlike a tag, it cannot change while the command runs.
    pub id: String,
    /// Whether it has a tag other than the temporary one of a push.
    pub is_tagged: bool,
    pub platform: String,
    /// Docker would take another platform of this image, unless it is told this one.
    is_variant: bool,
    pub description: Image,
    /// How to ship it again.
    pub command: String,
    /// The Compose service that it was built for.
    pub service: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    id: String,
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    config: Value,
}

impl Local {
    pub async fn inspect(image: &Reference, command: String) -> Result<Self, ImageError> {
        let last = image.path().rsplit('/').next().filter(|_| !image.is_id());
        Self::inspect_as(image.as_written(), last.unwrap_or("image"), command).await
    }

    pub async fn inspect_as(image: &str, repository: &str, command: String) -> Result<Self, ImageError> {
        let json = query("image inspect", &["--", image]).await?;
        let [found]: [Inspected; 1] = serde_json::from_str(&json).map_err(ImageError::Description)?;
        let temporary = format!("/{REPOSITORY}:latest");
        Ok(Self {
            repository: repository.to_owned(),
            is_tagged: found.repo_tags.iter().flatten().any(|tag| !tag.ends_with(&temporary)),
            platform: format!("{}/{}", found.os, found.architecture),
            is_variant: false,
            description: Image::from_config(String::new(), &found.config),
            id: found.id,
            command,
            service: None,
        })
    }

    /// The image for one of these platforms if Docker has that, and otherwise this one.
    ///
    /// The containerd image store keeps several platforms under one id. It describes the engine's own, or nothing if
    /// that was not pulled.
    pub async fn variant_for(&self, platforms: &[String]) -> Self {
        if platforms.contains(&self.platform) {
            return self.clone();
        }
        for platform in platforms {
            let flag = format!("--platform={platform}");
            // It fails if Docker lacks the platform, or the flag.
            if let Ok(json) = query("image inspect", &[flag.as_str(), "--", self.id.as_str()]).await
                && let Ok([found]) = serde_json::from_str::<[Inspected; 1]>(&json)
                && format!("{}/{}", found.os, found.architecture) == *platform
            {
                let description = Image::from_config(String::new(), &found.config);
                return Self { platform: platform.clone(), is_variant: true, description, ..self.clone() };
            }
        }
        self.clone()
    }

    /// For `docker save` and `docker push`. A Docker that can inspect a variant has the flag there too.
    pub(super) fn platform_flag(&self) -> Option<String> {
        self.is_variant.then(|| format!("--platform={}", self.platform))
    }

    pub(super) async fn save(&self) -> Result<Saved, ImageError> {
        let (id, flag) = (self.id.clone(), self.platform_flag());
        blocking(move || {
            let directory = temporary_directory();
            let file = save_in(&directory, &id, flag).map_err(|source| ImageError::Save { directory, source })?;
            Ok(Saved::open(file)?)
        })
        .await
    }
}

/// Whether the `docker` command exists, and reaches its daemon.
pub async fn has_docker() -> bool {
    query("version", &[]).await.is_ok()
}

pub(super) async fn query(step: &'static str, arguments: &[&str]) -> Result<String, ImageError> {
    let mut command = Command::new("docker");
    command.args(step.split(' ')).args(arguments);
    Run::new(&mut command, QUERY_TIMEOUT).output().await.map_err(|error| ImageError::Docker { step, error })
}

/// `/tmp` comes last, because it is often in memory.
pub(super) fn temporary_directory() -> PathBuf {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| std::env::home_dir().map(|home| home.join(".cache")));
    let mut on_disk = cache.into_iter().chain([PathBuf::from("/var/tmp")]);
    let found = variable("TMPDIR").or_else(|| on_disk.find(|directory| tempfile::tempfile_in(directory).is_ok()));
    found.unwrap_or_else(|| PathBuf::from("/tmp"))
}

/// The file has no name, so an interrupted command leaves nothing behind.
fn save_in(directory: &Path, id: &str, platform_flag: Option<String>) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut command = Command::new("docker");
    command.arg("save").args(platform_flag).args(["--", id]);
    let run = Run::new(&mut command, SAVE_TIMEOUT).stdio(Stdio::null(), file.try_clone()?.into(), Stdio::piped());
    run.output_blocking().map_err(|error| io::Error::other(format!("`docker save` failed: {}", error.message())))?;
    file.rewind()?;
    Ok(file)
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ImageError> + Send + 'static,
) -> Result<T, ImageError> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
