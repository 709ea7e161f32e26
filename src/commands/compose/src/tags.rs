//! `!reset` and `!override`, which keep a key from being merged. The decoder drops
//! tags, so their places are found in the parser's events.

use barque_input::yaml::{self, STANDARD_TAGS};
use granit_parser::{Event, Options};
use serde_json::Value;

use crate::Error;

#[derive(Clone, Copy)]
enum Effect {
    Reset,
    Override,
    /// The decoder takes a tagged null for text.
    OverrideWithNull,
}

/// The tagged keys of one document, each as its path.
#[derive(Default)]
pub struct Tags(Vec<(Vec<String>, Effect)>);

/// A collection that is still open.
struct Frame {
    /// `None` where a path would not name one place: in a list, or under an anchor.
    path: Option<Vec<String>>,
    key: Option<String>,
    expects_key: bool,
}

impl Frame {
    /// Takes the next key or value, and returns a value's path.
    fn advance(&mut self, text: Option<&str>) -> Option<Vec<String>> {
        self.expects_key = !self.expects_key;
        if !self.expects_key {
            self.key = text.filter(|key| *key != "<<").map(str::to_owned);
            return None;
        }
        let mut path = self.path.clone()?;
        path.push(self.key.take()?);
        Some(path)
    }
}

impl Tags {
    /// The tags of each document that is a mapping, in a text that has been decoded.
    pub fn find(name: &str, text: &str) -> Result<Vec<Self>, Error> {
        let mut documents: Vec<Self> = Vec::new();
        let mut frames: Vec<Frame> = Vec::new();
        let read = yaml::read(text.trim_start_matches('\u{feff}'), Options::default(), |event, _| {
            if matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. }) {
                frames.pop();
            }
            if !event.is_node() {
                return Ok(());
            }
            let scalar = event.scalar().map(|(text, _)| text);
            let path = frames.last_mut().map_or(Some(Vec::new()), |parent| parent.advance(scalar));
            let path = path.filter(|_| event.anchor_id().is_none());
            if let Some(tag) = event.tag().filter(|tag| tag.suffix_in_namespace(STANDARD_TAGS).is_none()) {
                let is_null = event.scalar().is_some_and(|(_, style)| style.is_plain())
                    && matches!(scalar, Some("" | "~" | "null" | "Null" | "NULL"));
                let effect = match tag.suffix_in_namespace("!").as_deref() {
                    Some("reset") => Effect::Reset,
                    Some("override") if is_null => Effect::OverrideWithNull,
                    Some("override") => Effect::Override,
                    _ => return Err("unknown tag; Compose has only !reset and !override".to_owned()),
                };
                let (Some(path), Some(tags)) = (path.clone().filter(|path| !path.is_empty()), documents.last_mut())
                else {
                    return Err("!reset and !override must follow a key that is not in a list or an anchor".to_owned());
                };
                tags.0.push((path, effect));
            }
            let is_mapping = matches!(event, Event::MappingStart { .. });
            if is_mapping && frames.is_empty() {
                documents.push(Self::default());
            }
            if is_mapping || matches!(event, Event::SequenceStart { .. }) {
                frames.push(Frame { path: path.filter(|_| is_mapping), key: None, expects_key: true });
            }
            Ok(())
        });
        read.map_err(|error| Error::new(name, error))?;
        Ok(documents)
    }

    /// Applies the tags to their own document.
    pub fn apply(&self, document: &mut Value) {
        for (path, effect) in &self.0 {
            match effect {
                Effect::Reset => remove(document, path),
                Effect::OverrideWithNull => {
                    if let Some(value) = value_at(document, path) {
                        *value = Value::Null;
                    }
                }
                Effect::Override => {}
            }
        }
    }

    /// Removes the tagged keys from `base`, over which the document's value at `prefix` is about to be merged.
    pub fn clear(&self, base: &mut Value, prefix: &[&str]) {
        for (path, _) in &self.0 {
            if let Some((start, rest)) = path.split_at_checked(prefix.len())
                && start == prefix
            {
                remove(base, rest);
            }
        }
    }
}

fn value_at<'v>(value: &'v mut Value, path: &[String]) -> Option<&'v mut Value> {
    path.iter().try_fold(value, |value, key| value.get_mut(key.as_str()))
}

fn remove(value: &mut Value, path: &[String]) {
    if let Some((key, parents)) = path.split_last()
        && let Some(Value::Object(map)) = value_at(value, parents)
    {
        map.remove(key.as_str());
    }
}
