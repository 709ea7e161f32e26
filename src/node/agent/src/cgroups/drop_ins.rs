//! Runtime drop-ins that keep a tree's slices active during system shutdown.
//!
//! systemd loads a slice, with `Conflicts=shutdown.target`, before it applies transient properties,
//! and does not take that dependency back. Stopping a slice stops every container in it, so
//! `DefaultDependencies=no` has to be on disk before the first load. The directory `NAME-.slice.d`
//! applies to all descendants of `NAME.slice` (systemd.unit(5)).

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::cgroups::{Error, Group};

const TEXT: &str = "# Written by the Barque agent, which stops its Pods itself at shutdown.\n\
                    [Unit]\nDefaultDependencies=no\n";
/// Exists beside the root's drop-in once systemd has reloaded. systemd reads only `*.conf`.
const MARKER: &str = "loaded";

/// Writes the drop-ins of the tree at `root`, and calls `reload` unless they are already in effect.
/// `runtime` is systemd's runtime directory.
pub(crate) fn install(runtime: &Path, root: &Group, reload: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
    let (files, marker) = (files(runtime, root), marker(runtime, root));
    if marker.exists() && files.iter().all(|file| fs::read_to_string(file).is_ok_and(|text| text == TEXT)) {
        return Ok(());
    }
    ignore_missing(&marker, fs::remove_file(&marker))?;
    for file in &files {
        if let Some(directory) = file.parent() {
            fs::create_dir_all(directory).map_err(Error::file(directory))?;
        }
        fs::write(file, TEXT).map_err(Error::file(file))?;
    }
    reload()?;
    fs::write(&marker, "").map_err(Error::file(&marker))
}

/// Removes what [`install`] wrote.
pub(crate) fn uninstall(runtime: &Path, root: &Group) -> Result<(), Error> {
    for file in std::iter::once(marker(runtime, root)).chain(files(runtime, root)) {
        ignore_missing(&file, fs::remove_file(&file))?;
        if let Some(directory) = file.parent() {
            // It stays if it holds anything else.
            let _ = fs::remove_dir(directory);
        }
    }
    Ok(())
}

/// Removes the stored properties of a stopped slice and its descendants. Older versions of systemd
/// refuse to make a unit with drop-ins transient, and keep its properties after it has stopped.
pub(crate) fn remove_properties(runtime: &Path, group: &Group) -> Result<(), Error> {
    let (own, descendants) = (format!("{}.d", group.name()), format!("{}-", stem(group)));
    for entry in fs::read_dir(runtime.join("system.control")).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == own || (name.starts_with(&descendants) && name.ends_with(".slice.d")) {
            ignore_missing(&entry.path(), fs::remove_dir_all(entry.path()))?;
        }
    }
    Ok(())
}

/// One for each slice from the top down to the root, because stopping a slice stops its children,
/// and one for all below. The low number lets an administrator's drop-ins override them.
fn files(runtime: &Path, root: &Group) -> Vec<PathBuf> {
    let stem = stem(root);
    let units = root.path().split('/').skip(1).map(str::to_owned).chain([format!("{stem}-.slice")]);
    units.map(|unit| runtime.join(format!("system/{unit}.d/10-{stem}.conf"))).collect()
}

fn marker(runtime: &Path, root: &Group) -> PathBuf {
    runtime.join(format!("system/{}.d/{MARKER}", root.name()))
}

fn stem(group: &Group) -> &str {
    group.name().trim_end_matches(".slice")
}

fn ignore_missing(path: &Path, result: std::io::Result<()>) -> Result<(), Error> {
    match result {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::file(path)(error)),
        _ => Ok(()),
    }
}
