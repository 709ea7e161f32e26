//! Reading YAML into JSON values.

use std::collections::HashMap;

use barque_input::yaml::STANDARD_TAGS;
use granit_parser::{Event, Options, ScalarStyle, Tag};
use serde_json::{Map, Value};

use super::scalar;
use crate::budget::{Budget, entry_cost, item_cost, weight};
use crate::json::depth;
use crate::schema::{Decoded, Limits, MAX_DUPLICATES};
use crate::status::StatusError;

/// Decoded bytes that the anchors and aliases of a whole body may copy.
const MAX_ALIAS_WEIGHT: usize = 16 << 20;
/// Bytes of an anchor's entries in our table and in the parser's.
const ANCHOR_BYTES: usize = 128;
/// Peak bytes that transcoding takes for each byte of a UTF-16 body.
const TRANSCODING_FACTOR: usize = 8;

/// Decodes a request body of one YAML document.
///
/// # Errors
/// 413 when it is too large; 400 when it is no YAML, too deep, expands to too
/// much by aliases, or holds several documents.
pub fn decode_yaml(bytes: &[u8], limits: Limits) -> Result<Decoded, StatusError> {
    decode_yaml_within(bytes, limits, &Budget::default())
}

/// As [`decode_yaml`], charging the given budget.
///
/// # Errors
/// Also those of [`Budget::explain`].
pub fn decode_yaml_within(bytes: &[u8], limits: Limits, budget: &Budget<'_>) -> Result<Decoded, StatusError> {
    let mut documents = decode_yaml_documents_within(bytes, limits, budget)?;
    match documents.len() {
        0 => Ok(Decoded { value: Value::Null, duplicates: Vec::new() }),
        1 => Ok(documents.remove(0)),
        many => Err(StatusError::bad_request(format!(
            "error converting YAML to JSON: the body holds {many} YAML documents, one is allowed per request"
        ))),
    }
}

/// Decodes a stream of YAML documents; empty ones are left out.
///
/// # Errors
/// As [`decode_yaml`], several documents excepted.
pub fn decode_yaml_documents(bytes: &[u8], limits: Limits) -> Result<Vec<Decoded>, StatusError> {
    decode_yaml_documents_within(bytes, limits, &Budget::default())
}

/// As [`decode_yaml_documents`], charging the given budget.
pub fn decode_yaml_documents_within(
    bytes: &[u8],
    limits: Limits,
    budget: &Budget<'_>,
) -> Result<Vec<Decoded>, StatusError> {
    read(bytes, limits, budget, scalar_value)
}

/// As [`decode_yaml_documents`], but every scalar other than null stays text as
/// written (`yes`, `1.10`, `0755`).
pub fn decode_yaml_verbatim(bytes: &[u8], limits: Limits) -> Result<Vec<Decoded>, StatusError> {
    read(bytes, limits, &Budget::default(), |text, style, tag| match (text, style, tag) {
        ("" | "~" | "null" | "Null" | "NULL", ScalarStyle::Plain { .. }, None) => Ok(Value::Null),
        _ => Ok(Value::String(text.to_owned())),
    })
}

/// Gives a scalar its value.
type Resolver = fn(&str, ScalarStyle, Option<&Tag>) -> Result<Value, String>;

fn read(bytes: &[u8], limits: Limits, budget: &Budget<'_>, resolve: Resolver) -> Result<Vec<Decoded>, StatusError> {
    limits.check_size(bytes.len())?;
    let transcoded;
    let text = if matches!(bytes, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]) {
        charge(budget, TRANSCODING_FACTOR * bytes.len()).map_err(|why| budget.explain(refuse(None, &why)))?;
        transcoded = barque_input::text::decode(bytes).map_err(|error| refuse(None, &error.to_string()))?;
        transcoded.as_str()
    } else {
        std::str::from_utf8(bytes)
            .map_err(|error| refuse(None, &format!("invalid UTF-8 at byte {}", error.valid_up_to())))?
    };
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut reader = Reader {
        resolve,
        limits,
        budget,
        copies: Budget::new(MAX_ALIAS_WEIGHT),
        frames: Vec::new(),
        anchors: HashMap::new(),
        duplicates: Vec::new(),
        documents: Vec::new(),
    };
    barque_input::yaml::read(text, Options::default(), |event, line| reader.event(event, line))
        .map_err(|error| budget.explain(refuse(Some(error.line), &error.message)))?;
    Ok(reader.documents)
}

fn charge(budget: &Budget<'_>, bytes: usize) -> Result<(), String> {
    budget.charge(bytes).map_err(|error| error.to_string())
}

fn refuse(line: Option<usize>, why: &str) -> StatusError {
    let line = line.map(|line| format!("line {line}: ")).unwrap_or_default();
    StatusError::bad_request(format!("error converting YAML to JSON: yaml: {line}{why}"))
}

/// A collection that is still open.
enum Frame {
    List { items: Vec<Value>, start: Start },
    Map { map: Map<String, Value>, key: Option<Key>, merges: Vec<Value>, start: Start },
}

/// Where a value begins.
#[derive(Clone, Copy)]
struct Start {
    line: usize,
    /// Number of its anchor, 0 for none.
    anchor: usize,
}

enum Key {
    Name(String),
    Merge,
}

struct Reader<'a> {
    resolve: Resolver,
    limits: Limits,
    budget: &'a Budget<'a>,
    /// The part of the budget that anchors and aliases may use.
    copies: Budget<'static>,
    frames: Vec<Frame>,
    anchors: HashMap<usize, Value>,
    duplicates: Vec<String>,
    documents: Vec<Decoded>,
}

impl Reader<'_> {
    fn event(&mut self, event: Event<'_>, line: usize) -> Result<(), String> {
        match event {
            Event::DocumentStart { .. } => {
                self.anchors.clear();
                Ok(())
            }
            Event::Alias { anchor_id: id, .. } => {
                let value = self.anchors.get(&id).ok_or("an anchor's value contains itself")?;
                if self.frames.len() + depth(value) > self.limits.max_depth {
                    return Err("exceeded max depth".to_owned());
                }
                let value = self.copy(value)?;
                self.value(value, false, Start { line, anchor: 0 })
            }
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let plain = style.is_plain() && tag.is_none();
                let merge = plain && text == "<<";
                let value = (self.resolve)(&text, style, tag.as_deref())?;
                charge(self.budget, weight(&value))?;
                self.value(value, merge, Start { line, anchor })
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                self.open(Frame::List { items: Vec::new(), start: Start { line, anchor } })
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                let start = Start { line, anchor };
                self.open(Frame::Map { map: Map::new(), key: None, merges: Vec::new(), start })
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => match self.frames.pop() {
                Some(Frame::List { items, start }) => self.value(Value::Array(items), false, start),
                Some(Frame::Map { mut map, merges, start, .. }) => {
                    merge_into(&mut map, merges)?;
                    self.value(Value::Object(map), false, start)
                }
                None => Err("unbalanced collection".to_owned()),
            },
            // With these options no other event carries data.
            _ => Ok(()),
        }
    }

    /// Copies a value for an anchor or an alias.
    fn copy(&self, value: &Value) -> Result<Value, String> {
        let bytes = weight(value);
        self.copies.charge(bytes).map_err(|_| "document contains excessive aliasing")?;
        charge(self.budget, bytes)?;
        Ok(value.clone())
    }

    fn open(&mut self, frame: Frame) -> Result<(), String> {
        if self.frames.len() >= self.limits.max_depth {
            return Err("exceeded max depth".to_owned());
        }
        if matches!(self.frames.last(), Some(Frame::Map { key: None, .. })) {
            return Err("a map or list cannot be a key".to_owned());
        }
        self.frames.push(frame);
        Ok(())
    }

    /// Takes a finished value to where it belongs.
    fn value(&mut self, value: Value, merge: bool, start: Start) -> Result<(), String> {
        if start.anchor > 0 {
            charge(self.budget, ANCHOR_BYTES)?;
            let copy = self.copy(&value)?;
            self.anchors.insert(start.anchor, copy);
        }
        let duplicate = match self.frames.last_mut() {
            None => {
                let duplicates = std::mem::take(&mut self.duplicates);
                if !value.is_null() {
                    charge(self.budget, 2 * size_of::<Decoded>())?;
                    self.documents.push(Decoded { value, duplicates });
                }
                return Ok(());
            }
            Some(Frame::List { items, .. }) => {
                charge(self.budget, item_cost(items.len(), &value))?;
                items.push(value);
                None
            }
            Some(Frame::Map { map, key: slot, merges, .. }) => match slot.take() {
                None => {
                    *slot = Some(if merge { Key::Merge } else { Key::Name(key_text(value)?) });
                    None
                }
                Some(Key::Merge) => {
                    charge(self.budget, item_cost(merges.len(), &value))?;
                    merges.push(value);
                    None
                }
                Some(Key::Name(name)) => {
                    // The key has been charged as a scalar.
                    charge(self.budget, entry_cost(map.len(), ""))?;
                    let duplicate = map.contains_key(&name).then(|| name.clone());
                    map.insert(name, value);
                    duplicate
                }
            },
        };
        if let Some(name) = duplicate
            && self.duplicates.len() < MAX_DUPLICATES
        {
            // In the words of Go's reader.
            let text = format!("line {}: key {name:?} already set in map", start.line);
            charge(self.budget, size_of::<String>() + text.capacity())?;
            self.duplicates.push(text);
        }
        Ok(())
    }
}

fn scalar_value(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, String> {
    let bad = |wanted: &str| format!("cannot decode {text:?} as a !!{wanted}");
    let Some(tag) = tag.and_then(|tag| tag.suffix_in_namespace(STANDARD_TAGS)) else {
        return match style {
            // A tag of somebody's own makes it text.
            ScalarStyle::Plain { .. } if tag.is_none() => scalar::resolve(text),
            _ => Ok(Value::String(text.to_owned())),
        };
    };
    match &*tag {
        "bool" => match scalar::resolve(text)? {
            value @ Value::Bool(_) => Ok(value),
            _ => Err(bad("bool")),
        },
        "null" => match scalar::resolve(text)? {
            Value::Null => Ok(Value::Null),
            _ => Err(bad("null")),
        },
        kind @ ("int" | "float") => scalar::number(&text.replace('_', ""))
            .filter(|number| kind == "float" || !number.is_f64())
            .map(Value::Number)
            .ok_or_else(|| bad(kind)),
        "binary" => {
            use base64::Engine;
            let packed: String = text.chars().filter(|c| !c.is_ascii_whitespace()).collect();
            let bytes = base64::engine::general_purpose::STANDARD.decode(packed).map_err(|_| bad("binary"))?;
            String::from_utf8(bytes).map(Value::String).map_err(|_| bad("binary"))
        }
        _ => Ok(Value::String(text.to_owned())),
    }
}

fn key_text(value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Bool(flag) => Ok(flag.to_string()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Null => Err("unsupported map key: null".to_owned()),
        Value::Array(_) | Value::Object(_) => Err("a map or list cannot be a key".to_owned()),
    }
}

/// The `<<` key: fields of other maps where this one has none; the first of
/// several wins.
fn merge_into(map: &mut Map<String, Value>, merges: Vec<Value>) -> Result<(), String> {
    let wrong = || "map merge requires map or sequence of maps as the value".to_owned();
    for merge in merges {
        let list = match merge {
            Value::Array(list) => list,
            one => vec![one],
        };
        for item in list {
            let Value::Object(other) = item else { return Err(wrong()) };
            for (key, value) in other {
                map.entry(key).or_insert(value);
            }
        }
    }
    Ok(())
}
