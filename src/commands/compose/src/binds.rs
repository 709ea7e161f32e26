//! Recognizes the writable bind mounts of a project's directories that are not for data. In doubt, one is for data.

use std::path::Path;

use crate::project::Project;
use crate::{Files, build, dockerfile, paths};

/// Lets the mount of a whole build context be left out. An application may create its database there only later.
pub const WAIVER: &str = "source-mounts";
/// Directories and extensions of what applications store beside their sources.
const DATA: [&str; 8] = ["data", "files", "instance", "media", "storage", "uploads", "var", "wp-content"];
const DATA_EXTENSIONS: [&str; 5] = ["db", "duckdb", "rdb", "sqlite", "sqlite3"];
const CONFIGURATION_EXTENSIONS: [&str; 7] = ["cfg", "cnf", "conf", "ini", "toml", "yaml", "yml"];

fn has_extension(name: &str, extensions: &[&str]) -> bool {
    name.rsplit_once('.').is_some_and(|(_, extension)| extensions.contains(&extension))
}

/// Whether it is a mount for live reloading: the service's build context, or `src` in that, which the Dockerfile copies
/// to the same place. `COPY . .` copies a data directory too, so no other counts. `targets` are those of all mounts.
pub fn is_built_source(project: &Project<'_>, name: &str, path: &str, target: &str, targets: &[&str]) -> bool {
    let (files, service) = (project.files, project.root.get("services").get(name));
    let (context, path) = (build::context(&service), paths::join(paths::ROOT, path));
    let Some(source) = ["/", "/src"].into_iter().find(|it| paths::join(&context, &it[1..]) == path) else {
        return false;
    };
    let is_data = |entry: &String| {
        // Rails and Prisma keep their database one level down.
        let mut below = files.list(&Path::new(&path).join(entry)).into_iter().flatten();
        let has_database =
            has_extension(entry, &DATA_EXTENSIONS) || below.any(|it| has_extension(&it, &DATA_EXTENSIONS));
        let has_own_mount = targets.iter().any(|it| Path::new(it) == Path::new(target).join(entry));
        (has_database || DATA.contains(&entry.as_str())) && !has_own_mount
    };
    let stage = service.value["build"]["target"].as_str();
    build::runs(project, name, &service)
        && build::dockerfile(files, &service).is_some_and(|text| dockerfile::copies(&text, stage, source, target))
        && files.list(Path::new(&path)).is_ok_and(|entries| !entries.is_empty() && !entries.iter().any(is_data))
}

/// Whether it has only configuration files, goes below `/etc`, and holds no other mount, so that a read-only copy will do.
pub fn is_configuration(files: &dyn Files, path: &str, target: &str, targets: &[&str]) -> bool {
    let is_file = |name: &String| has_extension(name, &CONFIGURATION_EXTENSIONS);
    target.starts_with("/etc/")
        && !targets.iter().any(|other| *other != target && Path::new(other).starts_with(target))
        && files.list(Path::new(path)).is_ok_and(|names| !names.is_empty() && names.iter().all(is_file))
}

/// Whether a path is a service's whole build context.
pub fn is_context(project: &Project<'_>, name: &str, path: &str) -> bool {
    build::context(&project.root.get("services").get(name)) == paths::join(paths::ROOT, path)
}
