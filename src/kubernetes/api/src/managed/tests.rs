use serde_json::json;

use super::*;
use crate::schema::{self, builtin};
use crate::testing::object;

const MORNING: &str = "2026-11-24T08:00:00Z";
const NOON: &str = "2026-11-24T12:00:00Z";

fn write(manager: &'static str, now: &str) -> Write<'static> {
    Write {
        manager,
        subresource: "",
        typedef: builtin().kind("apps", "v1", "Deployment"),
        has_status: true,
        status_keeps: &[],
        now: now.parse().expect("a time"),
    }
}

fn service(manager: &'static str) -> Write<'static> {
    Write { typedef: builtin().kind("", "v1", "Service"), ..write(manager, MORNING) }
}

fn deployment(spec: Value) -> Object {
    object(json!({"apiVersion": "apps/v1", "kind": "Deployment",
                  "metadata": {"name": "web", "namespace": "default"}, "spec": spec}))
}

/// As the store would hold it.
fn stored(mut object: Object) -> Object {
    object.metadata_mut().insert("uid".to_owned(), json!("u1"));
    object.metadata_mut().insert("resourceVersion".to_owned(), json!("7"));
    object
}

fn managed(object: &Object) -> Vec<Value> {
    object.get(&["metadata", "managedFields"]).and_then(Value::as_array).cloned().unwrap_or_default()
}

/// `manager operation subresource time` and the fields of every entry.
fn summary(object: &Object) -> Vec<(String, Value)> {
    let text = |entry: &Value, key: &str| entry[key].as_str().unwrap_or("-").to_owned();
    let list = managed(object);
    list.iter()
        .map(|e| {
            let head = ["manager", "operation", "subresource", "time"].map(|key| text(e, key)).join(" ");
            (head, e["fieldsV1"].clone())
        })
        .collect()
}

fn created(by: &'static str, mut object: Object) -> Object {
    update(None, &mut object, &write(by, MORNING));
    stored(object)
}

#[test]
fn a_create_is_tracked_as_upstream_does() {
    let mut new = deployment(json!({
        "replicas": 2,
        "selector": {"matchLabels": {"app": "web"}},
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": "i", "resources": {},
                                     "ports": [{"containerPort": 80, "protocol": "TCP"}]}],
                     "securityContext": {}}
        }
    }));
    new.set(&["metadata", "labels"], json!({"app": "web"}));
    new.set(&["status"], json!({"replicas": 1}));
    update(None, &mut new, &write("kubectl-create", MORNING));
    assert_eq!(
        managed(&new),
        [json!({
            "apiVersion": "apps/v1", "fieldsType": "FieldsV1", "manager": "kubectl-create",
            "operation": "Update", "time": MORNING,
            "fieldsV1": {
                "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
                "f:spec": {
                    "f:replicas": {},
                    "f:selector": {},
                    "f:strategy": {"f:rollingUpdate": {".": {}, "f:maxSurge": {}}, "f:type": {}},
                    "f:template": {
                        "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
                        "f:spec": {
                            "f:containers": {
                                "k:{\"name\":\"c\"}": {
                                    ".": {}, "f:image": {}, "f:name": {}, "f:resources": {},
                                    "f:ports": {".": {}, "k:{\"containerPort\":80,\"protocol\":\"TCP\"}":
                                        {".": {}, "f:containerPort": {}, "f:protocol": {}}}
                                }
                            },
                            "f:securityContext": {}
                        }
                    }
                }
            }
        })]
    );
}

#[test]
fn changes_move_fields_between_managers() {
    let live = created("a", deployment(json!({"replicas": 1, "paused": true, "minReadySeconds": 3})));
    let mut new = live.clone();
    new.set(&["spec", "replicas"], json!(2));
    new.remove(&["spec", "minReadySeconds"]);
    update(Some(&live), &mut new, &write("b", NOON));
    assert_eq!(
        summary(&new),
        [
            (format!("a Update - {MORNING}"), json!({"f:spec": {"f:paused": {}}})),
            (format!("b Update - {NOON}"), json!({"f:spec": {"f:replicas": {}}})),
        ]
    );
    // A manager that loses everything is gone; the writer's entry grows.
    let live = new;
    let mut new = live.clone();
    new.set(&["spec", "paused"], json!(false));
    update(Some(&live), &mut new, &write("b", "2026-11-24T13:00:00Z"));
    assert_eq!(
        summary(&new),
        [("b Update - 2026-11-24T13:00:00Z".to_owned(), json!({"f:spec": {"f:paused": {}, "f:replicas": {}}}))]
    );
}

#[test]
fn nothing_changes_nothing() {
    let live = created("a", deployment(json!({"replicas": 1})));
    let mut same = live.clone();
    update(Some(&live), &mut same, &write("b", NOON));
    assert_eq!(same, live);
    // A client that does not send the bookkeeping does not delete it.
    let mut same = live.clone();
    same.metadata_mut().remove("managedFields");
    same.metadata_mut().remove("uid");
    same.set(&["metadata", "resourceVersion"], json!("8"));
    update(Some(&live), &mut same, &write("b", NOON));
    assert_eq!(managed(&same), managed(&live));
    // Garbage is ignored.
    let mut garbage = live.clone();
    garbage.set(&["metadata", "managedFields"], json!([{"operation": "Jump"}]));
    update(Some(&live), &mut garbage, &write("b", NOON));
    assert_eq!(managed(&garbage), managed(&live));
}

#[test]
fn tracking_can_be_reset() {
    let live = created("a", deployment(json!({"replicas": 1})));
    for reset in [json!([]), json!([{}])] {
        let mut new = live.clone();
        new.set(&["metadata", "managedFields"], reset.clone());
        new.set(&["spec", "replicas"], json!(5));
        update(Some(&live), &mut new, &write("b", NOON));
        assert!(new.get(&["metadata", "managedFields"]).is_none());
        // It stays off for updates.
        let mut again = new.clone();
        again.set(&["spec", "replicas"], json!(6));
        update(Some(&new), &mut again, &write("b", NOON));
        assert!(again.get(&["metadata", "managedFields"]).is_none());
        // Not through a subresource.
        let mut status = live.clone();
        status.set(&["metadata", "managedFields"], reset);
        update(Some(&live), &mut status, &Write { subresource: "status", ..write("b", NOON) });
        assert_eq!(managed(&status), managed(&live));
    }
}

#[test]
fn status_has_entries_of_its_own() {
    let live = created("a", deployment(json!({"replicas": 1})));
    let mut new = live.clone();
    new.set(&["status"], json!({"replicas": 1, "conditions": [{"type": "Available", "status": "True"}]}));
    update(Some(&live), &mut new, &Write { subresource: "status", ..write("controller", NOON) });
    let entries = summary(&new);
    assert_eq!(entries[0].0, format!("a Update - {MORNING}"));
    assert_eq!(
        entries[1],
        (
            format!("controller Update status {NOON}"),
            json!({"f:status": {"f:conditions": {".": {}, "k:{\"type\":\"Available\"}":
                {".": {}, "f:lastTransitionTime": {}, "f:lastUpdateTime": {}, "f:status": {}, "f:type": {}}},
                "f:replicas": {}}})
        )
    );
}

#[test]
fn who_applies_a_status_owns_nothing_that_its_door_keeps() {
    let mut web = deployment(json!({"replicas": 1}));
    web.set(&["metadata", "labels"], json!({"team": "a"}));
    let live = created("a", web);
    let mut config = deployment(json!({"replicas": 2}));
    config.set(&["metadata"], json!({"name": "web", "labels": {"team": "b"}, "annotations": {"note": "b"}}));
    config.set(&["status"], json!({"replicas": 1}));
    let door = Write { subresource: "status", ..write("b", NOON) };
    let error = apply(Some(&live), &config, &door, false).unwrap_err();
    assert!(error.message.ends_with(r#"conflict with "a" using apps/v1: .metadata.labels.team"#), "{error}");
    let owned = |keeps: &'static [&'static str]| {
        let result = apply(Some(&live), &config, &Write { status_keeps: keeps, ..door }, false).expect("no conflict");
        summary(&result).into_iter().find(|(head, _)| head.starts_with("b ")).expect("an entry").1
    };
    let status = json!({"f:replicas": {}});
    assert_eq!(owned(&["labels"]), json!({"f:metadata": {"f:annotations": {"f:note": {}}}, "f:status": status}));
    assert_eq!(owned(&["annotations", "labels"]), json!({"f:status": status}));
    assert_eq!(owned(ALL_METADATA), json!({"f:status": status}));
}

#[test]
fn a_map_that_loses_its_last_owned_key_is_still_owned() {
    let mut web = deployment(json!({}));
    web.set(&["metadata", "labels"], json!({"app": "web"}));
    let live = created("a", web);
    let mut new = live.clone();
    new.set(&["metadata", "labels", "app"], json!("shop"));
    update(Some(&live), &mut new, &write("b", NOON));
    let entries = summary(&new);
    assert_eq!(entries[0].1, json!({"f:metadata": {"f:labels": {}}}));
    assert_eq!(entries[1].1, json!({"f:metadata": {"f:labels": {"f:app": {}}}}));
}

#[test]
fn what_is_there_twice_is_owned_as_a_whole() {
    let containers = |second: &str| {
        let variable = |value: &str| json!({"name": "PATH", "value": value});
        json!([{"name": "c", "env": [variable("/bin"), variable(second)]}])
    };
    let live = created("a", deployment(json!({"template": {"spec": {"containers": containers("/sbin")}}})));
    let mut new = live.clone();
    new.set(&["spec", "template", "spec", "containers"], containers("/usr/bin"));
    update(Some(&live), &mut new, &write("b", NOON));
    let below = |env: Value| {
        let container = json!({"k:{\"name\":\"c\"}": env});
        json!({"f:spec": {"f:template": {"f:spec": {"f:containers": container}}}})
    };
    let entries = summary(&new);
    assert_eq!(entries[0].1, below(json!({".": {}, "f:env": {}, "f:name": {}})));
    assert_eq!(entries[1].1, below(json!({"f:env": {"k:{\"name\":\"PATH\"}": {}}})));
    // Who leaves one of them owns its fields.
    let mut single = new.clone();
    single.set(&["spec", "template", "spec", "containers"], json!([{"name": "c", "env": [{"name": "PATH"}]}]));
    update(Some(&new), &mut single, &write("c", NOON));
    assert_eq!(summary(&single)[1].1, below(json!({"f:env": {"k:{\"name\":\"PATH\"}": {".": {}, "f:name": {}}}})));
}

#[test]
fn times_stay_where_nothing_else_changes() {
    let config = || deployment(json!({"replicas": 1}));
    let first = apply(None, &config(), &write("one", MORNING), false).expect("applies");
    let old = apply(Some(&stored(first)), &config(), &write("two", NOON), false).expect("applies");
    let later = |index: usize| {
        let mut new = old.clone();
        new.remove(&["metadata", "resourceVersion"]);
        let mut entries = managed(&old);
        let mut entry = entries.remove(index);
        entry["time"] = json!("2026-11-24T18:00:00Z");
        entries.push(entry);
        new.set(&["metadata", "managedFields"], Value::Array(entries));
        new
    };
    for index in 0..2 {
        let mut new = later(index);
        keep_times(&mut new, &old);
        assert_eq!(managed(&new), managed(&old));
        for (path, value) in [(["spec", "replicas"], json!(2)), (["metadata", "generation"], json!(2))] {
            let mut changed = later(index);
            changed.set(&path, value);
            let before = changed.clone();
            keep_times(&mut changed, &old);
            assert_eq!(changed, before, "{path:?}");
        }
    }
}

#[test]
fn old_updaters_are_merged() {
    const NAMES: [&str; 12] = ["m0", "m1", "m2", "m3", "m4", "m5", "m6", "m7", "m8", "m9", "m10", "m11"];
    let mut live = created("creator", deployment(json!({"replicas": 1})));
    for (index, name) in NAMES.iter().enumerate() {
        let mut new = live.clone();
        new.set(&["metadata", "annotations", name], json!("x"));
        update(Some(&live), &mut new, &write(name, &format!("2026-11-24T12:00:{index:02}Z")));
        live = new;
    }
    let entries = summary(&live);
    assert_eq!(entries.len(), MAX_UPDATE_MANAGERS);
    assert_eq!(entries[0].0, "ancient-changes Update - 2026-11-24T12:00:02Z");
    assert_eq!(entries[0].1["f:metadata"]["f:annotations"]["f:m2"], json!({}));
    assert_eq!(entries[0].1["f:spec"]["f:replicas"], json!({}));
    assert_eq!(entries[9].0, "m11 Update - 2026-11-24T12:00:11Z");
}

#[test]
fn apply_creates_and_repeats_without_change() {
    let config = deployment(json!({"replicas": 3, "template": {"metadata": {"labels": {"a": "b"}},
        "spec": {"containers": [{"name": "c", "image": "i"}], "securityContext": {}}}}));
    let new = apply(None, &config, &write("me", MORNING), false).expect("applies");
    assert_eq!(
        summary(&new),
        [(
            format!("me Apply - {MORNING}"),
            json!({"f:spec": {"f:replicas": {}, "f:template": {
                "f:metadata": {"f:labels": {"f:a": {}}},
                "f:spec": {"f:containers": {"k:{\"name\":\"c\"}": {".": {}, "f:image": {}, "f:name": {}}},
                           "f:securityContext": {}}}}})
        )]
    );
    let live = stored(new);
    let mut with_null = config.clone();
    with_null.set(&["metadata", "creationTimestamp"], Value::Null);
    for config in [config, with_null] {
        assert_eq!(apply(Some(&live), &config, &write("me", NOON), false).expect("applies"), live);
    }
}

#[test]
fn conflicts_name_manager_and_field() {
    let live = created("kubectl", deployment(json!({"replicas": 1, "paused": true})));
    let error = apply(Some(&live), &deployment(json!({"replicas": 2})), &write("me", NOON), false).unwrap_err();
    assert_eq!(error.code(), 409);
    assert_eq!(error.message, r#"Apply failed with 1 conflict: conflict with "kubectl" using apps/v1: .spec.replicas"#);
    assert_eq!(error.causes.len(), 1);
    assert_eq!(error.causes[0].reason, "FieldManagerConflict");
    assert_eq!(error.causes[0].message, r#"conflict with "kubectl" using apps/v1"#);
    assert_eq!(error.causes[0].field, ".spec.replicas");

    let config = deployment(json!({"replicas": 2, "paused": false}));
    let error = apply(Some(&live), &config, &write("me", NOON), false).unwrap_err();
    assert_eq!(
        error.message,
        "Apply failed with 2 conflicts: conflicts with \"kubectl\" using apps/v1:\n- .spec.paused\n- .spec.replicas"
    );
    let forced = apply(Some(&live), &config, &write("me", NOON), true).expect("forced");
    assert_eq!(
        summary(&forced),
        [(format!("me Apply - {NOON}"), json!({"f:spec": {"f:paused": {}, "f:replicas": {}}}))]
    );
    // The same value is no conflict, but shared.
    let shared = apply(Some(&live), &deployment(json!({"replicas": 1})), &write("me", NOON), false).expect("shares");
    assert_eq!(summary(&shared).len(), 2);
    assert_eq!(summary(&shared)[0].0, "me Apply - -", "who has changed nothing has no time");
    assert_eq!(shared.get(&["spec"]), live.get(&["spec"]));
}

#[test]
fn what_is_no_longer_applied_goes_unless_owned() {
    let first = deployment(json!({"replicas": 2, "paused": true, "minReadySeconds": 5,
        "template": {"metadata": {"labels": {"a": "1", "b": "2"}},
                     "spec": {"containers": [{"name": "x", "image": "1"}, {"name": "y", "image": "1"}]}}}));
    let live = stored(apply(None, &first, &write("me", MORNING), false).expect("applies"));
    // Somebody else sets a field in a container and co-owns paused.
    let mut new = live.clone();
    new.0["spec"]["template"]["spec"]["containers"][0]["tty"] = json!(true);
    update(Some(&live), &mut new, &write("other", NOON));
    let live = apply(Some(&new), &deployment(json!({"paused": true})), &write("third", NOON), false).expect("shares");

    let second = deployment(json!({"replicas": 2,
        "template": {"metadata": {"labels": {"a": "1"}}, "spec": {"containers": [{"name": "y", "image": "2"}]}}}));
    let result = apply(Some(&live), &second, &write("me", NOON), false).expect("applies");
    // The list element goes with its applier, whatever others set in it.
    assert_eq!(
        result.get(&["spec"]),
        Some(&json!({"replicas": 2, "paused": true,
            "template": {"metadata": {"labels": {"a": "1"}}, "spec": {"containers": [{"name": "y", "image": "2"}]}}}))
    );
}

#[test]
fn removing_the_last_entry_removes_the_map() {
    let mut first = deployment(json!({"replicas": 1}));
    first.set(&["metadata", "labels"], json!({"a": "1"}));
    let live = stored(apply(None, &first, &write("me", MORNING), false).expect("applies"));
    let result = apply(Some(&live), &deployment(json!({"replicas": 1})), &write("me", NOON), false).expect("applies");
    assert!(result.get(&["metadata", "labels"]).is_none());
    assert_eq!(result.uid(), "u1");
}

#[test]
fn lists_merge_by_key_set_and_as_a_whole() {
    let svc =
        |spec: Value| object(json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"}, "spec": spec}));
    let live = stored(
        apply(
            None,
            &svc(json!({"ports": [{"port": 80, "name": "a", "protocol": "TCP"}], "externalIPs": ["1.1.1.1"]})),
            &service("one"),
            false,
        )
        .expect("applies"),
    );
    // The protocol defaults, so this is the same port.
    let same = svc(json!({"ports": [{"port": 80, "name": "a"}, {"port": 81, "name": "b"}]}));
    let result = apply(Some(&live), &same, &service("two"), false).expect("applies");
    assert_eq!(
        result.get(&["spec", "ports"]),
        Some(&json!([{"port": 80, "name": "a", "protocol": "TCP"}, {"port": 81, "name": "b"}]))
    );
    // externalIPs is atomic: any change is a conflict.
    let error = apply(Some(&live), &svc(json!({"externalIPs": ["2.2.2.2"]})), &service("two"), false).unwrap_err();
    assert!(error.message.ends_with(r#"conflict with "one": .spec.externalIPs"#), "{error}");

    let with = |list: Value| {
        let mut object = deployment(json!({}));
        object.set(&["metadata", "finalizers"], list);
        object
    };
    let live = stored(apply(None, &with(json!(["a/a"])), &write("one", MORNING), false).expect("applies"));
    let live = apply(Some(&live), &with(json!(["b/b"])), &write("two", NOON), false).expect("applies");
    assert_eq!(live.finalizers(), ["a/a", "b/b"]);
    assert_eq!(summary(&live)[1].1, json!({"f:metadata": {"f:finalizers": {"v:\"b/b\"": {}}}, "f:spec": {}}));
    let live = apply(Some(&live), &deployment(json!({})), &write("one", NOON), false).expect("applies");
    assert_eq!(live.finalizers(), ["b/b"]);
}

#[test]
fn the_order_of_the_configuration_wins() {
    let names = |list: &[&str]| {
        let list: Vec<Value> = list.iter().map(|name| json!({"name": name})).collect();
        deployment(json!({"template": {"spec": {"containers": list}}}))
    };
    let order = |object: &Object| -> Vec<String> {
        let list = object.get(&["spec", "template", "spec", "containers"]).and_then(Value::as_array);
        list.into_iter().flatten().filter_map(|c| c["name"].as_str().map(str::to_owned)).collect()
    };
    for (live, config, wanted) in [
        (&["a", "b", "c"][..], &["c", "a"][..], &["b", "c", "a"][..]),
        (&["a", "b"], &["x", "a", "b", "y"], &["x", "a", "b", "y"]),
        (&["a", "b", "c"], &["a", "x", "c"], &["a", "b", "x", "c"]),
        (&[], &["b", "a"], &["b", "a"]),
        (&["s", "a"], &["a"], &["s", "a"]),
    ] {
        let before = stored(apply(None, &names(live), &write("one", MORNING), false).expect("applies"));
        let after = apply(Some(&before), &names(config), &write("two", NOON), false).expect("applies");
        assert_eq!(order(&after), wanted, "{live:?} + {config:?}");
    }
}

#[test]
fn malformed_configurations_are_refused() {
    let refuse = |config: Object| apply(None, &config, &write("me", MORNING), false).unwrap_err();
    let error = refuse(deployment(json!({"foo": 1})));
    assert_eq!(error.code(), 400);
    assert_eq!(
        error.message,
        "failed to create typed patch object (default/web; apps/v1, Kind=Deployment): .spec.foo: field not declared in schema"
    );
    let containers = |list: Value| deployment(json!({"template": {"spec": {"containers": list}}}));
    let error = refuse(containers(json!([{"name": "a", "image": 1}, {"name": "a"}, {"image": 2}, null])));
    assert_eq!(
        error.message,
        "failed to create typed patch object (default/web; apps/v1, Kind=Deployment): errors:\n  \
         .spec.template.spec.containers[name=\"a\"].image: expected string, got &value.valueUnstructured{Value:1}\n  \
         .spec.template.spec.containers: duplicate entries for key [name=\"a\"]\n  \
         .spec.template.spec.containers[name=\"\"].image: expected string, got &value.valueUnstructured{Value:2}\n  \
         .spec.template.spec.containers: element 3: associative list with keys may not have a null element"
    );
    let mut config = deployment(json!({}));
    config.set(&["metadata", "managedFields"], json!([]));
    assert_eq!(refuse(config).message, "metadata.managedFields must be nil");
    let live = stored(deployment(json!({})));
    let mut other = deployment(json!({}));
    other.set(&["apiVersion"], json!("apps/v2"));
    let error = apply(Some(&live), &other, &write("me", MORNING), false).unwrap_err();
    assert!(error.message.starts_with("Incorrect version specified in apply patch."), "{error}");
}

#[test]
fn untracked_objects_belong_to_whoever_was_first() {
    let live = stored(deployment(json!({"replicas": 1})));
    let error = apply(Some(&live), &deployment(json!({"replicas": 2})), &write("me", NOON), false).unwrap_err();
    assert!(error.message.contains(r#"conflict with "before-first-apply" using apps/v1: .spec.replicas"#), "{error}");
    let result = apply(Some(&live), &deployment(json!({"replicas": 1})), &write("me", NOON), false).expect("shares");
    assert_eq!(summary(&result).len(), 2);
}

#[test]
fn kubectl_takes_over_from_client_side_apply() {
    let last =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": 1}});
    let mut object = deployment(json!({"replicas": 1, "paused": true}));
    object.set(&["metadata", "annotations"], json!({LAST_APPLIED: last.to_string()}));
    let live = created("kubectl-client-side-apply", object);
    let result =
        apply(Some(&live), &deployment(json!({"replicas": 4})), &write("kubectl", NOON), false).expect("allowed");
    assert_eq!(result.get(&["spec", "replicas"]), Some(&json!(4)));
    assert!(result.annotation(LAST_APPLIED).is_some_and(|text| text.contains("\"replicas\":4")));
    // Not for others, and not for fields kubectl did not apply.
    let config = deployment(json!({"replicas": 4}));
    assert_eq!(apply(Some(&live), &config, &write("me", NOON), false).unwrap_err().code(), 409);
    let config = deployment(json!({"replicas": 4, "paused": false}));
    let error = apply(Some(&live), &config, &write("kubectl", NOON), false).unwrap_err();
    assert!(error.message.ends_with(".spec.paused"), "{error}");
}

#[test]
fn values_without_shape_speak_for_themselves() {
    let custom = |spec: Value| {
        object(json!({"apiVersion": "e.io/v1", "kind": "Thing", "metadata": {"name": "t"}, "spec": spec}))
    };
    let free = |manager| Write { typedef: None, ..write(manager, MORNING) };
    let live = stored(apply(None, &custom(json!({"a": {"x": 1}, "l": [1, 2]})), &free("one"), false).expect("applies"));
    let result = apply(Some(&live), &custom(json!({"a": {"y": 2}})), &free("two"), false).expect("applies");
    assert_eq!(result.get(&["spec"]), Some(&json!({"a": {"x": 1, "y": 2}, "l": [1, 2]})));
    let error = apply(Some(&live), &custom(json!({"l": [1]})), &free("two"), false).unwrap_err();
    assert!(error.message.ends_with(".spec.l"), "{error}");
}

#[test]
fn the_fields_of_a_map_without_shape_go_with_it() {
    let thing = |free: Value| {
        object(json!({"apiVersion": "e.io/v1", "kind": "Thing", "metadata": {"name": "t"}, "free": free}))
    };
    let free = |manager| Write { typedef: None, ..write(manager, MORNING) };
    let live = apply(None, &thing(json!({"a": {"x": 1}})), &free("one"), false).expect("applies");
    let result = apply(Some(&live), &thing(json!(1)), &free("two"), true).expect("applies");
    assert_eq!(summary(&result), [(format!("two Apply - {MORNING}"), json!({"f:free": {}}))]);
}

/// An object of a built-in kind with these fields.
fn of_kind(api_version: &str, kind: &str, fields: Value) -> Object {
    let mut new = object(fields);
    new.set(&["apiVersion"], json!(api_version));
    new.set(&["kind"], json!(kind));
    new.set(&["metadata", "name"], json!("a"));
    new
}

/// A write in the version of an object.
fn write_of(manager: &'static str, object: &Object) -> Write<'static> {
    let (group, version) = crate::resource::split_api_version(object.api_version());
    Write { typedef: builtin().kind(group, version, object.kind()), ..write(manager, MORNING) }
}

fn apply_as(manager: &'static str, live: Option<&Object>, config: &Object) -> Result<Object, StatusError> {
    apply(live, config, &write_of(manager, config), false)
}

/// The entries of one object on another.
fn with_entries(mut object: Object, of: &Object) -> Object {
    object.set(&["metadata", "managedFields"], Value::Array(managed(of)));
    object
}

#[test]
fn a_map_that_is_emptied_stays_with_its_owner() {
    let map = |fields: Value| of_kind("v1", "ConfigMap", fields);
    let live = apply_as("two", None, &map(json!({"data": {"a": "1"}}))).expect("applies");
    let mut live = apply_as("one", Some(&live), &map(json!({"data": {}}))).expect("applies");
    let result = apply_as("two", Some(&live), &map(json!({}))).expect("applies");
    assert_eq!(result.get(&["data"]), None);
    assert_eq!(summary(&result), [("one Apply - -".to_owned(), json!({"f:data": {}}))]);
    // Nor does it take along what is nobody's.
    live.set(&["data", "b"], json!("2"));
    let result = apply_as("two", Some(&live), &map(json!({}))).expect("applies");
    assert_eq!(result.get(&["data"]), Some(&json!({"b": "2"})));
}

fn autoscaler(version: &str, spec: Value) -> Object {
    of_kind(&format!("autoscaling/{version}"), "HorizontalPodAutoscaler", json!({"spec": spec}))
}

fn cpu_metrics(percent: u8) -> Value {
    let target = json!({"type": "Utilization", "averageUtilization": percent});
    json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}])
}

#[test]
fn a_field_is_owned_under_its_name_in_either_version() {
    let old = apply_as("one", None, &autoscaler("v1", json!({"targetCPUUtilizationPercentage": 50}))).expect("applies");
    let live = with_entries(autoscaler("v2", json!({"metrics": cpu_metrics(50)})), &old);
    let mut other = autoscaler("v2", json!({"metrics": cpu_metrics(60)}));
    let error = apply_as("two", Some(&live), &other).unwrap_err();
    assert!(error.message.ends_with("\"one\": .spec.targetCPUUtilizationPercentage"), "{error}");

    let write = write_of("two", &other);
    update(Some(&live), &mut other, &write);
    assert_eq!(summary(&other), [(format!("two Update - {MORNING}"), json!({"f:spec": {"f:metrics": {}}}))]);

    // What its owner no longer says goes, under whichever name.
    let moved = apply_as("one", Some(&live), &autoscaler("v2", json!({"maxReplicas": 3}))).expect("applies");
    assert_eq!(moved.get(&["spec"]), Some(&json!({"maxReplicas": 3})));
}

#[test]
fn ownership_does_not_reach_into_another_group() {
    let core = apply_as("one", None, &of_kind("v1", "Event", json!({"reason": "a"}))).expect("applies");
    let event = |reason: &str| of_kind("events.k8s.io/v1", "Event", json!({"reason": reason}));
    let result = apply_as("two", Some(&with_entries(event("a"), &core)), &event("b")).expect("no conflict");
    assert_eq!(summary(&result), [(format!("two Apply - {MORNING}"), json!({"f:reason": {}}))]);
}

#[test]
fn nobody_owns_the_list_of_the_conditions_of_a_definition() {
    let definition =
        |status: Value| of_kind("apiextensions.k8s.io/v1", "CustomResourceDefinition", json!({"status": status}));
    let (live, new) = (definition(json!({})), definition(json!({"conditions": [{"type": "A"}]})));
    let changes = Write { subresource: "status", ..write_of("a", &new) }.changes(Some(&live.0), &new.0);
    let owned = json!({"f:status": {"f:conditions": {"k:{\"type\":\"A\"}": {".": {}, "f:lastTransitionTime": {}, "f:type": {}}}}});
    assert_eq!(Value::Object(changes.added), owned);
}

#[test]
fn names_of_managers() {
    assert_eq!(manager_name("me", "kubectl/v1.32"), "me");
    assert_eq!(manager_name("", "kubectl/v1.32 (linux)"), "kubectl");
    assert_eq!(manager_name("", "curl"), "curl");
    assert_eq!(manager_name("", &"ü".repeat(100)).len(), 128);
    assert_eq!(manager_name("", "a\u{7}b/1"), "ab");
}

/// Every upstream sample goes through create, apply and update.
#[test]
fn upstream_samples_round_trip() {
    let Some(folder) = std::env::var_os("BARQUE_UPSTREAM") else {
        barque_prerequisites::not_run("needs Kubernetes' files in BARQUE_UPSTREAM (see docs/internals/conformance.md)");
        return;
    };
    let mut seen = 0;
    for entry in std::fs::read_dir(std::path::Path::new(&folder).join("roundtrip")).expect("readable") {
        let path = entry.expect("readable").path();
        if path.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        let bytes = std::fs::read(&path).expect("readable");
        let value = schema::decode_json(&bytes, schema::Limits::default()).expect("decodes").value;
        let mut sample = object(value);
        let (group, version) = crate::resource::split_api_version(sample.api_version());
        let Some(typedef) = builtin().kind(group, version, sample.kind()) else { continue };
        if typedef.field("metadata").is_none() || sample.kind().ends_with("List") {
            continue;
        }
        sample.metadata_mut().remove("managedFields");
        seen += 1;
        let write = Write { typedef: Some(typedef), has_status: false, ..write("me", MORNING) };
        let later = Write { now: NOON.parse().expect("a time"), ..write };
        let mut created = sample.clone();
        update(None, &mut created, &write);
        let mut again = created.clone();
        update(Some(&created), &mut again, &later);
        assert_eq!(again, created, "{}", path.display());

        let applied = apply(None, &sample, &write, false).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        let again = apply(Some(&applied), &sample, &later, false).expect("applies");
        assert_eq!(again, applied, "{}", path.display());
        let mut bare = applied.clone();
        bare.metadata_mut().remove("managedFields");
        assert_eq!(bare, sample, "{}", path.display());
        // Owned by two: nothing goes when one of them lets go.
        let shared = apply(Some(&applied), &sample, &Write { manager: "other", ..later }, false).expect("shares");
        let mut empty = Object::default();
        for key in ["apiVersion", "kind"] {
            empty.set(&[key], sample.0[key].clone());
        }
        let mut left = apply(Some(&shared), &empty, &later, false).expect("lets go");
        left.metadata_mut().remove("managedFields");
        assert_eq!(left, sample, "{}", path.display());
    }
    assert!(seen > 50, "only {seen} samples were of a known kind");
}

#[test]
fn policies_may_not_replace_what_they_do_not_know() {
    let shape = builtin().kind("apps", "v1", "Deployment").expect("a kind");
    let check = |spec: Value| check_mutation(&deployment(spec), shape);
    let pod = |container: Value| json!({"template": {"spec": {"containers": [container]}}});
    assert_eq!(check(json!({"replicas": 3})), Ok(()));
    assert_eq!(check(pod(json!({"name": "a", "image": "b", "env": [{"name": "c", "value": "d"}]}))), Ok(()));
    assert_eq!(
        check(pod(json!({"name": "a", "args": ["b"]}))),
        Err("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: \
             .spec.template.spec.containers[0].args"
            .to_owned())
    );
    assert_eq!(
        check(json!({"selector": {"matchLabels": {"a": "b"}}})),
        Err("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.selector".to_owned())
    );
    assert_eq!(
        check(json!({"nope": 1})),
        Err("failed to convert patch object to typed object: .spec.nope: field not declared in schema".to_owned())
    );
}

#[test]
fn the_spec_of_a_certificate_request_has_no_manager() {
    let typedef = crate::schema::builtin().kind("certificates.k8s.io", "v1", "CertificateSigningRequest");
    let write = Write {
        manager: "m",
        subresource: "",
        typedef,
        has_status: true,
        status_keeps: &[],
        now: Timestamp::UNIX_EPOCH,
    };
    let mut request = object(json!({"metadata": {"labels": {"a": "b"}}, "spec": {"signerName": "a.b/c"}}));
    update(None, &mut request, &write);
    let fields = &request.0["metadata"]["managedFields"][0]["fieldsV1"];
    assert!(fields["f:metadata"].is_object() && fields["f:spec"].is_null(), "{fields}");
}

#[test]
fn an_update_owns_unset_nulls_without_blocking_an_apply() {
    let by = |manager| Write { typedef: builtin().kind("", "v1", "Event"), ..write(manager, MORNING) };
    let event = |series: Value| object(json!({"apiVersion": "v1", "kind": "Event", "series": series}));
    let mut unset = event(json!({}));
    update(None, &mut unset, &by("ann"));
    assert_eq!(summary(&unset)[0].1, json!({"f:series": {".": {}, "f:lastObservedTime": {}}}));

    let config = event(json!({"lastObservedTime": "2026-11-24T08:00:00.000000Z"}));
    let applied = apply(Some(&unset), &config, &by("bob"), false).expect("no conflict");
    assert_eq!(summary(&applied)[1].1, json!({"f:series": {}}));

    let mut timed = event(json!({"lastObservedTime": "2026-11-24T09:00:00.000000Z"}));
    update(Some(&unset), &mut timed, &by("ann"));
    assert_eq!(apply(Some(&timed), &config, &by("bob"), false).expect_err("it is set").reason, Reason::Conflict);

    let mut cleared = event(json!({}));
    update(Some(&timed), &mut cleared, &by("kim"));
    assert_eq!(summary(&cleared)[1].1, json!({"f:series": {"f:lastObservedTime": {}}}));

    let mut removed = cleared.clone();
    removed.remove(&["series"]);
    update(Some(&cleared), &mut removed, &by("kim"));
    assert!(managed(&removed).is_empty(), "{removed:?}");
}

#[test]
fn a_set_that_a_client_writes_is_normalized() {
    let live = created("ann", deployment(json!({"replicas": 1})));
    let mut new = live.clone();
    new.metadata_mut()["managedFields"][0]["fieldsV1"]["f:spec"]["f:replicas"] = json!({".": {}});
    update(Some(&live), &mut new, &write("bob", NOON));
    assert_eq!(new, live);
}
