//! The mount table, as `proc_pid_mountinfo(5)` describes it.
//!
//! The crate `procfs` cannot read it: it leaves paths escaped, and fails for the whole table if one is not UTF-8.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use crate::beneath::Handle;

/// One line of the mount table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    id: u64,
    /// The device number of its superblock, as `MAJOR:MINOR`.
    pub device: String,
    /// The directory of the file system that is visible at the mount point.
    pub root: PathBuf,
    /// Where it is mounted.
    pub point: PathBuf,
    /// The type of the file system, such as `tmpfs`.
    pub file_system: String,
    /// Its device or export, such as `files:/data`.
    pub source: String,
    options: String,
    pub(crate) shared: bool,
}

impl Mount {
    /// Whether the file system has an option, with or without a value.
    pub fn has_option(&self, name: &str) -> bool {
        self.options.split(',').any(|option| option.split('=').next() == Some(name))
    }

    /// Whether the file system itself takes no writes, as after an I/O error.
    pub fn refuses_writes(&self) -> bool {
        ["ro", "emergency_ro", "shutdown"].into_iter().any(|option| self.has_option(option))
    }

    fn is_labelled(&self) -> bool {
        self.has_option("seclabel") && !self.has_option("context")
    }
}

/// The mounts that this thread sees. Touches none of them, so a dead server cannot block it.
pub fn mount_table() -> io::Result<Vec<Mount>> {
    Ok(parse_mount_table(&std::fs::read("/proc/thread-self/mountinfo")?))
}

/// The mounts in the content of a `mountinfo` file.
pub fn parse_mount_table(content: &[u8]) -> Vec<Mount> {
    content.split(|byte| *byte == b'\n').filter_map(parse).collect()
}

/// The mount points strictly beneath a directory, outer ones first.
pub fn mount_points(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = match directory.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        found => found?,
    };
    let mut paths: Vec<PathBuf> = mount_table()?.into_iter().map(|entry| entry.point).collect();
    paths.retain(|path| path.starts_with(&directory) && *path != directory);
    paths.sort();
    paths.dedup();
    Ok(paths)
}

/// Whether the file system at a path stores SELinux labels for each file.
pub fn supports_selinux_labels(path: &Path) -> io::Result<bool> {
    Ok(containing(path)?.is_some_and(|entry| entry.is_labelled()))
}

/// The mount that a path is on.
pub fn containing(path: &Path) -> io::Result<Option<Mount>> {
    let id = Handle::open(path)?.mount_id()?;
    Ok(mount_table()?.into_iter().find(|entry| entry.id == id))
}

fn parse(line: &[u8]) -> Option<Mount> {
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let separator = 6 + fields.get(6..)?.iter().position(|field| *field == b"-")?;
    let text = |at: usize| fields.get(at).map(|field| String::from_utf8_lossy(field).into_owned());
    Some(Mount {
        id: text(0)?.parse().ok()?,
        device: text(2)?,
        root: unescape(fields[3]),
        point: unescape(fields[4]),
        file_system: text(separator + 1)?,
        source: text(separator + 2).unwrap_or_default(),
        options: text(separator + 3).unwrap_or_default(),
        shared: fields[6..separator].iter().any(|tag| tag.starts_with(b"shared:")),
    })
}

/// White space and backslashes are written as `\` and three octal digits.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut path = Vec::new();
    while let [first, rest @ ..] = field {
        let digits = rest.get(..3).filter(|_| *first == b'\\');
        let escaped = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        path.push(escaped.unwrap_or(*first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_parsed() {
        let mount = parse(br"36 35 98:0 /c /a\040b\134 rw master:1 shared:2 - ext4 /dev/a rw,seclabel").unwrap();
        assert_eq!((mount.root.to_str(), mount.point.to_str()), (Some("/c"), Some(r"/a b\")));
        assert_eq!((mount.id, mount.file_system.as_str(), mount.shared, mount.is_labelled()), (36, "ext4", true, true));
        let mount = parse(b"7 1 0:9 / /b rw - nfs shared:/export rw,context=x,seclabel").unwrap();
        assert!(!mount.shared && !mount.is_labelled() && !mount.has_option("sec"));
        assert_eq!(parse(b""), None);
    }
}
