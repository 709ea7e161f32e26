//! Making a backup, piece by piece: whoever asks for it sends the pieces on as
//! they come.

use aws_lc_rs::digest::{Context, SHA256};
use barque_store::{Remembered, Snapshot};

use super::{Chunk, Header, Item, MAGIC, Names, Trailer, finish};
use crate::envelope;
use crate::vault::Vault;

/// Size at which a chunk is full, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

/// Makes one backup. The pieces, in order, are the file.
pub struct Writer {
    vault: Vault,
    names: Names,
    digest: Context,
    items: Vec<Item>,
    weight: usize,
    trailer: Trailer,
}

impl Writer {
    /// Begins a backup; gives its first piece. Whether it is encrypted is the
    /// vault's to say, whatever stands in the header.
    #[must_use]
    pub fn begin(header: Header, vault: Vault) -> (Self, Vec<u8>) {
        let header = Header { encrypted: vault.encrypts(), ..header };
        let json = serde_json::to_vec(&header).expect("a header is plain data");
        let mut preamble = MAGIC.to_vec();
        preamble.extend_from_slice(&length(json.len()));
        preamble.extend_from_slice(&json);
        preamble.extend_from_slice(&crc32c::crc32c(&preamble).to_le_bytes());
        let names = Names::new(&preamble);
        let mut digest = Context::new(&SHA256);
        digest.update(&preamble);
        let trailer = Trailer { chunks: 0, objects: 0, remembered: 0, sha256: [0; 32] };
        (Self { vault, names, digest, items: Vec::new(), weight: 0, trailer }, preamble)
    }

    /// Adds a record; gives the next piece when there is one.
    #[must_use]
    pub fn add(&mut self, item: Item) -> Option<Vec<u8>> {
        match &item {
            Item::Object(_) => self.trailer.objects += 1,
            Item::Remembered(_) => self.trailer.remembered += 1,
        }
        self.weight += item.weight();
        self.items.push(item);
        (self.weight >= CHUNK_BYTES).then(|| self.chunk(false))
    }

    /// Gives the last piece.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        let mut piece = self.chunk(true);
        let end = length(0);
        self.digest.update(&end);
        piece.extend_from_slice(&end);
        let trailer = Trailer { sha256: finish(self.digest), ..self.trailer };
        let sealed = envelope::seal(&self.names.trailer(), &trailer);
        piece.extend_from_slice(&length(sealed.len()));
        piece.extend_from_slice(&sealed);
        piece
    }

    fn chunk(&mut self, last: bool) -> Vec<u8> {
        self.weight = 0;
        let chunk = Chunk { items: std::mem::take(&mut self.items), last };
        let sealed = self.vault.seal(&self.names.chunk(self.trailer.chunks), &chunk);
        self.trailer.chunks += 1;
        let mut piece = Vec::with_capacity(sealed.len() + 4);
        piece.extend_from_slice(&length(sealed.len()));
        piece.extend_from_slice(&sealed);
        self.digest.update(&piece);
        piece
    }
}

/// A whole backup of a snapshot, made piece by piece.
pub struct Pieces {
    header: Header,
    first: Option<Vec<u8>>,
    writer: Option<Writer>,
    items: std::vec::IntoIter<Item>,
}

impl Pieces {
    /// Nothing is encoded yet.
    #[must_use]
    pub fn new(snapshot: &Snapshot, remembered: Vec<Remembered>, header: Header, vault: Vault) -> Self {
        let mut items: Vec<Item> = Vec::new();
        for resource in snapshot.resources() {
            items.extend(snapshot.list(&resource, None).cloned().map(Item::Object));
        }
        items.extend(remembered.into_iter().map(Item::Remembered));
        let (writer, first) = Writer::begin(header.clone(), vault);
        Self { header, first: Some(first), writer: Some(writer), items: items.into_iter() }
    }

    /// What it is a backup of.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }
}

impl Iterator for Pieces {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        let writer = self.writer.as_mut()?;
        for item in self.items.by_ref() {
            if let Some(piece) = writer.add(item) {
                return Some(piece);
            }
        }
        self.writer.take().map(Writer::finish)
    }
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("pieces are far smaller than 4 GiB").to_le_bytes()
}
