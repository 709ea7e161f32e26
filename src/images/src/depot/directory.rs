//! A namespace's directory: the files of its images, and an index file `REPOSITORY:TAG.json` for each. All calls block.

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
use crate::shipped::{Contents, Digest, Invalid, Name, REGISTRY};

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

    /// Compares a claim with the image's configuration.
    pub fn check_config(&self, contents: &Contents) -> Result<(), DepotError> {
        let file = BlobFile::new(&self.path, &contents.config.digest, contents.config.size);
        let mut json = Vec::new();
        file.open()?.ok_or_else(|| DepotError::Missing(contents.name.clone()))?.read_to_end(&mut json)?;
        let config = Config::parse(&json).map_err(DepotError::Config)?;
        if config.platform != contents.platform {
            return Err(Invalid::Contents("its configuration names another platform").into());
        }
        if !config.layers.iter().eq(contents.layers.iter().map(|layer| &layer.digest)) {
            return Err(Invalid::Contents("its configuration lists other layers").into());
        }
        Ok(())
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
