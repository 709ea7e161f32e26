//! Takes an image from Docker by a push to this command, which unlike `docker save` skips known layers (RFD 0031).

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use barque_images::shipped::{Blob, Digest, MAX_CONFIG_BYTES};
use barque_process::run::Run;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::error::ImageError;
use super::listener::{REPOSITORY, Received, Registry, Spooled};
use super::local::{Local, SAVE_TIMEOUT, query, temporary_directory};

/// A daemon that can reach the listener does so at once.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Why `docker save` must be used instead.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    #[error("the image has no tag, so removing the temporary one would delete it")]
    Untagged,
    #[error("the Docker daemon is on another machine")]
    Remote,
    #[error("the Docker daemon is in a virtual machine")]
    VirtualMachine,
    #[error("the Docker daemon does not reach this command")]
    Silent,
    #[error("Docker pushed {0} images for the platform")]
    Images(usize),
    #[error("a layer is missing, or is neither plain nor gzip")]
    Layer,
    #[error("cannot receive the push")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Docker(#[from] ImageError),
}

/// An image as Docker pushed it.
pub struct Pushed {
    pub config: Blob,
    pub layers: Vec<Blob>,
    /// Without those that were claimed.
    pub files: BTreeMap<Digest, Spooled>,
}

#[derive(Deserialize)]
struct Manifest {
    config: Descriptor,
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    #[serde(default)]
    media_type: String,
    digest: Digest,
    size: u64,
}

#[derive(Deserialize)]
struct Config {
    os: String,
    architecture: String,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Vec<Digest>,
}

/// Docker is told that the `claimed` layers, with these sizes, are there already.
pub async fn push(local: &Local, claimed: BTreeMap<Digest, u64>) -> Result<Pushed, PushError> {
    if !local.is_tagged {
        return Err(PushError::Untagged);
    }
    if is_in_virtual_machine().await {
        return Err(PushError::VirtualMachine);
    }
    let host = query("context inspect", &["--format", "{{.Endpoints.docker.Host}}"]).await?;
    // A remote daemon would push to a port of its own machine.
    if !host.starts_with("unix://") {
        return Err(PushError::Remote);
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?.to_string();
    let login = STANDARD.encode(format!("barque:{}", barque_model::hex::encode(&rand::random::<[u8; 24]>())));
    // In a file, because other users can read arguments.
    let settings = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;
    let auths = BTreeMap::from([(address.as_str(), json!({"auth": login}))]);
    std::fs::write(settings.path().join("config.json"), json!({"auths": auths}).to_string())?;
    let registry = Registry::new(&login, claimed, temporary_directory());

    let tag = format!("{address}/{REPOSITORY}:latest");
    let mut command = Command::new("docker");
    command.arg("--config").arg(settings.path()).args(["--host", host.trim(), "push", "--quiet"]);
    command.args(local.platform_flag()).arg(&tag);
    command.env_remove("DOCKER_CONTEXT").env_remove("DOCKER_CONTENT_TRUST").env_remove("DOCKER_AUTH_CONFIG");
    query("tag", &[local.id.as_str(), tag.as_str()]).await?;
    let (outcome, ()) = tokio::join!(receive(&registry, &listener, &mut command), remove_stale_tags());
    untag(&tag).await;
    outcome?;
    let received = std::mem::take(&mut *registry.received.lock());
    assemble(received, &registry.claimed, &local.platform)
}

/// Such a daemon has a Unix socket here, but its own loopback interface. A push would fail for each image, after up to
/// [`FIRST_REQUEST_TIMEOUT`]. Docker Desktop has a virtual machine on Linux and WSL too.
async fn is_in_virtual_machine() -> bool {
    let is_desktop = |product: String| product.starts_with("Docker Desktop");
    !cfg!(target_os = "linux")
        || query("version", &["--format", "{{.Server.Platform.Name}}"]).await.is_ok_and(is_desktop)
}

async fn receive(registry: &Arc<Registry>, listener: &TcpListener, command: &mut Command) -> Result<(), PushError> {
    tokio::select! {
        ended = Run::new(command, SAVE_TIMEOUT).output() => {
            ended.map(drop).map_err(|error| ImageError::Docker { step: "push", error }.into())
        }
        Err(error) = Arc::clone(registry).serve(listener) => Err(error.into()),
        Err(_) = timeout(FIRST_REQUEST_TIMEOUT, registry.heard.notified()) => Err(PushError::Silent),
    }
}

/// Those of commands that were killed. One that still runs holds its port.
async fn remove_stale_tags() {
    let filter = format!("reference=127.0.0.1:*/{REPOSITORY}");
    // What is missed now is found by the next command.
    let listed = query("images", &["--filter", filter.as_str(), "--format", "{{.Repository}}"]).await;
    for repository in listed.unwrap_or_default().lines() {
        if let Some((address, REPOSITORY)) = repository.split_once('/')
            && TcpListener::bind(address).await.is_ok()
        {
            untag(repository).await;
        }
    }
}

async fn untag(tag: &str) {
    if let Err(error) = query("rmi", &["--no-prune", tag]).await {
        tracing::debug!(tag, %error, "cannot remove a temporary tag");
    }
}

/// Finds the platform's image among indexes, attestations and the images of other platforms.
fn assemble(received: Received, claimed: &BTreeMap<Digest, u64>, platform: &str) -> Result<Pushed, PushError> {
    let Received { files, manifests } = received;
    let image = |json: &[u8]| {
        let manifest: Manifest = serde_json::from_slice(json).ok()?;
        let file = files.get(&manifest.config.digest).filter(|file| file.size <= MAX_CONFIG_BYTES)?;
        let config: Config = serde_json::from_reader(io::BufReader::new(file.clone())).ok()?;
        (format!("{}/{}", config.os, config.architecture) == platform).then_some((manifest, config.rootfs.diff_ids))
    };
    let images: Vec<(Manifest, Vec<Digest>)> = manifests.iter().filter_map(|json| image(json)).collect();
    let [(manifest, diff_ids)] = images.as_slice() else { return Err(PushError::Images(images.len())) };
    let is_usable = |(layer, diff_id): (&Descriptor, &Digest)| {
        let size = files.get(&layer.digest).map(|file| file.size).or_else(|| claimed.get(&layer.digest).copied());
        size == Some(layer.size) && (layer.digest == *diff_id || layer.media_type.ends_with("gzip"))
    };
    if manifest.layers.len() != diff_ids.len() || !manifest.layers.iter().zip(diff_ids).all(is_usable) {
        return Err(PushError::Layer);
    }
    let blob = |file: &Descriptor| Blob { digest: file.digest.clone(), size: file.size };
    Ok(Pushed { config: blob(&manifest.config), layers: manifest.layers.iter().map(blob).collect(), files })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use serde_json::Value;

    use super::super::listener::digest_of;
    use super::*;

    fn describe(media_type: &str, content: &str) -> Value {
        let digest = format!("sha256:{}", digest_of(content.as_bytes()));
        json!({"mediaType": media_type, "digest": digest, "size": content.len()})
    }

    /// Each image is an architecture, and the media type and content of its layer. Docker sends `new`, not `known`.
    fn layers(images: &[(&str, &str, &str)]) -> Result<Vec<Blob>, PushError> {
        let mut received = Received { manifests: vec![r#"{"manifests": []}"#.into()], ..Received::default() };
        for (architecture, media_type, layer) in images {
            let rootfs = json!({"diff_ids": [digest_of(b"known")]});
            let config = json!({"os": "linux", "architecture": architecture, "rootfs": rootfs}).to_string();
            for content in [config.as_str(), "new"] {
                let mut file = tempfile::tempfile().unwrap();
                file.write_all(content.as_bytes()).unwrap();
                received.files.insert(digest_of(content.as_bytes()), Spooled::new(file, content.len() as u64));
            }
            let manifest = json!({"config": describe("json", &config), "layers": [describe(media_type, layer)]});
            received.manifests.push(manifest.to_string().into());
        }
        let claimed = BTreeMap::from([(digest_of(b"known"), 5)]);
        assemble(received, &claimed, "linux/amd64").map(|pushed| pushed.layers)
    }

    #[test]
    fn a_push_has_one_image_of_the_platform_with_layers_that_a_node_can_check() {
        let (own, attestation) = (("amd64", "tar+gzip", "new"), ("unknown", "json", "absent"));
        assert_eq!(layers(&[attestation, own]).unwrap(), [Blob { digest: digest_of(b"new"), size: 3 }]);
        assert_eq!(layers(&[("amd64", "tar", "known")]).unwrap(), [Blob { digest: digest_of(b"known"), size: 5 }]);
        assert!(matches!(layers(&[attestation]), Err(PushError::Images(0))));
        assert!(matches!(layers(&[own, own]), Err(PushError::Images(2))));
        for image in [("amd64", "tar+zstd", "new"), ("amd64", "tar+gzip", "absent")] {
            assert!(matches!(layers(&[image]), Err(PushError::Layer)), "{image:?}");
        }
    }
}
