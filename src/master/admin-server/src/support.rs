//! `/barque/v1/support`: what `barque cluster support-bundle` reads. All of it comes from this master's own state or
//! straight from a machine, so it needs no quorum.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::routes::{GetMachineReport, GetSupportSettings, ListSummaries};
use barque_api::StatusError;
use barque_apiserver::http::SharedRegistry;
use barque_apiserver::{OwnAnswer, Router};
use barque_master_core::nodes::NodeStreams;
use barque_pipeline::auth::User;
use barque_pki::certificates::Certificates;
use barque_proto::v1::support_server::SupportServer;
use barque_raft::RaftStore;
use barque_settings_rollout::versions;
use barque_store::{ObjectName, Store as _};
use barque_support::summary::{Page, RESOURCES};
use barque_support::{Collector, redact, rpc};
use serde_json::{Value, json};

use crate::upgrades::{CALL_TIMEOUT, admit_master, connect, find_member, refused, unreachable};

/// A member's side, for its cluster port.
pub fn service(collector: &Arc<Collector>, store: &RaftStore) -> SupportServer<rpc::Service> {
    let store = store.clone();
    rpc::service(Arc::clone(collector), move |request| admit_master(&store, request))
}

/// Serves the routes, and gives this master's collector its metrics.
pub fn register(
    router: &mut Router,
    collector: Arc<Collector>,
    store: RaftStore,
    nodes: Arc<NodeStreams>,
    certificates: Certificates,
    metrics: SharedRegistry,
) {
    collector.take_metrics_from(move || {
        let mut text = String::new();
        let encoded = prometheus_client::encoding::text::encode(&mut text, &metrics.lock());
        std::future::ready(encoded.is_ok().then_some(text))
    });
    let paths = Arc::new(SupportPaths { collector, store, nodes, certificates });
    router.route(&paths, SupportPaths::settings);
    router.route(&paths, SupportPaths::summaries);
    router.route_raw(&paths, SupportPaths::report);
}

struct SupportPaths {
    collector: Arc<Collector>,
    store: RaftStore,
    nodes: Arc<NodeStreams>,
    certificates: Certificates,
}

impl SupportPaths {
    async fn settings(&self, _: &User, _: GetSupportSettings) -> Result<Value, StatusError> {
        let mut versions = versions::all(&self.store.view().snapshot())?;
        for version in &mut versions {
            version.settings = version.settings.without_secrets();
        }
        let mut document = json!({"versions": versions});
        redact::options(&mut document);
        Ok(document)
    }

    async fn summaries(&self, _: &User, request: ListSummaries) -> Result<Page, StatusError> {
        let ListSummaries { resource, after, .. } = request;
        if !RESOURCES.contains(&resource.as_str()) {
            return Err(StatusError::bad_request(format!("only {} have summaries", RESOURCES.join(", "))));
        }
        let snapshot = self.store.view().snapshot();
        let page = tokio::task::spawn_blocking(move || {
            let (namespace, name) = after.split_once('/').unwrap_or(("", after.as_str()));
            let records = snapshot.list_after(&resource, None, Some(&ObjectName::new(namespace, name)));
            let page = Page::of(&resource, records.map(|record| serde_json::from_slice::<Value>(record.bytes())));
            page.map_err(|error| StatusError::internal(error.to_string()))
        });
        page.await.map_err(|error| StatusError::internal(error.to_string()))?
    }

    async fn report(&self, user: &User, request: GetMachineReport) -> Result<OwnAnswer, StatusError> {
        let GetMachineReport { kind, name, since_seconds, .. } = request;
        tracing::info!(user = %user.name, ?kind, name = ?name, "support bundle data requested");
        let report = tokio::time::timeout(CALL_TIMEOUT, self.collect(&kind, &name, Duration::from_secs(since_seconds)));
        Ok(OwnAnswer::Text("application/json", report.await.map_err(|elapsed| unreachable(&elapsed))??))
    }

    async fn collect(&self, kind: &str, name: &str, since: Duration) -> Result<String, StatusError> {
        let channel = match kind {
            "nodes" => self.nodes.channel(name).await?,
            "masters" => {
                let member = find_member(&self.store, name)?;
                if member.id == self.store.id() {
                    return self.collector.collect(since).await.map_err(|status| refused(&status));
                }
                connect(&self.certificates, &member).await?
            }
            _ => return Err(StatusError::bad_request("machines are masters or nodes")),
        };
        rpc::call(channel, since).await.map_err(|status| refused(&status))
    }
}
