//! Publishes a Pod's volumes where the kubelet keeps them, because backup tools look there:
//! `<kubeletDir>/pods/<uid>/volumes/<plugin>/<name>`.
//!
//! Each entry is a mount that no container of the Pod depends on. A link would dangle
//! inside the tool's container. Entries are only ever unmounted and removed with `rmdir`,
//! so nothing here can delete a file of a volume.
//!
//! A link in the Pod's own directory records where it is published. Clean-up starts from
//! that link, so it needs no configuration and never touches another agent's Pods.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use barque_api::k8s_openapi::api::core::v1::{PersistentVolumeSpec, Volume};
use barque_mounts::Root;

use super::{PODS, Source, VOLUMES, claims, make_private, nfs, pod_dir, sources};
use crate::pods::model::{Desired, claim};

/// In a Pod's directory: the link to its directory below `kubeletDir`.
const RECORD: &str = "kubelet-dir";
/// The kubelet's volume plugins, as it writes their names on disk.
const EMPTY_DIR: &str = "kubernetes.io~empty-dir";
const LOCAL: &str = "kubernetes.io~local-volume";
const NFS: &str = "kubernetes.io~nfs";

/// Publishes the volumes of a Pod that are set up. One failure does not hold up the others.
///
/// A Pod without such volumes gets an empty directory: Velero's node agent refuses
/// to start unless every running Pod has one.
pub(crate) fn publish(data_dir: &Path, kubelet_dir: &Path, desired: &Desired) -> io::Result<()> {
    let (own, published) = (pod_dir(data_dir, desired.uid()), pod_dir(kubelet_dir, desired.uid()));
    let record = own.join(RECORD);
    if fs::read_link(&record).ok().as_ref() != Some(&published) {
        // `kubeletDir` may have changed since the last agent ran.
        unpublish(&own)?;
        symlink(&published, &record)?;
    }
    make_private(&published).map_err(|error| at(&published, &error))?;
    let sources = sources(data_dir, desired);
    let mut result = Ok(());
    for volume in desired.spec().volumes.iter().flatten() {
        if let Some(entry) = entry_of(desired, volume)
            && let Some(Source::Path(source)) = sources.get(&volume.name)
        {
            let target = published.join(VOLUMES).join(entry);
            result = result.and(bind(source, &target).map_err(|error| at(&target, &error)));
        }
    }
    result
}

/// `<plugin>/<name>` for a volume that is published. A claim goes by its PersistentVolume's name.
fn entry_of(desired: &Desired, volume: &Volume) -> Option<PathBuf> {
    if volume.empty_dir.is_some() {
        return Some(Path::new(EMPTY_DIR).join(&volume.name));
    }
    let (name, spec) = persistent_volume(desired, volume)?;
    (spec.local.is_some() && !claims::is_device(desired, volume)).then(|| Path::new(LOCAL).join(name))
}

/// Where an NFS volume is to be mounted. `None` if the Pod is not published.
pub(crate) fn nfs_target(data_dir: &Path, desired: &Desired, volume: &Volume) -> Option<PathBuf> {
    let published = fs::read_link(pod_dir(data_dir, desired.uid()).join(RECORD)).ok()?;
    let name = if volume.nfs.is_some() { volume.name.as_str() } else { persistent_volume(desired, volume)?.0 };
    Some(published.join(VOLUMES).join(NFS).join(name))
}

/// The PersistentVolume behind a claim, if its name can be a directory's.
fn persistent_volume<'a>(desired: &'a Desired, volume: &Volume) -> Option<(&'a str, &'a PersistentVolumeSpec)> {
    let (claim, _) = claim(&desired.pod, volume)?;
    let persistent = desired.volumes.get(&claim)?;
    let name = persistent.metadata.name.as_deref()?;
    let is_one_component = Path::new(name).file_name().is_some_and(|last| last == name);
    is_one_component.then_some((name, persistent.spec.as_ref()?))
}

fn bind(source: &Path, target: &Path) -> io::Result<()> {
    let wanted = fs::metadata(source)?;
    let is_bound = fs::metadata(target).is_ok_and(|found| (found.dev(), found.ino()) == (wanted.dev(), wanted.ino()));
    if is_bound || !wanted.is_dir() {
        return Ok(());
    }
    barque_mounts::unmount(target)?;
    // `bind_at` would delete files that are in the way. This fails instead.
    fs::create_dir_all(target)?;
    fs::remove_dir(target)?;
    Root::open(source)?.open_or_create(Path::new("."))?.bind_at(target).inspect_err(|_| {
        // A backup of an empty mount point would appear to succeed.
        let _ = fs::remove_dir(target);
    })
}

/// Undoes [`publish`], given the Pod's own directory. Does nothing for any other path.
///
/// # Errors
/// If something may still be mounted. The record then stays for the next attempt.
pub(super) fn unpublish(own: &Path) -> io::Result<()> {
    // In other directories, such as an unpacked image, the link would not be the agent's.
    if own.parent().is_none_or(|parent| !parent.ends_with(PODS)) {
        return Ok(());
    }
    let record = own.join(RECORD);
    let published = match fs::read_link(&record) {
        Err(error) if is_absent(&error) => return Ok(()),
        found => found?,
    };
    let volumes = published.join(VOLUMES);
    for plugin in [EMPTY_DIR, LOCAL, NFS].map(|plugin| volumes.join(plugin)) {
        for target in entries(&plugin)? {
            let detached = if plugin.ends_with(NFS) { nfs::detach(&target) } else { barque_mounts::unmount(&target) };
            detached.map_err(|error| at(&target, &error))?;
            if let Err(error) = fs::remove_dir(&target) {
                tracing::warn!(path = %target.display(), %error, "cannot remove a volume's mount point; keeping it");
            }
        }
        let _ = fs::remove_dir(plugin);
    }
    // These fail while a CSI volume is below them, whose own clean-up then removes them.
    let _ = fs::remove_dir(volumes);
    let _ = fs::remove_dir(published);
    fs::remove_file(record)
}

/// Calls [`unpublish`] for all Pods of an agent.
pub(super) fn unpublish_all(data_dir: &Path) -> io::Result<()> {
    let mut result = Ok(());
    for own in entries(&data_dir.join(PODS))? {
        result = result.and(unpublish(&own));
    }
    result
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(directory) {
        Err(error) if is_absent(&error) => Ok(Vec::new()),
        found => found?.map(|entry| entry.map(|entry| entry.path())).collect(),
    }
}

/// Whether the agent cannot have published anything at the path that caused an error.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied)
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::typed;
    use nix::mount::MsFlags;
    use nix::sched::CloneFlags;
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::env::Runtime;
    use crate::pods::testing::desired;
    use crate::volumes::{SetUp, release, unmount_all};

    fn pod_with_claim(name: &str, spec: Value) -> Desired {
        let mut pod = desired(json!({"containers": [], "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": "c"}},
            {"name": "disk", "emptyDir": {}},
            {"name": "memory", "emptyDir": {"medium": "Memory"}},
            {"name": "secret", "secret": {"secretName": "s", "optional": true}}]}));
        let volume = typed::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap();
        pod.volumes.insert("c".to_owned(), Arc::new(volume));
        pod
    }

    /// A Pod whose volumes are set up, in a mount namespace of the test's thread.
    struct Fixture {
        pod: Desired,
        data: PathBuf,
        kubelet: PathBuf,
        /// The file in the claim.
        file: PathBuf,
        root: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Option<Self> {
            let isolated = nix::sched::unshare(CloneFlags::CLONE_NEWNS).is_ok();
            if !barque_prerequisites::check(isolated, "root, for a mount namespace") {
                return None;
            }
            let none = None::<&str>;
            nix::mount::mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none).unwrap();
            let root = tempfile::tempdir().unwrap();
            let [data, kubelet, disk] = ["data", "kubelet", "disk"].map(|name| root.path().join(name));
            let file = disk.join("file");
            fs::create_dir(&disk).unwrap();
            fs::write(&file, "kept").unwrap();
            let pod = pod_with_claim("pv", json!({"local": {"path": disk}}));
            let outcome = SetUp { data_dir: &data, desired: &pod, runtime: &Runtime::default(), can_mount: true }.run();
            assert!(outcome.error.is_none());
            Some(Self { pod, data, kubelet, file, root })
        }

        fn publish(&self) -> io::Result<()> {
            publish(&self.data, &self.kubelet, &self.pod)
        }

        fn target(&self, plugin: &str, name: &str) -> PathBuf {
            self.kubelet.join("pods/u/volumes").join(plugin).join(name)
        }
    }

    impl Drop for Fixture {
        fn drop(&mut self) {
            let _ = barque_mounts::unmount_beneath(self.root.path());
        }
    }

    #[test]
    fn entries_have_the_kubelets_names() {
        let names = |name: &str, spec: Value| {
            let pod = pod_with_claim(name, spec);
            pod.spec().volumes.iter().flatten().filter_map(|volume| entry_of(&pod, volume)).collect::<Vec<_>>()
        };
        let all = ["kubernetes.io~local-volume/pv", "kubernetes.io~empty-dir/disk", "kubernetes.io~empty-dir/memory"];
        let all = all.map(PathBuf::from);
        assert_eq!(names("pv", json!({"local": {"path": "/a"}})), all.to_vec());
        for (name, spec) in [
            ("pv", json!({"hostPath": {"path": "/a"}})),
            ("pv", json!({"local": {"path": "/a"}, "volumeMode": "Block"})),
            ("..", json!({"local": {"path": "/a"}})),
        ] {
            assert_eq!(names(name, spec), all[1..].to_vec());
        }
    }

    #[test]
    fn volumes_are_published_once_and_claims_outlive_their_entries() {
        let Some(fixture) = Fixture::new() else { return };
        fixture.publish().unwrap();
        fixture.publish().unwrap();
        let table = barque_mounts::mount_table().unwrap();
        let kubelet = fixture.kubelet.canonicalize().unwrap();
        assert_eq!(table.iter().filter(|mount| mount.point.starts_with(&kubelet)).count(), 3);
        assert!(fixture.target(LOCAL, "pv/file").exists());
        for name in ["disk", "memory"] {
            fs::write(fixture.target(EMPTY_DIR, name).join("restored"), "").unwrap();
            assert!(fixture.data.join("pods/u/volumes").join(name).join("restored").exists());
        }
        release(&fixture.data, "u").unwrap();
        assert!(fixture.file.exists() && !fixture.kubelet.join("pods/u").exists());
    }

    #[test]
    fn a_reboot_is_repaired_but_files_in_the_way_are_kept() {
        let Some(fixture) = Fixture::new() else { return };
        fixture.publish().unwrap();
        barque_mounts::unmount_beneath(&fixture.kubelet).unwrap();
        let stray = fixture.target(LOCAL, "pv/stray");
        fs::write(&stray, "").unwrap();
        assert!(fixture.publish().is_err());
        assert!(barque_mounts::is_mount_point(&fixture.target(EMPTY_DIR, "disk")).unwrap());
        release(&fixture.data, "u").unwrap();
        assert!(stray.exists());
    }

    #[test]
    fn a_reset_removes_only_this_agents_entries() {
        let Some(fixture) = Fixture::new() else { return };
        let foreign = fixture.kubelet.join("pods/other/volumes").join(EMPTY_DIR).join("v");
        fs::create_dir_all(&foreign).unwrap();
        fixture.publish().unwrap();
        unmount_all(&fixture.data).unwrap();
        assert!(fixture.file.exists() && foreign.exists() && !fixture.kubelet.join("pods/u").exists());
    }

    #[tokio::test]
    async fn a_pod_without_volumes_has_a_directory_until_it_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let [data, old, new] = ["data", "old", "new"].map(|name| root.path().join(name));
        let pod = desired(json!({"containers": []}));
        fs::create_dir_all(pod_dir(&data, "u")).unwrap();
        publish(&data, &old, &pod).unwrap();
        publish(&data, &new, &pod).unwrap();
        assert!(!old.join("pods/u").exists());
        assert_eq!(fs::metadata(new.join("pods/u")).unwrap().mode() & 0o027, 0);
        crate::volumes::remove(pod_dir(&data, "u")).await.unwrap();
        assert!(!new.join("pods/u").exists());
    }
}
