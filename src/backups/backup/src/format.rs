//! Format 2: a backup of format 1, with the [`Bundle`] sealed under the recovery key before it.
//!
//! | part | content |
//! |---|---|
//! | head | [`MAGIC`]; the length of the next three; the key's id; a nonce; [`Secrets`] as JSON under AES-256-GCM; CRC-32C of all that |
//! | objects | a whole backup of format 1, always encrypted |
//! | tail | HMAC-SHA256 of everything before; its CRC-32C |
//!
//! Lengths and checksums are 32 bits, little-endian. The checksums find corruption without a key, and
//! tell it from a wrong key. The HMAC is needed because format 1 accepts unencrypted chunks, which
//! anyone who can write to a bucket could insert.
//!
//! The objects are encrypted with the cluster's own keys, so those still open them without the
//! recovery key. A cluster that has none gets a random key for each backup.

use std::io::{self, Read};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{constant_time, hmac};
use barque_model::hex;
use barque_raft_model::backup::{self as objects, BackupError, Place, Reader, Summary};
use barque_raft_model::vault::{KeyRing, KeyRingError, Vault};
use serde::{Deserialize, Serialize};

use crate::bundle::Bundle;
use crate::key::{ID_BYTES, RecoveryKey, random};

const MAGIC: &[u8; 16] = b"BARQUE-BACKUP-2\n";
const WORD_BYTES: usize = 4;
const ID_AT: usize = MAGIC.len() + WORD_BYTES;
const NONCE_AT: usize = ID_AT + ID_BYTES;
const SECRETS_AT: usize = NONCE_AT + NONCE_LEN;
const MAX_SECTION_BYTES: usize = 64 << 20;
const MAC_BYTES: usize = 32;
const TAIL_BYTES: usize = MAC_BYTES + WORD_BYTES;
const BLOCK_BYTES: u64 = 64 << 10;

/// Why a backup cannot be sealed or opened.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// It is corrupt, truncated or no backup.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// It has format 1.
    #[error(
        "the backup was taken without a recovery key, and holds no CA or keys: restore it with `barque restore` \
         and a copy of a master's /etc/barque"
    )]
    NotSealed,
    /// It is intact as far as was read.
    #[error("wrong recovery key: the backup needs the key with the id {needed}, and this one has {given}")]
    WrongKey {
        /// The id of the key that sealed it.
        needed: String,
        /// The id of the given key.
        given: String,
    },
    /// It does not end as it should.
    #[error("the backup is truncated, or corrupt in its last bytes")]
    Tail,
    /// Somebody changed it and corrected the checksums, or it is corrupt where none was checked yet.
    #[error("the backup is corrupt or was tampered with: its authentication code does not match")]
    Forged,
    /// The bundle's encryption keys.
    #[error("the encryption keys for the backup are invalid")]
    Keys(#[source] KeyRingError),
    /// The bundle's size.
    #[error("the files that the configuration names exceed {} MiB", MAX_SECTION_BYTES >> 20)]
    TooLarge,
}

/// What is sealed.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Secrets {
    bundle: Bundle,
    /// The key file that opens the objects.
    data_keys: String,
}

impl Secrets {
    fn vault(&self) -> Result<Vault, FormatError> {
        Ok(Vault::new(&KeyRing::parse(&self.data_keys).map_err(FormatError::Keys)?))
    }
}

fn cipher(key: &RecoveryKey) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, key.derive("barque backup secrets").as_ref());
    LessSafeKey::new(key.expect("a derived key has 256 bits"))
}

/// The HMAC of a backup that begins with this head.
fn begin_mac(key: &RecoveryKey, head: &[u8]) -> hmac::Context {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key.derive("barque backup authentication").as_ref());
    let mut mac = hmac::Context::with_key(&key);
    mac.update(head);
    mac
}

fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let checksum = crc32c::crc32c(&bytes).to_le_bytes();
    bytes.extend_from_slice(&checksum);
    bytes
}

/// What precedes the checksum, if that matches.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_last_chunk::<WORD_BYTES>()?;
    (crc32c::crc32c(content) == u32::from_le_bytes(*checksum)).then_some(content)
}

/// Makes one backup of format 2.
pub struct Sealer {
    head: Vec<u8>,
    mac: hmac::Context,
    vault: Vault,
}

impl Sealer {
    /// Seals the bundle.
    pub fn new(bundle: &Bundle, key: &RecoveryKey) -> Result<Self, FormatError> {
        let data_keys = bundle.encryption_keys.clone().unwrap_or_else(KeyRing::new_line);
        let secrets = Secrets { bundle: bundle.clone(), data_keys };
        let mut sealed = serde_json::to_vec(&secrets).expect("a bundle is plain data");
        let length = ID_BYTES + NONCE_LEN + sealed.len() + AES_256_GCM.tag_len();
        if length > MAX_SECTION_BYTES {
            return Err(FormatError::TooLarge);
        }
        let nonce: [u8; NONCE_LEN] = random();
        let mut head = MAGIC.to_vec();
        head.extend_from_slice(&(length as u32).to_le_bytes());
        head.extend_from_slice(&key.id_bytes());
        head.extend_from_slice(&nonce);
        cipher(key)
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(head.as_slice()), &mut sealed)
            .map_err(|_| FormatError::TooLarge)?;
        head.append(&mut sealed);
        let head = with_checksum(head);
        Ok(Self { mac: begin_mac(key, &head), head, vault: secrets.vault()? })
    }

    /// The keys with which the objects must be encrypted.
    pub fn vault(&self) -> Vault {
        self.vault.clone()
    }

    /// Turns the pieces of a backup of format 1 into those of the whole file.
    pub fn wrap<I: Iterator<Item = Vec<u8>>>(self, mut pieces: I) -> impl Iterator<Item = Vec<u8>> {
        let mut mac = Some(self.mac);
        std::iter::once(self.head).chain(std::iter::from_fn(move || match pieces.next() {
            Some(piece) => {
                mac.as_mut()?.update(&piece);
                Some(piece)
            }
            None => Some(with_checksum(mac.take()?.sign().as_ref().to_vec())),
        }))
    }
}

/// What the recovery key opens.
pub struct Unsealed {
    /// The CA, keys and settings.
    pub bundle: Bundle,
    /// The keys of the objects.
    pub vault: Vault,
}

/// A backup of either format. Reading it yields the objects in format 1, and fails at the end if the tail is wrong.
pub struct Backup<R> {
    input: R,
    /// Of format 2, with its checksum.
    head: Option<Vec<u8>>,
    /// Read from the input and not passed on yet. Its end may be the tail.
    pending: Vec<u8>,
    /// Of all that was passed on, once the key is known.
    mac: Option<hmac::Context>,
}

impl<R: Read> Backup<R> {
    /// Reads and checks the head.
    pub fn open(mut input: R) -> Result<Self, FormatError> {
        let mut head = Vec::new();
        let mut extend = |head: &mut Vec<u8>, bytes: usize| {
            let read = input.by_ref().take(bytes as u64).read_to_end(head).map_err(BackupError::from)?;
            if read < bytes { Err(BackupError::CutOff { at: Place::Header }) } else { Ok(()) }
        };
        if let Err(error @ BackupError::Io(_)) = extend(&mut head, MAGIC.len()) {
            return Err(error.into());
        }
        if head != MAGIC {
            if head != objects::MAGIC {
                // It fails, and says whether this is a later format or no backup at all.
                Reader::open(head.as_slice())?;
            }
            return Ok(Self { input, head: None, pending: head, mac: None });
        }
        let corrupt = |what: &str| BackupError::Damaged { at: Place::Header, what: what.to_owned() };
        extend(&mut head, WORD_BYTES)?;
        let length = u32::from_le_bytes(std::array::from_fn(|index| head[MAGIC.len() + index])) as usize;
        if !(ID_BYTES + NONCE_LEN..=MAX_SECTION_BYTES).contains(&length) {
            return Err(corrupt("invalid length").into());
        }
        extend(&mut head, length + WORD_BYTES)?;
        if checked(&head).is_none() {
            return Err(corrupt("the checksum does not match").into());
        }
        Ok(Self { input, head: Some(head), pending: Vec::new(), mac: None })
    }

    /// The id of the recovery key that sealed it; `None` for format 1.
    pub fn key_id(&self) -> Option<String> {
        self.head.as_ref().map(|head| hex::encode(&head[ID_AT..NONCE_AT]))
    }

    /// Decrypts the bundle. Call it before reading: the end of the backup then authenticates all of it.
    pub fn unseal(&mut self, key: &RecoveryKey) -> Result<Unsealed, FormatError> {
        let (Some(head), Some(needed)) = (&self.head, self.key_id()) else { return Err(FormatError::NotSealed) };
        if needed != key.id() {
            return Err(FormatError::WrongKey { needed, given: key.id() });
        }
        let nonce = Nonce::assume_unique_for_key(std::array::from_fn(|index| head[NONCE_AT + index]));
        let mut sealed = head[SECRETS_AT..head.len() - WORD_BYTES].to_vec();
        let opened = cipher(key).open_in_place(nonce, Aad::from(&head[..SECRETS_AT]), &mut sealed);
        let json = opened.map_err(|_| FormatError::Forged)?;
        let secrets: Secrets = serde_json::from_slice(json).map_err(|_| BackupError::UnknownFormat)?;
        self.mac = Some(begin_mac(key, head));
        Ok(Unsealed { vault: secrets.vault()?, bundle: secrets.bundle })
    }

    /// Reads to the end and checks everything; with a vault that has no keys, only the checksums.
    pub fn verify(self, vault: &Vault) -> Result<Summary, FormatError> {
        let around = self.head.as_ref().map_or(0, |head| head.len() + TAIL_BYTES) as u64;
        match Reader::open(self).and_then(|reader| reader.verify(vault)) {
            Ok(summary) => Ok(Summary { bytes: summary.bytes + around, ..summary }),
            Err(BackupError::Io(error)) => {
                Err(error.downcast::<FormatError>().unwrap_or_else(|error| BackupError::Io(error).into()))
            }
            Err(other) => Err(other.into()),
        }
    }

    fn check_tail(&self) -> Result<(), FormatError> {
        if self.head.is_none() {
            return Ok(());
        }
        let found = checked(&self.pending).filter(|found| found.len() == MAC_BYTES).ok_or(FormatError::Tail)?;
        let Some(mac) = self.mac.clone() else { return Ok(()) };
        constant_time::verify_slices_are_equal(mac.sign().as_ref(), found).map_err(|_| FormatError::Forged)
    }
}

impl<R: Read> Read for Backup<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let held = if self.head.is_some() { TAIL_BYTES } else { 0 };
        while self.pending.len() <= held {
            if self.input.by_ref().take(BLOCK_BYTES).read_to_end(&mut self.pending)? == 0 {
                self.check_tail().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                return Ok(0);
            }
        }
        let length = buffer.len().min(self.pending.len() - held);
        buffer[..length].copy_from_slice(&self.pending[..length]);
        self.pending.drain(..length);
        if let Some(mac) = &mut self.mac {
            mac.update(&buffer[..length]);
        }
        Ok(length)
    }
}

/// Opens a backup with the recovery key alone, and checks all of it.
pub fn verify(input: impl Read, key: &RecoveryKey) -> Result<(Summary, Unsealed), FormatError> {
    let mut backup = Backup::open(input)?;
    let unsealed = backup.unseal(key)?;
    Ok((backup.verify(&unsealed.vault)?, unsealed))
}

#[cfg(test)]
#[path = "format_tests.rs"]
mod tests;
