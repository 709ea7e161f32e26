//! Volumes, bind mounts, tmpfs, secrets and configs. The project's own files are
//! not on the nodes, so they are copied into Secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use barque_api::compose::POPULATE_FROM;
use serde_json::{Map, Value, json};

use crate::existing::{ADOPTED, SELECTED_NODE};
use crate::images::CLAIMED_FOR;
use crate::layout::{Layout, has_files, per_node_path};
use crate::migrate::keeps_plain_variables;
use crate::mounts::{self, Mount, Source, identity, name_for, name_in_project};
use crate::node::{Node, quantity};
use crate::private::{MARK, mark, unmark};
use crate::project::{Project, object_name, secret};
use crate::{Error, File, Files, Origin, order, pins};

/// Annotation of a Pod: a JSON list of the mount paths whose empty volumes the agent fills from the image.
const POPULATE: &str = "barque.dev/populate";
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
    /// Keys of `by_target` that get the image's files.
    populated: BTreeSet<String>,
    /// Claims that only keep the Pod on its node.
    anchors: Vec<String>,
    /// The Pod whose anonymous volumes fill the new claims.
    populate_from: Option<String>,
    /// Objects whose change must restart the Pods.
    pub inputs: Vec<Value>,
}

impl Storage {
    /// `is_single`: the service is a Deployment of at most one replica.
    pub fn convert(
        project: &mut Project<'_>,
        layout: &Layout,
        name: &str,
        service: &Node<'_>,
        is_single: bool,
    ) -> Result<Self, Error> {
        let mut storage = Self::default();
        for (anchor, node) in layout.anchors(name) {
            project.volumes.add(&anchor, Origin::Anchor, service);
            storage.anchors.push(project.add(service, &anchor, pins::claim(node.as_deref()))?);
        }
        let is_global = service.value["deploy"]["mode"] == "global";
        for mount in mounts::of(project, name)? {
            if is_global
                && let Some((volume, false)) = layout.volume(project, &mount)?
                && project.options.existing.has(&volume)
            {
                mount.item.warn(format!(
                    "the claim {volume:?} is kept, so the service runs only where that can be mounted; \
                     delete it to get an empty volume on each node"
                ));
            }
            if mount.of_image.is_some() && !keeps_image_volume(project, layout, name, service, &mount, is_single)? {
                continue;
            }
            storage.volume(project, layout, name, &mount, is_single)?;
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
                storage.secret_or_config(project, name, section, &item)?;
            }
        }
        Ok(storage)
    }

    /// Whether an old and a new Pod would write to the same files.
    pub fn is_stateful(&self) -> bool {
        self.writable().any(|source| source["persistentVolumeClaim"].is_object() || source["hostPath"].is_object())
    }

    /// Whether any of those files can be data. A socket or a system path of the node cannot.
    pub fn writes_data(&self) -> bool {
        self.writable().any(|source| {
            source["persistentVolumeClaim"].is_object()
                || source["hostPath"]["path"].as_str().and_then(pins::data_path).is_some()
        })
    }

    /// The sources of the writable mounts.
    fn writable(&self) -> impl Iterator<Item = &Value> {
        self.by_target.values().filter(|(_, mount)| mount["readOnly"].is_null()).map(|(source, _)| source)
    }

    /// Annotations of the Pod.
    pub fn annotations(&self) -> Map<String, Value> {
        let mounts = self.populated.iter().filter_map(|target| self.by_target.get(target));
        let paths: Vec<&Value> = mounts.map(|(_, mount)| &mount["mountPath"]).collect();
        let populate = (!paths.is_empty()).then(|| (POPULATE.to_owned(), json!(json!(paths).to_string())));
        populate
            .into_iter()
            .chain(self.populate_from.iter().map(|uid| (POPULATE_FROM.to_owned(), json!(uid))))
            .collect()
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
        let anchor = |name: &String| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
        volumes.extend(self.anchors.iter().map(anchor));
        (volumes, mounts)
    }

    fn mount(&mut self, target: &str, source: Value, sub_path: Option<&str>, read_only: bool) {
        let mount = json!({"mountPath": target, "subPath": sub_path, "readOnly": read_only.then_some(true)});
        let key = target.trim_end_matches('/');
        self.populated.remove(key);
        self.by_target.insert(key.to_owned(), (source, mount));
    }

    fn volume(
        &mut self,
        project: &mut Project<'_>,
        layout: &Layout,
        service: &str,
        mount: &Mount<'_>,
        is_single: bool,
    ) -> Result<(), Error> {
        let (item, is_shared) = (&mount.item, layout.volume(project, mount)?.is_some());
        let (source, sub_path) = match &mount.source {
            Source::Tmpfs => (memory(item.get("tmpfs").get("size").size()?), None),
            // Compose hands an anonymous volume on to the container that replaces its own.
            Source::Anonymous(name) if layout.is_per_node(name) => {
                (own_volume(project, layout, item, name, item)?, None)
            }
            Source::Anonymous(name) if is_single || is_shared => (self.anonymous(project, service, mount, name)?, None),
            Source::Anonymous(_) => {
                item.warn("an anonymous volume is deleted with its Pod, unless the service is a single replica");
                (json!({"emptyDir": {}}), None)
            }
            Source::Named(key) => {
                (named_volume(project, layout, item, key)?, item.option("volume").get("subpath").text()?)
            }
            Source::Host(path) => {
                item.warn(if self.anchors.is_empty() {
                    format!("{path} is taken from whichever node runs the Pod")
                } else {
                    format!("{path} is taken from the node that runs the Pod, and the service stays on that node")
                });
                if !self.anchors.is_empty() && pins::data_path(path).is_some() {
                    project.volumes.host_paths.insert((object_name(service), (*path).to_owned()));
                }
                (json!({"hostPath": {"path": path}}), None)
            }
            Source::Project(path) if is_shared => (project_volume(project, layout, mount, path)?, None),
            Source::Project(path) => return self.copy(project, layout, mount, path),
            Source::Unknown(kind) => {
                item.refuse(format!("mounts of type {kind:?} have no counterpart"));
                return Ok(());
            }
        };
        self.mount(mount.target, source, sub_path, mount.read_only);
        if matches!(mount.source, Source::Anonymous(_) | Source::Named(_)) && !mount.no_copy && !mount.read_only {
            self.populated.insert(mount.target.trim_end_matches('/').to_owned());
        }
        Ok(())
    }

    /// Adds the claim for an anonymous volume. If a running Pod has data there, the claim is made on its node.
    fn anonymous(
        &mut self,
        project: &mut Project<'_>,
        service: &str,
        mount: &Mount<'_>,
        name: &str,
    ) -> Result<Value, Error> {
        let (existing, images) = (&project.options.existing, project.images);
        let owner = mount.of_image.as_deref().unwrap_or(service);
        let pod =
            images.pod_with_data(owner, mount.target).filter(|_| mount.of_image.is_some() && existing.lacks(name));
        let node = pod.map(|pod| &pod.node).or(existing.claims.get(name).and_then(Option::as_ref));
        let mut object = claim(project, name, &mount.item)?;
        object["metadata"]["annotations"] = json!({
            CLAIMED_FOR: mount.of_image.as_ref().map(|owner| format!("{owner}:{}", mount.target)),
            SELECTED_NODE: node, ADOPTED: node.map(|_| "true"),
        });
        if node.is_some() {
            object["spec"]["storageClassName"] = json!("node-local");
        }
        if let Some(pod) = pod {
            mount.item.warn(format!("the data in its VOLUME {} moves to a claim on {}", mount.target, pod.node));
            self.populate_from = Some(pod.uid.clone());
        } else if node.is_some() && self.populate_from.is_none() {
            // Dropping it would restart the service.
            self.populate_from = images.populate_from(service).map(str::to_owned);
        }
        project.volumes.add(name, Origin::Anonymous, &mount.item);
        Ok(json!({"persistentVolumeClaim": {"claimName": project.add(&mount.item, name, object)?}}))
    }

    /// A bind mount of a file in the project's directory, or a read-only one of a directory there.
    fn copy(
        &mut self,
        project: &mut Project<'_>,
        layout: &Layout,
        mount: &Mount<'_>,
        source: &str,
    ) -> Result<(), Error> {
        let (item, target, name) = (&mount.item, mount.target, name_in_project(source));
        let failed = |error: io::Error| item.error(format!("{source}: {error}"));
        let (files, sub_path) = match project.files.read(Path::new(source)) {
            Ok(file) => (BTreeMap::from([(PathBuf::from("file"), file)]), Some("file")),
            Err(error) if error.kind() == ErrorKind::IsADirectory => {
                (read_tree(project.files, Path::new(source)).map_err(failed)?, None)
            }
            Err(error) => return Err(failed(error)),
        };
        if layout.is_written(source) {
            item.warn(format!(
                "the copy does not show what services write to {source}; use a named volume to share it"
            ));
        }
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

    fn secret_or_config(
        &mut self,
        project: &mut Project<'_>,
        service: &str,
        section: &str,
        item: &Node<'_>,
    ) -> Result<(), Error> {
        let mut is_secret = section == "secrets";
        let directory = if is_secret { "/run/secrets" } else { "/" };
        let key = item.short_for("source").required()?;
        let definition = project.definition(item, section, key)?;
        let (name, is_external) = identity(&definition, key)?;
        let (mut name, mut default_mode) = (name.to_owned(), READABLE);
        if !is_external {
            let (file, has_variables) = content(project, &definition)?;
            is_secret |= has_variables && !keeps_plain_variables(project, service);
            check_size(file.content.len()).map_err(|error| definition.error(error))?;
            definition.log.charge(key, file.content.len())?;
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
            if is_secret && section == "configs" {
                // Compose lets a config and a secret have the same name.
                name = format!("{name}-config");
            }
            project.add(item, &name, object)?;
        }
        let mode = item.option("mode").parse("a file mode such as 0440", |text| match text.strip_prefix('0') {
            Some(octal) => u32::from_str_radix(octal.trim_start_matches('o'), 8).ok(),
            None => text.parse().ok(),
        })?;
        let items = json!([{"key": key, "path": key, "mode": mode.unwrap_or(default_mode)}]);
        let source = if is_secret {
            json!({"secret": {"secretName": object_name(&name), "items": items}})
        } else {
            json!({"configMap": {"name": object_name(&name), "items": items}})
        };
        let target = Path::new(directory).join(item.option("target").text()?.unwrap_or(key));
        self.mount(&target.to_string_lossy(), source, Some(key), true);
        Ok(())
    }
}

/// Whether an image's `VOLUME` gets a claim. Without one, the agent keeps its data for as long as the Pod.
fn keeps_image_volume(
    project: &Project<'_>,
    layout: &Layout,
    name: &str,
    service: &Node<'_>,
    mount: &Mount<'_>,
    is_single: bool,
) -> Result<bool, Error> {
    let Source::Anonymous(claim) = &mount.source else { return Ok(true) };
    // A claim would leave all but one of an autoscaler's replicas waiting.
    let is_scaled = project.images.is_scaled(name)
        && service.value["deploy"]["replicas"].is_null()
        && service.value["scale"].is_null()
        && !project.options.existing.has(claim);
    let keeps = (is_single && !is_scaled) || layout.volume(project, mount)?.is_some();
    if !keeps && project.images.has_claim(name, mount.target) {
        let path = &mount.target;
        mount.item.warn(format!("the service starts without the data at {path}, which stays in the claim {claim:?}"));
    }
    if !keeps && !order::is_awaited(project, name) && service.value["deploy"]["mode"] != "replicated-job" {
        mount.item.warn(format!(
            "its VOLUME {} is deleted with each Pod, unless the service is a single replica",
            mount.target
        ));
    }
    Ok(keeps)
}

fn named_volume(project: &mut Project<'_>, layout: &Layout, item: &Node<'_>, key: &str) -> Result<Value, Error> {
    let definition = project.definition(item, "volumes", key)?;
    let (name, is_external) = identity(&definition, key)?;
    if is_external {
        project.volumes.add(&object_name(name), Origin::External(name.to_owned()), &definition);
        return Ok(json!({"persistentVolumeClaim": {"claimName": object_name(name)}}));
    }
    if !layout.is_per_node(&object_name(name)) {
        let has_name = !definition.value["name"].is_null();
        let in_docker = if has_name { name.to_owned() } else { format!("{}_{key}", project.volumes.docker_project) };
        project.volumes.add(&object_name(name), Origin::Named(in_docker), &definition);
    }
    let has_class = !definition.value["x-storage-class"].is_null();
    for key in ["driver", "driver_opts"] {
        let option = definition.get(key);
        if *option.value == "local" || option.value.as_object().is_some_and(Map::is_empty) {
            option.ignore();
        } else if has_class {
            option.skip("x-storage-class takes its place");
        } else if project.options.existing.lacks(&object_name(name)) {
            option.refuse("the service would get an empty volume instead of this storage; set x-storage-class");
        } else {
            option.skip("the volume is an ordinary claim");
        }
    }
    own_volume(project, layout, item, name, &definition)
}

/// A directory of the project that a service writes to.
fn project_volume(project: &mut Project<'_>, layout: &Layout, mount: &Mount<'_>, path: &str) -> Result<Value, Error> {
    let (item, name, existing) = (&mount.item, name_in_project(path), &project.options.existing);
    if mount.read_only {
        // The writer defines the claim.
        return Ok(reference(project, layout, &name));
    }
    if existing.has(&name) {
        item.warn(format!("{path} is the claim {name:?}; the directory here is not used"));
    } else if layout.is_copied(path) {
        item.warn(format!("{path} is copied into the new claim {name:?}, once: later applies leave the claim alone"));
        if let Some(parent) = layout.copied_parent(path) {
            item.warn(format!(
                "the claim of {parent} has its own copy of {path}, and neither shows the other's writes"
            ));
        }
        project.volumes.add(&name, Origin::Directory { path: path.to_owned(), key: item.path().to_owned() }, item);
    } else if existing.lacks(&name) && has_files(project.files, path) {
        item.refuse(format!("the files in {path} are not copied, so the volume would be empty; add :ro to copy them"));
    } else {
        item.warn(format!(
            "the content of {path} is not carried over: it becomes an empty volume; add :ro to copy it instead"
        ));
    }
    own_volume(project, layout, item, &name, item)
}

/// The source of a volume that the project creates. Adds its claim.
fn own_volume(
    project: &mut Project<'_>,
    layout: &Layout,
    item: &Node<'_>,
    name: &str,
    definition: &Node<'_>,
) -> Result<Value, Error> {
    let volume = object_name(name);
    if layout.is_per_node(&volume) {
        item.warn(format!("each node has a volume of its own, in {}", per_node_path(project, &volume)));
    } else {
        let object = claim(project, &volume, definition)?;
        project.add(item, name, object)?;
    }
    Ok(reference(project, layout, &volume))
}

fn reference(project: &Project<'_>, layout: &Layout, volume: &str) -> Value {
    if layout.is_per_node(volume) {
        json!({"hostPath": {"path": per_node_path(project, volume), "type": "DirectoryOrCreate"}})
    } else {
        json!({"persistentVolumeClaim": {"claimName": volume}})
    }
}

fn memory(size: Option<String>) -> Value {
    json!({"emptyDir": {"medium": "Memory", "sizeLimit": size}})
}

fn claim(project: &Project<'_>, name: &str, definition: &Node<'_>) -> Result<Value, Error> {
    let class = definition.option("x-storage-class");
    project.options.classes.check(name, &class)?;
    let size = definition.option("x-size").size()?.or_else(|| project.options.classes.kept_size(name));
    let size = size.unwrap_or_else(|| DEFAULT_CLAIM_SIZE.to_owned());
    Ok(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": class.text()?,
        "resources": {"requests": {"storage": size}},
    }}))
}

/// A secret or config, and whether it has values of variables.
fn content(project: &Project<'_>, definition: &Node<'_>) -> Result<(File, bool), Error> {
    if let Some(path) = definition.get("file").text()? {
        let file = project.files.read(Path::new(path)).map_err(|error| definition.error(format!("{path}: {error}")))?;
        return Ok((file, false));
    }
    let text = if let Some(name) = definition.get("environment").text()? {
        let text = project.variables.get(name);
        mark(name, text.ok_or_else(|| definition.error(format!("the variable {name} is not set")))?)
    } else {
        let text = definition.get("content").text()?;
        text.ok_or_else(|| definition.error("expected file, environment, content or external"))?.to_owned()
    };
    Ok((File { content: unmark(&text).into_bytes(), executable: false }, text.contains(MARK)))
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
