//! The storage decisions that depend on more than one service: which volumes are
//! shared, which exist once on each node, and which services stay together.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use crate::mounts::{self, Mount, Source, identity, name_in_project};
use crate::pins::{self, Anchors, Candidate};
use crate::project::{Project, object_name};
use crate::{Error, Files, paths};

/// On each node: the volumes of global services, as `NAMESPACE/NAME`. Agents fill no other `hostPath`.
pub const PER_NODE_VOLUMES: &str = "/var/lib/barque-volumes";
/// Files that only keep a directory in version control.
const PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];

/// Volumes go by the name that their claim has or would have.
#[derive(Default)]
pub struct Layout {
    /// Anonymous volumes that another service mounts, and directories of the project that a service writes to.
    shared: BTreeSet<String>,
    per_node: BTreeSet<String>,
    /// The directories of the project whose claims have their files, or will get them.
    copied: BTreeMap<String, String>,
    /// By service.
    anchors: BTreeMap<String, Anchors>,
    companions: Vec<BTreeSet<String>>,
}

impl Layout {
    pub fn of(project: &Project<'_>) -> Result<Self, Error> {
        let (mut layout, existing) = (Self::default(), &project.options.existing);
        let mut services = Vec::new();
        for (name, service) in project.services()? {
            let mounts = mounts::of(project, name)?;
            layout.shared.extend(mounts.iter().filter_map(|mount| shared_by(project.files, mount)));
            let is_global = service.value["deploy"]["mode"] == "global";
            services.push((name, service, is_global, mounts));
        }

        for mount in services.iter().flat_map(|(_, _, _, mounts)| mounts) {
            if let Source::Project(path) = mount.source
                && layout.is_written(path)
                && gets_files(project, mount, path)
            {
                layout.copied.insert(name_in_project(path), paths::join(paths::ROOT, path));
            }
        }

        // Volumes that are external or name a class are left as the user has set them up.
        let [mut custom, mut global, mut used]: [BTreeSet<String>; 3] = Default::default();
        for (_, _, is_global, mounts) in &services {
            for mount in mounts {
                let Some((volume, is_custom)) = layout.volume(project, mount)? else { continue };
                custom.extend(is_custom.then(|| volume.clone()));
                global.extend(is_global.then(|| volume.clone()));
                used.insert(volume);
            }
        }
        for volume in used.difference(&custom).filter(|volume| !existing.has(volume)) {
            // The anchor shows that the data is in the directory, also after the global service has gone.
            if global.contains(volume) || existing.has(&pins::anchor_name(&per_node_path(project, volume))) {
                layout.per_node.insert(volume.clone());
                layout.copied.remove(volume);
            }
        }

        let mut candidates = Vec::new();
        for (name, service, is_global, mounts) in services {
            if service.get("x-pin").flag()? == Some(false) || is_global {
                continue;
            }
            let (mut claims, mut paths, mut has_data) = (BTreeSet::new(), Vec::new(), false);
            let mut rbd_claims = BTreeSet::new();
            for mount in &mounts {
                let path = match (&mount.source, layout.volume(project, mount)?) {
                    (Source::Host(path), _) => pins::data_path(path),
                    (Source::Anonymous(volume), None) => {
                        has_data |= existing.has(volume);
                        None
                    }
                    (_, Some((volume, _))) if layout.is_per_node(&volume) => {
                        Some(per_node_path(project, &volume).into())
                    }
                    (_, Some((volume, _))) => {
                        has_data |= existing.has(&volume);
                        if project.options.classes.is_rbd(&volume, wanted_class(project, mount)) {
                            rbd_claims.insert(volume);
                        } else if !custom.contains(&volume) && !existing.has_other_default {
                            claims.insert(volume);
                        }
                        None
                    }
                    (_, None) => None,
                };
                has_data |= path.is_some() && !mount.read_only;
                paths.extend(path.map(|path| (path, !mount.read_only)));
            }
            let nodes = existing.nodes.get(&object_name(name)).filter(|_| has_data).cloned().unwrap_or_default();
            candidates.push(Candidate { name, service, claims, rbd_claims, paths, nodes, anchors: Anchors::new() });
        }
        pins::assign(&mut candidates, existing, |path| {
            project.options.moves_in || project.options.classes.is_copied(&pins::anchor_name(&path.to_string_lossy()))
        });
        layout.companions = pins::companions(&candidates);
        layout.anchors = candidates.into_iter().map(|it| (it.name.to_owned(), it.anchors)).collect();
        Ok(layout)
    }

    /// The volume behind a mount if other services can mount it too, and whether it is external or names a class.
    pub fn volume(&self, project: &Project<'_>, mount: &Mount<'_>) -> Result<Option<(String, bool)>, Error> {
        Ok(match &mount.source {
            Source::Named(key) => {
                let definition = project.definition(&mount.item, "volumes", key)?;
                let (name, is_external) = identity(&definition, key)?;
                Some((object_name(name), is_external || !definition.value["x-storage-class"].is_null()))
            }
            Source::Anonymous(volume) => self.shared.contains(volume).then(|| (volume.clone(), false)),
            Source::Project(path) => {
                // If the claim lacks the directory's files, their readers get a copy.
                let is_claim = self.is_copied(path)
                    || (self.is_written(path) && !(mount.read_only && has_files(project.files, path)));
                is_claim.then(|| (name_in_project(path), !mount.item.value["x-storage-class"].is_null()))
            }
            Source::Tmpfs | Source::Host(_) | Source::Unknown(_) => None,
        })
    }

    /// Whether a service writes to this directory of the project.
    pub fn is_written(&self, path: &str) -> bool {
        self.shared.contains(&name_in_project(path))
    }

    /// Whether the claim of this directory of the project has its files, or will get them.
    pub fn is_copied(&self, path: &str) -> bool {
        self.copied.contains_key(&name_in_project(path))
    }

    /// Another copied directory that contains this one.
    pub fn copied_parent(&self, path: &str) -> Option<&String> {
        let own = paths::join(paths::ROOT, path);
        self.copied.values().find(|other| **other != own && Path::new(&own).starts_with(other))
    }

    /// Whether a volume is a directory on each node rather than a claim.
    pub fn is_per_node(&self, volume: &str) -> bool {
        self.per_node.contains(volume)
    }

    pub fn anchors(&self, service: &str) -> Anchors {
        self.anchors.get(service).cloned().unwrap_or_default()
    }

    /// The services that must share a node with this one, itself included.
    pub fn companions(&self, service: &str) -> Option<&BTreeSet<String>> {
        self.companions.iter().find(|group| group.contains(&object_name(service)))
    }
}

fn wanted_class<'a>(project: &'a Project<'_>, mount: &'a Mount<'_>) -> Option<&'a str> {
    let definition = match &mount.source {
        Source::Named(key) => &project.root.value["volumes"][key],
        _ => mount.item.value,
    };
    definition["x-storage-class"].as_str()
}

/// A waiver asks for an empty claim.
fn gets_files(project: &Project<'_>, mount: &Mount<'_>, path: &str) -> bool {
    let (claim, options) = (name_in_project(path), project.options);
    if options.existing.has(&claim) {
        return options.classes.is_copied(&claim);
    }
    options.copies_directories
        && !mount.read_only
        && !mount.item.is_waived()
        && (options.moves_in || has_files(project.files, path))
}

fn shared_by(files: &dyn Files, mount: &Mount<'_>) -> Option<String> {
    match &mount.source {
        Source::Anonymous(volume) if mount.is_inherited => Some(volume.clone()),
        Source::Project(path) if !mount.read_only => {
            let error = files.read(Path::new(path)).err()?;
            matches!(error.kind(), ErrorKind::IsADirectory | ErrorKind::NotFound).then(|| name_in_project(path))
        }
        _ => None,
    }
}

pub fn per_node_path(project: &Project<'_>, volume: &str) -> String {
    format!("{PER_NODE_VOLUMES}/{}/{volume}", project.namespace)
}

/// Whether a directory of the project has content. One that cannot be listed, such as a database's, counts as full.
pub fn has_files(files: &dyn Files, path: &str) -> bool {
    match files.list(Path::new(path)) {
        Ok(names) => names.iter().any(|name| !PLACEHOLDERS.contains(&name.as_str())),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}
