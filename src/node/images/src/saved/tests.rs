//! Archives in the shapes that Docker 20.10 and both image stores of Docker 28 write.

use serde_json::{Value, json};

use super::*;

pub fn blob(content: &str) -> Blob {
    Blob { digest: Digest::of(Sha256::new_with_prefix(content)), size: content.len() as u64 }
}

pub fn config(layers: &[&str]) -> String {
    let ids: Vec<_> = layers.iter().map(|layer| format!("sha256:{}", blob(layer).digest)).collect();
    json!({"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": ids}}).to_string()
}

pub fn bytes(mut reader: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).unwrap();
    bytes
}

pub fn gzip(content: &[u8]) -> Vec<u8> {
    bytes(flate2::read::GzEncoder::new(content, flate2::Compression::fast()))
}

pub fn open(mut archive: &[u8]) -> Result<Saved, SavedError> {
    let mut file = tempfile::tempfile().unwrap();
    io::copy(&mut archive, &mut file).unwrap();
    Saved::open(file)
}

fn archive(manifest: Value) -> Vec<u8> {
    let files: [(&str, Vec<u8>); 8] = [
        (MANIFEST, manifest.to_string().into()),
        ("none", config(&[]).into()),
        ("one", config(&["a"]).into()),
        ("three", config(&["a", "a", "bb"]).into()),
        ("attestation", config(&["x"]).replace("linux", "unknown").replace("amd64", "unknown").into()),
        ("1/layer.tar", "a".into()),
        ("gzip", [gzip(b"b"), gzip(b"b")].concat()),
        ("zstd", vec![0x28, 0xb5, 0x2f, 0xfd, 0]),
    ];
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, path, content.as_slice()).unwrap();
    }
    for (path, target) in [("2/layer.tar", "../1/layer.tar"), ("loop", "loop"), ("outside", "../elsewhere")] {
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        header.set_entry_type(tar::EntryType::Symlink);
        builder.append_link(&mut header, path, target).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn linked_and_compressed_layers_are_read_and_passed_on_under_one_tag() {
    let image = json!({"Config": "three", "RepoTags": ["old:1"], "Layers": ["1/layer.tar", "2/layer.tar", "gzip"]});
    let first = open(&archive(json!([{"Config": "attestation", "Layers": ["x"]}, image, image]))).unwrap();
    let copy = bytes(first.archive(Some("new:1")).unwrap());
    assert!(String::from_utf8_lossy(&copy).contains(r#""RepoTags":["new:1"]"#));
    let json = config(&["a", "a", "bb"]);
    for saved in [first, open(&copy).unwrap()] {
        assert_eq!((saved.config(), saved.platform(), saved.layers().len()), (blob(&json), "linux/amd64", 3));
        for content in ["a", "bb", json.as_str()] {
            let Blob { digest, size } = blob(content);
            assert_eq!(saved.size(&digest).unwrap(), size);
            assert_eq!(bytes(saved.read(&digest).unwrap()), content.as_bytes());
        }
    }
}

#[test]
fn zstd_layers_are_only_passed_on() {
    let saved = open(&archive(json!([{"Config": "one", "Layers": ["zstd"]}]))).unwrap();
    let copy = open(&bytes(saved.archive(None).unwrap())).unwrap();
    assert!(matches!(copy.size(&blob("a").digest), Err(SavedError::Zstd(_))));
}

#[test]
fn an_archive_must_have_all_of_exactly_one_image() {
    let empty = archive(json!([{"Config": "none", "RepoTags": null, "Layers": null}]));
    assert!(open(&empty).unwrap().layers().is_empty());
    assert!(open(&empty[..520]).unwrap_err().to_string().contains("truncated"));
    for (manifest, expected) in [
        (json!([]), "0 images"),
        (json!([{"Config": "none"}, {"Config": "one"}]), "2 images"),
        (json!([{"Config": "one"}]), "different layers"),
        (json!([{"Config": "one", "Layers": ["loop"]}]), "lacks"),
        (json!([{"Config": "one", "Layers": ["outside"]}]), "lacks"),
    ] {
        let error = open(&archive(manifest)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_configuration_has_no_second_list_of_layers() {
    for (rest, is_valid) in [
        (r#"},"os.version":"1""#, true),
        (r#"},"rootfs":{}"#, false),
        (r#"},"RootFS":{}"#, false),
        (r#"},"rootf\u017f":{}"#, false),
        (r#","diff_ids":[]}"#, false),
        (r#","Diff_IDs":[]}"#, false),
    ] {
        let json = [r#"{"os":"linux","architecture":"amd64","rootfs":{"diff_ids":null"#, rest, "}"].concat();
        assert_eq!(Config::parse(json.as_bytes()).is_ok(), is_valid, "{json}");
    }
}
