//! The cluster's copy of the project: whether there is one, and how it is stopped again.

use std::time::Duration;

use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::releases::{ListRevisions, Remove, RevisionId};
use barque_api::validation::Fields as _;
use barque_process::errln;
use reqwest::Method;
use serde_json::{Value, json};

use crate::cmd::apply::containers::pod_spec;
use crate::cmd::apply::error::{ApplyError, MoveError};
use crate::cmd::apply::nodes::read_if_allowed;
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
    /// The addresses at which the ingress add-on takes over from a proxy of the original.
    pub borrowed: &'a [String],
}

/// A node's addresses, if the ingress add-on waits for its ports there.
pub async fn awaited_addresses(remote: &Remote, node: &Value) -> Result<Vec<String>, RemoteError> {
    let service = read_if_allowed(remote, INGRESS_STATUS).await?;
    let own = node["status"].list("addresses").iter().map(|entry| entry.text("address").to_owned());
    let (own, listed): (Vec<String>, _) = (own.collect(), service["status"]["loadBalancer"].list("ingress"));
    let waits = service.is_object() && !listed.iter().any(|entry| own.iter().any(|address| entry["ip"] == *address));
    Ok(if waits { own } else { Vec::new() })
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
        if let Err(error) = self.return_ports().await {
            errln!("Warning: cannot take the ports back from the ingress add-on: {}", self.cluster.explain(&error));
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

    /// The status is the balancer's memory. Where it has no address, the add-on waits for the original's ports again.
    async fn return_ports(self) -> Result<(), RemoteError> {
        if self.borrowed.is_empty() {
            return Ok(());
        }
        let mut service = self.cluster.remote.json(Method::GET, INGRESS_STATUS, None).await?;
        let listed = service["status"]["loadBalancer"].list("ingress").iter();
        let kept: Vec<&Value> = listed.filter(|entry| !self.borrowed.iter().any(|own| entry["ip"] == *own)).collect();
        (service["status"]["loadBalancer"], service["metadata"]["resourceVersion"]) =
            (json!({"ingress": kept}), json!(""));
        self.cluster.remote.json(Method::PUT, INGRESS_STATUS, Some(&service)).await.map(drop)
    }

    pub fn removal(self) -> String {
        self.cluster.command(&Remedy::new("barque remove {} -n {}", &[self.name, self.namespace]))
    }

    /// The commands that do what [`Self::stop`] does.
    pub fn way_back(self) -> Vec<String> {
        let wait = Remedy::new(
            "kubectl -n {} wait --for=delete pod -l app.kubernetes.io/part-of={} --timeout=10m",
            &[self.namespace, self.name],
        );
        let ports = (!self.borrowed.is_empty()).then(|| {
            let patch = r#"{"status":{"loadBalancer":{"ingress":null}}}"#;
            Remedy::new(
                "kubectl -n kube-system patch service traefik --subresource status --type merge -p {}",
                &[patch],
            )
        });
        let others = ports.into_iter().chain([wait]);
        std::iter::once(self.removal()).chain(others.map(|remedy| self.cluster.command(&remedy))).collect()
    }
}
