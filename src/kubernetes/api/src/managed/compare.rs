//! Which fields differ between two objects, and which fields an object has.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::set::{self, Set};
use crate::schema::{Field, ListKind, Type, TypeDef, Zero};

static NULL: Value = Value::Null;

/// How server-side apply sees a value.
pub(super) enum Atom<'a> {
    /// Owned as a whole.
    Leaf,
    /// Fields by name; `None` is an object without schema.
    Struct(&'a TypeDef),
    /// Free keys.
    Map(Option<&'a Type>),
    /// Elements by value.
    Set,
    /// Elements by key fields.
    Keyed(&'a [String], &'a Type),
}

/// How a value of a type merges; values without type speak for themselves.
pub(super) fn atom<'a>(ty: Option<&'a Type>, a: Option<&Value>, b: Option<&Value>) -> Atom<'a> {
    match ty {
        None => {
            let maps = [a, b].into_iter().flatten().filter(|value| !value.is_null()).all(Value::is_object);
            if maps && (a.is_some() || b.is_some()) { Atom::Map(None) } else { Atom::Leaf }
        }
        Some(Type::Struct { def, atomic: false }) if def.get().is_anything() => atom(None, a, b),
        Some(Type::Struct { def, atomic: false }) => Atom::Struct(def.get()),
        Some(Type::Map { values, atomic: false }) => Atom::Map(Some(values)),
        Some(Type::List { kind: ListKind::Set, .. }) => Atom::Set,
        Some(Type::List { kind: ListKind::Map(keys), items }) => Atom::Keyed(keys, items),
        Some(_) => Atom::Leaf,
    }
}

/// The path element of a list element: `k:{...}`; `None` when it lacks every
/// key field, and none has a default.
pub(super) fn keyed_element(keys: &[String], items: &Type, item: &Value) -> Option<String> {
    let map = item.as_object()?;
    let mut parts: BTreeMap<&str, &Value> = BTreeMap::new();
    for key in keys {
        let value = map.get(key).filter(|value| !value.is_null());
        let default = || items.as_struct().and_then(|def| def.field(key)).and_then(|field| field.default.as_ref());
        if let Some(value) = value.or_else(default) {
            parts.insert(key, value);
        }
    }
    if parts.is_empty() {
        // A string that Go always writes defaults to "", which is for validation to refuse.
        static EMPTY: Value = Value::String(String::new());
        let [key] = keys else { return None };
        let field = items.as_struct()?.field(key)?;
        if field.zero != Zero::Written || !matches!(field.ty, Type::String) {
            return None;
        }
        parts.insert(key, &EMPTY);
    }
    let mut text = Vec::with_capacity(64);
    text.extend_from_slice(b"k:");
    serde_json::to_writer(&mut text, &parts).expect("maps with texts as keys always encode");
    Some(String::from_utf8(text).expect("JSON is written in UTF-8"))
}

/// The path element of a list element, for either kind of list.
pub(super) fn element(atom: &Atom<'_>, item: &Value) -> Option<String> {
    match atom {
        Atom::Keyed(keys, items) => keyed_element(keys, items, item),
        _ if item.is_array() || item.is_object() || item.is_null() => None,
        _ => Some(format!("v:{item}")),
    }
}

/// Sets of fields that differ.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Changes {
    /// New fields.
    pub added: Set,
    /// Fields with another value.
    pub modified: Set,
    /// Fields that are gone.
    pub removed: Set,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.modified.is_empty() && self.removed.is_empty()
    }
}

/// Elements of `metadata` that the system sets and nobody owns.
pub(super) const UNTRACKED: &[&str] = &[
    "f:clusterName",
    "f:creationTimestamp",
    "f:deletionGracePeriodSeconds",
    "f:deletionTimestamp",
    "f:generation",
    "f:managedFields",
    "f:name",
    "f:namespace",
    "f:resourceVersion",
    "f:selfLink",
    "f:uid",
];

/// Takes out fields that nobody owns.
pub(super) fn strip_untracked(set: &mut Set) {
    set.remove("f:apiVersion");
    set.remove("f:kind");
    let Some(Value::Object(metadata)) = set.get_mut("f:metadata") else { return };
    metadata.retain(|key, _| key != "." && !UNTRACKED.contains(&key.as_str()));
    if metadata.is_empty() {
        set.remove("f:metadata");
    }
}

/// Compares two objects; `None` on the left is an empty one.
pub(super) fn compare(left: Option<&Map<String, Value>>, right: &Map<String, Value>, def: Option<&TypeDef>) -> Changes {
    static NOTHING: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);
    let node = compare_maps(Some(left.unwrap_or(&NOTHING)), Some(right), def, None);
    Changes {
        added: node.added.unwrap_or_default(),
        modified: node.modified.unwrap_or_default(),
        removed: node.removed.unwrap_or_default(),
    }
}

/// Differences at and below one node: `Some(empty)` means the node itself.
#[derive(Default)]
struct Node {
    added: Option<Set>,
    modified: Option<Set>,
    removed: Option<Set>,
}

impl Node {
    /// The key comes in parts, put together only where it is needed.
    fn put(&mut self, key: &[&str], child: Node) {
        for (slot, set) in
            [(&mut self.added, child.added), (&mut self.modified, child.modified), (&mut self.removed, child.removed)]
        {
            if let Some(set) = set {
                slot.get_or_insert_default().insert(key.concat(), Value::Object(set));
            }
        }
    }
}

/// What Kubernetes has where a field of a built-in kind is not given: structs by
/// value are always there, if only as `{}`, and so are nulls, lists and zeros that it never
/// leaves out.
fn stand_in(field: &Field) -> Option<&'static Value> {
    static STRUCT: LazyLock<Value> = LazyLock::new(|| Value::Object(Map::new()));
    static LIST: LazyLock<Value> = LazyLock::new(|| Value::Array(Vec::new()));
    static TEXT: Value = Value::String(String::new());
    static NUMBER: LazyLock<Value> = LazyLock::new(|| Value::from(0));
    static FLAG: Value = Value::Bool(false);
    match &field.ty {
        _ if field.by_value => Some(&STRUCT),
        Type::String if field.zero == Zero::Written => Some(&TEXT),
        Type::Integer | Type::Int32 | Type::Int64 if field.zero == Zero::Written => Some(&NUMBER),
        Type::Boolean if field.zero == Zero::Written => Some(&FLAG),
        _ if field.zero == Zero::Null => Some(&NULL),
        Type::List { kind: ListKind::Map(_), .. } if field.required => Some(&LIST),
        _ => None,
    }
}

/// Whether a path ends in a field that is served as null when it is unset.
pub(super) fn is_nullable(path: &[String], def: &TypeDef) -> bool {
    let Some((first, rest)) = path.split_first() else { return false };
    let Some(field) = first.strip_prefix("f:").and_then(|name| def.field(name)) else { return false };
    let (inner, rest) = match (&field.ty, rest) {
        (_, []) => return field.zero == Zero::Null,
        (Type::List { items, .. }, [_, below @ ..]) => (items.as_struct(), below),
        (ty, below) => (ty.as_struct(), below),
    };
    inner.is_some_and(|inner| is_nullable(rest, inner))
}

fn leaf(left: Option<&Value>, right: Option<&Value>) -> Node {
    let mut node = Node::default();
    match (left, right) {
        (None, Some(_)) => node.added = Some(Set::new()),
        (Some(_), None) => node.removed = Some(Set::new()),
        (Some(left), Some(right)) if left != right => node.modified = Some(Set::new()),
        _ => {}
    }
    node
}

fn compare_values(left: Option<&Value>, right: Option<&Value>, ty: Option<&Type>) -> Node {
    let is_map =
        |side: Option<&Value>| side.is_some_and(Value::is_object) && matches!(atom(ty, side, None), Atom::Map(_));
    let atom = atom(ty, left, right);
    match atom {
        // Without a schema a map may take the place of something else: its fields come and go with it.
        Atom::Leaf if is_map(left) || is_map(right) => {
            let inside = compare_maps(left.and_then(Value::as_object), right.and_then(Value::as_object), None, None);
            Node { modified: Some(Set::new()), ..inside }
        }
        Atom::Leaf => leaf(left, right),
        Atom::Struct(_) | Atom::Map(_) => {
            let (l, r) = (left.and_then(Value::as_object), right.and_then(Value::as_object));
            if left.is_some() == right.is_some() && l.is_none_or(Map::is_empty) && r.is_none_or(Map::is_empty) {
                return leaf(left, right);
            }
            let mut node = match atom {
                Atom::Struct(def) => compare_maps(l, r, Some(def), None),
                Atom::Map(values) => compare_maps(l, r, None, values),
                _ => Node::default(),
            };
            mark_whole(&mut node, left, right);
            node
        }
        Atom::Set | Atom::Keyed(..) => {
            let (l, r) = (left.and_then(Value::as_array), right.and_then(Value::as_array));
            if l.is_none_or(Vec::is_empty) && r.is_none_or(Vec::is_empty) {
                return leaf(left, right);
            }
            if l == r {
                return Node::default();
            }
            let mut node = compare_lists(l.map_or(&[], Vec::as_slice), r.map_or(&[], Vec::as_slice), &atom);
            mark_whole(&mut node, left, right);
            node
        }
    }
}

/// A node that exists on one side only is itself added or removed.
fn mark_whole(node: &mut Node, left: Option<&Value>, right: Option<&Value>) {
    if left.is_none() {
        set::mark(node.added.get_or_insert_default());
    } else if right.is_none() {
        set::mark(node.removed.get_or_insert_default());
    }
}

fn compare_maps(
    left: Option<&Map<String, Value>>,
    right: Option<&Map<String, Value>>,
    def: Option<&TypeDef>,
    values: Option<&Type>,
) -> Node {
    // Custom resources have only what they were given.
    let is_builtin = def.is_some_and(|def| !def.custom);
    let mut node = Node::default();
    let mut visit = |key: &str, l: Option<&Value>, r: Option<&Value>| {
        // A write leaves most as it is, and that shows without the shape.
        if l == r {
            return;
        }
        let field: Option<&Field> = def.and_then(|def| def.field(key));
        let (mut l, mut r) = (l, r);
        if let Some(absent) = field.filter(|_| is_builtin).and_then(stand_in) {
            l = l.or_else(|| left.map(|_| absent));
            r = r.or_else(|| right.map(|_| absent));
        }
        let child = compare_values(l, r, field.map(|field| &field.ty).or(values));
        if child.added.is_some() || child.modified.is_some() || child.removed.is_some() {
            node.put(&["f:", key], child);
        }
    };
    // Both are sorted, so they are walked side by side.
    let mut rights = right.into_iter().flatten().peekable();
    for (key, l) in left.into_iter().flatten() {
        while let Some((added, r)) = rights.next_if(|(other, _)| *other < key) {
            visit(added, None, Some(r));
        }
        visit(key, Some(l), rights.next_if(|(other, _)| *other == key).map(|(_, r)| r));
    }
    for (added, r) in rights {
        visit(added, None, Some(r));
    }
    // A struct is added or removed together with its nulls, which are not stored.
    if let Some((def, only)) = def.zip(left.xor(right)) {
        for field in def.fields.iter().filter(|field| field.zero == Zero::Null && !only.contains_key(&field.name)) {
            visit(&field.name, left.map(|_| &NULL), right.map(|_| &NULL));
        }
    }
    node
}

fn compare_lists(left: &[Value], right: &[Value], atom: &Atom<'_>) -> Node {
    let mut pairs: BTreeMap<String, (Vec<&Value>, Vec<&Value>)> = BTreeMap::new();
    for item in left {
        if let Some(key) = element(atom, item) {
            pairs.entry(key).or_default().0.push(item);
        }
    }
    for item in right {
        if let Some(key) = element(atom, item) {
            pairs.entry(key).or_default().1.push(item);
        }
    }
    let items = match atom {
        Atom::Keyed(_, items) => Some(*items),
        _ => None,
    };
    let mut node = Node::default();
    for (key, (l, r)) in pairs {
        let child = if l.len() <= 1 && r.len() <= 1 {
            compare_values(l.first().copied(), r.first().copied(), items)
        } else if l == r {
            continue;
        } else {
            // Duplicates are owned as a whole; a single element that comes or goes for
            // them does so with all its fields.
            let whole = Some(Set::new());
            match (l.len() > 1, r.len() > 1) {
                (true, true) => Node { modified: whole, ..Node::default() },
                (true, false) => Node { removed: whole, ..compare_values(None, r.first().copied(), items) },
                (false, _) => Node { added: whole, ..compare_values(l.first().copied(), None, items) },
            }
        };
        node.put(&[key.as_str()], child);
    }
    node
}

/// Every field of an object, as an applier owns them.
pub(super) fn field_set(object: &Map<String, Value>, def: Option<&TypeDef>) -> Set {
    map_fields(object, def, None)
}

fn map_fields(map: &Map<String, Value>, def: Option<&TypeDef>, values: Option<&Type>) -> Set {
    let mut out = Set::new();
    for (key, value) in map {
        let field = def.and_then(|def| def.field(key));
        let node = fields(value, field.map(|field| &field.ty).or(values));
        let empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
        let node = if empty || field.is_none() {
            let mut node = node.unwrap_or_default();
            set::mark(&mut node);
            node
        } else {
            match node {
                Some(node) => node,
                None => continue,
            }
        };
        out.insert(format!("f:{key}"), Value::Object(node));
    }
    out
}

/// The fields at and below a value; `Some(empty)` is the value itself, `None`
/// nothing.
fn fields(value: &Value, ty: Option<&Type>) -> Option<Set> {
    let atom = atom(ty, Some(value), None);
    let node = match (&atom, value) {
        (Atom::Struct(def), Value::Object(map)) => map_fields(map, Some(def), None),
        (Atom::Map(values), Value::Object(map)) => map_fields(map, None, *values),
        (Atom::Set | Atom::Keyed(..), Value::Array(list)) => {
            let mut out = Set::new();
            for item in list {
                let Some(key) = element(&atom, item) else { continue };
                let mut node = match &atom {
                    Atom::Keyed(_, items) => fields(item, Some(items)).unwrap_or_default(),
                    _ => Set::new(),
                };
                set::mark(&mut node);
                out.insert(key, Value::Object(node));
            }
            out
        }
        (Atom::Leaf, _) => return Some(Set::new()),
        // Null and values of a wrong type.
        _ => return None,
    };
    (!node.is_empty()).then_some(node)
}
