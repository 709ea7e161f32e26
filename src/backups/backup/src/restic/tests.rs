//! The machine's restic, on a repository in a directory.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;

use bytes::Bytes;
use futures::StreamExt as _;

use super::*;

async fn open(root: &Path, passwords: &[&str], create: bool) -> Result<Restic, Error> {
    let passwords = passwords.iter().map(|it| (*it).to_owned()).collect();
    let repository =
        Repository { url: root.join("repository").display().to_string(), passwords, ..Repository::default() };
    Restic::open(repository, root, None, create).await
}

fn label(consistency: Consistency) -> Label<'static> {
    Label { claim_uid: "claim", time: 1_800_000_000, consistency }
}

#[tokio::test]
async fn files_and_streams_come_back_and_a_broken_stream_leaves_no_backup() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let absent = open(root, &["old"], false).await.err();
    if !barque_prerequisites::check(!matches!(absent, Some(Error::NotInstalled)), "restic") {
        return;
    }
    assert!(matches!(absent, Some(Error::NoRepository)), "{absent:?}");
    let data = root.join(DATA);
    fs::create_dir(&data).unwrap();
    fs::write(data.join("rows"), "1").unwrap();
    fs::hard_link(data.join("rows"), data.join("hard")).unwrap();
    symlink("/nowhere", data.join("soft")).unwrap();
    File::create(data.join("sparse")).unwrap().write_all_at(b"x", 1 << 24).unwrap();
    fs::set_permissions(&data, fs::Permissions::from_mode(0o750)).unwrap();

    let mut restic = open(root, &["old"], true).await.unwrap();
    restic.back_up_files(root, label(Consistency::Stopped)).await.unwrap();
    let stream = |end: Result<Bytes, String>| futures::stream::iter([Ok(Bytes::from("half ")), end]).boxed();
    let broken = restic.back_up_stream("dump", stream(Err("lost".to_owned())), label(Consistency::Command)).await;
    assert!(matches!(broken, Err(Error::Input(_))), "{broken:?}");
    restic.back_up_stream("dump", stream(Ok(Bytes::from("whole"))), label(Consistency::Command)).await.unwrap();

    // The killed run may have left a lock.
    let mut restic = open(root, &["new", "old"], false).await.unwrap();
    restic.renew_password().await.unwrap();
    assert!(matches!(open(root, &["old"], true).await.err(), Some(Error::WrongPassword)));
    let [dump, files] = &restic.backups[..] else { panic!("{:?}", restic.backups) };
    assert_eq!(
        (dump.consistency, files.consistency, files.time),
        (Consistency::Command, Consistency::Stopped, 1_800_000_000)
    );
    let (output, mut chunks) = tokio::sync::mpsc::channel(4);
    restic.dump(dump, &output).await.unwrap();
    assert_eq!(chunks.recv().await.unwrap(), "half whole");

    let needed = restic.size(files).await.unwrap() - restic.bytes_in_holes(files).await.unwrap();
    assert!(if restic.is_oldest { needed > 1 << 24 } else { needed < 2 << 20 }, "{needed}");
    restic.restore(files, &root.join("copy")).await.unwrap();
    let of_copy = |name: &str| root.join("copy").join(DATA).join(name).symlink_metadata().unwrap();
    assert_eq!((of_copy("").mode() & 0o777, of_copy("hard").nlink(), of_copy("soft").is_symlink()), (0o750, 2, true));
    assert!(of_copy("sparse").len() > 1 << 24 && of_copy("sparse").blocks() < 4_096, "{:?}", of_copy("sparse"));
    assert_eq!(of_copy("sparse").mtime(), data.join("sparse").metadata().unwrap().mtime());
}

/// See `docs/internals/packaging.md`. Nothing here writes to the repository.
#[tokio::test]
async fn the_repositories_of_releases_list_and_restore() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
    let dirs: Vec<_> =
        releases.map(|release| release.unwrap().path().join("node")).filter(|dir| dir.exists()).collect();
    assert!(!dirs.is_empty(), "no release has a node");
    for dir in dirs {
        let scratch = tempfile::tempdir().unwrap();
        let passwords = vec![fs::read_to_string(dir.join("repository.password")).unwrap().trim().to_owned()];
        let url = dir.join("repository").display().to_string();
        let repository = Repository { url, passwords, ..Repository::default() };
        let opened = Restic::open(repository, scratch.path(), None, false).await;
        if !barque_prerequisites::check(!matches!(opened, Err(Error::NotInstalled)), "restic") {
            return;
        }
        let restic = opened.unwrap();
        let [backup] = &restic.backups[..] else { panic!("{:?}", restic.backups) };
        assert_eq!((backup.consistency, backup.sequence, backup.entry.as_str()), (Consistency::Stopped, 1, DATA));

        let tables: serde_json::Value = serde_json::from_slice(&fs::read(dir.join("records.json")).unwrap()).unwrap();
        let listed = &tables["volumebackups.barque"][0]["value"]["backups"][0];
        assert!(backup.id.starts_with(listed["id"].as_str().unwrap()), "{backup:?}, was {listed}");
        assert_eq!(listed["time"].as_i64(), Some(backup.time));
        assert_eq!(listed["claimUid"].as_str(), Some(backup.claim_uid.as_str()));

        let copy = scratch.path().join("copy");
        restic.restore(backup, &copy).await.unwrap();
        assert_eq!(fs::read_to_string(copy.join(DATA).join("rows")).unwrap(), "grüße\n");
        assert_eq!(fs::read_link(copy.join(DATA).join("link")).unwrap(), Path::new("rows"));
    }
}

#[tokio::test]
async fn a_lost_or_altered_object_is_corruption_and_a_leftover_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let opened = open(root, &["key"], true).await;
    if !barque_prerequisites::check(!matches!(opened, Err(Error::NotInstalled)), "restic") {
        return;
    }
    let mut restic = opened.unwrap();
    restic.set_lineage("t1", 7, "");
    let rows = (0..50_000_u64).flat_map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes()).collect::<Bytes>();
    restic
        .back_up_stream("dump", futures::stream::iter([Ok(rows)]).boxed(), label(Consistency::Command))
        .await
        .unwrap();
    let restic = open(root, &["key"], false).await.unwrap();
    assert_eq!(restic.backups[0].task.as_deref(), Some("t1"));
    assert_eq!(restic.size(&restic.backups[0]).await.unwrap(), 400_000);

    let folders = fs::read_dir(root.join("repository/data")).unwrap();
    let packs = folders.flat_map(|it| fs::read_dir(it.unwrap().path()).unwrap()).map(|it| it.unwrap().path());
    let pack = packs.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let leftover = root.join("repository/data/00").join("0".repeat(63) + "1");
    fs::write(&leftover, "of a failed attempt").unwrap();
    assert_eq!(restic.check(Depth::Data(1, 1)).await.unwrap(), None);
    restic.prune().await.unwrap();
    assert!(!leftover.exists());

    let mut bytes = fs::read(&pack).unwrap();
    fs::remove_file(&pack).unwrap();
    assert!(restic.check(Depth::Structure).await.unwrap().unwrap().ends_with("does not exist"));
    bytes[100] ^= 1;
    fs::write(&pack, bytes).unwrap();
    assert!(restic.check(Depth::Data(1, 1)).await.unwrap().is_some());
}
