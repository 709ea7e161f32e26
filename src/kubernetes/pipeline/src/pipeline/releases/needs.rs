//! What an object needs in order to work, so that no prune or rollback takes that away. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use barque_api::validation::Fields as _;
use barque_api::{Object, crd};
use barque_store::Key;
use serde_json::Value;

use super::health::JOBS;
use super::protect::{CLAIMS, has_finished, mentions};
use crate::admission::ACCOUNTS;

pub const SERVICES: &str = "services";
pub const STORAGE_CLASSES: &str = "storageclasses.storage.k8s.io";
const CONFIG_MAPS: &str = "configmaps";
const SECRETS: &str = "secrets";
const RBAC: &str = "rbac.authorization.k8s.io";
/// The resources that have a Pod template.
pub const TEMPLATED: [&str; 5] = ["deployments.apps", "statefulsets.apps", "daemonsets.apps", "cronjobs.batch", JOBS];
/// Those through which the API server calls a Service.
pub const CALLERS: [&str; 4] = [
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "apiservices.apiregistration.k8s.io",
    crd::STORAGE,
];

/// What a request does to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is as the request wants it, or none of its business.
    Stays,
    /// It was to be deleted or restored, and is left alone.
    Kept,
    Deleted,
}

/// The objects around a request, as it would leave them.
pub type Outlook = BTreeMap<Key, (Fate, Arc<Object>)>;

fn template<'a>(key: &Key, object: &'a Object) -> Option<&'a Value> {
    match &*key.resource {
        "cronjobs.batch" => object.get(&["spec", "jobTemplate", "spec", "template"]),
        resource => object.get(&["spec", "template"]).filter(|_| TEMPLATED.contains(&resource)),
    }
}

pub(in crate::pipeline) fn pod_spec<'a>(key: &Key, object: &'a Object) -> Option<&'a Value> {
    match &*key.resource {
        "pods" => object.get(&["spec"]),
        JOBS if has_finished(object) => None,
        _ => template(key, object)?.get("spec"),
    }
}

/// Resources and names. What is optional is not needed.
fn of_pod(spec: &Value) -> Vec<(&'static str, &str)> {
    let mut found = vec![(ACCOUNTS, spec.text("serviceAccountName"))];
    let mut sources: Vec<(&str, &Value)> = spec.list("imagePullSecrets").iter().map(|it| (SECRETS, it)).collect();
    for volume in spec.list("volumes") {
        for source in volume.at("projected").list("sources").iter().chain([volume]) {
            sources.extend([(CONFIG_MAPS, source.at("configMap")), (SECRETS, source.at("secret"))]);
        }
    }
    for container in spec.list("containers").iter().chain(spec.list("initContainers")) {
        for source in container.list("envFrom") {
            sources.extend([(CONFIG_MAPS, source.at("configMapRef")), (SECRETS, source.at("secretRef"))]);
        }
        for source in container.list("env").iter().map(|variable| variable.at("valueFrom")) {
            sources.extend([(CONFIG_MAPS, source.at("configMapKeyRef")), (SECRETS, source.at("secretKeyRef"))]);
        }
    }
    for (resource, source) in sources.into_iter().filter(|(_, source)| !source.flag("optional")) {
        found.extend([(resource, source.text("name")), (resource, source.text("secretName"))]);
    }
    found
}

/// The objects that an object names, and cannot do without.
pub fn references(key: &Key, object: &Object) -> Vec<Key> {
    let local = |resource: &str, name: &str| Key::new(resource, &*key.object.namespace, name);
    let mut found = Vec::new();
    if let Some(spec) = pod_spec(key, object) {
        found.extend(of_pod(spec).into_iter().map(|(resource, name)| local(resource, name)));
        found.push(Key::new("priorityclasses.scheduling.k8s.io", "", spec.text("priorityClassName")));
        found.push(Key::new("runtimeclasses.node.k8s.io", "", spec.text("runtimeClassName")));
        found.push(local(SERVICES, object.text(&["spec", "serviceName"])));
    }
    let spec = object.at("spec");
    if CALLERS.contains(&&*key.resource) {
        let clients = object.list("webhooks").iter().chain([spec.at("conversion").at("webhook")]);
        let services = clients.map(|it| it.at("clientConfig")).chain([spec]).map(|it| it.at("service"));
        found.extend(services.map(|it| Key::new(SERVICES, it.text("namespace"), it.text("name"))));
    } else if &*key.resource == "ingresses.networking.k8s.io" {
        let paths = spec.list("rules").iter().flat_map(|rule| rule.at("http").list("paths"));
        let backends = paths.map(|path| path.at("backend")).chain([spec.at("defaultBackend")]);
        found.extend(backends.map(|backend| local(SERVICES, backend.at("service").text("name"))));
        found.extend(spec.list("tls").iter().map(|tls| local(SECRETS, tls.text("secretName"))));
    } else if key.resource.ends_with(RBAC) {
        let role = object.at("roleRef");
        found.push(match role.text("kind") {
            "Role" => local(&format!("roles.{RBAC}"), role.text("name")),
            _ => Key::new(format!("clusterroles.{RBAC}"), "", role.text("name")),
        });
    }
    let claims = spec.list("volumeClaimTemplates").iter().map(|claim| claim.at("spec"));
    let claims = claims.chain((&*key.resource == CLAIMS).then_some(spec));
    found.extend(claims.map(|claim| Key::new(STORAGE_CLASSES, "", claim.text("storageClassName"))));
    found.retain(|key| !key.object.name.is_empty());
    found
}

fn selects(service: (&Key, &Object), key: &Key, workload: &Object) -> bool {
    let selector = service.1.get(&["spec", "selector"]).and_then(Value::as_object).filter(|it| !it.is_empty());
    let labels = template(key, workload).map(|template| template.at("metadata").at("labels"));
    let matches = selector.zip(labels).is_some_and(|(all, labels)| all.iter().all(|(name, it)| labels.at(name) == it));
    matches && service.0.object.namespace == key.object.namespace
}

/// What an object that is kept needs although it does not name it, or in a way that Barque does not know.
fn supporters(key: &Key, object: &Object, outlook: &Outlook) -> Vec<Key> {
    let all = || outlook.iter().map(|(key, (fate, object))| (key, *fate, &**object));
    let found: Vec<_> = match &*key.resource {
        SERVICES => all().filter(|(other, _, workload)| selects((key, object), other, workload)).collect(),
        ACCOUNTS => {
            let is_it = |subject: &Value, binding: &Key| {
                let namespace = Some(subject.text("namespace")).filter(|name| !name.is_empty());
                subject.text("kind") == "ServiceAccount"
                    && subject.text("name") == &*key.object.name
                    && namespace.unwrap_or(&binding.object.namespace) == &*key.object.namespace
            };
            let binds = |other: &Key, binding: &Object| binding.list("subjects").iter().any(|it| is_it(it, other));
            all().filter(|(other, _, binding)| other.resource.ends_with(RBAC) && binds(other, binding)).collect()
        }
        _ if is_custom(object) => all()
            .filter(|(other, ..)| [CONFIG_MAPS, SECRETS, ACCOUNTS, SERVICES].contains(&&*other.resource))
            .filter(|(other, ..)| other.object.namespace == key.object.namespace)
            .filter(|(other, ..)| mentions(object.at("spec"), &other.object.name))
            .collect(),
        _ => Vec::new(),
    };
    let is_served = &*key.resource == SERVICES && found.iter().any(|(_, fate, _)| *fate != Fate::Deleted);
    found.into_iter().filter(|_| !is_served).map(|(key, ..)| key.clone()).collect()
}

fn is_custom(object: &Object) -> bool {
    let group = barque_api::resource::split_api_version(object.api_version()).0;
    group.contains('.') && !group.ends_with(".k8s.io")
}

/// The objects that must not be deleted after all, each with one that needs it.
pub fn spared(outlook: &Outlook) -> BTreeMap<Key, Key> {
    let mut queue: Vec<&Key> = outlook.iter().filter(|(_, (fate, _))| *fate != Fate::Deleted).map(|it| it.0).collect();
    let mut spared = BTreeMap::new();
    while let Some(key) = queue.pop() {
        let (fate, object) = &outlook[key];
        let mut needed: BTreeSet<Key> = references(key, object).into_iter().collect();
        if *fate != Fate::Stays {
            needed.extend(supporters(key, object, outlook));
        }
        for (other, (fate, _)) in needed.iter().filter_map(|other| outlook.get_key_value(other)) {
            if *fate == Fate::Deleted && !spared.contains_key(other) {
                spared.insert(other.clone(), key.clone());
                queue.push(other);
            }
        }
    }
    spared
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_kept_webhook_keeps_all_that_answers_it() {
        let pod = json!({"serviceAccountName": "robot", "volumes": [{"secret": {"secretName": "tls"}}], "containers": [
            {"name": "unused", "envFrom": [{"configMapRef": {"name": "extra", "optional": true}}]}]});
        let binding = json!({"roleRef": {"kind": "Role", "name": "reader"},
                             "subjects": [{"kind": "ServiceAccount", "name": "robot"}]});
        let (bindings, roles) = (format!("rolebindings.{RBAC}"), format!("roles.{RBAC}"));
        let objects = [
            (SERVICES, "web", json!({"spec": {"selector": {"app": "web"}}})),
            (TEMPLATED[0], "web", json!({"spec": {"template": {"metadata": {"labels": {"app": "web"}}, "spec": pod}}})),
            (SECRETS, "tls", json!({})),
            (ACCOUNTS, "robot", json!({})),
            (bindings.as_str(), "robot", binding),
            (roles.as_str(), "reader", json!({})),
            (CONFIG_MAPS, "extra", json!({})),
            (CONFIG_MAPS, "unused", json!({})),
        ];
        let object = |value: Value| Arc::new(Object::from_value(value).unwrap());
        let mut outlook: Outlook =
            objects.map(|(resource, name, it)| (Key::new(resource, "n", name), (Fate::Deleted, object(it)))).into();
        assert_eq!(spared(&outlook).len(), 0);
        let webhook = json!({"webhooks": [{"clientConfig": {"service": {"namespace": "n", "name": "web"}}}]});
        outlook.insert(Key::new(CALLERS[0], "", "checker"), (Fate::Kept, object(webhook)));
        let names: Vec<String> = spared(&outlook).keys().map(|key| key.object.name.to_string()).collect();
        assert_eq!(names, ["web", "robot", "reader", "tls", "robot", "web"]);

        // Whoever leaves a Service in the files may still remove its workload.
        outlook.get_mut(&Key::new(SERVICES, "n", "web")).unwrap().0 = Fate::Stays;
        assert_eq!(spared(&outlook).len(), 0);
    }
}
