//! One node's network: applies the cluster's objects to the kernel, and adds and
//! deletes sandboxes as a CNI plugin would.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use barque_model::k8s_openapi::api::core::v1::Pod;
use barque_process::blocking;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

use crate::NetworkError;
use crate::addresses::NodeAddresses;
use crate::attachments::{self, Attachment, Attachments};
use crate::cni::CniOptions;
use crate::dead_peers::DeadPeers;
use crate::external::ExternalTraffic;
use crate::firewall::{self, Firewall};
use crate::host::listeners::Listener;
use crate::host::{Observed, Problem, foreign_firewalls};
use crate::kernel::netlink::Netlink;
use crate::kernel::{conntrack, routes, sysctl, veth};
use crate::policy::{self, PodFacts};
use crate::published::{self, Published, Publisher, Sources};
use crate::records::Policy;
use crate::rules::pods::{self, Isolation};
use crate::rules::services::Alias;
use crate::rules::{Fragment, Owner, Site};
use crate::services::Services;
use crate::topology::{Host, Plan, Tag, Topology, gateway};
use crate::wireguard::{Encryption, EncryptionStatus};

/// What is fixed while the agent runs.
#[derive(Debug, Clone)]
pub struct Config {
    /// The cluster's id.
    pub cluster: String,
    /// Directory for the network's state.
    pub dir: PathBuf,
    /// The node's address.
    pub address: IpAddr,
    /// Addresses of masters, which no range may cut the node off from.
    pub masters: Vec<IpAddr>,
    /// The node's part in its rules.
    pub site: Site,
    /// External plugins that create Pod interfaces instead of Barque.
    pub cni: Option<CniOptions>,
    /// Pods join a Docker network of the operator's choice.
    pub docker_network: bool,
}

/// What a node's assignment says about its network, besides the Services.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// Settings and nodes.
    pub topology: Arc<Topology>,
    /// The policies that select Pods of this node.
    pub policies: Vec<Arc<Policy>>,
    /// The node's Pods by uid.
    pub pods: BTreeMap<String, Arc<Pod>>,
}

impl Inputs {
    /// The addresses by which the cluster knows the node's Pods, with their uids.
    fn published_addresses(&self) -> BTreeMap<IpAddr, &str> {
        let mut published = BTreeMap::new();
        for (uid, pod) in &self.pods {
            published.extend(PodFacts::of(pod).addresses.into_iter().map(|address| (address, uid.as_str())));
        }
        published
    }
}

/// The network in effect. It is stored, so that running Pods keep it across a
/// restart even while the leader's settings are missing or unusable.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Effective {
    topology: Arc<Topology>,
    plan: Option<Arc<Plan>>,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct NodeNetwork {
    config: Config,
    tag: Tag,
    external: ExternalTraffic,
    /// Those of other programs' firewalls, and the rest.
    problems: parking_lot::Mutex<(Vec<Problem>, Vec<Problem>)>,
    inputs: watch::Receiver<Arc<Inputs>>,
    services: watch::Receiver<Arc<Services>>,
    attachments: parking_lot::Mutex<Attachments>,
    effective: parking_lot::Mutex<Effective>,
    dead: parking_lot::Mutex<Arc<DeadPeers>>,
    encryption: parking_lot::Mutex<Option<EncryptionStatus>>,
    /// The option `ports.allAddresses`.
    serves_all_addresses: AtomicBool,
    listeners: parking_lot::Mutex<Option<Arc<[Listener]>>>,
    published: parking_lot::Mutex<Option<Arc<Published>>>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    firewall: Firewall,
    encryption: Encryption,
    publisher: Publisher,
    /// Whether the last reconciliation of routes and devices succeeded.
    healthy: bool,
    /// What the fragments of policies and sandboxes were rendered from.
    inputs: Arc<Inputs>,
    sandboxes: Vec<(Attachment, Isolation)>,
}

impl NodeNetwork {
    /// Loads the stored state. The kernel is left as it is until [`Self::sync`].
    pub fn open(
        config: Config,
        inputs: watch::Receiver<Arc<Inputs>>,
        services: watch::Receiver<Arc<Services>>,
    ) -> Result<Self, NetworkError> {
        let firewall = Firewall::new(&config.cluster, config.site.clone());
        let tag = Tag::of(&config.cluster);
        let encryption = Encryption::open(&config.dir, &config.site.node, tag);
        Ok(Self {
            tag,
            encryption: parking_lot::Mutex::default(),
            external: ExternalTraffic::default(),
            problems: parking_lot::Mutex::default(),
            dead: parking_lot::Mutex::default(),
            serves_all_addresses: AtomicBool::new(false),
            listeners: parking_lot::Mutex::default(),
            published: parking_lot::Mutex::default(),
            inputs,
            services,
            attachments: Attachments::open(&config.dir)?.into(),
            effective: attachments::read::<Effective>(&config.dir.join("effective.json"))?.unwrap_or_default().into(),
            state: Mutex::new(State {
                firewall,
                encryption,
                publisher: Publisher::default(),
                healthy: false,
                inputs: Arc::default(),
                sandboxes: Vec::new(),
            }),
            config,
        })
    }

    /// Limits clients outside the cluster. Call it before the first [`Self::sync`].
    pub fn with_external_traffic(mut self, external: ExternalTraffic) -> Self {
        self.state.get_mut().firewall.set_external_traffic(external.clone());
        self.state.get_mut().publisher.limits_clients = external.is_limited();
        self.external = external;
        self
    }

    /// Serves the Services that list the node's external address at its internal one too.
    /// Call it before the first [`Self::sync`].
    pub fn with_external_address(mut self, external: Option<IpAddr>) -> Self {
        let alias = NodeAddresses { internal: self.config.address, external, dial_out: false }.alias();
        self.state.get_mut().firewall.set_alias(alias.map(|(external, internal)| Alias { external, internal }));
        self.state.get_mut().publisher.alias = alias.map(|(external, _)| external);
        self
    }

    /// What the last verification found wrong with the machine, and could not repair.
    pub fn problems(&self) -> Vec<Problem> {
        let (firewalls, others) = self.problems.lock().clone();
        [others, firewalls].concat()
    }

    /// How far Pod traffic is encrypted; `None` if encryption is off, and before the first [`Self::sync`].
    pub fn encryption(&self) -> Option<EncryptionStatus> {
        self.encryption.lock().clone()
    }

    /// The topology and the plan in effect.
    pub fn effective(&self) -> (Arc<Topology>, Option<Arc<Plan>>) {
        let Effective { topology, plan } = self.effective.lock().clone();
        (topology, plan)
    }

    /// The lock's holder may be writing to a disk that hangs.
    fn lock_attachments(&self) -> parking_lot::MutexGuard<'_, Attachments> {
        self.attachments.try_lock().unwrap_or_else(|| blocking::in_place(|| self.attachments.lock()))
    }

    /// The attachments that match.
    pub fn attachments(&self, matches: impl Fn(&Attachment) -> bool) -> Vec<Attachment> {
        self.lock_attachments().iter().filter(|it| matches(it)).cloned().collect()
    }

    /// Sets the peers whose endpoints are avoided from the next [`Self::sync`] on.
    pub fn avoid(&self, dead: Arc<DeadPeers>) {
        *self.dead.lock() = dead;
    }

    /// Sets the option `ports.allAddresses`, and the listeners of other programs if they are known, for the
    /// next [`Self::sync`].
    pub fn serve_all_addresses(&self, is_on: bool, listeners: Option<Arc<[Listener]>>) {
        *self.listeners.lock() = listeners;
        self.serves_all_addresses.store(is_on, Ordering::Relaxed);
    }

    /// What that option needs besides rules; `None` before the first [`Self::sync`].
    pub fn published(&self) -> Option<Arc<Published>> {
        self.published.lock().clone()
    }

    /// Applies the latest inputs. With `verify`, also repairs what others changed.
    pub async fn sync(&self, verify: bool) -> Result<(), NetworkError> {
        let state = &mut *self.state.lock().await;
        let inputs = Arc::clone(&self.inputs.borrow());
        let services = Arc::clone(&self.services.borrow());
        let mut topology = Arc::clone(&inputs.topology);
        // A leader without the option must not take the network from running Pods.
        if !topology.is_enabled() && self.lock_attachments().iter().any(|it| it.cni.is_none()) {
            topology = self.effective().0;
        }
        let topology = state.encryption.inherit(topology, &self.effective().0);
        self.render_published(state, &services, &inputs, verify).await;
        self.render_pods(state, inputs);
        state.firewall.set_services(&services);
        state.firewall.set_dead(&self.dead.lock(), topology.settings.failover.reset_connections);
        if !verify && state.healthy && topology == self.effective().0 {
            return state.firewall.apply().await;
        }
        state.healthy = false;
        self.reconcile(state, topology).await?;
        state.healthy = true;
        Ok(())
    }

    async fn reconcile(&self, state: &mut State, topology: Arc<Topology>) -> Result<(), NetworkError> {
        let State { firewall, encryption, .. } = state;
        let Config { site, address, cni, docker_network, dir, .. } = &self.config;
        let netlink = Netlink::open()?;
        let mut host = netlink.host().await?;
        host.routes.extend(self.config.masters.iter().copied().map(ipnet::IpNet::from));
        let planned =
            topology.is_enabled().then(|| topology.plan(&site.node, *address, &host, cni.is_some() || *docker_network));
        let before = self.effective.lock().clone();
        let (mut plan, planned) = match planned.transpose() {
            Ok(plan) => (plan, Ok(())),
            Err(error) => (before.plan.as_deref().cloned(), Err(error)),
        };
        // A plan that is kept from before is left alone, unless it is encrypted: keys go on rotating, and are revoked.
        let is_applied = planned.is_ok() || plan.as_ref().is_some_and(|plan| plan.wireguard.is_some());
        let (previous, dead) = ((&*before.topology, before.plan.as_deref()), Arc::clone(&self.dead.lock()));
        let pending =
            encryption.prepare(&netlink, &topology, plan.as_mut().filter(|_| is_applied), previous, &dead).await;
        let now = Effective { plan: plan.map(Arc::new), topology };
        self.effective.lock().clone_from(&now);
        if now != before
            && let Err(error) = attachments::write(&dir.join("effective.json"), &now)
        {
            tracing::warn!(%error, "cannot store the network settings");
        }

        // The rules guard the tunnel, so they come first.
        let service_ranges = now.topology.rejected_ranges(&host);
        firewall.set_base(now.plan.as_deref().cloned(), service_ranges.clone());
        // Pods that were attached before a switch to CNI or to a Docker network keep their addresses.
        let allocates = (cni.is_none() && !docker_network) || self.lock_attachments().iter().any(|it| it.cni.is_none());
        let own_ranges = now.plan.as_ref().filter(|_| allocates).map(|plan| pods::ranges(&plan.pod_cidrs));
        firewall.put(pods::ranges_owner(), own_ranges.unwrap_or_default());
        firewall.verify().await?;
        let opened = firewall.open_iptables().await;
        routes::own_address(&netlink, self.tag, *site.dns.1.ip()).await?;
        let uplink = host.interface_with(*address).filter(|interface| interface.name != "lo");
        let source = if uplink.is_some() { *address } else { IpAddr::V4(*site.dns.1.ip()) };
        // Pods work without these routes, so a missing one is only reported.
        if let Err(error) = routes::route_services(&netlink, self.tag, &service_ranges, uplink, source).await {
            tracing::debug!(%error, "cannot route the Service ranges");
        }
        let plan = now.plan.as_deref().filter(|_| is_applied);
        let forwarding = plan.map_or(Ok(()), |plan| sysctl::forward(plan, &host));
        let recheck_firewalls = firewall.take_foreign_change() || now.topology.settings != before.topology.settings;
        self.examine(&netlink, host, &now.topology, recheck_firewalls).await;
        let (status, encrypted) = match pending {
            Some(pending) => {
                let (status, result) = pending.apply(&netlink, plan).await;
                (Some(status), result)
            }
            None => (None, Ok(())),
        };
        *self.encryption.lock() = status;
        if planned.is_err()
            && is_applied
            && let Err(error) = routes::reconcile(&netlink, self.tag, plan).await
        {
            tracing::debug!(%error, "cannot update the routes of the previous network configuration");
        }
        planned?;
        forwarding?;
        let ranges = plan.map(|plan| plan.pod_cidrs.clone()).unwrap_or_default();
        for old in before.plan.map(|plan| plan.pod_cidrs.clone()).unwrap_or_default() {
            if !ranges.contains(&old) {
                routes::remove_addresses(&netlink, self.tag, Some(gateway(&old))).await?;
            }
        }
        routes::reconcile(&netlink, self.tag, plan).await?;
        if let Some(plan) = plan {
            let routed: BTreeSet<IpAddr> = netlink.routes(true).await?.iter().map(|route| route.to.addr()).collect();
            for attachment in self.attachments(|it| it.complete && it.cni.is_none()) {
                let restored = if attachment.addresses.iter().all(|it| routed.contains(it)) {
                    veth::set_sysctls(&attachment)
                } else {
                    veth::configure_host(&netlink, plan, &attachment).await
                };
                if let Err(error) = restored {
                    // Its sandbox has died, or will be replaced: see `is_intact`.
                    tracing::debug!(%error, pod = attachment.name, "cannot restore a Pod's interface");
                }
            }
        }
        encrypted.and(opened).and(cni.as_ref().map_or(Ok(()), |cni| cni.load(&ranges).map(drop)))
    }

    /// Updates [`Self::problems`]. What cannot be read keeps its last result.
    async fn examine(&self, netlink: &Netlink, host: Host, topology: &Topology, recheck_firewalls: bool) {
        match Observed::read(netlink, host, Some(self.config.address), topology).await {
            Ok(observed) => {
                self.problems.lock().1 = observed.problems(&self.config.site.node, topology, &self.external);
            }
            Err(error) => tracing::debug!(%error, "cannot examine the host's network"),
        }
        if recheck_firewalls {
            match foreign_firewalls(topology).await {
                Ok(found) => self.problems.lock().0 = found,
                Err(error) => tracing::debug!(%error, "cannot examine the host's firewalls"),
            }
        }
    }

    async fn render_published(&self, state: &mut State, services: &Arc<Services>, inputs: &Arc<Inputs>, verify: bool) {
        let changed = if self.serves_all_addresses.load(Ordering::Relaxed) {
            let dead = Arc::clone(&self.dead.lock());
            let listeners = self.listeners.lock().clone();
            let sources = Sources { services: Arc::clone(services), inputs: Arc::clone(inputs), dead, listeners };
            state.publisher.update(&self.config, sources, verify).await
        } else {
            state.publisher.stop();
            Some((Fragment::default(), Published::default()))
        };
        if let Some((rules, rest)) = changed {
            state.firewall.put(published::owner(), rules);
            *self.published.lock() = Some(Arc::new(rest));
        }
    }

    /// Renders the policies and sandboxes that have changed.
    fn render_pods(&self, state: &mut State, inputs: Arc<Inputs>) {
        let attachments = self.lock_attachments();
        if Arc::ptr_eq(&inputs, &state.inputs) && attachments.iter().eq(state.sandboxes.iter().map(|it| &it.0)) {
            return;
        }
        let owner = |policy: &Policy| Owner::Policy(policy.namespace.clone(), policy.name.clone());
        let lacks = |inputs: &Inputs, policy: &Arc<Policy>| !inputs.policies.iter().any(|it| Arc::ptr_eq(it, policy));
        let mut has_same_policies = true;
        for gone in state.inputs.policies.iter().filter(|it| lacks(&inputs, it)) {
            state.firewall.put(owner(gone), Fragment::default());
            has_same_policies = false;
        }
        for new in inputs.policies.iter().filter(|it| lacks(&state.inputs, it)) {
            state.firewall.put(owner(new), pods::policy(&self.config.site, new));
            has_same_policies = false;
        }

        let selectors: Vec<_> = inputs.policies.iter().map(|it| (&**it, policy::subjects(&it.pod_selector))).collect();
        let mut earlier: BTreeMap<String, (Attachment, Isolation)> =
            state.sandboxes.drain(..).map(|it| (it.0.sandbox.clone(), it)).collect();
        for attachment in attachments.iter() {
            let pod_in = |inputs: &Inputs| inputs.pods.get(&attachment.uid).map(Arc::as_ptr);
            let has_same_inputs = has_same_policies && pod_in(&inputs) == pod_in(&state.inputs);
            let before = match earlier.remove(&attachment.sandbox) {
                Some(rendered) if has_same_inputs && rendered.0 == *attachment => {
                    state.sandboxes.push(rendered);
                    continue;
                }
                rendered => rendered.map(|(_, isolation)| isolation),
            };
            let pod = inputs.pods.get(&attachment.uid).map(|pod| PodFacts::of(pod));
            let selecting = selectors.iter().filter(|(policy, selector)| {
                policy.namespace == attachment.namespace
                    && pod.as_ref().is_some_and(|pod| policy::matches(selector, &pod.labels))
            });
            let policies: Vec<&Policy> = selecting.map(|it| it.0).collect();
            let isolation = match pod {
                _ if attachment.cni.is_some() => [false; 2],
                Some(_) => pods::isolation(&policies),
                // A force-deleted Pod runs on for its grace period, without its policies.
                None => before.unwrap_or([true; 2]),
            };
            let fragment = pods::sandbox(attachment, &pod.unwrap_or_default(), &policies, isolation);
            state.firewall.put(Owner::Sandbox(attachment.sandbox.clone()), fragment);
            state.sandboxes.push((attachment.clone(), isolation));
        }
        for gone in earlier.into_keys() {
            state.firewall.put(Owner::Sandbox(gone), Fragment::default());
        }
        state.inputs = inputs;
    }

    /// Connects a sandbox's network namespace. The Pod's policies are in place
    /// before its interface exists. After a failure, call [`Self::del`].
    pub async fn add(&self, mut attachment: Attachment, netns: &Path) -> Result<(), NetworkError> {
        let plan = self.effective().1;
        if let Some(cni) = &self.config.cni {
            let mut invocation = cni.load(plan.as_ref().map_or(&[], |plan| &plan.pod_cidrs))?;
            veth::bring_loopback_up(netns).await?;
            attachment.cni = Some(invocation.clone());
            self.lock_attachments().put(&attachment)?;
            let added = invocation.add(&attachment, netns).await;
            attachment.addresses = added.as_ref().cloned().unwrap_or_default();
            attachment.cni = Some(invocation);
            self.lock_attachments().put(&attachment)?;
            added?;
            self.sync(false).await?;
        } else {
            let plan = plan.ok_or(NetworkError::NotConfigured)?;
            let inputs = Arc::clone(&self.inputs.borrow());
            self.lock_attachments().allocate(&mut attachment, &plan.pod_cidrs, &inputs.published_addresses())?;
            self.sync(false).await?;
            veth::create(&Netlink::open()?, &plan, &attachment, netns).await?;
        }
        attachment.complete = true;
        self.lock_attachments().put(&attachment)
    }

    /// Disconnects a sandbox and frees its addresses. Idempotent.
    pub async fn del(&self, attachment: &Attachment, netns: Option<&Path>) -> Result<(), NetworkError> {
        match &attachment.cni {
            Some(invocation) => match invocation.del(attachment, netns).await {
                // A configuration that failed ADD may fail DEL for ever.
                Err(error) if attachment.addresses.is_empty() => {
                    tracing::warn!(%error, "CNI DEL failed after a failed ADD");
                }
                deleted => deleted?,
            },
            None => Netlink::open()?.delete_link(&attachment.interface()).await?,
        }
        // The addresses' next owner must not inherit connections that bypass its policies.
        let addresses = attachment.addresses.clone();
        conntrack::delete(move |flow| addresses.contains(&flow.client.ip()) || addresses.contains(&flow.endpoint.ip()))
            .await;
        attachments::remove(&self.config.dir, &attachment.sandbox)?;
        self.lock_attachments().forget(&attachment.sandbox);
        if let Err(error) = self.sync(false).await {
            tracing::debug!(%error, "cannot remove a deleted Pod's rules; retrying at the next update");
        }
        Ok(())
    }

    /// Whether an attachment still has its interface, and addresses that are this
    /// node's. A Node that is deleted and registers again may get another range.
    pub async fn is_intact(&self, attachment: &Attachment) -> Result<bool, NetworkError> {
        let Some(plan) = self.effective().1.filter(|_| attachment.complete && attachment.cni.is_none()) else {
            return Ok(true);
        };
        let in_range = attachment.addresses.iter().all(|address| plan.pod_cidrs.iter().any(|it| it.contains(address)));
        Ok(in_range && Netlink::open()?.link(&attachment.interface()).await?.is_some())
    }
}

/// The topology that was last in effect, from [`Config::dir`].
pub fn stored_topology(dir: &Path) -> Option<Arc<Topology>> {
    Some(attachments::read::<Effective>(&dir.join("effective.json")).ok()??.topology)
}

/// Removes a cluster's rules, routes, addresses and tunnels from this machine. Pod
/// interfaces go with their sandboxes.
pub async fn remove_cluster(cluster: &str) -> Result<(), NetworkError> {
    let (netlink, tag) = (Netlink::open()?, Tag::of(cluster));
    routes::reconcile(&netlink, tag, None).await?;
    routes::route_services(&netlink, tag, &[], None, Ipv4Addr::UNSPECIFIED.into()).await?;
    routes::remove_addresses(&netlink, tag, None).await?;
    firewall::remove(cluster).await
}
