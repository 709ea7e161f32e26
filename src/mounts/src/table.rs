//! The mount table, as `proc_pid_mountinfo(5)` describes it.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use crate::beneath::Handle;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    id: u64,
    path: PathBuf,
    pub(crate) shared: bool,
    labelled: bool,
}

/// The mount points strictly beneath a directory, outer ones first.
pub fn mount_points(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = match directory.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        found => found?,
    };
    let mut paths: Vec<PathBuf> = read()?.into_iter().map(|entry| entry.path).collect();
    paths.retain(|path| path.starts_with(&directory) && *path != directory);
    paths.sort();
    paths.dedup();
    Ok(paths)
}

/// Whether the file system at a path stores SELinux labels for each file.
pub fn supports_selinux_labels(path: &Path) -> io::Result<bool> {
    Ok(containing(path)?.is_some_and(|entry| entry.labelled))
}

/// The mount that a path is on.
pub(crate) fn containing(path: &Path) -> io::Result<Option<Entry>> {
    let id = Handle::open(path)?.mount_id()?;
    Ok(read()?.into_iter().find(|entry| entry.id == id))
}

fn read() -> io::Result<Vec<Entry>> {
    Ok(std::fs::read("/proc/thread-self/mountinfo")?.split(|byte| *byte == b'\n').filter_map(parse).collect())
}

fn parse(line: &[u8]) -> Option<Entry> {
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let mut tags = fields.get(6..)?.iter().take_while(|field| **field != b"-");
    let options = || fields.last().into_iter().flat_map(|options| options.split(|byte| *byte == b','));
    Some(Entry {
        id: str::from_utf8(fields[0]).ok()?.parse().ok()?,
        path: unescape(fields[4]),
        shared: tags.any(|tag| tag.starts_with(b"shared:")),
        labelled: options().any(|option| option == b"seclabel")
            && !options().any(|option| option.starts_with(b"context=")),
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
        let entry = parse(br"36 35 98:0 / /a\040b\134 rw master:1 shared:2 - ext4 /dev/a rw,seclabel");
        assert_eq!(entry, Some(Entry { id: 36, path: r"/a b\".into(), shared: true, labelled: true }));
        let entry = parse(b"7 1 0:9 / /b rw - nfs shared:/export rw,context=x,seclabel");
        assert_eq!(entry, Some(Entry { id: 7, path: "/b".into(), shared: false, labelled: false }));
        assert_eq!(parse(b""), None);
    }
}
