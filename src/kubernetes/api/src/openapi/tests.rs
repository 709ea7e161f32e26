use std::borrow::Cow;
use std::sync::Arc;

use super::*;
use crate::resource::{Strategy, Subresource, Verb};

fn row(
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    plural: &'static str,
    namespaced: bool,
) -> Resource {
    Resource {
        group: Cow::Borrowed(group),
        version: Cow::Borrowed(version),
        kind: Cow::Borrowed(kind),
        plural: Cow::Borrowed(plural),
        singular: Cow::Owned(kind.to_lowercase()),
        short_names: vec![],
        categories: vec![],
        namespaced,
        verbs: Verb::ALL,
        subresources: vec![],
        has_status: true,
        tracks_generation: true,
        storage: Arc::from(plural),
        conversion: None,
        deprecation: None,
        returns_deleted: false,
        derived: None,
        columns: vec![],
        strategy: Strategy::default(),
    }
}

pub(super) fn registry() -> Registry {
    let mut pods = row("", "v1", "Pod", "pods", true);
    let sub = Subresource::new;
    pods.subresources = vec![
        sub("status", "", "v1", "Pod", &[Verb::Get, Verb::Patch, Verb::Update]),
        sub("binding", "", "v1", "Binding", &[Verb::Create]),
        sub("log", "", "v1", "Pod", &[Verb::Get]),
    ];
    let mut deployments = row("apps", "v1", "Deployment", "deployments", true);
    deployments.subresources =
        vec![sub("scale", "autoscaling", "v1", "Scale", &[Verb::Get, Verb::Patch, Verb::Update])];
    Registry::new(vec![
        pods,
        row("", "v1", "Node", "nodes", false),
        row("", "v1", "Service", "services", true),
        deployments,
        row("things.example.com", "v1", "Thing", "things", true),
        row("apiextensions.k8s.io", "v1", "CustomResourceDefinition", "customresourcedefinitions", false),
    ])
}

/// Every reference in `value` must lead somewhere.
fn check_references(value: &Value, prefix: &str, schemas: &Value) {
    match value {
        Value::Object(map) => {
            if let Some(target) = map.get("$ref").and_then(Value::as_str) {
                let name = target.strip_prefix(prefix).unwrap_or_else(|| panic!("{target}"));
                assert!(schemas.get(name).is_some(), "{name} is missing");
            }
            map.values().for_each(|value| check_references(value, prefix, schemas));
        }
        Value::Array(list) => list.iter().for_each(|value| check_references(value, prefix, schemas)),
        _ => {}
    }
}

#[test]
fn index_lists_every_document_by_hash() {
    let registry = registry();
    let index = v3_index(&registry);
    let paths: Vec<&String> = index["paths"].as_object().expect("a map").keys().collect();
    assert_eq!(
        paths,
        [
            ".well-known/openid-configuration",
            "api",
            "api/v1",
            "apis",
            "apis/apiextensions.k8s.io",
            "apis/apiextensions.k8s.io/v1",
            "apis/apps",
            "apis/apps/v1",
            "apis/things.example.com",
            "apis/things.example.com/v1",
            "openid/v1/jwks",
            "version"
        ]
    );
    let document = v3_document(&registry, "apis/apps/v1").expect("known");
    assert_eq!(
        index["paths"]["apis/apps/v1"]["serverRelativeURL"],
        json!(format!("/openapi/v3/apis/apps/v1?hash={}", hash(&document)))
    );
    assert!(v3_document(&registry, "apis/apps/v2").is_none());
}

#[test]
fn v3_has_what_kubectl_looks_for() {
    let registry = registry();
    let document = v3_document(&registry, "apis/apps/v1").expect("known");
    let patch = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
    assert_eq!(
        patch["x-kubernetes-group-version-kind"],
        json!({"group": "apps", "version": "v1", "kind": "Deployment"})
    );
    assert_eq!(patch["operationId"], json!("patchAppsV1NamespacedDeployment"));
    let names: Vec<&str> =
        patch["parameters"].as_array().expect("a list").iter().filter_map(|p| p["name"].as_str()).collect();
    assert_eq!(names, ["dryRun", "fieldManager", "fieldValidation", "force"]);
    assert!(patch["requestBody"]["content"].get("application/strategic-merge-patch+json").is_some());
    let schemas = &document["components"]["schemas"];
    assert_eq!(
        schemas["io.k8s.api.apps.v1.Deployment"]["x-kubernetes-group-version-kind"],
        json!([{"group": "apps", "version": "v1", "kind": "Deployment"}])
    );
    assert_eq!(
        bare(&schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"]),
        json!({
            "type": "array", "items": {"$ref": "#/components/schemas/io.k8s.api.core.v1.Container"},
            "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "x-kubernetes-patch-strategy": "merge", "x-kubernetes-patch-merge-key": "name"
        })
    );
    assert_eq!(
        bare(&schemas["io.k8s.api.apps.v1.DeploymentSpec"]["properties"]["strategy"]),
        json!({"allOf": [{"$ref": "#/components/schemas/io.k8s.api.apps.v1.DeploymentStrategy"}], "default": {},
               "x-kubernetes-patch-strategy": "retainKeys"})
    );
    let restart = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["restartPolicy"];
    assert_eq!(restart["enum"], json!(["Always", "Never", "OnFailure"]));
    let scale = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}/scale"];
    assert_eq!(scale["get"]["operationId"], json!("readAppsV1NamespacedDeploymentScale"));
    assert_eq!(scale["put"]["x-kubernetes-group-version-kind"]["group"], json!("autoscaling"));
    let everywhere = &document["paths"]["/apis/apps/v1/deployments"];
    assert_eq!(everywhere["get"]["operationId"], json!("listAppsV1DeploymentForAllNamespaces"));
    assert!(everywhere.get("post").is_none());
}

#[test]
fn streams_answer_text() {
    let document = v3_document(&registry(), "api/v1").expect("known");
    let log = &document["paths"]["/api/v1/namespaces/{namespace}/pods/{name}/log"]["get"];
    assert_eq!(log["responses"]["200"]["content"]["text/plain"], json!({"schema": {"type": "string"}}));
    let parameters = &document["paths"]["/api/v1/namespaces/{namespace}/pods/{name}/log"]["parameters"];
    for name in ["tailLines", "stream", "insecureSkipTLSVerifyBackend"] {
        assert!(parameters.as_array().expect("a list").iter().any(|parameter| parameter["name"] == name), "{name}");
    }
    let node = &document["paths"]["/api/v1/nodes/{name}"]["delete"];
    assert_eq!(node["operationId"], json!("deleteCoreV1Node"));
}

#[test]
fn the_older_paths_for_watches_are_there() {
    let registry = registry();
    let document = v2(&registry);
    for (path, id, action) in [
        ("pods", "watchCoreV1PodListForAllNamespaces", "watchlist"),
        ("namespaces/{namespace}/pods", "watchCoreV1NamespacedPodList", "watchlist"),
        ("namespaces/{namespace}/pods/{name}", "watchCoreV1NamespacedPod", "watch"),
        ("nodes", "watchCoreV1NodeList", "watchlist"),
        ("nodes/{name}", "watchCoreV1Node", "watch"),
    ] {
        let watch = &document["paths"][format!("/api/v1/watch/{path}")]["get"];
        assert_eq!((&watch["operationId"], &watch["x-kubernetes-action"]), (&json!(id), &json!(action)), "{path}");
        let event = "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.WatchEvent";
        assert_eq!(watch["responses"]["200"]["schema"]["$ref"], event, "{path}");
    }
}

#[test]
fn discovery_proxies_and_media_types_are_described() {
    let document = v2(&crate::kinds::builtin());
    let paths = &document["paths"];
    for (path, method, id) in [
        ("/version/", "get", "getCodeVersion"),
        ("/api/v1/", "get", "getCoreV1APIResources"),
        ("/apis/rbac.authorization.k8s.io/", "get", "getRbacAuthorizationAPIGroup"),
        ("/api/v1/nodes/{name}/proxy", "options", "connectCoreV1OptionsNodeProxy"),
        ("/api/v1/nodes/{name}/proxy/{path}", "head", "connectCoreV1HeadNodeProxyWithPath"),
    ] {
        assert_eq!(paths[path][method]["operationId"], id);
    }
    let list = &paths["/api/v1/nodes"]["get"];
    assert_eq!(list["consumes"], json!(["*/*"]));
    assert_eq!(list["produces"][4], "application/vnd.kubernetes.protobuf;stream=watch");
}

#[test]
fn kinds_without_shape_are_open() {
    let document = v3_document(&registry(), "apis/things.example.com/v1").expect("known");
    let schemas = &document["components"]["schemas"];
    assert_eq!(schemas["com.example.things.v1.Thing"]["x-kubernetes-preserve-unknown-fields"], json!(true));
    assert_eq!(
        schemas["com.example.things.v1.ThingList"]["x-kubernetes-group-version-kind"][0]["kind"],
        json!("ThingList")
    );
    let patch = &document["paths"]["/apis/things.example.com/v1/namespaces/{namespace}/things/{name}"]["patch"];
    assert!(patch["requestBody"]["content"].get("application/strategic-merge-patch+json").is_none());
}

#[test]
fn references_lead_somewhere() {
    references_of(&registry());
    references_of(&crate::kinds::builtin());
}

fn references_of(registry: &Registry) {
    for path in v3_index(registry)["paths"].as_object().expect("a map").keys() {
        let document = v3_document(registry, path).expect("known");
        check_references(&document, "#/components/schemas/", &document["components"]["schemas"]);
    }
    let document = v2(registry);
    check_references(&document, "#/definitions/", &document["definitions"]);
}

/// Without descriptions and enums, and with free-form types written out.
fn bare(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let any = |name: &str| name.contains(".apiextensions.v1.JSON") && !name.ends_with("JSONSchemaProps");
            if let Some(name) = map.get("$ref").and_then(Value::as_str)
                && any(name)
            {
                return json!({"x-kubernetes-preserve-unknown-fields": true});
            }
            // The published document is made without enums, which servers show.
            let keep = |key: &str, value: &Value| match key {
                "description" => !value.is_string(),
                "enum" => !value.is_array(),
                _ => key != "x-kubernetes-unions",
            };
            let mut out: Map<String, Value> = map
                .iter()
                .filter(|(key, value)| keep(key, value))
                .map(|(key, value)| (key.clone(), bare(value)))
                .collect();
            // Granular is what maps are anyway.
            out.retain(|_, value| value != "granular");
            if let Some(Value::Array(required)) = out.get_mut("required") {
                required.sort_by_key(Value::to_string);
            }
            if out.get("format") == Some(&json!("byte")) {
                out.remove("x-kubernetes-list-type");
            }
            if let Some(Value::String(strategy)) = out.get_mut("x-kubernetes-patch-strategy")
                && strategy == "retainKeys,merge"
            {
                *strategy = "merge,retainKeys".to_owned();
            }
            Value::Object(out)
        }
        Value::Array(list) => Value::Array(list.iter().map(bare).collect()),
        other => other.clone(),
    }
}

/// The definitions must say what upstream's say; needs `BARQUE_UPSTREAM`.
#[test]
fn definitions_agree_with_upstream() {
    let Some(folder) = std::env::var_os("BARQUE_UPSTREAM") else {
        barque_prerequisites::not_run("needs Kubernetes' files in BARQUE_UPSTREAM (see docs/internals/conformance.md)");
        return;
    };
    let path = std::path::Path::new(&folder).join("openapi/swagger.json");
    let swagger: Value = serde_json::from_slice(&std::fs::read(path).expect("readable")).expect("JSON");
    let names: BTreeSet<String> = crate::schema::builtin().types().iter().map(|def| def.name.clone()).collect();
    assert!(names.len() > 700);
    let ours = schemas::build(names, &[], Style::V2);
    for (name, schema) in &ours {
        assert_eq!(bare(schema), bare(&swagger["definitions"][name]), "{name}");
    }
    let document = v2(&crate::kinds::builtin());
    let paths = document["paths"].as_object().expect("a map");
    for path in swagger["paths"].as_object().expect("a map").keys() {
        let Some((version, _)) = path.split_once("/watch/") else { continue };
        let is_served = paths.keys().any(|own| own.strip_prefix(version).is_some_and(|rest| rest.starts_with('/')));
        assert!(!is_served || paths.contains_key(path), "{path}");
    }
    for (path, item) in paths {
        let theirs = swagger["paths"].get(path).unwrap_or_else(|| panic!("{path}"));
        for (method, operation) in item.as_object().expect("a map") {
            for key in ["operationId", "x-kubernetes-action", "x-kubernetes-group-version-kind"] {
                if method != "parameters" {
                    assert_eq!(operation[key], theirs[method][key], "{method} {path}");
                }
            }
            if method == "delete" {
                let answer = "/responses/200/schema";
                assert_eq!(operation.pointer(answer), theirs[method].pointer(answer), "{method} {path}");
            }
        }
    }
}

/// With the feature `descriptions`, every type and field says what upstream
/// says; needs `BARQUE_UPSTREAM`.
#[cfg(feature = "descriptions")]
#[test]
fn descriptions_are_upstreams() {
    let Some(folder) = std::env::var_os("BARQUE_UPSTREAM") else {
        barque_prerequisites::not_run("needs Kubernetes' files in BARQUE_UPSTREAM (see docs/internals/conformance.md)");
        return;
    };
    let path = std::path::Path::new(&folder).join("openapi/swagger.json");
    let swagger: Value = serde_json::from_slice(&std::fs::read(path).expect("readable")).expect("JSON");
    let ours = v2(&crate::kinds::builtin());
    let (mut same, mut other) = (0, Vec::new());
    for (name, schema) in ours["definitions"].as_object().expect("a map") {
        let theirs = &swagger["definitions"][name];
        assert!(schema["description"].is_string() || theirs["description"].is_null(), "{name}");
        for (field, property) in schema["properties"].as_object().into_iter().flatten() {
            let expected = &theirs["properties"][field]["description"];
            assert!(property["description"].is_string() || expected.is_null(), "{name}.{field}");
            if property["description"] == *expected {
                same += 1;
            } else if !name.ends_with("List") {
                other.push(format!("{name}.{field}"));
            }
        }
    }
    assert!(same > 2000, "{same}");
    assert!(other.len() < same / 20, "{other:?}");
}

#[test]
fn free_form_fields_refer_to_named_definitions() {
    let definitions = &v2(&crate::kinds::builtin())["definitions"];
    for (owner, field, name) in [
        ("apimachinery.pkg.apis.meta.v1.ManagedFieldsEntry", "fieldsV1", "apis.meta.v1.FieldsV1"),
        ("api.apps.v1.ControllerRevision", "data", "runtime.RawExtension"),
    ] {
        let property = &definitions[format!("io.k8s.{owner}")]["properties"][field];
        assert_eq!(property["$ref"], format!("#/definitions/io.k8s.apimachinery.pkg.{name}"));
    }
}
