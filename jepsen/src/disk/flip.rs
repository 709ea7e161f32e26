//! Bits that were flipped on a disk, and whether anybody had to notice.

use std::ops::Range;

use super::volume::Number;

/// RocksDB's manifests are made of such blocks, and of records with a header of
/// so many bytes, the length in its fifth and sixth.
const BLOCK: usize = 32 << 10;
const HEADER: usize = 7;

/// Flipped bits of one file.
pub struct Flip {
    path: String,
    number: Number,
    at: usize,
    /// What is there since.
    damaged: Vec<u8>,
    /// The file looks as if a crash had torn its end.
    torn: bool,
    read: bool,
    cut: bool,
    /// The bits are in a part of the Raft log that only readahead fetches.
    pub purged: bool,
}

impl Flip {
    /// What was done to a part of a file; `content` is what became of it.
    pub fn new(path: &str, number: Number, content: &[u8], range: Range<usize>) -> Self {
        Self {
            path: path.to_owned(),
            number,
            at: range.start,
            damaged: content[range].to_vec(),
            torn: is_torn(content),
            read: false,
            cut: false,
            purged: false,
        }
    }

    /// Somebody was given data of a file.
    pub fn note_read(&mut self, number: Number, from: usize, data: &[u8]) {
        let shown = |(index, byte): (usize, &u8)| {
            let at = (self.at + index).checked_sub(from);
            at.is_some_and(|at| data.get(at) == Some(byte))
        };
        self.read |= number == self.number && self.damaged.iter().enumerate().any(shown);
    }

    /// Somebody has set the length of a file.
    pub fn note_length(&mut self, number: Number, length: u64) {
        self.cut |= number == self.number && length <= self.at as u64;
    }

    /// Why a master that has opened its data did not have to say anything.
    pub fn excuse(&self) -> Option<&'static str> {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        if !self.read {
            Some("in what nobody reads")
        } else if self.purged {
            Some("in purged log entries")
        } else if self.cut || self.torn && name.starts_with("MANIFEST-") {
            // Whether anything is missing then is decided by other files.
            Some("taken for a torn end")
        } else if name == "log.tail" {
            Some("in one of two copies")
        } else {
            None
        }
    }
}

/// Whether a record reaches beyond the end of a manifest.
fn is_torn(content: &[u8]) -> bool {
    content.chunks(BLOCK).any(|block| {
        let mut at = 0;
        while let Some(header) = block.get(at..at + HEADER) {
            at += HEADER + usize::from(u16::from_le_bytes([header[4], header[5]]));
        }
        at > block.len()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_read_and_kept_has_no_excuse() {
        let content = [9; 100];
        let flip = |path: &str| Flip::new(path, 7, &content, 40..44);
        let mut table = flip("/state/000012.sst");
        table.note_read(8, 0, &content);
        table.note_read(7, 0, &content[..40]);
        table.note_read(7, 44, &content[44..]);
        table.note_read(7, 32, &[1; 16]);
        assert!(table.excuse().is_some(), "nobody was shown these bytes of that file");
        table.note_read(7, 43, &content[43..]);
        assert_eq!(table.excuse(), None);
        table.note_length(7, 41);
        assert_eq!(table.excuse(), None);
        table.note_length(7, 40);
        assert!(table.excuse().is_some());
        let mut tail = flip("/log.tail");
        tail.note_read(7, 0, &content);
        assert!(tail.excuse().is_some());
        let mut log = flip("/log/000022.sst");
        log.note_read(7, 0, &content);
        assert_eq!(log.excuse(), None);
        log.purged = true;
        assert_eq!(log.excuse(), Some("in purged log entries"));
    }

    #[test]
    fn a_record_that_is_too_long_looks_torn() {
        let mut manifest = Vec::new();
        for length in [5_u8, 30] {
            manifest.extend([0, 0, 0, 0, length, 0, 1]);
            manifest.extend(vec![length; usize::from(length)]);
        }
        assert!(!is_torn(&manifest));
        manifest[12 + 5] ^= 4;
        assert!(is_torn(&manifest));
    }
}
