//! Formats of texts and numbers that schemas may name. Unknown names mean
//! nothing and are kept for clients only.
//!
//! Source: `k8s.io/kube-openapi/pkg/validation/strfmt`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::names;
use crate::networks::Network;

/// A format that is enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A number of 32 bits.
    Int32,
    /// A number of 64 bits.
    Int64,
    /// A 32-bit floating-point number.
    Float,
    /// A 64-bit floating-point number.
    Double,
    /// One of the textual formats, by its canonical name.
    Text(&'static str),
}

/// Names of textual formats, as messages show them.
const TEXTS: &[&str] = &[
    "bsonobjectid",
    "byte",
    "cidr",
    "creditcard",
    "date",
    "date-time",
    "datetime",
    "duration",
    "email",
    "hexcolor",
    "hostname",
    "ipv4",
    "ipv6",
    "isbn",
    "isbn10",
    "isbn13",
    "k8s-long-name",
    "k8s-short-name",
    "mac",
    "password",
    "rgbcolor",
    "ssn",
    "uri",
    "uuid",
    "uuid3",
    "uuid4",
    "uuid5",
];

impl Format {
    /// The format of a name, if it is one that is enforced for values of a type.
    /// Hyphens in a name do not count.
    #[must_use]
    pub fn parse(name: &str, json_type: &str) -> Option<Self> {
        Some(match (json_type, name) {
            (_, "") => return None,
            ("integer", "int32") => Self::Int32,
            ("integer", "int64") => Self::Int64,
            ("number", "float") => Self::Float,
            ("number", "double") => Self::Double,
            ("string" | "", _) => {
                let is_alike = |known: &&str| known.replace('-', "") == name.replace('-', "");
                let exact = TEXTS.iter().copied().find(|known| *known == name);
                Self::Text(exact.or_else(|| TEXTS.iter().copied().find(is_alike))?)
            }
            _ => return None,
        })
    }

    /// The name that messages show.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Int32 => "int32",
            Self::Int64 => "int64",
            Self::Float => "float",
            Self::Double => "double",
            Self::Text(name) => name,
        }
    }

    /// Whether a text has the format; numeric formats say nothing about texts.
    #[must_use]
    pub fn accepts(self, text: &str) -> bool {
        let Self::Text(name) = self else { return true };
        match name {
            "bsonobjectid" => text.len() == 24 && is_hex(text),
            "byte" | "date" | "datetime" | "duration" | "uri" | "uuid" => barque_cel::has_format(name, text),
            "cidr" => text.split_once('/').is_some_and(|(address, bits)| {
                let address = if address.contains(':') { address.to_owned() } else { names::without_zeros(address) };
                format!("{address}/{bits}").parse::<Network>().is_ok()
            }),
            "creditcard" => is_card_number(text),
            "date-time" => barque_cel::has_format("datetime", text),
            "email" => is_email(text),
            "hexcolor" => {
                let digits = text.strip_prefix('#').unwrap_or(text);
                matches!(digits.len(), 3 | 6) && is_hex(digits)
            }
            "hostname" => is_hostname(text),
            "ipv4" => {
                names::without_zeros(text).parse::<Ipv4Addr>().is_ok()
                    || (text.contains('.') && text.parse::<Ipv6Addr>().is_ok())
            }
            "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
            "isbn" => is_isbn10(text) || is_isbn13(text),
            "isbn10" => is_isbn10(text),
            "isbn13" => is_isbn13(text),
            "k8s-long-name" => names::dns_subdomain(text).is_empty(),
            "k8s-short-name" => names::dns_label(text).is_empty(),
            "mac" => is_mac(text),
            "rgbcolor" => is_rgb(text),
            "ssn" => is_ssn(text),
            "uuid3" => is_uuid(text, '3', "0123456789abcdefABCDEF"),
            "uuid4" => is_uuid(text, '4', "89abAB"),
            "uuid5" => is_uuid(text, '5', "89abAB"),
            _ => true,
        }
    }
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_hexdigit())
}

fn digits(text: &str) -> Vec<u32> {
    text.chars().filter(|c| *c != '-' && *c != ' ').map(|c| c.to_digit(10).unwrap_or(99)).collect()
}

fn is_card_number(text: &str) -> bool {
    let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(10)).collect();
    // How the numbers of the large issuers begin, and how long they are.
    let is_issued = matches!(
        (digits.as_slice(), digits.len()),
        ([4, ..], 13 | 16)
            | ([5, 1..=5, ..] | [6, 0, 1, 1, ..] | [3 | 6, 5, ..], 16)
            | ([3, 4 | 7, ..] | [2, 1, 3, 1, ..] | [1, 8, 0, 0, ..], 15)
            | ([3, 0, 0..=5, ..] | [3, 6 | 8, ..], 14)
    );
    if !is_issued {
        return false;
    }
    let sum: u32 = digits
        .iter()
        .rev()
        .enumerate()
        .map(|(at, digit)| match (at % 2, digit * 2) {
            (0, _) => *digit,
            (_, double) if double > 9 => double - 9,
            (_, double) => double,
        })
        .sum();
    sum.is_multiple_of(10)
}

fn is_isbn10(text: &str) -> bool {
    let chars: Vec<char> = text.chars().filter(|c| *c != '-' && *c != ' ').collect();
    if chars.len() != 10 {
        return false;
    }
    let mut sum = 0;
    for (at, c) in chars.iter().enumerate() {
        let digit = match (c, at) {
            ('X', 9) => 10,
            (c, _) => match c.to_digit(10) {
                Some(digit) => digit,
                None => return false,
            },
        };
        sum += (at as u32 + 1) * digit;
    }
    sum % 11 == 0
}

fn is_isbn13(text: &str) -> bool {
    let digits = digits(text);
    digits.len() == 13
        && !digits.contains(&99)
        && digits.iter().enumerate().map(|(at, digit)| if at % 2 == 0 { *digit } else { digit * 3 }).sum::<u32>() % 10
            == 0
}

/// An address, perhaps with a name before it or a comment behind it.
fn is_email(text: &str) -> bool {
    let text = text.trim();
    let address = match (text.rsplit_once('<'), text.split_once('(')) {
        (Some((_, inner)), _) if text.ends_with('>') => &inner[..inner.len() - 1],
        (_, Some((address, _))) if text.ends_with(')') => address.trim_end(),
        _ => text,
    };
    let is_letter = |c: char| !c.is_ascii() || c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c);
    let is_words = |part: &str| part.split('.').all(|word| !word.is_empty() && word.chars().all(is_letter));
    let Some((local, domain)) = address.rsplit_once('@') else { return false };
    let is_quoted = local.len() > 2 && local.starts_with('"') && local.ends_with('"');
    let literal = domain.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    (is_quoted || is_words(local)) && literal.map_or_else(|| is_words(domain), |inner| inner.parse::<IpAddr>().is_ok())
}

/// As upstream has it: the last of several labels is a word, and a label that is
/// alone may have a hyphen only in the second place.
fn is_hostname(text: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || "$+<=>^`|~".contains(c) || !(c.is_ascii() || c.is_whitespace());
    let is_label = |label: &str| {
        label.len() <= 63
            && label.starts_with(is_plain)
            && label.ends_with(is_plain)
            && label.chars().all(|c| c == '-' || is_plain(c))
    };
    match text.rsplit_once('.') {
        Some((rest, last)) => {
            let is_word = last.len() <= 63 && last.chars().count() > 1 && last.chars().all(char::is_alphabetic);
            text.len() <= 255 && is_word && rest.split('.').all(is_label)
        }
        None => {
            let fits = |(at, c): (usize, char)| is_plain(c) || (at == 1 && c == '-');
            (1..=63).contains(&text.len()) && text.chars().enumerate().all(fits)
        }
    }
}

fn is_mac(text: &str) -> bool {
    let by = |separator: char, width: usize, counts: &[usize]| {
        let parts: Vec<&str> = text.split(separator).collect();
        counts.contains(&parts.len()) && parts.iter().all(|part| part.len() == width && is_hex(part))
    };
    by(':', 2, &[6, 8, 20]) || by('-', 2, &[6, 8, 20]) || by('.', 4, &[3, 4, 10])
}

fn is_rgb(text: &str) -> bool {
    let Some(inner) = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')')) else { return false };
    let parts: Vec<&str> = inner.split(',').map(str::trim).collect();
    parts.len() == 3 && parts.iter().all(|part| part.parse::<u8>().is_ok_and(|number| number.to_string() == *part))
}

fn is_ssn(text: &str) -> bool {
    let parts: Vec<&str> = text.split(['-', ' ']).collect();
    matches!(&parts[..], [a, b, c] if a.len() == 3 && b.len() == 2 && c.len() == 4)
        && parts.iter().all(|part| part.bytes().all(|b| b.is_ascii_digit()))
}

/// Whether a text is a UUID of a version, and of one of some variants.
fn is_uuid(text: &str, version: char, variants: &str) -> bool {
    let digit = |at: usize| text.chars().filter(|c| *c != '-').nth(at);
    barque_cel::has_format("uuid", text)
        && digit(12) == Some(version)
        && digit(16).is_some_and(|variant| variants.contains(variant))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_accept_and_refuse() {
        for (name, good, bad) in [
            ("date-time", "2026-11-26T10:00:00Z", "2026-11-26"),
            ("date", "2026-11-26", "2026-13-26"),
            ("duration", "1h30m", "1x"),
            ("email", "a@b.c", "a.b.c"),
            ("ipv4", "10.0.0.1", "10.0.0"),
            ("ipv6", "::1", "10.0.0.1"),
            ("cidr", "10.0.0.0/8", "10.0.0.0"),
            ("cidr", "010.0.0.0/8", "10.0.0.0/33"),
            ("cidr", "0:0::/0", "::/"),
            ("mac", "00:11:22:33:44:55", "00:11"),
            ("uri", "https://x/y", "x y"),
            ("hostname", "a-b.cd", "-a"),
            ("hostname", "é.com", "1.2.3.4"),
            ("date-time", "9999-12-31t23:59:59.5z", "2026-11-26 10:00:00Z"),
            ("duration", "PT1H", "1month"),
            ("email", "\"a b\"@c (d)", "a@b,c@d"),
            ("ip-v4", "010.0.0.1", "::1"),
            ("uri", "https://x/y z", "https://x:y"),
            ("byte", "aGl=", ""),
            ("byte", "aGk=", "a!"),
            ("uuid", "0e9b2f36-0b1e-4d6c-8d1e-0a4f6b6a3b11", "0e9b2f36"),
            ("uuid4", "0e9b2f36-0b1e-4d6c-8d1e-0a4f6b6a3b11", "0e9b2f36-0b1e-3d6c-8d1e-0a4f6b6a3b11"),
            ("hexcolor", "fff", "#ffff"),
            ("isbn13", "978-3-16-148410-0", "978-3-16-148410-1"),
            ("creditcard", "4111111111111111", "4111111111111112"),
            ("k8s-short-name", "abc", "a.b"),
        ] {
            let format = Format::parse(name, "string").expect("known");
            assert!(format.accepts(good), "{name}: {good}");
            assert!(!format.accepts(bad), "{name}: {bad}");
        }
        assert!(Format::parse("whatever", "string").is_none() && Format::parse("int32", "string").is_none());
    }
}
