//! The key that encrypts the assignments and tokens an agent keeps on disk.
//!
//! A node must restart its Pods unattended, so the key is on the node too. Where
//! possible it is beside the TLS key, which could fetch the same Secrets anyway:
//! a copy of the data directory alone then reveals none.

use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use barque_config::AgentError;
use barque_process::files::write_secret;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;

const KEY_BYTES: usize = 32;

/// An AES-256-GCM key.
pub struct StateKey {
    key: LessSafeKey,
    preferred: Option<PathBuf>,
    fallback: PathBuf,
    /// A new key until it is on disk: a full disk must not keep the agent from starting.
    unsaved: Mutex<Option<Vec<u8>>>,
}

impl std::fmt::Debug for StateKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("StateKey").finish_non_exhaustive()
    }
}

impl StateKey {
    /// Reads the key from either file, or makes a new one.
    pub fn open(preferred: Option<&Path>, fallback: &Path) -> Result<Self, AgentError> {
        let with = |key, unsaved| Self {
            key,
            preferred: preferred.map(Path::to_owned),
            fallback: fallback.to_owned(),
            unsaved: Mutex::new(unsaved),
        };
        for path in std::iter::once(fallback).chain(preferred) {
            match std::fs::read(path).and_then(|text| parse(&text)) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                found => return Ok(with(found.map_err(AgentError::file("read", path))?, None)),
            }
        }
        let text = (STANDARD.encode(rand::random::<[u8; KEY_BYTES]>()) + "\n").into_bytes();
        Ok(with(parse(&text).map_err(AgentError::file("make", fallback))?, Some(text)))
    }

    /// Stores a new key, in the fallback file only if the preferred one cannot be written.
    pub fn save(&self) -> Result<(), AgentError> {
        let mut unsaved = self.unsaved.lock();
        let Some(text) = unsaved.as_ref() else { return Ok(()) };
        let stored = self.preferred.as_ref().map(|path| write_secret(path, text));
        if !matches!(stored, Some(Ok(()))) {
            write_secret(&self.fallback, text)
                .map_err(|error| AgentError::file("write", &self.fallback)(error.source))?;
        }
        if let Some(Err(error)) = &stored {
            tracing::warn!(error = error as &dyn std::error::Error, "keeping the state key in the data directory");
        }
        *unsaved = None;
        Ok(())
    }

    /// Base64 of ciphertext, tag and a random nonce.
    pub fn encrypt(&self, mut data: Vec<u8>) -> String {
        let nonce: [u8; NONCE_LEN] = rand::random();
        self.key
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut data)
            .expect("a node's state is far below GCM's limit of 64 GiB");
        data.extend(nonce);
        STANDARD.encode(data)
    }

    /// `None` if the text is corrupt or was encrypted with another key.
    pub fn decrypt(&self, text: &str) -> Option<Vec<u8>> {
        let mut data = STANDARD.decode(text).ok()?;
        let (sealed, nonce) = data.split_last_chunk_mut::<NONCE_LEN>()?;
        let length = self.key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), sealed).ok()?.len();
        data.truncate(length);
        Some(data)
    }
}

fn parse(text: &[u8]) -> Result<LessSafeKey, Error> {
    let bytes = STANDARD.decode(text.trim_ascii()).ok();
    let key = bytes.and_then(|bytes| UnboundKey::new(&AES_256_GCM, &bytes).ok());
    key.map(LessSafeKey::new)
        .ok_or_else(|| Error::other("not a key; restore the file, or remove it to start from the masters' state"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_found_again_in_either_place() {
        for (preferred, falls_back) in [("key", false), ("missing/key", true)] {
            let dir = tempfile::tempdir().unwrap();
            let fallback = dir.path().join("fallback");
            let open = || StateKey::open(Some(&dir.path().join(preferred)), &fallback);
            open().unwrap().save().unwrap();
            let text = open().unwrap().encrypt(b"secret".to_vec());
            assert_eq!(fallback.exists(), falls_back);
            assert_eq!(open().unwrap().decrypt(&text).unwrap(), b"secret");
            assert_eq!(open().unwrap().decrypt(&text[4..]), None);
            std::fs::write(&fallback, "short").unwrap();
            assert!(matches!(open(), Err(AgentError::File { action: "read", .. })));
        }
    }
}
