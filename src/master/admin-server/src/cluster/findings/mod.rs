//! Collects everything that is wrong with the cluster, each problem with its remedy. Nothing here needs a quorum,
//! and what cannot be checked is a finding too.

mod agent_paths;
mod api;
mod certificates;
mod clear_text;
mod conditions;
mod failover;
mod handshakes;
mod lines;
mod maintenance;
mod masters;
mod members;
mod metric;
mod mounts;
mod nodes;
mod placement;
mod recovery_key;
mod workloads;

use barque_admin::findings::Severity::{self, Critical, Info, Warning};
use barque_admin::findings::{Area, Finding, Health};
use barque_admin::operations::Kind;
use barque_admin::status::{BrokenLink, ClusterStatus};
use barque_cluster_backups::failures::{self, Step};
use barque_raft::Survey;
use barque_store::tables::DecodeError;
use barque_store::{Store, StoreError, Term};

pub(super) use self::maintenance::excuse_reboots;
pub(super) use self::masters::Reporting;
pub(super) use self::members::of_members;
pub use self::metric::FindingsMetric;
pub(super) use self::recovery_key::record_export;
use super::network::FaultKind;
use super::{ClusterPaths, duplicates, links};

/// How far a full status looks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Depth {
    /// A listing may cost money, so by default the bucket is as the masters saw it last.
    pub reads_bucket: bool,
}

pub(super) fn undecodable(area: Area, error: &DecodeError) -> Finding {
    let finding = Finding::new(area, error.to_string(), "upgrade this master to the version of the others");
    finding.coded(Finding::NOT_CHECKED, Warning).about(error.key.to_string())
}

/// Whether masters may differ for the moment.
fn is_rolling(health: &Health) -> bool {
    health.operations.iter().any(|it| matches!(it.kind, Kind::Settings | Kind::Upgrade | Kind::Join))
}

impl ClusterPaths {
    /// What this master knows without asking anybody.
    pub(super) fn quick_findings(
        &self,
        status: &ClusterStatus,
        survey: &Survey,
        broken_links: &[BrokenLink],
    ) -> Health {
        let (snapshot, mut all) = (self.store.view().snapshot(), Health::default());
        let health = &mut all;
        health.findings = of_members(status, survey);
        match self.operations.list() {
            Ok(operations) => health.operations = operations,
            Err(error) => health.findings.push(undecodable(Area::Operations, &error)),
        }
        let (term, unless_rolling) = (Term(status.term), if is_rolling(health) { Info } else { Warning });
        let mut add = |area: Area, code: &str, severity: Severity, remedy: &str, lines: Vec<String>| {
            health.findings.extend(lines.iter().map(|line| Finding::new(area, line, remedy).coded(code, severity)));
        };
        let failed = Vec::from_iter(self.store.diagnosis());
        add(Area::Masters, "ReplicaFailed", Critical, "see docs/operate/disaster-recovery.md", failed);
        let exceeded = self.store.storage_usage().filter(|usage| usage.used_bytes >= usage.quota_bytes);
        let exceeded = Vec::from_iter(exceeded.map(|it| StoreError::quota_message(it.used_bytes, it.quota_bytes)));
        add(Area::Storage, "DatastoreQuotaExceeded", Critical, "see docs/operate/datastore-quota.md", exceeded);
        let doctor = "run `barque doctor` on both machines";
        add(Area::Network, "MasterNodeLinkDown", Warning, doctor, links::problems(broken_links));
        let unique = "see docs/operate/unique-pods.md";
        add(Area::Nodes, "UniquePodsBlocked", Critical, unique, crate::unique_pods::problems(&snapshot, term));
        let settings = barque_settings_rollout::reports::problems(&self.store);
        let remedy = "see `barque cluster operations`, and docs/operate/cluster-settings.md";
        add(Area::Settings, "SettingsDiffer", unless_rolling, remedy, settings);
        add(Area::Masters, "DuplicateMaster", Critical, unique, duplicates::problems(&self.store));
        if let Some(finding) = health.findings.iter_mut().find(|it| it.code == "MasterNodeLinkDown") {
            finding.affected = broken_links.iter().map(|link| link.node.clone()).collect();
        }
        if let Some(finding) = health.findings.iter_mut().find(|it| it.code == "UniquePodsBlocked") {
            finding.affected = crate::unique_pods::blocking_nodes(&snapshot, term);
        }
        for (area, step) in [(Area::Backups, Step::Write), (Area::OffSite, Step::Upload)] {
            for member in self.store.members() {
                let failing = failures::problems(&snapshot, std::slice::from_ref(&member), step);
                health.findings.extend(failing.iter().map(|line| lines::of_backup(line, area, &member.name)));
            }
        }
        for (subject, line) in barque_runtime::loops::failures(&snapshot, term) {
            let affected = barque_runtime::loops::affected(&snapshot, term, &subject);
            health.findings.push(lines::of_controller(&subject, &line, "ControllerFailing").affecting(affected));
        }
        let unwatched = barque_releases::problem(&snapshot, status.term);
        health.findings.extend(unwatched.map(|line| lines::of_controller("releases", &line, "ReleasesUnwatched")));
        let (summary, finding) = nodes::of_nodes(&snapshot);
        health.summary.insert(Area::Nodes, summary);
        health.findings.extend(finding);
        health.findings.extend(nodes::findings(&snapshot, self.world.now()));
        placement::add(health, &snapshot, self.world.now());
        health.findings.extend(super::reissue::finding(&snapshot));
        match barque_ceph_volumes::adoption_finding(&snapshot, term.epoch()) {
            Ok(finding) => health.findings.extend(finding),
            Err(error) => health.findings.push(undecodable(Area::Storage, &error)),
        }
        // A rollout and a join have their lines above, by master.
        let others = health.operations.iter().filter(|it| !matches!(it.kind, Kind::Settings | Kind::Join));
        health.findings.extend(others.map(|it| {
            let finding = Finding::new(Area::Operations, it.to_string(), it.remedy());
            finding.coded("OperationUnfinished", Info).about(format!("{} {}", it.kind, it.subject).trim_end())
        }));
        let is_off = barque_config::switched_off(&self.config.duties).is_ok_and(|off| off.contains("monitor"));
        barque_monitor::add_notifications(health, &snapshot, self.watch.sender().receivers(), is_off, self.world.now());
        all
    }

    /// What takes a look at all Pods, or requests to other machines.
    pub(super) async fn add_slow_findings(&self, health: &mut Health, status: &ClusterStatus, depth: Depth) {
        let (snapshot, members, ca) = (self.store.view().snapshot(), self.store.members(), self.authority());
        let tls = self.certificates.peers();
        let (config, now) = (self.config.backups().volumes, self.world.now().as_second());
        let advice = barque_volume_backups::RecoveryAdvice::new(&snapshot, &config, now);
        if let Some(finding) = health.findings.iter_mut().find(|it| it.code == conditions::NOT_READY) {
            advice.add_to(finding);
        }
        let (refused, network, (absent, unchecked), former, ()) = tokio::join!(
            handshakes::refused(&tls, status, &snapshot),
            self.inspect_network(),
            crate::volumes::absent(&self.nodes, &snapshot),
            barque_cluster_backups::restore::former_masters::running(&snapshot, &members, &ca, self.world.now()),
            self.add_masters_findings(health, status, depth),
        );
        for (name, finding) in refused {
            health.findings.retain(|it| it.code != members::MASTER_DOWN || it.subject != name);
            health.findings.push(finding);
        }
        // Without a quorum, a dead node stays ready.
        if status.reachable < status.needed {
            health.findings.retain(|it| it.code != "AgentUnreachable");
            health.summary.entry(Area::Nodes).or_default().push_str("; this is from before the quorum was lost");
        }
        health.findings.extend(members::of_versions(status));
        health.findings.extend(nodes::of_old_agents(&snapshot));
        health.findings.extend(members::of_cpu(&self.store.recent_survey()));
        let faults = match network {
            Ok((network, faults)) => {
                health.network = network;
                faults
            }
            Err(error) => {
                let line = format!("the Pod network was not checked: {error}");
                health.network.problems.push(line.clone());
                vec![FaultKind::Other.shown_as(line)]
            }
        };
        let is_rolling = is_rolling(health);
        health.findings.extend(faults.iter().map(|fault| lines::of_network(fault, is_rolling)));
        health.findings.extend(unchecked);
        match barque_volume_backups::copy_findings(&snapshot, &config, &advice, &absent, now) {
            Ok(findings) => health.findings.extend(findings),
            Err(error) => health.findings.push(undecodable(Area::Storage, &error)),
        }
        let (summary, findings) = barque_volume_backups::findings(&snapshot, &config, now);
        health.summary.extend(summary.map(|line| (Area::VolumeBackups, line)));
        health.findings.extend(findings);
        match recovery_key::finding(&snapshot) {
            Ok(finding) => health.findings.extend(finding),
            Err(error) => health.findings.push(undecodable(Area::Backups, &error)),
        }
        match former {
            Ok(running) => health.findings.extend(running.into_iter().map(members::of_former)),
            Err(error) => health.findings.push(undecodable(Area::Masters, &error)),
        }
        // Last, because workloads join the findings of their causes.
        barque_process::blocking::in_place(|| {
            let ceph = self.ceph_outlook(&snapshot);
            if let Some(ceph) = &ceph {
                ceph.add_to(health);
                health.findings.extend(barque_ceph_volumes::health::node_key_findings(&snapshot));
            }
            health.findings.extend(barque_ceph_volumes::health::node_findings(&snapshot, ceph.is_some()));
            health.findings.extend(clear_text::finding(&snapshot, &self.config));
            health.findings.extend(mounts::findings(&snapshot));
            health.findings.extend(failover::blocked(&snapshot));
            health.findings.extend(placement::of_stranded_pods(&snapshot, self.world.now()));
            if let Err(error) = barque_shipping::add_findings(health, &snapshot, self.world.now()) {
                health.findings.push(undecodable(Area::Workloads, &error));
            }
            workloads::add(health, &snapshot, self.world.now(), workloads::Addons::of(&self.config), &self.profiles);
        });
    }
}
