//! The depot on a real directory.

mod format_tests;

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use sha2::{Digest as _, Sha256};

use super::*;
use crate::saved::tests::{blob, bytes, config, gzip, open};

fn new_depot() -> (tempfile::TempDir, Depot) {
    let dir = tempfile::tempdir().unwrap();
    let depot = Depot::new(dir.path());
    (dir, depot)
}

fn image(namespace: &str, layers: &[&str]) -> Contents {
    let config = blob(&config(layers));
    let name = Name::new(namespace, "web", &config.digest).unwrap();
    Contents { name, platform: "linux/amd64".into(), config, layers: layers.iter().copied().map(blob).collect() }
}

fn stored(depot: &Depot, content: &str) -> BlobFile {
    BlobFile::new(&depot.0.root.join("shop"), &blob(content).digest, content.len() as u64)
}

async fn prepare(depot: &Depot, contents: &Contents) -> Result<Vec<(Digest, u64)>, DepotError> {
    depot.prepare(contents.clone(), Space::UNLIMITED).await
}

async fn write(depot: &Depot, name: &Name, file: &str, offset: u64, data: &str) -> Result<u64, DepotError> {
    depot.write(name, blob(file).digest, offset, data.into(), false, Space::UNLIMITED).await
}

/// Sends only what the depot asks for.
async fn upload(depot: &Depot, contents: &Contents, layers: &[&str]) {
    let json = config(layers);
    for (digest, offset) in prepare(depot, contents).await.unwrap() {
        let file = layers.iter().copied().find(|layer| blob(layer).digest == digest).unwrap_or(json.as_str());
        write(depot, &contents.name, file, offset, &file[offset as usize..]).await.unwrap();
    }
}

async fn ship(depot: &Depot, layers: &[&str]) -> Name {
    let contents = image("shop", layers);
    upload(depot, &contents, layers).await;
    depot.commit(&contents.name).await.unwrap();
    contents.name
}

/// Uploads these files as the layers of an image, and returns how many files the depot asked for.
async fn upload_as(depot: &Depot, namespace: &str, layers: &[&str], files: &[&[u8]]) -> (Name, usize) {
    let describe = |file: &[u8]| Blob { digest: Digest::of(Sha256::new_with_prefix(file)), size: file.len() as u64 };
    let contents = Contents { layers: files.iter().copied().map(describe).collect(), ..image(namespace, layers) };
    let (json, missing) = (config(layers), prepare(depot, &contents).await.unwrap());
    for (digest, _) in &missing {
        let file = files.iter().copied().find(|file| describe(file).digest == *digest).unwrap_or(json.as_bytes());
        depot.write(&contents.name, digest.clone(), 0, file.to_vec(), false, Space::UNLIMITED).await.unwrap();
    }
    (contents.name, missing.len())
}

async fn listed(depot: &Depot) -> Vec<bool> {
    depot.list().await.unwrap().iter().map(|held| held.is_whole).collect()
}

#[tokio::test]
async fn an_upload_survives_repeats_gaps_and_restarts() {
    let ((dir, depot), layers) = (new_depot(), ["abcdef", "", "abcdef", "xyz"]);
    let contents = image("shop", &layers);
    let name = &contents.name;
    prepare(&depot, &contents).await.unwrap();
    for (offset, data, expected) in [(0, "ab", 2), (0, "a", 2), (4, "ef", 2), (1, "bcd", 4)] {
        let send = || write(&depot, name, "abcdef", offset, data);
        assert_eq!(tokio::try_join!(send(), send()).unwrap(), (expected, expected));
    }
    assert!(matches!(depot.commit(name).await, Err(DepotError::Missing(_))));
    // As after a crash just before the rename.
    fs::write(stored(&depot, "xyz").partial(), "xyz").unwrap();

    let depot = Depot::new(dir.path());
    assert!(prepare(&depot, &contents).await.unwrap().contains(&(blob("abcdef").digest, 4)));
    upload(&depot, &contents, &layers).await;
    assert!(depot.archive(name).await.unwrap().is_none());
    depot.check(name).await.unwrap();
    assert_eq!(listed(&depot).await, [false]);
    let saved = open(&bytes(depot.archive(name).await.unwrap().unwrap())).unwrap();
    assert_eq!(bytes(saved.read(&saved.layers()[2]).unwrap()), b"abcdef");
    depot.commit(name).await.unwrap();
    assert_eq!(listed(&depot).await, [true]);
    assert_eq!(depot.read(name, blob("abcdef").digest, 4).await.unwrap().try_concat().await.unwrap(), b"ef");
    for path in stored(&depot, "abcdef").path.ancestors().take(3) {
        assert_eq!(path.metadata().unwrap().mode() & 0o077, 0);
    }
}

#[tokio::test]
async fn false_claims_gain_nothing_and_damage_nothing() {
    let (_dir, depot) = new_depot();
    let name = ship(&depot, &["base"]).await;
    let (mut resized, mut replaced) = (image("shop", &["base", "a"]), image("shop", &["base"]));
    resized.layers[0].size = 2;
    replaced.layers.clear();
    for claim in [resized, replaced] {
        assert!(matches!(prepare(&depot, &claim).await, Err(DepotError::Invalid(_))));
    }

    let other = image("other", &["base"]);
    assert_eq!(prepare(&depot, &other).await.unwrap().len(), 2);
    assert!(matches!(write(&depot, &other.name, "base", 0, "junk").await, Err(DepotError::Corrupt(_))));
    assert!(matches!(write(&depot, &other.name, "base", 1, "base").await, Err(DepotError::Invalid(_))));
    assert!(matches!(write(&depot, &other.name, "a", 0, "a").await, Err(DepotError::Missing(_))));
    for claim in [Contents { layers: vec![], ..other.clone() }, Contents { platform: "linux/arm64".into(), ..other }] {
        upload(&depot, &claim, &["base"]).await;
        assert!(matches!(depot.commit(&claim.name).await, Err(DepotError::Invalid(_))));
    }
    depot.verify(&name).await.unwrap();
}

#[tokio::test]
async fn a_compressed_layer_must_unpack_to_the_one_in_the_configuration() {
    let ((_dir, depot), packed) = (new_depot(), gzip(b"base"));
    let (name, _) = upload_as(&depot, "shop", &["base", "top"], &[&packed, b"top"]).await;
    depot.commit(&name).await.unwrap();
    assert_eq!(depot.unpacked(&name).await.unwrap(), ["base", "top"].map(blob));
    let archive = bytes(depot.archive(&name).await.unwrap().unwrap());
    assert_eq!(bytes(open(&archive).unwrap().read(&blob("base").digest).unwrap()), b"base");
    assert_eq!(String::from_utf8_lossy(&archive).matches("layer.v1.tar+gzip").count(), 1);

    for (layer, file) in [("other", &packed[..]), ("base", &packed[..packed.len() - 1]), ("plain", &b"no gzip"[..])] {
        let (name, _) = upload_as(&depot, "shop", &[layer], &[file]).await;
        assert!(matches!(depot.commit(&name).await, Err(DepotError::Invalid(_))), "{layer}");
    }
    for (namespace, expected) in [("shop", 2), ("other", 3)] {
        let (name, sent) = upload_as(&depot, namespace, &["base", "next"], &[&packed, b"next"]).await;
        assert_eq!(sent, expected, "{namespace}");
        depot.commit(&name).await.unwrap();
    }
}

#[tokio::test]
async fn a_thin_archive_lacks_only_the_files_that_a_base_begins_with() {
    let (_dir, depot) = new_depot();
    let plain = ship(&depot, &["a", "b", "old"]).await;
    let (packed, _) = upload_as(&depot, "shop", &["a", "b", "c"], &[b"a", &gzip(b"b"), b"c"]).await;
    depot.commit(&packed).await.unwrap();
    ship(&depot, &["other", "b"]).await;
    let name = ship(&depot, &["a", "b", "c", "a"]).await;
    assert_eq!(depot.bases(&name).await.unwrap(), [(plain, 2), (packed, 1)]);

    let mut archive = tar::Archive::new(depot.archive_above(&name, 2).await.unwrap().unwrap());
    let paths: Vec<PathBuf> = archive.entries().unwrap().map(|it| it.unwrap().path().unwrap().into_owned()).collect();
    let has = |layer: &str| paths.contains(&Path::new("blobs/sha256").join(blob(layer).digest.as_str()));
    assert_eq!(["a", "b", "c"].map(has), [true, false, true]);
}

#[test]
fn a_chunk_is_bounded_when_decompressed() {
    let length = |size: usize| decode(gzip(&vec![0; size]), true).ok().map(|data| data.len());
    assert_eq!([CHUNK_BYTES, CHUNK_BYTES + 1].map(length), [Some(CHUNK_BYTES), None]);
    assert!(decode(b"plain".to_vec(), true).is_err());
}

#[tokio::test]
async fn uploads_share_the_spare_space() {
    let (_dir, depot) = new_depot();
    let (first, second) = (image("shop", &["abc"]), image("other", &["abc"]));
    let (space, full) = (Space::new(first.size() + 10, 10), Space::new(5, 10));
    for (contents, fits) in [(&first, true), (&first, true), (&second, false)] {
        assert_eq!(depot.prepare(contents.clone(), space).await.is_ok(), fits);
    }
    assert_eq!(listed(&depot).await, [false]);
    write(&depot, &first.name, "abc", 0, "a").await.unwrap();
    let refused = depot.write(&first.name, blob("abc").digest, 1, "b".into(), false, full).await;
    assert!(matches!(refused, Err(DepotError::NoRoom { needed: 2, .. })));
    assert!(!stored(&depot, "abc").partial().exists());
    ship(&depot, &["abc"]).await;
    assert!(depot.prepare(first, full).await.unwrap().is_empty());
}

#[tokio::test]
async fn corruption_is_found_and_can_be_repaired() {
    let (_dir, depot) = new_depot();
    let path = stored(&depot, "base").path;
    for damage in ["bass", "ba", "based"] {
        let name = ship(&depot, &["base"]).await;
        fs::write(&path, damage).unwrap();
        assert_eq!(listed(&depot).await, [damage == "bass"]);
        let read = depot.read(&name, blob("base").digest, 1).await.unwrap().try_concat().await;
        assert!(matches!(read, Err(DepotError::Corrupt(_))) && !path.exists());
        fs::write(&path, damage).unwrap();
        depot.scrub().await.unwrap();
        assert!(!path.exists());
    }
    let name = ship(&depot, &["base"]).await;
    fs::write(Directory::new(&depot.0.root, "shop").index_path(&name), "{").unwrap();
    assert_eq!(listed(&depot).await, [false]);
    fs::write(&path, "ba").unwrap();
    ship(&depot, &["base"]).await;
    depot.verify(&name).await.unwrap();
}

#[tokio::test]
async fn an_unreadable_depot_is_not_empty() {
    let (_dir, depot) = new_depot();
    assert!(listed(&depot).await.is_empty());
    fs::write(&depot.0.root, "").unwrap();
    assert!(depot.list().await.is_err());
}

#[tokio::test]
async fn removal_spares_what_another_upload_counts_on() {
    let (_dir, depot) = new_depot();
    let (old, new) = (ship(&depot, &["base", "old"]).await, image("shop", &["base", "new"]));
    prepare(&depot, &new).await.unwrap();
    assert!(!depot.abandon(&old).await.unwrap());
    depot.discard(&old).await.unwrap();
    depot.forget(&new.name).await.unwrap();
    assert_eq!(["base", "old"].map(|it| stored(&depot, it).path.exists()), [true, false]);
    assert_eq!(listed(&depot).await, [false, false]);
    for name in [old, new.name] {
        assert!(depot.abandon(&name).await.unwrap());
        depot.forget(&name).await.unwrap();
    }
    assert_eq!(fs::read_dir(&depot.0.root).unwrap().count(), 0);
}

#[tokio::test]
async fn an_index_that_cannot_be_decoded_keeps_its_files_until_it_is_cleared() {
    let (_dir, depot) = new_depot();
    let (name, directory) = (ship(&depot, &["base"]).await, Directory::new(&depot.0.root, "shop"));
    for (index, is_kept) in [("{", true), ("", false)] {
        fs::write(directory.index_path(&name), index).unwrap();
        directory.sweep(Vec::new()).unwrap();
        assert_eq!(stored(&depot, "base").path.exists(), is_kept);
    }
}
