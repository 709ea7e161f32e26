//! Groups of Pods that run together or not at all: `PodGroup` objects of
//! `scheduling.k8s.io`, to which Pods belong by `spec.schedulingGroup`.

use std::collections::BTreeSet;

use barque_api::k8s_openapi::api::scheduling::v1alpha2::PodGroup;
use barque_runtime::ObjectName;

use crate::failure::{Causes, Missing};

/// What a PodGroup asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Group {
    /// So many Pods must run at the same time; 0 if each is for itself.
    pub min_count: usize,
    /// Label of nodes of which all Pods must have the same value.
    pub topology: Option<String>,
}

impl Group {
    /// From a PodGroup.
    #[must_use]
    pub fn of(group: &PodGroup) -> Self {
        let spec = &group.spec;
        let gang = spec.scheduling_policy.gang.as_ref();
        let constraints = spec.scheduling_constraints.as_ref();
        Self {
            min_count: gang.map_or(0, |gang| usize::try_from(gang.min_count).unwrap_or(0)),
            topology: constraints
                .and_then(|constraints| constraints.topology.iter().flatten().next())
                .map(|constraint| constraint.key.clone()),
        }
    }

    /// Whether its Pods are decided about together.
    #[must_use]
    pub fn is_gang(&self) -> bool {
        self.min_count > 0 || self.topology.is_some()
    }
}

/// The Pods of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    /// Those that wait for a node.
    pub waiting: BTreeSet<ObjectName>,
    /// Those that have one.
    pub placed: BTreeSet<ObjectName>,
}

/// Why a group cannot begin, whatever the nodes are like.
#[must_use]
pub fn held_back(name: &ObjectName, group: Option<&Group>, members: Option<&Members>) -> Option<Missing> {
    let Some(group) = group else {
        let text = format!("waiting for pods's pod group \"{}\" to appear in scheduling queue", name.name);
        return Some(Missing { text, causes: Causes::GROUPS });
    };
    let there = members.map_or(0, |members| members.waiting.len() + members.placed.len());
    (there < group.min_count).then(|| Missing {
        text: "waiting for minCount pods from a gang to appear in scheduling queue".to_owned(),
        causes: Causes::GROUPS,
    })
}
