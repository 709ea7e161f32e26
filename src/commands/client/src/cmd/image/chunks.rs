//! Cuts a file into the chunks of an upload. It blocks.

use std::io::{self, Read, Write as _};
use std::ops::Range;

use barque_images::shipped::CHUNK_BYTES;
use flate2::Compression;
use flate2::write::GzEncoder;

/// After a chunk that hardly shrinks, so many are not even tried.
const PLAIN_CHUNKS: u32 = 8;

pub struct Chunk {
    /// Its place in the file.
    pub range: Range<u64>,
    pub bytes: Vec<u8>,
    pub is_gzip: bool,
}

/// Hands out a range of a file, for as long as `take` returns true. An empty range is one empty chunk.
pub fn cut(mut file: impl Read, mut rest: Range<u64>, mut take: impl FnMut(Chunk) -> bool) -> io::Result<()> {
    io::copy(&mut file.by_ref().take(rest.start), &mut io::sink())?;
    let mut plain = 0;
    loop {
        let length = rest.end.saturating_sub(rest.start).min(CHUNK_BYTES as u64);
        let mut chunk =
            Chunk { range: rest.start..rest.start + length, bytes: vec![0; length as usize], is_gzip: false };
        file.read_exact(&mut chunk.bytes)?;
        rest.start += length;
        if plain > 0 {
            plain -= 1;
        } else {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&chunk.bytes)?;
            let compressed = encoder.finish()?;
            if compressed.len() * 10 > chunk.bytes.len() * 9 {
                plain = PLAIN_CHUNKS;
            }
            if compressed.len() < chunk.bytes.len() {
                (chunk.bytes, chunk.is_gzip) = (compressed, true);
            }
        }
        if !take(chunk) || rest.is_empty() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_resumes_at_any_offset_and_no_chunk_grows() {
        let (file, size) = ([vec![0; CHUNK_BYTES + 5], b"end".to_vec()].concat(), CHUNK_BYTES as u64 + 8);
        let mut chunks = Vec::new();
        let take = |chunk: Chunk| {
            chunks.push((chunk.range, (!chunk.is_gzip).then_some(chunk.bytes)));
            true
        };
        cut(file.as_slice(), 5..size, take).unwrap();
        assert_eq!(chunks, [(5..size - 3, None), (size - 3..size, Some(b"end".to_vec()))]);
        assert!(cut(file.as_slice(), 0..size * 2, |_| true).is_err());
    }
}
