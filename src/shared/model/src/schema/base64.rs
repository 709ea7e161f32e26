//! Base64 as Go's decoder judges it, with the offset it names in its error.

const ALPHABET: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Encodes bytes, with padding.
pub(super) fn encode(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.chunks(3) {
        let bits = (0..3).fold(0_usize, |bits, at| (bits << 8) | usize::from(chunk.get(at).copied().unwrap_or(0)));
        for at in 0..4 {
            let digit = ALPHABET.as_bytes()[(bits >> (18 - 6 * at)) & 0x3f];
            text.push(if at <= chunk.len() { char::from(digit) } else { '=' });
        }
    }
    text
}

/// The offset of the first wrong byte, or `None` when the text is valid
/// standard base64 (line breaks allowed).
pub(super) fn fault(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut at = 0;
    loop {
        let mut quantum = 0;
        while quantum < 4 {
            let Some(byte) = bytes.get(at) else {
                return if quantum == 0 { None } else { Some(at - quantum) };
            };
            at += 1;
            match byte {
                b'\r' | b'\n' => {}
                b'=' => return padding_fault(bytes, at, quantum),
                b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/' => quantum += 1,
                _ => return Some(at - 1),
            }
        }
    }
}

/// Judges what follows the first `=`, which stands just before `at` and after
/// `quantum` characters of its group.
fn padding_fault(bytes: &[u8], mut at: usize, quantum: usize) -> Option<usize> {
    let skip = |mut at: usize| {
        while matches!(bytes.get(at), Some(b'\r' | b'\n')) {
            at += 1;
        }
        at
    };
    match quantum {
        0 | 1 => return Some(at - 1),
        2 => {
            at = skip(at);
            match bytes.get(at) {
                None => return Some(bytes.len()),
                Some(b'=') => at += 1,
                Some(_) => return Some(at - 1),
            }
        }
        _ => {}
    }
    at = skip(at);
    (at < bytes.len()).then_some(at)
}

/// Brings valid text into the form in which Go writes it: without line breaks,
/// and with zeros for the bits of the last character that belong to no byte.
/// Go's decoder passes over these bits; others refuse the text for them.
pub(super) fn tidy(text: &mut String) {
    if text.contains(['\r', '\n']) {
        text.retain(|c| c != '\r' && c != '\n');
    }
    let data = text.trim_end_matches('=');
    let spare = match text.len() - data.len() {
        0 => return,
        1 => 0b11,
        _ => 0b1111,
    };
    let Some(value) = data.chars().next_back().and_then(|last| ALPHABET.find(last)) else { return };
    let tidy = value & !spare;
    if tidy != value {
        let end = data.len();
        text.replace_range(end - 1..end, &ALPHABET[tidy..=tidy]);
    }
}

#[cfg(test)]
mod tests {
    use super::{fault, tidy};

    #[test]
    fn offsets_are_those_of_go() {
        for good in ["", "aGVsbG8=", "aGk=", "YQ==", "aGVs\nbG8=", "YQ==\n"] {
            assert_eq!(fault(good), None, "{good:?}");
        }
        for (bad, at) in
            [("abc", 0), ("aGVsbG8", 4), ("aGV$bG8=", 3), ("=", 0), ("YQ=", 3), ("YQ==x", 4), ("YQ=a", 2), ("a b", 1)]
        {
            assert_eq!(fault(bad), Some(at), "{bad:?}");
        }
    }

    #[test]
    fn texts_become_what_go_writes() {
        for (given, kept) in [
            ("", ""),
            ("YWJj", "YWJj"),
            ("YQ==", "YQ=="),
            ("YR==", "YQ=="),
            ("YW\nJ=\n", "YWI="),
            ("aGl=", "aGk="),
            ("//==", "/w=="),
        ] {
            let mut text = given.to_owned();
            assert_eq!(fault(&text), None, "{given:?}");
            tidy(&mut text);
            assert_eq!(text, kept, "{given:?}");
        }
    }
}
