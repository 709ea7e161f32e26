//! Snapshots in; tasks, steps and findings out.

mod accidents;
mod buckets;
mod dead_nodes;
mod lines;
mod plans;
mod properties;
mod site;
mod successors;

use barque_api::node_volumes::{self, DIRECTORY, NODE, UNUSED};
use barque_api::volume_restore::{BACKUP, NODE_LABEL, Phase, RESTORE, Restore};
use barque_api::{Object, volume_dumps};
use barque_config::VolumeBackupsConfig;
use barque_proto::v1::backup_job_state::Failure;
use barque_proto::v1::backup_task_state::Phase as Reported;
use barque_proto::v1::{BackupTaskState, Presence, VolumeBackup};
use barque_store::{Draft, Key, Op, Snapshot};
use serde_json::{Value, json};

use crate::claims::{self, CLAIMS, Claim, VOLUMES};
use crate::lineage::{Entry, Lineage};
use crate::placement::Decision;
use crate::record::RECORDS;
use crate::{findings, restores, schedule};

const NOW: i64 = 1_800_000_000;
const HOUR: i64 = 3_600;

#[derive(Clone)]
struct Cluster {
    snapshot: Snapshot,
    config: VolumeBackupsConfig,
    /// What other nodes have of a volume.
    others: Vec<(String, Option<Presence>)>,
}

impl Cluster {
    /// With the ready nodes `a` and `b`, and the namespace `ns`.
    fn new() -> Self {
        let mut cluster =
            Self { snapshot: Snapshot::default(), config: VolumeBackupsConfig::default(), others: Vec::new() };
        (cluster.config.enabled, cluster.config.verify_every_minutes) = (true, Some(0));
        cluster.snapshot.stage(&barque_backup::History::default().put());
        cluster.put("namespaces", "", "ns", json!({}));
        for name in ["a", "b"] {
            let metadata = json!({"labels": {NODE_LABEL: "true", volume_dumps::NODE_LABEL: "true"}, "annotations": {DIRECTORY: "/v"}});
            cluster.put(
                "nodes",
                "",
                name,
                json!({"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
            );
        }
        cluster
    }

    fn put(&mut self, resource: &str, namespace: &str, name: &str, mut value: Value) {
        let metadata = &mut value["metadata"];
        (metadata["name"], metadata["namespace"]) = (json!(name), json!(namespace));
        metadata["uid"] = json!(metadata["uid"].as_str().unwrap_or(name));
        self.snapshot
            .stage(&Op::Put(Key::new(resource, namespace, name), Draft::encode(&Object::from_value(value).unwrap())));
    }

    fn edit(&mut self, resource: &str, namespace: &str, name: &str, edit: impl FnOnce(&mut Value)) {
        let mut value = json!(self.snapshot.find(resource, namespace, name).unwrap().object().0);
        edit(&mut value);
        self.put(resource, namespace, name, value);
    }

    fn set_volume(&mut self, volume: Object) {
        self.put(VOLUMES, "", volume.name(), json!(volume.0));
    }

    fn save(&mut self, before: &Claim, next: &Claim) {
        next.writes(before).iter().for_each(|op| self.snapshot.stage(op));
    }

    /// A bound claim, with its own annotations and those of its volume.
    fn claim(&mut self, name: &str, own: Value, of_volume: Value) {
        self.put(CLAIMS, "ns", name, json!({"metadata": {"annotations": own}, "spec": {"volumeName": name}}));
        let spec = json!({"claimRef": {"uid": name}, "local": {"path": format!("/v/{name}")}});
        self.put(VOLUMES, "", name, json!({"metadata": {"annotations": of_volume}, "spec": spec}));
    }

    fn pod(&mut self, name: &str, claim: &str, node: &str) {
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "db", "controller": true});
        let spec = json!({"nodeName": node, "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]});
        self.put(
            "pods",
            "ns",
            name,
            json!({"metadata": {"ownerReferences": [owner]}, "spec": spec, "status": {"phase": "Running"}}),
        );
    }

    fn all(&self) -> Vec<Claim> {
        claims::all(&self.snapshot, &self.config).unwrap()
    }

    /// Schedules, and returns the tasks that there are then.
    fn tasks(&mut self, now: i64) -> String {
        let all = self.all();
        for (index, next) in schedule::changes(&self.snapshot, &all, self.config.concurrency, now, String::new) {
            self.save(&all[index], &next);
        }
        let task = |claim: &Claim| Some(format!("{}@{}", claim.name(), claim.record.task.as_ref()?.node));
        self.all().iter().filter_map(task).collect::<Vec<_>>().join(" ")
    }

    fn end_tasks(&mut self, failure: Option<&str>) {
        for claim in self.all() {
            let Some(task) = &claim.record.task else { continue };
            let (mut next, mut entry) = (claim.clone(), Entry::default());
            (entry.backup.id, entry.backup.time) = (task.started.to_string(), task.started);
            entry.backup.claim_uid.clone_from(&task.claim_uid);
            if let Some(why) = failure {
                next.record = claim.record.failed(why);
            } else {
                next.state.lineage.append(entry, 0);
                next.finish_backup();
            }
            self.save(&claim, &next);
        }
    }

    fn problems(&self, now: i64) -> String {
        findings(&self.snapshot, &self.config, now).1.into_iter().map(|it| it.problem).collect::<Vec<_>>().join("; ")
    }

    fn advance(&mut self, presence: Option<Presence>) -> (Option<Phase>, Option<String>) {
        let (all, decision) = (self.all(), restores::against_refilling(&self.others).unwrap_or(Decision::Scheduler));
        if let Some(volume) = restores::advanced(&self.snapshot, &all, &all[0], presence, decision) {
            self.set_volume(volume);
        }
        let claim = self.all().remove(0);
        (claim.restore().map(|it| it.phase), node_volumes::node(&claim.volume.unwrap()).map(str::to_owned))
    }
}

fn restore(phase: Phase) -> Restore {
    Restore::new("1".to_owned(), phase, "ns/data/ns".to_owned())
}

#[test]
fn a_node_takes_one_backup_at_a_time_and_only_of_claims_with_data() {
    let mut cluster = Cluster::new();
    cluster.claim("first", json!({}), json!({NODE: "a"}));
    cluster.claim("second", json!({"barque.dev/backup-every": "15m"}), json!({NODE: "a"}));
    cluster.claim("out", json!({BACKUP: "false"}), json!({NODE: "b"}));
    cluster.claim("unused", json!({}), json!({NODE: "b", UNUSED: "true"}));
    cluster.claim("nfs", json!({}), json!({}));
    cluster.pod("db", "nfs", "b");
    for (now, expected) in [(0, "first@a nfs@b"), (1, "second@a"), (900, ""), (901, "second@a")] {
        assert_eq!(cluster.tasks(NOW + now), expected, "after {now} s");
        cluster.end_tasks(None);
    }
    cluster.config.concurrency = 1;
    assert_eq!(cluster.tasks(NOW + HOUR), "first@a");
    cluster.claim("first", json!({}), json!({NODE: "a", "barque.dev/move": "{}"}));
    assert_eq!(cluster.tasks(NOW + HOUR), "nfs@b", "a move ends the backup");
}

#[test]
fn a_claim_without_a_recent_backup_is_a_finding_whatever_the_clock_did() {
    let mut cluster = Cluster::new();
    cluster.claim("data", json!({}), json!({NODE: "a"}));
    assert_eq!(cluster.problems(NOW), "claim ns/data: it has no backup");
    cluster.tasks(NOW + 9_000 * HOUR);
    cluster.end_tasks(None);
    assert_eq!(cluster.problems(NOW), "claim ns/data: its last backup is from the future");
    assert_eq!(cluster.tasks(NOW), "data@a");
    cluster.end_tasks(None);
    assert_eq!(
        [2, 3].map(|hours| cluster.problems(NOW + hours * HOUR)),
        ["", "claim ns/data: its last backup is 3 h old"]
    );

    cluster.tasks(NOW + HOUR);
    cluster.end_tasks(Some("full"));
    assert!(cluster.problems(NOW + HOUR).ends_with("60 min old, and the last attempt failed: full"));
    assert_eq!([59, 60].map(|seconds| cluster.tasks(NOW + HOUR + seconds)), ["", "data@a"]);
    cluster.end_tasks(None);

    cluster.claim("data", json!({BACKUP: "no"}), json!({NODE: "a"}));
    assert_eq!(cluster.problems(NOW + HOUR), "claim ns/data: its annotation barque.dev/backup must be true or false");
    cluster.claim("data", json!({}), json!({NODE: "gone"}));
    assert_eq!(cluster.tasks(NOW + 3 * HOUR), "");
    assert!(cluster.problems(NOW + 3 * HOUR).ends_with("its node gone is not ready"));
}

#[test]
fn a_namespace_that_is_created_again_has_other_repositories() {
    let mut cluster = Cluster::new();
    cluster.claim("data", json!({}), json!({NODE: "a"}));
    cluster.tasks(NOW);
    cluster.end_tasks(None);
    cluster.put("namespaces", "", "ns", json!({"metadata": {"uid": "other"}}));
    let state = |claim: &Claim| (claim.record.backups.len(), claim.is_of_present_namespace(&cluster.snapshot));
    assert_eq!(cluster.all().iter().map(state).collect::<Vec<_>>(), [(1, false), (0, true)]);
}

#[test]
fn an_absent_nodes_volume_is_restored_only_once_the_machine_is_known_to_be_gone() {
    let awaiting = || {
        let mut cluster = Cluster::new();
        cluster.claim("data", json!({}), json!({NODE: "a", RESTORE: json!(restore(Phase::Awaiting)).to_string()}));
        cluster
    };
    let on_a = Some("a".to_owned());
    for (presence, expected) in [
        (None, (Some(Phase::Awaiting), on_a.clone())),
        (Some(Presence::Lost), (Some(Phase::Awaiting), on_a.clone())),
        (Some(Presence::Used), (None, on_a.clone())),
        (Some(Presence::Absent), (Some(Phase::Unplaced), None)),
    ] {
        assert_eq!(awaiting().advance(presence), expected, "{presence:?}");
    }
    let mut cluster = awaiting();
    cluster.pod("dead", "data", "a");
    cluster.snapshot.stage(&Op::Delete(Key::new("nodes", "", "a")));
    for (presence, why) in [(None, "node b has not said"), (Some(Presence::Used), "node b has a copy")] {
        cluster.others = vec![("b".to_owned(), presence), ("c".to_owned(), Some(Presence::Absent))];
        assert_eq!(cluster.advance(None), (Some(Phase::Awaiting), on_a.clone()));
        assert!(cluster.problems(NOW).contains(why), "{}", cluster.problems(NOW));
    }
    cluster.others = vec![("b".to_owned(), Some(Presence::Moved))];
    assert_eq!([(); 2].map(|()| cluster.advance(None).0), [Some(Phase::Unplaced); 2]);
    assert_eq!(cluster.tasks(NOW), "", "nothing is backed up meanwhile");
    cluster.pod("next", "data", "b");
    assert_eq!(cluster.advance(None), (Some(Phase::Filling), Some("b".to_owned())));
    let in_the_way = restores::pods_to_delete(&cluster.snapshot, &cluster.all()[0]);
    assert_eq!(in_the_way.iter().map(|pod| pod.name()).collect::<Vec<_>>(), ["dead"]);
}

#[test]
fn pods_start_again_only_when_the_node_has_said_which_data_it_has() {
    let state =
        |phase: Reported| BackupTaskState { phase: phase.into(), message: "why".to_owned(), backups: Vec::new() };
    for (phase, report, expected) in [
        (Phase::Copying, Some(Reported::Copied), Some(Phase::Switching)),
        (Phase::Copying, None, Some(Phase::Failed)),
        (Phase::Switching, None, Some(Phase::Switching)),
        (Phase::Switching, Some(Reported::Failed), Some(Phase::Failed)),
        (Phase::Switching, Some(Reported::Done), None),
        (Phase::Filling, Some(Reported::Failed), Some(Phase::Filling)),
    ] {
        let next = restores::after(&restore(phase), report.map(state).as_ref().ok_or("silent"), Failure::Other);
        assert_eq!(next.map(|it| it.phase), expected, "{phase:?} {report:?}");
    }
}

#[test]
fn the_backups_of_deleted_claims_are_charged_to_their_namespace() {
    let mut cluster = Cluster::new();
    cluster.put("namespaces", "", "ns", json!({"metadata": {"annotations": {"barque.dev/max-old-backups": "1"}}}));
    cluster.claim("gone", json!({}), json!({NODE: "a"}));
    cluster.claim("kept", json!({}), json!({NODE: "b"}));
    cluster.tasks(NOW);
    cluster.end_tasks(None);
    cluster.snapshot.stage(&Op::Delete(Key::new(CLAIMS, "ns", "gone")));
    cluster.claim("new", json!({}), json!({NODE: "a"}));
    assert_eq!(cluster.tasks(NOW + HOUR), "kept@b");
    assert!(cluster.problems(NOW + HOUR).contains("deleted claims have left 1 backups"));
    cluster.snapshot.stage(&Op::Delete(Key::new(CLAIMS, "ns", "new")));
    assert_eq!(cluster.all().iter().map(Claim::is_obsolete).collect::<Vec<_>>(), [false, false, true]);
}

#[test]
fn a_claims_own_backup_comes_before_the_source_that_it_was_being_filled_from() {
    let mut cluster = Cluster::new();
    cluster.claim("copy", json!({}), json!({NODE: "a"}));
    let (claim, mut filling) = (cluster.all().remove(0), restore(Phase::Filling));
    (filling.backup, filling.of_claim) = (Some("old".into()), Some("copy".into()));
    for (error, expected) in
        [("the bucket fails", ("ns/copy/ns", "")), ("the bucket has no backup of this claim", ("ns/data/ns", "old"))]
    {
        filling.error = Some(format!("on a: {error}"));
        filling = restores::checked(&cluster.snapshot, &claim, Phase::Filling, filling);
        assert_eq!(restores::source(&claim, &filling), expected);
    }

    let spec = json!({"nodeName": "a", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "copy"}}]});
    cluster.put("pods", "ns", "bare", json!({"spec": spec}));
    assert_eq!(
        restores::checked(&cluster.snapshot, &claim, Phase::Copying, restore(Phase::Switching)).phase,
        Phase::Failed
    );
}

#[test]
fn a_scheduled_backup_waits_for_a_starting_pod_with_backup_commands() {
    let mut cluster = Cluster::new();
    cluster.claim("data", json!({}), json!({NODE: "a"}));
    cluster.pod("db", "data", "a");
    cluster.edit("pods", "ns", "db", |pod| {
        pod["metadata"]["creationTimestamp"] = json!("2027-01-15T08:00:00Z");
        pod["metadata"]["annotations"] = json!({"barque.dev/backup-command": "dump"});
    });
    assert_eq!(cluster.tasks(NOW + 5), "");
    assert_eq!(cluster.clone().tasks(NOW + 60), "data@a");
    cluster.edit("pods", "ns", "db", |pod| pod["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]));
    assert_eq!(cluster.tasks(NOW + 5), "data@a");
}
