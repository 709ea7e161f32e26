//! Pasting, previewing and applying manifests, and deleting objects.

use barque_tests::browser::Browser;
use barque_tests::{Client, eventually};
use serde_json::{Value, json};

use super::application::Scene;
use super::{confirm, press, visit};

const CODE_MIRROR: &str = "document.querySelector('#apply .CodeMirror').CodeMirror";
const RESULT: &str = "#apply-result";
/// Its own, so that the release that the page records is not among those of the other steps.
const NAMESPACE: &str = "pasted";
const SETTINGS: &str = "/api/v1/namespaces/pasted/configmaps/settings";
const CLAIMS: &str = "/api/v1/namespaces/pasted/persistentvolumeclaims";

fn manifests(currency: &str, password: &str) -> String {
    format!(
        "apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
  namespace: {NAMESPACE}
data:
  currency: {currency}
  language: en
---
apiVersion: v1
kind: Secret
metadata:
  name: login
  namespace: {NAMESPACE}
stringData:
  password: {password}
"
    )
}

async fn paste(browser: &Browser, text: &str) {
    browser.script(&format!("{CODE_MIRROR}.setValue({})", json!(text))).await;
}

/// Previews a text, and returns what the page shows once that has all these parts.
async fn preview(browser: &Browser, text: &str, expected: &[&str]) -> String {
    paste(browser, text).await;
    press(browser, "#apply-preview:enabled").await;
    browser.await_text("#apply[aria-busy=false] #apply-result", expected).await
}

async fn apply(browser: &Browser, expected: &str) {
    press(browser, "#apply-apply:enabled").await;
    browser.await_text(RESULT, &[expected]).await;
}

async fn open_form(browser: &Browser) {
    visit(browser, "apply", &["Apply manifests", "Paste YAML or JSON"]).await;
}

async fn read(client: &Client, path: &str) -> Value {
    client.get(path).await.unwrap().expect(200).json()
}

async fn creates_two_documents(browser: &Browser, client: &Client) {
    let text = manifests("EUR", "first");
    preview(browser, &text, &["2 created", "configmap/settings", "secret/login"]).await;
    assert_eq!(client.get(SETTINGS).await.unwrap().status, 404, "a preview stores nothing");
    apply(browser, "Applied: 2 created").await;
    let settings = read(client, SETTINGS).await;
    assert_eq!(settings["data"]["currency"], "EUR");
    assert_eq!(settings["metadata"]["managedFields"][0]["manager"], "kubectl", "the command's field manager");

    preview(browser, &text, &["2 unchanged", "Nothing would change"]).await;
    assert_eq!(browser.count("#apply-apply:enabled").await, 0);
}

async fn applies_only_what_was_previewed(browser: &Browser, client: &Client) {
    let text = manifests("USD", "second");
    let shown = preview(browser, &text, &["2 changed", "currency: EUR", "currency: USD", "*** (after)"]).await;
    // The two passwords in base64.
    assert!(["Zmlyc3Q", "c2Vjb25k", "second"].iter().all(|value| !shown.contains(value)), "{shown}");

    paste(browser, &manifests("GBP", "second")).await;
    browser.await_text("#apply-outdated", &["Preview again"]).await;
    assert_eq!(browser.count("#apply-apply:enabled").await, 0);
    paste(browser, &text).await;

    let label = json!({"metadata": {"labels": {"changed": "meanwhile"}}});
    let _ = client.patch(SETTINGS, "merge", &label).await.unwrap().expect(200);
    apply(browser, "the cluster has changed since the preview").await;
    assert_eq!(read(client, SETTINGS).await["data"]["currency"], "EUR");
    apply(browser, "Applied: 2 changed").await;
    assert_eq!(read(client, SETTINGS).await["data"]["currency"], "USD");
}

async fn refuses_what_it_cannot_apply(browser: &Browser) {
    let text = manifests("USD", "second");
    let hook = text.replacen("metadata:", "metadata:\n  annotations: {helm.sh/hook: pre-upgrade}", 1);
    for (text, expected) in [
        (text.replace("name: login", "name: login: twice"), ["Document 2, line 13", "yaml"]),
        (text.replace("stringData", "strungData"), ["Document 2, line 10", "strungData"]),
        ("services:\n  web:\n    image: nginx\n".to_owned(), ["Compose file", "barque apply"]),
        (hook, ["Helm hook", "barque apply -f"]),
    ] {
        preview(browser, &text, &expected).await;
        assert_eq!(browser.count("#apply-apply:enabled").await, 0, "{text}");
    }
}

async fn deletes_a_config_map(browser: &Browser, client: &Client) {
    visit(browser, "resources/configmaps/pasted/settings", &["currency: USD"]).await;
    press(browser, "main [data-action='Delete']:enabled").await;
    browser.await_text("dialog[open]", &["belongs to the release pasted/pasted-settings"]).await;
    assert_eq!(browser.count("#confirm-name").await, 0, "it holds no data");
    confirm(browser, "Delete ConfigMap").await;
    browser.await_text("#tasks", &["pasted/settings: deleted"]).await;
    assert_eq!(client.get(SETTINGS).await.unwrap().status, 404);
}

async fn deletes_a_claim_only_by_name(browser: &Browser, client: &Client) {
    let path = format!("{CLAIMS}/orders");
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "orders", "finalizers": ["example.com/hold"]},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
    });
    let _ = client.post(CLAIMS, &claim).await.unwrap().expect(201);
    visit(browser, "resources/persistentvolumeclaims/pasted/orders", &["example.com/hold"]).await;
    press(browser, "main [data-action='Delete']:enabled").await;
    browser.await_text("dialog[open]", &["Claim pasted/orders (1Mi)", "Type orders"]).await;
    browser.enter("#confirm-name", "order").await;
    press(browser, "#confirm").await;
    assert_eq!(browser.count("dialog[open] #confirm:disabled").await, 1);
    assert!(read(client, &path).await["metadata"]["deletionTimestamp"].is_null());

    browser.enter("#confirm-name", "s").await;
    press(browser, "#confirm:enabled").await;
    browser.await_text("#tasks", &["Terminating, not gone yet", "example.com/hold"]).await;
    let release = json!({"metadata": {"finalizers": null}});
    let _ = client.patch(&path, "merge", &release).await.unwrap().expect(200);
    assert_eq!(client.get(&path).await.unwrap().status, 404);
    // A task that runs would make the browser ask before it leaves the page.
    eventually("the reports are dismissed", || async {
        let script =
            "document.querySelector('#tasks button')?.click(); return document.querySelector('#tasks').innerText";
        let left = browser.script(script).await;
        if left == "" { Ok(()) } else { Err(left.to_string()) }
    })
    .await;
}

async fn scales_away_claims_only_by_name(browser: &Browser, client: &Client) {
    let sets = "/apis/apps/v1/namespaces/pasted/statefulsets";
    let labels = json!({"app": "queue"});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let pod = json!({"nodeSelector": {"place": "nowhere"}, "containers": [{"name": "main", "image": "none"}]});
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "queue"},
        "spec": {
            "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
        },
    });
    let _ = client.post(sets, &set).await.unwrap().expect(201);
    visit(browser, "workloads/statefulsets/pasted/queue", &["queue-0", "Scale"]).await;
    browser.await_text("[data-action=Scale]", &[]).await;
    browser.script("document.getElementById('replicas').value = 0").await;
    press(browser, "[data-action=Scale]:enabled").await;
    browser.await_text("dialog[open]", &["Claim pasted/data-queue-0", "Type queue"]).await;
    browser.click("#cancel").await;
    assert_eq!(read(client, &format!("{sets}/queue")).await["spec"]["replicas"], 1);
}

pub async fn run(scene: &Scene<'_>) {
    let (browser, client) = (scene.browser, scene.client);
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let _ = client.post("/api/v1/namespaces", &namespace).await.unwrap().expect(201);
    open_form(browser).await;
    creates_two_documents(browser, client).await;
    applies_only_what_was_previewed(browser, client).await;
    refuses_what_it_cannot_apply(browser).await;

    paste(browser, "# a draft").await;
    deletes_a_config_map(browser, client).await;
    deletes_a_claim_only_by_name(browser, client).await;
    scales_away_claims_only_by_name(browser, client).await;
    open_form(browser).await;
    assert_eq!(browser.script(&format!("return {CODE_MIRROR}.getValue()")).await, "# a draft");

    paste(browser, "").await;
    let _ = client.delete(&format!("/api/v1/namespaces/{NAMESPACE}")).await.unwrap().expect(200);
}
