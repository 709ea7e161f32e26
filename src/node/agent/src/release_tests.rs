//! The state files of released agents still load; see `docs/internals/packaging.md`.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::engine::{labels, namespaces};
use crate::pods::model::spec_hash;
use crate::state::StateFile;
use crate::volumes::node_volumes::copies::Label;

/// Files of an agent that encrypts its state.
pub const ENCRYPTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases/f42f5ec/agent");

#[test]
fn the_state_of_a_released_agent_loads_whole() {
    for release in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap() {
        let release = release.unwrap().path();
        let text = fs::read(release.join("agent-state.json")).unwrap();
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("agent")).unwrap();
        if let Ok(key) = fs::read(release.join("agent-state.secret")) {
            fs::write(dir.path().join("agent/n.secret"), key).unwrap();
        }
        let file = StateFile::new(dir.path(), "n").unwrap();
        fs::write(dir.path().join("agent/n.json"), &text).unwrap();
        fs::write(dir.path().join("agent/n.damaged"), &text[1..]).unwrap();
        let state = file.load().unwrap();
        for name in ["agent/n.json", "agent/n.damaged"] {
            assert!(!fs::read_to_string(dir.path().join(name)).unwrap().contains("metadata"), "{name} is plain text");
        }
        assert_eq!(StateFile::new(dir.path(), "n").unwrap().load().unwrap(), state);

        let objects = state.objects.iter().map(|(key, held)| {
            json!({
                "resource": key.resource, "namespace": key.namespace, "name": key.name, "uid": held.uid,
                "revision": held.revision, "json": serde_json::from_slice::<Value>(&held.json).unwrap(),
            })
        });
        let loaded = json!({
            "clusterId": state.cluster_id, "highestTerm": state.highest_term, "version": state.version,
            "fenced": state.fenced, "objects": objects.collect::<Vec<_>>(),
        });
        let mut expected: Value = serde_json::from_slice(&text).unwrap();
        expected.as_object_mut().unwrap().remove("format");
        if let Some(Value::String(text)) = expected.as_object_mut().unwrap().remove("encryptedObjects") {
            expected["objects"] = serde_json::from_slice(&file.key().decrypt(&text).unwrap()).unwrap();
        }
        assert_eq!(loaded, expected);
        for resource in ["pods", "secrets", "services", "endpointslices"] {
            assert!(state.objects.keys().any(|key| key.resource.starts_with(resource)), "no {resource}");
        }
    }
}

#[test]
fn encrypted_state_loads_whole_and_keeps_its_term_without_the_key() {
    let dir = tempfile::tempdir().unwrap();
    let path = |extension: &str| dir.path().join("agent/n").with_extension(extension);
    fs::create_dir(dir.path().join("agent")).unwrap();
    for extension in ["json", "secret"] {
        fs::copy(format!("{ENCRYPTED}/state.{extension}"), path(extension)).unwrap();
    }
    let load = || StateFile::new(dir.path(), "n").unwrap().load().unwrap();
    let mut state = load();
    let (_, secret) = state.objects.iter().find(|(key, _)| key.resource == "secrets").unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&secret.json).unwrap()["data"]["password"], "Zml4dHVyZQ==");

    let text = fs::read(path("json")).unwrap();
    fs::remove_file(path("secret")).unwrap();
    state.objects.clear();
    assert_eq!((load(), load()), (state.clone(), state));
    assert_eq!(fs::read(path("damaged")).unwrap(), text);
}

#[test]
fn the_journal_of_a_running_agent_loads() {
    let data = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data"));
    let load = |fixture: &Path| {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("agent")).unwrap();
        for name in ["state.json", "state.journal", "state.secret"] {
            fs::copy(fixture.join(name), dir.path().join("agent").join(name)).unwrap();
        }
        let file = StateFile::new(dir.path(), "state").unwrap();
        let state = file.load().unwrap();
        // A replay that stops early reports no error.
        let journal = fs::read_to_string(fixture.join("state.journal")).unwrap();
        let last = journal.lines().rev().find_map(|line| file.key().decrypt(line)).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&last).unwrap()["version"], state.version);
        state
    };
    // It ends with a status, a removal, and a torn record.
    let state = load(&data.join("agent-journal"));
    assert_eq!((state.cluster_id.as_str(), state.highest_term, state.version, state.fenced), ("c", 2, 13, true));
    let names: Vec<_> = state.objects.iter().map(|(key, held)| (key.name.as_str(), held.revision)).collect();
    assert_eq!(names, [("web", 12), ("password", 9)]);
    let pod: Value = serde_json::from_slice(&state.pods().next().unwrap().1.json).unwrap();
    assert_eq!(pod["status"], json!({"phase": "Running"}));

    let releases = fs::read_dir(data.join("releases")).unwrap();
    let all = releases.map(|release| release.unwrap().path().join("agent-journal"));
    let fixtures: Vec<_> = all.filter(|dir| dir.exists()).collect();
    assert!(!fixtures.is_empty(), "no release has a journal");
    for fixture in fixtures {
        assert!(load(&fixture).pods().next().is_some(), "{}", fixture.display());
    }
}

#[test]
fn the_labels_of_a_released_agents_copies_decode_whole() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
    let all = releases.map(|release| release.unwrap().path().join("copies/labels.json"));
    let files: Vec<_> = all.filter(|file| file.exists()).collect();
    assert!(!files.is_empty(), "no release has copies");
    for file in files {
        let text = fs::read(file).unwrap();
        let labels: Vec<Label> = serde_json::from_slice(&text).unwrap();
        let stored: Vec<Value> = serde_json::from_slice(&text).unwrap();
        assert!(!labels.is_empty());
        // Every field has a default, so only encoding it again shows that all were read.
        for (label, then) in labels.iter().zip(&stored) {
            let again = json!(label);
            for (field, value) in then.as_object().unwrap() {
                assert_eq!(&again[field], value, "{field}");
            }
        }
    }
}

#[tokio::test]
async fn the_mounted_namespaces_of_a_released_agent_are_found() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
    let all = releases.map(|release| release.unwrap().path().join("applications"));
    let dirs: Vec<_> = all.filter(|dir| dir.exists()).collect();
    assert!(!dirs.is_empty(), "no release has applications");
    for dir in dirs {
        let read = |file: PathBuf| serde_json::from_slice::<Value>(&fs::read(file).unwrap()).unwrap();
        let (data, container, pod) = (dir.join("node"), read(dir.join("container.json")), read(dir.join("pod.json")));
        let label = |name: &str| container["Labels"][name].as_str().unwrap().to_owned();
        let sandbox = namespaces::list(&data, &label(labels::UID)).await.unwrap().remove(0);
        assert_eq!(sandbox.id, label(labels::SANDBOX_ID));
        assert_eq!(namespaces::Mounts::of(&data, &sandbox.id).unwrap().0, sandbox.mounts.0);

        // A record that cannot be decoded is taken for an empty one.
        let (then, again) = (read(sandbox.mounts.0.join("record.json")), json!(sandbox.record));
        for (field, value) in then.as_object().unwrap() {
            assert_eq!(&again[field], value, "{field}");
        }
        // With another hash, an upgrade would restart the container.
        let spec = serde_json::from_value(pod["spec"]["containers"][0].clone()).unwrap();
        assert_eq!(spec_hash(&spec), label(labels::SPEC_HASH));
    }
}
