//! Reads a snapshot for the planner, and turns its decisions into writes and events.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod, Service};
use barque_api::k8s_openapi::api::discovery::v1::EndpointSlice;
use barque_config::ServerConfig;
use barque_network::probe::PROBE_PORT;
use barque_network::records::Protocol;
use barque_network::services::{SERVICE_NAME, gets_traffic, is_ready};
use barque_runtime::{
    Batch, Controller, Duty, DutyContext, Event, EventKind, EventNote, EventSource, EventType, Index, Liveness,
    ObjectName, Picture, Planned, Reconcile, ReconcileContext, Record, Write, WriteKind, run_controller,
};
use parking_lot::Mutex;
use serde_json::json;

use crate::balancer::model::{self, Candidate, Cluster, Placement, Port, Request, Warning};
use crate::balancer::plan::plan;
use crate::balancer::status::{self, NAME};

pub const SERVICES: &str = "services";
const NODES: &str = "nodes";
const SLICES: &str = "endpointslices.discovery.k8s.io";
const INGRESS_ADDON: &str = "kube-system/traefik";
/// Between checks of the holders' liveness, which causes no event in the store.
const POLL_PERIOD: Duration = Duration::from_millis(100);
/// Between plans without a cause. They notice host ports, and retry failed writes.
const REFRESH_PERIOD: Duration = Duration::from_secs(3);
/// A lasting warning is repeated before its event expires.
const WARNING_PERIOD: Duration = Duration::from_mins(20);

/// Gives the `host:port` of every listener of every master.
pub type Masters = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// The controller, as a leader duty. When load balancers are switched off, it only
/// takes back the addresses that it assigned earlier.
#[derive(Clone)]
pub struct LoadBalancers {
    /// This master's configuration.
    pub config: Arc<ServerConfig>,
    /// Tells which machines have died.
    pub liveness: Arc<dyn Liveness>,
    /// Addresses and ports that no Service may capture.
    pub masters: Masters,
}

/// The ports that the machines need, each with its user, and the masters' addresses. See [`Masters`].
pub fn own(config: &ServerConfig, masters: &[String]) -> (BTreeMap<(Protocol, u16), String>, Vec<IpAddr>) {
    let cluster = configured(config, masters);
    (cluster.used_ports, cluster.used_addresses.into_keys().collect())
}

/// The pools, and what Barque itself uses.
fn configured(config: &ServerConfig, masters: &[String]) -> Cluster {
    let mut cluster = Cluster {
        pools: config.load_balancers.pools.clone(),
        node_ports: config.services.node_ports().ok(),
        ..Cluster::default()
    };
    let mut reserve = |protocol, number, user: &str| cluster.used_ports.insert((protocol, number), user.to_owned());
    for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
        for number in &config.load_balancers.reserved_ports {
            reserve(protocol, *number, "the machines (loadBalancers.reservedPorts)");
        }
    }
    reserve(Protocol::Tcp, PROBE_PORT, "the agents");
    reserve(Protocol::Udp, config.pod_networks.vxlan_port, "the Pod network");
    let wireguard = config.wireguard.for_nodes().filter(|it| it.enabled);
    for number in wireguard.into_iter().flat_map(|it| [it.port, it.port.saturating_add(1)]) {
        reserve(Protocol::Udp, number, "the Pod network");
    }
    let own = [config.api.listen, config.cluster.listen].map(|it| it.to_string());
    for (host, port) in masters.iter().chain(&own).filter_map(|it| it.rsplit_once(':')) {
        if let Ok(number) = port.parse() {
            reserve(Protocol::Tcp, number, "the masters");
        }
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            cluster.used_addresses.insert(address, "a master".to_owned());
        }
    }
    cluster
}

#[async_trait]
impl Duty for LoadBalancers {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        // Other masters may have opted in already: a failover must not take their addresses away.
        if !self.config.serves_load_balancers() && self.config.load_balancers.enabled.is_none() {
            return context.token.revoked().await;
        }
        run_controller(Arc::new(Balancer::new(self.clone())), context).await;
    }
}

pub struct Balancer {
    options: LoadBalancers,
    /// Those with external addresses, under the empty key.
    services: Index,
    /// By Service.
    slices: Index,
    /// Pods by [`port_key`].
    host_ports: Index,
    /// Revision of the last change that calls for a new plan.
    changed: AtomicU64,
    has_requests: AtomicBool,
    memory: Mutex<Memory>,
}

/// About the last plan. Times are those of `running_for`.
#[derive(Default)]
struct Memory {
    revision: u64,
    refresh_at: Duration,
    /// The holders, and whether each was down.
    holders: BTreeMap<String, bool>,
    /// When each warning was recorded, by the Service's uid.
    warned: BTreeMap<(String, Warning), Duration>,
}

/// Spares decoding the many objects that cannot matter.
pub fn mentions(record: &Record, text: &str) -> bool {
    str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(text))
}

/// The order in which Services get what is free.
pub fn oldest_first(mut services: Vec<Arc<Record>>) -> Vec<Arc<Record>> {
    services.sort_by_cached_key(|it| it.object().text(&["metadata", "creationTimestamp"]).to_owned());
    services
}

pub fn is_external(service: &Record) -> bool {
    mentions(service, "LoadBalancer") || mentions(service, "externalIPs")
}

fn service_of(slice: &Record) -> Option<ObjectName> {
    let typed = slice.typed::<EndpointSlice>().ok()?;
    Some(ObjectName::new(&*slice.key().object.namespace, typed.metadata.labels.as_ref()?.get(SERVICE_NAME)?.as_str()))
}

fn candidate(node: &Record) -> Option<Candidate> {
    Candidate::of(&*node.typed::<Node>().ok()?)
}

fn port_key((protocol, number): Port) -> Arc<str> {
    format!("{number}/{protocol}").into()
}

/// The ports that a Pod takes at its node's address.
fn host_ports(pod: &Record) -> Vec<Arc<str>> {
    let Some(Ok(pod)) = mentions(pod, "hostPort").then(|| pod.typed::<Pod>()) else { return Vec::new() };
    let ended = matches!(pod.status.as_ref().and_then(|it| it.phase.as_deref()), Some("Succeeded" | "Failed"));
    let containers =
        pod.spec.iter().filter(|_| !ended).flat_map(|it| it.init_containers.iter().flatten().chain(&it.containers));
    let ports = containers.flat_map(|it| it.ports.iter().flatten());
    let ports = ports.filter(|it| !matches!(it.host_ip.as_deref(), Some("127.0.0.1" | "::1")));
    ports
        .filter_map(|it| Some(port_key((Protocol::parse(it.protocol.as_deref())?, it.host_port?.try_into().ok()?))))
        .collect()
}

fn note(service: &Record, kind: EventType, (reason, message): Warning) -> EventNote {
    let (object, uid) = (service.key().object.clone(), service.uid().to_owned());
    EventNote { resource: SERVICES, object, uid, kind, reason, message, field_path: String::new() }
}

fn write(context: &ReconcileContext, service: &Record, placement: &Placement) -> Option<Planned> {
    let (status, message) = status::patch(service.object(), placement, context.now)?;
    let patch = json!({"metadata": {"resourceVersion": service.revision().to_string()}, "status": status});
    let key = &service.key().object;
    let (namespace, name) = (key.namespace.to_string(), key.name.to_string());
    let reason = if *placement == Placement::Pending { "DeletedLoadBalancer" } else { "EnsuredLoadBalancer" };
    Some(Planned {
        write: Write { resource: SERVICES, namespace, name, kind: WriteKind::PatchStatus(patch) },
        notes: vec![note(service, EventType::Normal, (reason, message))],
    })
}

impl Balancer {
    pub fn new(options: LoadBalancers) -> Self {
        Self {
            options,
            services: Index::new(SERVICES, |service| is_external(service).then(|| "".into()).into_iter().collect()),
            slices: Index::new(SLICES, |slice| service_of(slice).map(|it| it.to_string().into()).into_iter().collect()),
            host_ports: Index::new("pods", host_ports),
            changed: AtomicU64::new(0),
            has_requests: AtomicBool::new(false),
            memory: Mutex::default(),
        }
    }

    pub fn request(&self, picture: &Picture, record: &Record) -> Option<Request> {
        if !self.options.config.serves_load_balancers()
            || !status::is_ours(record.object())
            || record.object().is_terminating()
        {
            return None;
        }
        let mut request = Request::of(record.key().object.to_string(), &*record.typed::<Service>().ok()?);
        request.is_of_team = barque_teams::review::team(picture, &record.key().object.namespace).is_some();
        request.yields_to_traefik =
            request.is_of_team && picture.find("ingressclasses.networking.k8s.io", "", "traefik").is_some();
        // A team chooses its labels, and runs nothing on the machines.
        if request.is_of_team {
            request.projects.clear();
        } else if request.name == INGRESS_ADDON {
            // It replaces no program just by being new, as it is when a project moves in right after the installation.
            request.created = i64::MIN;
            let ingresses = picture.list("ingresses.networking.k8s.io", None);
            let ingresses =
                ingresses.filter(|it| barque_teams::review::team(picture, &it.key().object.namespace).is_none());
            request.projects.extend(ingresses.filter_map(|it| it.object().label(model::PROJECT).map(str::to_owned)));
        }
        let slices = self.slices.lookup(&picture.view, picture, &request.name);
        for slice in slices.iter().filter_map(|it| it.typed::<EndpointSlice>().ok()).filter(|it| gets_traffic(it)) {
            for endpoint in slice.endpoints.iter().flatten() {
                let serves =
                    is_ready(endpoint) || endpoint.conditions.as_ref().is_some_and(|it| it.serving == Some(true));
                let Some(node) = endpoint.node_name.as_ref().filter(|_| serves) else { continue };
                request.hosts.extend(is_ready(endpoint).then(|| node.clone()));
                if let Some(local) = &mut request.local {
                    *local.entry(node.clone()).or_default() |= is_ready(endpoint);
                }
            }
        }
        Some(request)
    }

    pub fn cluster(&self, picture: &Picture, services: &[Arc<Record>], requests: &[Request]) -> Cluster {
        let configured = configured(&self.options.config, &(self.options.masters)());
        let mut cluster = Cluster { revision: picture.revision().0, ..configured };
        for record in services {
            let Ok(service) = record.typed::<Service>() else { continue };
            let user = format!("Service {}", record.key().object);
            cluster.used_addresses.extend(model::shown_addresses(&service).into_iter().map(|it| (it, user.clone())));
            let external = service.spec.iter().flat_map(|spec| spec.external_ips.iter().flatten());
            for address in external.filter_map(|it| it.parse::<IpAddr>().ok()) {
                cluster.used_addresses.insert(address, user.clone());
                if !status::is_ours(record.object()) {
                    cluster
                        .used_locally
                        .extend(model::ports(&service).into_iter().map(|it| ((address, it), user.clone())));
                }
            }
        }
        for record in picture.list(NODES, None) {
            let Ok(node) = record.typed::<Node>() else { continue };
            let name = &*record.key().object.name;
            cluster.nodes.extend(Candidate::of(&node));
            if !cluster.pools.is_empty() {
                cluster.used_addresses.extend(model::node_addresses(&node).map(|it| (it, format!("Node {name}"))));
                cluster.down.extend(self.options.liveness.is_down(name).then(|| name.to_owned()));
            }
        }
        if cluster.nodes.is_empty() || cluster.pools.iter().any(|pool| pool.auto_assign) {
            return cluster;
        }
        for port in requests.iter().flat_map(|request| &request.ports) {
            for pod in self.host_ports.lookup(&picture.view, picture, &port_key(*port)) {
                let node = picture.find(NODES, "", pod.object().text(&["spec", "nodeName"]));
                for address in node.and_then(|node| candidate(node)).unwrap_or_default().addresses {
                    cluster.used_locally.insert((address, *port), format!("Pod {}", pod.key().object));
                }
            }
        }
        cluster
    }

    fn replan(&self, context: &ReconcileContext, memory: &mut Memory) -> Reconcile {
        let services = oldest_first(self.services.lookup(&context.view, context, ""));
        let (mut ours, mut requests, mut writes, mut events) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for service in &services {
            if let Some(request) = self.request(context, service) {
                ours.push(service);
                requests.push(request);
            } else {
                writes.extend(write(context, service, &Placement::Pending));
            }
        }
        self.has_requests.store(!requests.is_empty(), Ordering::Relaxed);
        let cluster =
            if requests.is_empty() { Cluster::default() } else { self.cluster(context, &services, &requests) };
        let now = context.running_for;
        let next = Memory { revision: context.revision().0, refresh_at: now + REFRESH_PERIOD, ..Memory::default() };
        let warned = std::mem::replace(memory, next).warned;
        for (service, decision) in ours.into_iter().zip(plan(&cluster, &requests)) {
            writes.extend(write(context, service, &decision.placement));
            if let Placement::Virtual(holder) = decision.placement {
                let is_down = cluster.down.contains(&holder.node);
                memory.holders.insert(holder.node, is_down);
            }
            if let Some(warning) = decision.warning {
                let key = (service.uid().to_owned(), warning.clone());
                let recent = warned.get(&key).copied().filter(|at| now < *at + WARNING_PERIOD);
                events.extend(recent.is_none().then(|| note(service, EventType::Warning, warning)));
                memory.warned.insert(key, recent.unwrap_or(now));
            }
        }
        Reconcile { batches: vec![Batch { writes, ..Batch::default() }.best_effort()], events, ..Reconcile::default() }
    }
}

impl Controller for Balancer {
    fn name(&self) -> &'static str {
        NAME
    }

    fn source(&self) -> EventSource {
        EventSource(NAME)
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SERVICES, NODES, SLICES]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[SERVICES]
    }

    fn keys(&self, event: &Event, picture: &Picture) -> Vec<ObjectName> {
        let (record, previous) = (&*event.record, event.previous.as_deref());
        let matters = match &*record.key().resource {
            SERVICES => is_external(record) || previous.is_some_and(is_external),
            _ if !self.has_requests.load(Ordering::Relaxed) => false,
            NODES => event.kind == EventKind::Deleted || candidate(record) != previous.and_then(candidate),
            _ => service_of(record)
                .and_then(|it| picture.find(SERVICES, &it.namespace, &it.name))
                .is_some_and(|service| is_external(service) && mentions(service, "\"Local\"")),
        };
        if !matters {
            return Vec::new();
        }
        self.changed.fetch_max(record.revision().max(picture.revision()).0, Ordering::Relaxed);
        vec![ObjectName::new("", "")]
    }

    fn reconcile(&self, context: &ReconcileContext, _key: &ObjectName) -> Reconcile {
        let mut memory = self.memory.lock();
        let is_current = memory.revision >= self.changed.load(Ordering::Relaxed)
            && context.running_for < memory.refresh_at
            && memory.holders.iter().all(|(node, was_down)| self.options.liveness.is_down(node) == *was_down);
        let done = if is_current { Reconcile::done() } else { self.replan(context, &mut memory) };
        let goes_on = self.has_requests.load(Ordering::Relaxed) || done.batches.iter().any(|it| !it.writes.is_empty());
        let period = if memory.holders.is_empty() { REFRESH_PERIOD } else { POLL_PERIOD };
        Reconcile { requeue_after: goes_on.then_some(period), rest: Some(POLL_PERIOD), ..done }
    }
}
