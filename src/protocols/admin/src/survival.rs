//! The response of `/barque/v1/cluster/survive`.

use serde::{Deserialize, Serialize};

/// How the one warning begins that is only a note, and says nothing about clients.
pub const NEEDS_REGISTRY: &str = "a failover needs the registry for these images";

/// What would become of everything.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SurvivalReport {
    /// Everything survives the loss of any single zone. Never true while a
    /// member or a node has none.
    pub survives: bool,
    /// By zone.
    pub zones: Vec<ZoneReport>,
    /// Members without a zone: nobody knows with what they would be lost.
    pub members_without_zone: Vec<String>,
    /// Nodes without a zone.
    pub nodes_without_zone: usize,
    /// What clients would suffer even if the cluster survives.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The Pods that belong to a StatefulSet or have opted in to fencing; those that wait come first.
    #[serde(default)]
    pub stateful_pods: Vec<StatefulPodReport>,
    /// The security settings that the responding master runs with.
    pub safeguards: Safeguards,
    /// How well teams are kept apart.
    pub teams: Teams,
}

/// The isolation of teams.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Teams {
    /// Whether the admission plugin `NamespaceIsolation` is on.
    pub isolation: bool,
    /// How many teams there are.
    pub count: usize,
    /// Where their isolation is incomplete.
    pub problems: Vec<String>,
    /// Namespaces that are no team's, though people have roles in them.
    pub open: Vec<String>,
}

/// What becomes of a stateful Pod when its machine dies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatefulPodReport {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its node.
    pub node: String,
    /// It is fenced and replaced without an operator.
    pub fails_over: bool,
    /// What prevents that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<FailoverObstacle>,
    /// The same in words, "" if nothing does.
    pub why: String,
}

/// Why a Pod does not fail over by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FailoverObstacle {
    /// No other node can reach one of its volumes.
    VolumeTiedToNode,
    /// It lacks the annotation.
    NotOptedIn,
    /// Nothing would recreate it.
    NoController,
    /// Its node has no usable watchdog, and no fence command stands in.
    NoWatchdog,
    /// Its node has a watchdog, but no lease with a wait covers it at present.
    NoLease,
    /// One that only a later version knows.
    #[serde(other)]
    Other,
}

/// What the loss of one zone would mean.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ZoneReport {
    /// The zone.
    pub zone: String,
    /// Whether masters could go on.
    pub quorum: QuorumReport,
    /// Nodes that would be lost.
    pub nodes_lost: usize,
    /// Nodes that would be left.
    pub nodes_left: usize,
    /// Workloads with Pods in the zone.
    pub workloads: Vec<WorkloadReport>,
    /// Virtual IPs, LoadBalancer Services, Ingresses and volumes that would be affected.
    #[serde(default)]
    pub resources: Vec<ResourceReport>,
}

/// What would become of a way into the cluster, or of a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceReport {
    /// How it would fare.
    pub fate: Fate,
    /// `VirtualIP` for the API's, `Service`, `Ingress`, `CephPool` or `PersistentVolumeClaim`.
    pub kind: String,
    /// Its namespace; "" for the API's virtual IP and for a pool.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// What would happen.
    pub why: String,
}

/// Whether masters could go on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QuorumReport {
    /// They could.
    pub survives: bool,
    /// Voters that are needed.
    pub needed: usize,
    /// Voters that would be left, of those that can be reached now.
    pub left: usize,
    /// Somebody else would have to lead.
    pub leader_lost: bool,
    /// Why they could not, "" if they could.
    pub why: String,
}

/// What would become of a workload.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadReport {
    /// Its namespace.
    pub namespace: String,
    /// Kind of what keeps its Pods; `Pod` for one that nobody keeps.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// How it would fare.
    pub fate: Fate,
    /// Pods outside of the zone.
    pub kept: usize,
    /// Pods in the zone.
    pub lost: usize,
    /// Of these, Pods that would find another node.
    pub replaced: usize,
    /// Why the rest would not, "" if all would.
    pub why: String,
}

/// How a workload would fare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Fate {
    /// It would not run any more.
    Lost,
    /// It would run again, on other nodes.
    Interrupted,
    /// It would go on with fewer Pods than it wants.
    Reduced,
    /// It would go on.
    Kept,
}

/// The security settings that the responding master runs with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Safeguards {
    /// `storage.encryptionKeys` is set.
    pub encryption_at_rest: bool,
    /// There is an audit policy.
    pub audit: bool,
    /// `auth.anonymous` is on.
    pub anonymous: bool,
    /// `auth.tokenFile` is set.
    pub static_tokens: bool,
    /// Namespaces without a label get a stricter Pod Security level than `privileged`.
    pub pod_security: bool,
    /// `wireguard.enabled` is on.
    pub pod_encryption: bool,
}
