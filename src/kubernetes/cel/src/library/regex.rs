//! Regular expressions of Go (RE2) on the crate `regex`, which takes some that
//! Go refuses, refuses some that Go takes, and reads a few in another way. So
//! an expression is read here, and written anew in a form that means one thing.

use std::fmt::Write as _;

use ::regex::{Regex, RegexBuilder};

use crate::limits::MAX_REGEX_BYTES;

/// Most repetitions that may be counted, those within each other multiplied.
const MAX_COUNT: u32 = 1_000;
/// Most properties that are tried one by one to name the one that is wrong.
const MAX_SUSPECTS: usize = 64;
/// Longest name between `[:` and `:]` that is looked for.
const MAX_CLASS_NAME: usize = 64;
/// The names of `[:alpha:]` and its like.
const CLASSES: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
const BAD_RANGE: &str = "invalid character class range";

/// Compiles an expression in Go's syntax.
///
/// # Errors
/// The text as Go words it: `error parsing regexp: ...`.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    let mut reader = Reader { rest: pattern, out: String::with_capacity(pattern.len() * 2), properties: Vec::new() };
    reader.expression()?;
    RegexBuilder::new(&reader.out).size_limit(MAX_REGEX_BYTES).build().map_err(|error| {
        if matches!(error, ::regex::Error::CompiledTooBig(_)) {
            return refusal("expression too large", pattern);
        }
        // Which properties of Unicode there are only the crate knows.
        let mut properties = reader.properties.iter().take(MAX_SUSPECTS);
        match properties.find(|property| Regex::new(&property.replace('^', "")).is_err()) {
            Some(unknown) => refusal(BAD_RANGE, unknown),
            None => refusal("invalid or unsupported Perl syntax", pattern),
        }
    })
}

fn refusal(why: &str, part: &str) -> String {
    format!("error parsing regexp: {why}: `{part}`")
}

/// What stands before `:]`, and what follows.
fn class_name(text: &str) -> Option<(&str, &str)> {
    let end = text.as_bytes().windows(2).take(MAX_CLASS_NAME).position(|pair| pair == b":]")?;
    Some((&text[..end], &text[end + 2..]))
}

/// What a repetition would be about.
#[derive(Clone, Copy)]
enum Last<'p> {
    Nothing,
    /// Something within which so many repetitions are counted.
    Atom(u32),
    /// Another repetition, which begins this text.
    Repetition(&'p str),
}

struct Reader<'p> {
    rest: &'p str,
    out: String,
    /// `\p{..}` as they were written.
    properties: Vec<&'p str>,
}

impl<'p> Reader<'p> {
    fn take(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn accept(&mut self, text: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(text) else { return false };
        self.rest = rest;
        true
    }

    /// What has been read since this was the rest.
    fn since(&self, start: &'p str) -> &'p str {
        &start[..start.len() - self.rest.len()]
    }

    fn literal(&mut self, c: char) {
        if c.is_ascii_alphanumeric() {
            self.out.push(c);
        } else {
            let _ = write!(self.out, "\\x{{{:X}}}", u32::from(c));
        }
    }

    fn expression(&mut self) -> Result<(), String> {
        let whole = self.rest;
        let mut last = Last::Nothing;
        // The highest count within the group that is open, and within those around it.
        let (mut highest, mut around) = (1_u32, Vec::new());
        while !self.rest.is_empty() {
            let start = self.rest;
            if let Some((least, most)) = self.repetition() {
                let text = self.since(start);
                let count = match last {
                    Last::Atom(within) => within.saturating_mul(most.max(1)),
                    Last::Nothing => return Err(refusal("missing argument to repetition operator", text)),
                    Last::Repetition(first) => {
                        return Err(refusal("invalid nested repetition operator", self.since(first)));
                    }
                };
                if least > most || count > MAX_COUNT {
                    return Err(refusal("invalid repeat count", text));
                }
                self.out.push_str(text);
                highest = highest.max(count);
                last = Last::Repetition(start);
                continue;
            }
            last = Last::Atom(1);
            if self.named_class()? || self.assertion() || self.quoted() {
                continue;
            }
            match self.take() {
                Some('(') => {
                    if self.group(start)? {
                        around.push(std::mem::replace(&mut highest, 1));
                    }
                    last = Last::Nothing;
                }
                Some(')') => {
                    let outer = around.pop().ok_or_else(|| refusal("unexpected )", whole))?;
                    self.out.push(')');
                    last = Last::Atom(highest);
                    highest = highest.max(outer);
                }
                Some('|') => {
                    self.out.push('|');
                    last = Last::Nothing;
                }
                Some('[') => self.class(start)?,
                Some('\\') => {
                    let c = self.escaped(start)?;
                    self.literal(c);
                }
                Some(c @ ('.' | '^' | '$')) => self.out.push(c),
                Some(c) => self.literal(c),
                None => {}
            }
        }
        if around.is_empty() { Ok(()) } else { Err(refusal("missing closing )", whole)) }
    }

    /// Reads a repetition: the fewest and the most that it counts. A brace that
    /// counts nothing is none.
    fn repetition(&mut self) -> Option<(u32, u32)> {
        let counts = if self.accept("*") || self.accept("+") || self.accept("?") {
            (0, 0)
        } else {
            let inner = self.rest.strip_prefix('{')?;
            let rest = inner.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',');
            let inner = &inner[..inner.len() - rest.len()];
            let number = |text: &str| {
                let is_plain = text == "0" || !(text.is_empty() || text.starts_with('0') || text.contains(','));
                is_plain.then(|| text.parse().unwrap_or(u32::MAX))
            };
            let (least, most) = inner.split_once(',').unwrap_or((inner, ""));
            let counts = (number(least)?, number(if most.is_empty() { least } else { most })?);
            self.rest = rest.strip_prefix('}')?;
            counts
        };
        self.accept("?");
        Some(counts)
    }

    /// Reads what follows a parenthesis; whether it opens a group, and does not
    /// only set flags. Nobody asks what groups have matched.
    fn group(&mut self, start: &'p str) -> Result<bool, String> {
        if self.accept("?P<") || self.accept("?<") {
            let (name, rest) = self.rest.split_once('>').unwrap_or(("", ""));
            self.rest = rest;
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
                return Err(refusal("invalid named capture", self.since(start)));
            }
        } else if self.accept("?") {
            self.rest = self.rest.trim_start_matches(['i', 'm', 's', 'U', '-']);
            let Some(end @ (':' | ')')) = self.take() else {
                return Err(refusal("invalid or unsupported Perl syntax", self.since(start)));
            };
            let flags = self.since(start);
            self.out.push_str(flags);
            return Ok(end == ':');
        }
        self.out.push_str("(?:");
        Ok(true)
    }

    /// Reads `\b` and its like, which know ASCII only.
    fn assertion(&mut self) -> bool {
        for (given, written) in [(r"\A", r"\A"), (r"\z", r"\z"), (r"\b", r"(?-u:\b)"), (r"\B", r"(?-u:\B)")] {
            if self.accept(given) {
                self.out.push_str(written);
                return true;
            }
        }
        false
    }

    /// Reads `\Q...\E`.
    fn quoted(&mut self) -> bool {
        if !self.accept(r"\Q") {
            return false;
        }
        let (text, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
        self.rest = rest;
        self.out.push_str(&::regex::escape(text));
        true
    }

    /// Reads `\d`, `\w`, `\s`, which know ASCII only, or `\p{..}`.
    fn named_class(&mut self) -> Result<bool, String> {
        let start = self.rest;
        for (yes, no, members) in [(r"\d", r"\D", "0-9"), (r"\w", r"\W", "0-9A-Za-z_"), (r"\s", r"\S", r"\t\n\f\r ")] {
            let is_negated = self.accept(no);
            if is_negated || self.accept(yes) {
                let _ = write!(self.out, "[{}{members}]", if is_negated { "^" } else { "" });
                return Ok(true);
            }
        }
        let is_negated = self.accept(r"\P");
        if !is_negated && !self.accept(r"\p") {
            return Ok(false);
        }
        let name = if self.accept("{") {
            let (name, rest) = self.rest.split_once('}').ok_or_else(|| refusal(BAD_RANGE, start))?;
            self.rest = rest;
            name
        } else {
            let before = self.rest;
            self.take();
            self.since(before)
        };
        let letter = if is_negated == name.starts_with('^') { 'p' } else { 'P' };
        let _ = write!(self.out, "\\{letter}{{{}}}", name.trim_start_matches('^'));
        let written = self.since(start);
        self.properties.push(written);
        Ok(true)
    }

    /// Reads the character that a backslash, which begins `start`, stands for.
    fn escaped(&mut self, start: &'p str) -> Result<char, String> {
        let is_octal = |c: char| c.is_digit(8);
        let found = match self.take() {
            None => return Err(refusal("trailing backslash at end of expression", "")),
            // One digit alone would refer to a group.
            Some(first) if first == '0' || (is_octal(first) && self.rest.starts_with(is_octal)) => {
                let more = self.rest.chars().take(2).take_while(|c| is_octal(*c)).count();
                self.rest = &self.rest[more..];
                u32::from_str_radix(&self.since(start)[1..], 8).ok().and_then(char::from_u32)
            }
            Some('x') => {
                let braced = self.rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
                let (digits, rest) = braced.or(self.rest.split_at_checked(2)).unwrap_or(("", self.rest));
                self.rest = rest;
                u32::from_str_radix(digits, 16).ok().and_then(char::from_u32)
            }
            Some('a') => Some('\u{7}'),
            Some('f') => Some('\u{c}'),
            Some('n') => Some('\n'),
            Some('r') => Some('\r'),
            Some('t') => Some('\t'),
            Some('v') => Some('\u{b}'),
            Some(other) => (other.is_ascii() && !other.is_ascii_alphanumeric()).then_some(other),
        };
        found.ok_or_else(|| refusal("invalid escape sequence", self.since(start)))
    }

    /// Reads what follows a bracket. A dash makes a range only between two
    /// characters, and a bracket that comes first is a member.
    fn class(&mut self, start: &'p str) -> Result<(), String> {
        let opening = if self.accept("^") { "[^" } else { "[" };
        self.out.push_str(opening);
        let mut is_first = true;
        while std::mem::take(&mut is_first) || !self.accept("]") {
            let member = self.rest;
            if let Some((name, rest)) = member.strip_prefix("[:").and_then(class_name) {
                self.rest = rest;
                let text = self.since(member);
                if !CLASSES.split(' ').any(|known| known == name.strip_prefix('^').unwrap_or(name)) {
                    return Err(refusal(BAD_RANGE, text));
                }
                self.out.push_str(text);
            } else if !self.named_class()? {
                let low = self.member(start)?;
                self.literal(low);
                if !self.rest.starts_with("-]") && self.accept("-") {
                    let high = self.member(start)?;
                    if high < low {
                        return Err(refusal(BAD_RANGE, self.since(member)));
                    }
                    self.out.push('-');
                    self.literal(high);
                }
            }
        }
        self.out.push(']');
        Ok(())
    }

    /// Reads a character of the class that begins `class`.
    fn member(&mut self, class: &'p str) -> Result<char, String> {
        let start = self.rest;
        match self.take() {
            Some('\\') => self.escaped(start),
            Some(c) => Ok(c),
            None => Err(refusal("missing closing ]", class)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_syntax_is_understood() {
        for (pattern, text, expected) in [
            (r"^\d+$", "123", true),
            (r"^\d+$", "\u{661}", false),
            (r"^[\w-]+$", "a-b_1", true),
            (r"^[a[]+$", "[a", true),
            (r"^[]a]+$", "]a", true),
            (r"^[[:alpha:]]+$", "abc", true),
            (r"^[a&&b]+$", "&a", true),
            (r"^\Qa.b\E+$", "a.bb", true),
            (r"^a{,2}$", "a{,2}", true),
            (r"^a{2}$", "aa", true),
            (r"^{$", "{", true),
            (r"^\pL+\p{Greek}$", "abγ", true),
            (r"\bfoo\b", "a foo b", true),
            (r"^[\w-.]+$", "a-.", true),
            (r"^[+--]$", ",", true),
            (r"^[^]x]$", "y", true),
            (r"^\<\ \_\x41\x{42}\103$", "< _ABC", true),
            (r"^\p{^Greek}[\PL]$", "a1", true),
            (r"^(?i)(?P<n>a|b)+?(?-i:c)$", "ABc", true),
            (r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$", "a.b-c", true),
        ] {
            assert_eq!(compile(pattern).map(|regex| regex.is_match(text)), Ok(expected), "{pattern} on {text}");
        }
        for (pattern, expected) in [
            ("(", "missing closing ): `(`"),
            ("a)", "unexpected ): `a)`"),
            ("b[a", "missing closing ]: `[a`"),
            ("*", "missing argument to repetition operator: `*`"),
            ("a**", "invalid nested repetition operator: `**`"),
            ("a{2,1}", "invalid repeat count: `{2,1}`"),
            ("(a{100}){100}", "invalid repeat count: `{100}`"),
            ("[z-a]", "invalid character class range: `z-a`"),
            (r"\p{Nope}", r"invalid character class range: `\p{Nope}`"),
            (r"(a)\1", r"invalid escape sequence: `\1`"),
            (r"\", "trailing backslash at end of expression: ``"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            ("(?<=a)", "invalid named capture: `(?<=a)`"),
        ] {
            assert_eq!(compile(pattern).err(), Some(format!("error parsing regexp: {expected}")), "{pattern}");
        }
    }
}
