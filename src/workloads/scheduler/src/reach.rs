//! Keeps a Pod off the nodes that are known to lack the client, the CSI driver or the host path of one of its volumes.
//! See [`barque_api::volume_properties`].

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::volume_properties::{
    AUTOMOUNT, Backing, Client, NodeStorage, Properties, Reach, fenced_data, fenced_volumes, shared_paths,
};

use crate::failure::Lack;
use crate::selector::Labels;

/// What a volume asks of a node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Demand {
    Client(Client),
    Driver(String),
    /// The data of a fenced Pod in this host path.
    Data(String),
    /// The same for the volume of a claim, unless it is in the Pod's `shared` paths.
    Claim {
        name: String,
        shared: String,
    },
}

impl Demand {
    /// Of a volume, whichever Pod uses it.
    pub fn of(volume: Properties<'_>) -> Option<Self> {
        match volume.reach {
            Reach::Client(client) => Some(Self::Client(client)),
            Reach::Driver(driver) => Some(Self::Driver(driver.to_owned())),
            _ => None,
        }
    }

    /// Those that a Pod's own spec shows.
    pub fn of_pod(pod: &Pod) -> Vec<Self> {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let mut all: Vec<Self> = volumes.filter_map(Properties::of_inline).filter_map(Self::of).collect();
        all.extend(fenced_data(pod, []).into_iter().map(|path| Self::Data(path.to_owned())));
        for claim in fenced_volumes(pod).into_iter().filter_map(|volume| volume.persistent_volume_claim.as_ref()) {
            all.push(Self::Claim { name: claim.claim_name.clone(), shared: shared_paths(&pod.metadata).to_owned() });
        }
        all.sort_by(|a, b| a.rank().cmp(&b.rank()));
        all
    }

    /// The first unmet demand is reported, whatever the order of the volumes.
    fn rank(&self) -> (u8, &str) {
        match self {
            Self::Claim { name, .. } => (0, name.as_str()),
            Self::Client(client) => (1, client.name()),
            Self::Data(path) => (2, path.as_str()),
            Self::Driver(driver) => (3, driver.as_str()),
        }
    }
}

/// What a node must have for one Pod, as the cluster is now.
#[derive(Debug, Default)]
pub(crate) struct Required {
    pub clients: Vec<Client>,
    pub drivers: Vec<String>,
    /// Host paths, each with its [`Reports::backings`].
    pub data: Vec<(String, Vec<Backing>)>,
}

/// What nodes say about themselves, by their names.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    pub storage: HashMap<Arc<str>, (NodeStorage, Labels)>,
    /// From the CSINodes.
    pub drivers: HashMap<Arc<str>, BTreeSet<String>>,
}

impl Reports {
    /// Whether any node has a CSI driver.
    pub fn has_driver(&self, driver: &str) -> bool {
        self.drivers.values().any(|drivers| drivers.contains(driver))
    }

    /// Where the data of a path is, by the nodes that its Pod may use, dead ones included: on the shares and own
    /// disks that fenced Pods have used, or else on the shares that are mounted there.
    pub fn backings(&self, path: &str, may_use: impl Fn(&str, &Labels) -> bool) -> Vec<Backing> {
        let (mut used, mut mounted, mut is_on_own_disk) = (BTreeSet::<&str>::new(), BTreeSet::<&str>::new(), false);
        for (node, (report, labels)) in &self.storage {
            if may_use(node, labels) {
                if let Some(Backing::Share(name)) = report.data.get(path) {
                    used.insert(name);
                }
                is_on_own_disk |= report.is_on_own_disk(path);
                mounted.extend(report.share_at(path).filter(|name| *name != AUTOMOUNT));
            }
        }
        let shares = if used.is_empty() && !is_on_own_disk { mounted } else { used };
        let shares = shares.into_iter().map(|name| Backing::Share(name.to_owned()));
        shares.chain(is_on_own_disk.then_some(Backing::OwnDisk)).collect()
    }

    /// Why a node is known not to have what is required.
    pub fn reject(&self, required: &Required, node: &str) -> Option<Lack> {
        let report = || self.storage.get(node).map(|(report, _)| report);
        if let Some(client) = required.clients.iter().find(|it| report().is_some_and(|report| !report.has(**it))) {
            return Some(Lack::Client(*client));
        }
        // An agent that reports its storage has a CSINode as soon as it has a driver.
        let lacks = |driver: &String| self.drivers.get(node).map_or(report().is_some(), |all| !all.contains(driver));
        if required.drivers.iter().any(lacks) {
            return Some(Lack::Driver);
        }
        required.data.iter().find_map(|(path, backings)| {
            // Records name no volume, so either could be another's data.
            if backings.len() > 1 && backings.contains(&Backing::OwnDisk) {
                return Some(Lack::Agreement);
            }
            let reaches = report().map(|report| backings.iter().any(|backing| report.reaches(path, backing)));
            match (backings.first()?, reaches) {
                (_, Some(true)) | (Backing::Share(_), None) => None,
                (Backing::Share(_), _) => Some(Lack::Share),
                _ => Some(Lack::OwnDisk),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_on_both_a_disk_and_a_share_needs_an_affinity() {
        let mut reports = Reports::default();
        for (node, backing) in [("disk", Backing::OwnDisk), ("share", Backing::Share("nfs:f:/a".to_owned()))] {
            let mut report = NodeStorage::default();
            if let Backing::Share(name) = &backing {
                report.shares.insert("/db".to_owned(), name.clone());
            }
            report.data.insert("/db".to_owned(), backing);
            reports.storage.insert(node.into(), (report, Labels::new()));
        }
        for (excluded, expected) in [("", [false, false]), ("share", [true, false]), ("disk", [false, true])] {
            let data = vec![("/db".to_owned(), reports.backings("/db", |node, _| node != excluded))];
            let required = Required { data, ..Required::default() };
            assert_eq!(["disk", "share"].map(|node| reports.reject(&required, node).is_none()), expected);
        }
    }
}
