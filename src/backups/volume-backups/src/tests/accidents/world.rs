//! Three machines, their buckets and a StatefulSet with the claim `ns/data`, and what each accident does to them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::volume_copies::{Current, Identity};
use barque_backup::History;
use barque_chaos::history::Violation;
use barque_chaos::history::accidents::{Accident, Ledger, Step, Writes};
use barque_proto::v1::BackupJobState;
use barque_store::{Limits, Record, Replica, RequestId, Term, Txn};

use super::super::*;
use super::machine::{Directory, Machine};
use crate::inventory::INVENTORIES;

/// Long enough for a new claim's first backup, and for all attempts to load a dump.
const STEP_SECONDS: i64 = 120;

/// A behaviour of 0.5.0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// Any directory with the volume's name passes for its data.
    TrustsNames,
    DeletesReplaced,
    ForgetsDeletedClaims,
    IgnoresBucket,
}

#[derive(Debug, Clone)]
pub struct Stored {
    pub backup: VolumeBackup,
    pub task: String,
    pub writes: Writes,
}

#[derive(Default)]
pub struct Bucket {
    /// The newest backup first.
    pub folders: BTreeMap<String, Vec<Stored>>,
    /// By repository and epoch.
    pub catalogs: BTreeMap<(String, u32), Lineage>,
}

pub struct World {
    pub(in super::super) cluster: Cluster,
    pub machines: BTreeMap<String, Machine>,
    pub buckets: Vec<Bucket>,
    /// Today's.
    pub bucket: usize,
    pub finished_jobs: BTreeMap<String, BackupJobState>,
    pub now: i64,
    pub uses_dumps: bool,
    pub fails_loads: bool,
    pub defect: Option<Defect>,
    pub ledger: Ledger,
    pub violations: Vec<Violation>,
    pub log: Vec<String>,
    cluster_backup: (Snapshot, usize),
    store: Replica,
    epoch: u32,
    ids: Cell<u32>,
}

fn pick<T: Clone>(candidates: &[T], choice: usize) -> Option<T> {
    candidates.get(choice.checked_rem(candidates.len())?).cloned()
}

impl World {
    /// With two writes, and backups of the claim and the cluster.
    pub fn new(uses_dumps: bool, defect: Option<Defect>) -> Self {
        let machines = ["a", "b", "c"].map(|name| (name.to_owned(), Machine::default())).into();
        let mut world = Self {
            cluster: Cluster::new(),
            machines,
            buckets: vec![Bucket::default()],
            bucket: 0,
            finished_jobs: BTreeMap::new(),
            now: NOW,
            uses_dumps,
            fails_loads: false,
            defect,
            ledger: Ledger::default(),
            violations: Vec::new(),
            log: Vec::new(),
            cluster_backup: (Snapshot::default(), 0),
            store: Replica::new(Limits::default()),
            epoch: 0,
            ids: Cell::new(0),
        };
        world.register_nodes();
        world.rest();
        for accident in [Accident::Write, Accident::Write, Accident::BackUp, Accident::BackUpCluster] {
            world.strike(Step::new(accident, 1));
            world.rest();
        }
        world
    }

    pub fn new_id(&self) -> String {
        format!("{:08x}", self.ids.replace(self.ids.get() + 1))
    }

    pub fn has_identities(&self) -> bool {
        self.defect != Some(Defect::TrustsNames)
    }

    pub fn stage(&mut self, op: &Op) -> bool {
        self.cluster.snapshot.stage(op);
        true
    }

    /// Gives what is staged its revisions, by which the leader tells whether a node's report is fresh.
    pub fn commit(&mut self) {
        let (staged, stored) = (&self.cluster.snapshot, self.store.state());
        let records = |snapshot: &Snapshot| -> Vec<Arc<Record>> {
            snapshot.resources().iter().flat_map(|resource| snapshot.list(resource, None)).cloned().collect()
        };
        let changed =
            records(staged).into_iter().filter(|new| stored.get(new.key()).is_none_or(|old| !Arc::ptr_eq(old, new)));
        let deleted = records(stored).into_iter().filter(|old| staged.get(old.key()).is_none());
        let puts = changed.map(|record| Op::Put(record.key().clone(), Draft::encode(record.object())));
        let ops = puts.chain(deleted.map(|record| Op::Delete(record.key().clone()))).collect();
        let request_id = RequestId(self.ids.replace(self.ids.get() + 1).into());
        self.store.apply(Term(1), &[Txn { request_id, actor_term: None, preconditions: Vec::new(), ops }]);
        self.cluster.snapshot = self.store.state().clone();
    }

    /// Returns whether the volume has changed.
    pub fn update(&mut self, volume: &Object) -> bool {
        let is_new = self.cluster.snapshot.find(VOLUMES, "", volume.name()).is_none_or(|old| **old.object() != *volume);
        is_new && self.stage(&Op::Put(Key::new(VOLUMES, "", volume.name()), Draft::encode(volume)))
    }

    pub fn claim(&self) -> Claim {
        self.cluster.all().into_iter().find(|claim| claim.object.is_some()).unwrap()
    }

    pub fn volume(&self) -> Object {
        Object::clone(&self.claim().volume.unwrap())
    }

    pub fn home(&self) -> Option<String> {
        node_volumes::node(&self.volume()).map(str::to_owned)
    }

    pub fn has_node(&self, name: &str) -> bool {
        self.cluster.snapshot.find("nodes", "", name).is_some()
    }

    pub fn ready_nodes(&self) -> Vec<String> {
        self.machines.iter().filter(|(_, machine)| !machine.is_off).map(|(name, _)| name.clone()).collect()
    }

    fn register_nodes(&mut self) {
        for (name, machine) in self.machines.clone() {
            let metadata = json!({"labels": {NODE_LABEL: "true", volume_dumps::NODE_LABEL: "true"}, "annotations": {DIRECTORY: "/v"}});
            let ready = json!({"type": "Ready", "status": if machine.is_off { "Unknown" } else { "True" }});
            if !machine.is_off || self.has_node(&name) {
                self.cluster.put("nodes", "", &name, json!({"metadata": metadata, "status": {"conditions": [ready]}}));
            }
        }
    }

    fn pod(&self) -> Option<(String, bool, bool)> {
        let pod = self.cluster.snapshot.find("pods", "ns", "db")?.object();
        let is_running = pod.text(&["status", "phase"]) == "Running";
        Some((pod.text(&["spec", "nodeName"]).to_owned(), is_running, pod.has_condition("Ready", "True")))
    }

    /// Only its agent confirms a deletion.
    pub fn delete_pod(&mut self, is_forced: bool) -> bool {
        self.pod().is_some_and(|(node, ..)| is_forced || !self.machines[&node].is_off || !self.has_node(&node))
            && self.stage(&Op::Delete(Key::new("pods", "ns", "db")))
    }

    pub fn served(&self) -> Option<Writes> {
        let (node, ..) = self.pod().filter(|(node, _, is_ready)| *is_ready && !self.machines[node].is_off)?;
        Some(self.machines[&node].in_place(self.volume().name())?.writes.clone())
    }

    fn backups(&self) -> impl Iterator<Item = &Stored> {
        self.buckets.iter().flat_map(|bucket| bucket.folders.values().flatten())
    }

    pub fn content(&self, backup: &str) -> Writes {
        self.backups().find(|stored| stored.backup.id == backup).unwrap().writes.clone()
    }

    pub fn directories(&self) -> impl Iterator<Item = &Directory> {
        self.machines.values().flat_map(|machine| &machine.directories)
    }

    pub fn anywhere(&self) -> Writes {
        let on_disks = self.directories().flat_map(|directory| &directory.writes);
        on_disks.chain(self.backups().flat_map(|stored| &stored.writes)).copied().collect()
    }

    pub fn spare_copies(&self) -> usize {
        self.directories().count().saturating_sub(1)
    }

    fn create_claim(&mut self) {
        let (uid, created) = (self.new_id(), Timestamp::from_second(self.now).unwrap().to_string());
        let (name, node) = (format!("pvc-{uid}"), self.ready_nodes().remove(0));
        let mut metadata = json!({"uid": uid, "creationTimestamp": created});
        if self.defect == Some(Defect::ForgetsDeletedClaims) {
            metadata["annotations"] = json!({"barque.dev/backup-min-percent": "0"});
        }
        self.cluster.put(CLAIMS, "ns", "data", json!({"metadata": metadata, "spec": {"volumeName": name}}));
        let metadata = json!({"creationTimestamp": created, "annotations": {NODE: node, UNUSED: "true"}});
        let spec = json!({"claimRef": {"namespace": "ns", "name": "data", "uid": uid}, "local": {"path": format!("/v/{name}")}});
        self.cluster.put(VOLUMES, "", &name, json!({"metadata": metadata, "spec": spec, "status": {"phase": "Bound"}}));
    }

    /// The StatefulSet's controller, the scheduler and the Pod's agent. Returns whether anything has changed.
    fn run_workload(&mut self) -> bool {
        if self.cluster.snapshot.find(CLAIMS, "ns", "data").is_none() {
            self.create_claim();
        }
        let mut volume = self.volume();
        let (phase, current) = (Restore::of(&volume).map(|restore| restore.phase), Current::of(&volume));
        let Some((node, is_running, is_ready)) = self.pod() else {
            let is_held = phase == Some(Phase::Switching) || current.is_some_and(|current| current.from.is_some());
            let node = self.ready_nodes().into_iter().find(|node| self.home().is_none_or(|home| home == *node));
            let Some(node) = node.filter(|_| !is_held) else { return false };
            self.cluster.pod("db", "data", &node);
            let commands = json!({"barque.dev/backup-command": "dump", volume_dumps::RESTORE_COMMAND: "load"});
            let (uid, annotations) = (self.new_id(), if self.uses_dumps { commands } else { json!({}) });
            self.cluster.edit("pods", "ns", "db", |pod| {
                (pod["metadata"]["uid"], pod["metadata"]["annotations"], pod["status"]) =
                    (json!(uid), annotations, json!({}));
            });
            return true;
        };
        if self.machines[&node].is_off {
            return !self.has_node(&node) && self.delete_pod(true);
        }
        if volume.remove(&["metadata", "annotations", UNUSED]).is_some() {
            let identity = Identity::new(self.new_id(), None);
            let directory = Directory { volume: volume.name().to_owned(), identity, ..Directory::default() };
            self.machines.get_mut(&node).unwrap().directories.push(directory);
            return self.update(&volume);
        }
        let admits = |found: &Directory| {
            current.is_none_or(|it| it.admits(&node, found.is_identified.then_some(&found.identity)))
        };
        let may_start =
            self.machines[&node].in_place(volume.name()).is_some_and(admits) && !phase.is_some_and(Phase::holds_pods);
        let is_loading = volume.annotation(volume_dumps::LOADING).is_some();
        if (is_running && is_ready != is_loading) || (!is_running && !may_start) {
            return false;
        }
        let ready = json!({"type": "Ready", "status": if is_loading { "False" } else { "True" }});
        let status = json!({"phase": "Running", "conditions": [{"type": "ContainersReady", "status": "True"}, ready]});
        self.cluster.edit("pods", "ns", "db", |pod| pod["status"] = status);
        true
    }

    /// Until nothing is left to do at this time.
    pub fn rest(&mut self) {
        let is_at_rest = (0..200).any(|_| !(self.run_workload() | self.pass_of_backups() | self.pass_of_copies()));
        assert!(is_at_rest, "it does not come to rest:\n{}\n{:?}", self.log.join("\n"), self.volume());
    }

    pub fn wait(&mut self, seconds: i64) {
        self.rest();
        self.now += seconds;
        self.rest();
    }

    /// Also through the pauses between attempts to load a dump.
    pub fn settle(&mut self) {
        self.wait(STEP_SECONDS);
        for _ in 0..crate::loads::ATTEMPTS {
            if self.claim().loading().is_some() {
                self.wait(STEP_SECONDS);
            }
        }
    }

    /// With the policy `Delete`. A machine that is off keeps its directory.
    pub fn delete_claim(&mut self) {
        let volume = self.volume();
        if let Some(machine) = self.home().and_then(|home| self.machines.get_mut(&home)).filter(|it| !it.is_off) {
            machine.remove(volume.name());
        }
        self.delete_pod(true);
        self.stage(&Op::Delete(Key::new(CLAIMS, "ns", "data")));
        self.stage(&Op::Delete(Key::new(VOLUMES, "", volume.name())));
        // The operator wants back what the claim's last backup has, and knows that the rest is gone.
        let remaining = self.anywhere();
        self.ledger.destroy_all_but(&remaining);
    }

    /// The last machine stays on.
    fn lose_home(&mut self) -> Option<String> {
        let home = self.home().filter(|home| self.ready_nodes() != [home.clone()])?;
        self.machines.get_mut(&home).unwrap().is_off = true;
        self.register_nodes();
        Some(home)
    }

    fn restore_cluster(&mut self) {
        let (snapshot, bucket) = self.cluster_backup.clone();
        (self.cluster.snapshot, self.bucket, self.epoch) = (snapshot, bucket, self.epoch + 1);
        let mut history = History::of(&self.cluster.snapshot).unwrap();
        history.enter(self.epoch, self.now);
        self.stage(&history.put());
        for name in self.machines.clone().keys() {
            self.stage(&INVENTORIES.delete(name));
        }
        let mut volume = self.volume();
        volume.remove(&["metadata", "annotations", volume_dumps::LOADING]);
        let begun = Restore::of(&volume).filter(|restore| matches!(restore.phase, Phase::Unplaced | Phase::Filling));
        let begun = begun.map(|mut restore| {
            restore.of_claim = self.claim().uid().map(str::to_owned);
            restore
        });
        self.update(&restores::with(&volume, begun.as_ref()));
        self.register_nodes();
        self.delete_pod(false);
        self.rest();
        // As the manual says: the first backup would know nothing of this epoch.
        self.cluster_backup = (self.cluster.snapshot.clone(), self.bucket);
    }

    /// A command that is refused is a step that cannot happen.
    fn strike(&mut self, Step { accident, choice, .. }: Step) -> Option<()> {
        match accident {
            Accident::Write => {
                self.served()?;
                let (write, volume) = (self.ledger.next_write(), self.volume());
                self.machines.get_mut(&self.home()?)?.in_place_mut(volume.name())?.writes.insert(write);
                self.ledger.acknowledge(write);
            }
            Accident::BackUp => {
                self.command("barque volume backup data -n ns").ok()?;
                self.wait(if choice % 4 == 0 { crate::copies::expiry::KEEP_SECONDS } else { 0 });
            }
            Accident::LoseMachine => drop(self.lose_home()?),
            Accident::BringBack => {
                let off: Vec<String> =
                    self.machines.iter().filter(|(_, it)| it.is_off).map(|(name, _)| name.clone()).collect();
                self.machines.get_mut(&pick(&off, choice)?)?.is_off = false;
                self.register_nodes();
            }
            Accident::Abandon => {
                let home = self.lose_home()?;
                if choice % 2 == 1 && self.claim().restore().is_none() {
                    self.stage(&Op::Delete(Key::new("nodes", "", &*home)));
                } else {
                    self.command(&format!("barque volume abandon --node {home} --restore")).ok()?;
                }
            }
            Accident::Move => {
                let others: Vec<String> =
                    self.ready_nodes().into_iter().filter(|node| Some(node) != self.home().as_ref()).collect();
                self.command(&format!("barque volume move data -n ns --to {}", pick(&others, choice)?)).ok()?;
            }
            Accident::Restore => self.command("barque volume restore data -n ns --yes").ok()?,
            Accident::FailLoad => {
                self.served().filter(|_| self.uses_dumps)?;
                let before = self.ledger.clone();
                self.fails_loads = true;
                self.command("barque volume restore data -n ns --yes").ok()?;
                self.ledger = before;
            }
            Accident::DeleteClaim | Accident::DeleteNamespace => {
                self.home().filter(|home| !self.machines[home].is_off)?;
                let saved = self.claim().current().map(|entry| self.content(entry.id())).unwrap_or_default();
                self.ledger.go_back_to(&saved);
                self.delete_claim();
                if accident == Accident::DeleteNamespace {
                    let uid = self.new_id();
                    self.cluster.put("namespaces", "", "ns", json!({"metadata": {"uid": uid}}));
                }
            }
            Accident::ChangeBucket => {
                self.buckets.push(Bucket::default());
                self.bucket = self.buckets.len() - 1;
                self.rest();
                // The leader uploads one at once.
                self.cluster_backup = (self.cluster.snapshot.clone(), self.bucket);
            }
            Accident::BackUpCluster => self.cluster_backup = (self.cluster.snapshot.clone(), self.bucket),
            Accident::RestoreCluster => self.restore_cluster(),
        }
        Some(())
    }

    pub fn take(&mut self, step: Step) {
        self.log.push(format!("== {step}"));
        self.strike(step);
        self.follow_advice();
        self.fails_loads = false;
    }

    /// With all machines back, the advice must end at a running application.
    pub fn finish(&mut self) {
        while self.ready_nodes().len() < self.machines.len() && self.violations.is_empty() {
            self.take(Step::new(Accident::BringBack, 0));
        }
        if self.violations.is_empty() && self.served().is_none() {
            self.violations
                .push(Violation { kind: "no-recovery", detail: "no advice is left, and nothing is served".to_owned() });
        }
    }
}
