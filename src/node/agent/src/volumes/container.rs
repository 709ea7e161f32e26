//! What one container takes from inside volumes: `subPath` mounts and `fileKeyRef`
//! variables. Other containers may be changing those volumes meanwhile.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};

use barque_api::k8s_openapi::api::core::v1::{Container, FileKeySelector, VolumeMount};
use barque_mounts::Root;

use super::{SUB_PATHS, Source, pod_dir};
use crate::pods::env::{ConfigError, Environment, Runtime, environment};
use crate::pods::expand::expand;
use crate::pods::model::Desired;

/// Bytes that are read of a file with variables.
const MAX_VARIABLES: u64 = 1 << 20;

/// Volumes by name, and bound subPaths by [`sub_path_key`].
type Sources = HashMap<String, Source>;

/// Resolves a container's variables, and then its subPaths, which may depend on them.
pub async fn resolve(
    data_dir: &Path,
    can_mount: bool,
    desired: &Desired,
    container: &Container,
    mut sources: Sources,
    mut facts: Runtime,
) -> Result<(Sources, Environment), ConfigError> {
    let own = pod_dir(data_dir, desired.uid());
    let directory = own.join(SUB_PATHS).join(&container.name);
    let (desired, container) = (desired.clone(), container.clone());
    let work = tokio::task::spawn_blocking(move || {
        // A share may have hung since the volumes were set up. All that follows would wait for it, Docker too.
        for mount in container.volume_mounts.iter().flatten() {
            if let Some(Source::Path(path)) = sources.get(&mount.name)
                && !path.starts_with(&own)
            {
                barque_process::shares::responds(path).map_err(|error| ConfigError(error.to_string()))?;
            }
        }
        facts.files = read_variable_files(&container, &sources)?;
        let environment = environment(&desired, &container, &facts)?;
        if can_mount {
            bind_sub_paths(&directory, &container, &environment, &mut sources)?;
        }
        Ok((sources, environment))
    });
    work.await.map_err(|error| ConfigError(error.to_string()))?
}

/// The files from which a container takes variables.
pub fn files_named_by(container: &Container) -> impl Iterator<Item = &FileKeySelector> {
    let variables = container.env.iter().flatten();
    variables.filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref())
}

fn read_variable_files(
    container: &Container,
    sources: &Sources,
) -> Result<BTreeMap<(String, String), String>, ConfigError> {
    let mut files = BTreeMap::new();
    for FileKeySelector { volume_name, path, .. } in files_named_by(container) {
        let Some(Source::Path(volume)) = sources.get(volume_name) else { continue };
        match Root::open(volume).and_then(|root| root.read(path.trim_start_matches('/').as_ref(), MAX_VARIABLES)) {
            Ok(text) => {
                files.insert((volume_name.clone(), path.clone()), String::from_utf8_lossy(&text).into_owned());
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(ConfigError(format!("cannot read {path:?} in volume {volume_name:?}: {error}"))),
        }
    }
    Ok(files)
}

/// The engine takes paths, not descriptors. So each subPath is mounted where no
/// container can write, and the engine gets that path.
fn bind_sub_paths(
    directory: &Path,
    container: &Container,
    environment: &Environment,
    sources: &mut Sources,
) -> Result<(), ConfigError> {
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let sub = sub_path_of(mount, environment)?;
        let Some(Source::Path(volume)) = sources.get(&mount.name).filter(|_| !sub.is_empty()) else { continue };
        let target = directory.join(index.to_string());
        std::fs::create_dir_all(directory)
            .and_then(|()| Root::open(volume)?.open_or_create(sub.as_ref())?.bind_at(&target))
            .map_err(|error| failed(&sub, &error))?;
        sources.insert(sub_path_key(&mount.name, &sub), Source::Path(target));
    }
    Ok(())
}

/// The key of a bound subPath among the sources. No volume has a slash in its name.
pub fn sub_path_key(volume: &str, sub: &str) -> String {
    format!("{volume}/{sub}")
}

/// A path below a volume, made if it is not there, with the volume's own rights.
/// For agents that cannot mount: a container could replace it before the engine uses it.
pub fn sub_path(volume: &Path, sub: &str) -> Result<PathBuf, ConfigError> {
    let path = Root::open(volume).and_then(|root| root.open_or_create(sub.as_ref())?.current_path());
    path.map_err(|error| failed(sub, &error))
}

fn failed(sub: &str, error: &io::Error) -> ConfigError {
    ConfigError(format!("failed to prepare subPath {sub:?}: {error}"))
}

/// A mount's `subPath` or expanded `subPathExpr`; empty for the whole volume.
pub fn sub_path_of(mount: &VolumeMount, environment: &Environment) -> Result<String, ConfigError> {
    match mount.sub_path_expr.as_deref().unwrap_or_default() {
        "" => Ok(mount.sub_path.clone().unwrap_or_default()),
        expression => part_of_volume(expression, environment),
    }
}

/// The part of a volume that an expression names. Every variable in it must
/// have a value: without one a container would get more than its part.
fn part_of_volume(text: &str, environment: &Environment) -> Result<String, ConfigError> {
    let mut missing = BTreeSet::new();
    let path = expand(text, |name| {
        let value = environment.get(name).filter(|value| !value.is_empty());
        if value.is_none() {
            missing.insert(name.to_owned());
        }
        value
    });
    if missing.is_empty() {
        return Ok(path);
    }
    let missing: Vec<String> = missing.into_iter().collect();
    Err(ConfigError(format!("missing value for {}", missing.join(", "))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    #[test]
    fn parts_of_volumes_need_values() {
        let pod = desired(json!({"containers": [{"name": "a", "image": "i",
            "env": [{"name": "X", "value": "x"}, {"name": "E", "value": ""}]}]}));
        let environment = environment(&pod, &pod.spec().containers[0], &Runtime::default()).expect("resolves");
        let part = |text: &str| part_of_volume(text, &environment).map_err(|error| error.0);
        assert_eq!(part("a/$(X)"), Ok("a/x".to_owned()));
        assert_eq!(part("$(E)/$(X)$(B)"), Err("missing value for B, E".to_owned()));
    }
}
