//! SHA-256 digests, which identify binaries.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::str::FromStr;

use aws_lc_rs::digest::{Context, SHA256};
use barque_process::files::FileError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::error::failed;

const HEX_DIGITS: usize = 64;
const BUFFER_BYTES: usize = 1 << 20;
const CACHED_FILES: usize = 4;

/// A SHA-256 digest in lower-case hexadecimal digits, so it is safe in a path or URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(String);

/// Text that is not a digest.
#[derive(Debug, thiserror::Error)]
#[error("a SHA-256 checksum has 64 hexadecimal digits, as sha256sum prints them")]
pub struct InvalidDigest;

impl Digest {
    /// The digest of bytes in memory.
    pub fn of(bytes: &[u8]) -> Self {
        Self(barque_model::hex::encode(aws_lc_rs::digest::digest(&SHA256, bytes).as_ref()))
    }

    /// Its first digits, for people.
    pub fn short(&self) -> &str {
        &self.0[..12]
    }

    pub(crate) fn of_file(path: &Path) -> Result<Self, FileError> {
        File::open(path).and_then(Self::read).map_err(failed("read", path))
    }

    fn read(mut file: File) -> io::Result<Self> {
        let (mut context, mut buffer) = (Context::new(&SHA256), vec![0; BUFFER_BYTES]);
        loop {
            match file.read(&mut buffer)? {
                0 => return Ok(Self(barque_model::hex::encode(context.finish().as_ref()))),
                count => context.update(&buffer[..count]),
            }
        }
    }
}

impl FromStr for Digest {
    type Err = InvalidDigest;

    fn from_str(text: &str) -> Result<Self, InvalidDigest> {
        let is_valid = text.len() == HEX_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| Self(text.to_ascii_lowercase())).ok_or(InvalidDigest)
    }
}

impl TryFrom<String> for Digest {
    type Error = InvalidDigest;

    fn try_from(text: String) -> Result<Self, InvalidDigest> {
        text.parse()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// A file's device, inode, size and change time.
type Version = (u64, u64, u64, i64, i64);

/// The digests of the files that were read last: a command polls several times a second.
#[derive(Default)]
pub(crate) struct DigestCache(Mutex<VecDeque<(Version, Digest)>>);

impl DigestCache {
    pub fn get(&self, path: &Path) -> Result<Digest, FileError> {
        let file = File::open(path).map_err(failed("read", path))?;
        let stat = file.metadata().map_err(failed("read", path))?;
        let version = (stat.dev(), stat.ino(), stat.size(), stat.ctime(), stat.ctime_nsec());
        let mut cached = self.0.lock();
        let found = cached.iter().position(|(known, _)| *known == version).and_then(|index| cached.remove(index));
        let digest = match found {
            Some((_, digest)) => digest,
            None => Digest::read(file).map_err(failed("read", path))?,
        };
        cached.push_front((version, digest.clone()));
        cached.truncate(CACHED_FILES);
        Ok(digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_those_of_sha256sum() {
        let abc = "BA7816BF8F01CFEA414140DE5DAE2223B00361A396177A9CB410FF61F20015AD";
        assert_eq!(abc.parse::<Digest>().unwrap(), Digest::of(b"abc"));
        for text in [&abc[1..], &abc.replace("BA7", "../"), ""] {
            assert!(text.parse::<Digest>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_replaced_file_is_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let (path, cache) = (dir.path().join("barque"), DigestCache::default());
        for content in [b"old", b"new"] {
            barque_process::files::write(&path, content).unwrap();
            assert_eq!(cache.get(&path).unwrap(), Digest::of(content));
        }
    }
}
