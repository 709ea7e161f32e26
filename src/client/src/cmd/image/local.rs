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

pub struct Local {
    /// The last part of its name, which its shipped name keeps.
    pub repository: String,
    /// Unlike a tag, it cannot change while the command runs.
    pub id: String,
    /// Whether it has a tag other than the temporary one of a push.
    pub is_tagged: bool,
    pub platform: String,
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
    os: String,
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
            description: Image::from_config(String::new(), &found.config),
            id: found.id,
            command,
            service: None,
        })
    }

    pub(super) async fn save(&self) -> Result<Saved, ImageError> {
        let id = self.id.clone();
        blocking(move || {
            let directory = temporary_directory();
            let file = save_in(&directory, &id).map_err(|source| ImageError::Save { directory, source })?;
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
fn save_in(directory: &Path, id: &str) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut command = Command::new("docker");
    command.args(["save", "--", id]);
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
