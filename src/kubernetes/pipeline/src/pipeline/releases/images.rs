//! Keeps a command that knows neither pins nor shipped images from undoing them. Pure.

use barque_api::manifest::PINNED;
use barque_api::validation::Fields as _;
use barque_api::{Reason, StatusError};
use serde_json::Value;

use super::record::Changed;

/// How the name of a shipped image begins.
const SHIPPED: &str = "shipped.barque.internal/";

fn pod_spec(object: &Value) -> &Value {
    let template = object.pointer("/spec/template").or_else(|| object.pointer("/spec/jobTemplate/spec/template"));
    &template.unwrap_or(object)["spec"]
}

fn containers(object: &Value) -> impl Iterator<Item = &Value> {
    pod_spec(object).list("containers").iter().chain(pod_spec(object).list("initContainers"))
}

fn is_marked(workload: &Value) -> bool {
    workload["metadata"]["annotations"][PINNED] == "true"
}

/// Whether it has what every conversion gives a Compose service. Released commands set no mark for that.
fn is_compose_service(workload: &Value) -> bool {
    workload["spec"]["selector"]["matchLabels"]["app.kubernetes.io/part-of"].is_string()
        && ["enableServiceLinks", "automountServiceAccountToken"].iter().all(|it| pod_spec(workload)[*it] == false)
}

/// Refuses such a command's changes if they undo a Compose project's images. Manifests get warnings, because later
/// commands send the same for them unless they have `--ship` or `--pin-images`.
pub fn check(changes: &[Changed]) -> Result<Vec<String>, StatusError> {
    let mut warnings = Vec::new();
    for Changed { member, before, after, .. } in changes {
        let (Some(before), Some(after)) = (before, after) else { continue };
        let (mut unships, mut unpins) = (false, false);
        for old in containers(before) {
            let Some(new) = containers(after).find(|it| it["name"] == old["name"]) else { continue };
            let (old, new) = (old.text("image"), new.text("image"));
            unships |= old.starts_with(SHIPPED) && !new.starts_with(SHIPPED);
            unpins |= old.contains('@') && !new.contains('@');
        }
        let (name, what) = (&member.display, if unships { "shipped" } else { "pinned" });
        if (is_marked(before) && !is_marked(after)) || (unships && is_compose_service(after)) {
            let why = format!(
                "{name} has a {what} image, which this version of `barque` would replace with the file's; \
                 nothing was changed. Upgrade the `barque` command to the masters' version, and apply again. \
                 If the command is 0.4.0, just repeat the apply"
            );
            return Err(StatusError::new(Reason::Conflict, why));
        }
        if unships || unpins {
            let flag = if unships { "--ship" } else { "--pin-images" };
            warnings.push(format!("{name} loses its {what} image; to keep one, pass {flag} (barque 0.4.0 or later)"));
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn workload(image: &str, is_compose: bool) -> Value {
        let pod = json!({"containers": [{"name": "web", "image": image}],
            "enableServiceLinks": !is_compose, "automountServiceAccountToken": false});
        json!({"metadata": {"annotations": {PINNED: (is_compose && image.contains('@')).to_string()}},
            "spec": {"selector": {"matchLabels": {"app.kubernetes.io/part-of": "shop"}}, "template": {"spec": pod}}})
    }

    #[test]
    fn a_project_keeps_its_images_and_manifests_get_a_warning() {
        let (pinned, shipped) = ("web:1@sha256:a", "shipped.barque.internal/shop/web:a");
        for (old, new, is_compose, warnings) in [
            (pinned, "web:1", true, None),
            (shipped, "web:1", true, None),
            (pinned, pinned, true, Some(0)),
            ("web:1", "web:2", true, Some(0)),
            (pinned, "web:1", false, Some(1)),
            (shipped, "web:1", false, Some(1)),
        ] {
            let [before, after] = [old, new].map(|image| Some(workload(image, is_compose)));
            let found = check(&[Changed { before, after, ..Changed::default() }]);
            assert_eq!(found.ok().map(|it| it.len()), warnings, "{old} to {new}");
        }
    }
}
