//! Whether a Compose project's ports at `127.0.0.1` and `::1` can be published. If not, they stay a warning.
//! After the apply, warns of those that a node leaves to another program.

use std::time::Duration;

use barque_admin::call::Options;
use barque_admin::remote::Remote;
use barque_admin::routes::releases::status::{Skipped, bindings};
use barque_api::validation::Fields as _;
use barque_teams::rights::{GROUP, Right, VERB};
use reqwest::Method;
use serde_json::{Value, json};

use super::error::ApplyError;
use crate::cmd::image::ship::defaults;
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::poll::Poll;

/// For the nodes to get a Service, and to report on it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Silent if the nodes cannot be read: the apply has succeeded, and `barque ps` and the status tell too.
pub async fn warn_of_skipped(cluster: &Cluster, objects: &[Value]) {
    let mut poll = Poll::new(REPORT_TIMEOUT);
    while objects.iter().any(|object| bindings(object).next().is_some()) && poll.again().await {
        let Ok(nodes) = cluster.remote.json(Method::GET, "/api/v1/nodes", None).await else { return };
        let skipped = Skipped::of(nodes.list("items"));
        let notes: Vec<String> = objects.iter().flat_map(|object| skipped.notes(object)).collect();
        if !notes.is_empty() {
            return notes.iter().for_each(|note| cluster.note(format!("Warning: {note}.")));
        }
    }
}

/// They need the cluster's option `ports.allAddresses`, and the user's right to external IPs.
pub async fn can_publish(remote: &Remote, namespace: &str) -> Result<bool, ApplyError> {
    if !defaults(remote).await?.all_addresses {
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
