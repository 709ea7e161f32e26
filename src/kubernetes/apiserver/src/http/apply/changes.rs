//! What a revision has changed, for people to read.

use barque_api::yaml::encode_yaml;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::releases::{Changed, Release};
use serde_json::{Value, json};

use crate::http::Api;
use crate::http::secrets::LAST_APPLIED;

/// Both versions as YAML. A Secret shows only which of its values differ.
fn texts(changed: &Changed) -> [String; 2] {
    let text = |own: &Option<Value>, other: &Option<Value>, marker: &str| {
        let Some(mut object) = own.clone() else { return String::new() };
        if let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") {
            annotations.remove(LAST_APPLIED);
        }
        let data = object.get_mut("data").and_then(Value::as_object_mut);
        for (key, value) in data.filter(|_| changed.member.storage == "secrets").into_iter().flatten() {
            let differs = other.as_ref().and_then(|other| other["data"].get(key)).is_some_and(|other| other != value);
            *value = json!(if differs { marker } else { "***" });
        }
        encode_yaml(&object)
    };
    [text(&changed.before, &changed.after, "*** (before)"), text(&changed.after, &changed.before, "*** (after)")]
}

impl Api {
    /// An object that the user may not `get` has only its name.
    pub(super) async fn release_changes(&self, user: &User, release: &Release, contents: Vec<Changed>) -> Vec<Value> {
        let mut all = Vec::new();
        for changed in contents {
            let mut entry = json!({"name": changed.member.display});
            let is_served = self.pipeline.registry().by_storage(&changed.member.storage).is_some();
            let alone = Release {
                objects: vec![changed.member.clone()],
                namespace: release.namespace.clone(),
                ..Release::default()
            };
            if is_served && changed.before != changed.after && self.pipeline.may_all(user, "get", &alone).await {
                [entry["before"], entry["after"]] = texts(&changed).map(Value::String);
            }
            all.push(entry);
            // Other connections share this thread.
            tokio::task::yield_now().await;
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use barque_pipeline::pipeline::releases::Member;

    use super::*;

    #[test]
    fn a_secret_shows_no_value() {
        let secret = |password: &str| {
            Some(
                json!({"metadata": {"annotations": {LAST_APPLIED: password}}, "data": {"password": password, "user": "root"}}),
            )
        };
        let member = Member { storage: "secrets".to_owned(), ..Member::default() };
        let [before, after] =
            texts(&Changed { member, before: secret("old"), after: secret("new"), ..Changed::default() });
        assert!(before.contains("(before)") && after.contains("(after)"), "{before}{after}");
        assert!(["old", "new", "root"].iter().all(|value| !before.contains(value) && !after.contains(value)));
    }
}
