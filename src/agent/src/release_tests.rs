//! The state files of released agents still load; see `docs/compatibility.md`.

use std::fs;

use serde_json::{Value, json};

use crate::state::StateFile;

#[test]
fn the_state_of_a_released_agent_loads_whole() {
    for release in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases")).unwrap() {
        let text = fs::read(release.unwrap().path().join("agent-state.json")).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::new(dir.path(), "n").unwrap();
        fs::write(dir.path().join("agent/n.json"), &text).unwrap();
        let state = file.load().unwrap();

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
        assert_eq!(loaded, expected);
        for resource in ["pods", "secrets", "services", "endpointslices"] {
            assert!(state.objects.keys().any(|key| key.resource.starts_with(resource)), "no {resource}");
        }
    }
}
