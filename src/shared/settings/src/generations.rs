//! The table of defaults: what each generation turns on.
//!
//! A master's file records generations 1 to 4 as [`Defaults`]. Released versions refuse a higher number there,
//! so a later generation is recorded as its rows' settings in the cluster.

use serde::Serialize;

use crate::defaults::Defaults;

/// A behaviour that is off in clusters of earlier generations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[allow(missing_docs, reason = "the table describes each")]
pub enum Feature {
    ResetConnections,
    TerminationDelay,
    ReplacePods,
    LoadBalancers,
    Ingress,
    Backups,
    RecoveryKey,
    CleanupFinalizer,
    VolumeSizes,
    IngressTimeouts,
    Upgrades,
    ReadWriteOnce,
    NamespaceIsolation,
    StrictFencing,
    DrainUnfitMasters,
    ReplaceStuckPods,
    Rebalance,
    CopyImages,
    PinImages,
    MountNamespaces,
    StrictReleases,
    WildcardsOwnNames,
    StrictTraefik,
    BackUpImages,
    CollectGarbage,
    AllAddresses,
    KubernetesIdentities,
    InternalGuards,
}

/// One default.
#[derive(Debug)]
pub struct Row {
    /// What it turns on.
    pub feature: Feature,
    /// The cluster's option, and its value in JSON, that turn on only this. Otherwise `defaults` does.
    pub setting: Option<(&'static str, &'static str)>,
    /// What changes, for users.
    pub change: &'static str,
}

/// What a generation adds to the previous one.
#[derive(Debug)]
pub struct Generation {
    /// Counts from 1.
    pub number: u8,
    /// From 5 on, the options and sections that masters of earlier generations cannot read.
    pub options: &'static [&'static str],
    /// Its defaults.
    pub rows: &'static [Row],
    /// From 5 on, what else changes once every row's option is set, on or off.
    pub as_a_whole: &'static [&'static str],
}

/// All generations, oldest first.
pub const GENERATIONS: &[Generation] = &[
    Generation { number: 1, options: &[], rows: &[], as_a_whole: &[] },
    Generation {
        number: 2,
        options: &[],
        rows: &[
            Row {
                feature: Feature::ResetConnections,
                setting: Some(("failover.resetConnections", "true")),
                change: "Connections to the Pods of a dead node are reset.",
            },
            Row {
                feature: Feature::TerminationDelay,
                setting: Some(("failover.terminationDelayMs", "2000")),
                change: "A deleted Pod gets its stop signal 2 s later, so that traffic leaves it first.",
            },
            Row {
                feature: Feature::ReplacePods,
                setting: Some(("failover.replacePods", "true")),
                change: "The Pods of a dead machine are replaced after 15 s.",
            },
            Row {
                feature: Feature::LoadBalancers,
                setting: Some(("loadBalancers.enabled", "true")),
                change: "LoadBalancer Services get addresses from Barque.",
            },
            Row {
                feature: Feature::Ingress,
                setting: Some(("ingress.enabled", "true")),
                change: "Traefik serves Ingresses, and takes ports 80 and 443.",
            },
        ],
        as_a_whole: &[],
    },
    Generation {
        number: 3,
        options: &[],
        rows: &[
            Row {
                feature: Feature::Backups,
                setting: Some(("backup.enabled", "true")),
                change: "Masters take scheduled backups.",
            },
            Row {
                feature: Feature::RecoveryKey,
                setting: None,
                change: "A cluster that encrypts its data creates a recovery key, which seals its backups.",
            },
            Row {
                feature: Feature::CleanupFinalizer,
                setting: None,
                change: "LoadBalancer Services get a cleanup finalizer, which 0.1.0 never removes.",
            },
            Row {
                feature: Feature::VolumeSizes,
                setting: None,
                change: "The class node-local enforces the sizes of volumes.",
            },
            Row {
                feature: Feature::IngressTimeouts,
                setting: None,
                change: "Traefik avoids dead nodes, and allows long uploads.",
            },
            Row {
                feature: Feature::Upgrades,
                setting: None,
                change: "Machines that join allow `barque cluster upgrade`.",
            },
        ],
        as_a_whole: &[],
    },
    Generation {
        number: 4,
        options: &[],
        rows: &[
            Row {
                feature: Feature::ReadWriteOnce,
                setting: Some(("failover.enforceReadWriteOnce", "true")),
                change: "Pods that share a ReadWriteOnce claim run on one node, whatever the volume.",
            },
            Row {
                feature: Feature::NamespaceIsolation,
                setting: None,
                change: "Users who are not administrators need a team's rights for what affects other namespaces.",
            },
            Row {
                feature: Feature::StrictFencing,
                setting: None,
                change: "Nodes that join get a fencing lease of 10 s, and stricter rules for their watchdog.",
            },
        ],
        as_a_whole: &[],
    },
    Generation {
        number: 5,
        options: &[
            "failover.drainUnfitMasters",
            "failover.rebalance",
            "failover.replaceStuckPods",
            "images",
            "nodes",
            "notifications",
            "releases",
            "volumes.ceph",
        ],
        rows: &[
            Row {
                feature: Feature::DrainUnfitMasters,
                setting: Some(("failover.drainUnfitMasters", "true")),
                change: "An unfit master closes its clients' connections, so nginx must not use least_conn.",
            },
            Row {
                feature: Feature::ReplaceStuckPods,
                setting: Some(("failover.replaceStuckPods", "true")),
                change: "Pods that cannot run on their node are replaced on another.",
            },
            Row {
                feature: Feature::Rebalance,
                setting: Some(("failover.rebalance", "true")),
                change: "Replicas spread again over zones and nodes that have recovered.",
            },
            Row {
                feature: Feature::CopyImages,
                setting: Some(("images.copyBetweenNodes", "true")),
                change: "A node that fails to pull an image gets another node's copy.",
            },
            Row {
                feature: Feature::PinImages,
                setting: Some(("images.pinComposeProjects", "true")),
                change: "A Compose project's next apply pins its images, which restarts its services and Jobs.",
            },
            Row {
                feature: Feature::MountNamespaces,
                setting: Some(("nodes.mountNamespaces", "true")),
                change: "Nodes that join run Pods without sandbox containers, if masters have `defaults: 4`.",
            },
            Row {
                feature: Feature::StrictReleases,
                setting: Some(("releases.strict", "true")),
                change: "An apply restarts workloads whose configuration it changes, refuses taken ports, fails if its \
                         Services, Ingresses or claims do not work, and runs the hooks of 0.3.0 in Helm's phases.",
            },
        ],
        as_a_whole: &[
            "New teams get 5 load balancers and 30 node ports.",
            "Early warnings, such as a node's low disk space, fail `barque cluster status --check`.",
            "Other namespaces can take names below an unlisted wildcard, unless teams.wildcardsOwnNames is true.",
        ],
    },
    Generation {
        number: 6,
        options: &["images.backUp", "images.collectGarbage", "teams", "traefik"],
        rows: &[
            Row {
                feature: Feature::WildcardsOwnNames,
                setting: Some(("teams.wildcardsOwnNames", "true")),
                change: "A wildcard host that a namespace uses owns the free names below it, as before generation 5.",
            },
            Row {
                feature: Feature::StrictTraefik,
                setting: Some(("traefik.strict", "true")),
                change: "Traefik restarts, serves its CRDs, and refuses routes whose restrictions it cannot enforce.",
            },
            Row {
                feature: Feature::BackUpImages,
                setting: Some(("images.backUp", "true")),
                change: "Where volumes are backed up, shipped images and those pinned by id go to the bucket too.",
            },
            Row {
                feature: Feature::CollectGarbage,
                setting: Some(("images.collectGarbage", "true")),
                change: "Replaced Jobs are deleted, and old shipped images make room even if a rollback needs them.",
            },
        ],
        as_a_whole: &[
            "An Ingress whose restrictions nothing enforces fails `barque cluster status --check`.",
            "A CronJob that keeps failing fails `barque cluster status --check --applications`.",
        ],
    },
    Generation {
        number: 7,
        options: &["identities", "ports", "traefik.internalGuards"],
        rows: &[
            Row {
                feature: Feature::AllAddresses,
                setting: Some(("ports.allAddresses", "true")),
                change: "Ingresses and published ports answer at every address of their nodes, public ones included.",
            },
            Row {
                feature: Feature::KubernetesIdentities,
                setting: Some(("identities.kubernetes", "true")),
                change: "Admission and audit see controllers and nodes as in Kubernetes, not in system:masters.",
            },
            Row {
                feature: Feature::InternalGuards,
                setting: Some(("traefik.internalGuards", "true")),
                change: "With traefik.strict, Traefik restarts, and the Ingresses named traefik-guard-* become a file.",
            },
        ],
        as_a_whole: &[],
    },
];

/// The generation that new clusters get, and that a joining master says it knows.
pub const LATEST: u8 = GENERATIONS[GENERATIONS.len() - 1].number;

/// The rows of all generations after this one.
pub fn rows_after(generation: u8) -> impl Iterator<Item = &'static Row> {
    GENERATIONS.iter().filter(move |it| it.number > generation).flat_map(|it| it.rows)
}

/// The settings that record a generation from 5 on, as in [`Row::setting`].
pub fn settings_through(generation: u8) -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = rows_after(Defaults::LATEST.into()).filter(move |row| row.feature.generation() <= generation);
    rows.filter_map(|row| row.setting)
}

/// The options and sections that a master of this generation cannot read.
pub fn options_after(generation: u8) -> impl Iterator<Item = &'static str> {
    GENERATIONS.iter().filter(move |it| it.number > generation).flat_map(|it| it.options).copied()
}

impl Feature {
    /// The first generation that has it.
    pub fn generation(self) -> u8 {
        let first = GENERATIONS.iter().find(|it| it.rows.iter().any(|row| row.feature == self));
        first.expect("every feature has a row").number
    }

    /// Whether `defaults` turns it on where no option is set.
    pub fn is_default_in(self, defaults: Defaults) -> bool {
        self.generation() <= u8::from(defaults)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clusters would lose a generation that gained a row, and masters that know it would refuse a further option.
    #[test]
    fn released_generations_gain_nothing() {
        let released = [(0, 0), (5, 0), (6, 0), (3, 0), (7, 8), (4, 4)];
        for (generation, sizes) in GENERATIONS.iter().zip(released) {
            assert_eq!((generation.rows.len(), generation.options.len()), sizes, "generation {}", generation.number);
        }
    }

    #[test]
    fn a_default_that_no_file_records_is_a_setting_which_keeps_older_masters_out() {
        assert!(GENERATIONS.iter().map(|it| it.number).eq(1..=LATEST));
        for row in rows_after(Defaults::LATEST.into()) {
            let (option, _) = row.setting.unwrap();
            assert!(options_after(row.feature.generation() - 1).any(|name| option.starts_with(name)), "{option}");
        }
    }
}
