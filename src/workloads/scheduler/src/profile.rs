//! How Pods of a scheduler name are placed: kube-scheduler's profiles, with
//! its names of plugins. A profile says which filters and scores count, how
//! much, and with which arguments.

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::TopologySpreadConstraint;

use crate::SCHEDULER_NAME;
use crate::devices::READY_WITHIN;
use crate::pod::NodeTerm;

/// A filter, a score, or another part of scheduling that upstream has a name
/// for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the names are upstream's")]
pub enum Plugin {
    PrioritySort,
    SchedulingGates,
    NodeName,
    NodeUnschedulable,
    TaintToleration,
    NodeAffinity,
    NodeDeclaredFeatures,
    NodePorts,
    NodeResourcesFit,
    VolumeRestrictions,
    NodeVolumeLimits,
    VolumeBinding,
    VolumeZone,
    PodTopologySpread,
    InterPodAffinity,
    DynamicResources,
    GangScheduling,
    DefaultPreemption,
    NodeResourcesBalancedAllocation,
    ImageLocality,
    DefaultBinder,
}

impl Plugin {
    /// All of them, in the order in which filters are asked.
    pub const ALL: [Self; 21] = [
        Self::PrioritySort,
        Self::SchedulingGates,
        Self::NodeName,
        Self::NodeUnschedulable,
        Self::TaintToleration,
        Self::NodeAffinity,
        Self::NodeDeclaredFeatures,
        Self::NodePorts,
        Self::NodeResourcesFit,
        Self::VolumeRestrictions,
        Self::NodeVolumeLimits,
        Self::VolumeBinding,
        Self::VolumeZone,
        Self::PodTopologySpread,
        Self::InterPodAffinity,
        Self::DynamicResources,
        Self::GangScheduling,
        Self::DefaultPreemption,
        Self::NodeResourcesBalancedAllocation,
        Self::ImageLocality,
        Self::DefaultBinder,
    ];

    /// Filters that look at nodes. Pods that name their node are not scheduled,
    /// so `NodeName` never rejects one.
    pub const FILTERS: [Self; 14] = [
        Self::NodeName,
        Self::NodeUnschedulable,
        Self::TaintToleration,
        Self::NodeAffinity,
        Self::NodeDeclaredFeatures,
        Self::NodePorts,
        Self::NodeResourcesFit,
        Self::VolumeRestrictions,
        Self::NodeVolumeLimits,
        Self::VolumeBinding,
        Self::VolumeZone,
        Self::PodTopologySpread,
        Self::InterPodAffinity,
        Self::DynamicResources,
    ];

    /// Plugins that score, in the order in which they are shown.
    pub const SCORES: [Self; 8] = [
        Self::TaintToleration,
        Self::NodeAffinity,
        Self::NodeResourcesFit,
        Self::PodTopologySpread,
        Self::InterPodAffinity,
        Self::NodeResourcesBalancedAllocation,
        Self::ImageLocality,
        Self::DynamicResources,
    ];

    /// Upstream's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::PrioritySort => "PrioritySort",
            Self::SchedulingGates => "SchedulingGates",
            Self::NodeName => "NodeName",
            Self::NodeUnschedulable => "NodeUnschedulable",
            Self::TaintToleration => "TaintToleration",
            Self::NodeAffinity => "NodeAffinity",
            Self::NodeDeclaredFeatures => "NodeDeclaredFeatures",
            Self::NodePorts => "NodePorts",
            Self::NodeResourcesFit => "NodeResourcesFit",
            Self::VolumeRestrictions => "VolumeRestrictions",
            Self::NodeVolumeLimits => "NodeVolumeLimits",
            Self::VolumeBinding => "VolumeBinding",
            Self::VolumeZone => "VolumeZone",
            Self::PodTopologySpread => "PodTopologySpread",
            Self::InterPodAffinity => "InterPodAffinity",
            Self::DynamicResources => "DynamicResources",
            Self::GangScheduling => "GangScheduling",
            Self::DefaultPreemption => "DefaultPreemption",
            Self::NodeResourcesBalancedAllocation => "NodeResourcesBalancedAllocation",
            Self::ImageLocality => "ImageLocality",
            Self::DefaultBinder => "DefaultBinder",
        }
    }

    /// The plugin of a name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|plugin| plugin.name() == name)
    }

    /// The weight of its score where nothing else is said; 0 if it has none.
    #[must_use]
    pub fn default_weight(self) -> i64 {
        match self {
            Self::TaintToleration => 3,
            Self::NodeAffinity | Self::PodTopologySpread | Self::InterPodAffinity | Self::DynamicResources => 2,
            Self::NodeResourcesFit | Self::NodeResourcesBalancedAllocation | Self::ImageLocality => 1,
            _ => 0,
        }
    }
}

/// Some plugins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PluginSet(u32);

impl PluginSet {
    /// Adds or removes one.
    pub fn set(&mut self, plugin: Plugin, member: bool) {
        if member {
            self.0 |= 1 << plugin as u32;
        } else {
            self.0 &= !(1 << plugin as u32);
        }
    }

    /// Whether one is among them.
    #[must_use]
    pub fn has(self, plugin: Plugin) -> bool {
        self.0 & (1 << plugin as u32) != 0
    }
}

/// Name of a resource that counts for a score.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResourceName {
    /// `cpu`
    Cpu,
    /// `memory`
    Memory,
    /// `ephemeral-storage`
    EphemeralStorage,
    /// Anything else.
    Other(Arc<str>),
}

impl From<&str> for ResourceName {
    fn from(name: &str) -> Self {
        match name {
            "cpu" => Self::Cpu,
            "memory" => Self::Memory,
            "ephemeral-storage" => Self::EphemeralStorage,
            other => Self::Other(Arc::from(other)),
        }
    }
}

/// What `NodeResourcesFit` likes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Strategy {
    /// Empty nodes.
    LeastAllocated,
    /// Full nodes: bin packing.
    MostAllocated,
    /// Points of a line through (use in percent, points from 0 to 10).
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

/// The resources that count where nothing else is said.
fn cpu_and_memory() -> Vec<(ResourceName, i64)> {
    vec![(ResourceName::Cpu, 1), (ResourceName::Memory, 1)]
}

/// See the module's documentation.
#[derive(Debug, Clone, PartialEq)]
pub struct Profile {
    /// `schedulerName` of its Pods.
    pub name: Arc<str>,
    /// Filters that are asked.
    pub filters: PluginSet,
    /// Weight of each score, in the order of [`Plugin::SCORES`].
    pub weights: [i64; Plugin::SCORES.len()],
    /// Pods may push out others of lower priority.
    pub preempts: bool,
    /// Seconds that devices have to become ready for their Pod.
    pub devices_ready_within: i64,
    /// Share of the suitable nodes on which preemption is tried, in percent...
    pub min_candidate_percent: usize,
    /// ... but at least so many.
    pub min_candidates: usize,
    /// What `NodeResourcesFit` likes.
    pub strategy: Strategy,
    /// Resources that count for it, with weights.
    pub fit_resources: Vec<(ResourceName, i64)>,
    /// Resources of which the use shall be even, with weights.
    pub balanced_resources: Vec<(ResourceName, i64)>,
    /// Extended resources that `NodeResourcesFit` does not look at.
    pub ignored_resources: Vec<String>,
    /// The same by the part of the name before the slash.
    pub ignored_resource_groups: Vec<String>,
    /// Weight of a running Pod's required affinity to the one to be placed.
    pub hard_pod_affinity_weight: i64,
    /// Preferences of running Pods do not count.
    pub ignore_preferred_of_existing: bool,
    /// Pods of one owner, or behind one Service, are spread although they do not
    /// ask for it.
    pub spreads_siblings: bool,
    /// If not, what those Pods have that do not ask for anything.
    pub default_spread: Vec<TopologySpreadConstraint>,
    /// Required node affinity that all Pods have beside their own.
    pub added_required: Option<Vec<NodeTerm>>,
    /// Preferred node affinity that all Pods have beside their own.
    pub added_preferred: Vec<(i32, NodeTerm)>,
}

impl Default for Profile {
    fn default() -> Self {
        let mut filters = PluginSet::default();
        for filter in Plugin::FILTERS {
            filters.set(filter, true);
        }
        Self {
            name: Arc::from(SCHEDULER_NAME),
            filters,
            weights: Plugin::SCORES.map(Plugin::default_weight),
            preempts: true,
            devices_ready_within: READY_WITHIN,
            min_candidate_percent: 10,
            min_candidates: 100,
            strategy: Strategy::LeastAllocated,
            fit_resources: cpu_and_memory(),
            balanced_resources: cpu_and_memory(),
            ignored_resources: Vec::new(),
            ignored_resource_groups: Vec::new(),
            hard_pod_affinity_weight: 1,
            ignore_preferred_of_existing: false,
            spreads_siblings: true,
            default_spread: Vec::new(),
            added_required: None,
            added_preferred: Vec::new(),
        }
    }
}

impl Profile {
    /// Whether `NodeResourcesFit` leaves a resource out.
    #[must_use]
    pub fn ignores(&self, resource: &str) -> bool {
        if self.ignored_resources.is_empty() && self.ignored_resource_groups.is_empty() {
            return false;
        }
        let group = resource.split_once('/').map(|(group, _)| group);
        self.ignored_resources.iter().any(|name| name == resource)
            || group.is_some_and(|group| self.ignored_resource_groups.iter().any(|name| name == group))
    }

    /// Whether fuller nodes may be better ones.
    #[must_use]
    pub fn packs(&self) -> bool {
        self.strategy != Strategy::LeastAllocated
    }

    /// Whether a node only loses by what is placed on it, as long as something
    /// is left: the more even use of its resources never outweighs that there
    /// is less of them.
    #[must_use]
    pub fn prefers_emptier(&self) -> bool {
        let weight =
            |plugin: Plugin| Plugin::SCORES.iter().position(|score| *score == plugin).map_or(0, |at| self.weights[at]);
        let (fit, balance) = (weight(Plugin::NodeResourcesFit), weight(Plugin::NodeResourcesBalancedAllocation));
        let alike = || self.fit_resources == cpu_and_memory() && self.balanced_resources == self.fit_resources;
        !self.packs() && (balance == 0 || balance <= fit && alike())
    }
}

/// All profiles; there is at least one.
#[derive(Debug, Clone, PartialEq)]
pub struct Profiles {
    all: Vec<Arc<Profile>>,
    enforces_read_write_once: bool,
}

impl Default for Profiles {
    fn default() -> Self {
        Self { all: vec![Arc::default()], enforces_read_write_once: false }
    }
}

impl Profiles {
    /// Of a list; an empty one is that of the default profile.
    #[must_use]
    pub fn new(profiles: Vec<Profile>) -> Self {
        if profiles.is_empty() {
            return Self::default();
        }
        Self { all: profiles.into_iter().map(Arc::new).collect(), enforces_read_write_once: false }
    }

    /// Sets whether Pods that share a `ReadWriteOnce` claim are placed on one node.
    #[must_use]
    pub(crate) fn enforcing_read_write_once(&self, enforces: bool) -> Self {
        Self { enforces_read_write_once: enforces, ..self.clone() }
    }

    pub(crate) fn enforces_read_write_once(&self) -> bool {
        self.enforces_read_write_once
    }

    /// The place of the profile for a `schedulerName`.
    #[must_use]
    pub fn position(&self, scheduler: &str) -> Option<usize> {
        self.all.iter().position(|profile| *profile.name == *scheduler)
    }

    /// The profile at a place; the first one if there is none there.
    #[must_use]
    pub fn get(&self, position: usize) -> &Arc<Profile> {
        self.all.get(position).unwrap_or(&self.all[0])
    }

    /// All of them.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Profile>> {
        self.all.iter()
    }
}
