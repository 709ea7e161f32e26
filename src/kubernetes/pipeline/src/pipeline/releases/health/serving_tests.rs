//! Releases whose workloads are up, and that may still not serve what they declare.

use barque_runtime::forecast::{Forecast, Forecasts, TakenPort};
use barque_store::{Draft, Key, ObjectName, Op};
use serde_json::json;

use super::*;
use crate::pipeline::releases::record::{Changed, Member, Release};

/// The objects in the namespace `ns` are the release's.
#[derive(Default)]
struct Scene {
    snapshot: Snapshot,
    members: Vec<Member>,
    forecasts: Forecasts,
}

impl Scene {
    fn with(mut self, storage: &str, path: &str, mut object: Value) -> Self {
        let (namespace, name) = path.split_once('/').unwrap_or(("ns", path));
        for (field, value) in [("namespace", namespace), ("name", name), ("uid", name)] {
            object["metadata"][field] = json!(value);
        }
        let [storage, namespace, name, display] = [storage, namespace, name, name].map(str::to_owned);
        let member = Member { applied: namespace == "ns", storage, namespace, name, display, ..Member::default() };
        self.snapshot.stage(&Op::Put(member.key(), Draft::encode(&Object::from_value(object).unwrap())));
        self.members.push(member);
        self
    }

    /// The Service `web`, and a Pod with a port named `http`.
    fn service(spec: Value) -> Self {
        let pod = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"ports": [{"name": "http"}]}]}});
        Self::default().with(PODS, "pod", pod).with(SERVICES, "web", json!({"spec": spec}))
    }

    fn forecast(mut self, namespace: &str, name: &str, is_served: bool, taken: Vec<TakenPort>) -> Self {
        let forecast = Forecast { is_served, taken, ..Forecast::default() };
        self.forecasts.insert(ObjectName::new(namespace, name), forecast);
        self
    }

    fn with_addon(self, available: u8) -> Self {
        let deployment = json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": "barque"}},
            "status": {"availableReplicas": available}});
        self.with(DEPLOYMENTS, "kube-system/traefik", deployment).forecast("kube-system", "traefik", true, vec![])
    }

    /// The first problem or else warning starts with this text.
    #[track_caller]
    fn check(&self, expected: &str) {
        let found = serving::unserved(&self.snapshot, &self.members, &self.forecasts);
        let text = match (found.problems.first(), found.warnings.first()) {
            (Some((_, Health::Waiting(why))), _) => format!("waits: {why}"),
            (Some((_, Health::Failed(why))), _) => format!("fails: {why}"),
            (_, Some(warning)) => format!("warns: {warning}"),
            _ => "serves".to_owned(),
        };
        assert!(text.starts_with(expected), "{text}");
    }
}

fn port_80_of(namespace: &str, name: &str) -> TakenPort {
    TakenPort {
        number: 80,
        protocol: "TCP".to_owned(),
        user: format!("Service {namespace}/{name}"),
        holder: Some(Key::new(SERVICES, namespace, name)),
        is_temporary: false,
        alternative: Some(8080),
    }
}

#[test]
fn a_load_balancer_is_awaited_only_where_barque_serves_it() {
    let scene = || Scene::service(json!({"type": "LoadBalancer"}));
    scene().check("warns: web: it has no address");
    scene().forecast("ns", "web", false, vec![]).check("waits: it has no address yet");
    scene().forecast("ns", "web", true, vec![]).check("serves");
    let taken = scene().forecast("ns", "web", false, vec![port_80_of("blog", "web")]);
    taken.check("fails: port 80/TCP is used by another namespace");
    let mut original = port_80_of("blog", "web");
    (original.holder, original.is_temporary) = (None, true);
    scene().forecast("ns", "web", false, vec![original]).check("waits: port 80/TCP is used by");
    let conditions =
        json!([{"type": "NetworkUnavailable", "status": "False", "reason": barque_api::machine::NO_SERVICES}]);
    Scene::service(json!({"type": "LoadBalancer", "ports": [{"port": 80, "protocol": "TCP"}]}))
        .with("nodes", "/n", json!({"status": {"conditions": conditions}}))
        .check("warns: web: it gets no address, because the agents lack root or nftables; reach it with `kubectl -n ns port-forward service/web 8080:80`");
    let external = Scene::service(json!({"type": "LoadBalancer", "externalIPs": ["192.0.2.1"]}));
    external.forecast("ns", "web", false, vec![port_80_of("blog", "web")]).check("serves");
}

#[test]
fn a_service_needs_a_usable_target_port() {
    for (label, ports, expected) in [
        ("b", json!([{"targetPort": "http"}, {"targetPort": 81}]), "serves"),
        ("b", json!([{"targetPort": "htp"}]), "fails: no container has a port named \"htp\""),
        ("b", json!([{"targetPort": "http", "protocol": "UDP"}]), "fails: no container"),
        ("b", json!([{"targetPort": "http"}, {"targetPort": "metrics"}]), "warns: web: no container"),
        ("c", json!([{"targetPort": "http"}]), "warns: web: it selects no Pod"),
    ] {
        Scene::service(json!({"selector": {"a": label}, "ports": ports})).check(expected);
    }
}

#[test]
fn a_service_without_pods_fails_only_if_its_selector_is_wrong() {
    let service = |selector: Value| json!({"spec": {"selector": selector}});
    let idle = |app: &str| json!({"spec": {"replicas": 0, "template": {"metadata": {"labels": {"app": app}}}}});
    let scene = |it: Value| Scene::default().with(DEPLOYMENTS, "web", idle("web")).with(SERVICES, "web", it);
    let wrong = || scene(service(json!({"app": "db"})));
    wrong().check("waits: it selects no Pod");
    scene(service(json!({"name": "web"}))).check("waits: it selects no Pod");
    scene(service(json!({"app": "web"}))).check("serves");
    scene(service(json!({"app": "web", "role": "leader"}))).check("warns");
    scene(json!({"spec": {"selector": {"app": "db"}, "clusterIP": "None"}})).check("warns");
    wrong().with("clusters.postgresql.cnpg.io", "db", json!({})).check("warns");
    wrong().with(SERVICES, "right", service(json!({"app": "web"}))).check("warns");
    let mut of_another_release = wrong().with(DEPLOYMENTS, "db", idle("db"));
    of_another_release.members.pop();
    of_another_release.check("warns");
}

#[test]
fn an_ingress_needs_its_backends_and_a_running_addon() {
    let scene = |name: &str, port: u16, addresses: Value| {
        let ingress = json!({"spec": {"defaultBackend": {"service": {"name": name, "port": {"number": port}}}},
            "status": {"loadBalancer": {"ingress": addresses}}});
        Scene::service(json!({"ports": [{"port": 80}]})).with(INGRESSES, "site", ingress)
    };
    scene("wbe", 80, json!([{}])).check("waits: the Service wbe does not exist");
    scene("web", 81, json!([{}])).check("fails: the Service web has no port 81");
    scene("web", 80, json!([])).check("warns: site: it has no address");
    scene("web", 80, json!([])).with_addon(1).check("waits: it has no address yet");
    scene("web", 80, json!([{}])).with_addon(0).check("waits: the ingress add-on does not serve");
    scene("web", 80, json!([{}])).with_addon(1).check("serves");
}

#[test]
fn a_claim_is_bound_unless_it_waits_for_a_consumer() {
    for (class, mode, phase, expected) in [
        ("disk", "Immediate", "Bound", "serves"),
        ("disk", "Immediate", "Pending", "waits"),
        ("disk", "WaitForFirstConsumer", "Pending", "serves"),
        ("disk", "WaitForFirstConsumer", "Lost", "fails"),
        ("dsk", "Immediate", "Pending", "waits: it is not bound, and the StorageClass dsk"),
        ("", "Immediate", "Pending", "warns"),
    ] {
        let claim = json!({"spec": {"storageClassName": class}, "status": {"phase": phase}});
        let scene = Scene::default().with("storageclasses.storage.k8s.io", "/disk", json!({"volumeBindingMode": mode}));
        scene.with("persistentvolumeclaims", "data", claim).check(expected);
    }
}

#[test]
fn an_ingress_fails_only_if_the_add_on_refuses_its_requests() {
    let flags = ["--entrypoints.web.address=:80", "--entrypoints.websecure.address=:443"];
    let pod = json!({"spec": {"containers": [{"args": flags, "env": [{"name": "BARQUE_STRICT"}]}]}});
    let addon = json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": "barque"}}, "spec": {"template": pod}});
    let ingress = |path: &str, annotations: Value| {
        let rule = json!({"host": "a.test", "http": {"paths": [{"path": path, "pathType": "Prefix"}]}});
        json!({"metadata": {"annotations": annotations}, "spec": {"rules": [rule]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}})
    };
    for (middleware, expected) in
        [("retry@file", "warns: admin: it restricts only HTTPS"), ("typo", "waits: its restrictions are not enforced")]
    {
        let restricted = json!({"traefik.ingress.kubernetes.io/router.middlewares": middleware,
            "traefik.ingress.kubernetes.io/router.entrypoints": "websecure"});
        Scene::default()
            .with(DEPLOYMENTS, "kube-system/traefik", addon.clone())
            .with("ingresses.networking.k8s.io", "admin", ingress("/admin", restricted))
            .with("ingresses.networking.k8s.io", "root", ingress("/", json!({})))
            .check(expected);
    }
}

#[test]
fn a_refusal_has_the_compose_lines_that_fix_it() {
    let service = json!({"spec": {"ports": [{"port": 80, "protocol": "TCP", "targetPort": 3000}]},
        "metadata": {"name": "web-published", "namespace": "shop", "labels": {"app.kubernetes.io/part-of": "shop"}}});
    let (scene, service) = (Scene::default().with_addon(1), Object::from_value(service).unwrap());
    let expected = "port 80/TCP is used by the ingress add-on
  Publish another port:
    ports:
      - \"8080:3000\"  # instead of 80
  Or, for HTTP, remove the port and let the ingress add-on route a host name:
    labels:
      traefik.http.routers.web.rule: Host(`shop.example.com`)
      traefik.http.services.web.loadbalancer.server.port: 3000
  Or pass --waive ingress-ports to publish it at a port that the cluster chooses.";
    assert_eq!(
        ports::refusal(&scene.snapshot, &service, &[&port_80_of("kube-system", "traefik")], |_| false),
        expected
    );
}

#[test]
fn a_container_is_stale_if_what_it_read_at_its_start_has_changed() {
    let variable = |key: &str| json!({"env": [{"valueFrom": {"configMapKeyRef": {"name": "settings", "key": key}}}]});
    let mount = |path: &str| json!({"volumeMounts": [{"name": "files", "subPath": path}]});
    for (container, started, expected) in [
        (json!({"envFrom": [{"configMapRef": {"name": "settings"}}]}), 5, 1),
        (variable("changed"), 5, 1),
        (variable("changed"), 15, 0),
        (variable("same"), 5, 0),
        (mount("changed"), 5, 1),
        (mount("same"), 5, 0),
        (mount(""), 5, 0),
    ] {
        let state = json!({"running": {"startedAt": Timestamp::from_second(started).unwrap().to_string()}});
        let pod = json!({"status": {"containerStatuses": [{"name": "", "state": state}]},
            "spec": {"containers": [container], "volumes": [{"name": "files", "configMap": {"name": "settings"}}]}});
        let settings = |value: &str| json!({"data": {"changed": value, "same": "1"}});
        let scene = Scene::default().with("configmaps", "settings", settings("2")).with(PODS, "pod", pod);
        let Scene { mut snapshot, members, .. } = scene.with("namespaces", "/ns", json!({}));
        let change = Changed { member: members[0].clone(), before: Some(settings("1")), ..Changed::default() };
        let [namespace, namespace_uid, name] = ["ns", "ns", "shop"].map(str::to_owned);
        let first = Release { namespace, namespace_uid, name, created: 10, changed: 1, ..Release::default() };
        // Applying the same files again does not hide it.
        let head = Release { revision: 1, created: 20, changed: 0, objects: members, ..first.clone() };
        for op in [first.put(), first.put_contents(&vec![change]), head.put()] {
            snapshot.stage(&op);
        }
        assert_eq!(stale_configuration(&snapshot, &head).unwrap().len(), expected, "{container} at {started}");
    }
}
