//! The list of all controllers as leader duties.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::Registry;
use barque_config::{NfsExport, NodeIpamOptions};
use barque_runtime::{
    Controller, Duty, DutyContext, Liveness, NothingOutside, OutsideNamespaces, OutsideOwners, Usage, run_controller,
};
use futures::future::join_all;

use crate::account_tokens::{AccountTokenController, SignToken};
use crate::api_endpoints::{ApiEndpoints, LiveMasters};
use crate::attachdetach::AttachDetachController;
use crate::autoscaler::{AutoscalerController, AutoscalerOptions, NoOutsideMetrics, OutsideMetrics};
use crate::binder::VolumeBinder;
use crate::bootstrap_tokens::{ClusterInfoSigner, TokenCleaner};
use crate::certificates::{Approving, CertificateAuthority, Cleaner, Signing};
use crate::compose_completions::ComposeCompletions;
use crate::compose_dependencies::ComposeDependencies;
use crate::crd::DefinitionController;
use crate::cronjob::CronJobController;
use crate::daemonset::DaemonSetController;
use crate::deployment::DeploymentController;
use crate::device_taints::DeviceTaintEviction;
use crate::disruption::DisruptionController;
use crate::endpoints::EndpointsController;
use crate::endpointslice::{EndpointSliceController, EndpointSliceMirroringController};
use crate::ephemeral_volumes::EphemeralVolumeController;
use crate::event_ttl::EventTtlController;
use crate::expansion::ExpansionController;
use crate::flow_schemas::FlowSchemaController;
use crate::garbage::{Dependents, GarbageCollector};
use crate::indexes::Indexes;
use crate::job::ttl::TtlAfterFinished;
use crate::job::{JobController, JobPodFinalizers};
use crate::namespace::NamespaceController;
use crate::node::{NodeLeaseController, NodeLifecycleController, NodeLifecycleOptions, TaintEvictionController};
use crate::node_ttl::NodeTtlController;
use crate::node_volumes::NodeVolumes;
use crate::node_volumes::nfs::NfsVolumes;
use crate::nodeipam::NodeIpamController;
use crate::podgc::{PodGarbageCollector, PodGcOptions};
use crate::policy_status::PolicyStatusController;
use crate::protection::{ClaimProtection, ClassProtection, VolumeProtection};
use crate::replicaset::ReplicaSetController;
use crate::resource_claims::{ResourceClaims, ResourceReservations};
use crate::resourcequota::QuotaController;
use crate::role_aggregation::RoleAggregationController;
use crate::root_ca::{CaSource, RootCaController};
use crate::service_addresses::ServiceAddresses;
use crate::service_ports::ServicePorts;
use crate::serviceaccount::ServiceAccountController;
use crate::servicecidr::ServiceCidrController;
use crate::statefulset::StatefulSetController;
use crate::storage_migration::StorageMigrationController;

/// Gives the current table of kinds, custom resources included.
pub type RegistrySource = Arc<dyn Fn() -> Arc<Registry> + Send + Sync>;

/// What the controllers need to know.
#[derive(Clone)]
pub struct Options {
    /// Certificate of the cluster's CA, published in each namespace.
    pub ca_pem: CaSource,
    /// Who has heard of nodes, and when.
    pub liveness: Arc<dyn Liveness>,
    /// The table of kinds by which owners are found.
    pub registry: RegistrySource,
    /// When nodes count as dead.
    pub nodes: NodeLifecycleOptions,
    /// Which addresses the Pods of nodes get.
    pub nodeipam: NodeIpamOptions,
    /// The export of the StorageClass `nfs`; without it that class is not created.
    pub nfs: Option<NfsExport>,
    /// When Pods are removed that nobody else removes.
    pub pod_gc: PodGcOptions,
    /// How long Event objects are kept after their last write.
    pub event_ttl: Duration,
    /// Which masters are connected; they become the endpoints of the API's
    /// Service.
    pub live_masters: LiveMasters,
    /// Signs tokens that are kept in Secrets; without it they stay empty.
    pub sign_token: Option<SignToken>,
    /// Who knows what Pods use; without it nothing is scaled by that.
    pub usage: Option<Arc<dyn Usage>>,
    /// Who asks other API servers for their metrics.
    pub outside_metrics: Arc<dyn OutsideMetrics>,
    /// Who has deleted what other API servers keep in namespaces.
    pub outside_namespaces: Arc<dyn OutsideNamespaces>,
    /// Who looks for owners that other API servers keep.
    pub outside_owners: Arc<dyn OutsideOwners>,
    /// How autoscalers judge.
    pub autoscaler: AutoscalerOptions,
    /// Who answers certificate requests; without it nobody does.
    pub authority: Option<Arc<dyn CertificateAuthority>>,
}

impl Options {
    /// Defaults, with what has no default: the CA's certificate and the source
    /// of liveness. Events are kept for an hour; the kinds are the built-in
    /// ones, and the certificate stays.
    pub fn new(ca_pem: String, liveness: Arc<dyn Liveness>) -> Self {
        let builtin = Arc::new(barque_api::kinds::builtin());
        Self {
            ca_pem: Arc::new(move || ca_pem.clone()),
            liveness,
            registry: Arc::new(move || Arc::clone(&builtin)),
            nodes: NodeLifecycleOptions::default(),
            nodeipam: NodeIpamOptions::default(),
            nfs: None,
            pod_gc: PodGcOptions::default(),
            event_ttl: Duration::from_hours(1),
            live_masters: Arc::new(Vec::new),
            sign_token: None,
            usage: None,
            outside_metrics: Arc::new(NoOutsideMetrics),
            outside_namespaces: Arc::new(NothingOutside),
            outside_owners: Arc::new(NothingOutside),
            autoscaler: AutoscalerOptions::default(),
            authority: None,
        }
    }
}

/// Makes the controllers of a duty: new ones for each term, so that nothing
/// that one leader remembered outlives it.
type Factory = Box<dyn Fn() -> Vec<Arc<dyn Controller>> + Send + Sync>;

/// Makes controllers that share look-ups.
fn sharing(indexes: &Arc<Indexes>, make: fn(Arc<Indexes>) -> Vec<Arc<dyn Controller>>) -> Factory {
    let indexes = Arc::clone(indexes);
    Box::new(move || make(Arc::clone(&indexes)))
}

/// Some controllers that are switched on and off together.
struct ControllerDuty {
    name: &'static str,
    controllers: Factory,
}

#[async_trait]
impl Duty for ControllerDuty {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn run(&self, context: DutyContext) {
        let running = (self.controllers)().into_iter().map(|controller| run_controller(controller, context.clone()));
        join_all(running).await;
    }
}

/// All controllers: `deployment`, `replicaset`, `replicationcontroller`,
/// `statefulset`, `daemonset`, `job`, `cronjob`, `ttl-after-finished`,
/// `garbagecollector`, `namespace`, `serviceaccount`, `serviceaccount-token`,
/// `clusterrole-aggregation`, `root-ca-cert-publisher`, `podgc`,
/// `disruption`, `nodelifecycle`, `node-lease`, `taint-eviction-controller`,
/// `device-taint-eviction-controller`, `ttl`, `nodeipam`,
/// `service-cidr-controller`, `ipallocator-repair-controller`,
/// `portallocator-repair-controller`, `storage-version-migrator-controller`,
/// `ttl-after-events`,
/// `endpointslice`, `endpointslicemirroring`, `endpoints`,
/// `customresourcedefinition`, `apiserver-endpoints`,
/// `resourceclaim-controller`, `resourcequota`, `persistentvolume-binder`,
/// `persistentvolume-expander`, `node-volumes`, `nfs-volumes`,
/// `ephemeral-volume`, `attachdetach`, `persistentvolumeclaim-protection`,
/// `persistentvolume-protection`, `volumeattributesclass-protection`,
/// `validatingadmissionpolicy-status`, `horizontalpodautoscaling`,
/// `bootstrap-signer`, `token-cleaner`, `compose-dependencies`,
/// `csrapproving`, `csrsigning`, `csrcleaner`.
#[must_use]
pub fn duties(options: Options) -> Vec<Arc<dyn Duty>> {
    let indexes = Arc::new(Indexes::default());
    let mut duties: Vec<Arc<dyn Duty>> = Vec::new();
    let mut add = |name: &'static str, controllers: Factory| {
        duties.push(Arc::new(ControllerDuty { name, controllers }));
    };
    add("deployment", sharing(&indexes, |indexes| vec![Arc::new(DeploymentController::new(indexes))]));
    add("replicaset", sharing(&indexes, |indexes| vec![Arc::new(ReplicaSetController::new(indexes))]));
    add(
        "replicationcontroller",
        sharing(&indexes, |indexes| vec![Arc::new(ReplicaSetController::of_replication_controllers(indexes))]),
    );
    add("statefulset", sharing(&indexes, |indexes| vec![Arc::new(StatefulSetController::new(indexes))]));
    add("daemonset", sharing(&indexes, |indexes| vec![Arc::new(DaemonSetController::new(indexes))]));
    add(
        "job",
        sharing(&indexes, |indexes| {
            vec![Arc::new(JobController::new(Arc::clone(&indexes))), Arc::new(JobPodFinalizers::new(indexes))]
        }),
    );
    add("cronjob", sharing(&indexes, |indexes| vec![Arc::new(CronJobController::new(indexes))]));
    add("ttl-after-finished", Box::new(|| vec![Arc::new(TtlAfterFinished::default())]));
    {
        let registry = Arc::clone(&options.registry);
        let make = move || PolicyStatusController::new(Arc::clone(&registry));
        add("validatingadmissionpolicy-status", Box::new(move || vec![Arc::new(make())]));
    }
    {
        let (registry, dependents) = (Arc::clone(&options.registry), Arc::new(Dependents::default()));
        let outside = options.outside_owners;
        let make = move || GarbageCollector::new(Arc::clone(&registry), Arc::clone(&dependents), Arc::clone(&outside));
        add("garbagecollector", Box::new(move || vec![Arc::new(make())]));
    }
    {
        let registry = Arc::clone(&options.registry);
        let make = move || StorageMigrationController::new(Arc::clone(&registry));
        add("storage-version-migrator-controller", Box::new(move || vec![Arc::new(make())]));
    }
    {
        let outside = options.outside_namespaces;
        add("namespace", Box::new(move || vec![Arc::new(NamespaceController::new(Arc::clone(&outside)))]));
    }
    add("serviceaccount", Box::new(|| vec![Arc::new(ServiceAccountController)]));
    if let Some(sign) = options.sign_token {
        let ca_pem = Arc::clone(&options.ca_pem);
        let make = move || AccountTokenController::new(Arc::clone(&ca_pem), Arc::clone(&sign));
        add("serviceaccount-token", Box::new(move || vec![Arc::new(make())]));
    }
    add("clusterrole-aggregation", Box::new(|| vec![Arc::new(RoleAggregationController)]));
    {
        let ca_pem = options.ca_pem;
        add("root-ca-cert-publisher", Box::new(move || vec![Arc::new(RootCaController::new(Arc::clone(&ca_pem)))]));
    }
    {
        let (pod_gc, indexes) = (options.pod_gc, Arc::clone(&indexes));
        let make = move || PodGarbageCollector::new(pod_gc.clone(), Arc::clone(&indexes));
        add("podgc", Box::new(move || vec![Arc::new(make())]));
    }
    {
        let (registry, indexes) = (Arc::clone(&options.registry), Arc::clone(&indexes));
        let make = move || DisruptionController::new(Arc::clone(&registry), Arc::clone(&indexes));
        add("disruption", Box::new(move || vec![Arc::new(make())]));
    }
    add("attachdetach", sharing(&indexes, |indexes| vec![Arc::new(AttachDetachController::new(indexes))]));
    {
        let (nodes, liveness, indexes) = (options.nodes.clone(), Arc::clone(&options.liveness), Arc::clone(&indexes));
        let make = move || NodeLifecycleController::new(nodes.clone(), Arc::clone(&liveness), Arc::clone(&indexes));
        add("nodelifecycle", Box::new(move || vec![Arc::new(make())]));
    }
    {
        let (nodes, liveness) = (options.nodes.clone(), Arc::clone(&options.liveness));
        let make = move || NodeLeaseController::new(nodes.clone(), Arc::clone(&liveness));
        add("node-lease", Box::new(move || vec![Arc::new(make())]));
    }
    {
        let (nodes, liveness, indexes) = (options.nodes, options.liveness, Arc::clone(&indexes));
        let make = move || TaintEvictionController::new(nodes.clone(), Arc::clone(&liveness), Arc::clone(&indexes));
        add("taint-eviction-controller", Box::new(move || vec![Arc::new(make())]));
    }
    add(
        "device-taint-eviction-controller",
        sharing(&indexes, |indexes| vec![Arc::new(DeviceTaintEviction::new(indexes))]),
    );
    add("ttl", Box::new(|| vec![Arc::new(NodeTtlController::default())]));
    if !options.nodeipam.networks.is_empty() {
        let nodeipam = options.nodeipam;
        add("nodeipam", Box::new(move || vec![Arc::new(NodeIpamController::new(nodeipam.clone()))]));
    }
    {
        let ttl = options.event_ttl;
        add("ttl-after-events", Box::new(move || vec![Arc::new(EventTtlController::new(ttl))]));
    }
    add("service-cidr-controller", Box::new(|| vec![Arc::new(ServiceCidrController)]));
    add("ipallocator-repair-controller", Box::new(|| vec![Arc::new(ServiceAddresses)]));
    add("portallocator-repair-controller", Box::new(|| vec![Arc::new(ServicePorts)]));
    add("endpointslice", sharing(&indexes, |indexes| vec![Arc::new(EndpointSliceController::new(indexes))]));
    add(
        "endpointslicemirroring",
        sharing(&indexes, |indexes| vec![Arc::new(EndpointSliceMirroringController::new(indexes))]),
    );
    add("endpoints", sharing(&indexes, |indexes| vec![Arc::new(EndpointsController::new(indexes))]));
    add("flowschema", Box::new(|| vec![Arc::new(FlowSchemaController)]));
    {
        let registry = Arc::clone(&options.registry);
        let make = move || DefinitionController::new(Arc::clone(&registry));
        add("customresourcedefinition", Box::new(move || vec![Arc::new(make())]));
    }
    {
        let live = options.live_masters;
        add("apiserver-endpoints", Box::new(move || vec![Arc::new(ApiEndpoints::new(Arc::clone(&live)))]));
    }
    add(
        "resourceclaim-controller",
        sharing(&indexes, |indexes| {
            vec![Arc::new(ResourceClaims::new(Arc::clone(&indexes))), Arc::new(ResourceReservations::new(indexes))]
        }),
    );
    add("resourcequota", Box::new(|| vec![Arc::new(QuotaController::default())]));
    add("persistentvolume-binder", sharing(&indexes, |indexes| vec![Arc::new(VolumeBinder::new(indexes))]));
    add("persistentvolume-expander", Box::new(|| vec![Arc::new(ExpansionController)]));
    add("node-volumes", sharing(&indexes, |indexes| vec![Arc::new(NodeVolumes::new(indexes))]));
    {
        let (export, indexes) = (options.nfs, Arc::clone(&indexes));
        add("nfs-volumes", Box::new(move || vec![Arc::new(NfsVolumes::new(Arc::clone(&indexes), export.clone()))]));
    }
    add("ephemeral-volume", Box::new(|| vec![Arc::new(EphemeralVolumeController)]));
    add("persistentvolumeclaim-protection", sharing(&indexes, |indexes| vec![Arc::new(ClaimProtection::new(indexes))]));
    add("persistentvolume-protection", Box::new(|| vec![Arc::new(VolumeProtection)]));
    add("volumeattributesclass-protection", Box::new(|| vec![Arc::new(ClassProtection)]));
    add("bootstrap-signer", Box::new(|| vec![Arc::new(ClusterInfoSigner)]));
    add("token-cleaner", Box::new(|| vec![Arc::new(TokenCleaner)]));
    add(
        "compose-dependencies",
        sharing(&indexes, |indexes| vec![Arc::new(ComposeDependencies(indexes)), Arc::new(ComposeCompletions)]),
    );
    if let Some(usage) = options.usage {
        let (judge, registry, outside) = (options.autoscaler, options.registry, options.outside_metrics);
        let make = move || {
            let (registry, usage, outside) = (Arc::clone(&registry), Arc::clone(&usage), Arc::clone(&outside));
            AutoscalerController::new(judge.clone(), registry, usage, outside, Arc::clone(&indexes))
        };
        add("horizontalpodautoscaling", Box::new(move || vec![Arc::new(make())]));
    }
    if let Some(authority) = options.authority {
        let [approving, signing, cleaner] = [(); 3].map(|()| Arc::clone(&authority));
        add("csrapproving", Box::new(move || vec![Arc::new(Approving(Arc::clone(&approving)))]));
        add("csrsigning", Box::new(move || vec![Arc::new(Signing(Arc::clone(&signing)))]));
        add("csrcleaner", Box::new(move || vec![Arc::new(Cleaner::new(Arc::clone(&cleaner)))]));
    }
    duties
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use barque_api::world::World;
    use barque_runtime::run_duties;
    use serde_json::json;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::testing::Cluster;

    const DEADLINE: Duration = Duration::from_mins(2);

    async fn until(what: &str, cluster: &mut Cluster, mut reached: impl FnMut(&Cluster) -> bool) {
        let mut revisions = barque_store::Store::view(cluster.store().as_ref()).subscribe();
        let waiting = async {
            loop {
                cluster.run_pods();
                if reached(cluster) {
                    return;
                }
                // The next change, or soon: a condition may depend on time.
                let _ = tokio::time::timeout(Duration::from_millis(20), revisions.changed()).await;
            }
        };
        assert!(tokio::time::timeout(DEADLINE, waiting).await.is_ok(), "{what}");
    }

    fn available(cluster: &Cluster) -> i64 {
        let web = cluster.object("deployments.apps", "default", "web");
        web.and_then(|web| web.integer(&["status", "availableReplicas"])).unwrap_or(0)
    }

    #[tokio::test]
    async fn duties_run_by_themselves_and_go_on_in_the_next_term() {
        let mut cluster = Cluster::with(|_| Vec::new());
        let liveness: Arc<dyn Liveness> = Arc::clone(&cluster.liveness) as _;
        let shutdown = CancellationToken::new();
        let running = tokio::spawn(run_duties(
            cluster.store(),
            cluster.client(),
            World::system(),
            duties(Options::new("PEM".to_owned(), liveness)),
            HashSet::from(["podgc".to_owned()]),
            shutdown.clone(),
        ));
        until("the system's namespaces are furnished", &mut cluster, |cluster| {
            crate::SYSTEM_NAMESPACES.iter().all(|name| {
                cluster.object("serviceaccounts", name, "default").is_some()
                    && cluster.object("configmaps", name, "kube-root-ca.crt").is_some()
            })
        })
        .await;
        let labels = json!({"app": "web"});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "v1"}]}});
        let spec = json!({"replicas": 30, "selector": {"matchLabels": labels}, "template": template});
        cluster.create("deployments.apps", json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec}));
        until("the first rollout", &mut cluster, |cluster| available(cluster) == 30).await;
        let events = cluster.objects("events");
        let scaled = events.iter().find(|event| event.text(&["reason"]) == "ScalingReplicaSet").unwrap();
        assert!(scaled.text(&["message"]).ends_with("from 0 to 30"), "{scaled:?}");
        assert_eq!(scaled.text(&["source", "component"]), "deployment-controller");
        let created = events.iter().filter(|event| event.text(&["reason"]) == "SuccessfulCreate").count();
        assert!(created <= 25, "events of one object are bounded: {created}");

        cluster.patch("deployments.apps", "default", "web", json!({"spec": {"replicas": 40}}));
        cluster.raise_term();
        until("scaling in the next term", &mut cluster, |cluster| available(cluster) == 40).await;
        cluster.delete("deployments.apps", "default", "web", barque_runtime::DeleteOptions::default());
        until("everything is collected", &mut cluster, |cluster| {
            cluster.objects("pods").is_empty() && cluster.objects("replicasets.apps").is_empty()
        })
        .await;
        shutdown.cancel();
        running.await.unwrap();
    }

    #[test]
    fn duties_have_upstream_names() {
        let cluster = Cluster::with(|_| Vec::new());
        let all = duties(Options::new(String::new(), Arc::clone(&cluster.liveness) as _));
        let names: Vec<_> = all.iter().map(|duty| duty.name()).collect();
        assert_eq!(
            names,
            [
                "deployment",
                "replicaset",
                "replicationcontroller",
                "statefulset",
                "daemonset",
                "job",
                "cronjob",
                "ttl-after-finished",
                "validatingadmissionpolicy-status",
                "garbagecollector",
                "storage-version-migrator-controller",
                "namespace",
                "serviceaccount",
                "clusterrole-aggregation",
                "root-ca-cert-publisher",
                "podgc",
                "disruption",
                "attachdetach",
                "nodelifecycle",
                "node-lease",
                "taint-eviction-controller",
                "device-taint-eviction-controller",
                "ttl",
                "ttl-after-events",
                "service-cidr-controller",
                "ipallocator-repair-controller",
                "portallocator-repair-controller",
                "endpointslice",
                "endpointslicemirroring",
                "endpoints",
                "flowschema",
                "customresourcedefinition",
                "apiserver-endpoints",
                "resourceclaim-controller",
                "resourcequota",
                "persistentvolume-binder",
                "persistentvolume-expander",
                "node-volumes",
                "nfs-volumes",
                "ephemeral-volume",
                "persistentvolumeclaim-protection",
                "persistentvolume-protection",
                "volumeattributesclass-protection",
                "bootstrap-signer",
                "token-cleaner",
                "compose-dependencies",
            ]
        );
    }
}
