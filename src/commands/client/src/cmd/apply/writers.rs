//! Records on a project's Deployments who may write to their data, for [`barque_api::uniqueness::writers`]. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use barque_api::uniqueness::ANNOTATION;
use barque_api::uniqueness::writers::{WRITERS, Writer, describe, overlap};
use barque_api::validation::Fields as _;
use serde_json::{Value, json};

fn writer(deployment: &Value) -> Writer {
    let metadata = &deployment["metadata"];
    Writer::new(metadata.text("namespace"), metadata, &deployment["spec"]["template"]["spec"])
}

fn is_deployment(object: &Value) -> bool {
    object["kind"] == "Deployment"
}

fn is_unique(object: &Value) -> bool {
    is_deployment(object) && object["spec"]["template"]["metadata"]["annotations"][ANNOTATION].is_string()
}

/// `live` are the project's workloads in the cluster, and `inactive` the services that only a profile leaves out.
pub fn record(objects: &mut [Value], live: &[Value], inactive: &BTreeSet<String>) {
    let writers = |all: &[Value]| -> Vec<Writer> { all.iter().filter(|it| is_deployment(it)).map(writer).collect() };
    let (applied, live) = (writers(objects), writers(live));
    let absent: Vec<&Writer> = live.iter().filter(|old| applied.iter().all(|new| new.name != old.name)).collect();
    for object in objects.iter_mut().filter(|object| is_unique(object)) {
        let own = writer(object);
        let before = live.iter().find(|old| old.name == own.name && !old.shares_data);
        let mut guarded: BTreeMap<&PathBuf, BTreeSet<&str>> = BTreeMap::new();
        for data in &own.data {
            let sharers = before.and_then(|before| before.guarded.get(data));
            // It may have shared this with other projects before there were such records.
            if sharers.is_none() && before.is_some_and(|before| before.data.contains(data)) {
                continue;
            }
            let stays = |name: &String| inactive.contains(name) || sharers.is_some_and(|names| names.contains(name));
            let others = applied.iter().chain(absent.iter().copied().filter(|old| stays(&old.name)));
            let others =
                others.filter(|other| other.name != own.name && other.data.iter().any(|path| overlap(path, data)));
            guarded.insert(data, others.map(|other| other.name.as_str()).collect());
        }
        if !guarded.is_empty() && !own.shares_data {
            object["metadata"]["annotations"][WRITERS] = json!(json!(guarded).to_string());
        }
    }
}

/// The services that lose `x-shares-data` and still write to data. `live` are the project's workloads in the cluster.
pub fn no_longer_sharing(objects: &[Value], live: &[Value]) -> Vec<String> {
    let shared = |name: &str| live.iter().map(writer).any(|old| old.name == name && old.shares_data);
    let applied = objects.iter().filter(|object| is_deployment(object)).map(writer);
    applied.filter(|own| !own.shares_data && !own.data.is_empty() && shared(&own.name)).map(|own| own.name).collect()
}

/// One of the `objects` that would wait for as long as `other` runs, and the data that both write to.
/// Anchors keep the users of a path on one node.
pub fn blocked_by(objects: &[Value], other: &Value) -> Option<(String, String)> {
    let runs = |object: &&Value| is_unique(object) && object["spec"]["replicas"] != 0;
    let other = writer(Some(other).filter(runs)?);
    objects.iter().filter(runs).map(writer).find_map(|own| {
        let data = describe(own.conflict(&other, true)?);
        Some((own.name, data))
    })
}

#[cfg(test)]
mod tests {
    use barque_api::uniqueness::writers::SHARES_DATA;

    use super::*;

    /// Each word is `SERVICE:CLAIM`.
    fn project(services: &str) -> Vec<Value> {
        let service = |word: &str| {
            let (name, claim) = word.split_once(':').unwrap();
            let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": claim}});
            let spec = json!({"volumes": [volume], "containers": [{"volumeMounts": [{"name": "v"}]}]});
            let template = json!({"metadata": {"annotations": {ANNOTATION: name}}, "spec": spec});
            json!({"kind": "Deployment", "metadata": {"name": name}, "spec": {"template": template}})
        };
        services.split(' ').map(service).collect()
    }

    fn applied(services: &str, live: &[Value]) -> Vec<Value> {
        let mut objects = project(services);
        record(&mut objects, live, &BTreeSet::from(["inactive".to_owned()]));
        objects
    }

    #[test]
    fn an_unchanged_project_stays_as_it_is() {
        for live in [project("db:a backup:a"), applied("db:a backup:a", &[])] {
            assert_eq!(applied("db:a backup:a", &live), live);
        }
    }

    #[test]
    fn a_service_waits_for_a_writer_that_it_never_shared_a_file_with() {
        for (before, after, waits) in [
            ("db:a", "postgres:a", true),
            ("db:a", "postgres:b", false),
            ("db:a web:b", "web:a", true),
            ("db:a backup:a", "postgres:a backup:a", true),
            ("db:a", "backup:a db:a", false),
            ("backup:a db:a", "db:a", false),
            ("inactive:a", "db:a", false),
        ] {
            for live in [project(before), applied(before, &[])] {
                let objects = applied(after, &live);
                assert_eq!(blocked_by(&objects[..1], &live[0]).is_some(), waits, "{before} to {after}");
            }
        }
    }

    #[test]
    fn parts_of_a_project_that_are_applied_in_turn_go_on_sharing() {
        let both = applied("db:a backup:a", &[]);
        assert_eq!([applied("db:a", &both), applied("backup:a", &both)].concat(), both);
    }

    #[test]
    fn a_service_that_no_longer_shares_its_data_guards_it() {
        let mut live = project("db:a");
        live[0]["metadata"]["annotations"][SHARES_DATA] = json!("true");
        assert_eq!(blocked_by(&applied("backup:a", &[]), &live[0]), None);
        assert_eq!(no_longer_sharing(&project("db:a web:b"), &live), ["db"]);
        assert!(no_longer_sharing(&live, &live).is_empty());
        assert_eq!(applied("db:a", &live)[0]["metadata"]["annotations"][WRITERS], r#"{"a":[]}"#);
    }
}
