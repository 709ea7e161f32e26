//! Fills empty volumes with the image's files and owner, as Docker does and Kubernetes does not.
//!
//! The engine makes the copy: it fills the empty volumes of a container that it creates. So the
//! directory becomes a volume of the engine, for a container that never runs.
//! The engine writes as root, and a running container could swap a copied directory for a link
//! to the host's files meanwhile. So the engine gets a mount that follows no links.
//!
//! A Pod can name the one that it replaces. What that wrote to an [anonymous volume](anonymous_volumes)
//! at the same path is then copied instead.
//!
//! A marker file outlives an interrupted copy, so that no container starts on half of it.
//! Nothing in a volume is ever deleted, except an empty `lost+found`.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use barque_api::compose::POPULATE_FROM;
use barque_api::k8s_openapi::api::core::v1::{Container, Volume};
use bollard::errors::Error as EngineError;
use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType, VolumeCreateRequest};
use bollard::query_parameters::RemoveVolumeOptions;
use tokio::sync::Mutex;

use super::support::Support;
use crate::docker::{anonymous_volumes, create};
use crate::engine::{Engine, is_status, message};
use crate::node::line_of;
use crate::pods::compose;
use crate::pods::env::{ConfigError, Environment};
use crate::pods::model::{Desired, claim, stable_hash};
use crate::volumes::node_volumes::archive;
use crate::volumes::{SUB_PATHS, Source, is_read_only, make_private, pod_dir, sub_path_key, sub_path_of};

/// Annotation of a Pod: a JSON list of the mount paths to fill.
const ANNOTATION: &str = "barque.dev/populate";
/// The volumes of Compose's global services, as `NAMESPACE/NAME`.
/// The engine writes as root, so no other `hostPath` is filled.
const PER_NODE_VOLUMES: &str = "/var/lib/barque-volumes";
/// In the data directory: a marker for each copy in progress. It holds the boot id, and later [`SYNCED`].
const MARKERS: &str = "agent/filling";
const SYNCED: &str = "synced";
/// Among a Pod's bound subPaths, whose directories have the names of containers: the mount that the engine fills.
const GUARDED: &str = ".fill";
const LOST_AND_FOUND: &str = "lost+found";

/// Pods that share a volume start at the same time. With several locks, a hung file server holds up few other volumes.
static FILLING: [Mutex<()>; 64] = [const { Mutex::const_new(()) }; 64];

#[derive(Debug, thiserror::Error)]
enum FillError {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("{}", message(.0))]
    Engine(#[from] EngineError),
    #[error(
        "an earlier copy did not finish; on the node, empty {} to copy again, or remove {} to keep the files",
        directory.display(),
        marker.display()
    )]
    Interrupted { directory: PathBuf, marker: PathBuf },
    #[error("the Pod that has its data is still running")]
    InUse,
}

/// A mount to fill.
struct Target {
    path: String,
    source: Source,
    /// The same for all Pods that mount the directory.
    identity: String,
}

/// Fills those of a container's volumes that the Pod lists and that are empty. `sources` includes the bound subPaths.
/// Returns a warning for each that got the image's files, although an earlier Pod's were asked for.
pub(crate) async fn populate(
    engine: &Engine,
    support: Support,
    desired: &Desired,
    container: &Container,
    image_id: &str,
    sources: &HashMap<String, Source>,
    environment: &Environment,
) -> Result<Vec<String>, ConfigError> {
    let guarded = support.mounts.then(|| pod_dir(&engine.data_dir, desired.uid()).join(SUB_PATHS).join(GUARDED));
    let mut warnings = Vec::new();
    for target in targets(desired, container, sources, environment)? {
        let path = &target.path;
        let origin = origin(engine, desired, path).await;
        let origin = origin.map_err(|error| ConfigError(format!("cannot fill the volume at {path}: {error}")))?;
        let (from, earlier) = match &origin {
            Origin::Earlier(directory) => ("the earlier Pod", Some(directory.as_path())),
            Origin::Image | Origin::Gone => ("the image", None),
        };
        match fill(engine, image_id, earlier, &target, guarded.as_deref()).await {
            Ok(true) if matches!(origin, Origin::Gone) => {
                warnings
                    .push(format!("this node has no data of the earlier Pod for {path}, so the volume starts anew"));
            }
            Ok(_) => {}
            Err(error) => return Err(ConfigError(format!("cannot fill the volume at {path} from {from}: {error}"))),
        }
    }
    Ok(warnings)
}

/// Where a volume's first files come from.
enum Origin {
    Image,
    /// The anonymous volume of the Pod that this one replaces.
    Earlier(PathBuf),
    /// The Pod names such a Pod, but the node holds none of its volumes.
    Gone,
}

async fn origin(engine: &Engine, desired: &Desired, path: &str) -> Result<Origin, FillError> {
    let Some(uid) = compose::annotation(&desired.pod, POPULATE_FROM) else { return Ok(Origin::Image) };
    let held = anonymous_volumes::held(engine, desired.namespace(), uid).await?;
    if held.is_empty() {
        return Ok(Origin::Gone);
    }
    if engine.is_active(uid).await? {
        return Err(FillError::InUse);
    }
    Ok(held.into_iter().find(|volume| volume.path == path).map_or(Origin::Image, |it| Origin::Earlier(it.directory)))
}

fn targets(
    desired: &Desired,
    container: &Container,
    sources: &HashMap<String, Source>,
    environment: &Environment,
) -> Result<Vec<Target>, ConfigError> {
    let Some(listed) = desired.pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION)) else {
        return Ok(Vec::new());
    };
    let listed: Vec<String> = serde_json::from_str(listed)
        .map_err(|error| ConfigError(format!("the annotation {ANNOTATION} must be a JSON list of paths: {error}")))?;
    let mut targets = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        if !listed.contains(&mount.mount_path) || mount.read_only == Some(true) {
            continue;
        }
        let volume = desired.spec().volumes.iter().flatten().find(|volume| volume.name == mount.name);
        let Some(identity) = volume.and_then(|volume| identity(desired, volume)) else { continue };
        let sub = sub_path_of(mount, environment)?;
        // A subPath that is not bound could be swapped for a link.
        let key = if sub.is_empty() { mount.name.clone() } else { sub_path_key(&mount.name, &sub) };
        let Some(source) = sources.get(&key).cloned() else { continue };
        targets.push(Target { path: create::target(&mount.mount_path), source, identity: format!("{identity}/{sub}") });
    }
    Ok(targets)
}

/// `None` for a volume that must not be filled.
fn identity(desired: &Desired, volume: &Volume) -> Option<String> {
    if is_read_only(volume) {
        return None;
    }
    if let Some((claim, _)) = claim(&desired.pod, volume) {
        return desired.volumes.get(&claim)?.metadata.name.clone();
    }
    if let Some(host) = &volume.host_path {
        // A deeper path could be a link that a container has made.
        let below: Vec<Component<'_>> =
            Path::new(&host.path).strip_prefix(PER_NODE_VOLUMES).ok()?.components().collect();
        return matches!(below[..], [Component::Normal(_), Component::Normal(_)]).then(|| host.path.clone());
    }
    let medium = volume.empty_dir.as_ref()?.medium.as_deref().unwrap_or_default();
    medium.is_empty().then(|| format!("{}:{}", desired.uid(), volume.name))
}

/// Copies the directory `earlier`, or else the image's. Returns whether the volume was empty.
async fn fill(
    engine: &Engine,
    image_id: &str,
    earlier: Option<&Path>,
    target: &Target,
    guarded: Option<&Path>,
) -> Result<bool, FillError> {
    let directory = match &target.source {
        Source::Path(path) => path.clone(),
        // The sandbox keeps it mounted.
        Source::Named(name) => PathBuf::from(engine.docker.inspect_volume(name).await?.mountpoint),
    };
    let hash = stable_hash(engine.data_dir.to_string_lossy().bytes().chain([0]).chain(target.identity.bytes()));
    let name = format!("barque-fill-{hash:016x}");
    let marker = engine.data_dir.join(MARKERS).join(&name);
    // In this order: a copy writes its marker before its first file.
    if !blocking(&directory, is_empty).await? && !tokio::fs::try_exists(&marker).await? {
        return Ok(false);
    }
    let _filling = FILLING[hash as usize % FILLING.len()].lock().await;
    let boot_id = line_of("/proc/sys/kernel/random/boot_id");
    let state = match tokio::fs::read_to_string(&marker).await {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        state => Some(state?),
    };
    // The engine lists a container only after the copy, but a reboot may have lost files that were not synced.
    let is_copied = match state.as_deref() {
        Some(SYNCED) => true,
        Some(boot) if boot == boot_id => engine.docker.inspect_container(&name, None).await.is_ok(),
        _ => false,
    };
    if !is_copied {
        if !blocking(&directory, is_empty).await? {
            return if state.is_some() { Err(FillError::Interrupted { directory, marker }) } else { Ok(false) };
        }
        remove_helpers(engine, &name).await?;
        let mut source = target.source.clone();
        if let Some(guarded) = guarded {
            let (at, is_of_engine) = (guarded.to_owned(), matches!(source, Source::Named(_)));
            if !blocking(&directory, move |directory| guard(directory, &at, is_of_engine)).await? {
                if earlier.is_some() {
                    return Err(io::Error::other("a safe copy needs Linux 5.10").into());
                }
                tracing::warn!(
                    directory = %directory.display(),
                    "a volume is not filled from the image: a safe copy needs Linux 5.10, and the engine's NFS mounts to be visible"
                );
                return Ok(false);
            }
            source = Source::Path(guarded.to_owned());
        }
        blocking(&directory, prepare).await?;
        blocking(&marker, move |marker| mark(marker, &boot_id)).await?;
        let copied = match earlier {
            Some(earlier) => archive::copy(earlier, guarded.unwrap_or(&directory)).await.map_err(FillError::from),
            None => copy(engine, &name, image_id, &source, &target.path).await.map_err(FillError::from),
        };
        if let Some(guarded) = guarded {
            blocking(guarded, barque_mounts::unmount).await?;
        }
        if let Err(error) = copied {
            // After a timeout the engine may still be copying.
            let has_ended =
                matches!(error, FillError::File(_) | FillError::Engine(EngineError::DockerResponseServerError { .. }));
            if has_ended && blocking(&directory, is_empty).await? {
                remove_helpers(engine, &name).await?;
                tokio::fs::remove_file(&marker).await?;
            }
            return Err(error);
        }
    }
    blocking(&directory, sync).await?;
    blocking(&marker, |marker| mark(marker, SYNCED)).await?;
    remove_helpers(engine, &name).await?;
    tokio::fs::remove_file(&marker).await?;
    Ok(true)
}

/// Binds the directory at `guarded`. False if that cannot be done safely.
fn guard(directory: &Path, guarded: &Path, is_of_engine: bool) -> io::Result<bool> {
    if is_of_engine && !barque_mounts::is_mount_point(directory)? {
        return Ok(false);
    }
    fs::create_dir_all(guarded.parent().unwrap_or(guarded))?;
    barque_mounts::bind_without_links(directory, guarded)
}

/// Neither the container nor its volume has the Pod's labels: other Pods may have to finish the job.
async fn copy(
    engine: &Engine,
    name: &str,
    image_id: &str,
    source: &Source,
    mount_path: &str,
) -> Result<(), EngineError> {
    let volume = match source {
        Source::Named(volume) => volume.clone(),
        Source::Path(path) => {
            let options =
                [("type", "none".to_owned()), ("o", "bind".to_owned()), ("device", path.display().to_string())];
            let request = VolumeCreateRequest {
                name: Some(name.to_owned()),
                driver: Some("local".to_owned()),
                driver_opts: Some(options.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()),
                ..VolumeCreateRequest::default()
            };
            engine.docker.create_volume(request).await?;
            name.to_owned()
        }
    };
    let mount = Mount {
        typ: Some(MountType::VOLUME),
        source: Some(volume),
        target: Some(mount_path.to_owned()),
        ..Mount::default()
    };
    let host = HostConfig { mounts: Some(vec![mount]), network_mode: Some("none".to_owned()), ..HostConfig::default() };
    let body = ContainerCreateBody {
        image: Some(image_id.to_owned()),
        // The engine insists on a command.
        entrypoint: Some(vec!["none".to_owned()]),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    };
    engine.create(name, body).await.map(drop)
}

/// The engine's volume is only a bind mount, so removing it leaves the files.
async fn remove_helpers(engine: &Engine, name: &str) -> Result<(), EngineError> {
    engine.remove(name).await?;
    match engine.docker.remove_volume(name, None::<RemoveVolumeOptions>).await {
        Err(error) if is_status(&error, 404) => Ok(()),
        removed => removed,
    }
}

async fn blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || work(&path)).await?
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(directory) {
        // A subPath of a file, or a directory that is closed to an agent without root.
        Err(error) if matches!(error.kind(), ErrorKind::NotADirectory | ErrorKind::PermissionDenied) => {
            return Ok(false);
        }
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let is_unused = entry.file_name() == LOST_AND_FOUND
            && entry.file_type()?.is_dir()
            && fs::read_dir(entry.path()).is_ok_and(|mut found| found.next().is_none());
        if !is_unused {
            return Ok(false);
        }
    }
    Ok(true)
}

fn prepare(directory: &Path) -> io::Result<()> {
    if directory.starts_with(PER_NODE_VOLUMES) {
        make_private(Path::new(PER_NODE_VOLUMES))?;
    }
    // A new file system has this directory, and the engine would take it for data.
    match fs::remove_dir(directory.join(LOST_AND_FOUND)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn mark(marker: &Path, state: &str) -> io::Result<()> {
    let markers = marker.parent().unwrap_or(marker);
    fs::create_dir_all(markers)?;
    File::open(markers.parent().unwrap_or(markers))?.sync_all()?;
    barque_process::files::write(marker, state.as_bytes()).map_err(|error| error.source)
}

fn sync(directory: &Path) -> io::Result<()> {
    if is_empty(directory)? {
        return Ok(());
    }
    // The image's mode may have closed it to an agent without root.
    let opened = File::open(directory).or_else(|_| File::open(directory.parent().unwrap_or(directory)))?;
    Ok(nix::unistd::syncfs(opened)?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::pods::testing::desired;

    /// The identity of what is filled, if the Pod has this annotation, volume and mount at `/data`.
    fn filled(listed: &str, mut volume: Value, mut mount: Value) -> Result<Option<String>, ConfigError> {
        (volume["name"], mount["name"], mount["mountPath"]) = (json!("v"), json!("v"), json!("/data"));
        let mut pod = desired(json!({"containers": [{"name": "a", "volumeMounts": [mount]}], "volumes": [volume]}));
        Arc::make_mut(&mut pod.pod).metadata.annotations = Some([(ANNOTATION.to_owned(), listed.to_owned())].into());
        let behind = barque_api::typed::from_value(json!({"metadata": {"name": "pvc-1"}})).unwrap();
        pod.volumes.insert("c".to_owned(), Arc::new(behind));
        let sources = HashMap::from(["v", "v/bound"].map(|key| (key.to_owned(), Source::Path(key.into()))));
        let mut found = targets(&pod, &pod.spec().containers[0], &sources, &Environment::default())?;
        Ok(found.pop().map(|target| target.identity))
    }

    #[test]
    fn only_listed_writable_volumes_are_filled() {
        let host = |path: &str| json!({"hostPath": {"path": path}});
        let claimed = |read_only: bool| json!({"persistentVolumeClaim": {"claimName": "c", "readOnly": read_only}});
        for (volume, mount, expected) in [
            (claimed(false), json!({}), Some("pvc-1/")),
            (claimed(false), json!({"subPath": "bound"}), Some("pvc-1/bound")),
            (claimed(false), json!({"subPath": "unbound"}), None),
            (claimed(false), json!({"readOnly": true}), None),
            (claimed(true), json!({}), None),
            (json!({"emptyDir": {}}), json!({}), Some("u:v/")),
            (json!({"emptyDir": {"medium": "Memory"}}), json!({}), None),
            (json!({"secret": {"secretName": "s"}}), json!({}), None),
            (host("/var/lib/barque-volumes/ns/v"), json!({}), Some("/var/lib/barque-volumes/ns/v/")),
            (host("/var/lib/barque-volumes/ns/v/link"), json!({}), None),
            (host("/var/lib/barque-volumes/../other"), json!({}), None),
            (host("/srv/data"), json!({}), None),
        ] {
            let shown = format!("{volume} {mount}");
            assert_eq!(filled(r#"["/data"]"#, volume, mount).unwrap().as_deref(), expected, "{shown}");
        }
        assert_eq!(filled(r#"["/other"]"#, claimed(false), json!({})).unwrap(), None);
        assert!(filled("/data", claimed(false), json!({})).is_err());
    }

    #[test]
    fn a_new_file_system_is_empty_but_recovered_files_are_data() {
        let dir = tempfile::tempdir().unwrap();
        let recovered = dir.path().join(LOST_AND_FOUND).join("#12");
        fs::create_dir_all(&recovered).unwrap();
        assert!(!is_empty(dir.path()).unwrap());
        fs::remove_dir(&recovered).unwrap();
        assert!(is_empty(dir.path()).unwrap());
        prepare(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
