//! A TLS admission webhook in a Pod (`tests/servers/in_pod.py`). The Pod runs
//! its host's Python from read-only mounts, so no registry is needed.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::server::{Authority, script};
use crate::{Client, docker, eventually};

const PYTHON: &str = "/usr/bin/python3";
const DEFAULT: &str = "/api/v1/namespaces/default";

/// Whether the Pod can run here. If not, that is reported with [`crate::missing`].
pub fn available() -> bool {
    barque_prerequisites::check(Path::new(PYTHON).exists(), "/usr/bin/python3 (Debian: python3)")
}

/// Creates a Pod on `node`, its Service and a validating webhook, all called `name`
/// and in `default`, and waits until [`check`] passes. Returns the webhook's
/// `clientConfig`. The webhook sees only ConfigMaps labelled `webhook=<name>`.
pub async fn install(client: &Client, name: &str, node: &str) -> Value {
    let directory = tempfile::tempdir().unwrap();
    let ca = Authority::new(directory.path());
    let (certificate, key) = ca.issue(&[&format!("{name}.default.svc")]);
    let read = |path: String| std::fs::read_to_string(path).unwrap();
    let metadata = json!({"name": name, "labels": {"app": name}});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": metadata,
        "stringData": {"main.py": read(script("in_pod.py")), "tls.crt": read(certificate), "tls.key": read(key)},
    });
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": metadata,
        "spec": {
            "selector": {"app": name},
            "ports": [{"name": "https", "port": 443, "targetPort": 8443}, {"name": "http", "port": 8080}],
        },
    });
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec(name, node)});
    for (resource, object) in [("secrets", secret), ("services", service), ("pods", pod)] {
        let _ = client.post(&format!("{DEFAULT}/{resource}"), &object).await.unwrap().expect(201);
    }
    let config = json!({"service": {"namespace": "default", "name": name}, "caBundle": STANDARD.encode(&ca.pem)});
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": metadata,
        "webhooks": [{
            "name": "pod.example.com", "clientConfig": config, "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "objectSelector": {"matchLabels": {"webhook": name}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}],
        }],
    });
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let _ = client.post(path, &webhook).await.unwrap().expect(201);
    eventually("the webhook responds", || check(client, name)).await;
    config
}

fn pod_spec(name: &str, node: &str) -> Value {
    let mut volumes = vec![json!({"name": "app", "secret": {"secretName": name}})];
    let mut mounts = vec![json!({"name": "app", "mountPath": "/app"})];
    for name in ["usr", "lib", "lib64"] {
        let path = Path::new("/").join(name);
        let Ok(source) = path.canonicalize() else { continue };
        volumes.push(json!({"name": name, "hostPath": {"path": source}}));
        mounts.push(json!({"name": name, "mountPath": path, "readOnly": true}));
    }
    let variable = |name: &str, field: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": field}}});
    json!({
        "nodeName": node, "volumes": volumes, "terminationGracePeriodSeconds": 0,
        "containers": [{
            "name": "main", "image": docker::IMAGE, "command": [PYTHON, "/app/main.py"], "volumeMounts": mounts,
            "env": [variable("POD_NAME", "metadata.name"), variable("POD_IP", "status.podIP")],
        }],
    })
}

/// Checks, with dry runs, that this very Pod admits one ConfigMap and denies another.
pub async fn check(client: &Client, name: &str) -> Result<(), String> {
    for (verdict, expected) in [("allow", "\"ConfigMap\"".to_owned()), ("deny", format!("judged by {name}"))] {
        let metadata = json!({"name": verdict, "labels": {"webhook": name, "verdict": verdict}});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        let response = client.post(&format!("{DEFAULT}/configmaps?dryRun=All"), &object).await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status.is_success() != (verdict == "allow") || !response.text().contains(&expected) {
            return Err(response.text());
        }
    }
    Ok(())
}
