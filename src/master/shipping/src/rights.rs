//! Who may use a namespace's images: whoever could run them, or see them in its Pods.

use barque_api::{Reason, StatusError};
use barque_pipeline::auth::{Decision, User};
use barque_pipeline::pipeline::{Pipeline, attributes, judge};

/// To ship, delete or resolve an image.
pub async fn may_ship(pipeline: &Pipeline, user: &User, namespace: &str) -> Result<(), StatusError> {
    check(pipeline, user, "create", &["deployments.apps", "pods"], namespace).await
}

/// The namespace may be empty, for all.
pub async fn may_list(pipeline: &Pipeline, user: &User, namespace: &str) -> Result<(), StatusError> {
    check(pipeline, user, "list", &["pods"], namespace).await
}

/// The right on one of the resources will do.
async fn check(
    pipeline: &Pipeline,
    user: &User,
    verb: &str,
    resources: &[&str],
    namespace: &str,
) -> Result<(), StatusError> {
    let mut refused = None;
    // A node is authorized to create any Pod: only admission restricts that.
    if user.node().is_none() {
        for resource in resources {
            let asked = attributes(verb, &pipeline.target(resource, namespace, "")?, "");
            match pipeline.decide_finally(user, &asked).await {
                Decision::Allow => return judge(user, &asked, Decision::Allow),
                decision => refused = Some((asked, decision)),
            }
        }
    }
    match refused {
        Some((asked, decision)) => judge(user, &asked, decision),
        None => Err(StatusError::new(Reason::Forbidden, "nodes cannot use the routes for images")),
    }
}
