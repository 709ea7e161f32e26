//! A node's files as 0.4.0 stores them. They may be an image's only copy, so the fixture never changes.

use std::fs;

use serde_json::{Value, json};

use super::{listed, new_depot};

const STORED: &str = include_str!("../../../../../../tests/data/shipped-image-files.json");

#[tokio::test]
async fn stored_files_are_kept_and_their_index_is_written_the_same() {
    let stored: Value = serde_json::from_str(STORED).unwrap();
    for (stage, can_load, is_whole) in [("prepared", false, false), ("checked", true, false), ("committed", true, true)]
    {
        let (dir, depot) = new_depot();
        let (path, mut index) = (dir.path().join(stored["indexPath"].as_str().unwrap()), stored["index"].clone());
        index["stage"] = json!(stage);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, index.to_string()).unwrap();
        for (file, content) in stored["files"].as_object().unwrap() {
            fs::write(dir.path().join(file), content.as_str().unwrap()).unwrap();
        }

        depot.scrub().await.unwrap();
        assert_eq!(listed(&depot).await, [is_whole], "{stage}");
        let name = depot.list().await.unwrap().remove(0).name;
        assert_eq!(depot.verify(&name).await.is_ok(), can_load, "{stage}");
        depot.commit(&name).await.unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&fs::read(&path).unwrap()).unwrap(), stored["index"], "{stage}");
    }
}

/// See `docs/internals/packaging.md`.
#[tokio::test]
async fn the_images_of_released_agents_stay_whole() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
    let all = releases.map(|release| release.unwrap().path().join("applications/node"));
    let dirs: Vec<_> = all.filter(|dir| dir.exists()).collect();
    assert!(!dirs.is_empty(), "no release has applications/node");
    for dir in dirs {
        let (data, depot) = new_depot();
        let namespace = data.path().join("shipped-images/default");
        fs::create_dir_all(&namespace).unwrap();
        for file in fs::read_dir(dir.join("shipped-images/default")).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), namespace.join(file.file_name().to_string_lossy().replace("%3A", ":"))).unwrap();
        }
        depot.scrub().await.unwrap();
        assert_eq!(listed(&depot).await, [true]);
        let name = depot.list().await.unwrap().remove(0).name;
        assert_eq!((name.namespace(), name.repository()), ("default", "web"));
        depot.verify(&name).await.unwrap();

        let (pulls, is_complete) = crate::store::Store::new(&dir).read().unwrap();
        assert_eq!((pulls.shipped.len(), is_complete), (1, true));
    }
}
