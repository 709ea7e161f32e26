//! Reading a backup, with everything checked on the way.

use std::io::Read;

use aws_lc_rs::digest::{Context, SHA256};
use barque_store::{Remembered, Revision};

use super::{
    BackupError, Chunk, FAMILY, Header, Item, MAGIC, MAX_CHUNK_BYTES, MAX_HEADER_BYTES, Names, Place, Trailer, finish,
};
use crate::envelope;
use crate::vault::Vault;

/// What a whole, intact backup holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Its header.
    pub header: Header,
    /// Objects; known without keys.
    pub objects: u64,
    /// Answers to requests.
    pub remembered: u64,
    /// Length of the file, in bytes.
    pub bytes: u64,
    /// Whether the records themselves were read: not without the key to them.
    pub opened: bool,
}

/// Everything in a backup.
#[derive(Debug, Default)]
pub struct Contents {
    /// All objects.
    pub objects: Vec<std::sync::Arc<barque_store::Record>>,
    /// Answers to requests, oldest first.
    pub remembered: Vec<Remembered>,
}

/// Reads a backup from front to back.
pub struct Reader<R> {
    input: R,
    header: Header,
    names: Names,
    digest: Context,
    bytes: u64,
    chunks: u64,
    /// The last chunk that was opened said that it is the last one.
    ended: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// When it is not that of a backup, or damaged.
    pub fn open(mut input: R) -> Result<Self, BackupError> {
        let mut magic = [0; MAGIC.len()];
        let got = fill(&mut input, &mut magic)?;
        if !magic[..got].starts_with(FAMILY) {
            return Err(BackupError::NotABackup);
        }
        if got < magic.len() {
            return Err(BackupError::CutOff { at: Place::Header });
        }
        if magic != *MAGIC {
            return Err(BackupError::UnknownFormat);
        }
        let mut preamble = magic.to_vec();
        let mut length = [0; 4];
        whole(&mut input, &mut length, Place::Header)?;
        preamble.extend_from_slice(&length);
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_HEADER_BYTES {
            return Err(BackupError::damaged(Place::Header, "invalid length"));
        }
        let mut json = vec![0; length];
        whole(&mut input, &mut json, Place::Header)?;
        preamble.extend_from_slice(&json);
        let mut sum = [0; 4];
        whole(&mut input, &mut sum, Place::Header)?;
        if u32::from_le_bytes(sum) != crc32c::crc32c(&preamble) {
            return Err(BackupError::damaged(Place::Header, "the checksum does not match"));
        }
        preamble.extend_from_slice(&sum);
        let header = serde_json::from_slice(&json).map_err(|_| BackupError::UnknownFormat)?;
        let mut digest = Context::new(&SHA256);
        digest.update(&preamble);
        let names = Names::new(&preamble);
        Ok(Self { input, header, names, digest, bytes: preamble.len() as u64, chunks: 0, ended: false })
    }

    /// What it is a backup of.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The next chunk as it stands there, and its name; `None` at the end mark.
    fn piece(&mut self) -> Result<Option<(Vec<u8>, Vec<u8>)>, BackupError> {
        let at = Place::Chunk(self.chunks);
        let mut length = [0; 4];
        whole(&mut self.input, &mut length, at)?;
        self.digest.update(&length);
        self.bytes += 4;
        let length = u32::from_le_bytes(length) as usize;
        if length == 0 {
            return Ok(None);
        }
        if length > MAX_CHUNK_BYTES {
            return Err(BackupError::damaged(at, "invalid length"));
        }
        // Not more room than there are bytes: the length may be damaged.
        let mut sealed = Vec::new();
        self.input.by_ref().take(length as u64).read_to_end(&mut sealed)?;
        if sealed.len() < length {
            return Err(BackupError::CutOff { at });
        }
        self.digest.update(&sealed);
        self.bytes += sealed.len() as u64;
        let name = self.names.chunk(self.chunks);
        envelope::content(&name, &sealed).map_err(|source| BackupError::part(at, source))?;
        self.chunks += 1;
        Ok(Some((name, sealed)))
    }

    /// The next records; `None` when all have been read and nothing was
    /// missing: only then may what was read be used.
    ///
    /// # Errors
    /// When something is damaged or missing, or the key is.
    pub fn next(&mut self, vault: &Vault) -> Result<Option<Vec<Item>>, BackupError> {
        let at = Place::Chunk(self.chunks);
        let Some((name, sealed)) = self.piece()? else {
            if !self.ended {
                return Err(BackupError::CutOff { at });
            }
            return Ok(None);
        };
        if self.ended {
            return Err(BackupError::damaged(at, "it follows the last chunk"));
        }
        let chunk: Chunk = vault.open(&name, &sealed).map_err(|source| BackupError::part(at, source))?;
        self.ended = chunk.last;
        Ok(Some(chunk.items))
    }

    /// Reads the rest and checks it; the trailer must agree with it.
    ///
    /// # Errors
    /// When something is damaged or missing. A missing key is no error: then
    /// only the checksums are checked.
    pub fn verify(mut self, vault: &Vault) -> Result<Summary, BackupError> {
        let opened = !self.header.encrypted || vault.encrypts();
        let mut counts = (0, 0);
        if opened {
            while let Some(items) = self.next(vault)? {
                count(&items, &mut counts);
            }
        } else {
            while self.piece()?.is_some() {}
        }
        let (trailer, header, bytes) = self.trailer()?;
        if opened && counts != (trailer.objects, trailer.remembered) {
            return Err(BackupError::damaged(Place::Trailer, "the record count does not match"));
        }
        Ok(Summary { header, objects: trailer.objects, remembered: trailer.remembered, bytes, opened })
    }

    /// Reads everything.
    ///
    /// # Errors
    /// When something is damaged or missing, or the key is.
    pub fn contents(mut self, vault: &Vault) -> Result<(Header, Contents), BackupError> {
        let mut contents = Contents::default();
        let newest = Revision(self.header.revision);
        while let Some(items) = self.next(vault)? {
            for item in items {
                match item {
                    Item::Object(record) if record.revision() > newest => {
                        let what = format!("{record:?} is newer than the backup");
                        return Err(BackupError::damaged(Place::Chunk(self.chunks - 1), what));
                    }
                    Item::Object(record) => contents.objects.push(record),
                    Item::Remembered(remembered) => contents.remembered.push(remembered),
                }
            }
        }
        let (trailer, header, _) = self.trailer()?;
        if (contents.objects.len() as u64, contents.remembered.len() as u64) != (trailer.objects, trailer.remembered) {
            return Err(BackupError::damaged(Place::Trailer, "the record count does not match"));
        }
        Ok((header, contents))
    }

    /// Hands all records to a receiver; gives the trailer's word that they are
    /// all.
    ///
    /// # Errors
    /// As [`Reader::contents`], or the receiver's.
    pub fn copy(mut self, vault: &Vault, mut to: impl FnMut(Item) -> std::io::Result<()>) -> Result<(), BackupError> {
        let mut counts = (0, 0);
        while let Some(items) = self.next(vault)? {
            count(&items, &mut counts);
            for item in items {
                to(item)?;
            }
        }
        let (trailer, ..) = self.trailer()?;
        if counts != (trailer.objects, trailer.remembered) {
            return Err(BackupError::damaged(Place::Trailer, "the record count does not match"));
        }
        Ok(())
    }

    fn trailer(mut self) -> Result<(Trailer, Header, u64), BackupError> {
        const AT: Place = Place::Trailer;
        let mut length = [0; 4];
        whole(&mut self.input, &mut length, AT)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_HEADER_BYTES {
            return Err(BackupError::damaged(AT, "invalid length"));
        }
        let mut sealed = vec![0; length];
        whole(&mut self.input, &mut sealed, AT)?;
        let trailer: Trailer =
            envelope::open(&self.names.trailer(), &sealed).map_err(|source| BackupError::part(AT, source))?;
        if trailer.chunks != self.chunks {
            return Err(BackupError::damaged(AT, format!("it counts {} chunks of {}", trailer.chunks, self.chunks)));
        }
        if trailer.sha256 != finish(self.digest) {
            return Err(BackupError::damaged(AT, "the overall checksum does not match"));
        }
        if fill(&mut self.input, &mut [0; 1])? > 0 {
            return Err(BackupError::damaged(AT, "unexpected data after the trailer"));
        }
        Ok((trailer, self.header, self.bytes + 4 + length as u64))
    }
}

fn count(items: &[Item], counts: &mut (u64, u64)) {
    for item in items {
        match item {
            Item::Object(_) => counts.0 += 1,
            Item::Remembered(_) => counts.1 += 1,
        }
    }
}

/// Fills a buffer as far as there is input.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> std::io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

fn whole(input: &mut impl Read, buffer: &mut [u8], at: Place) -> Result<(), BackupError> {
    if fill(input, buffer)? < buffer.len() {
        return Err(BackupError::CutOff { at });
    }
    Ok(())
}
