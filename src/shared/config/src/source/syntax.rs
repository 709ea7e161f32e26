//! Builds trees from YAML text. Scalars follow YAML 1.2, so `zone: no` is text.

use std::collections::HashMap;

use barque_input::yaml::{self, STANDARD_TAGS, SyntaxError};
use granit_parser::{Event, Options, ScalarStyle, Tag};
use serde_json::Value;

use super::tree::{Kind, Node, Origin};

/// Bytes that the anchors and aliases of one file may copy.
const MAX_COPIED_BYTES: usize = 64 << 20;
/// Deepest nesting that a copy may reach. The parser bounds all other nesting.
const MAX_DEPTH: usize = 128;

/// The documents of a text, without the empty ones.
pub(super) fn documents(text: &str) -> Result<Vec<Node>, SyntaxError> {
    let mut options = Options::default();
    options.block_scalar_eof_without_line_feed = true;
    let mut builder = Builder::default();
    yaml::read(text, options, |event, line| builder.take(event, Origin::Line(line)).map_err(str::to_owned))?;
    builder.documents.retain(|node| !node.is_null());
    Ok(builder.documents)
}

/// Lines with characters that look like YAML syntax and are not, as copying from a web page
/// leaves them. They may be meant as text, so they are not replaced.
pub(super) fn paste_damage(text: &str) -> impl Iterator<Item = (usize, &'static str)> {
    (1..).zip(text.lines()).filter_map(|(number, line)| {
        let code = line.split('#').next()?.trim_start_matches([' ', '-']);
        let value = code.split_once(':').map_or("", |(_, value)| value);
        let begins =
            |marks: &[char]| [code, value].iter().any(|part| part.trim_start_matches([' ', '[']).starts_with(marks));
        if begins(&['\u{a0}', '\u{202f}', '\u{3000}', '\u{200b}']) || code.trim_end_matches(' ').ends_with('\u{a0}') {
            Some((number, "a no-break or other special space is read as text; use a plain space"))
        } else if begins(&['“', '”', '„', '‘']) {
            Some((number, "curly quotes are read as part of the text; use straight ones"))
        } else {
            line.starts_with("```").then_some((number, "a Markdown code fence is not YAML; remove it"))
        }
    })
}

/// An open list or map. A map's keys and values alternate.
struct Frame {
    origin: Origin,
    anchor: usize,
    items: Vec<Node>,
}

#[derive(Default)]
struct Builder {
    frames: Vec<Frame>,
    anchors: HashMap<usize, Node>,
    copied: usize,
    documents: Vec<Node>,
}

impl Builder {
    fn take(&mut self, event: Event<'_>, origin: Origin) -> Result<(), &'static str> {
        let ends_map = matches!(event, Event::MappingEnd { .. });
        let (node, anchor) = match event {
            Event::Scalar { value, style, anchor_id: anchor, tag, .. } => {
                let text = value.into_owned();
                (Node { origin, kind: Kind::Scalar(scalar(&text, style, tag.as_deref())?, text) }, anchor)
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let copy = self.anchors.get(&anchor).ok_or("an anchor's value contains itself")?.clone();
                (self.charge(copy)?, 0)
            }
            Event::SequenceStart { anchor_id: anchor, .. } | Event::MappingStart { anchor_id: anchor, .. } => {
                self.frames.push(Frame { origin, anchor, items: Vec::new() });
                return Ok(());
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Frame { origin, anchor, items } = self.frames.pop().ok_or("unbalanced collection")?;
                (Node { origin, kind: if ends_map { map(items)? } else { Kind::List(items) } }, anchor)
            }
            _ => return Ok(()),
        };
        if anchor > 0 {
            let copy = self.charge(node.clone())?;
            self.anchors.insert(anchor, copy);
        }
        match self.frames.last_mut() {
            Some(frame) => frame.items.push(node),
            None => self.documents.push(node),
        }
        Ok(())
    }

    fn charge(&mut self, mut copy: Node) -> Result<Node, &'static str> {
        let (mut bytes, mut deepest) = (0, 0);
        copy.visit(self.frames.len(), &mut |node, depth| {
            let text: usize = match &node.kind {
                Kind::Scalar(_, text) => 2 * text.len(),
                Kind::Map(entries) => entries.iter().map(|(key, _)| key.len()).sum(),
                Kind::List(_) | Kind::Absent => 0,
            };
            bytes += size_of::<Node>() + text;
            deepest = depth.max(deepest);
        });
        self.copied += bytes;
        if self.copied > MAX_COPIED_BYTES || deepest > MAX_DEPTH {
            Err("alias expansion exceeds the size limit")
        } else {
            Ok(copy)
        }
    }
}

/// Pairs keys with values, and resolves `<<`.
fn map(items: Vec<Node>) -> Result<Kind, &'static str> {
    let (mut entries, mut bases) = (Vec::new(), Vec::new());
    let mut items = items.into_iter();
    while let (Some(key), Some(value)) = (items.next(), items.next()) {
        let Kind::Scalar(_, name) = key.kind else { return Err("a map or list cannot be a key") };
        match value.kind {
            Kind::List(several) if name == "<<" => bases.extend(several.into_iter().map(|node| node.kind)),
            one if name == "<<" => bases.push(one),
            kind => entries.push((name, Node { origin: key.origin, kind })),
        }
    }
    for base in bases {
        let Kind::Map(mut inherited) = base else { return Err("<< takes a map or a list of maps") };
        inherited.retain(|(key, _)| entries.iter().all(|(own, _)| own != key));
        entries.extend(inherited);
    }
    Ok(Kind::Map(entries))
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, &'static str> {
    let typed = match tag {
        None => style.is_plain(),
        Some(tag) => {
            let name = tag.suffix_in_namespace(STANDARD_TAGS).ok_or("unknown tag; quote a value that begins with !")?;
            ["bool", "int", "float", "null"].contains(&&*name)
        }
    };
    Ok(if typed { plain(text) } else { text.into() })
}

/// What an unquoted scalar means.
pub(super) fn plain(text: &str) -> Value {
    let is_word =
        text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.~".contains(c)) && !matches!(text, "---" | "...");
    match is_word.then(|| serde_yaml::from_str::<Value>(text)) {
        _ if text.is_empty() => Value::Null,
        Some(Ok(value @ (Value::Null | Value::Bool(_) | Value::Number(_)))) => value,
        _ => text.into(),
    }
}
