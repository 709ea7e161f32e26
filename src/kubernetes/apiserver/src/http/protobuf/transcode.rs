//! From stored JSON to messages without building a tree: one pass finds where the values
//! lie, and strings and embedded JSON are copied from there. Other scalars are decoded one
//! at a time and left to [`super::encode`], whose output this equals byte for byte.

use barque_api::json;
use serde_json::Map;

use super::encode::{Mismatch, write_field, write_value};
use super::table::{Field, Form, Message, table};
use super::wire::Backwards;

/// The index of the outermost value, which is nobody's child, so it also ends the links.
const ROOT: usize = 0;

/// A value, or the key before one.
#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a [u8],
    has_escapes: bool,
    /// Links run backwards, as messages are written.
    previous_sibling: usize,
    last_child: usize,
}

impl<'a> Token<'a> {
    /// The content of a string that has no escapes.
    fn plain(self) -> Option<&'a [u8]> {
        self.text.strip_prefix(b"\"")?.strip_suffix(b"\"").filter(|_| !self.has_escapes)
    }
}

/// The tokens of a JSON object.
pub(super) struct Index<'a>(Vec<Token<'a>>);

impl<'a> Index<'a> {
    /// Does not validate: the store holds only JSON that it encoded itself.
    pub(super) fn of(json: &'a [u8]) -> Option<Self> {
        let mut tokens: Vec<Token<'a>> = Vec::with_capacity(128);
        // Unclosed maps and lists, with where they begin.
        let mut open: Vec<(usize, usize)> = Vec::with_capacity(16);
        let mut at = 0;
        loop {
            let first = *json.get(at)?;
            let (end, has_escapes) = match first {
                b',' | b':' | b' ' | b'\n' | b'\r' | b'\t' => {
                    at += 1;
                    continue;
                }
                b'}' | b']' => {
                    let (index, start) = open.pop()?;
                    at += 1;
                    tokens[index].text = &json[start..at];
                    if open.is_empty() {
                        return (first == b'}').then_some(Self(tokens));
                    }
                    continue;
                }
                b'{' | b'[' => (at + 1, false),
                b'"' => string_end(json, at + 1)?,
                _ => (at + json[at..].iter().position(|byte| matches!(byte, b',' | b'}' | b']'))?, false),
            };
            let index = tokens.len();
            let previous_sibling =
                open.last().map_or(ROOT, |(parent, _)| std::mem::replace(&mut tokens[*parent].last_child, index));
            tokens.push(Token { text: &json[at..end], has_escapes, previous_sibling, last_child: ROOT });
            if matches!(first, b'{' | b'[') {
                open.push((index, at));
            }
            at = end;
        }
    }

    /// Writes the object's fields. After an error, the caller encodes from a tree instead.
    pub(super) fn write(&self, message: &Message, out: &mut Backwards) -> Result<(), Mismatch> {
        self.message(message, self.0[ROOT], out)
    }

    /// Last first.
    fn children(&self, parent: Token<'a>) -> impl Iterator<Item = Token<'a>> {
        let token = move |index: usize| (index != ROOT).then(|| self.0[index]);
        std::iter::successors(token(parent.last_child), move |child| token(child.previous_sibling))
    }

    /// Keys and values, last first.
    fn members(&self, map: Token<'a>) -> impl Iterator<Item = (Token<'a>, Token<'a>)> {
        let mut children = self.children(map);
        std::iter::from_fn(move || {
            let value = children.next()?;
            Some((children.next()?, value))
        })
    }

    fn message(&self, message: &Message, map: Token<'a>, out: &mut Backwards) -> Result<(), Mismatch> {
        // Most fields are absent, and the lengths of the keys rule out most of those.
        let bit = |length: usize| 1_u64 << (length % 64);
        let lengths = self.members(map).fold(0_u64, |lengths, (key, _)| lengths | bit(key.text.len()));
        let empty = Map::new();
        for field in message.fields.iter().rev() {
            let found = if lengths & bit(field.name.len() + 2) == 0 {
                None
            } else {
                self.members(map).find(|(key, _)| key.plain() == Some(field.name.as_bytes()))
            };
            match (&field.form, found.map(|(_, value)| value).filter(|value| value.text != b"null")) {
                (Form::Inlined(id), _) => {
                    out.message(field.number, |out| self.message(table().message(*id), map, out))?;
                }
                (_, None) if field.by_pointer => {}
                (_, None) => write_field(field, &empty, out)?,
                (Form::List(items), Some(list)) if list.text.starts_with(b"[") => {
                    self.children(list).try_for_each(|item| self.value(field, items, field.number, item, out))?;
                }
                (Form::Map(values), Some(entries)) if entries.text.starts_with(b"{") => {
                    self.entries(field, values, entries, out)?;
                }
                (form, Some(value)) => self.value(field, form, field.number, value, out)?,
            }
        }
        Ok(())
    }

    fn entries(&self, field: &Field, values: &Form, map: Token<'a>, out: &mut Backwards) -> Result<(), Mismatch> {
        let mut following: Option<&[u8]> = None;
        for (key, value) in self.members(map) {
            let sorted = key.plain().filter(|key| following.is_none_or(|following| *key < following));
            let key = sorted.ok_or(Mismatch { field: field.name })?;
            following = sorted;
            out.message(field.number, |out| self.value(field, values, 2, value, out).map(|()| out.field(1, key)))?;
        }
        Ok(())
    }

    fn value(
        &self,
        field: &Field,
        form: &Form,
        number: u64,
        value: Token<'a>,
        out: &mut Backwards,
    ) -> Result<(), Mismatch> {
        match (form, value.plain()) {
            (Form::String, Some(text)) => {
                out.field(number, text);
                Ok(())
            }
            (Form::Raw, _) => out.message(number, |out| {
                out.field(1, value.text);
                Ok(())
            }),
            (Form::Message(id), _) if value.text.starts_with(b"{") => {
                out.message(number, |out| self.message(table().message(*id), value, out))
            }
            _ => {
                let decoded = json::read(value.text).map_err(|_| Mismatch { field: field.name })?;
                write_value(field, form, number, Some(&decoded), out)
            }
        }
    }
}

/// Where the string ends whose content begins at `at`, and whether it has escapes.
fn string_end(json: &[u8], mut at: usize) -> Option<(usize, bool)> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest bit of the result is in the first byte of the word that equals `byte`.
    let find = |word: u64, byte: u8| {
        let difference = word ^ (ONES * u64::from(byte));
        difference.wrapping_sub(ONES) & !difference & (ONES << 7)
    };
    let mut has_escapes = false;
    loop {
        while let Some(bytes) = json.get(at..)?.first_chunk::<8>() {
            let word = u64::from_le_bytes(*bytes);
            let found = find(word, b'"') | find(word, b'\\');
            at += found.trailing_zeros() as usize / 8;
            if found != 0 {
                break;
            }
        }
        match *json.get(at)? {
            b'"' => return Some((at + 1, has_escapes)),
            b'\\' => (at, has_escapes) = (at + 2, true),
            _ => at += 1,
        }
    }
}
