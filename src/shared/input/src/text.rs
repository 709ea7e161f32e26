//! Decodes text as editors and shells save it. Windows PowerShell, for one, writes
//! UTF-16 when output is redirected.

use std::io;
use std::path::Path;

/// The bytes are not Unicode text. Legacy code pages are not guessed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: not valid {encoding}; save the file as UTF-8")]
pub struct DecodeError {
    /// The line of the first bad byte, from 1.
    pub line: usize,
    /// The encoding that the first bytes indicate.
    pub encoding: &'static str,
}

impl DecodeError {
    fn after(valid: &str, encoding: &'static str) -> Self {
        Self { line: normalize(valid).matches('\n').count() + 1, encoding }
    }
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file and [`decode`]s it. Certificates that PEM parsers can already read keep
/// their line ends, because a cluster's id is a hash of its CA's text.
pub fn read(path: &Path) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    match std::str::from_utf8(&bytes) {
        Ok(pem) if pem.contains("-----BEGIN CERTIFICATE-----") && !pem.contains("\u{feff}-----") => Ok(pem.to_owned()),
        _ => Ok(decode(&bytes)?),
    }
}

/// Decodes UTF-8, UTF-16 or UTF-32, detected as in section 5.2 of YAML 1.2. All line
/// ends become LF. Byte-order marks are dropped from the start of any line, since
/// concatenating files leaves them there.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    match bytes {
        [0xFF, 0xFE, 0, 0, ..] | [1..=0x7F, 0, 0, 0, ..] => utf32(bytes, u32::from_le_bytes),
        [0, 0, 0xFE, 0xFF, ..] | [0, 0, 0, 1..=0x7F, ..] => utf32(bytes, u32::from_be_bytes),
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => utf16(bytes, u16::from_be_bytes),
        _ => std::str::from_utf8(bytes)
            .map(normalize)
            .map_err(|error| DecodeError::after(&String::from_utf8_lossy(&bytes[..error.valid_up_to()]), "UTF-8")),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, DecodeError> {
    let (units, rest) = bytes.as_chunks::<2>();
    collect(char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok), rest, "UTF-16")
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Result<String, DecodeError> {
    let (units, rest) = bytes.as_chunks::<4>();
    collect(units.iter().copied().map(unit).map(char::from_u32), rest, "UTF-32")
}

fn collect(
    chars: impl Iterator<Item = Option<char>>,
    rest: &[u8],
    encoding: &'static str,
) -> Result<String, DecodeError> {
    let mut text = String::new();
    for next in chars {
        let Some(next) = next else { return Err(DecodeError::after(&text, encoding)) };
        text.push(next);
    }
    if rest.is_empty() { Ok(normalize(&text)) } else { Err(DecodeError::after(&text, encoding)) }
}

fn normalize(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_encodings_and_line_ends_give_the_same_text() {
        for text in ["a: é\nb: 🚢\n", "\u{feff}a: é\r\nb: 🚢\r\n", "a: é\r\u{feff}b: 🚢\r"] {
            let encoded: [Vec<u8>; 5] = [
                text.into(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
                text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
            ];
            for bytes in encoded {
                assert_eq!(decode(&bytes).unwrap(), "a: é\nb: 🚢\n", "{bytes:?}");
            }
        }
    }

    #[test]
    fn bad_bytes_are_located() {
        assert_eq!(decode(b"a\r\nb\rcaf\xe9\n"), Err(DecodeError { line: 3, encoding: "UTF-8" }));
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(DecodeError { line: 2, encoding: "UTF-16" }));
        assert_eq!(decode(b"\xff\xfe\0\xd8a\0"), Err(DecodeError { line: 1, encoding: "UTF-16" }));
    }
}
