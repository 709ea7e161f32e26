//! A Compose document that knows the path of each value and which keys were used.
//! All scalars are text, as they are after interpolation.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use serde_json::Value;

use crate::{Error, Variables, Warning};

/// All that a project may grow by, through variables, `extends` and `include`. A release has far less room.
const MAX_EXPANSION_MIB: usize = 32;
/// Leaves the ports 80 and 443 to the ingress controller.
pub const INGRESS_WAIVER: &str = "ingress-ports";
/// What a value or a key takes in memory beyond its text.
pub const BYTES_PER_VALUE: usize = 64;

/// About what a copy of a value takes in memory.
pub fn weight(value: &Value) -> usize {
    let own = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(map) => map.iter().map(|(key, item)| key.len() + weight(item)).sum(),
        _ => 0,
    };
    own + BYTES_PER_VALUE
}

#[derive(Default)]
pub struct Log {
    /// In bytes.
    expansion: Cell<usize>,
    used: RefCell<BTreeSet<String>>,
    /// Keys that are accounted for with everything below them.
    closed: RefCell<BTreeSet<String>>,
    warnings: RefCell<BTreeSet<Warning>>,
    waived: Vec<String>,
    /// Why each of these keys cannot be dropped.
    refusals: RefCell<BTreeMap<String, String>>,
    /// By the path of a refused key, a waiver that loses less than that path does.
    better_waivers: RefCell<BTreeMap<String, &'static str>>,
    /// A port is published that the cluster may refuse after the conversion.
    has_ingress_port: Cell<bool>,
    /// The paths of the keys that the specification does not have, each with the key that may be meant.
    unknown: RefCell<BTreeMap<String, Option<&'static str>>>,
}

impl Log {
    pub fn new(waived: &[String]) -> Self {
        Self { waived: waived.to_vec(), ..Self::default() }
    }

    /// Counts a copy that the key at `location` causes.
    pub fn charge(&self, location: impl Display, bytes: usize) -> Result<(), Error> {
        self.expansion.set(self.expansion.get().saturating_add(bytes));
        if self.expansion.get() > MAX_EXPANSION_MIB << 20 {
            let why =
                format!("variables, `extends` and `include` make the project larger than {MAX_EXPANSION_MIB} MiB");
            return Err(Error::new(location, why));
        }
        Ok(())
    }

    /// A variable's value, for a copy.
    pub fn variable<'a>(&self, variables: &'a Variables, name: &str) -> Result<Option<&'a String>, Error> {
        let value = variables.get(name);
        self.charge(name, value.map_or(0, String::len)).map(|()| value)
    }

    /// One error for all refused keys, so that the user meets them at once. It ends with one flag for all of them.
    pub fn check_refusals(&self) -> Result<(), Error> {
        let quoted = |text: &str| shlex::try_quote(text).map_or_else(|_| text.to_owned(), Cow::into_owned);
        let (refused, better) = (self.refusals.take(), self.better_waivers.take());
        let mut refusals = refused
            .iter()
            .map(|(key, why)| Error::new(key, format!("{why}; to apply without it, pass --waive {}", quoted(key))));
        let Some(mut first) = refusals.next() else { return Ok(()) };
        for other in refusals {
            first.message.push_str(&format!("\n{other}"));
        }
        let waivers: BTreeSet<&str> =
            refused.keys().map(|key| better.get(key).copied().unwrap_or(key.as_str())).collect();
        let all = waivers.into_iter().collect::<Vec<_>>().join(",");
        if refused.len() > 1 {
            first.message.push_str(&format!("\nTo accept all of this, pass --waive {}", quoted(&all)));
        }
        if self.has_ingress_port.get() {
            let all = quoted(&format!("{all},{INGRESS_WAIVER}"));
            first.message.push_str(&format!("\nIf the ingress add-on holds port 80 or 443, pass --waive {all}"));
        }
        Err(first)
    }

    /// Names this waiver for a refused key in the flag that covers all refusals.
    pub fn prefer_waiver(&self, key: &str, waiver: &'static str) {
        self.better_waivers.borrow_mut().insert(key.to_owned(), waiver);
    }

    /// Notes a port that [`INGRESS_WAIVER`] would move.
    pub fn note_ingress_port(&self) {
        self.has_ingress_port.set(true);
    }

    pub fn note_unknown(&self, path: String, nearest: Option<&'static str>) {
        self.unknown.borrow_mut().insert(path, nearest);
    }

    pub fn unknown_paths(&self) -> Vec<String> {
        self.unknown.borrow().keys().cloned().collect()
    }

    /// Refuses the unknown keys, and only warns of those that `is_deployed` accepts.
    pub fn refuse_unknown(&self, is_deployed: impl Fn(&str) -> bool) {
        // A key without a value is a mistake too.
        let set = Value::Bool(true);
        for (path, nearest) in self.unknown.take() {
            let hint = nearest.map(|name| format!(" (did you mean `{name}`?)")).unwrap_or_default();
            let why = format!("the Compose specification has no such key{hint}");
            self.used.borrow_mut().insert(path.clone());
            let node = Node { value: &set, log: self, path };
            if is_deployed(&node.path) {
                node.skip(why);
            } else {
                node.refuse(why);
            }
        }
    }

    pub fn warn(&self, key: &str, message: impl Display) {
        self.warnings.borrow_mut().insert(Warning { key: key.to_owned(), message: message.to_string() });
    }

    pub fn warnings(&self) -> Vec<Warning> {
        self.warnings.take().into_iter().collect()
    }
}

/// A value, or null where a key is absent.
#[derive(Clone)]
pub struct Node<'a> {
    pub value: &'a Value,
    pub log: &'a Log,
    path: String,
}

pub fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

impl<'a> Node<'a> {
    pub fn root(value: &'a Value, log: &'a Log) -> Self {
        Self { value, log, path: String::new() }
    }

    fn child(&self, key: &str) -> Self {
        Self { value: &self.value[key], log: self.log, path: join(&self.path, key) }
    }

    /// The value of a key, which counts as used from now on.
    pub fn get(&self, key: &str) -> Self {
        if !self.value.is_object() {
            self.skip("expected a mapping");
        }
        let child = self.child(key);
        self.log.used.borrow_mut().insert(child.path.clone());
        child
    }

    /// A key of an entry that has a short syntax too: absent in the short one.
    pub fn option(&self, key: &str) -> Self {
        if self.value.is_string() { self.child(key) } else { self.get(key) }
    }

    /// The key of the long syntax that the short syntax stands for.
    pub fn short_for(&self, key: &str) -> Self {
        if self.value.is_string() { self.clone() } else { self.get(key) }
    }

    /// This key if it is set, and otherwise its older spelling.
    pub fn or(self, other: Self) -> Self {
        if !self.is_set() {
            return other;
        }
        if self.value != other.value {
            other.skip(format!("{} takes precedence", self.path));
        }
        self
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    pub fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    pub fn entries(&self) -> Result<Vec<(&'a str, Self)>, Error> {
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Object(map) => Ok(map.keys().map(|key| (key.as_str(), self.get(key))).collect()),
            _ => Err(self.error("expected a mapping")),
        }
    }

    /// The items of a list. A single value counts as a list of one.
    pub fn items(&self) -> Vec<Self> {
        let item =
            |(index, value): (usize, &'a Value)| Self { value, log: self.log, path: format!("{}[{index}]", self.path) };
        match self.value {
            Value::Null => Vec::new(),
            Value::Array(items) => items.iter().enumerate().map(item).collect(),
            _ => vec![self.clone()],
        }
    }

    pub fn text(&self) -> Result<Option<&'a str>, Error> {
        match self.value {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text.as_str())),
            _ => Err(self.error("expected a single value, not a list or mapping")),
        }
    }

    pub fn required(&self) -> Result<&'a str, Error> {
        self.text()?.ok_or_else(|| self.error("a value is required"))
    }

    pub fn texts(&self) -> Result<Vec<&'a str>, Error> {
        self.items().iter().map(Self::required).collect()
    }

    pub fn parse<T>(&self, expected: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Result<Option<T>, Error> {
        let Some(text) = self.text()? else { return Ok(None) };
        parse(text).map(Some).ok_or_else(|| self.error(format!("expected {expected}, found {text:?}")))
    }

    pub fn number<T: FromStr>(&self) -> Result<Option<T>, Error> {
        self.parse("a non-negative integer", |text| text.parse().ok())
    }

    pub fn flag(&self) -> Result<Option<bool>, Error> {
        self.parse("true or false", |text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Some(true),
            "false" | "no" | "n" | "off" => Some(false),
            _ => None,
        })
    }

    /// A duration, rounded up to seconds.
    pub fn seconds(&self) -> Result<Option<u64>, Error> {
        self.parse("a duration such as 30s or 1m30s", |text| {
            Some(u64::try_from(barque_cel::parse_go_duration(text)?).ok()?.div_ceil(1_000_000_000))
        })
    }

    /// A size as a Kubernetes quantity.
    pub fn size(&self) -> Result<Option<String>, Error> {
        self.parse("a size such as 512m or 2g", quantity)
    }

    pub fn error(&self, message: impl Display) -> Error {
        Error::new(&self.path, message)
    }

    pub fn warn(&self, message: impl Display) {
        self.log.warn(&self.path, message);
    }

    /// Reports the key, if it is set, as not carried over.
    pub fn skip(&self, why: impl Display) {
        if self.is_set() {
            self.warn(format!("not carried over: {why}"));
            self.ignore();
        }
    }

    /// Like [`Self::skip`] for a key whose loss widens access or strands data: unless it is waived, the
    /// conversion goes on and fails at its end.
    pub fn refuse(&self, why: impl Display) {
        if self.is_waived() {
            self.skip(why);
        } else if self.is_set() {
            self.log.refusals.borrow_mut().entry(self.path.clone()).or_insert_with(|| why.to_string());
            self.ignore();
        }
    }

    /// Whether a waiver names this key, set or not, by its whole path or its last keys. That of a list covers its items.
    pub fn is_waived(&self) -> bool {
        let list = self.path.strip_suffix(']').and_then(|path| path.rsplit_once('[')).map(|(list, _)| list);
        list.into_iter().chain([self.path.as_str()]).any(|path| {
            let mut starts = self.log.waived.iter().filter_map(|waiver| path.strip_suffix(waiver.as_str()));
            starts.any(|start| start.is_empty() || start.ends_with('.'))
        })
    }

    /// Accounts for a key that needs no counterpart.
    pub fn ignore(&self) {
        self.log.closed.borrow_mut().insert(self.path.clone());
    }

    /// Reports every key below this one that the conversion has not used.
    pub fn report_unused(&self) {
        if self.log.closed.borrow().contains(&self.path) {
            return;
        }
        if self.value.is_array() {
            self.items().iter().for_each(Self::report_unused);
        }
        for (key, _) in self.value.as_object().into_iter().flatten() {
            let child = self.child(key);
            let is_used = self.log.used.borrow().contains(&child.path);
            if is_used {
                child.report_unused();
            } else if !(self.path.is_empty() && key.starts_with("x-")) {
                child.warn("not carried over");
            }
        }
    }
}

/// Compose's units are binary: `512m` is `512Mi`.
pub fn quantity(text: &str) -> Option<String> {
    let lower = text.to_ascii_lowercase();
    let number = lower.trim_end_matches(|c: char| !c.is_ascii_digit());
    let shift = match lower[number.len()..].trim().trim_end_matches('b').trim_end_matches('i') {
        "" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        "t" => 40,
        _ => return None,
    };
    let number: f64 = number.parse().ok().filter(|number| *number >= 0.0)?;
    let bytes = (number * (1_u64 << shift) as f64) as u64;
    let units = [(30, "Gi"), (20, "Mi"), (10, "Ki")];
    let (shift, unit) =
        units.into_iter().find(|(shift, _)| bytes > 0 && bytes.trailing_zeros() >= *shift).unwrap_or((0, ""));
    Some(format!("{}{unit}", bytes >> shift))
}
