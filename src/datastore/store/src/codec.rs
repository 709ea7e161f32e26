//! The one place that knows how our own envelopes look in bytes: bincode
//! behind a format-version byte, with a size limit. Kubernetes types never
//! pass through here, only their finished JSON.
//!
//! | version | what follows | who writes it |
//! |---|---|---|
//! | 1 | the value | everybody |
//! | 2 | its length (32 bits, little-endian), and the value as an LZ4 block | only where all readers are known to read it |

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Version of the plain format.
pub const FORMAT_VERSION: u8 = 1;
/// Version of the compressed format.
pub const COMPRESSED_VERSION: u8 = 2;

/// Below this, compression is not tried, in bytes.
const WORTH_COMPRESSING: usize = 4 << 10;

/// Largest envelope that is read, in bytes.
pub const MAX_ENVELOPE_BYTES: usize = 256 << 20;

/// Why an envelope cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// No bytes at all.
    #[error("the envelope is empty")]
    Empty,
    /// Written by a newer version.
    #[error("format version {0} is unknown to this version")]
    UnknownVersion(u8),
    /// Larger than [`MAX_ENVELOPE_BYTES`], if it is what it says.
    #[error("the envelope has {0} bytes, over the limit")]
    TooLarge(usize),
    /// Damaged, or not what was expected.
    #[error("the envelope cannot be decoded")]
    Malformed(#[source] bincode::error::DecodeError),
    /// The compressed content is damaged.
    #[error("the envelope cannot be decompressed")]
    Compressed(#[source] lz4_flex::block::DecompressError),
    /// Bytes follow after the value.
    #[error("{0} bytes follow after the value")]
    TrailingBytes(usize),
}

fn configuration() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<MAX_ENVELOPE_BYTES>()
}

/// Room for most envelopes, so that they need not grow.
const USUAL_BYTES: usize = 2 << 10;

/// Encodes a value behind the format-version byte.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_sized(value, USUAL_BYTES)
}

/// As [`encode`], for a value that takes about so many bytes: larger ones are
/// copied on the way.
#[must_use]
pub fn encode_sized<T: Serialize>(value: &T, bytes: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes);
    encode_onto(&mut out, value);
    out
}

/// As [`encode`], behind what is there already.
pub fn encode_onto<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    out.push(FORMAT_VERSION);
    bincode::serde::encode_into_std_write(value, out, bincode::config::standard())
        .expect("our envelopes hold only types that always encode");
}

/// Compresses what [`encode`] gave if it is large and that saves something.
/// For readers of [`COMPRESSED_VERSION`] only.
#[must_use]
pub fn compress(plain: Vec<u8>) -> Vec<u8> {
    if plain.len() < WORTH_COMPRESSING {
        return plain;
    }
    let packed = lz4_flex::block::compress_prepend_size(&plain[1..]);
    if packed.len() > plain.len() / 8 * 7 {
        return plain;
    }
    let mut out = Vec::with_capacity(packed.len() + 1);
    out.push(COMPRESSED_VERSION);
    out.extend_from_slice(&packed);
    out
}

/// Decodes what [`encode`] or [`compress`] gave.
///
/// # Errors
/// When the bytes are of an unknown version, damaged, or too many.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (version, rest) = bytes.split_first().ok_or(CodecError::Empty)?;
    match *version {
        FORMAT_VERSION => decode_value(rest),
        COMPRESSED_VERSION => decode_value(&decompress(rest)?),
        unknown => Err(CodecError::UnknownVersion(unknown)),
    }
}

/// Never allocates more than the bytes can really hold: `uncompressed_size` refuses such a length.
fn decompress(bytes: &[u8]) -> Result<Vec<u8>, CodecError> {
    let (length, block) = lz4_flex::block::uncompressed_size(bytes).map_err(CodecError::Compressed)?;
    if length > MAX_ENVELOPE_BYTES {
        return Err(CodecError::TooLarge(length));
    }
    lz4_flex::block::decompress(block, length).map_err(CodecError::Compressed)
}

fn decode_value<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    if bytes.len() > MAX_ENVELOPE_BYTES {
        return Err(CodecError::TooLarge(bytes.len()));
    }
    let (value, used) = bincode::serde::decode_from_slice(bytes, configuration()).map_err(CodecError::Malformed)?;
    if used != bytes.len() {
        return Err(CodecError::TrailingBytes(bytes.len() - used));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use lz4_flex::block::DecompressError;

    use super::*;

    #[test]
    fn large_values_are_compressed_and_read_like_others() {
        let small = vec!["a".to_owned()];
        assert_eq!(compress(encode(&small)), encode(&small));
        let noise: Vec<u64> = (0..2_000u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)).collect();
        assert_eq!(compress(encode(&noise))[0], FORMAT_VERSION, "what does not shrink stays as it is");
        let large: Vec<String> = (0..1_000).map(|n| format!("an object much like others, number {n}")).collect();
        let packed = compress(encode(&large));
        assert_eq!(packed[0], COMPRESSED_VERSION);
        assert!(packed.len() < encode(&large).len() / 2, "{} bytes", packed.len());
        assert_eq!(decode::<Vec<String>>(&packed).expect("intact"), large);
        assert_eq!(decode::<Vec<u64>>(&compress(encode(&noise))).expect("intact"), noise);
    }

    #[test]
    fn a_damaged_envelope_is_refused_without_waste() {
        let large: Vec<String> = (0..1_000).map(|n| format!("an object much like others, number {n}")).collect();
        let packed = compress(encode(&large));
        assert!(matches!(decode::<Vec<String>>(&packed[..4]), Err(CodecError::Compressed(_))));
        assert!(decode::<Vec<String>>(&packed[..packed.len() / 2]).is_err());
        // It claims to hold four GiB.
        let bomb = [&[COMPRESSED_VERSION, 255, 255, 255, 255], &packed[5..]].concat();
        let refused = decode::<Vec<String>>(&bomb);
        assert!(matches!(refused, Err(CodecError::Compressed(DecompressError::UncompressedSizeTooLarge { .. }))));
        // So many bytes could hold what it claims, which is above the limit.
        let length = u32::try_from(MAX_ENVELOPE_BYTES + 1).expect("the limit is below four GiB");
        let mut oversized = [&[COMPRESSED_VERSION][..], &length.to_le_bytes()].concat();
        oversized.resize(MAX_ENVELOPE_BYTES / 200, 0);
        assert!(matches!(decode::<Vec<String>>(&oversized), Err(CodecError::TooLarge(_))));
        assert!(matches!(decode::<u8>(&[9, 1]), Err(CodecError::UnknownVersion(9))));
        assert!(matches!(decode::<u8>(&[]), Err(CodecError::Empty)));
        assert!(matches!(decode::<u8>(&[FORMAT_VERSION, 1, 1]), Err(CodecError::TrailingBytes(1))));
    }
}
