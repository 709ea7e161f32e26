//! What the loss of machines would do to Ceph, and so to the Pods that use it, wherever they run.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::network::abridged;
use barque_admin::survival::{FailoverObstacle, Fate, ResourceReport, SurvivalReport, WorkloadReport, ZoneReport};
use barque_api::validation::Fields as _;
use barque_ceph_volumes::health::{Machines, Outlook, Verdict};
use barque_raft_model::options::Member;
use barque_scheduler::node::NodeInfo;
use barque_store::{Snapshot, Store};
use serde_json::Value;

use super::ClusterPaths;

/// The namespace, kind and name of a workload.
type Workload<'a> = (&'a str, &'a str, &'a str);

/// Where in Ceph a volume is.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Location {
    Pool(String),
    OtherCeph,
    FileSystem,
}

impl ClusterPaths {
    /// `None` without `volumes.ceph`.
    pub(super) fn ceph_outlook(&self, snapshot: &Snapshot) -> Option<Outlook> {
        let config = self.config.volumes.ceph.as_ref()?;
        let mut machines = Machines::default();
        for member in self.store.members() {
            machines.add(&member.name, [member.address.as_str()]);
        }
        for node in snapshot.list("nodes", None) {
            let addresses = node.field(&["status", "addresses"]).unwrap_or_default();
            let addresses = addresses.as_array().into_iter().flatten().map(|it| it.text("address"));
            machines.add(&node.key().object.name, addresses);
        }
        let is_off = barque_config::switched_off(&self.config.duties).is_ok_and(|off| off.contains("ceph-volumes"));
        let term = self.store.leadership().borrow().term;
        Some(Outlook::new(snapshot, (!is_off).then_some(term), &config.monitors, &config.pool, machines))
    }
}

/// Corrects a report that took Ceph for granted.
pub(super) struct CephCheck<'a> {
    pub snapshot: &'a Snapshot,
    pub outlook: Option<&'a Outlook>,
}

impl CephCheck<'_> {
    /// A Pod's inline volume, or the spec of the PersistentVolume that it claims.
    fn source(&self, namespace: &str, pod: &str, volume: &Value) -> Option<Value> {
        let claim = match volume.given("persistentVolumeClaim") {
            Some(claim) => claim.text("claimName").to_owned(),
            None if volume.given("ephemeral").is_some() => format!("{pod}-{}", volume.text("name")),
            None => return Some(volume.clone()),
        };
        let name = self.snapshot.find("persistentvolumeclaims", namespace, &claim)?.text(&["spec", "volumeName"]);
        self.snapshot.find("persistentvolumes", "", &name)?.field(&["spec"])
    }

    fn locations(&self, namespace: &str, pod: &str) -> BTreeSet<Location> {
        let Some(record) = self.snapshot.find("pods", namespace, pod) else { return BTreeSet::new() };
        let locate = |volume: &Value| {
            let source = self.source(namespace, pod, volume)?;
            let Some(rbd) = source.given("rbd") else { return source.given("cephfs").map(|_| Location::FileSystem) };
            let pool = self.outlook.and_then(|outlook| outlook.pool_of(rbd));
            Some(pool.map_or(Location::OtherCeph, |pool| Location::Pool(pool.to_owned())))
        };
        record.object().at("spec").list("volumes").iter().filter_map(locate).collect()
    }

    fn worst(&self, locations: &BTreeSet<Location>, lost: &BTreeSet<&str>) -> Option<Verdict> {
        let verdicts = locations.iter().map(|location| match (location, self.outlook) {
            (Location::Pool(pool), Some(outlook)) => outlook.judge(pool, lost),
            (Location::FileSystem, _) => Verdict::Unknown("it is unknown whether CephFS would survive".to_owned()),
            _ => Verdict::Unknown("it is unknown whether a Ceph that is not in volumes.ceph would survive".to_owned()),
        });
        verdicts.min()
    }

    /// A stateful Pod does not fail over if Ceph may stop with its machine.
    pub fn check_stateful_pods(&self, report: &mut SurvivalReport) {
        for pod in report.stateful_pods.iter_mut().filter(|pod| pod.fails_over) {
            let verdict = self.worst(&self.locations(&pod.namespace, &pod.name), &BTreeSet::from([pod.node.as_str()]));
            if let Some(Verdict::Stops(why) | Verdict::Unknown(why)) = verdict {
                (pod.fails_over, pod.obstacle, pod.why) = (false, Some(FailoverObstacle::Other), why);
            }
        }
        report.stateful_pods.sort_by_key(|pod| pod.fails_over);
    }

    /// `pods` has the workload and the name of each bound Pod.
    pub fn check_zones<'a>(
        &self,
        report: &mut SurvivalReport,
        members: &[Member],
        nodes: &[NodeInfo],
        pods: impl IntoIterator<Item = (Workload<'a>, &'a str)>,
    ) {
        let mut workloads: BTreeMap<Workload<'a>, (usize, BTreeSet<Location>)> = BTreeMap::new();
        for (workload, pod) in pods {
            let (count, locations) = workloads.entry(workload).or_default();
            *count += 1;
            locations.extend(self.locations(workload.0, pod));
        }
        let mut doubts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for zone in &mut report.zones {
            let masters = members.iter().filter(|it| it.zone == zone.zone).map(|it| it.name.as_str());
            let in_zone = nodes.iter().filter(|it| it.zone() == Some(zone.zone.as_str())).map(|it| &*it.name);
            let lost: BTreeSet<&str> = masters.chain(in_zone).collect();
            for pool in self.outlook.into_iter().flat_map(Outlook::pools) {
                match self.outlook.map(|outlook| outlook.judge(pool, &lost)) {
                    Some(Verdict::Stops(why)) => {
                        let (kind, namespace, name) = ("CephPool".to_owned(), String::new(), pool.clone());
                        zone.resources.push(ResourceReport { fate: Fate::Lost, kind, namespace, name, why });
                    }
                    Some(Verdict::Unknown(why)) => {
                        doubts.entry(why).or_default();
                    }
                    _ => continue,
                }
                report.survives = false;
            }
            for (&(namespace, kind, name), (count, locations)) in &workloads {
                match self.worst(locations, &lost) {
                    Some(Verdict::Stops(why)) => mark_lost(zone, (namespace, kind, name), *count, why),
                    Some(Verdict::Unknown(why)) => {
                        doubts.entry(why).or_default().insert(format!("{namespace} {kind}/{name}"));
                    }
                    _ => continue,
                }
                report.survives = false;
            }
            zone.resources.sort();
            zone.workloads.sort_by_key(|it| it.fate);
        }
        for (why, users) in doubts {
            report.warnings.push(if users.is_empty() { why } else { format!("{why} (used by {})", abridged(users)) });
        }
    }
}

/// The Pods outside the zone stop too.
fn mark_lost(zone: &mut ZoneReport, workload: Workload<'_>, pods: usize, why: String) {
    zone.workloads.retain(|it| (it.namespace.as_str(), it.kind.as_str(), it.name.as_str()) != workload);
    let (namespace, kind, name) = (workload.0.to_owned(), workload.1.to_owned(), workload.2.to_owned());
    let row = WorkloadReport { namespace, kind, name, fate: Fate::Lost, kept: 0, lost: pods, replaced: 0, why };
    zone.workloads.push(row);
}

#[cfg(test)]
mod tests {
    use barque_admin::survival::{Safeguards, Teams};
    use barque_api::Object;
    use barque_store::tables::{Table, registry};
    use barque_store::{Draft, Key, Op, Term};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_is_promised_nothing_if_ceph_would_stop_or_is_unknown() {
        let mut snapshot = Snapshot::default();
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "db"}}]);
        for (resource, namespace, spec) in [
            ("pods", "shop", json!({"volumes": volumes})),
            ("persistentvolumeclaims", "shop", json!({"volumeName": "db"})),
            ("persistentvolumes", "", json!({"rbd": {"monitors": ["h1"]}})),
        ] {
            let object = Object::from_value(json!({"metadata": {"name": "db"}, "spec": spec})).unwrap();
            snapshot.stage(&Op::Put(Key::new(resource, namespace, "db"), Draft::encode(&object)));
        }
        let state = json!({
            "checks": [], "placementGroups": "clean", "monitors": [{"host": "h1", "isUp": true}], "osds": [],
            "pools": {"rbd": {"size": 3, "minSize": 2, "space": "free"}},
        });
        let record = json!({"term": 1, "outcome": {"Ok": state}});
        snapshot.stage(&Table::<Value>::new(registry::CEPH_HEALTH).put("ceph", &record));
        let mut machines = Machines::default();
        machines.add("h1", ["192.0.2.1"]);
        let known = Outlook::new(&snapshot, Some(Term(1)), &["h1".to_owned()], "rbd", machines);
        for (outlook, machine, survives, lost, warnings) in
            [(Some(&known), "h2", true, 0, 0), (Some(&known), "h1", false, 1, 0), (None, "h2", false, 0, 1)]
        {
            let quorum = json!({"survives": true, "needed": 2, "left": 2, "leaderLost": false, "why": ""});
            let report = json!({
                "survives": true, "membersWithoutZone": [], "nodesWithoutZone": 0,
                "safeguards": Safeguards::default(), "teams": Teams::default(),
                "zones": [{"zone": "a", "quorum": quorum, "nodesLost": 1, "nodesLeft": 2, "workloads": []}],
                "statefulPods": [{"namespace": "shop", "name": "db", "node": machine, "failsOver": true, "why": ""}],
            });
            let mut report: SurvivalReport = serde_json::from_value(report).unwrap();
            let member = Member { name: machine.to_owned(), zone: "a".to_owned(), ..Member::default() };
            let ceph = CephCheck { snapshot: &snapshot, outlook };
            ceph.check_stateful_pods(&mut report);
            ceph.check_zones(&mut report, &[member], &[], [(("shop", "StatefulSet", "db"), "db")]);
            assert_eq!((report.survives, report.stateful_pods[0].fails_over), (survives, survives));
            let zone = &report.zones[0];
            assert_eq!((zone.workloads.len(), zone.resources.len(), report.warnings.len()), (lost, lost, warnings));
        }
    }
}
