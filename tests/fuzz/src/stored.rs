//! Accept, store, decode: the store returns every object unchanged, and every
//! decoder reads those that pass the schema and [`storable::check`].

use barque_api::k8s_openapi::api::{apps, batch, core, discovery, policy, resource, storage};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::schema::{self, Limits, decode_json};
use barque_api::yaml::{decode_yaml, encode_yaml};
use barque_api::{Object, Resource, json, storable};
use barque_apiserver::{decode_protobuf, encode_protobuf};
use barque_store::{Draft, Key, Record, Revision};
use serde_json::Value;

use crate::objects::{generate, registry};

/// Parts of generated JSON, and the edge cases that replace them.
const EDGE_CASES: &[(&str, &str)] = &[
    (r#""b":"#, r#""$serde_json::private::RawValue":"#),
    (r#""$patch":"#, r#""$serde_json::private::Number":"#),
    (r#""a b""#, r#""\"}\\\u2028<\ufeff\u0085\ud83d\ude00\n""#),
    (r#""a=b""#, r#""<<""#),
    ("[1,null,", "[18446744073709551615,-9223372036854775808,0.5,null,"),
    ("1970-01-01T00:00:00Z", "0000-01-01T00:00:00+01:00"),
    ("9999-12-31T23:59:59Z", "9999-12-30T20:00:00,5-01:00"),
    ("2024-02-29T00:00:00Z", "0000-01-01T00:00:00Z"),
];

/// The first byte chooses the kind, the second how deep free-form values nest.
pub fn object(bytes: &[u8]) {
    let [kind, levels, rest @ ..] = bytes else { return };
    let rows = registry().rows();
    round_trip(&rows[usize::from(*kind) % rows.len()], usize::from(*levels) % 150, rest);
}

/// Whether the object was storable; `None` if it did not fit its schema.
fn round_trip(row: &Resource, levels: usize, bytes: &[u8]) -> Option<bool> {
    let text = Value::Object(generate(row, bytes)?.0).to_string();
    let text = EDGE_CASES.iter().fold(text, |text, (plain, edge)| text.replace(plain, edge));
    let text = text.replace(r#":"c"}"#, &format!(":{}1{}}}", "[".repeat(levels), "]".repeat(levels)));
    let mut object = Object::from_value(json::read(text.as_bytes()).unwrap()).unwrap();
    let shape = schema::builtin().kind(&row.group, &row.version, &row.kind)?;
    if !schema::normalize_whole(&mut object, shape).type_errors.is_empty() {
        return None;
    }
    schema::complete(&mut object, shape);
    object.set(&["metadata", "resourceVersion"], "1".into());

    let draft = Draft::encode(&object);
    let record = Record::seal(Key::new(&*row.storage, "a", "b"), &draft, Revision(1));
    assert_eq!(*record.object_once(), object);
    assert_eq!(record.excerpt(|_, _| true).object, object);
    assert_eq!(record.excerpt(|_, _| false).draft(), draft);
    assert_eq!(row.cells(&object, Timestamp::UNIX_EPOCH).len(), row.columns.len());
    if storable::check(&object, None).is_err() {
        return Some(false);
    }

    let value = Value::Object(object.0);
    // This is how earlier versions read it.
    assert_eq!(serde_json::from_slice::<Value>(record.bytes()).unwrap(), value);
    assert_eq!(decode_json(record.bytes(), Limits::default()).unwrap().value, value);
    typed(&record, &row.kind).unwrap_or_else(|error| panic!("{error}: {value}"));
    let from_yaml = decode_yaml(encode_yaml(&value).as_bytes(), Limits::default()).unwrap().value;
    // Its schemas have floats, which YAML turns into integers, and unions that only validation checks.
    if row.kind != "CustomResourceDefinition" {
        assert_eq!(from_yaml, value);
        match encode_protobuf(&value) {
            Ok(bytes) => drop(decode_protobuf(&bytes).unwrap()),
            Err(error) => assert_eq!(error.code(), 406, "{error}: {value}"),
        }
    }
    Some(true)
}

/// Decodes the view that controllers, the scheduler and agents use.
fn typed(record: &Record, kind: &str) -> Result<(), serde_json::Error> {
    macro_rules! views {
        ($($group:ident: $($kind:ident)+;)+) => {
            match kind {
                $($(stringify!($kind) => record.typed::<$group::v1::$kind>().map(drop),)+)+
                _ => Ok(()),
            }
        };
    }
    views! {
        apps: ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet;
        batch: CronJob Job;
        core: ConfigMap Endpoints Namespace Node PersistentVolume PersistentVolumeClaim Pod Secret Service;
        discovery: EndpointSlice;
        policy: PodDisruptionBudget;
        resource: DeviceClass ResourceClaim ResourceSlice;
        storage: CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_objects_of_every_kind_are_read_by_every_decoder() {
        let (mut state, mut accepted, mut refused) = (1_u64, 0, 0);
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        };
        for row in registry().rows() {
            for levels in 0..150 {
                let bytes: Vec<u8> = std::iter::repeat_with(&mut random).take(600).collect();
                match round_trip(row, levels, &bytes) {
                    Some(true) => accepted += 1,
                    Some(false) => refused += 1,
                    None => {}
                }
            }
        }
        assert!(accepted > 1_000 && refused > 20, "{accepted} accepted, {refused} refused");
    }
}
