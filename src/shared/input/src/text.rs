//! Decodes text as editors and shells save it. Windows PowerShell, for one, writes
//! UTF-16 when output is redirected.

use std::io;
use std::path::Path;

use encoding_rs::UTF_8;

/// The bytes are not Unicode text. Legacy code pages are not guessed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: not valid {encoding}; save the file as UTF-8")]
pub struct DecodeError {
    /// The line of the first bad byte, from 1.
    pub line: usize,
    /// The encoding that the first bytes indicate.
    pub encoding: &'static str,
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file and [`decode`]s it.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(decode(&std::fs::read(path)?)?)
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark. All line ends become LF. Byte-order marks
/// are dropped from the start of any line, since concatenating files leaves them there.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let text = normalize(&text);
    let valid = if text.chars().take(2).any(|c| c == '\0') {
        // UTF-32, or UTF-16 without the mark.
        ""
    } else if is_malformed {
        text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default()
    } else {
        return Ok(text);
    };
    Err(DecodeError { line: valid.matches('\n').count() + 1, encoding: encoding.name() })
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
            let marked = format!("\u{feff}{text}");
            let encoded: [Vec<u8>; 3] = [
                text.into(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ];
            for bytes in encoded {
                assert_eq!(decode(&bytes).unwrap(), "a: é\nb: 🚢\n", "{bytes:?}");
            }
        }
    }

    #[test]
    fn bad_bytes_are_located() {
        assert_eq!(decode(b"a\r\nb\rcaf\xe9\n"), Err(DecodeError { line: 3, encoding: "UTF-8" }));
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(DecodeError { line: 2, encoding: "UTF-16LE" }));
        assert_eq!(decode(b"\xff\xfe\0\xd8a\0"), Err(DecodeError { line: 1, encoding: "UTF-16LE" }));
        assert_eq!(decode(b"a\0:\0"), Err(DecodeError { line: 1, encoding: "UTF-8" }));
    }
}
