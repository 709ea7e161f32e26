//! Which of Docker's volumes and directories each new claim replaces. Pure.
//!
//! What a service's container has mounted counts, because that is what the service has written to. The file's names
//! only help once the containers are gone.

use std::collections::BTreeMap;
use std::path::Path;

use barque_api::validation::Fields as _;
use barque_compose::Origin;
use serde_json::Value;

use super::Data;
use super::error::DataError;
use crate::cmd::apply::containers;
use crate::cmd::docker::engine::Engine;
use crate::cmd::docker::{Mount, describe};

/// The paths at which a workload mounts a claim.
fn targets<'a>(workload: &'a Value, claim: &str) -> Vec<&'a Path> {
    let volumes = containers::pod_spec(workload).list("volumes");
    let volume = volumes.iter().find(|volume| volume["persistentVolumeClaim"]["claimName"] == claim);
    let mounts = containers::first(workload).list("volumeMounts").iter();
    let own = mounts.filter(|mount| volume.is_some_and(|volume| mount["name"] == volume["name"]));
    own.map(|mount| Path::new(mount.text("mountPath"))).collect()
}

/// By claim. A `./directory` that no container mounts is left out.
pub fn find(objects: &[Value], data: &Data, engine: &Engine) -> Result<BTreeMap<String, Mount>, DataError> {
    let (members, mut found) = (engine.of_project(&data.volumes.docker_project), BTreeMap::new());
    for (claim, volume) in data.volumes.claims.iter().filter(|(claim, _)| data.stored(claim).is_none()) {
        let mut sources = Vec::new();
        for workload in objects {
            let (targets, service) = (targets(workload, claim), containers::first(workload).text("name"));
            let own = members.iter().filter(|container| container.service() == service);
            let mounts = own.flat_map(|container| &container.mounts);
            let at_targets = mounts.filter(|mounted| targets.contains(&Path::new(&mounted.destination)));
            sources.extend(at_targets.filter_map(|mounted| mounted.source()));
        }
        if let Origin::Named(name) | Origin::External(name) = &volume.origin
            && sources.is_empty()
            && engine.volumes.contains(name)
        {
            sources.push(Mount::Volume(name.clone()));
        }
        let Some(first) = sources.first() else { continue };
        if let Some(second) = sources.iter().find(|other| *other != first) {
            let (first, second) = (describe(first), describe(second));
            return Err(DataError::Ambiguous { claim: claim.clone(), first, second });
        }
        found.insert(claim.clone(), first.clone());
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use barque_compose::{Input, Options, convert, volumes};
    use serde_json::json;

    use super::*;
    use crate::cmd::docker::engine::Container;
    use crate::cmd::files::ProjectDirectory;

    fn found(containers: Vec<Container>) -> Result<Vec<String>, DataError> {
        let text = "{name: shop, services: {my_db: {image: i, volumes: ['v:/v', '/anonymous/']}}, volumes: {v: {}}}";
        let input = Input { sources: vec![("compose.yaml".to_owned(), text.to_owned())], ..Input::default() };
        let empty = tempfile::tempdir().unwrap();
        let files = ProjectDirectory(empty.path().to_owned());
        let volumes = volumes(&input, &files, &Options::default()).unwrap();
        let engine = Engine { containers, volumes: ["shop_v".to_owned()].into(), ..Engine::default() };
        let found = find(
            &convert(&input, &files, &Options::default()).unwrap().objects,
            &Data { volumes, ..Data::default() },
            &engine,
        )?;
        Ok(found.values().map(describe).collect())
    }

    #[test]
    fn the_containers_tell_before_the_file() {
        let with = |anonymous: &str| {
            let mounts = json!([
                {"Type": "volume", "Name": "older", "Destination": "/v"},
                {"Type": "volume", "Name": anonymous, "Destination": "/anonymous"},
            ]);
            Container::example("my_db", "", &mounts)
        };
        assert_eq!(found(Vec::new()).unwrap(), ["volume shop_v"]);
        assert_eq!(found(vec![with("a1")]).unwrap(), ["volume a1", "volume older"]);
        assert!(matches!(found(vec![with("a1"), with("a2")]), Err(DataError::Ambiguous { .. })));
    }
}
