use serde_json::json;

use super::*;
use crate::object::{Object, split_api_version};

fn object(value: Value) -> Object {
    Object::from_value(value).expect("an object")
}

fn deployment() -> &'static TypeDef {
    builtin().kind("apps", "v1", "Deployment").expect("known")
}

#[test]
fn table_is_complete() {
    let schema = builtin();
    assert!(schema.types().len() > 700);
    let pod = schema.kind("", "v1", "Pod").expect("known");
    assert_eq!(pod.name, "io.k8s.api.core.v1.Pod");
    assert_eq!(pod.go_type(), "v1.Pod");
    let spec = pod.field("spec").and_then(|f| f.ty.as_struct()).expect("a struct");
    let containers = spec.field("containers").expect("known");
    let Type::List { items, kind } = &containers.ty else { panic!("a list") };
    assert_eq!(*kind, ListKind::Map(vec!["name".to_owned()]));
    assert_eq!(containers.patch.strategy, Some(PatchStrategy::Merge));
    assert_eq!(containers.patch.merge_key.as_deref(), Some("name"));
    let port = items.child("ports").and_then(|ports| ports.child("")).and_then(Type::as_struct).expect("a struct");
    assert_eq!(port.field("protocol").and_then(|f| f.default.clone()), Some(json!("TCP")));
    let selector = deployment().field("spec").and_then(|f| f.ty.child("selector")).expect("known");
    assert!(matches!(selector, Type::Struct { atomic: true, .. }));
}

#[test]
fn wrong_types_in_upstreams_words() {
    let findings = check(
        &object(json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"labels": {"a": 1}},
            "spec": {"replicas": "three", "template": {"spec": {"containers": [
                {"name": "c", "env": [{"name": "A", "value": 5}], "ports": {}, "tty": "yes",
                 "resources": {"limits": {"cpu": "lots"}}}]}}}
        })),
        deployment(),
    );
    let mut errors = findings.type_errors;
    errors.sort();
    assert_eq!(
        errors,
        [
            "json: cannot unmarshal number into Go struct field EnvVar.spec.template.spec.containers.env.value of type string",
            "json: cannot unmarshal number into Go struct field ObjectMeta.metadata.labels of type string",
            "json: cannot unmarshal object into Go struct field Container.spec.template.spec.containers.ports of type []v1.ContainerPort",
            "json: cannot unmarshal string into Go struct field Container.spec.template.spec.containers.tty of type bool",
            "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32",
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
        ]
    );
    assert_eq!(findings.unknown_fields, [] as [String; 0]);
}

#[test]
fn numbers_are_bounded() {
    for (replicas, shown) in [(json!(1.5), "1.5"), (json!(3_000_000_000_u64), "3000000000")] {
        let findings = check(&object(json!({"spec": {"replicas": replicas}})), deployment());
        let wanted = format!(
            "json: cannot unmarshal number {shown} into Go struct field DeploymentSpec.spec.replicas of type int32"
        );
        assert_eq!(findings.type_errors, [wanted]);
    }
}

#[test]
fn normalizing_drops_what_upstream_does_not_keep() {
    let mut pod = object(json!({
        "metadata": {"name": "p", "creationTimestamp": null, "labels": {}, "managedFields": [], "foo": 1},
        "spec": {"containers": [{"name": "c", "bar": {"x": 1}, "emptyDir": 1, "env": [], "resources": {}}],
                 "volumes": [{"name": "v", "emptyDir": {}}], "nodeSelector": {"a": null},
                 "terminationGracePeriodSeconds": null},
        "extra": true
    }));
    let findings = normalize(&mut pod, builtin().kind("", "v1", "Pod").expect("known"));
    assert_eq!(findings.type_errors, [] as [String; 0]);
    assert_eq!(
        findings.unknown_fields,
        ["extra", "metadata.foo", "spec.containers[0].bar", "spec.containers[0].emptyDir"]
    );
    assert_eq!(
        Value::Object(pod.0),
        json!({
            "metadata": {"name": "p", "managedFields": []},
            "spec": {"containers": [{"name": "c", "resources": {}}], "volumes": [{"name": "v", "emptyDir": {}}],
                     "nodeSelector": {"a": ""}}
        })
    );
}

/// Keeps out that a Pod or a template seems changed after a client that speaks
/// protobuf has written it back.
#[test]
fn a_zero_has_one_form() {
    let given = json!({
        "metadata": {"name": "p", "generateName": ""},
        "spec": {"hostNetwork": false, "hostUsers": false, "priority": 0, "containers": [{
            "env": [{"name": "A", "value": ""}], "ports": [{"hostPort": 0}], "livenessProbe": {"tcpSocket": {}}
        }]}
    });
    let shape = builtin().kind("", "v1", "Pod").expect("known");
    let (mut configuration, mut whole) = (object(given.clone()), object(given.clone()));
    assert!(normalize(&mut configuration, shape).is_empty() && normalize_whole(&mut whole, shape).is_empty());
    assert_eq!(Value::Object(configuration.0), given);
    assert_eq!(
        Value::Object(whole.0),
        json!({
            "metadata": {"name": "p"},
            "spec": {"hostUsers": false, "priority": 0, "containers": [{
                "name": "", "resources": {}, "env": [{"name": "A"}], "ports": [{"containerPort": 0}],
                "livenessProbe": {"tcpSocket": {"port": 0}}
            }]}
        })
    );
}

#[test]
fn a_zero_in_the_depths_is_noticed() {
    let shape = builtin().kind("", "v1", "Pod").expect("known");
    let container = json!({"name": "a", "resources": {}, "stdin": false, "securityContext": {"runAsUser": 0}});
    let mut pod = object(json!({"metadata": {}, "spec": {"containers": [container]}, "status": {}}));
    assert!(!is_whole(&pod, shape));
    assert!(normalize_whole(&mut pod, shape).is_empty());
    assert!(is_whole(&pod, shape), "{pod:?}");
    assert_eq!(pod.0["spec"]["containers"][0]["securityContext"], json!({"runAsUser": 0}));
}

#[test]
fn what_is_not_held_by_pointer_is_there() {
    let completed = |(group, version, kind): (&str, &str, &str), value: Value| {
        let mut object = object(value);
        let shape = builtin().kind(group, version, kind).expect("known");
        assert!(!is_whole(&object, shape));
        complete(&mut object, shape);
        let once = object.clone();
        complete(&mut object, shape);
        assert_eq!(object, once, "the second time changes nothing");
        Value::Object(object.0)
    };
    let policy =
        completed(("networking.k8s.io", "v1", "NetworkPolicy"), json!({"metadata": {"name": "a"}, "spec": null}));
    assert_eq!(policy, json!({"metadata": {"name": "a"}, "spec": {"podSelector": {}}}));
    let deployment =
        completed(("apps", "v1", "Deployment"), json!({"spec": {"replicas": 2, "strategy": {"type": "x"}}}));
    assert_eq!(
        deployment["spec"],
        json!({"replicas": 2, "strategy": {"type": "x"}, "template": {"metadata": {}, "spec": {}}}),
        "a selector is a pointer"
    );
    let controller = completed(("", "v1", "ReplicationController"), json!({}));
    assert_eq!(controller["spec"], json!({}), "the template is a pointer");
    let address = completed(("networking.k8s.io", "v1", "IPAddress"), json!({}));
    assert_eq!(address["spec"], json!({}), "the parent is a pointer, though one is required");
    let attachment = completed(("storage.k8s.io", "v1", "VolumeAttachment"), json!({}));
    assert_eq!(attachment["spec"], json!({"attacher": "", "nodeName": "", "source": {}}));
    assert_eq!(attachment["status"], json!({"attached": false}));
    let claim = completed(("resource.k8s.io", "v1", "ResourceClaim"), json!({}));
    assert_eq!(claim["spec"], json!({"devices": {}}));
}

#[test]
fn secrets_must_be_base64() {
    let secret = builtin().kind("", "v1", "Secret").expect("known");
    let findings = check(&object(json!({"data": {"a": "not base64"}})), secret);
    assert_eq!(findings.type_errors, ["illegal base64 data at input byte 3"]);
    assert_eq!(
        undecodable("v1", "Secret", &findings.type_errors[0]).message,
        "Secret in version \"v1\" cannot be handled as a Secret: illegal base64 data at input byte 3"
    );
}

#[test]
fn json_reader_reports_duplicates_depth_and_position() {
    let text = br#"{"spec": {"replicas": 1, "replicas": 2, "list": [{"a": 1, "a": 2}]}}"#;
    let decoded = decode_json(text, Limits::default()).expect("decodes");
    assert_eq!(decoded.value, json!({"spec": {"replicas": 2, "list": [{"a": 2}]}}));
    assert_eq!(decoded.duplicates, ["spec.replicas", "spec.list[0].a"]);

    let deep = format!("{}1{}", "[".repeat(101), "]".repeat(101));
    let error = decode_json(deep.as_bytes(), Limits::default()).unwrap_err();
    assert_eq!(error.code(), 400);
    assert!(error.message.contains("exceeded max depth"), "{error}");
    let fine = format!("{}1{}", "[".repeat(100), "]".repeat(100));
    assert!(decode_json(fine.as_bytes(), Limits::default()).is_ok());

    let error = decode_json(b"{\"a\":\n  tru}", Limits::default()).unwrap_err();
    assert!(error.message.contains("line 2 column"), "{error}");
    assert_eq!(decode_json(b"{} x", Limits::default()).unwrap_err().code(), 400);
    assert_eq!(decode_json(b"{\"a\": \"\xff\"}", Limits::default()).unwrap_err().code(), 400);
    let small = Limits { max_bytes: 10, max_depth: 10 };
    let error = decode_json(b"\"0123456789\"", small).unwrap_err();
    assert_eq!((error.code(), error.message.as_str()), (413, "Request entity too large: limit is 10"));
}

#[test]
fn amounts_and_times_become_canonical() {
    let mut pod = object(json!({
        "metadata": {"deletionTimestamp": "2026-11-24T02:00:00.25+01:00"},
        "spec": {"containers": [{"resources": {"limits": {"cpu": "1000m", "memory": "1024Mi"}, "requests": {"cpu": 0.5}}}]}
    }));
    assert!(normalize(&mut pod, builtin().kind("", "v1", "Pod").expect("known")).is_empty());
    assert_eq!(
        Value::Object(pod.0),
        json!({
            "metadata": {"deletionTimestamp": "2026-11-24T01:00:00Z"},
            "spec": {"containers": [{"resources": {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}}]}
        })
    );
}

#[test]
fn what_go_cannot_tell_from_nothing_is_left_out() {
    let (zero, micro) = ("0001-01-01T00:00:00Z", "0001-01-01T00:00:00.000000Z");
    for (group, kind, given, gone) in [
        ("", "Event", json!({"firstTimestamp": zero}), &["firstTimestamp"][..]),
        ("", "Event", json!({"eventTime": micro}), &["eventTime"][..]),
        ("apiregistration.k8s.io", "APIService", json!({"spec": {"caBundle": ""}}), &["spec", "caBundle"][..]),
        (
            "",
            "PodTemplate",
            json!({"template": {"metadata": {"managedFields": []}}}),
            &["template", "metadata", "managedFields"][..],
        ),
    ] {
        let mut whole = object(given);
        assert!(normalize_whole(&mut whole, builtin().kind(group, "v1", kind).expect("known")).is_empty());
        assert_eq!(whole.get(gone), None, "{gone:?}");
    }
}

/// Every upstream sample object must pass; needs `BARQUE_UPSTREAM`.
#[test]
fn upstream_samples_pass() {
    let Some(folder) = std::env::var_os("BARQUE_UPSTREAM") else {
        barque_prerequisites::not_run("needs Kubernetes' files in BARQUE_UPSTREAM (see docs/internals/conformance.md)");
        return;
    };
    let folder = std::path::Path::new(&folder).join("roundtrip");
    let mut seen = 0;
    for entry in std::fs::read_dir(folder).expect("readable") {
        let path = entry.expect("readable").path();
        if path.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        let bytes = std::fs::read(&path).expect("readable");
        let decoded = decode_json(&bytes, Limits::default()).expect("decodes");
        assert_eq!(decoded.duplicates, [] as [String; 0]);
        let object = object(decoded.value);
        let (group, version) = split_api_version(object.api_version());
        let Some(def) = builtin().kind(group, version, object.kind()) else { continue };
        seen += 1;
        let findings = check(&object, def);
        assert!(findings.is_empty(), "{}: {findings:#?}", path.display());
    }
    assert!(seen > 80, "only {seen} samples were of a known kind");
}

#[test]
fn every_field_is_found_and_no_other() {
    let model = deployment().field("kind").expect("known");
    let fields = (10..50).map(|number| Field { name: format!("a{number}"), ..model.clone() }).collect();
    let crowded = TypeDef { fields, ..TypeDef::default() };
    for def in builtin().types().iter().chain([&crowded]) {
        assert_eq!(def.field(""), None);
        for field in &def.fields {
            assert_eq!(def.field(&field.name), Some(field));
            assert_eq!(def.field(&format!("{}?", field.name)), None);
        }
    }
}

#[test]
fn unusual_spellings_that_go_reads_are_normalized() {
    let mut secret = object(json!({
        "metadata": {"deletionGracePeriodSeconds": -0.0, "creationTimestamp": "2020-01-02T3:04:05Z"},
        "data": {"a": [97], "b": [97, 98, 99, 255, 0]},
    }));
    let shape = builtin().kind("", "v1", "Secret").expect("known");
    assert!(normalize(&mut secret, shape).is_empty());
    let expected = json!({
        "metadata": {"deletionGracePeriodSeconds": 0, "creationTimestamp": "2020-01-02T03:04:05Z"},
        "data": {"a": "YQ==", "b": "YWJj/wA="},
    });
    assert_eq!(secret, object(expected));
    assert_eq!(normalize(&mut object(json!({"data": {"a": [256]}})), shape).type_errors.len(), 1);
}

#[test]
fn an_empty_list_that_differs_from_null_is_kept() {
    for (group, kind, path) in [
        ("authentication.k8s.io", "TokenRequest", ["spec", "audiences"]),
        ("apiextensions.k8s.io", "CustomResourceDefinition", ["status", "conditions"]),
    ] {
        let mut whole = object(json!({}));
        whole.set(&path, json!([]));
        assert!(normalize_whole(&mut whole, builtin().kind(group, "v1", kind).expect("known")).is_empty());
        assert_eq!(whole.get(&path), Some(&json!([])), "{kind}");
    }
}
