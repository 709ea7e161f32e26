//! Dry runs of a hook or Job whose name a live object has. A dry run cannot delete that first, so a replacement is
//! tried under a second name.

use barque_admin::call::CallError;
use barque_api::hooks::entries;
use barque_api::upstream_wording;
use barque_api::validation::Fields as _;
use serde_json::{Value, json};

use super::client::Client;
use super::plan::{BEFORE_CREATION, POLICY, is_deleted, is_task};

fn renamed(hook: &Value) -> Value {
    let (mut trial, old) = (hook.clone(), hook["metadata"].text("name"));
    let new = json!(format!("{old:.40}-trial").replace(".-", "-"));
    // Unless a Job chooses its selector, these must be its name.
    for label in ["job-name", "batch.kubernetes.io~1job-name"] {
        if let Some(value) = trial.pointer_mut(&format!("/spec/template/metadata/labels/{label}"))
            && value.as_str() == Some(old)
            && hook["spec"]["selector"].is_null()
        {
            value.clone_from(&new);
        }
    }
    trial["metadata"]["name"] = new;
    trial
}

/// Whether `hook` replaces `live` instead of updating it. An error if it is refused, together with `others`.
pub async fn replaces(client: Client<'_>, hook: &Value, live: &Value, others: &[Value]) -> Result<bool, CallError> {
    let forced = Client { force: true, ..client };
    let with = |object: Value| -> Vec<Value> { std::iter::once(object).chain(others.iter().cloned()).collect() };
    if !is_task(hook) {
        let may_delete = is_deleted(hook, BEFORE_CREATION);
        let must_delete = match forced.apply(&with(hook.clone()), true).await {
            Err(CallError::Refused { code: 422, message, .. })
                if may_delete && upstream_wording::forbids_update(&message) =>
            {
                true
            }
            tried => {
                tried?.items.first().is_some_and(|it| it.result != "unchanged") && !entries(hook, POLICY).is_empty()
            }
        };
        if !may_delete || (!must_delete && live["metadata"]["deletionTimestamp"].is_null()) {
            return Ok(false);
        }
    }
    // These cannot exist under a second name.
    if matches!(hook.text("kind"), "Service" | "APIService") {
        return Ok(true);
    }
    match forced.apply(&with(renamed(hook)), true).await {
        // A quota or a role may refuse only the second name.
        Ok(_) | Err(CallError::Refused { code: 403, .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Why `hook` is invalid, if it is. Rights and quotas may change before it runs, so they do not count.
pub async fn problem(
    client: Client<'_>,
    hook: &Value,
    live: &Value,
    release: &[Value],
) -> Result<Option<String>, CallError> {
    let mut problem = None;
    // Alone is cheaper, but it may need the release, as for a CRD's new field.
    for others in [&[][..], release] {
        match replaces(client, hook, live, others).await {
            Err(CallError::Refused { code: 400 | 422, message, .. }) => problem = problem.or(Some(message)),
            Ok(_) | Err(CallError::Refused { code: 403 | 404, .. }) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Ok(problem.map(|it| it.replace(renamed(hook)["metadata"].text("name"), hook["metadata"].text("name"))))
}
