//! Objects of every built-in kind, made from bytes along the schema: text
//! that happens to be a Deployment is too rare to wait for.

use std::sync::LazyLock;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::resource::Registry;
use barque_api::schema::{self, Type, TypeDef};
use barque_api::{Object, kinds, quota};
use barque_apiserver::{decode_protobuf, encode_protobuf};
use serde_json::{Map, Value, json};

/// Deepest nesting that is made.
const MAX_DEPTH: usize = 8;
/// Longest list or map that is made.
const MAX_ITEMS: u8 = 4;

/// Texts that mean something to some rule.
const TEXTS: &[&str] = &[
    "",
    "a",
    "b",
    "a-b",
    "A",
    "a.b/c",
    "/",
    "/a",
    "/a/../b",
    "..",
    "*",
    "*.a",
    "a=b",
    "0",
    "1",
    "-1",
    "80",
    "65536",
    "10%",
    "150%",
    "1Gi",
    "100m",
    "-1Ki",
    "1e400",
    "ä",
    "a b",
    "a\u{0}",
    "0.0.0.0",
    "10.0.0.1",
    "::1",
    "fe80::1%eth0",
    "10.0.0.0/8",
    "::/0",
    "300.1.1.1",
    "example.com",
    "kubernetes.io/a",
    "pods",
    "Pod",
    "v1",
    "apps/v1",
    "TCP",
    "UDP",
    "ClusterIP",
    "None",
    "NodePort",
    "ExternalName",
    "LoadBalancer",
    "Always",
    "Never",
    "OnFailure",
    "IfNotPresent",
    "RollingUpdate",
    "Recreate",
    "OnDelete",
    "Exists",
    "DoesNotExist",
    "In",
    "NotIn",
    "Equal",
    "Gt",
    "NoSchedule",
    "NoExecute",
    "Allow",
    "Forbid",
    "Replace",
    "@daily",
    "0 3 * * *",
    "@every 1h",
    "Europe/Berlin",
    "Indexed",
    "NonIndexed",
    "Fail",
    "Ignore",
    "Count",
    "Prefix",
    "Exact",
    "Filesystem",
    "Block",
    "ReadWriteOnce",
    "Utilization",
    "Value",
    "AverageValue",
    "Resource",
    "cpu",
    "memory",
    "ephemeral-storage",
    "hugepages-2Mi",
    "requests.cpu",
    "count/pods",
    "Opaque",
    "kubernetes.io/tls",
    "kubernetes.io/dockerconfigjson",
    "{}",
    "[]",
    "{\"a\":1}",
    "true",
    "self.a > 1",
    "object.spec == oldObject.spec",
    "has(",
    "https://example.com/a?b#c",
    "http://[::1",
    "2026-01-02T03:04:05Z",
    "unix:///a",
    "spec.nodeName",
    ".spec.a",
    "$patch",
];
const TIMES: &[&str] = &[
    "2026-01-02T03:04:05Z",
    "1970-01-01T00:00:00Z",
    "0001-01-01T00:00:00Z",
    "9999-12-31T23:59:59Z",
    "2024-02-29T00:00:00Z",
];
const MICRO_TIMES: &[&str] = &["2026-01-02T03:04:05.000001Z", "0001-01-01T00:00:00.000000Z"];
const AMOUNTS: &[&str] = &["0", "1", "-1", "100m", "1Gi", "1.5", "9223372036854775807", "1e18", "1n", "0.0001", "8Ei"];
const NUMBERS: &[i64] = &[
    0,
    1,
    -1,
    2,
    3,
    10,
    80,
    100,
    443,
    511,
    1000,
    30_000,
    65_535,
    65_536,
    i32::MAX as i64,
    i32::MIN as i64,
    i64::MAX,
    i64::MIN,
];

/// The built-in kinds.
pub fn registry() -> &'static Registry {
    static REGISTRY: LazyLock<Registry> = LazyLock::new(kinds::builtin);
    &REGISTRY
}

/// Bytes taken one by one; zeros when there are none left.
struct Choices<'a>(&'a [u8]);

impl Choices<'_> {
    fn next(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    fn of<T: Copy>(&mut self, list: &[T]) -> T {
        list[usize::from(self.next()) % list.len()]
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn object(&mut self, shape: &TypeDef, depth: usize) -> Map<String, Value> {
        let mut map = Map::new();
        // Which fields: one byte for each, or the first few only.
        for field in &shape.fields {
            if self.is_empty() {
                break;
            }
            if matches!(field.name.as_str(), "kind" | "apiVersion") || self.next() % 3 != 1 && !field.required {
                continue;
            }
            if let Some(value) = self.value(&field.ty, depth) {
                map.insert(field.name.clone(), value);
            }
        }
        map
    }

    fn value(&mut self, ty: &Type, depth: usize) -> Option<Value> {
        Some(match ty {
            Type::String => json!(self.of(TEXTS)),
            Type::Bytes => json!(self.of(&["", "AA==", "aGVsbG8=", "e30="])),
            Type::Boolean => json!(self.next() & 1 == 1),
            Type::Int32 => {
                let number = self.of(NUMBERS);
                json!(i32::try_from(number).unwrap_or(if number < 0 { i32::MIN } else { i32::MAX }))
            }
            Type::Integer | Type::Int64 => json!(self.of(NUMBERS)),
            Type::Number => json!(self.of(&[0.5, -1.0, 1e300, 0.0])),
            Type::Quantity => json!(self.of(AMOUNTS)),
            Type::Time => json!(self.of(TIMES)),
            Type::MicroTime => json!(self.of(MICRO_TIMES)),
            Type::IntOrString => {
                if self.next() & 1 == 0 {
                    json!(self.of(NUMBERS) as i32)
                } else {
                    json!(self.of(TEXTS))
                }
            }
            Type::Any | Type::Free => match self.next() % 5 {
                0 => json!({}),
                1 => json!({"a": [1, null, {"b": "c"}]}),
                2 => json!([]),
                3 => json!(self.of(TEXTS)),
                _ => json!({"apiVersion": self.of(TEXTS), "kind": self.of(TEXTS)}),
            },
            _ if depth == 0 => return None,
            Type::Struct { def, .. } => Value::Object(self.object(def.get(), depth - 1)),
            Type::List { items, .. } => {
                (0..self.next() % MAX_ITEMS).filter_map(|_| self.value(items, depth - 1)).collect()
            }
            Type::Map { values, .. } => {
                let pairs = (0..self.next() % MAX_ITEMS)
                    .filter_map(|_| Some((self.of(TEXTS).to_owned(), self.value(values, depth - 1)?)));
                Value::Object(pairs.collect())
            }
        })
    }
}

/// An object of the shape of a row.
fn made(row: &barque_api::Resource, choices: &mut Choices<'_>) -> Option<Object> {
    let shape = schema::builtin().kind(&row.group, &row.version, &row.kind)?;
    let mut object = Object(choices.object(shape, MAX_DEPTH));
    object.set(&["apiVersion"], json!(row.api_version()));
    object.set(&["kind"], json!(row.kind));
    // What was made fits, except where a type says less than the decoder.
    schema::normalize(&mut object, shape).type_errors.is_empty().then_some(object)
}

/// An object of the shape of a row, made of any bytes.
pub fn generate(row: &barque_api::Resource, bytes: &[u8]) -> Option<Object> {
    made(row, &mut Choices(bytes))
}

/// Everything that a kind's row does with an object: defaults, rules, table,
/// fields, quotas. The first byte chooses the kind.
pub fn kinds(bytes: &[u8]) {
    let Some((choice, rest)) = bytes.split_first() else { return };
    let rows = registry().rows();
    let row = &rows[usize::from(*choice) % rows.len()];
    // Two objects, the second the first one changed.
    let mut choices = Choices(rest);
    let Some(mut object) = made(row, &mut choices) else { return };
    let Some(mut old) = made(row, &mut choices) else { return };
    let (strategy, now) = (&row.strategy, Timestamp::UNIX_EPOCH);
    for object in [&mut object, &mut old] {
        (strategy.default)(object);
        let once = object.clone();
        (strategy.default)(object);
        assert_eq!(*object, once, "defaulting twice changes nothing");
    }
    let mut created = object.clone();
    (strategy.prepare_create)(&mut created);
    let mut updated = object.clone();
    (strategy.prepare_update)(&mut updated, &old);
    let mut status = object.clone();
    (strategy.prepare_status)(&mut status, &old, now);
    for new in [&created, &updated, &status] {
        for error in (strategy.validate)(new) {
            assert!(!error.to_string().is_empty());
        }
        let _ = (strategy.validate_create)(new);
        let _ = (strategy.validate_update)(new, &old);
        let _ = (strategy.validate_status_update)(new, &old);
        let _ = (strategy.changes_generation)(new, &old);
        let _ = (strategy.warnings)(new, Some(&old));
        let _ = (strategy.warnings)(new, None);
        let _ = (strategy.fields)(new);
        assert_eq!(row.cells(new, now).len(), row.columns.len(), "one cell for each column");
        let _ = quota::usage(&row.storage, new, now);
        let _ = quota::in_scope(&old, &row.storage, new);
        for part in row.subresources.iter().filter_map(|subresource| subresource.part) {
            let taken = (part.take)(new.clone(), &old);
            let _ = (part.validate_update)(&taken, &old);
        }
        if let Some(conversion) = &row.conversion {
            let _ = (conversion.from_storage)((conversion.to_storage)(new.clone()));
        }
    }
}

/// Objects of every kind survive protobuf. The first byte chooses the kind.
pub fn protobuf_kinds(bytes: &[u8]) {
    let Some((choice, rest)) = bytes.split_first() else { return };
    let rows = registry().rows();
    let row = &rows[usize::from(*choice) % rows.len()];
    // Unions there take no arbitrary JSON.
    if row.kind == "CustomResourceDefinition" {
        return;
    }
    let Some(object) = made(row, &mut Choices(rest)) else { return };
    let Ok(written) = encode_protobuf(&Value::Object(object.0)) else { return };
    let read = decode_protobuf(&written).expect("what was written can be read");
    assert_eq!(encode_protobuf(&read).expect("it was written before"), written);
}
