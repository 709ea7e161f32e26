//! A namespace's directory: the files of its images, and an index file `REPOSITORY:TAG.json` for each. All calls block.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use barque_process::files;
use serde::{Deserialize, Serialize};

use super::blob::BlobFile;
use super::error::{DepotError, if_found};
use crate::saved::format::Config;
use crate::shipped::{Blob, Contents, Digest, Invalid, Name, REGISTRY};

/// An image's compressed layers may unpack to this, or to [`MAX_RATIO`] times its size.
const MAX_UNPACKED_BYTES: u64 = 16 << 30;
const MAX_RATIO: u64 = 20;
const MAX_BASES: usize = 64;

/// How far an image has come. It never goes back, even if files get lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    Prepared,
    /// Its files are what they were claimed to be, so Docker may load it.
    Checked,
    Committed,
}

#[derive(Serialize, Deserialize)]
pub struct Index {
    pub stage: Stage,
    pub contents: Contents,
    /// Each layer without its compression, once it is checked. Empty if all are plain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unpacked: Vec<Blob>,
}

impl Index {
    pub fn new(contents: Contents) -> Self {
        Self { stage: Stage::Prepared, contents, unpacked: Vec::new() }
    }

    /// Records the result of [`Directory::check_layers`].
    pub fn advance(&mut self, stage: Stage, unpacked: Vec<Blob>) {
        self.stage = stage;
        self.unpacked = if unpacked == self.contents.layers { Vec::new() } else { unpacked };
    }

    /// The diff id and the plain size of each layer.
    pub fn unpacked(&self) -> &[Blob] {
        if self.unpacked.len() == self.contents.layers.len() { &self.unpacked } else { &self.contents.layers }
    }
}

pub struct Directory {
    path: PathBuf,
    namespace: String,
}

impl Directory {
    pub fn new(root: &Path, namespace: &str) -> Self {
        Self { path: root.join(namespace), namespace: namespace.to_owned() }
    }

    pub fn all(root: &Path) -> io::Result<Vec<Self>> {
        // The root may be a file system of its own.
        let names = entries(root, fs::FileType::is_dir)?.into_iter().filter(|name| name != "lost+found");
        Ok(names.map(|namespace| Self::new(root, &namespace)).collect())
    }

    /// All that have an index file.
    pub fn images(&self) -> io::Result<Vec<Name>> {
        let all = entries(&self.path, fs::FileType::is_file)?;
        let stems = all.iter().filter_map(|file| file.strip_suffix(".json"));
        Ok(stems.filter_map(|stem| format!("{REGISTRY}/{}/{stem}", self.namespace).parse().ok()).collect())
    }

    /// All finished files.
    pub fn blobs(&self) -> io::Result<Vec<BlobFile>> {
        let all = entries(&self.path, fs::FileType::is_file)?;
        Ok(all.iter().filter_map(|name| BlobFile::named(&self.path, name)).collect())
    }

    pub fn index_path(&self, name: &Name) -> PathBuf {
        self.path.join(format!("{}:{}.json", name.repository(), name.tag()))
    }

    /// `None` also if it is cleared or corrupt. Such an image is listed as not whole, and can be prepared again.
    pub fn index(&self, name: &Name) -> io::Result<Option<Index>> {
        Ok(if_found(fs::read(self.index_path(name)))?.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    pub fn save(&self, index: &Index) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let json = serde_json::to_vec(index)?;
        files::write_secret(&self.index_path(&index.contents.name), &json).map_err(|error| error.source)
    }

    /// Empties an index file, which works on a full disk too.
    pub fn clear(&self, name: &Name) -> io::Result<()> {
        if_found(File::options().write(true).truncate(true).open(self.index_path(name))).map(drop)
    }

    /// Makes the names of its files durable, and its own up to the data directory.
    pub fn sync(&self) -> io::Result<()> {
        self.path.ancestors().take(3).try_for_each(|directory| File::open(directory)?.sync_all())
    }

    pub fn files(&self, contents: &Contents) -> Vec<BlobFile> {
        contents.files().into_iter().map(|(digest, size)| BlobFile::new(&self.path, digest, size)).collect()
    }

    /// A file that this image has, or is to have.
    pub fn file(&self, name: &Name, digest: &Digest) -> Result<BlobFile, DepotError> {
        let size = self.index(name)?.and_then(|index| index.contents.files().remove(digest));
        size.map(|size| BlobFile::new(&self.path, digest, size)).ok_or_else(|| DepotError::Missing(name.clone()))
    }

    /// The files that are not present, each with the offset at which it resumes.
    pub fn missing(&self, contents: &Contents) -> io::Result<Vec<(BlobFile, u64)>> {
        let mut missing = Vec::new();
        for file in self.files(contents) {
            missing.extend(file.resume_at()?.map(|offset| (file, offset)));
        }
        Ok(missing)
    }

    /// The index of an image that has reached this stage, and has all its files now.
    pub fn complete(&self, name: &Name, stage: Stage) -> io::Result<Option<Index>> {
        let Some(index) = self.index(name)?.filter(|index| index.stage >= stage) else { return Ok(None) };
        Ok(self.missing(&index.contents)?.is_empty().then_some(index))
    }

    /// Compares a claim with the sizes of the files that are here.
    pub fn check_sizes(&self, contents: &Contents) -> Result<(), DepotError> {
        let claimed = contents.files();
        if self.blobs()?.iter().any(|file| claimed.get(&file.digest).is_some_and(|size| *size != file.size)) {
            return Err(Invalid::Contents("a file does not have the declared size").into());
        }
        Ok(())
    }

    /// The other checked images that begin with the same files, each with their number, the largest first.
    ///
    /// Equal diff ids are not enough: the containerd image store needs the very file that a manifest names.
    pub fn bases(&self, contents: &Contents) -> io::Result<Vec<(Name, usize)>> {
        let mut bases = Vec::new();
        for Index { contents: other, .. } in self.checked()? {
            let shared = other.layers.iter().zip(&contents.layers).take_while(|(theirs, own)| theirs == own).count();
            if shared > 0 && other.name != contents.name {
                bases.push((other.name, shared));
            }
        }
        bases.sort_by_key(|(_, shared)| Reverse(*shared));
        bases.truncate(MAX_BASES);
        Ok(bases)
    }

    fn checked(&self) -> io::Result<Vec<Index>> {
        let mut all = Vec::new();
        for name in self.images()? {
            all.extend(self.index(&name)?.filter(|index| index.stage >= Stage::Checked));
        }
        Ok(all)
    }

    /// Compares a claim with the image's configuration, and returns its layers as they are without compression.
    /// It reads only the compressed layers that no checked image of this namespace has.
    pub fn check_layers(&self, contents: &Contents) -> Result<Vec<Blob>, DepotError> {
        let open = |blob: &Blob| {
            let file = BlobFile::new(&self.path, &blob.digest, blob.size).open()?;
            file.ok_or_else(|| DepotError::Missing(contents.name.clone()))
        };
        let mut json = Vec::new();
        open(&contents.config)?.read_to_end(&mut json)?;
        let config = Config::parse(&json).map_err(DepotError::Config)?;
        if config.platform != contents.platform {
            return Err(Invalid::Contents("its configuration names another platform").into());
        }
        let other_layers = || DepotError::from(Invalid::Contents("its configuration lists other layers"));
        if config.layers.len() != contents.layers.len() {
            return Err(other_layers());
        }
        let (checked, mut unpacked) = (self.checked()?, Vec::new());
        let mut budget = MAX_UNPACKED_BYTES.max(contents.size().saturating_mul(MAX_RATIO));
        for (layer, diff_id) in contents.layers.iter().zip(&config.layers) {
            let mut pairs = checked.iter().flat_map(|index| index.contents.layers.iter().zip(index.unpacked()));
            let plain = if layer.digest == *diff_id {
                layer.clone()
            } else if let Some((_, known)) = pairs.find(|(file, plain)| *file == layer && plain.digest == *diff_id) {
                known.clone()
            } else {
                let plain = open(layer)?.unpack(budget)?.filter(|plain| plain.digest == *diff_id);
                let plain = plain.ok_or_else(other_layers)?;
                budget -= plain.size;
                plain
            };
            unpacked.push(plain);
        }
        Ok(unpacked)
    }

    /// Deletes the files that no index names, except those that are being written. An index that cannot be decoded
    /// may name any of them, so all stay until it is cleared or replaced.
    pub fn sweep(&self, mut spared: Vec<BlobFile>) -> io::Result<()> {
        let mut kept = BTreeSet::new();
        for name in self.images()? {
            kept.insert(self.index_path(&name));
            match self.index(&name)? {
                Some(index) => spared.extend(self.files(&index.contents)),
                None if if_found(fs::metadata(self.index_path(&name)))?.is_some_and(|it| it.len() > 0) => return Ok(()),
                None => {}
            }
        }
        kept.extend(spared.into_iter().flat_map(|file| [file.partial(), file.path]));
        for name in entries(&self.path, fs::FileType::is_file)? {
            let path = self.path.join(name);
            if !kept.contains(&path) {
                if_found(fs::remove_file(path))?;
            }
        }
        // Fails unless it is empty.
        let _ = fs::remove_dir(&self.path);
        Ok(())
    }
}

fn entries(directory: &Path, is_wanted: fn(&fs::FileType) -> bool) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in if_found(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        if is_wanted(&entry.file_type()?) {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    Ok(names)
}
