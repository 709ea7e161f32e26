//! The object model: bodies, patches, selectors, amounts, definitions of
//! custom resources.

use barque_api::Object;
use barque_api::crd::{self, Definition};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::managed::{self, Write};
use barque_api::patch::PatchType;
use barque_api::quantity::Quantity;
use barque_api::schema::{self, Limits, decode_json};
use barque_api::selector::{FieldSelector, LabelSelector};
use barque_api::yaml::{decode_yaml, decode_yaml_documents, encode_yaml};
use serde_json::{Value, json};

/// Bodies in JSON.
pub fn json(bytes: &[u8]) {
    if let Ok(decoded) = decode_json(bytes, Limits::default()) {
        let text = decoded.value.to_string();
        let limits = Limits { max_bytes: usize::MAX, ..Limits::default() };
        let again = decode_json(text.as_bytes(), limits).expect("what was written can be read");
        assert_eq!(again.value, decoded.value);
    }
}

/// Bodies in YAML, and answers.
pub fn yaml(bytes: &[u8]) {
    if let Ok(decoded) = decode_yaml(bytes, Limits::default()) {
        let text = encode_yaml(&decoded.value);
        let again = decode_yaml(text.as_bytes(), Limits { max_bytes: usize::MAX, ..Limits::default() });
        assert_eq!(again.expect("what was written can be read").value, decoded.value, "{text}");
    }
    let _ = decode_yaml_documents(bytes, Limits::default());
}

fn pod() -> Object {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "labels": {"b": "c"}, "finalizers": ["x", "y"]},
        "spec": {
            "containers": [
                {"name": "a", "image": "i", "ports": [{"containerPort": 80, "protocol": "TCP"}], "env": [{"name": "A"}]},
                {"name": "b", "image": "j"},
            ],
            "tolerations": [{"key": "k", "operator": "Exists"}],
            "volumes": [{"name": "v", "emptyDir": {}}],
        },
    });
    Object::from_value(pod).expect("an object")
}

/// Patches of three types; the first byte chooses.
pub fn patch(bytes: &[u8]) {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    let Ok(decoded) = decode_json(bytes, Limits::default()) else { return };
    let kind = [PatchType::Json, PatchType::Merge, PatchType::Strategic][usize::from(*choice) % 3];
    let typedef = schema::builtin().kind("", "v1", "Pod");
    if let Ok(patched) = barque_api::patch::apply(kind, &pod(), &decoded.value, typedef)
        && kind == PatchType::Merge
    {
        let twice = barque_api::patch::apply(kind, &patched, &decoded.value, typedef).expect("it went once");
        assert_eq!(twice, patched, "a merge patch does the same twice");
    }
}

/// Server-side apply: the configuration, and `managedFields` in any shape.
pub fn apply(bytes: &[u8]) {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    let Ok(decoded) = decode_json(bytes, Limits::default()) else { return };
    let Ok(config) = Object::from_value(decoded.value) else { return };
    let typedef = schema::builtin().kind("", "v1", "Pod").expect("a built-in kind");
    let mut checked = config.clone();
    if !schema::normalize(&mut checked, typedef).type_errors.is_empty() {
        return;
    }
    let now = Timestamp::UNIX_EPOCH;
    let write =
        Write { manager: "m", subresource: "", typedef: Some(typedef), has_status: true, status_keeps: &[], now };
    let force = choice & 1 != 0;
    if choice & 2 == 0 {
        if let Ok(applied) = managed::apply(Some(&pod()), &checked, &write, force) {
            let again = managed::apply(Some(&applied), &checked, &write, force).expect("it went once");
            assert_eq!(again, applied, "the same configuration changes nothing");
        }
    } else {
        // The live object is what came in, bookkeeping included.
        let mut new = pod();
        managed::update(Some(&checked), &mut new, &write);
        let _ = managed::apply(Some(&checked), &pod(), &write, force);
    }
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Label and field selectors as they stand in a query.
pub fn selector(bytes: &[u8]) {
    let Some(text) = text(bytes) else { return };
    if let Ok(selector) = LabelSelector::parse(text) {
        let labels = json!({"a": "b", "n": "5"});
        let _ = selector.matches(labels.as_object().expect("an object"));
    }
    if let Ok(selector) = FieldSelector::parse(text) {
        let _ = selector.exact("metadata.name");
    }
}

/// Amounts: what is written means what was read.
pub fn quantity(bytes: &[u8]) {
    let Some(text) = text(bytes) else { return };
    if let Ok(quantity) = Quantity::parse(text) {
        assert_eq!(Quantity::parse(&quantity.to_string()), Ok(quantity));
    }
}

/// JSON paths of printer columns and selectable fields.
pub fn jsonpath(bytes: &[u8]) {
    let Some(text) = text(bytes) else { return };
    if let Ok(path) = crd::jsonpath::Path::parse(text) {
        let _ = path.find(&Value::Object(pod().0));
    }
}

/// Schedules of CronJobs.
pub fn schedule(bytes: &[u8]) {
    let Some(text) = text(bytes) else { return };
    let rows = crate::objects::registry();
    let row = rows.by_kind("batch", "v1", "CronJob").expect("a built-in kind");
    let cron = json!({"metadata": {"name": "a"}, "spec": {"schedule": text, "timeZone": text}});
    let mut cron = Object::from_value(cron).expect("an object");
    (row.strategy.default)(&mut cron);
    let _ = (row.strategy.validate)(&cron);
    let _ = (row.strategy.validate_create)(&cron);
}

/// Definitions of custom resources, and an object of the kind: two JSON
/// documents with a zero byte between them.
pub fn definition(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let documents = [parts.next(), parts.next()];
    let document = |part: Option<&[u8]>| decode_json(part?, Limits::default()).ok();
    let object = |part| Object::from_value(document(part)?.value).ok();
    let Some(mut definition) = object(documents[0]) else { return };
    let shape = schema::builtin().kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    if !schema::normalize(&mut definition, shape.expect("a built-in kind")).type_errors.is_empty() {
        return;
    }
    let errors = crd::check::validate_create(&definition);
    let _ = crd::check::validate_update(&definition, &definition);
    // Names come from users, conditions from the controller; the rest follows.
    if !errors.is_empty() {
        return;
    }
    let Some(parsed) = Definition::parse(&definition) else { return };
    for row in std::sync::Arc::new(parsed).rows() {
        let Some(custom) = row.custom() else { continue };
        let Some(mut one) = object(documents[1]) else { continue };
        if !custom.normalize(&mut one).type_errors.is_empty() {
            continue;
        }
        custom.default(&mut one);
        let once = one.clone();
        custom.default(&mut one);
        assert_eq!(one, once, "defaulting twice changes nothing");
        let _ = custom.validate_create(&one, Vec::new());
        let _ = custom.validate_update(&one, &once, crd::Part::Main, &mut Vec::new());
        let _ = row.cells(&one, Timestamp::UNIX_EPOCH);
        if let Some(scale) = &custom.version().scale {
            let _ = (scale.replicas(&one), scale.status_replicas(&one), scale.selector(&one));
        }
    }
}
