//! A YAML document that remembers where each value came from.

use serde_json::Value;

/// Where a value was given.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Origin {
    /// In the file; for the value of a key, the line of the key.
    Line(usize),
    /// In this `--set` argument.
    Set(String),
    /// In the file as a whole.
    File,
}

#[derive(Debug, Clone)]
pub(super) struct Node {
    pub origin: Origin,
    pub kind: Kind,
}

#[derive(Debug, Clone)]
pub(super) enum Kind {
    /// A value, and how it was written: `1.10` and `1.1` differ as text.
    Scalar(Value, String),
    List(Vec<Node>),
    /// In the file's order, repeated keys included.
    Map(Vec<(String, Node)>),
    /// Left out, so that the default applies.
    Absent,
}

impl From<Value> for Kind {
    fn from(value: Value) -> Self {
        let node = |value: Value| Node { origin: Origin::File, kind: value.into() };
        match value {
            Value::Array(items) => Self::List(items.into_iter().map(node).collect()),
            Value::Object(map) => Self::Map(map.into_iter().map(|(key, value)| (key, node(value))).collect()),
            Value::String(text) => Self::Scalar(Value::String(text.clone()), text),
            other => Self::Scalar(other.clone(), other.to_string()),
        }
    }
}

/// A key that occurs twice in one map.
#[derive(Debug)]
pub(super) struct Repeat {
    pub option: String,
    pub lines: [usize; 2],
    /// The values differ and cannot be merged, so the later one counts.
    pub conflicts: bool,
}

impl Node {
    pub fn empty(origin: Origin) -> Self {
        Self { origin, kind: Kind::Map(Vec::new()) }
    }

    pub fn is_null(&self) -> bool {
        matches!(self.kind, Kind::Scalar(Value::Null, _))
    }

    pub fn line(&self) -> usize {
        if let Origin::Line(line) = self.origin { line } else { 1 }
    }

    /// Of repeated keys, the last counts.
    pub fn value(&self) -> Value {
        match &self.kind {
            Kind::Scalar(value, _) => value.clone(),
            Kind::List(items) => Value::Array(items.iter().map(Self::value).collect()),
            Kind::Map(entries) => {
                let present = entries.iter().filter(|(_, node)| !matches!(node.kind, Kind::Absent));
                Value::Object(present.map(|(key, node)| (key.clone(), node.value())).collect())
            }
            Kind::Absent => Value::Null,
        }
    }

    /// Calls `action` on this node and all below it, with their depth.
    pub fn visit(&mut self, depth: usize, action: &mut impl FnMut(&mut Self, usize)) {
        action(self, depth);
        let children: Vec<&mut Self> = match &mut self.kind {
            Kind::List(items) => items.iter_mut().collect(),
            Kind::Map(entries) => entries.iter_mut().map(|(_, node)| node).collect(),
            Kind::Scalar(..) | Kind::Absent => Vec::new(),
        };
        for child in children {
            child.visit(depth + 1, action);
        }
    }

    /// Calls `action` on the deepest node along a path such as `a.b[0].c`, and tells it
    /// whether that is the path's end. Keys may contain dots.
    pub fn at<T>(&mut self, path: &str, action: impl FnOnce(&mut Self, bool) -> T) -> T {
        let step = match &mut self.kind {
            _ if path.is_empty() => None,
            Kind::List(items) => {
                let index = path.strip_prefix('[').and_then(|rest| rest.split_once(']'));
                let index = index.and_then(|(index, rest)| Some((index.parse::<usize>().ok()?, rest)));
                match index {
                    Some((index, rest)) => items.get_mut(index).map(|node| (node, rest)),
                    None => None,
                }
            }
            Kind::Map(entries) => entries
                .iter_mut()
                .rev()
                .filter_map(|(key, node)| Some((node, path.strip_prefix(key.as_str())?)))
                .filter(|(_, rest)| rest.is_empty() || rest.starts_with(['.', '[']))
                .min_by_key(|(_, rest)| rest.len()),
            Kind::Scalar(..) | Kind::Absent => None,
        };
        match step {
            Some((node, rest)) => node.at(rest.strip_prefix('.').unwrap_or(rest), action),
            None => action(self, path.is_empty()),
        }
    }

    /// Puts a value at a path, creating maps on the way.
    pub fn set(&mut self, keys: &[&str], value: Self) {
        let [key, rest @ ..] = keys else {
            *self = value;
            return;
        };
        let mut entries = match std::mem::replace(&mut self.kind, Kind::Absent) {
            Kind::Map(entries) => entries,
            _ => {
                self.origin = value.origin.clone();
                Vec::new()
            }
        };
        let index = entries.iter().rposition(|(name, _)| name == key).unwrap_or(entries.len());
        if index == entries.len() {
            entries.push(((*key).to_owned(), Self::empty(value.origin.clone())));
        }
        entries[index].1.set(rest, value);
        self.kind = Kind::Map(entries);
    }

    /// Merges the values of repeated keys, at any depth, and reports each.
    pub fn merge_repeats(&mut self, path: &str, repeats: &mut Vec<Repeat>) {
        let below = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
        match &mut self.kind {
            Kind::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    item.merge_repeats(&format!("{path}[{index}]"), repeats);
                }
            }
            Kind::Map(entries) => {
                for (key, later) in std::mem::take(entries) {
                    match entries.iter().position(|(name, _)| *name == key) {
                        Some(index) => {
                            let earlier = &mut entries[index].1;
                            let lines = [earlier.line(), later.line()];
                            repeats.push(Repeat { option: below(&key), lines, conflicts: earlier.absorb(later) });
                        }
                        None => entries.push((key, later)),
                    }
                }
                for (key, node) in entries {
                    node.merge_repeats(&below(key.as_str()), repeats);
                }
            }
            Kind::Scalar(..) | Kind::Absent => {}
        }
    }

    /// Takes in a later value of the same key. True if this one was lost.
    fn absorb(&mut self, mut later: Self) -> bool {
        match (&mut self.kind, &mut later.kind) {
            (Kind::Map(entries), Kind::Map(more)) => entries.append(more),
            // The parser gives `~` for a key without a value.
            (Kind::Map(_), Kind::Scalar(Value::Null, text)) if *text == "~" => {}
            _ => {
                let lost = !self.is_null() && self.value() != later.value();
                *self = later;
                return lost;
            }
        }
        false
    }
}
