//! All leader duties, by the names under which they can be switched off.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_apiserver::NodeProxy;
use barque_certificates::signers::Signers;
use barque_config::{AutoscalingConfig, ConfigError, ServerConfig, switched_off};
use barque_controllers::balancer::{self, CleanupFinalizer, LoadBalancers};
use barque_controllers::{AutoscalerOptions, IngressDuty, LiveMasters};
use barque_outbound::SharedIdentity;
use barque_pipeline::admission::Reservations;
use barque_pipeline::auth::token::service_account::ServiceAccountTokens;
use barque_pipeline::pipeline::{ApiService, Pipeline, WriteChecks};
use barque_pki::certificates::Certificates;
use barque_raft::RaftStore;
use barque_runtime::{Duty, DutyContext, Liveness, Loop, LoopError, Pass, Usage, drive};
use barque_scheduler::moves::Mover;
use barque_sessions::{MachineMonitor, SessionOptions};
use barque_teams::Reserved;

use crate::outside::{AskedMetrics, AskedNamespaces, AskedOwners};

/// What a master hears from others, and no log keeps.
pub struct Heard {
    /// Signs of life of nodes.
    pub liveness: Arc<dyn Liveness>,
    /// What nodes use.
    pub usage: Arc<dyn Usage>,
    /// Which masters are connected.
    pub live_masters: LiveMasters,
}

/// All duties except the session server.
///
/// # Errors
/// When the scheduler's configuration makes no sense.
pub fn all(
    config: &ServerConfig,
    store: &RaftStore,
    pipeline: &Arc<Pipeline>,
    heard: Heard,
    certificates: &Certificates,
    tokens: &Arc<ServiceAccountTokens>,
    front_proxy: SharedIdentity,
    nodes: Arc<dyn NodeProxy>,
) -> Result<Vec<Arc<dyn Duty>>, ConfigError> {
    let certificates = certificates.clone();
    let mut options = barque_controllers::Options::new(certificates.current().authority.clone(), heard.liveness);
    options.ca_pem = Arc::new(move || certificates.current().authority.clone());
    let kinds = Arc::clone(pipeline);
    options.registry = Arc::new(move || kinds.registry());
    options.live_masters = heard.live_masters;
    options.usage = Some(heard.usage);
    options.outside_metrics = Arc::new(AskedMetrics::new(Arc::clone(pipeline), front_proxy.clone()));
    options.outside_namespaces = Arc::new(AskedNamespaces::new(Arc::clone(pipeline), front_proxy.clone()));
    options.outside_owners = Arc::new(AskedOwners::new(Arc::clone(pipeline), front_proxy));
    options.autoscaler = autoscaler(&config.autoscaling);
    options.nfs.clone_from(&config.volumes.nfs);
    options.nodeipam = config.pod_networks.options(&config.services)?;
    options.authority = Some(Arc::new(Signers::new(config.clone(), Arc::clone(pipeline))));
    options.nodes.monitor_grace = Duration::from_millis(config.timings.node_grace_ms);
    options.nodes.replace_after = config.failover.replace_after();
    // An agent misses a silent leader after one and a half periods, and has to find the next one.
    options.nodes.takeover_nodes_per_second = SessionOptions::default().heartbeats_per_second as usize / 2;
    let tokens = Arc::clone(tokens);
    options.sign_token = Some(Arc::new(move |namespace: &str, account: &str, uid: &str, secret: &str| {
        tokens.legacy(namespace, account, uid, secret)
    }));
    options.nodes.has_fence_command = !config.fencing.command.is_empty();
    let fencing = crate::fencing::duty(config, store, options.nodes.clone(), Arc::clone(&options.liveness));
    let mut duties = barque_controllers::duties(options);
    // They begin in this order, each with a look at all that concerns it, and
    // Pods wait for this one.
    let enforces = config.failover.enforces_read_write_once();
    let scheduling = barque_scheduler::config_file::options(config.scheduler.config_file.as_deref())?;
    let mut mover = Mover::new(Arc::clone(&scheduling.profiles));
    mover.rebalances = config.rebalances();
    mover.replaces_stuck_pods = config.replaces_stuck_pods();
    duties.insert(0, barque_scheduler::duty(scheduling.enforce_read_write_once(enforces)));
    duties.push(Arc::new(mover));
    duties.push(fencing);
    duties.extend(config.replaces_stuck_pods().then(barque_controllers::unfit_nodes_duty));
    duties.push(barque_certificates::acme::duty(config));
    duties.push(Arc::new(Bootstrap {
        pipeline: Arc::clone(pipeline),
        service: ApiService { target_port: config.api.listen.port() },
    }));
    let serves = config.serves_load_balancers() && !switched_off(&config.duties)?.contains("service-lb-controller");
    duties.push(Arc::new(CleanupFinalizer { serves }));
    if let Some(addon) = config.ingress.addon() {
        duties.push(Arc::new(IngressDuty::new(addon, config.acme.directory_url().is_some())));
    }
    duties.push(Arc::new(barque_releases::Releases::new(Arc::clone(pipeline), Some(nodes))));
    duties.extend(config.images.collects_garbage().then(barque_releases::replaced_jobs_duty));
    duties.push(barque_settings_rollout::undo::duty(store));
    Ok(duties)
}

fn autoscaler(config: &AutoscalingConfig) -> AutoscalerOptions {
    let seconds = |seconds: u32| Duration::from_secs(seconds.into());
    AutoscalerOptions {
        period: seconds(config.period_seconds),
        tolerance: config.tolerance,
        cpu_initialization: seconds(config.cpu_initialization_seconds),
        readiness_delay: seconds(config.readiness_delay_seconds),
        downscale_stabilization: seconds(config.downscale_stabilization_seconds),
    }
}

/// The controller of LoadBalancer Services.
pub fn load_balancers(config: &ServerConfig, store: RaftStore, liveness: Arc<MachineMonitor>) -> LoadBalancers {
    let masters = Arc::new(move || master_addresses(&store));
    LoadBalancers { config: Arc::new(config.clone()), liveness, masters }
}

/// Where the members listen, as `host:port`.
fn master_addresses(store: &RaftStore) -> Vec<String> {
    let members = store.status().members.into_iter().map(|status| status.member);
    members.flat_map(|member| [member.address, member.url.trim_start_matches("https://").to_owned()]).collect()
}

/// The checks of the controllers that run. What one would ignore or undo is no concern without it.
pub fn write_checks(config: &ServerConfig) -> Result<WriteChecks, ConfigError> {
    let off = switched_off(&config.duties)?;
    let mut checks = WriteChecks { rollback: Some(barque_shipping::check_rollback), ..WriteChecks::default() };
    if config.serves_load_balancers() && !off.contains("service-lb-controller") {
        checks.service = Some(balancer::ignored_annotations);
    }
    if config.ingress.is_enabled() && !off.contains("ingress") {
        checks.edit = Some(barque_controllers::undone_edit);
    }
    // Without that controller, a drain would wait for copies that nothing makes.
    if !off.contains("shipped-images") {
        checks.departure = Some(barque_shipping::check_departure);
    }
    Ok(checks)
}

/// What no namespace may take: all that load balancers leave alone, and the cluster's names.
pub fn reserved(config: &ServerConfig, store: RaftStore) -> Reservations {
    let config = config.clone();
    Reservations::new(move || {
        let (ports, addresses) = balancer::own(&config, &master_addresses(&store));
        let ports =
            ports.into_iter().map(|((protocol, port), user)| ((protocol.to_string().to_uppercase(), port), user));
        let zone = config.publish.dns.as_ref().map(|dns| dns.zone.clone());
        Reserved {
            ports: ports.collect(),
            addresses: addresses.into_iter().chain(config.vip).collect(),
            node_ports: config.services.node_ports().ok(),
            names: config.publish.api_name.clone().into_iter().chain(zone).collect(),
        }
    })
}

/// What every cluster has from its first moment: namespaces, the API's
/// Service.
struct Bootstrap {
    pipeline: Arc<Pipeline>,
    service: ApiService,
}

#[async_trait]
impl Duty for Bootstrap {
    fn name(&self) -> &'static str {
        "bootstrap"
    }

    async fn run(&self, context: DutyContext) {
        drive(self, &context).await;
    }
}

impl Loop for &Bootstrap {
    const NAME: &'static str = "bootstrap";
    const WATCHES: &'static [&'static str] = &[];

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let request = self.pipeline.context_of("bootstrap", Some(pass.context.token.term()));
        self.pipeline.bootstrap(&request, Some(self.service.clone())).await?;
        barque_pipeline::pipeline::reconcile_rbac(&self.pipeline, &request).await?;
        Ok(())
    }
}
