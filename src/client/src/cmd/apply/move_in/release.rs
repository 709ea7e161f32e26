//! The cluster's copy of the project: whether there is one, and how it is stopped again.

use std::time::Duration;

use barque_admin::remote::RemoteError;
use barque_admin::routes::releases::{ListRevisions, Remove, RevisionId};
use barque_api::validation::Fields as _;
use reqwest::Method;
use serde_json::{Value, json};

use crate::cmd::apply::containers::pod_spec;
use crate::cmd::apply::error::{ApplyError, MoveError};
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::poll::Poll;
use crate::cmd::remedy::Remedy;

/// Beyond the Pods' own grace periods.
const END_TIMEOUT: Duration = Duration::from_mins(2);
const INGRESS_STATUS: &str = "/api/v1/namespaces/kube-system/services/traefik/status";

#[derive(Clone, Copy)]
pub struct Release<'a> {
    pub cluster: &'a Cluster,
    pub namespace: &'a str,
    /// Also the project's.
    pub name: &'a str,
    /// Its Ingresses replace a proxy of the original, whose ports the ingress add-on therefore takes.
    pub replaces_proxy: bool,
}

impl Release<'_> {
    /// Removes all but the claims, and returns whether there was anything to remove.
    pub async fn remove(self, dry_run: bool) -> Result<bool, ApplyError> {
        let remote = &self.cluster.remote;
        let list = ListRevisions { namespace: self.namespace.to_owned(), name: self.name.to_owned() };
        let Some(head) = remote.call(list).await?.body.items.pop() else { return Ok(false) };
        let RevisionId { namespace, name, revision } = head.id;
        let request = Remove { namespace, name, revision, dry_run: dry_run.then(|| "All".to_owned()) };
        Ok(!remote.call(request).await?.body.pruned.is_empty())
    }

    /// Returns once no Pod of these `objects` is left.
    pub async fn stop(self, objects: &[Value]) -> Result<(), ApplyError> {
        self.remove(false).await?;
        if self.replaces_proxy {
            self.return_ports().await?;
        }
        let grace = objects.iter().filter_map(|object| pod_spec(object)["terminationGracePeriodSeconds"].as_u64());
        let mut poll = Poll::new(END_TIMEOUT.saturating_add(Duration::from_secs(grace.max().unwrap_or(0))));
        let Self { namespace, name, .. } = self;
        let pods = format!("/api/v1/namespaces/{namespace}/pods?labelSelector=app.kubernetes.io%2Fpart-of%3D{name}");
        while poll.again().await {
            let list = self.cluster.remote.json(Method::GET, &pods, None).await?;
            let has_ended = |pod: &Value| matches!(pod["status"].text("phase"), "Succeeded" | "Failed");
            if list.list("items").iter().all(has_ended) {
                return Ok(());
            }
        }
        Err(MoveError::StillRuns.into())
    }

    /// The status is the balancer's memory. Without it, the add-on again waits for the stopped original's ports.
    async fn return_ports(self) -> Result<(), RemoteError> {
        let mut service = match self.cluster.remote.json(Method::GET, INGRESS_STATUS, None).await {
            Err(RemoteError::Refused { code: 404, .. }) => return Ok(()),
            service => service?,
        };
        (service["metadata"]["resourceVersion"], service["status"]["loadBalancer"]) = (json!(""), json!({}));
        self.cluster.remote.json(Method::PUT, INGRESS_STATUS, Some(&service)).await.map(drop)
    }

    pub fn removal(self) -> String {
        self.cluster.command(&Remedy::new("barque remove {} -n {}", &[self.name, self.namespace]))
    }

    /// The commands that do what [`Self::stop`] does.
    pub fn way_back(self) -> Vec<String> {
        let wait = "kubectl -n {} wait --for=delete pod -l app.kubernetes.io/part-of={} --timeout=10m";
        let patch = "kubectl -n kube-system patch service traefik --subresource status --type merge -p {}";
        let ports =
            self.replaces_proxy.then(|| Remedy::new(patch, &[r#"{"status":{"loadBalancer":{"ingress":null}}}"#]));
        let others = ports.into_iter().chain([Remedy::new(wait, &[self.namespace, self.name])]);
        std::iter::once(self.removal()).chain(others.map(|remedy| self.cluster.command(&remedy))).collect()
    }
}
