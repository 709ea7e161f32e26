//! Who counts as a cluster administrator, for routes that a grant of their URL must not open.

use barque_apiserver::auth::{Attributes, Decision};
use barque_apiserver::{Pipeline, User};

/// Whether a user may do everything to every resource, as with the role `cluster-admin`.
pub async fn is_cluster_admin(pipeline: &Pipeline, user: &User) -> bool {
    let any = || "*".to_owned();
    let everything = Attributes { verb: any(), group: any(), resource: any(), ..Attributes::default() };
    matches!(pipeline.decide_finally(user, &everything).await, Decision::Allow)
}
