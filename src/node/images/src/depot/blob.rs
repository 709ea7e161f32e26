//! One layer or configuration on disk. All calls block.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use sha2::{Digest as _, Sha256};

use super::error::{DepotError, Space, if_found};
use crate::shipped::{Blob, CHUNK_BYTES, Digest, Invalid};

/// An upload is synced this often, so that its last chunk does not wait for gigabytes.
const SYNC_BYTES: u64 = 64 << 20;
const GZIP_ERRORS: [ErrorKind; 3] = [ErrorKind::InvalidInput, ErrorKind::InvalidData, ErrorKind::UnexpectedEof];

/// The file `DIGEST-SIZE`, which is `DIGEST-SIZE.part` until it is checked and synced. With the size in
/// the name, a false claim cannot touch the real file, and a truncated file is not taken for a false claim.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlobFile {
    pub path: PathBuf,
    pub digest: Digest,
    pub size: u64,
}

/// The hash of a file's first bytes.
#[derive(Default)]
pub struct Hashed {
    hash: Sha256,
    length: u64,
}

impl Hashed {
    fn update(&mut self, data: &[u8]) {
        self.hash.update(data);
        self.length += data.len() as u64;
    }

    fn digest(&self) -> Digest {
        Digest::of(self.hash.clone())
    }
}

impl BlobFile {
    pub fn new(directory: &Path, digest: &Digest, size: u64) -> Self {
        Self { path: directory.join(format!("{digest}-{size}")), digest: digest.clone(), size }
    }

    /// The finished file of this name, if the name is that of one.
    pub fn named(directory: &Path, name: &str) -> Option<Self> {
        let (digest, size) = name.split_once('-')?;
        Some(Self::new(directory, &digest.parse::<Digest>().ok()?, size.parse().ok()?))
    }

    pub fn partial(&self) -> PathBuf {
        self.path.with_extension("part")
    }

    pub fn is_present(&self) -> io::Result<bool> {
        Ok(length(&self.path)? == Some(self.size))
    }

    /// Where its upload resumes; `None` if it is present. Only a write finishes a file, so the last
    /// byte is asked for again after a crash just before the rename.
    pub fn resume_at(&self) -> io::Result<Option<u64>> {
        let received = length(&self.partial())?.unwrap_or(0);
        Ok((!self.is_present()?).then_some(received.min(self.size.saturating_sub(1))))
    }

    /// Appends what is new of `data`, and returns how much of the file there is. A failure drops the partial file.
    pub fn append(&self, hashed: &mut Hashed, offset: u64, data: &[u8], space: Space) -> Result<u64, DepotError> {
        if offset.saturating_add(data.len() as u64) > self.size {
            return Err(Invalid::Contents("a file is larger than declared").into());
        }
        if self.is_present()? {
            return Ok(self.size);
        }
        let appended = self.extend(hashed, offset, data, space);
        if appended.is_err() {
            *hashed = Hashed::default();
            if_found(fs::remove_file(self.partial()))?;
        }
        appended
    }

    fn extend(&self, hashed: &mut Hashed, offset: u64, data: &[u8], space: Space) -> Result<u64, DepotError> {
        let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(self.partial())?;
        let before = file.metadata()?.len();
        if hashed.length != before {
            *hashed = rehash(&file)?;
        }
        let new = before.checked_sub(offset).and_then(|known| data.get(known as usize..)).unwrap_or_default();
        if !new.is_empty() {
            space.check(self.size - before)?;
            file.write_all(new)?;
            hashed.update(new);
        }
        if hashed.length >= self.size {
            if hashed.length > self.size || hashed.digest() != self.digest {
                return Err(DepotError::Corrupt(self.digest.clone()));
            }
            file.sync_all()?;
            fs::rename(self.partial(), &self.path)?;
        } else if before / SYNC_BYTES != hashed.length / SYNC_BYTES {
            file.sync_data()?;
        }
        Ok(hashed.length)
    }

    pub fn open(&self) -> io::Result<Option<Verified>> {
        let file = if_found(File::open(&self.path))?;
        Ok(file.map(|file| Verified { file, blob: self.clone(), hashed: Hashed::default() }))
    }
}

fn length(path: &Path) -> io::Result<Option<u64>> {
    Ok(if_found(path.metadata())?.map(|metadata| metadata.len()))
}

fn rehash(file: impl Read) -> io::Result<Hashed> {
    let (mut reader, mut hashed) = (BufReader::with_capacity(CHUNK_BYTES, file), Hashed::default());
    while !reader.fill_buf()?.is_empty() {
        let count = reader.buffer().len();
        hashed.update(reader.buffer());
        reader.consume(count);
    }
    Ok(hashed)
}

/// Reads a file. If that is corrupt, it deletes it, and fails instead of yielding the last bytes.
pub struct Verified {
    file: File,
    blob: BlobFile,
    hashed: Hashed,
}

impl Verified {
    /// The digest and size of what it decompresses to, which may have `limit` bytes. `None` if it is not gzip.
    pub fn unpack(mut self, limit: u64) -> Result<Option<Blob>, DepotError> {
        let hashed = rehash(MultiGzDecoder::new(&mut self).take(limit.saturating_add(1)));
        match hashed {
            Ok(hashed) if hashed.length > limit => Err(Invalid::Contents("it is too large when unpacked").into()),
            Ok(hashed) => Ok(Some(Blob { digest: hashed.digest(), size: hashed.length })),
            Err(error) if GZIP_ERRORS.contains(&error.kind()) => {
                // Only its end shows whether the disk is at fault, and not the sender.
                io::copy(&mut self, &mut io::sink())?;
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl Read for Verified {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.hashed.update(&buffer[..count]);
        let BlobFile { path, digest, size } = &self.blob;
        let has_ended = self.hashed.length >= *size || (count == 0 && !buffer.is_empty());
        if !has_ended || self.hashed.digest() == *digest {
            return Ok(count);
        }
        // A good copy may have replaced it since it was opened.
        if if_found(path.metadata())?.map(|current| current.ino()) == Some(self.file.metadata()?.ino()) {
            tracing::error!(file = %path.display(), "deleting a corrupt file of a shipped image");
            if_found(fs::remove_file(path))?;
        }
        Err(io::Error::other(DepotError::Corrupt(digest.clone())))
    }
}
