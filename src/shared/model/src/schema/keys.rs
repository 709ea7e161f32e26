//! The keys that Kubernetes' JSON has even when they are unset: `"lastProbeTime":null`,
//! `"resources":{}`, `"replicas":0`. Clients index them without checking.
//!
//! They are added where JSON leaves the server, and not stored: template hashes and
//! the detection of no-op updates depend on the stored bytes, on masters of any version.

use std::ops::Range;
use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::check::whole_zero;
use super::{Field, StructRef, Type, TypeDef, Zero, builtin};
use crate::json_span;

/// In the order of [`Schema::types`](super::Schema::types).
static TABLE: LazyLock<Vec<ServedKeys>> = LazyLock::new(|| {
    let types = builtin().types();
    let mut has_keys = vec![false; types.len()];
    // Types refer to later ones, and to themselves.
    loop {
        let table: Vec<ServedKeys> = types.iter().map(|def| ServedKeys::new(def, &has_keys)).collect();
        let found: Vec<bool> = table.iter().map(|keys| !keys.0.is_empty()).collect();
        if found == has_keys {
            return table;
        }
        has_keys = found;
    }
});

/// The fields of a built-in type that are always served, or that lead to such fields.
#[derive(Debug)]
pub struct ServedKeys(Vec<Key>);

#[derive(Debug)]
struct Key {
    name: &'static str,
    /// What is served if the field is unset.
    unset: Option<Value>,
    /// The same as `,"name":value`.
    member: String,
    /// Index in [`TABLE`] of the struct that it holds: directly, in a list or in a map.
    inner: Option<usize>,
    is_map: bool,
}

fn unset_value(field: &Field) -> Option<Value> {
    match (field.zero, field.ty.as_struct()) {
        (_, Some(def)) if field.by_value => {
            let members = def.fields.iter().filter_map(|inner| Some((inner.name.clone(), unset_value(inner)?)));
            Some(Value::Object(members.collect()))
        }
        (Zero::Null, _) => Some(Value::Null),
        (Zero::Written, _) => Some(whole_zero(&field.ty)),
        (Zero::Kept | Zero::Omitted, _) => None,
    }
}

fn struct_index(ty: &Type) -> Option<usize> {
    match ty {
        Type::Struct { def: StructRef::Builtin(index), .. } => Some(*index as usize),
        Type::List { items: inner, .. } | Type::Map { values: inner, .. } => struct_index(inner),
        _ => None,
    }
}

impl ServedKeys {
    fn new(def: &'static TypeDef, has_keys: &[bool]) -> Self {
        // Valid metadata lacks nothing, so kinds such as ConfigMap need no work at all.
        let fields = def.fields.iter().filter(|field| def.kinds.is_empty() || field.name != "metadata");
        let keys = fields.map(|field| {
            let (name, unset) = (field.name.as_str(), unset_value(field));
            let member = unset.as_ref().map(|value| format!(",\"{name}\":{value}")).unwrap_or_default();
            let inner = struct_index(&field.ty).filter(|index| has_keys[*index]);
            Key { name, unset, member, inner, is_map: matches!(field.ty, Type::Map { .. }) }
        });
        Self(keys.filter(|key| key.unset.is_some() || key.inner.is_some()).collect())
    }

    /// Those of a built-in kind; `None` if its objects can lack none.
    #[must_use]
    pub fn of(group: &str, version: &str, kind: &str) -> Option<&'static Self> {
        let keys = &TABLE[builtin().index(group, version, kind)?];
        (!keys.0.is_empty()).then_some(keys)
    }

    /// Adds the missing keys to a decoded object.
    pub fn fill(&self, object: &mut Map<String, Value>) {
        for key in &self.0 {
            if let Some(value) = object.get_mut(key.name) {
                if let Some(inner) = key.inner {
                    TABLE[inner].fill_value(value, key.is_map);
                }
            } else if let Some(unset) = &key.unset {
                object.insert(key.name.to_owned(), unset.clone());
            }
        }
    }

    fn fill_value(&self, value: &mut Value, is_map: bool) {
        match value {
            Value::Object(map) if is_map => {
                for item in map.values_mut() {
                    self.fill_value(item, false);
                }
            }
            Value::Object(object) => self.fill(object),
            Value::Array(list) => {
                for item in list {
                    self.fill_value(item, false);
                }
            }
            _ => {}
        }
    }

    /// Finds the missing keys in JSON without whitespace; none if it is malformed. `metadata_end`
    /// is the offset after the object's metadata, which is often half of it and is not read.
    #[must_use]
    pub fn missing(&'static self, text: &[u8], metadata_end: usize) -> MissingKeys {
        let mut scan = Scan { text, metadata_end, found: Vec::new() };
        match scan.value(0, self, false) {
            Some(_) => MissingKeys(scan.found.into()),
            None => MissingKeys::default(),
        }
    }
}

/// Each method takes the offset of a value, and returns the offset after it.
struct Scan<'a> {
    text: &'a [u8],
    metadata_end: usize,
    found: Vec<(usize, &'static Key)>,
}

impl Scan<'_> {
    fn skip(&self, start: usize) -> Option<usize> {
        Some(start + json_span::length(self.text.get(start..)?)?)
    }

    fn after_comma(&self, at: usize) -> usize {
        at + usize::from(self.text.get(at) == Some(&b','))
    }

    fn value(&mut self, start: usize, keys: &'static ServedKeys, is_map: bool) -> Option<usize> {
        match *self.text.get(start)? {
            b'{' => self.object(start, keys, is_map),
            b'[' => {
                let mut at = start + 1;
                while *self.text.get(at)? == b'{' {
                    let end = self.object(at, keys, false)?;
                    at = self.after_comma(end);
                }
                (self.text[at] == b']').then_some(at + 1)
            }
            _ => self.skip(start),
        }
    }

    fn object(&mut self, start: usize, keys: &'static ServedKeys, is_map: bool) -> Option<usize> {
        let (text, mut at, mut seen) = (self.text, start + 1, 0_u64);
        while *text.get(at)? == b'"' {
            let colon = self.skip(at)?;
            let (name, value) = (&text[at + 1..colon - 1], colon + 1);
            let end = if is_map {
                self.value(value, keys, false)?
            } else if let Some(index) = keys.0.iter().position(|key| key.name.as_bytes() == name) {
                seen |= 1 << index;
                match keys.0[index].inner {
                    Some(inner) => self.value(value, &TABLE[inner], keys.0[index].is_map)?,
                    None => self.skip(value)?,
                }
            } else if start == 0 && name == b"metadata" && self.metadata_end > value {
                self.metadata_end
            } else {
                self.skip(value)?
            };
            at = self.after_comma(end);
        }
        for (index, key) in keys.0.iter().enumerate() {
            if !is_map && key.unset.is_some() && (seen & (1 << index)) == 0 {
                self.found.push((at, key));
            }
        }
        (text[at] == b'}').then_some(at + 1)
    }
}

/// The keys that one JSON text lacks, each with the offset of the brace before which it belongs.
#[derive(Debug, Default)]
pub struct MissingKeys(Box<[(usize, &'static Key)]>);

impl MissingKeys {
    /// At most how many bytes they add; 0 if nothing is missing.
    #[must_use]
    pub fn added_bytes(&self) -> usize {
        self.0.iter().map(|(_, key)| key.member.len()).sum()
    }

    /// Appends a part of the text in which they were found, with the keys that this part lacks.
    pub fn append(&self, text: &[u8], part: Range<usize>, out: &mut Vec<u8>) {
        let mut from = part.start;
        for (at, key) in self.0.iter().filter(|(at, _)| part.contains(at)) {
            out.extend_from_slice(&text[from..*at]);
            let is_first = out.last() == Some(&b'{');
            out.extend_from_slice(&key.member.as_bytes()[usize::from(is_first)..]);
            from = *at;
        }
        out.extend_from_slice(&text[from..part.end]);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::object::Object;
    use crate::schema::{complete, normalize_whole};

    /// Also checks that splicing the text and filling the decoded object agree.
    fn served(keys: &'static ServedKeys, stored: &Value) -> Value {
        let (text, mut spliced) = (stored.to_string().into_bytes(), Vec::new());
        keys.missing(&text, 0).append(&text, 0..text.len(), &mut spliced);
        let mut filled = stored.clone();
        keys.fill(filled.as_object_mut().expect("an object"));
        assert_eq!(serde_json::from_slice::<Value>(&spliced).expect("JSON"), filled);
        assert_eq!(spliced.len(), filled.to_string().len(), "no key is there twice");
        filled
    }

    /// Every struct down to a depth, and no scalar.
    fn skeleton(ty: &Type, depth: usize) -> Option<Value> {
        match ty {
            Type::Struct { def, .. } => {
                let depth = depth.checked_sub(1)?;
                let fields = def.get().fields.iter().filter(|field| field.name != "openAPIV3Schema");
                let members = fields.filter_map(|field| Some((field.name.clone(), skeleton(&field.ty, depth)?)));
                Some(Value::Object(members.collect()))
            }
            Type::List { items, .. } => skeleton(items, depth).map(|item| json!([item, {}])),
            Type::Map { values, .. } => skeleton(values, depth).map(|item| json!({"a\"}": item})),
            _ => None,
        }
    }

    #[test]
    fn keys_are_added_whatever_user_text_says() {
        let text = r#"\"},{"lastProbeTime":null}]\"#;
        let mut pod = json!({
            "spec": {"containers": [{"name": text}], "nodeSelector": {"status": "{"}},
            "status": {"conditions": [{"type": "A", "status": "True", "message": text, "lastTransitionTime": null}]},
        });
        let found = served(ServedKeys::of("", "v1", "Pod").expect("keys"), &pod);
        pod["spec"]["containers"][0]["resources"] = json!({});
        pod["status"]["conditions"][0]["lastProbeTime"] = Value::Null;
        assert_eq!(found, pod);
        for kind in ["ConfigMap", "Secret"] {
            assert!(ServedKeys::of("", "v1", kind).is_none(), "{kind}");
        }
    }

    #[test]
    fn writing_back_the_added_keys_changes_no_kind() {
        assert!(TABLE.iter().all(|keys| keys.0.len() <= 64), "a scan has one bit for each");
        for (def, keys) in builtin().types().iter().zip(TABLE.iter()).filter(|(def, _)| !def.kinds.is_empty()) {
            let written = |value: Value| {
                let mut object = Object::from_value(value).expect("an object");
                assert!(normalize_whole(&mut object, def).is_empty(), "{}", def.name);
                complete(&mut object, def);
                object
            };
            for depth in [1, 3, 12] {
                let stored = skeleton(&builtin().reference(&def.name).expect("a type"), depth).expect("a struct");
                let shown = served(keys, &stored);
                assert_eq!(written(shown), written(stored), "{}", def.name);
            }
        }
    }

    #[test]
    fn truncated_json_is_left_alone() {
        let keys = ServedKeys::of("", "v1", "Pod").expect("keys");
        let text = br#"{"metadata":{},"status":{"conditions":[{},{"type":"A"}]}}"#;
        for end in 0..=text.len() {
            assert_eq!(keys.missing(&text[..end], 14).added_bytes() > 0, end == text.len(), "{end}");
        }
    }
}
