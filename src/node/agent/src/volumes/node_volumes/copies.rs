//! The copies that this node has of a volume: the one in the volume's place, and those that are set aside.
//!
//! ```text
//! volumes/NAME                      the directory that Pods mount
//! volumes/.NAME.copies/ID           a copy that is set aside
//! volumes/.NAME.copies/labels.json  their identities
//! ```
//!
//! A label names its directory's inode, and is written before the rename that puts that in place. So after any
//! interruption each directory has the right identity, and one that an operator or an earlier version has put there has none.
//!
//! All functions block.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use barque_api::volume_copies::Identity;
use barque_backup::restic::DATA;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{directory, end_move, receipt_of, remove_directory, sibling, staging_of, sync_parent, usage};
use crate::volumes::node_local;

const COPIES: &str = "copies";
const LABELS: &str = "labels.json";
/// The end of the name of a copy that is being deleted.
const DELETED: &str = ".deleted";

/// Guards each change of a file of labels.
static WRITING: Mutex<()> = Mutex::new(());

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Label {
    pub identity: Identity,
    /// See [`node_local::identity`].
    inode: String,
    /// As `NAMESPACE/NAME`, for when the cluster no longer knows the volume.
    pub claim: String,
    pub move_id: String,
    /// The backup that it was last saved as, or restored from.
    pub backup: String,
    /// Its fingerprint at that time, if the backup has all its files.
    pub digest: Option<u64>,
}

impl Label {
    pub fn new(identity: Identity, claim: String) -> Self {
        Self { identity, claim, ..Self::default() }
    }
}

/// One directory with a volume's data.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub path: PathBuf,
    /// Without a stored one, it has only an id that stands for the inode.
    pub label: Label,
    pub is_identified: bool,
    /// Unix time.
    pub set_aside: Option<i64>,
}

impl Found {
    pub fn id(&self) -> &str {
        &self.label.identity.id
    }
}

fn or_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in or_absent(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        names.extend(entry.file_name().into_string().ok().filter(|_| entry.path().is_dir()));
    }
    Ok(names)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    renameat2(AT_FDCWD, from, AT_FDCWD, to, RenameFlags::RENAME_NOREPLACE)?;
    sync_parent(from).and_then(|()| sync_parent(to))
}

/// The names of the volumes of which this node has anything.
pub(crate) fn volumes(data_dir: &Path) -> io::Result<Vec<String>> {
    let volume_of = |name: String| match name.strip_prefix('.') {
        Some(hidden) => hidden.strip_suffix(COPIES)?.strip_suffix('.').map(str::to_owned),
        None => (name != "lost+found").then_some(name),
    };
    let mut names: Vec<String> = names_in(&directory(data_dir))?.into_iter().filter_map(volume_of).collect();
    names.sort();
    names.dedup();
    Ok(names)
}

/// Those of one volume.
#[derive(Clone)]
pub(crate) struct Copies {
    pub data_dir: PathBuf,
    /// The volume's place.
    pub path: PathBuf,
}

impl Copies {
    pub fn new(data_dir: &Path, path: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), path: path.to_owned() }
    }

    fn file(&self, name: &str) -> PathBuf {
        sibling(&self.path, COPIES).join(name)
    }

    fn labels(&self) -> io::Result<Vec<Label>> {
        let Some(stored) = or_absent(fs::read(self.file(LABELS)))? else { return Ok(Vec::new()) };
        // The directories then have no identity, as after an upgrade.
        Ok(serde_json::from_slice(&stored).unwrap_or_else(|error| {
            tracing::warn!(path = %self.file(LABELS).display(), %error, "the labels of a volume's copies are corrupt");
            Vec::new()
        }))
    }

    /// Also drops the labels of directories that are gone, whose inodes may be used again.
    fn edit_labels(&self, edit: impl FnOnce(&mut Vec<Label>)) -> io::Result<()> {
        let _writing = WRITING.lock();
        let (before, mut inodes) = (self.labels()?, Vec::new());
        for path in [&self.path, &staging_of(&self.path).join(DATA)] {
            inodes.extend(or_absent(node_local::identity(path))?);
        }
        let mut labels = before.clone();
        labels.retain(|label| inodes.contains(&label.inode) || self.file(&label.identity.id).exists());
        edit(&mut labels);
        if labels.is_empty() {
            or_absent(fs::remove_file(self.file(LABELS)))?;
            // It stays if it has copies.
            let _ = fs::remove_dir(self.file(""));
        } else if labels != before {
            self.create_directory()?;
            barque_process::files::write(&self.file(LABELS), &serde_json::to_vec(&labels)?).map_err(|it| it.source)?;
        }
        Ok(())
    }

    fn create_directory(&self) -> io::Result<()> {
        fs::create_dir_all(self.file("")).and_then(|()| sync_parent(&self.path))
    }

    pub fn drop_stale_labels(&self) -> io::Result<()> {
        self.edit_labels(|_| ())
    }

    /// Labels a directory that is in the volume's place, or is about to be.
    pub fn label(&self, directory: &Path, label: Label) -> io::Result<()> {
        let label = Label { inode: node_local::identity(directory)?, ..label };
        self.edit_labels(|labels| {
            labels.retain(|other| other.inode != label.inode || self.file(&other.identity.id).exists());
            labels.push(label);
        })
    }

    /// Notes a backup of the copy with this id.
    pub fn note_backup(&self, id: &str, backup: &str, digest: Option<u64>) -> io::Result<()> {
        self.edit_labels(|labels| {
            for label in labels.iter_mut().filter(|label| label.identity.id == id) {
                (label.backup, label.digest) = (backup.to_owned(), digest);
            }
        })
    }

    /// What is at a path that is not among the copies that are set aside.
    pub fn at(&self, path: &Path) -> io::Result<Option<Found>> {
        let Some(inode) = or_absent(node_local::identity(path))? else { return Ok(None) };
        let stored = self.labels()?.into_iter().rfind(|label| label.inode == inode);
        let is_identified = stored.is_some();
        let label = stored.unwrap_or_else(|| Label::new(self.anonymous(&inode), String::new()));
        Ok(Some(Found { path: path.to_owned(), label, is_identified, set_aside: None }))
    }

    fn anonymous(&self, inode: &str) -> Identity {
        let hash = digest(&SHA256, format!("{} {inode}", self.path.display()).as_bytes());
        let number = hash.as_ref().iter().take(4).fold(0_u32, |number, byte| number << 8 | u32::from(*byte));
        Identity::from_parts(format!("{number:08x}"), Vec::new())
    }

    pub fn in_place(&self) -> io::Result<Option<Found>> {
        self.at(&self.path)
    }

    /// Whether a move has written the directory in the volume's place, and nothing has used it.
    pub fn is_staged(&self) -> io::Result<bool> {
        receipt_of(&self.path).try_exists()
    }

    /// An empty mount point is no copy.
    pub fn all(&self) -> io::Result<Vec<Found>> {
        let has_data = node_local::has_data(&self.data_dir, &self.path)?;
        let mut all = Vec::from_iter(self.in_place()?.filter(|found| has_data || found.is_identified));
        let labels = self.labels()?;
        for id in names_in(&self.file(""))?.into_iter().filter(|name| !name.ends_with(DELETED)) {
            let (path, stored) = (self.file(&id), labels.iter().find(|label| label.identity.id == id));
            // The rename has set it, and nothing changes the directory afterwards.
            let set_aside = Some(path.symlink_metadata()?.ctime());
            let anonymous = || Label::new(Identity::from_parts(id, Vec::new()), String::new());
            all.push(Found {
                path,
                label: stored.cloned().unwrap_or_else(anonymous),
                is_identified: stored.is_some(),
                set_aside,
            });
        }
        Ok(all)
    }

    pub fn find(&self, id: &str) -> io::Result<Option<Found>> {
        Ok(self.all()?.into_iter().find(|found| found.id() == id))
    }

    /// Makes a directory one of those that are set aside.
    pub fn keep(&self, found: &Found) -> io::Result<()> {
        let _writing = WRITING.lock();
        self.create_directory()?;
        rename(&found.path, &self.file(found.id()))
    }

    /// Empties the volume's place, which no Pod may be using.
    pub fn set_aside(&self) -> io::Result<()> {
        let Some(found) = self.in_place()? else { return Ok(()) };
        if self.is_staged()? {
            // It may never have been current, so it must not say that it has replaced anything.
            self.edit_labels(|labels| labels.retain(|label| label.identity.id != found.id()))?;
        }
        self.keep(&found)?;
        usage::forget(&self.path);
        end_move(&self.path)?;
        node_local::record_move(&self.data_dir, &self.path)
    }

    /// Puts a copy of any volume into this one's place, which no Pod may be using. It can be repeated.
    pub fn activate(&self, source: &Found, label: Label) -> io::Result<()> {
        let label = Label { backup: source.label.backup.clone(), digest: source.label.digest, ..label };
        if source.path != self.path {
            self.set_aside()?;
        }
        self.label(&source.path, label)?;
        if source.path != self.path {
            rename(&source.path, &self.path)?;
        }
        end_move(&self.path)?;
        node_local::write_record(&self.data_dir, &self.path)
    }

    /// Takes a copy that is set aside out of sight. [`Self::purge`] frees its space.
    pub fn delete(&self, id: &str) -> io::Result<()> {
        rename(&self.file(id), &self.file(&format!("{id}{DELETED}")))
    }

    pub fn deleted(&self) -> io::Result<Vec<PathBuf>> {
        let names = names_in(&self.file(""))?.into_iter().filter(|name| name.ends_with(DELETED));
        Ok(names.map(|name| self.file(&name)).collect())
    }

    pub fn purge(&self) -> io::Result<()> {
        self.deleted()?.iter().try_for_each(|path| remove_directory(path))?;
        self.drop_stale_labels()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label(id: &str) -> Label {
        Label::new(Identity::from_parts(id.to_owned(), Vec::new()), "ns/data".to_owned())
    }

    fn fill(copies: &Copies, rows: &str) {
        fs::create_dir_all(&copies.path).unwrap();
        fs::write(copies.path.join("rows"), rows).unwrap();
    }

    fn volume(data_dir: &Path) -> Copies {
        let copies = Copies::new(data_dir, &directory(data_dir).join("pvc-1"));
        fill(&copies, "first");
        copies.label(&copies.path, label("a")).unwrap();
        copies
    }

    fn shown(copies: &Copies) -> Vec<String> {
        let show = |found: &Found| {
            let (id, rows) = (if found.is_identified { found.id() } else { "?" }, found.path.join("rows"));
            format!("{id} {}{}", fs::read_to_string(rows).unwrap(), found.set_aside.map_or("", |_| " aside"))
        };
        copies.all().unwrap().iter().map(show).collect()
    }

    #[test]
    fn a_copy_keeps_its_data_until_it_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let copies = volume(dir.path());
        copies.set_aside().unwrap();
        assert!(node_local::ensure(dir.path(), &copies.path, true).is_err(), "it must not start empty");
        fill(&copies, "second");
        assert_eq!(shown(&copies), ["? second", "a first aside"]);
        copies.activate(&copies.find("a").unwrap().unwrap(), label("b")).unwrap();
        assert_eq!(shown(&copies), ["b first", "? second aside"]);
        copies.delete(copies.all().unwrap()[1].id()).unwrap();
        assert_eq!(shown(&copies), ["b first"]);
        copies.purge().unwrap();
        assert_eq!(volumes(dir.path()).unwrap(), ["pvc-1"]);
        super::super::remove(dir.path(), &copies.path).unwrap();
        assert_eq!(fs::read_dir(directory(dir.path())).unwrap().count(), 0);
    }

    #[test]
    fn an_interrupted_activation_leaves_the_copy_under_its_former_id() {
        let dir = tempfile::tempdir().unwrap();
        let copies = volume(dir.path());
        copies.set_aside().unwrap();
        let source = copies.find("a").unwrap().unwrap();
        copies.label(&source.path, label("b")).unwrap();
        assert_eq!(shown(&copies), ["a first aside"]);
        copies.activate(&source, label("b")).unwrap();
        assert_eq!(shown(&copies), ["b first"]);
    }

    #[test]
    fn a_directory_that_was_put_there_by_hand_has_no_identity() {
        let dir = tempfile::tempdir().unwrap();
        let copies = volume(dir.path());
        fs::rename(&copies.path, dir.path().join("elsewhere")).unwrap();
        fs::create_dir(&copies.path).unwrap();
        assert!(shown(&copies).is_empty(), "it may be a mount point");
        fill(&copies, "by hand");
        assert_eq!(shown(&copies), ["? by hand"]);
    }

    #[test]
    fn the_copy_of_an_unfinished_move_loses_its_identity() {
        let dir = tempfile::tempdir().unwrap();
        let copies = volume(dir.path());
        fs::write(receipt_of(&copies.path), "move 1\n").unwrap();
        copies.set_aside().unwrap();
        assert_eq!((shown(&copies), copies.is_staged().unwrap()), (vec!["? first aside".to_owned()], false));
    }

    #[test]
    fn labels_keep_their_stored_form() {
        let stored = serde_json::json!({
            "identity": {"id": "b", "replaces": ["a"]}, "inode": "7 7\n", "claim": "ns/data", "moveId": "m",
            "backup": "5d1c7a90", "digest": 1,
        });
        assert_eq!(serde_json::json!(Label::deserialize(&stored).unwrap()), stored);
    }
}
