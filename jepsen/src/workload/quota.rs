//! A quota that many clients fill at the same time: at no revision is there
//! more than it allows.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use http::Method;
use serde_json::json;

use super::{Answer, Run};
use crate::failure::violation;

const NAMESPACE: &str = "jepsen-quota";
const SECRETS: &str = "/api/v1/namespaces/jepsen-quota/secrets";
/// So many Secrets are allowed.
const MOST: usize = 8;

/// What the clients saw.
#[derive(Default)]
pub struct Seen(Mutex<Vec<Violation>>);

/// Makes the namespace and its quota; false if that cannot be done now.
pub async fn prepare(run: &Run) -> bool {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "most"},
        "spec": {"hard": {"secrets": MOST.to_string()}},
    });
    let quotas = format!("/api/v1/namespaces/{NAMESPACE}/resourcequotas");
    for (path, object) in [("/api/v1/namespaces", &namespace), (quotas.as_str(), &quota)] {
        if !matches!(run.call(&run.any(), Method::POST, path, Some(object)).await, Answer::Done(_) | Answer::Present) {
            return false;
        }
    }
    // A quota counts from when its status says what is used.
    let path = format!("{quotas}/most");
    for _ in 0..100 {
        if let Answer::Done(quota) = run.call(&run.any(), Method::GET, &path, None).await
            && quota["status"]["used"]["secrets"].is_string()
        {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    false
}

/// One client, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>) {
    while !run.over() {
        let name = format!("q{}", run.value());
        let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
        // Refusals are what a quota is for.
        let _ = run.call(&run.any(), Method::POST, SECRETS, Some(&object)).await;
        if let Answer::Done(list) = run.call(&run.any(), Method::GET, SECRETS, None).await {
            let items = list["items"].as_array().map_or(&[][..], Vec::as_slice);
            if items.len() > MOST {
                let what = format!("{} Secrets at revision {}", items.len(), super::revision(&list));
                seen.0.lock().expect("no panic while it is held").push(violation("over-quota", what));
            }
            if items.len() == MOST
                && let Some(name) = items[rand::random::<u32>() as usize % MOST]["metadata"]["name"].as_str()
            {
                let _ = run.call(&run.any(), Method::DELETE, &format!("{SECRETS}/{name}"), None).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

/// What was found while it ran.
pub fn check(seen: &Seen) -> Vec<Violation> {
    seen.0.lock().expect("no panic while it is held").clone()
}
