//! Requests that outlast a master's restart for new settings, and objects that earlier releases left unprotected.

use barque_tests::{Client, eventually};
use http::Method;
use serde_json::{Value, json};

pub const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
pub const POLICY_MESSAGE: &str = "only administrators may run this";

/// Posts an object until it exists.
pub async fn create(client: &Client, path: &str, object: &Value) {
    eventually(&format!("POST {path}"), || async {
        let response = client.post(path, object).await.map_err(|error| error.to_string())?;
        let exists = response.status.is_success() || response.text().contains("AlreadyExists");
        if exists { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

pub async fn await_object(client: &Client, path: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(&format!("{path} {what}"), || async {
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        if response.status == 200 && holds(&response.json()) { Ok(response.json()) } else { Err(response.text()) }
    })
    .await
}

/// The options that a master runs with.
pub async fn flags(client: &Client) -> Result<Value, String> {
    let accept = "application/json;as=Flagz;g=config.k8s.io;v=v1beta1";
    let request = client.request(Method::GET, "/flagz").header("accept", accept);
    let response = request.send().await.map_err(|error| error.to_string())?;
    if response.status == 200 { Ok(response.json()["flags"].take()) } else { Err(response.text()) }
}

/// The Ingress `admin`, whose login does not exist.
pub fn restricted_route() -> Value {
    let annotations = json!({"traefik.ingress.kubernetes.io/router.middlewares": "default-login@kubernetescrd"});
    let path =
        json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
    let spec = json!({"ingressClassName": "traefik", "rules": [{"host": "admin.test", "http": {"paths": [path]}}]});
    json!({"metadata": {"name": "admin", "annotations": annotations}, "spec": spec})
}

/// It refuses Pods with the label `app=forbidden`.
pub async fn create_policy_that_exempts_masters(client: &Client) {
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let policy = json!({"metadata": {"name": "pods"}, "spec": {
        "matchConstraints": {"resourceRules": [rule], "objectSelector": {"matchLabels": {"app": "forbidden"}}},
        "matchConditions": [{"name": "users", "expression": "!('system:masters' in request.userInfo.groups)"}],
        "validations": [{"expression": "false", "message": POLICY_MESSAGE, "reason": "Forbidden"}],
    }});
    create(client, &format!("{group}/validatingadmissionpolicies"), &policy).await;
    let binding = json!({"metadata": {"name": "pods"}, "spec": {"policyName": "pods", "validationActions": ["Deny"]}});
    create(client, &format!("{group}/validatingadmissionpolicybindings"), &binding).await;
}
