//! Files and addresses as people save and type them.

use std::path::Path;

use barque_tests::{Client, Cluster, Options, eventually, process, wait, workspace_root};
use http::Method;
use serde_json::{Value, json};
use tokio::process::Command;

/// Runs a command, and returns all that it prints.
async fn barque(dir: &Path, kubeconfig: &str, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(process::barque());
    command.current_dir(dir).env("KUBECONFIG", kubeconfig).args(arguments.split_whitespace());
    let output = process::run(command, b"", wait::DEADLINE).await.unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[track_caller]
fn says(text: &str, expected: &str) {
    assert!(text.contains(expected), "no {expected:?} in: {text}");
}

#[tokio::test]
async fn check_names_file_line_and_option() {
    let dir = tempfile::tempdir().unwrap();
    let sample = std::fs::read_to_string(workspace_root().join("cluster-configs/single-node.yaml")).unwrap();
    let check = async |head: &str, other: &str| {
        std::fs::write(dir.path().join("server.yaml"), utf16(&format!("{head}\n{sample}\n---\n"))).unwrap();
        std::fs::write(dir.path().join("other"), utf16(other)).unwrap();
        barque(dir.path(), "", "server --config server.yaml --check").await
    };
    let tokens = "auth: {tokenFile: other}";
    for (head, other, warning) in [
        ("admission: {mountTokens: no}\nadmission: {enable: }", "", "admission is repeated on line 1 and line 2"),
        (tokens, "a,b,c\nd,e,f,dev,ops\n", "other: line 2: columns after the fourth are ignored"),
        (tokens, "Token,User,UID\n,,\n", "other: line 1: skipped a header"),
    ] {
        says(&check(head, other).await.unwrap(), warning);
    }
    for (head, other, error) in [
        (
            "admission:\n  mountTokens: true\nadmission:\n  mountTokens: false",
            "",
            "different values on line 2 and line 4",
        ),
        (
            "timings:\n  nodeGraceMs: 5s",
            "",
            "line 2: option timings.nodeGraceMs: expected a whole number of milliseconds",
        ),
        ("tracing:\n  sampleRatio: 2", "", "line 2: option tracing.sampleRatio: must be between"),
        (tokens, "\na;b;c", "other: line 2: expected at least"),
        (
            "audit: {policyFile: other, logFile: log}",
            "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: metadata",
            "line 4: option rules[0].level: unknown variant `metadata`; did you mean `Metadata`?",
        ),
        (
            "scheduler: {configFile: other}",
            "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles:\n- plugins: 1",
            "line 4: option profiles[0].plugins",
        ),
        (
            "auth: {authenticationConfig: other}",
            "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\nanonymous:\n  enabled: maybe",
            "line 4: option anonymous.enabled: expected true or false",
        ),
        (
            "auth: {authorization: {configFile: other}}",
            "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration\nauthorizers:\n- type: Magic",
            "line 4: option authorizers[0].type",
        ),
    ] {
        says(&check(head, other).await.unwrap_err(), error);
    }
}

#[tokio::test]
async fn a_cluster_takes_files_as_they_are_saved() {
    let config = "\u{feff}admission: {podSecurity: {enforce: restricted}}\r\nauth: {tokenFile: tokens.csv}\r\n\
                  admission: {mountTokens: no}\r\n---\r\n";
    let files = vec![("tokens.csv".into(), "\u{feff}first,alice,1,\"dev,ops\"\rsecond,bob,2\r".into())];
    let cluster = Cluster::start(Options { masters: 1, files, ..Options::default() }.config(config)).await;
    let (client, dir) = (cluster.client(), cluster.scratch());
    let namespace = cluster.namespace("files").await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let refused = client.post(&format!("/api/v1/namespaces/{namespace}/pods"), &pod).await.unwrap();
    says(&refused.expect(403).text(), "restricted");

    for (token, name, groups) in [("first", "alice", 3), ("second", "bob", 1)] {
        let user = Client::anonymous(cluster.access(), &format!("https://{}", client.address()), Some(token));
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let review = eventually("the default roles exist", || async {
            let response = user.post("/apis/authentication.k8s.io/v1/selfsubjectreviews", &review).await.unwrap();
            if response.status == 403 { Err(response.text()) } else { Ok(response) }
        })
        .await;
        let seen = &review.expect(201).json()["status"]["userInfo"];
        assert_eq!((seen["username"].as_str(), seen["groups"].as_array().unwrap().len()), (Some(name), groups));
    }

    let yaml = "metadata:\n  name:\tlax\n  finalizers: [\n    a.io/b,\n  ]\ndata:\n  a: \"x\n  y\"\n  b: \"v\"# note\n";
    for body in [yaml.into(), utf16(yaml)] {
        let request = client.request(Method::POST, &format!("/api/v1/namespaces/{namespace}/configmaps?dryRun=All"));
        let created = request.body("application/yaml", body).send().await.unwrap().expect(201).json();
        assert_eq!(created["data"], json!({"a": "x y", "b": "v"}));
        assert_eq!(created["metadata"]["finalizers"], json!(["a.io/b"]));
    }

    for (old, plural, new) in [
        ("apps/v1beta1", "deployments", "apps/v1"),
        ("extensions/v1beta1", "daemonsets", "apps/v1"),
        ("extensions/v1beta1", "ingresses", "networking.k8s.io/v1"),
        ("autoscaling/v2beta2", "horizontalpodautoscalers", "autoscaling/v2"),
    ] {
        let response = client.post(&format!("/apis/{old}/namespaces/default/{plural}"), &json!({})).await.unwrap();
        says(&response.expect(404).text(), &format!("use apiVersion {new}\""));
    }

    let mut kubeconfig: Value = serde_yaml::from_slice(&std::fs::read(cluster.kubeconfig()).unwrap()).unwrap();
    let contexts = kubeconfig["contexts"].as_array_mut().unwrap();
    contexts.push(json!({"name": "nobody", "context": {"cluster": "elsewhere"}}));
    std::fs::write(dir.join("b"), format!("\u{feff}users: {}# admin\n---\n", kubeconfig["users"].take())).unwrap();
    std::fs::write(dir.join("a"), utf16(&serde_yaml::to_string(&kubeconfig).unwrap())).unwrap();
    says(&barque(dir, "a:b", &format!("cluster status --server {}", client.address())).await.unwrap(), "m1");

    let status = client.get("/barque/v1/cluster").await.unwrap().expect(200).json();
    let cluster_port = status["members"][0]["address"].as_str().unwrap();
    says(
        &barque(dir, "a:b", &format!("cluster status --server {cluster_port}")).await.unwrap_err(),
        "use the API port",
    );
}
