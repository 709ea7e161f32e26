//! Volumes, bind mounts, tmpfs, secrets and configs. The project's own files are
//! not on the nodes, so they are copied into Secrets.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::node::{Node, quantity};
use crate::project::{Project, checksum, object_name, secret};
use crate::{Error, File, Files};

/// Compose volumes have no size; `x-size` sets another.
const DEFAULT_CLAIM_SIZE: &str = "1Gi";
/// What a Secret or ConfigMap holds.
const MAX_COPIED_BYTES: usize = 1 << 20;
/// Files and directories below one bind mount.
const MAX_COPIED_ENTRIES: usize = 256;
const READABLE: u32 = 0o444;
const EXECUTABLE: u32 = 0o555;

/// The storage of one service.
#[derive(Default)]
pub struct Storage {
    /// Volume source and mount by target. A later mount replaces an earlier one.
    by_target: BTreeMap<String, (Value, Value)>,
    /// Objects whose change must restart the Pods.
    pub inputs: Vec<Value>,
}

impl Storage {
    pub fn convert(project: &mut Project<'_>, service: &Node<'_>) -> Result<Self, Error> {
        let mut storage = Self::default();
        for item in service.get("volumes").items() {
            storage.volume(project, &item)?;
        }
        for item in service.get("tmpfs").items() {
            let text = item.required()?;
            let (target, options) = text.split_once(':').unwrap_or((text, ""));
            let mut size = None;
            for option in options.split(',').filter(|option| !matches!(*option, "" | "rw")) {
                match option.strip_prefix("size=").and_then(quantity) {
                    Some(limit) => size = Some(limit),
                    None => item.skip(format!("the option {option:?}")),
                }
            }
            storage.mount(target, memory(size), None, false);
        }
        if let Some(size) = service.get("shm_size").size()? {
            storage.mount("/dev/shm", memory(Some(size)), None, false);
        }
        for section in ["secrets", "configs"] {
            for item in service.get(section).items() {
                storage.secret_or_config(project, section, &item)?;
            }
        }
        Ok(storage)
    }

    /// Whether an old and a new Pod would write to the same files.
    pub fn is_stateful(&self) -> bool {
        self.by_target.values().any(|(source, mount)| {
            mount["readOnly"].is_null()
                && (source["persistentVolumeClaim"].is_object() || source["hostPath"].is_object())
        })
    }

    /// The Pod's volumes and the container's mounts.
    pub fn finish(self) -> (Vec<Value>, Vec<Value>) {
        let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
        for (target, (mut source, mut mount)) in self.by_target {
            // A Pod names a claim once, however often it mounts it.
            let identity = source["persistentVolumeClaim"]["claimName"].as_str().unwrap_or(&target);
            let name = json!(name_for(identity));
            mount["name"] = name.clone();
            source["name"] = name;
            if !volumes.contains(&source) {
                volumes.push(source);
            }
            mounts.push(mount);
        }
        (volumes, mounts)
    }

    fn mount(&mut self, target: &str, source: Value, sub_path: Option<&str>, read_only: bool) {
        let mount = json!({"mountPath": target, "subPath": sub_path, "readOnly": read_only.then_some(true)});
        self.by_target.insert(target.trim_end_matches('/').to_owned(), (source, mount));
    }

    fn volume(&mut self, project: &mut Project<'_>, item: &Node<'_>) -> Result<(), Error> {
        let (kind, source, target, read_only) = match item.value.as_str() {
            Some(text) => short_volume(item, text)?,
            None => (
                item.get("type").text()?.unwrap_or("volume"),
                item.get("source").text()?.unwrap_or_default(),
                item.get("target").required()?,
                item.get("read_only").flag()?.unwrap_or(false),
            ),
        };
        if !target.starts_with('/') {
            return Err(item.error(format!("the path in the container must be absolute, found {target:?}")));
        }
        match (kind, source) {
            ("tmpfs", _) => self.mount(target, memory(item.get("tmpfs").get("size").size()?), None, read_only),
            ("volume", "") => {
                item.warn("an anonymous volume starts empty and is deleted with its Pod");
                self.mount(target, json!({"emptyDir": {}}), None, read_only);
            }
            ("volume", _) => {
                let definition = project.definition(item, "volumes", source)?;
                let (name, is_external) = identity(&definition, source)?;
                let name =
                    if is_external { object_name(name) } else { project.add(item, name, claim(&definition)?)? };
                let sub_path = item.option("volume").get("subpath").text()?;
                self.mount(target, json!({"persistentVolumeClaim": {"claimName": name}}), sub_path, read_only);
            }
            ("bind", "") => return Err(item.error("a bind mount needs a source")),
            ("bind", _) if source.starts_with('/') => {
                item.warn(format!("{source} is taken from whichever node runs the Pod"));
                self.mount(target, json!({"hostPath": {"path": source}}), None, read_only);
            }
            ("bind", _) => self.project_path(project, item, source, target, read_only)?,
            _ => item.skip(format!("mounts of type {kind:?}")),
        }
        Ok(())
    }

    /// A bind mount of something in the project's directory.
    fn project_path(
        &mut self,
        project: &mut Project<'_>,
        item: &Node<'_>,
        source: &str,
        target: &str,
        read_only: bool,
    ) -> Result<(), Error> {
        let name = name_for(source.trim_start_matches("./").trim_end_matches('/'));
        let failed = |error: io::Error| item.error(format!("{source}: {error}"));
        let (files, sub_path) = match project.files.read(Path::new(source)) {
            Ok(file) => (BTreeMap::from([(PathBuf::from("file"), file)]), Some("file")),
            Err(error) if read_only && error.kind() == ErrorKind::IsADirectory => {
                (read_tree(project.files, Path::new(source)).map_err(failed)?, None)
            }
            Err(error) if !read_only && matches!(error.kind(), ErrorKind::IsADirectory | ErrorKind::NotFound) => {
                item.warn(format!(
                    "the content of {source} is not carried over: it becomes an empty volume; add :ro to copy it instead"
                ));
                let name = project.add(item, &name, claim(item)?)?;
                self.mount(target, json!({"persistentVolumeClaim": {"claimName": name}}), None, false);
                return Ok(());
            }
            Err(error) => return Err(failed(error)),
        };
        check_size(files.values().map(|file| file.content.len()).sum()).map_err(failed)?;
        item.warn(format!("{source} is mounted as a read-only copy; apply again after changing it"));
        let (mut items, mut data) = (Vec::new(), Vec::new());
        for (path, file) in &files {
            let path = path.to_string_lossy();
            let (key, mode) = (name_for(&path), if file.executable { EXECUTABLE } else { READABLE });
            items.push(json!({"key": key, "path": path, "mode": mode}));
            data.push((key, file.content.as_slice()));
        }
        let object = secret(data.iter().map(|(key, bytes)| (key.as_str(), *bytes)));
        self.inputs.push(object.clone());
        let name = project.add(item, &name, object)?;
        self.mount(target, json!({"secret": {"secretName": name, "items": items}}), sub_path, true);
        Ok(())
    }

    fn secret_or_config(&mut self, project: &mut Project<'_>, section: &str, item: &Node<'_>) -> Result<(), Error> {
        let is_secret = section == "secrets";
        let key = item.short_for("source").required()?;
        let definition = project.definition(item, section, key)?;
        let (name, is_external) = identity(&definition, key)?;
        let mut default_mode = READABLE;
        if !is_external {
            let file = content(project, &definition)?;
            check_size(file.content.len()).map_err(|error| definition.error(error))?;
            if file.executable {
                default_mode = EXECUTABLE;
            }
            let encoded = secret([(key, file.content.as_slice())]);
            let object = match std::str::from_utf8(&file.content) {
                _ if is_secret => encoded,
                Ok(text) => json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {key: text}}),
                Err(_) => json!({"apiVersion": "v1", "kind": "ConfigMap", "binaryData": encoded["data"]}),
            };
            self.inputs.push(object.clone());
            project.add(item, name, object)?;
        }
        let mode = item.option("mode").parse("a file mode such as 0440", |text| match text.strip_prefix('0') {
            Some(octal) => u32::from_str_radix(octal.trim_start_matches('o'), 8).ok(),
            None => text.parse().ok(),
        })?;
        let items = json!([{"key": key, "path": key, "mode": mode.unwrap_or(default_mode)}]);
        let (directory, source) = if is_secret {
            ("/run/secrets", json!({"secret": {"secretName": object_name(name), "items": items}}))
        } else {
            ("/", json!({"configMap": {"name": object_name(name), "items": items}}))
        };
        let target = Path::new(directory).join(item.option("target").text()?.unwrap_or(key));
        self.mount(&target.to_string_lossy(), source, Some(key), true);
        Ok(())
    }
}

/// Type, source, target, and whether it is read-only.
fn short_volume<'t>(item: &Node<'_>, text: &'t str) -> Result<(&'t str, &'t str, &'t str, bool), Error> {
    let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => ("", target, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, options] if !source.is_empty() => (source, target, options),
        _ => return Err(item.error(format!("expected SOURCE:TARGET[:OPTIONS], found {text:?}"))),
    };
    for option in options.split(',').filter(|option| !matches!(*option, "" | "ro" | "rw" | "nocopy")) {
        item.skip(format!("the option {option:?}"));
    }
    let kind = if source.starts_with(['.', '/', '~']) { "bind" } else { "volume" };
    Ok((kind, source, target, options.split(',').any(|option| option == "ro")))
}

/// A DNS label that resembles a path, and differs for different paths.
fn name_for(path: &str) -> String {
    let readable: String = object_name(path).chars().take(40).collect();
    object_name(&format!("{readable}-{}", checksum(path)))
}

fn memory(size: Option<String>) -> Value {
    json!({"emptyDir": {"medium": "Memory", "sizeLimit": size}})
}

fn claim(definition: &Node<'_>) -> Result<Value, Error> {
    let size = definition.option("x-size").size()?.unwrap_or_else(|| DEFAULT_CLAIM_SIZE.to_owned());
    if definition.value["driver"] == "local" {
        definition.get("driver").ignore();
    }
    Ok(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": definition.option("x-storage-class").text()?,
        "resources": {"requests": {"storage": size}},
    }}))
}

/// The name of a volume, secret or config, and whether it exists already.
fn identity<'n>(definition: &Node<'n>, key: &'n str) -> Result<(&'n str, bool), Error> {
    let external = definition.get("external");
    let is_external = external.value.is_object() || external.flag()? == Some(true);
    let name = definition.get("name").or(external.option("name")).text()?.unwrap_or(key);
    if is_external {
        definition.warn(format!("external: {:?} must exist in the namespace", object_name(name)));
    }
    Ok((name, is_external))
}

fn content(project: &Project<'_>, definition: &Node<'_>) -> Result<File, Error> {
    if let Some(path) = definition.get("file").text()? {
        return project.files.read(Path::new(path)).map_err(|error| definition.error(format!("{path}: {error}")));
    }
    let text = if let Some(name) = definition.get("environment").text()? {
        project.variables.get(name).ok_or_else(|| definition.error(format!("the variable {name} is not set")))?.as_str()
    } else {
        let text = definition.get("content").text()?;
        text.ok_or_else(|| definition.error("expected file, environment, content or external"))?
    };
    Ok(File { content: text.as_bytes().to_vec(), executable: false })
}

fn check_size(bytes: usize) -> io::Result<()> {
    if bytes > MAX_COPIED_BYTES {
        return Err(io::Error::other("more than 1 MiB cannot be copied; put it into the image or a volume"));
    }
    Ok(())
}

/// The files below a directory, by relative path.
fn read_tree(files: &dyn Files, root: &Path) -> io::Result<BTreeMap<PathBuf, File>> {
    let (mut found, mut pending, mut entries, mut bytes) = (BTreeMap::new(), vec![PathBuf::new()], 0, 0);
    while let Some(directory) = pending.pop() {
        for name in files.list(&root.join(&directory))? {
            entries += 1;
            if entries > MAX_COPIED_ENTRIES {
                let why = format!("more than {MAX_COPIED_ENTRIES} files cannot be copied; put them into the image");
                return Err(io::Error::other(why));
            }
            let path = directory.join(name);
            match files.read(&root.join(&path)) {
                Ok(file) => {
                    bytes += file.content.len();
                    check_size(bytes)?;
                    found.insert(path, file);
                }
                Err(error) if error.kind() == ErrorKind::IsADirectory => pending.push(path),
                Err(error) => return Err(io::Error::other(format!("{}: {error}", path.display()))),
            }
        }
    }
    Ok(found)
}
