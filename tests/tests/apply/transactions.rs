//! What the objects of one request see of each other, and what a failure leaves.

use std::collections::BTreeSet;

use barque_tests::{Client, Cluster};
use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};

use super::{apply, config_map, find, new_namespace, object, rejected, request, results};

pub async fn failures(client: &Client) {
    let objects = [
        new_namespace("failures"),
        config_map("good", "1"),
        config_map("Bad", "1"),
        config_map("good", "2"),
        object("apps/v1beta1/Deployment", "old", json!({})),
        object("v1/ConfigMap", "typo", json!({"date": {}})),
        config_map("", "1"),
        json!("text"),
    ];
    let expected = [
        (2, "configmap/Bad"),
        (3, "duplicate of items[1]"),
        (4, "use apiVersion apps/v1"),
        (5, "date"),
        (6, "metadata.name is required"),
        (7, "not an object"),
    ];
    rejected(apply(client, "failures", &objects).await, 422, &expected);
    let status = apply(client, "failures", &objects).await.expect(422).json();
    let details = json!({"name": "configmap/good", "duplicateOf": "items[1]", "isFieldConflict": false});
    assert_eq!(status["details"]["causes"][1]["details"], details);
    assert_eq!(results(apply(client, "failures&dryRun=All", &objects[..2]).await), "created created");
    apply(client, "failures&dryrun=All", &objects[..2]).await.expect_reason(400, "BadRequest");
    assert_eq!(find(client, "failures").await, None);

    assert_eq!(results(apply(client, "failures", &objects[..2]).await), "created created");
    let changed = [new_namespace("failures"), config_map("good", "2")];
    for query in ["failures&dryRun=All", "failures"] {
        assert_eq!(results(apply(client, query, &changed).await), "unchanged configured");
    }
}

pub async fn namespace(client: &Client) {
    let pod = |name: &str, mut spec: Value| {
        spec["containers"] = json!([{"name": "main", "image": "none"}]);
        object("v1/Pod", name, json!({"spec": spec}))
    };
    let labels = json!({"pod-security.kubernetes.io/enforce": "baseline"});
    let objects = [
        pod("host", json!({"hostPID": true})),
        pod("plain", json!({})),
        pod("robot", json!({"serviceAccountName": "robot"})),
        object("v1/ServiceAccount", "robot", json!({"imagePullSecrets": [{"name": "registry"}]})),
        object("v1/LimitRange", "range", json!({"spec": {"limits": [{"type": "Container", "default": {"cpu": "1"}}]}})),
        object("v1/Namespace", "fresh", json!({"metadata": {"labels": labels}})),
    ];
    rejected(apply(client, "fresh", &objects).await, 403, &[(0, "violates PodSecurity")]);
    assert_eq!(find(client, "fresh/serviceaccounts/default").await, None);
    assert_eq!(results(apply(client, "fresh", &objects[1..]).await), ["created"; 5].join(" "));
    assert!(find(client, "fresh/serviceaccounts/default").await.is_some());
    let robot = find(client, "fresh/pods/robot").await.unwrap();
    assert_eq!(robot["spec"]["imagePullSecrets"][0]["name"], "registry");
    assert_eq!(robot["spec"]["containers"][0]["resources"]["limits"]["cpu"], "1");
}

pub async fn quota(cluster: &Cluster) {
    let client = &cluster.client();
    let secret = |number: usize| object("v1/Secret", &format!("s{number}"), json!({}));
    let limit = |count: &str| object("v1/ResourceQuota", "q", json!({"spec": {"hard": {"secrets": count}}}));
    let objects = [secret(0), secret(1), secret(2), limit("2"), new_namespace("quota")];
    rejected(apply(client, "quota", &objects).await, 403, &[(2, "exceeded quota")]);
    let _ = apply(client, "quota", &objects[1..]).await.expect(200);
    assert_eq!(results(apply(client, "quota", &[secret(0), limit("8")]).await), "created configured");

    // Room for five: two of these pairs fit, on whichever masters.
    let masters = cluster.clients();
    let pairs = (0..6).map(|n| request(&masters[n % 3], "quota", &[secret(10 + n), secret(20 + n)]).send());
    let mut codes: Vec<u16> = join_all(pairs).await.into_iter().map(|sent| sent.unwrap().status.as_u16()).collect();
    codes.sort_unstable();
    assert_eq!(codes, [200, 200, 403, 403, 403, 403]);
    assert_eq!(find(client, "quota/secrets").await.unwrap()["items"].as_array().unwrap().len(), 7);
    assert_eq!(find(client, "quota/resourcequotas/q").await.unwrap()["status"]["used"]["secrets"], "7");
}

pub async fn services(client: &Client) {
    let service =
        |name: &str, ports: Value| object("v1/Service", name, json!({"spec": {"type": "NodePort", "ports": ports}}));
    let pinned = |name: &str, port: u16| service(name, json!([{"port": 80, "nodePort": port}]));
    let twice = [new_namespace("ports"), pinned("a", 30_001), pinned("b", 30_001)];
    rejected(apply(client, "ports", &twice).await, 422, &[(2, "port is already allocated")]);
    let address =
        &apply(client, "ports&dryRun=All", &twice[..2]).await.json()["items"][1]["object"]["spec"]["clusterIP"];
    let at_address =
        |name: &str| object("v1/Service", name, json!({"spec": {"clusterIP": address, "ports": [{"port": 80}]}}));
    rejected(
        apply(client, "default", &[at_address("a"), at_address("b")]).await,
        422,
        &[(1, "IP is already allocated")],
    );
    let _ = apply(client, "ports", &twice[..2]).await.expect(200);
    let handover = [pinned("b", 30_001), pinned("a", 30_002)];
    assert_eq!(results(apply(client, "ports", &handover).await), "created configured");
    rejected(apply(client, "ports", &[pinned("c", 30_001)]).await, 422, &[(0, "port is already allocated")]);

    // So many that independent random choices would collide.
    let ports: Value = (1..=25).map(|port| json!({"name": format!("p{port}"), "port": port})).collect();
    let many: Vec<Value> = (0..10).map(|n| service(&format!("s{n}"), ports.clone())).collect();
    let body = apply(client, "ports", &many).await.expect(200).json();
    let ports =
        body["items"].as_array().unwrap().iter().flat_map(|item| item["object"]["spec"]["ports"].as_array().unwrap());
    assert_eq!(ports.map(|port| port["nodePort"].as_u64().unwrap()).collect::<BTreeSet<_>>().len(), 250);
}

pub async fn definitions(client: &Client) {
    let definition = |maximum: u32| {
        let schema = json!({"type": "object", "properties": {"size": {"type": "integer", "maximum": maximum}}});
        let spec = json!({
            "group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        });
        object("apiextensions.k8s.io/v1/CustomResourceDefinition", "widgets.example.com", json!({"spec": spec}))
    };
    let widget = |size: u32| object("example.com/v1/Widget", "w", json!({"size": size}));
    rejected(apply(client, "default", &[widget(9), definition(5)]).await, 422, &[(0, "size")]);
    rejected(apply(client, "default", &[widget(1)]).await, 404, &[(0, "no kind \"Widget\"")]);
    for (size, expected) in [(5, "created created"), (9, "configured configured")] {
        for query in ["default&dryRun=All", "default"] {
            assert_eq!(results(apply(client, query, &[widget(size), definition(size)]).await), expected);
        }
        let stored = client.get("/apis/example.com/v1/namespaces/default/widgets/w").await.unwrap();
        assert_eq!(stored.expect(200).json()["size"], size);
    }
}

pub async fn retries(cluster: &Cluster) {
    let (client, namespace) = (&cluster.client(), &cluster.namespace("retries").await);
    let created = apply(client, namespace, &[config_map("a", "1")]).await.expect(200).json();
    let guarded = |name: &str| {
        let mut object = config_map(name, "2");
        object["metadata"]["resourceVersion"] = created["items"][0]["resourceVersion"].clone();
        object
    };
    let objects = [guarded("a"), config_map("b", "2")];
    let keyed =
        |client: &Client, objects: &[Value]| request(client, namespace, objects).header("idempotency-key", "k").send();
    let masters = cluster.clients();
    let copies = join_all(masters.iter().map(|master| keyed(master, &objects))).await;
    let _ = apply(client, namespace, &[config_map("b", "3")]).await.expect(200);
    let replay = keyed(client, &objects).await.unwrap();
    for copy in copies {
        assert_eq!(copy.unwrap().expect(200).json(), replay.json());
    }
    assert_eq!(results(replay), "configured created");
    keyed(client, &objects[1..]).await.unwrap().expect_reason(422, "Invalid");

    let stale = [guarded("a"), config_map("b", "4"), guarded("gone")];
    rejected(apply(client, namespace, &stale).await, 409, &[(0, "has been modified"), (2, "does not exist")]);
    assert_eq!(find(client, &format!("{namespace}/configmaps/b")).await.unwrap()["data"]["value"], "3");
}

/// Requests that lose a race are planned again, and overwrite no one's fields.
pub async fn races(cluster: &Cluster) {
    let (masters, namespace) = (cluster.clients(), cluster.namespace("races").await);
    let send = |n: usize| {
        let manager = format!("m{n}");
        let items = ["shared", manager.as_str()]
            .map(|name| object("v1/ConfigMap", name, json!({"data": {manager.as_str(): ""}})));
        let path = format!("/barque/v1/apply?fieldManager={manager}&namespace={namespace}");
        masters[n % 3].request(Method::POST, &path).json(&json!({"kind": "List", "items": items})).send()
    };
    let mut outcomes: Vec<String> =
        join_all((0..6).map(send)).await.into_iter().map(|sent| results(sent.unwrap())).collect();
    outcomes.sort();
    assert_eq!(outcomes.pop().unwrap(), "created created");
    assert_eq!(outcomes, ["configured created"; 5]);
    let shared = find(&masters[0], &format!("{namespace}/configmaps/shared")).await.unwrap();
    assert_eq!(shared["data"].as_object().unwrap().len(), 6);
}

pub async fn limits(client: &Client) {
    let too_large = async |objects: &[Value], words: &str| {
        let text = apply(client, "default", objects).await.expect(413).text();
        assert!(text.contains(words), "{text}");
    };
    let many: Vec<Value> = (0..=500).map(|n| config_map(&format!("many-{n}"), "")).collect();
    too_large(&many, "at most 500 objects").await;
    // Each document is within the decoding budget; together they are not.
    too_large(&vec![json!({"list": vec![json!({}); 20_000]}); 4], "too many values").await;
    assert_eq!(find(client, "default/configmaps/many-0").await, None);
    let list = json!({"apiVersion": "v1", "kind": "List", "items": many[1..]});
    let sent = client.request(Method::POST, "/barque/v1/apply?fieldManager=test").json(&list).send();
    assert_eq!(results(sent.await.unwrap()), ["created"; 500].join(" "));
    apply(client, "default", &[]).await.expect_reason(400, "BadRequest");
}
