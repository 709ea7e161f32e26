//! Why a Pod cannot be placed, in upstream's words (`FitError`).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::upstream_wording::SELECTOR_MISMATCH;
use barque_api::volume_properties::Client;

use crate::profile::Plugin;

/// What a node lacks for a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lack {
    /// The program that mounts it.
    Client(Client),
    /// Its CSI driver.
    Driver,
    /// Nodes disagree on whether a host path is on a share.
    Agreement,
    /// The share that a host path is on.
    Share,
    /// The disk that has a host path's data.
    OwnDisk,
}

/// Why one node is not suitable for one Pod.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Rejection {
    /// `spec.unschedulable` is set.
    Unschedulable,
    /// A taint that is not tolerated: key and value.
    Taint(String, String),
    /// Node selector or required node affinity.
    NodeAffinity,
    /// The node affinity that the profile adds to all Pods.
    EnforcedAffinity,
    /// The node does not declare a feature that the Pod needs, or cannot run the
    /// field with this path.
    Feature(&'static str),
    /// The node is known not to reach a volume.
    Lacks(Lack),
    /// Not among the nodes that the required node affinity names.
    NotNamed,
    /// Not in the part of the cluster in which the Pod's group is tried.
    Elsewhere,
    /// A host port is taken.
    Ports,
    /// No room for another Pod.
    TooManyPods,
    /// Too little of a resource; `never` if even the empty node has too little.
    Insufficient {
        /// Name of the resource.
        resource: Arc<str>,
        /// The node's total is too small.
        never: bool,
    },
    /// A spread constraint.
    Spread,
    /// The node lacks the label of a spread constraint.
    SpreadLabelMissing,
    /// Required affinity towards other Pods.
    PodAffinity,
    /// Required anti-affinity towards other Pods.
    PodAntiAffinity,
    /// Required anti-affinity of Pods that run already.
    ExistingAntiAffinity,
    /// With the Pod too many of its owner's would be in one zone.
    ZoneLoss,
    /// A bound volume cannot be reached from there.
    VolumeAffinity,
    /// A bound volume is in another zone.
    VolumeZone,
    /// No volume for an open claim can be had there.
    NoVolume,
    /// There is too little storage for a new volume.
    StorageFull,
    /// A claim is bound to a volume that does not exist.
    VolumeGone,
    /// A claim for one Pod only is in use.
    ClaimInUse,
    /// A disk is in use.
    Disk,
    /// The node takes no more volumes of a driver.
    VolumeLimit,
    /// There are not enough free devices.
    NoDevices,
    /// The devices that a claim has cannot be used there.
    DevicesElsewhere,
    /// A selector of devices fails, for this reason.
    DeviceSelector(Arc<str>),
    /// A claim for one node only is in use on another.
    ClaimOnOtherNode,
    /// Another Pod with the same `barque.dev/unique` has not ended.
    Twin,
}

impl Rejection {
    /// The plugin that rejects for this reason.
    #[must_use]
    pub fn plugin(&self) -> Plugin {
        match self {
            Self::Unschedulable => Plugin::NodeUnschedulable,
            Self::Taint(..) => Plugin::TaintToleration,
            Self::NodeAffinity | Self::EnforcedAffinity | Self::NotNamed => Plugin::NodeAffinity,
            Self::Feature(_) => Plugin::NodeDeclaredFeatures,
            Self::Elsewhere => Plugin::GangScheduling,
            Self::Ports => Plugin::NodePorts,
            Self::TooManyPods | Self::Insufficient { .. } => Plugin::NodeResourcesFit,
            Self::Spread | Self::SpreadLabelMissing | Self::ZoneLoss => Plugin::PodTopologySpread,
            Self::PodAffinity | Self::PodAntiAffinity | Self::ExistingAntiAffinity => Plugin::InterPodAffinity,
            Self::Lacks(_) | Self::VolumeAffinity | Self::NoVolume | Self::StorageFull | Self::VolumeGone => {
                Plugin::VolumeBinding
            }
            Self::VolumeZone => Plugin::VolumeZone,
            Self::ClaimInUse | Self::ClaimOnOtherNode | Self::Twin | Self::Disk => Plugin::VolumeRestrictions,
            Self::VolumeLimit => Plugin::NodeVolumeLimits,
            Self::NoDevices | Self::DevicesElsewhere | Self::DeviceSelector(_) => Plugin::DynamicResources,
        }
    }

    /// In upstream's words. Whoever may see a Pod need not know the taints of
    /// nodes: they are not named.
    #[must_use]
    pub fn text(&self) -> Cow<'static, str> {
        match self {
            Self::Unschedulable => "node(s) were unschedulable".into(),
            Self::Taint(..) => "node(s) had untolerated taint(s)".into(),
            Self::NodeAffinity => SELECTOR_MISMATCH.into(),
            Self::EnforcedAffinity => "node(s) didn't match scheduler-enforced node affinity".into(),
            Self::NotNamed => "node(s) didn't satisfy plugin(s) [NodeAffinity]".into(),
            Self::Lacks(Lack::Client(client)) => format!("node(s) didn't have the {} client", client.name()).into(),
            Self::Lacks(Lack::Driver) => "node(s) didn't have the volume's CSI driver".into(),
            Self::Lacks(Lack::Agreement) => "node(s) disagreed on whether the hostPath is on a share".into(),
            Self::Lacks(Lack::Share) => "node(s) didn't have the share of the hostPath mounted".into(),
            Self::Lacks(Lack::OwnDisk) => "node(s) didn't have the disk with the data of the hostPath".into(),
            Self::Feature(field) if field.starts_with("spec.") => format!("node(s) didn't support {field}").into(),
            Self::Feature(name) => {
                format!("node declared features check failed - unsatisfied requirements: {name}").into()
            }
            Self::Elsewhere => "node(s) were in other topology domains than the pod group".into(),
            Self::Ports => "node(s) didn't have free ports for the requested pod ports".into(),
            Self::TooManyPods => "Too many pods".into(),
            Self::Insufficient { resource, .. } => format!("Insufficient {resource}").into(),
            Self::Spread => "node(s) didn't match pod topology spread constraints".into(),
            Self::SpreadLabelMissing => {
                "node(s) didn't match pod topology spread constraints (missing required label)".into()
            }
            Self::PodAffinity => "node(s) didn't match pod affinity rules".into(),
            Self::PodAntiAffinity => "node(s) didn't match pod anti-affinity rules".into(),
            Self::ExistingAntiAffinity => "node(s) didn't satisfy existing pods anti-affinity rules".into(),
            Self::ZoneLoss => "node(s) were in a zone of which too few pods would survive the loss".into(),
            Self::VolumeAffinity => "node(s) didn't match PersistentVolume's node affinity".into(),
            Self::VolumeZone => "node(s) had no available volume zone".into(),
            Self::NoVolume => "node(s) didn't find available persistent volumes to bind".into(),
            Self::StorageFull => "node(s) did not have enough free storage".into(),
            Self::VolumeGone => "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)".into(),
            Self::ClaimInUse => {
                "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by \
                 another pod"
                    .into()
            }
            Self::ClaimOnOtherNode => "node(s) didn't have the other pods that use its ReadWriteOnce claim".into(),
            Self::Twin => "node(s) unavailable until the other pod with the same barque.dev/unique has ended".into(),
            Self::Disk => "node(s) had no available disk".into(),
            Self::VolumeLimit => "node(s) exceed max volume count".into(),
            Self::NoDevices => "cannot allocate all claims".into(),
            Self::DevicesElsewhere => "resourceclaim not available on the node".into(),
            Self::DeviceSelector(why) => why.to_string().into(),
        }
    }

    /// The same for those who may see the nodes.
    #[must_use]
    pub fn detail(&self) -> Cow<'static, str> {
        match self {
            Self::Taint(key, value) => format!("node(s) had untolerated taint {{{key}: {value}}}").into(),
            _ => self.text(),
        }
    }

    /// Whether the departure of other Pods could help.
    #[must_use]
    pub fn may_resolve(&self) -> bool {
        match self {
            Self::Ports
            | Self::TooManyPods
            | Self::Spread
            | Self::PodAntiAffinity
            | Self::ExistingAntiAffinity
            | Self::ClaimInUse
            | Self::Twin
            | Self::Disk
            | Self::VolumeLimit => true,
            Self::Insufficient { never, .. } => !never,
            Self::Unschedulable
            | Self::Taint(..)
            | Self::NodeAffinity
            | Self::EnforcedAffinity
            | Self::Feature(_)
            | Self::Lacks(_)
            | Self::NotNamed
            | Self::Elsewhere
            | Self::SpreadLabelMissing
            | Self::PodAffinity
            | Self::ZoneLoss
            | Self::VolumeAffinity
            | Self::VolumeZone
            | Self::NoVolume
            | Self::StorageFull
            | Self::VolumeGone
            | Self::ClaimOnOtherNode
            | Self::NoDevices
            | Self::DevicesElsewhere
            | Self::DeviceSelector(_) => false,
        }
    }

    fn causes(&self) -> Causes {
        match self {
            Self::Ports | Self::TooManyPods | Self::Insufficient { .. } => Causes::ROOM,
            Self::Spread | Self::PodAffinity | Self::PodAntiAffinity | Self::ExistingAntiAffinity | Self::ZoneLoss => {
                Causes::PODS
            }
            Self::Lacks(_)
            | Self::VolumeAffinity
            | Self::VolumeZone
            | Self::NoVolume
            | Self::StorageFull
            | Self::VolumeGone => Causes::VOLUMES,
            Self::ClaimInUse | Self::ClaimOnOtherNode | Self::Twin | Self::Disk | Self::VolumeLimit => {
                Causes::ROOM.and(Causes::VOLUMES)
            }
            Self::NoDevices | Self::DevicesElsewhere | Self::DeviceSelector(_) => Causes::DEVICES,
            _ => Causes::NODES,
        }
    }
}

/// What kind of change might let a Pod be placed. A change of nodes might
/// always.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Causes(u8);

impl Causes {
    /// Only nodes themselves.
    pub const NODES: Self = Self(1);
    /// A Pod leaves its node.
    pub const ROOM: Self = Self(2);
    /// A Pod comes, leaves or changes its labels.
    pub const PODS: Self = Self(4);
    /// A claim, a volume, a class or the limits of a node.
    pub const VOLUMES: Self = Self(8);
    /// A group of Pods, or a Pod of one.
    pub const GROUPS: Self = Self(16);
    /// A claim for devices, a class or a list of them.
    pub const DEVICES: Self = Self(32);
    /// Any of them.
    pub const ALL: Self = Self(63);

    /// Both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether they have something in common.
    #[must_use]
    pub fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// What is wrong with a Pod itself, before any node is looked at.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Missing {
    /// In words.
    pub text: String,
    /// Changes that could help.
    pub causes: Causes,
}

/// What came of pushing out Pods of lower priority.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Preempting {
    /// It was not tried.
    #[default]
    Off,
    /// The Pod may not, for this reason.
    NotEligible(&'static str),
    /// It would not help; nodes by what is in the way even then.
    InVain(BTreeMap<Rejection, u32>),
    /// Room is being made.
    Helps,
}

/// Why no node is suitable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Failure {
    /// Nodes in the cluster.
    pub nodes: u32,
    /// Nodes by reason; a node may have several.
    pub reasons: BTreeMap<Rejection, u32>,
    /// What is wrong with the Pod itself, before any node is looked at.
    pub missing: Option<Missing>,
    /// Nodes on which no Pod's departure could help.
    pub hopeless: u32,
    /// Nodes where it could, but no Pod of lower priority runs there.
    pub without_victims: u32,
    /// Nodes where Pods of lower priority run.
    pub with_victims: u32,
    /// What came of preemption.
    pub preempting: Preempting,
}

impl Failure {
    /// Counts a node that is not suitable for the given reasons (at least one).
    pub fn count(&mut self, reasons: &[Rejection], has_victims: bool) {
        self.count_many(reasons, has_victims, 1);
    }

    /// Counts several nodes with the same reasons.
    pub fn count_many(&mut self, reasons: &[Rejection], has_victims: bool, nodes: u32) {
        if nodes == 0 {
            return;
        }
        for reason in reasons {
            *self.reasons.entry(reason.clone()).or_insert(0) += nodes;
        }
        if !reasons.iter().all(Rejection::may_resolve) {
            self.hopeless += nodes;
        } else if has_victims {
            self.with_victims += nodes;
        } else {
            self.without_victims += nodes;
        }
    }

    /// Which changes could help.
    #[must_use]
    pub fn causes(&self) -> Causes {
        let missing = self.missing.as_ref().map_or(Causes::NODES, |missing| missing.causes.and(Causes::NODES));
        self.reasons.keys().fold(missing, |causes, reason| causes.and(reason.causes()))
    }

    /// The message of the condition and the event.
    #[must_use]
    pub fn message(&self) -> String {
        if self.nodes == 0 && self.missing.is_none() {
            return "no nodes available to schedule pods".to_owned();
        }
        let head = format!("0/{} nodes are available:", self.nodes);
        let mut message = head.clone();
        if let Some(missing) = &self.missing {
            message.push_str(&format!(" {}.", missing.text));
        } else {
            // Two rejections may read alike.
            let mut by_text: BTreeMap<Cow<'static, str>, u32> = BTreeMap::new();
            for (reason, count) in &self.reasons {
                *by_text.entry(reason.text()).or_insert(0) += count;
            }
            message.push_str(&histogram(by_text));
        }
        let hopeless = if self.missing.is_some() { self.nodes } else { self.hopeless };
        let mut outcomes = BTreeMap::from([
            (Cow::Borrowed("Preemption is not helpful for scheduling"), hopeless),
            (Cow::Borrowed("No preemption victims found for incoming pod"), self.without_victims),
        ]);
        match &self.preempting {
            Preempting::Off | Preempting::Helps => return message,
            Preempting::NotEligible(why) => {
                message.push_str(&format!(" preemption: not eligible due to {why}."));
                return message;
            }
            Preempting::InVain(reasons) => {
                for (reason, count) in reasons {
                    *outcomes.entry(reason.text()).or_insert(0) += count;
                }
            }
        }
        message.push_str(&format!(" preemption: {head}{}", histogram(outcomes)));
        message
    }
}

/// ` 1 this, 2 that.`: sorted as text, as upstream does.
fn histogram(counts: BTreeMap<Cow<'static, str>, u32>) -> String {
    let mut parts: Vec<_> = counts.into_iter().filter(|(_, n)| *n > 0).map(|(text, n)| format!("{n} {text}")).collect();
    parts.sort();
    if parts.is_empty() { String::new() } else { format!(" {}.", parts.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_as_upstream_does() {
        let preempting = Preempting::InVain(BTreeMap::new());
        let mut failure = Failure { nodes: 4, preempting, ..Failure::default() };
        failure.count(&[Rejection::Taint("dedicated".into(), "db".into())], false);
        failure.count(&[Rejection::Taint("slow".into(), String::new())], false);
        let cpu = || Rejection::Insufficient { resource: "cpu".into(), never: false };
        failure.count(&[cpu()], false);
        failure.count(&[cpu(), Rejection::Insufficient { resource: "memory".into(), never: true }], false);
        assert_eq!(
            failure.message(),
            "0/4 nodes are available: 1 Insufficient memory, 2 Insufficient cpu, 2 node(s) had untolerated taint(s). \
             preemption: 0/4 nodes are available: 1 No preemption victims found for incoming pod, 3 Preemption is not \
             helpful for scheduling."
        );
        assert!(failure.causes().meets(Causes::ROOM));
        assert!(!failure.causes().meets(Causes::PODS));
    }

    #[test]
    fn an_empty_cluster_and_a_missing_claim() {
        assert_eq!(Failure::default().message(), "no nodes available to schedule pods");
        let text = "persistentvolumeclaim \"data\" not found".to_owned();
        let missing = Some(Missing { text, causes: Causes::VOLUMES });
        let preempting = Preempting::InVain(BTreeMap::new());
        assert_eq!(
            Failure { nodes: 1, missing, preempting, ..Failure::default() }.message(),
            "0/1 nodes are available: persistentvolumeclaim \"data\" not found. preemption: 0/1 nodes are available: \
             1 Preemption is not helpful for scheduling."
        );
    }
}
