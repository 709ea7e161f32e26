//! Whether a Compose project's ports at `127.0.0.1` and `::1` can be published. If not, they stay a warning.

use barque_admin::call::Options;
use barque_admin::remote::Remote;
use barque_teams::rights::{GROUP, Right, VERB};
use reqwest::Method;
use serde_json::json;

use super::error::ApplyError;
use crate::cmd::image::ship::defaults;

/// They need the cluster's option `ports.allAddresses`, and the user's right to external IPs.
pub async fn can_publish(remote: &Remote, namespace: &str) -> Result<bool, ApplyError> {
    if !defaults(remote).await?.is_some_and(|settings| settings.all_addresses) {
        return Ok(false);
    }
    let resource = Right::ExternalIps.resource();
    let attributes = json!({"verb": VERB, "group": GROUP, "resource": resource, "namespace": namespace});
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
                        "spec": {"resourceAttributes": attributes}});
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let review = remote.json_with(Method::POST, path, Some(&review), Options::DEFAULT.repeatable()).await?;
    Ok(review["status"]["allowed"] == true)
}
