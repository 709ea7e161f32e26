//! How the default roles and bindings are kept: what is missing comes back at the next
//! start of a leader, unless the object says `rbac.authorization.kubernetes.io/autoupdate: "false"`;
//! what was added stays. Rules as upstream's `pkg/registry/rbac/reconciliation`.

use barque_api::{Object, Reason, StatusError};
use futures::StreamExt;
use serde_json::Value;

use crate::auth::rbac::defaults::{AUTO_UPDATE, DefaultObject, objects};
use crate::auth::rbac::{CLUSTER_ROLES, ROLES, RoleRef, Rule, missing};
use crate::pipeline::{DeleteOptions, Door, Pipeline, RequestContext, Target};

/// Writes that are under way at once.
const MAX_CONCURRENT_WRITES: usize = 64;

/// What has to be done about one default object.
#[derive(Debug, PartialEq)]
enum Step {
    Nothing,
    Create,
    Update(Object),
    /// A binding's role cannot change.
    Replace,
}

fn step(existing: Option<&Object>, wanted: &Object) -> Step {
    let Some(existing) = existing else { return Step::Create };
    if existing.annotation(AUTO_UPDATE) == Some("false") {
        return Step::Nothing;
    }
    if wanted.get(&["roleRef"]).is_some() && RoleRef::of(existing) != RoleRef::of(wanted) {
        return Step::Replace;
    }
    let mut new = existing.clone();
    for field in ["labels", "annotations"] {
        let Some(Value::Object(wanted)) = wanted.get(&["metadata", field]) else { continue };
        for (key, value) in wanted {
            if existing.get(&["metadata", field, key]).is_none() {
                new.set(&["metadata", field, key], value.clone());
            }
        }
    }
    if wanted.get(&["aggregationRule"]).is_some() {
        append_missing(&mut new, wanted, &["aggregationRule", "clusterRoleSelectors"]);
    } else if wanted.get(&["rules"]).is_some() {
        let lacking = missing(&Rule::of_role(existing), &Rule::of_role(wanted));
        if !lacking.is_empty() {
            let mut rules = existing.get(&["rules"]).and_then(Value::as_array).cloned().unwrap_or_default();
            rules.extend(lacking.iter().map(Rule::to_value));
            new.set(&["rules"], Value::Array(rules));
        }
    }
    append_missing(&mut new, wanted, &["subjects"]);
    if new == *existing { Step::Nothing } else { Step::Update(new) }
}

/// Appends the items of a list that are not there yet.
fn append_missing(new: &mut Object, wanted: &Object, path: &[&str]) {
    let Some(Value::Array(wanted)) = wanted.get(path) else { return };
    let mut list = new.get(path).and_then(Value::as_array).cloned().unwrap_or_default();
    let before = list.len();
    list.extend(wanted.iter().filter(|item| !list.contains(item)).cloned().collect::<Vec<_>>());
    if list.len() > before {
        new.set(path, Value::Array(list));
    }
}

/// Makes what is missing of the default roles and bindings. May be called by
/// every leader at its start, after the system's namespaces were made.
///
/// # Errors
/// The first write's that failed; calling again goes on.
pub async fn reconcile(pipeline: &Pipeline, context: &RequestContext) -> Result<(), StatusError> {
    // Bindings come after the roles they name.
    let (roles, bindings): (Vec<_>, Vec<_>) =
        objects().iter().partition(|default| matches!(default.resource, CLUSTER_ROLES | ROLES));
    for part in [roles, bindings] {
        // As a list: a stream over the closure could not be sent to another thread.
        let pending: Vec<_> = part.into_iter().map(|default| ensure(pipeline, context, default)).collect();
        let mut writes = futures::stream::iter(pending).buffer_unordered(MAX_CONCURRENT_WRITES);
        while let Some(written) = writes.next().await {
            written?;
        }
    }
    Ok(())
}

async fn ensure(pipeline: &Pipeline, context: &RequestContext, default: &DefaultObject) -> Result<(), StatusError> {
    let object = &default.object;
    let target = pipeline.target(default.resource, object.namespace(), object.name())?;
    let snapshot = pipeline.store().view().snapshot();
    let existing = snapshot.get(&target.key()).map(|record| record.object());
    let done = match step(existing.map(AsRef::as_ref), object) {
        Step::Nothing => return Ok(()),
        Step::Create => create(pipeline, context, &target, object).await,
        Step::Update(new) => pipeline.update(context, &target, Door::Main, new).await.map(drop),
        Step::Replace => {
            let uid = existing.map(|existing| existing.uid().to_owned());
            let options = DeleteOptions { uid, ..DeleteOptions::default() };
            match pipeline.delete(context, &target, &options).await {
                Err(error) if error.reason != Reason::NotFound => Err(error),
                _ => create(pipeline, context, &target, object).await,
            }
        }
    };
    match done {
        // Somebody else was at it.
        Err(error) if error.reason == Reason::AlreadyExists => Ok(()),
        other => other,
    }
}

async fn create(
    pipeline: &Pipeline,
    context: &RequestContext,
    target: &Target,
    object: &Object,
) -> Result<(), StatusError> {
    pipeline.create(context, &target.named(""), object.clone()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::auth::rbac::CLUSTER_ROLE_BINDINGS;

    #[test]
    fn what_is_missing_comes_back_and_what_was_added_stays() {
        let named = |name: &str| objects().iter().find(|d| d.object.name() == name).expect("a default").object.clone();
        let wanted = named("system:node-bootstrapper");
        assert_eq!(step(None, &wanted), Step::Create);
        assert_eq!(step(Some(&wanted), &wanted), Step::Nothing);
        let own = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["nodes"]});
        let mut changed = wanted.clone();
        changed.set(&["rules"], json!([own]));
        changed.set(&["metadata", "labels"], json!({"mine": "1"}));
        let Step::Update(new) = step(Some(&changed), &wanted) else { panic!("an update") };
        assert_eq!(new.get(&["rules", "0"]), None);
        let rules = Rule::of_role(&new);
        assert_eq!(rules[0], Rule::from_value(&own));
        assert!(missing(&rules, &Rule::of_role(&wanted)).is_empty());
        assert_eq!(new.labels().map(serde_json::Map::len), Some(2));
        changed.set(&["metadata", "annotations", AUTO_UPDATE], json!("false"));
        assert_eq!(step(Some(&changed), &wanted), Step::Nothing);

        let wanted = named("system:kube-scheduler");
        let binding =
            objects().iter().find(|d| d.resource == CLUSTER_ROLE_BINDINGS && d.object.name() == wanted.name());
        let wanted = binding.expect("a binding").object.clone();
        let mut changed = wanted.clone();
        changed.set(&["subjects"], json!([{"kind": "User", "name": "me"}]));
        let Step::Update(new) = step(Some(&changed), &wanted) else { panic!("an update") };
        assert_eq!(new.get(&["subjects"]).and_then(Value::as_array).map(Vec::len), Some(2));
        changed.set(&["roleRef", "name"], json!("other"));
        assert_eq!(step(Some(&changed), &wanted), Step::Replace);
    }
}
