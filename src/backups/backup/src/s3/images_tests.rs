//! Sealed streams against a bucket in memory, corruption, and their frozen fixtures.

use std::path::Path;
use std::sync::Arc;

use barque_config::S3Config;
use barque_images::cached::Cached;
use barque_images::shipped::Contents;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

use super::*;

/// By key.
type Objects = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// A listing has all objects, whatever its prefix.
async fn serve(listener: TcpListener, objects: Objects) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut request = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut request).await.unwrap();
        let words: Vec<&str> = head.split([' ', '?']).collect();
        let (key, mut objects) = (words[1].trim_start_matches("/backups/"), objects.lock().await);
        let body = match (words[0], key) {
            ("PUT", _) => objects.insert(key.to_owned(), request).unwrap_or_default(),
            ("DELETE", _) => objects.remove(key).map(|_| Vec::new()).unwrap(),
            (_, "") => {
                let item = |key: &String| format!("<Contents><Key>{key}</Key><Size>3</Size></Contents>");
                let items: Vec<String> = objects.keys().map(item).collect();
                format!("<ListBucketResult>{}</ListBucketResult>", items.concat()).into_bytes()
            }
            _ => objects[key].clone(),
        };
        let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.into_bytes(), body].concat()).await.unwrap();
    }
}

async fn bucket(objects: &Objects, prefix: &str) -> Bucket {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let credentials = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(credentials.path(), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
    let config = S3Config {
        endpoint: format!("http://{}", listener.local_addr().unwrap()),
        bucket: "backups".to_owned(),
        prefix: prefix.to_owned(),
        credentials_file: Some(credentials.path().to_owned()),
        ..S3Config::default()
    };
    tokio::spawn(serve(listener, Arc::clone(objects)));
    Bucket::open(&config).unwrap()
}

async fn store(objects: &Objects, keys: Vec<RecoveryKey>) -> ImageStore {
    ImageStore::new(bucket(objects, "p").await, "c", keys)
}

fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

/// A fixture's objects, which are in base64.
fn decode(recorded: &Value) -> Objects {
    let mut objects = BTreeMap::new();
    for (key, text) in recorded.as_object().unwrap() {
        let sealed = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, text.as_str().unwrap());
        objects.insert(key.clone(), sealed.unwrap());
    }
    Arc::new(Mutex::new(objects))
}

#[tokio::test]
async fn a_stream_comes_back_in_a_later_epoch_and_after_a_rotation() {
    let (objects, former) = (Objects::default(), RecoveryKey::generate());
    let before = store(&objects, vec![former.clone()]).await;
    let mut writer = before.writer(0, "web");
    writer.write(&vec![1; PART_BYTES as usize - 1]).await.unwrap();
    writer.write(b"abc").await.unwrap();
    let written = writer.finish(None, b"note").await.unwrap();

    let after = store(&objects, vec![RecoveryKey::generate(), former]).await;
    assert_eq!(after.find(&[7], "web").await.unwrap(), None);
    assert_eq!(after.find(&[7, 0], "db").await.unwrap(), None);
    let found = after.find(&[7, 0], "web").await.unwrap().unwrap();
    assert_eq!((&found, found.parts()), (&written, Some(2)));
    assert_eq!(after.part(&found, 1).await.unwrap(), "bc");
    assert_eq!(after.note(&found).await.unwrap(), "note");
    after.delete(&found).await.unwrap();
    assert!(objects.lock().await.is_empty());
}

#[tokio::test]
async fn a_stream_with_another_digest_never_becomes_whole() {
    let store = store(&Objects::default(), vec![RecoveryKey::generate()]).await;
    for (content, is_whole) in [("abd", false), ("abc", true)] {
        let mut writer = store.writer(0, "web");
        writer.write(content.as_bytes()).await.unwrap();
        assert_eq!(writer.finish(Some(&ImageStore::id("abc")), b"").await.is_ok(), is_whole);
        assert_eq!(store.find(&[0], "web").await.unwrap().is_some(), is_whole);
    }
}

#[test]
fn an_attempt_needs_its_end_and_all_parts() {
    for (objects, expected) in [
        ("0 1 end-2", vec![Some(2)]),
        ("end-0", vec![Some(0)]),
        ("0 1", vec![None]),
        ("0 2 end-2", vec![None]),
        ("notes.txt", vec![]),
    ] {
        let key = |object: &str| format!("f/{}/{}-{object}", "a".repeat(64), "b".repeat(16));
        let keys: Vec<String> = objects.split(' ').map(key).collect();
        assert_eq!(group("f/", &keys).iter().map(StoredStream::parts).collect::<Vec<_>>(), expected, "{objects}");
    }
}

#[test]
fn an_object_opens_only_unchanged_and_in_its_place() {
    let keys = [RecoveryKey::generate()];
    let sealed = seal(&keys[0], "a-0", b"layer".to_vec()).unwrap();
    assert_eq!(unseal(&keys, "a-0", sealed.clone()).unwrap(), "layer");
    assert!(matches!(unseal(&keys, "a-1", sealed.clone()), Err(ImageStoreError::Corrupt(_))));
    assert!(matches!(unseal(&[], "a-0", sealed.clone()), Err(ImageStoreError::UnknownKey(_))));
    for at in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[at] ^= 1;
        for bad in [changed, sealed[..at].to_vec()] {
            assert!(unseal(&keys, "a-0", bad).is_err(), "byte {at}");
        }
    }
}

#[tokio::test]
async fn the_fixture_opens() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/data");
    let key = RecoveryKey::load(data.join("backup-format-2/recovery.key").to_str().unwrap()).unwrap();
    let objects = decode(&read_json(&data.join("image-stream-1/objects.json")));
    let store = store(&objects, vec![key]).await;
    let stream = store.find(&[3], "shop/example").await.unwrap().unwrap();
    assert_eq!(stream.parts(), Some(2));
    assert_eq!(store.part(&stream, 0).await.unwrap(), "the first part");
    assert_eq!(store.part(&stream, 1).await.unwrap(), "the second part");
    assert_eq!(store.note(&stream).await.unwrap(), "the note");
}

/// See `docs/internals/packaging.md`.
#[tokio::test]
async fn the_images_that_releases_saved_open() {
    let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
    let all = releases.map(|release| release.unwrap().path().join("applications"));
    let dirs: Vec<_> = all.filter(|dir| dir.join("bucket-images.json").exists()).collect();
    assert!(!dirs.is_empty(), "no release has images in the bucket");
    for dir in dirs {
        let (saved, records) = (read_json(&dir.join("bucket-images.json")), read_json(&dir.join("records.json")));
        let key = RecoveryKey::load(dir.join("recovery.key").to_str().unwrap()).unwrap();
        let objects = decode(&saved["objects"]);
        let store = ImageStore::new(bucket(&objects, "").await, saved["clusterId"].as_str().unwrap(), vec![key]);

        let image = &records["shippedimages.barque"][0]["value"];
        let contents: Contents = serde_json::from_value(image["sent"]["contents"].clone()).unwrap();
        for file in contents.files().into_keys() {
            let stream = store.find(&[0], &format!("default/{file}")).await.unwrap().unwrap();
            assert_eq!(stream.parts(), Some(1));
            let content = store.part(&stream, 0).await.unwrap();
            assert_eq!(hex::encode(digest(&SHA256, &content).as_ref()), file.as_str());
        }

        let (_, pinned) = saved["pin"].as_str().unwrap().split_once('@').unwrap();
        let stream = store.find(&[0], &format!("docker.io/library/tool@{pinned}")).await.unwrap().unwrap();
        let archive = store.part(&stream, 0).await.unwrap();
        assert!(String::from_utf8_lossy(&archive).contains("manifest.json"));
        let note = store.note(&stream).await.unwrap();
        let copy: Cached = serde_json::from_slice(&note).unwrap();
        assert_eq!((copy.digest.as_str(), copy.is_local), (pinned, true));
        assert!(copy.allows(&[], true), "{copy:?}");
    }
}
