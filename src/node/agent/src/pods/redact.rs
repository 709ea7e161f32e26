//! Removes the values of Secrets from errors, before they become an Event, a status or a line of the log.
//!
//! Docker and shells quote, escape and cut what they echo, so this looks for fragments, and ignores escaping.

use std::collections::HashMap;
use std::ops::Range;

/// What replaces a value.
pub(crate) const MARK: &str = "[redacted]";
/// Any so many consecutive characters of a value are removed.
const FRAGMENT_CHARS: usize = 8;
/// A shorter value occurs in any text.
const MIN_CHARS: usize = 4;

/// `text` without `values`. Fragments that also occur in `public` stay.
pub(crate) fn redact<'a>(text: &str, values: impl IntoIterator<Item = &'a str>, public: &str) -> String {
    let (chars, spans) = unescape(text);
    let mut is_hidden = vec![false; text.len()];
    for value in values {
        let (value, _) = unescape(value.trim());
        let width = value.len().min(FRAGMENT_CHARS);
        if width < MIN_CHARS {
            continue;
        }
        let mut places: HashMap<&[char], Vec<usize>> = HashMap::new();
        for (at, fragment) in chars.windows(width).enumerate() {
            places.entry(fragment).or_default().push(at);
        }
        for fragment in value.windows(width) {
            let found = places.remove(fragment).filter(|_| !public.contains(&fragment.iter().collect::<String>()));
            for at in found.into_iter().flatten() {
                is_hidden[spans[at].start..spans[at + width - 1].end].fill(true);
            }
        }
    }
    let mut redacted = String::new();
    for (at, character) in text.char_indices() {
        if !is_hidden[at] {
            redacted.push(character);
        } else if at == 0 || !is_hidden[at - 1] {
            redacted.push_str(MARK);
        }
    }
    redacted
}

/// The characters, and the bytes of each. Several backslashes count as one, so repeated quoting changes nothing.
fn unescape(text: &str) -> (Vec<char>, Vec<Range<usize>>) {
    let (mut chars, mut spans, mut rest) = (Vec::new(), Vec::new(), text);
    loop {
        let bare = rest.trim_start_matches('\\');
        let Some(first) = bare.chars().next() else { return (chars, spans) };
        let escaped = if bare.len() < rest.len() { escape_sequence(bare) } else { None };
        let (character, after) = escaped.unwrap_or_else(|| (first, &bare[first.len_utf8()..]));
        chars.push(character);
        spans.push(text.len() - rest.len()..text.len() - after.len());
        rest = after;
    }
}

/// Reads what follows a backslash in Go, JSON or Rust.
fn escape_sequence(text: &str) -> Option<(char, &str)> {
    let (letter, rest) = text.split_at_checked(1)?;
    let (digits, rest) = match letter {
        "x" => rest.split_at_checked(2)?,
        "u" if rest.starts_with('{') => rest.strip_prefix('{')?.split_once('}')?,
        "u" => rest.split_at_checked(4)?,
        "U" => rest.split_at_checked(8)?,
        // These stand for the characters 7 to 13.
        _ => return Some((char::from(7 + "abtnvfr".find(letter)? as u8), rest)),
    };
    Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(value: &str, text: &str, expected: &str) {
        assert_eq!(redact(text, [value], "name: postgres"), expected.replace('*', MARK));
    }

    #[test]
    fn a_value_is_removed_however_it_is_quoted_or_cut() {
        let value = "é\"b\\n\n<\u{1}k'9Zq";
        let quoted = format!("{value:?}");
        check(value, &format!("stat {value}: no such file"), "stat *: no such file");
        check(value, &quoted, r#""*""#);
        check(value, &format!("{quoted:?}"), r#""\"*\"""#);
        check(value, r#"exec: "\U000000e9\"b\\n\n\u003c\x01k'9Zq""#, r#"exec: "*""#);
        check("0123456789abcdef", "6789abcdef, /012345678...", "*, /*...");
        check("hunter2\n", "sh: hunter2: not found", "sh: *: not found");
    }

    #[test]
    fn other_text_stays() {
        let text = r#"container "postgres" exited with 1: \é \u{ \x"#;
        for value in ["", "1", "postgres", "hunter2"] {
            check(value, text, text);
        }
    }
}
