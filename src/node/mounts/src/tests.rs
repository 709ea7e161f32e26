//! Tests against the real kernel. Those that mount do so in a namespace of their thread.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sched::CloneFlags;
use rustix::fs::Mode;

use super::*;
use crate::walk::{AtMount, walk};

/// A volume, and beside it a directory with a file that must never be touched.
struct Scene {
    volume: PathBuf,
    outside: PathBuf,
    directory: tempfile::TempDir,
}

impl Scene {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (volume, outside) = (directory.path().join("the volume"), directory.path().join("outside"));
        fs::create_dir_all(volume.join("sub")).unwrap();
        fs::create_dir(&outside).unwrap();
        for (path, text) in [(volume.join("sub/file"), "inside"), (outside.join("file"), "outside")] {
            fs::write(&path, text).unwrap();
            chmod(&path, 0o600);
        }
        symlink(&outside, volume.join("absolute")).unwrap();
        symlink("../outside", volume.join("relative")).unwrap();
        Self { volume, outside, directory }
    }

    fn with_mounts() -> Option<Self> {
        let isolated = nix::sched::unshare(CloneFlags::CLONE_NEWNS).is_ok();
        barque_prerequisites::check(isolated, "root, for a mount namespace").then(|| {
            let none = None::<&str>;
            nix::mount::mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none).unwrap();
            Self::new()
        })
    }

    fn root(&self) -> Root {
        Root::open(&self.volume).unwrap()
    }

    fn group(&self) -> FsGroup {
        FsGroup { gid: fs::metadata(&self.volume).unwrap().gid(), read_only: false, on_root_mismatch: false }
    }

    #[track_caller]
    fn assert_outside_intact(&self) {
        assert_eq!(fs::read_dir(&self.outside).unwrap().count(), 1);
        assert_eq!(mode(&self.outside.join("file")), 0o600);
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        let _ = unmount_and_remove(self.directory.path());
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn paths_cannot_leave_the_volume() {
    let scene = Scene::new();
    symlink("../outside/new", scene.volume.join("dangling")).unwrap();
    symlink("loop", scene.volume.join("loop")).unwrap();
    let absolute = scene.outside.to_str().unwrap();
    for path in ["absolute/file", "relative/file", "relative/new", "dangling", "loop", "../outside/file", absolute] {
        assert!(scene.root().open_or_create(path.as_ref()).is_err(), "{path}");
        assert!(scene.root().read(path.as_ref(), 9).is_err(), "{path}");
    }
    scene.assert_outside_intact();
}

#[test]
fn links_that_end_inside_are_followed() {
    let scene = Scene::new();
    chmod(&scene.volume, 0o1777);
    symlink("sub", scene.volume.join("a")).unwrap();
    symlink(scene.volume.join("sub"), scene.volume.join("b")).unwrap();
    for link in ["a", "b"] {
        assert_eq!(scene.root().read(&Path::new(link).join("file"), 2).unwrap(), b"in");
        scene.root().open_or_create(format!("./{link}/{link}/new").as_ref()).unwrap();
        assert_eq!(mode(&scene.volume.join(format!("sub/{link}/new"))), 0o1777);
    }
}

#[test]
fn a_fifo_does_not_block_the_reader() {
    let scene = Scene::new();
    nix::unistd::mkfifo(&scene.volume.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    assert_eq!(scene.root().read("fifo".as_ref(), 9).unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[test]
fn a_path_swapped_after_the_check_does_not_change_what_is_mounted() {
    let Some(scene) = Scene::with_mounts() else { return };
    let checked = scene.root().open_or_create("sub".as_ref()).unwrap();
    assert_eq!(checked.mount_id().unwrap(), checked.mount_id_from_proc().unwrap());
    fs::rename(scene.volume.join("sub"), scene.volume.join("moved")).unwrap();
    symlink(&scene.outside, scene.volume.join("sub")).unwrap();
    let target = scene.directory.path().join("target");
    checked.bind_at(&target).unwrap();
    assert_eq!(fs::read_to_string(target.join("file")).unwrap(), "inside");

    // A restarted container finds a file instead, which is later deleted.
    scene.root().open_or_create("moved/file".as_ref()).unwrap().bind_at(&target).unwrap();
    fs::remove_file(scene.volume.join("moved/file")).unwrap();
    assert_eq!(fs::read_to_string(&target).unwrap(), "inside");
    unmount_beneath(scene.directory.path()).unwrap();
    assert!(!is_mount_point(&target).unwrap());
}

#[test]
fn no_operation_enters_a_mount_point() {
    let Some(scene) = Scene::with_mounts() else { return };
    let before = disk_usage(&scene.volume).unwrap();
    let mounted = scene.volume.join("sub/mounted");
    // On the same device as the volume.
    Handle::open(&scene.outside).unwrap().bind_at(&mounted).unwrap();
    assert_eq!(mount_points(&scene.volume).unwrap(), [mounted.canonicalize().unwrap()]);
    assert_eq!(disk_usage(&scene.volume).unwrap().inodes, before.inodes);
    set_group(&scene.volume, FsGroup { gid: 1234, ..scene.group() }).unwrap();
    assert_eq!(fs::metadata(scene.volume.join("sub/file")).unwrap().gid(), 1234);
    for path in [&scene.volume, &mounted] {
        assert_eq!(remove_tree(path).unwrap_err().kind(), ErrorKind::ResourceBusy);
    }
    unmount_and_remove(&scene.volume).unwrap();
    assert!(!scene.volume.exists());
    scene.assert_outside_intact();
}

#[test]
fn unmounting_a_bind_mount_keeps_the_submounts_of_its_source() {
    let Some(scene) = Scene::with_mounts() else { return };
    make_shared(scene.directory.path()).unwrap();
    Handle::open(&scene.outside).unwrap().bind_at(&scene.volume.join("bound")).unwrap();
    mount_tmpfs(&scene.outside.join("disk"), "mode=700").unwrap();
    assert!(is_mount_point(&scene.volume.join("bound/disk")).unwrap());
    unmount_and_remove(&scene.volume).unwrap();
    assert!(is_mount_point(&scene.outside.join("disk")).unwrap());
}

#[test]
fn fs_group_follows_its_policy_and_no_link() {
    let scene = Scene::new();
    let file = scene.volume.join("sub/file");
    chmod(&scene.volume.join("sub"), 0o700);
    set_group(&scene.volume, FsGroup { read_only: true, ..scene.group() }).unwrap();
    assert_eq!((mode(&scene.volume.join("sub")), mode(&file)), (0o2750, 0o640));
    chmod(&scene.volume, 0o700);
    for (on_root_mismatch, expected) in [(true, 0o660), (true, 0o600), (false, 0o660)] {
        chmod(&file, 0o600);
        set_group(&scene.volume, FsGroup { on_root_mismatch, ..scene.group() }).unwrap();
        assert_eq!(mode(&file), expected);
    }
    scene.assert_outside_intact();
}

#[test]
fn trees_deeper_than_any_path_are_measured_and_removed() {
    const DEPTH: u64 = 3000;
    let scene = Scene::new();
    let before = disk_usage(&scene.volume).unwrap();
    fs::hard_link(scene.volume.join("sub/file"), scene.volume.join("again")).unwrap();
    (0..DEPTH).fold(Handle::open(&scene.volume).unwrap(), |parent, _| {
        rustix::fs::mkdirat(&parent.0, "d", Mode::RWXU).unwrap();
        parent.child("d".as_ref()).unwrap()
    });
    assert_eq!(disk_usage(&scene.volume).unwrap().inodes, before.inodes + DEPTH);
    remove_tree(&scene.volume).unwrap();
    remove_tree(&scene.volume.join("gone")).unwrap();
    assert!(!scene.volume.exists());
    scene.assert_outside_intact();
}

#[test]
fn a_directory_moved_up_does_not_lead_the_walk_out() {
    let scene = Scene::new();
    fs::create_dir(scene.volume.join("sub/deep")).unwrap();
    fs::write(scene.volume.join("sub/deep/trigger"), "").unwrap();
    let walked = walk(&Handle::open(&scene.volume).unwrap(), AtMount::Skip, |entry| {
        if entry.name == "trigger" {
            fs::rename(scene.volume.join("sub/deep"), scene.volume.join("deep"))?;
        }
        Ok(())
    });
    assert_eq!(walked.unwrap_err().kind(), ErrorKind::Interrupted);
}
