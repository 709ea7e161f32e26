//! `GET /barque/v1/releases/NAMESPACE/NAME/status`: what `barque ps` and the console show.
//!
//! Each read is authorized as the `get` or `list` that it stands for, so the response tells nothing that the user
//! could not have read.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Body;
use barque_api::routes::releases::status::{Deleted, Live, ROUTES, WORKLOADS, selects};
use barque_api::routes::releases::{GetReleaseStatus, Member};
use barque_api::validation::Fields as _;
use barque_api::{Reason, StatusError};
use barque_pipeline::auth::{User, impersonate};
use barque_pipeline::pipeline::releases::Release;
use barque_pipeline::pipeline::{Consistency, attributes, releases};
use barque_store::{Record, Snapshot};
use http::Response;
use serde_json::{Value, json};

use super::Caller;
use super::history::workloads;
use crate::http::Api;
use crate::http::handle::Call;

/// One snapshot, as far as the caller may read it.
struct Reader<'a> {
    api: &'a Api,
    caller: &'a Caller,
    impersonated: Option<&'a User>,
    snapshot: &'a Snapshot,
}

fn decoded(record: &Record) -> Value {
    Value::Object(Arc::unwrap_or_clone(record.object_once()).0)
}

impl Reader<'_> {
    async fn require(&self, verb: &str, storage: &str, namespace: &str, name: &str) -> Result<(), StatusError> {
        let asked = Arc::new(attributes(verb, &self.api.pipeline.target(storage, namespace, name)?, ""));
        self.api.authorize_item(self.caller, self.impersonated, asked, None).await?;
        Ok(())
    }

    /// The members of some resources.
    async fn objects(
        &self,
        members: &[Member],
        resources: &[&str],
    ) -> Result<Vec<Result<Value, Deleted>>, StatusError> {
        let mut found = Vec::new();
        for member @ Member { storage, namespace, name } in members {
            if resources.contains(&storage.as_str()) {
                self.require("get", storage, namespace, name).await?;
                let record = self.snapshot.find(storage, namespace, name);
                found.push(record.map(|record| decoded(record)).ok_or_else(|| member.into()));
            }
        }
        Ok(found)
    }

    /// Only the Pods that a workload selects are decoded.
    async fn pods(&self, workloads: &[Result<Value, Deleted>]) -> Result<Vec<Value>, StatusError> {
        let namespaces: BTreeSet<&str> =
            workloads.iter().flatten().map(|workload| workload["metadata"].text("namespace")).collect();
        let mut pods = Vec::new();
        for namespace in namespaces {
            self.require("list", "pods", namespace, "").await?;
            let records: Vec<_> = self.snapshot.list("pods", Some(namespace)).collect();
            for record in records {
                let labels = record.field(&["metadata", "labels"]);
                let outline = json!({"metadata": {"namespace": namespace, "labels": labels}});
                if workloads.iter().flatten().any(|workload| selects(workload, &outline)) {
                    pods.push(decoded(record));
                }
                // Other connections share this thread.
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(pods)
    }

    /// The first `limit` nodes, or all; none for a user who may not list them.
    async fn nodes(&self, limit: Option<usize>) -> Vec<Value> {
        let mut nodes = Vec::new();
        if limit != Some(0) && self.require("list", "nodes", "", "").await.is_ok() {
            let records: Vec<_> = self.snapshot.list("nodes", None).take(limit.unwrap_or(usize::MAX)).collect();
            for record in records {
                nodes.push(decoded(record));
                tokio::task::coop::consume_budget().await;
            }
        }
        nodes
    }
}

impl Api {
    async fn newest_visible<'a>(&self, user: &User, revisions: &'a [Release]) -> Option<&'a Release> {
        for (index, release) in revisions.iter().enumerate().rev() {
            if self.may_see(user, release, &revisions[..index]).await {
                return Some(release);
            }
        }
        None
    }

    pub(super) async fn release_status(
        &self,
        call: &Call,
        caller: &Caller,
        route: GetReleaseStatus,
    ) -> Result<Response<Body>, StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let revisions = releases::read_list(&snapshot, &route.namespace, Some(&route.name))?;
        let Some(head) = self.newest_visible(&call.user, &revisions).await else {
            let why = format!("namespace {} has no release {} that you may read", route.namespace, route.name);
            return Err(StatusError::new(Reason::NotFound, why));
        };
        let members: Vec<Member> = head
            .objects
            .iter()
            .map(|member| Member {
                storage: member.storage.clone(),
                namespace: member.namespace.clone(),
                name: member.name.clone(),
            })
            .collect();
        let impersonated = impersonate::wanted(&call.headers)?;
        let reader = Reader { api: self, caller, impersonated: impersonated.as_ref(), snapshot: &snapshot };
        let found = reader.objects(&members, &WORKLOADS).await?;
        let pods = reader.pods(&found).await?;
        let live = Live::new(found, pods, reader.objects(&members, &ROUTES).await?);
        let nodes = reader.nodes(live.node_limit()).await;
        // Only the newest revision has verdicts. If it is hidden, the user still gets those of what they may read.
        let verdicts = workloads(&self.pipeline, &snapshot, revisions.last().unwrap_or(head));
        let status = live.status(head.revision, &members, &verdicts, &nodes);
        self.plain_document(call, &json!(status))
    }
}
