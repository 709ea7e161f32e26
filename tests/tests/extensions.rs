//! Servers that a cluster relies on: an extension API server behind an
//! `APIService`, an OpenID Connect provider, and webhooks. All are our own,
//! small, and processes apart.

use barque_tests::kubectl::{self, Kubectl};
use barque_tests::server::{Authority, Server, script};
use barque_tests::wait::eventually_by_command;
use barque_tests::{Client, Cluster, Options, Suite, eventually, process, skip_unless, wait};
use base64::Engine;
use http::Method;
use serde_json::{Value, json};

const GROUP: &str = "harbour.example.com";

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_servers() {
    skip_unless!(kubectl::available(), "kubectl");
    skip_unless!(process::on_path("python3"), "python3");
    let scratch = tempfile::tempdir().unwrap();
    let authority = Authority::new(scratch.path());
    let (certificate, key) = authority.issue(&["127.0.0.1"]);
    let provider = Server::start("identity.py", &["serve", "--certificate", &certificate, "--key", &key]).await;
    let issuer = format!("https://127.0.0.1:{}", provider.port);
    let config = format!(
        "auth:\n  oidc:\n    issuerUrl: {issuer}\n    clientId: barque\n    usernamePrefix: 'oidc:'\n    groupsClaim: groups\n    groupsPrefix: 'oidc:'\n    caFile: {}\n",
        authority.file
    );
    let cluster = Cluster::start(Options::simulated(1).config(&config)).await;
    let mut suite = Suite::new();
    suite.case("an extension API server", extension(&cluster, &authority)).await;
    suite.case("an identity provider", identity(&cluster, &authority, &issuer, provider)).await;
    suite.case("webhooks of admission and conversion", webhooks(&cluster, &authority)).await;
    suite.case("a conversion webhook that is gone", stuck(&cluster)).await;
    suite.finish();
}

async fn extension(cluster: &Cluster, authority: &Authority) {
    let namespace = cluster.namespace("harbour").await;
    let k = Kubectl::new(cluster).namespace(&namespace);
    // What a server of others reads to know whom to believe. The leader
    // publishes it.
    eventually_by_command("the front proxy is announced", || async {
        let found = k.run("get configmap extension-apiserver-authentication -n kube-system").await;
        if found.status.success() { Ok(()) } else { Err(found.stderr) }
    })
    .await;
    let read = |key: &str| {
        format!("get configmap extension-apiserver-authentication -n kube-system -o jsonpath={{.data.{key}}}")
    };
    let proxy_authority = k.ok(&read("requestheader-client-ca-file")).await;
    assert!(proxy_authority.starts_with("-----BEGIN CERTIFICATE-----"), "{proxy_authority}");
    let names = parsed(&k.ok(&read("requestheader-allowed-names")).await);
    let allowed = names[0].as_str().unwrap();
    let client_ca = cluster.scratch().join("front-proxy.crt");
    std::fs::write(&client_ca, proxy_authority).unwrap();
    let client_ca = client_ca.display().to_string();
    let (certificate, key) = authority.issue(&[&format!("harbour.{namespace}.svc")]);
    let arguments = ["--certificate", &certificate, "--key", &key, "--client-ca", &client_ca, "--allowed", allowed];
    let server = Server::start("extension.py", &arguments).await;

    // Registered, but there is no Service yet.
    let bundle = base64::engine::general_purpose::STANDARD.encode(&authority.pem);
    let registration = |port: u16| {
        json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": format!("v1.{GROUP}")},
            "spec": {
                "group": GROUP, "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 15, "caBundle": bundle,
                "service": {"namespace": namespace, "name": "harbour", "port": port},
            },
        })
        .to_string()
    };
    k.apply(&registration(server.port)).await;
    available(&k, "False", "ServiceNotFound").await;
    eventually("masters know that nobody serves it", || async {
        let answer = cluster.client().get(&format!("/apis/{GROUP}/v1/berths")).await.map_err(|e| e.to_string())?;
        if answer.status == 503 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    k.ok("create service externalname harbour --external-name=localhost").await;
    available(&k, "True", "Passed").await;

    discovered(cluster, &k).await;
    used(cluster, &k, &namespace, allowed).await;

    // The server fails, and comes back elsewhere.
    server.kill().await;
    available(&k, "False", "FailedDiscoveryCheck").await;
    let refused = k.run("get berths.v1.harbour.example.com").await.fails();
    assert!(!refused.is_empty());
    assert!(k.ok("get configmaps -o name").await.contains("kube-root-ca.crt"), "the rest of the API goes on");
    let server = Server::start("extension.py", &arguments).await;
    k.apply(&registration(server.port)).await;
    available(&k, "True", "Passed").await;
    k.ok(&format!("delete apiservice v1.{GROUP}")).await;
    eventually("the group is gone from discovery", || async {
        let groups = cluster.client().get("/apis").await.map_err(|error| error.to_string())?.text();
        if groups.contains(GROUP) { Err(groups) } else { Ok(()) }
    })
    .await;
}

/// Waits for the condition that tells whether the extension can be used.
async fn available(k: &Kubectl, status: &str, reason: &str) {
    eventually_by_command(&format!("Available={status} because of {reason}"), || async {
        let conditions = k.ok(&format!("get apiservice v1.{GROUP} -o jsonpath={{.status.conditions}}")).await;
        let found = parsed(if conditions.is_empty() { "[]" } else { &conditions });
        let right = found.as_array().unwrap().iter().any(|condition| {
            condition["type"] == "Available" && condition["status"] == status && condition["reason"] == reason
        });
        if right { Ok(()) } else { Err(conditions) }
    })
    .await;
}

/// Its resources stand in all forms of discovery, on every master.
async fn discovered(cluster: &Cluster, k: &Kubectl) {
    for client in cluster.clients() {
        eventually("the group is in aggregated discovery", || async {
            let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
            let answer = client.request(Method::GET, "/apis").header("accept", accept).send().await;
            let groups = answer.map_err(|error| error.to_string())?.expect(200).json();
            let all = groups["items"].as_array().unwrap();
            let group = all.iter().find(|item| item["metadata"]["name"] == GROUP).ok_or("it is missing")?;
            let version = &group["versions"][0];
            let resource = &version["resources"][0];
            assert_eq!(version["version"], "v1", "{group}");
            if version["freshness"] == "Stale" {
                return Err(group.to_string());
            }
            assert_eq!((&resource["resource"], &resource["scope"]), (&json!("berths"), &json!("Namespaced")));
            assert_eq!(resource["shortNames"], json!(["bt"]));
            Ok(())
        })
        .await;
        let groups = client.get("/apis").await.unwrap().expect(200).json();
        let all = groups["groups"].as_array().unwrap();
        assert!(all.iter().any(|group| group["name"] == GROUP), "the older form names it as well: {groups}");
        let list = client.get(&format!("/apis/{GROUP}/v1")).await.unwrap().expect(200).json();
        assert_eq!((&list["kind"], &list["resources"][0]["kind"]), (&json!("APIResourceList"), &json!("Berth")));
    }
    let resources = k.ok(&format!("api-resources --api-group={GROUP}")).await;
    assert!(resources.contains("berths") && resources.contains("bt"), "{resources}");
    assert!(k.ok("api-versions").await.contains(&format!("{GROUP}/v1")));
}

/// Objects are made, shown, watched and removed through the masters, and the
/// extension is told who asks.
async fn used(cluster: &Cluster, k: &Kubectl, namespace: &str, allowed: &str) {
    let berth = format!("apiVersion: {GROUP}/v1\nkind: Berth\nmetadata: {{name: quay}}\nspec: {{length: 30}}\n");
    let create = ["create", "--validate=false", "-f", "-"];
    let created = k.with_input(&create, &berth).await.ok();
    assert!(created.contains("berth.harbour.example.com/quay created"), "{created}");
    let object = parsed(&k.ok("get bt quay -o json").await);
    let by = &object["status"]["dockedBy"];
    assert_eq!((&by["user"], &by["certificate"]), (&json!("barque-admin"), &json!(allowed)), "{by}");
    assert!(by["groups"].as_array().unwrap().contains(&json!("system:masters")), "{by}");
    assert_eq!(by["authorization"], false, "credentials of the user are not passed on");

    // Somebody else, impersonated, with what roles allow.
    let refused = k.run("get berths --as=una").await.fails();
    assert!(refused.contains("berths.harbour.example.com is forbidden: User \"una\" cannot list"), "{refused}");
    k.ok("create role berths --verb=create,get,list --resource=berths.harbour.example.com").await;
    k.ok("create rolebinding berths --role=berths --group=sailors").await;
    let second = berth.replace("quay", "pier");
    let client = cluster.client();
    let path = format!("/apis/{GROUP}/v1/namespaces/{namespace}/berths");
    let object: Value = serde_yaml::from_str(&second).unwrap();
    let answer = eventually("the master has heard of the role", || async {
        let request = client
            .request(Method::POST, &path)
            .header("impersonate-user", "una")
            .header("impersonate-uid", "u-7")
            .header("impersonate-group", "sailors")
            .header("impersonate-extra-scopes%2fx", "deck")
            // Nobody but a master may speak for others.
            .header("x-remote-user", "mallory")
            .header("x-remote-group", "system:masters");
        let answer = request.json(&object).send().await.unwrap();
        if answer.status == 403 { Err(answer.text()) } else { Ok(answer.expect(201).json()) }
    })
    .await;
    let by = &answer["status"]["dockedBy"];
    assert_eq!((&by["user"], &by["uid"]), (&json!("una"), &json!("u-7")), "{by}");
    assert_eq!(by["groups"], json!(["sailors", "system:authenticated"]), "{by}");
    assert_eq!(by["extra"], json!({"scopes/x": ["deck"]}), "{by}");

    // Its own table, errors in its own words, watches through to the end.
    let printed = k.ok("get berths").await;
    assert!(printed.starts_with("NAME   LENGTH   DOCKED BY"), "{printed}");
    let conflict = k.with_input(&create, &berth).await.fails();
    assert!(conflict.contains("berths.harbour.example.com \"quay\" already exists"), "{conflict}");
    let mut watch = k.stream("get berths --watch -o name");
    watch.until(|line| line == "berth.harbour.example.com/quay").await;
    k.args(&["patch", "berth", "quay", "--type=merge", "-p", r#"{"spec":{"length":31}}"#]).await.ok();
    assert_eq!(k.ok("get berth quay -o jsonpath={.spec.length}").await, "31");
    k.with_input(&create, &berth.replace("quay", "late")).await.ok();
    watch.until(|line| line == "berth.harbour.example.com/late").await;
    let uid = k.ok("get berth late -o jsonpath={.metadata.uid}").await;
    let owner = json!({"apiVersion": format!("{GROUP}/v1"), "kind": "Berth", "name": "late", "uid": uid});
    let papers = json!({"metadata": {"name": "papers", "ownerReferences": [owner]}});
    let maps = format!("/api/v1/namespaces/{namespace}/configmaps");
    let _ = client.post(&maps, &papers).await.unwrap().expect(201);
    k.ok("delete berth late --wait=false").await;
    let gone = client.get(&format!("{path}/late")).await.unwrap();
    gone.expect_reason(404, "NotFound");
    let followers = cluster.clients();
    for follower in &followers {
        let list = follower.get(&path).await.unwrap().expect(200).json();
        assert_eq!(list["items"].as_array().unwrap().len(), 2, "through {}", follower.address());
    }
    eventually("what belonged to the berth has gone after it", || async {
        let answer = client.get(&format!("{maps}/papers")).await.map_err(|error| error.to_string())?;
        if answer.status == 404 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

async fn identity(cluster: &Cluster, authority: &Authority, issuer: &str, provider: Server) {
    let namespace = cluster.namespace("identity").await;
    let admin = Kubectl::new(cluster).namespace(&namespace);
    admin.ok("create role reader --verb=get,list --resource=configmaps").await;
    admin.ok("create rolebinding reader --role=reader --group=oidc:readers").await;
    let login = async |more: &[&str]| {
        let mut command = tokio::process::Command::new("python3");
        command.arg(script("identity.py")).args(["login", "--issuer", issuer, "--ca", &authority.file]).args(more);
        let output = process::run(command, b"", wait::DEADLINE).await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let credential = parsed(&String::from_utf8(output.stdout).unwrap());
        credential["status"]["token"].as_str().unwrap().to_owned()
    };
    let token = login(&["--user", "vera", "--group", "readers"]).await;

    // kubectl with a token, and nothing else.
    let kubeconfig = |user: &Value| {
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": {
                "server": cluster.access().server,
                "certificate-authority": cluster.dir().join("pki/ca.crt"),
            }}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u", "namespace": namespace}}],
            "users": [{"name": "u", "user": user}],
        });
        let path = cluster.scratch().join(format!("{}.conf", barque_tests::unique("user")));
        std::fs::write(&path, config.to_string()).unwrap();
        path.display().to_string()
    };
    let k = admin.clone().env("KUBECONFIG", &kubeconfig(&json!({})));
    let token_option = format!("--token={token}");
    let who = parsed(&k.args(&["auth", "whoami", "-o", "json", &token_option]).await.ok());
    let info = &who["status"]["userInfo"];
    assert_eq!(info["username"], "oidc:vera", "{info}");
    assert_eq!(info["groups"], json!(["oidc:readers", "system:authenticated"]), "{info}");
    let listed = eventually_by_command("the master has heard of the role", || async {
        let output = k.args(&["get", "configmaps", "-o", "name", &token_option]).await;
        if output.status.success() { Ok(output.stdout) } else { Err(output.stderr) }
    })
    .await;
    assert!(listed.contains("kube-root-ca.crt"), "{listed}");
    let refused = k.args(&["get", "secrets", &token_option]).await.fails();
    assert!(refused.contains("User \"oidc:vera\" cannot list resource \"secrets\""), "{refused}");

    // As a person does: a credential plugin fetches the token.
    let plugin = json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "command": "python3", "interactiveMode": "Never",
        "args": [
            script("identity.py"), "login", "--issuer", issuer, "--ca", authority.file, "--user", "una", "--group", "readers",
        ],
    }});
    let k_plugin = admin.clone().env("KUBECONFIG", &kubeconfig(&plugin));
    assert_eq!(k_plugin.ok("auth whoami -o jsonpath={.status.userInfo.username}").await, "oidc:una");

    // Tokens that must not do, on any master.
    let masters: Vec<String> = cluster.masters().iter().map(|master| master.url.clone().unwrap()).collect();
    let try_token = async |token: &str| {
        let mut statuses = std::collections::BTreeSet::new();
        for master in &masters {
            let client = Client::anonymous(cluster.access(), master, Some(token));
            let answer = client.get(&format!("/api/v1/namespaces/{namespace}/configmaps")).await.unwrap();
            statuses.insert(answer.status.as_u16());
        }
        if statuses.len() == 1 { statuses.pop_first().unwrap_or_default() } else { 0 }
    };
    let good = async |token: &str| {
        eventually("all masters accept the token", || async {
            let status = try_token(token).await;
            if status == 200 { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    };
    good(&token).await;
    assert_eq!(try_token(&login(&["--user", "vera", "--client", "others"]).await).await, 401, "for somebody else");
    assert_eq!(try_token(&login(&["--user", "vera", "--seconds", "-100"]).await).await, 401, "expired");
    assert_eq!(try_token(&login(&["--user", "vera"]).await).await, 403, "known, but in no group that may");
    let mut forged: Vec<&str> = token.split('.').collect();
    let other = login(&["--user", "mallory", "--group", "readers"]).await;
    forged[1] = other.split('.').nth(1).unwrap();
    assert_eq!(try_token(&forged.join(".")).await, 401, "signed for other claims");
    assert_eq!(try_token(token.rsplit_once('.').unwrap().0).await, 401, "not signed");

    // The provider changes its key: tokens of the new one are believed as soon
    // as the masters may ask again.
    let mut command = tokio::process::Command::new("python3");
    command.arg(script("identity.py")).args(["rotate", "--issuer", issuer, "--ca", &authority.file]);
    assert!(process::run(command, b"", wait::DEADLINE).await.unwrap().status.success());
    let fresh = login(&["--user", "vera", "--group", "readers"]).await;
    good(&fresh).await;
    // Without the provider, its keys are still known.
    provider.kill().await;
    assert_eq!(try_token(&fresh).await, 200);
}

async fn webhooks(cluster: &Cluster, authority: &Authority) {
    let namespace = cluster.namespace("hooks").await;
    let k = Kubectl::new(cluster).namespace(&namespace);
    let (certificate, key) = authority.issue(&["127.0.0.1"]);
    let server = Server::start("webhooks.py", &["--certificate", &certificate, "--key", &key]).await;
    let bundle = base64::engine::general_purpose::STANDARD.encode(&authority.pem);
    let at = |path: &str| json!({"url": format!("https://127.0.0.1:{}/{path}", server.port), "caBundle": bundle});
    admitted(cluster, &k, &namespace, [at("stamp"), at("check")]).await;
    converted(cluster, &k, &namespace, &at("convert")).await;

    // Without the server nothing passes by it.
    server.kill().await;
    let failed = k.run("create configmap late --from-literal=a=b").await.fails();
    assert!(failed.contains("failed calling webhook \"stamp.example.com\""), "{failed}");
}

/// The first webhook changes what is written, the second judges the result.
async fn admitted(cluster: &Cluster, k: &Kubectl, namespace: &str, [stamp, check]: [Value; 2]) {
    let configuration = |kind: &str, name: &str, server: &Value| {
        json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": namespace},
            "webhooks": [{
                "name": name, "clientConfig": server, "admissionReviewVersions": ["v1"], "sideEffects": "None",
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
                "rules": [{
                    "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"],
                }],
            }],
        })
        .to_string()
    };
    k.apply(&configuration("ValidatingWebhookConfiguration", "check.example.com", &check)).await;
    k.apply(&configuration("MutatingWebhookConfiguration", "stamp.example.com", &stamp)).await;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps?dryRun=All");
    let trial = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "trial"}, "data": {"a": "b"}});
    for client in cluster.clients() {
        eventually("the master asks both webhooks", || async {
            let answer = client.post(&path, &trial).await.map_err(|error| error.to_string())?;
            let stamped = answer.status == 201 && answer.json()["data"]["stamped"] == "barque-admin";
            if stamped { Ok(()) } else { Err(answer.text()) }
        })
        .await;
    }
    let created = k.run("create configmap aged --from-literal=old=1").await;
    assert!(created.stderr.contains("Warning: it is old"), "{created:?}");
    created.ok();
    assert_eq!(k.ok("get configmap aged -o jsonpath={.data.stamped}").await, "barque-admin");
    let refused = k.run("create configmap bad --from-literal=forbidden=1").await.fails();
    let why = "admission webhook \"check.example.com\" denied the request: it holds what is forbidden";
    assert!(refused.contains(why), "{refused}");

    let atomic = async |keys: [&str; 2]| {
        let items = keys.map(|key| json!({"metadata": {"name": key}, "data": {key: "1"}}));
        let path = format!("/barque/v1/apply?fieldManager=test&namespace={namespace}");
        cluster
            .client()
            .post(&path, &json!({"apiVersion": "v1", "kind": "ConfigMapList", "items": items}))
            .await
            .unwrap()
    };
    assert!(atomic(["old", "forbidden"]).await.expect(403).text().contains("configmap/forbidden: admission webhook"));
    let items = atomic(["old", "new"]).await.expect(200).json()["items"].take();
    assert_eq!((&items[0]["result"], &items[0]["warnings"]), (&json!("created"), &json!(["it is old"])));
    assert_eq!(items[1]["object"]["data"]["stamped"], "barque-admin");
}

/// Objects are written and read in two versions, of which one is stored.
async fn converted(cluster: &Cluster, k: &Kubectl, namespace: &str, server: &Value) {
    let group = format!("{namespace}.example.com");
    let version = |name: &str, stored: bool, fields: Value| {
        let spec = json!({"type": "object", "properties": fields});
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
        json!({"name": name, "served": true, "storage": stored, "schema": schema})
    };
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("crates.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced",
            "names": {"plural": "crates", "singular": "crate", "kind": "Crate"},
            "versions": [
                version("v1", false, json!({"size": {"type": "string"}})),
                version("v2", true, json!({"length": {"type": "integer"}, "width": {"type": "integer"}})),
            ],
            "conversion": {
                "strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": server},
            },
        },
    });
    k.apply(&definition.to_string()).await;
    let masters = cluster.clients();
    let crates = |version: &str| format!("/apis/{group}/{version}/namespaces/{namespace}/crates");
    for client in &masters {
        eventually("the master serves the kind", || async {
            let answer = client.get(&crates("v1")).await.map_err(|error| error.to_string())?;
            if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
        })
        .await;
    }
    let api_version = format!("{group}/v1");
    let of_size = |name: &str, size: &str| {
        let (metadata, spec) = (json!({"name": name}), json!({"size": size}));
        json!({"apiVersion": api_version, "kind": "Crate", "metadata": metadata, "spec": spec})
    };
    let created = masters[0].post(&crates("v1"), &of_size("one", "3x4")).await.unwrap().expect(201).json();
    assert_eq!(created["spec"], json!({"size": "3x4"}));
    let wider = json!({"spec": {"width": 5}});
    let one = format!("{}/one", crates("v2"));
    let patched = masters[0].patch(&one, "merge", &wider).await.unwrap().expect(200).json();
    assert_eq!(patched["spec"], json!({"length": 3, "width": 5}));
    for client in &masters {
        let list = client.get(&crates("v1")).await.unwrap().expect(200).json();
        assert_eq!(list["items"][0]["spec"], json!({"size": "3x5"}), "through {}", client.address());
    }
    let refused = masters[0].post(&crates("v1"), &of_size("odd", "round")).await.unwrap().expect(500).text();
    assert!(refused.contains("Kind=Crate failed: a size has a length and a width"), "{refused}");
}

/// What waits for it names it, and goes once it is not needed.
async fn stuck(cluster: &Cluster) {
    let namespace = cluster.namespace("stuck").await;
    let k = Kubectl::new(cluster).namespace(&namespace);
    let define = async |stored: &str, conversion: Value| {
        let versions = ["v1alpha1", "v1"].map(|name| {
            json!({"name": name, "served": true, "storage": name == stored, "schema": {"openAPIV3Schema": {"type": "object"}}})
        });
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "things.stuck.test"}, "spec": {"group": "stuck.test", "scope": "Namespaced",
            "names": {"plural": "things", "kind": "Thing"}, "versions": versions, "conversion": conversion}});
        k.apply(&definition.to_string()).await;
    };
    let shows = async |path: &str, text: &str| {
        eventually(&format!("{path} shows {text}"), || async {
            let found = cluster.client().get(path).await.map_err(|error| error.to_string())?.text();
            if found.contains(text) { Ok(()) } else { Err(found) }
        })
        .await;
    };
    define("v1alpha1", json!({"strategy": "None"})).await;
    let things = format!("/apis/stuck.test/v1alpha1/namespaces/{namespace}/things");
    shows(&things, "ThingList").await;
    let thing = json!({"apiVersion": "stuck.test/v1alpha1", "kind": "Thing", "metadata": {"name": "t"}});
    let _ = cluster.client().post(&things, &thing).await.unwrap().expect(201);
    let gone = json!({"conversionReviewVersions": ["v1"], "clientConfig": {"service": {"name": "gone", "namespace": "default"}}});
    define("v1", json!({"strategy": "Webhook", "webhook": gone})).await;
    shows(&things.replace("v1alpha1", "v1"), "conversion webhook").await;
    let definition = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.stuck.test";
    let paths = [&format!("/api/v1/namespaces/{namespace}"), definition];
    for path in paths {
        let _ = cluster.client().delete(path).await.unwrap().expect(200);
        shows(path, "conversion webhook for").await;
    }
    define("v1", json!({"strategy": "None"})).await;
    for path in paths {
        shows(path, "NotFound").await;
    }
}
