//! Helm's pre hooks as 0.3.0 applied them: members of the release that run first, and again when their template
//! changes. Without `releases.strict`, those that a release has recorded as members stay so. Pure.

use barque_api::hooks::is_hook;
use barque_api::manifest::RUN_FIRST;
use serde_json::{Value, json};

/// Takes the place of `helm.sh/hook`.
const FORMER: &str = "barque.dev/former-hook";

/// Whether it comes from [`convert`].
pub fn is_converted(object: &Value) -> bool {
    object["metadata"]["annotations"][FORMER].is_string()
}

/// Whether a live member had Helm's annotation in the files that it came from.
pub fn was_hook(live: &Value) -> bool {
    is_hook(live) || is_converted(live)
}

/// Makes a hook an object that runs first.
pub fn convert(hook: &mut Value) {
    let annotations = &mut hook["metadata"]["annotations"];
    let phases = annotations.as_object_mut().and_then(|it| it.remove("helm.sh/hook"));
    annotations[FORMER] = phases.unwrap_or_default();
    annotations[RUN_FIRST] = json!("true");
    // A Job that is gone would run again.
    if hook["kind"] == "Job"
        && let Some(spec) = hook["spec"].as_object_mut()
    {
        spec.remove("ttlSecondsAfterFinished");
    }
}

#[cfg(test)]
mod tests {
    use barque_api::manifest::runs_first;

    use super::*;

    #[test]
    fn a_converted_hook_runs_first_and_is_recognized_again() {
        let mut job = json!({"kind": "Job", "metadata": {"annotations": {"helm.sh/hook": "pre-install"}},
            "spec": {"ttlSecondsAfterFinished": 0}});
        convert(&mut job);
        assert!(runs_first(&job) && !is_hook(&job) && was_hook(&job));
        assert_eq!(job["spec"], json!({}));
        assert!(!was_hook(&json!({"metadata": {"annotations": {RUN_FIRST: "true"}}})));
    }
}
