//! All that a snapshot says about each claim's backups. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use barque_admin::volume_backups::VolumeBackup;
use barque_api::node_volumes::{self, UNUSED};
use barque_api::volume_copies::{Current, Identity, MAX_REPLACED, Relation};
use barque_api::volume_restore::{self, BACKUP, Phase, Restore};
use barque_api::{Object, volume_dumps, volume_move};
use barque_backup::History;
use barque_config::VolumeBackupsConfig;
use barque_operations::volume::api::mounts;
use barque_runtime::fencing::is_ready;
use barque_store::tables::DecodeError;
use barque_store::{Op, Precondition, Snapshot};

use crate::inventory::INVENTORIES;
use crate::lineage::{Choice, Corruption, Entry, Lineage, Location, Retention, Unloaded, Verdict};
use crate::migrate;
use crate::policy::Policy;
use crate::record::{MAX_BACKUPS, RECORDS, Record};
use crate::state::{Load, STATES, State};

pub const CLAIMS: &str = "persistentvolumeclaims";
pub const VOLUMES: &str = "persistentvolumes";

/// A claim, or the repository that a deleted one has left. A change is made to a clone; see [`Claim::writes`].
#[derive(Clone)]
pub struct Claim {
    /// `NAMESPACE/CLAIM/ID`
    pub repository: String,
    pub object: Option<Arc<Object>>,
    /// The volume that it is bound to.
    pub volume: Option<Arc<Object>>,
    pub policy: Policy,
    pub record: Record,
    pub state: State,
    pub history: Arc<History>,
    /// A restore or a load is reading its backups.
    pub is_read: bool,
    /// Its backups that other claims were restored from, and have not replaced yet, or that a copy relies on.
    needed: BTreeSet<String>,
    /// The predecessor's backup among those of earlier namespaces with its namespace's name.
    earlier: Option<Entry>,
    /// It is shown to a user who may not see that backup.
    pub is_restricted: bool,
    pub is_enabled: bool,
    /// It is being deleted, and no Pod keeps it.
    is_leaving: bool,
    /// The snapshot's.
    revision: u64,
}

/// Why no node can take a claim's backup now.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    #[error("no running Pod mounts it")]
    Unmounted,
    #[error("its node {0} is not ready")]
    NotReady(String),
    #[error("the agent of its node {0} is too old or simulated")]
    Unsupported(String),
}

/// Sorted by repository, and so by namespace and name.
pub fn all(snapshot: &Snapshot, config: &VolumeBackupsConfig) -> Result<Vec<Claim>, DecodeError> {
    let history = Arc::new(History::of(snapshot)?);
    let load = |repository: &str, objects: [Option<&Object>; 2]| -> Result<Claim, DecodeError> {
        let mut claim = Claim {
            repository: repository.to_owned(),
            object: None,
            volume: None,
            policy: Policy::of(config, objects),
            record: RECORDS.get(snapshot, repository)?.unwrap_or_default(),
            state: STATES.get(snapshot, repository)?.unwrap_or_default(),
            history: Arc::clone(&history),
            is_read: false,
            needed: BTreeSet::new(),
            earlier: None,
            is_restricted: false,
            is_enabled: config.enabled,
            is_leaving: false,
            revision: snapshot.revision().0,
        };
        migrate::record(&mut claim.state.lineage, &claim.record, claim.policy.min_percent);
        Ok(claim)
    };
    let mut found = BTreeMap::new();
    for object in snapshot.list(CLAIMS, None).map(|record| record.object()) {
        let Some(namespace) = snapshot.find("namespaces", "", object.namespace()).map(|it| it.object()) else {
            continue;
        };
        let mut claim = load(&volume_restore::repository(namespace, object.name()), [Some(namespace), Some(object)])?;
        let volume = snapshot.find(VOLUMES, "", object.text(&["spec", "volumeName"])).map(|it| it.object());
        claim.volume = volume.filter(|volume| volume.text(&["spec", "claimRef", "uid"]) == object.uid()).cloned();
        claim.object = Some(Arc::clone(object));
        claim.is_leaving = object.is_terminating() && claim.pods(snapshot).iter().all(|pod| pod.is_terminating());
        found.insert(claim.repository.clone(), claim);
    }
    let read: BTreeSet<String> = found.values().flat_map(Claim::repositories_in_use).collect();
    let stored = RECORDS.records(snapshot).chain(STATES.records(snapshot)).map(|it| it.key().object.name.to_string());
    for repository in stored.chain(read.iter().cloned()) {
        if !found.contains_key(&repository) {
            found.insert(repository.clone(), load(&repository, [None, None])?);
        }
    }
    keep_backups_of_copies(snapshot, &mut found)?;
    link(&mut found);
    link_namespaces(snapshot, &mut found);
    Ok(found.into_values().map(|claim| Claim { is_read: read.contains(&claim.repository), ..claim }).collect())
}

/// A copy that is about to expire relies on its backup until then.
fn keep_backups_of_copies(snapshot: &Snapshot, claims: &mut BTreeMap<String, Claim>) -> Result<(), DecodeError> {
    let copies = INVENTORIES.all(snapshot)?.into_iter().flat_map(|(_, inventory)| inventory.copies);
    for copy in copies.filter(|copy| copy.expires.is_some()) {
        let is_owner = |claim: &&mut Claim| claim.volume.as_ref().is_some_and(|volume| volume.name() == copy.volume);
        if let Some(owner) = claims.values_mut().find(is_owner) {
            owner.needed.extend(copy.backup);
        }
    }
    Ok(())
}

/// Has each claim keep what others were restored from, and those forget what is gone nonetheless.
fn link(claims: &mut BTreeMap<String, Claim>) {
    let borrowed = |claim: &Claim| {
        let entry = claim.state.lineage.entries.iter().find(|entry| entry.owner.is_some())?;
        Some((
            claim.repository.clone(),
            claim.has_line() && claim.object.is_some(),
            entry.owner.clone()?,
            entry.id().to_owned(),
        ))
    };
    for (borrower, is_live, owner, id) in claims.values().filter_map(borrowed).collect::<Vec<_>>() {
        let Some(owner) = claims.get_mut(&owner) else { continue };
        let is_gone = owner.has_inherited() && !owner.state.is_unlisted && owner.state.lineage.find(&id).is_none();
        owner.needed.extend(is_live.then_some(id));
        if let Some(claim) = claims.get_mut(&borrower).filter(|_| is_gone) {
            claim.state.lineage.remove(|entry| entry.owner.is_some());
        }
    }
}

/// Tells the last claim of each name what earlier namespaces have left under that name.
fn link_namespaces(snapshot: &Snapshot, claims: &mut BTreeMap<String, Claim>) {
    let mut all: Vec<&mut Claim> = claims.values_mut().collect();
    let namesakes = all.chunk_by_mut(|a, b| a.namespace() == b.namespace() && a.name() == b.name());
    for group in namesakes.filter(|group| group.len() > 1) {
        group.sort_by_cached_key(|claim| {
            (claim.is_of_present_namespace(snapshot), claim.state.lineage.own().next().map(|entry| entry.backup.time))
        });
        let Some((last, before)) = group.split_last_mut() else { continue };
        for claim in &*before {
            let found = claim.state.lineage.predecessor(None, last.earlier.as_ref(), claim.policy.min_percent).cloned();
            last.earlier =
                found.map(|entry| Entry { owner: entry.owner.or_else(|| Some(claim.repository.clone())), ..entry });
        }
    }
}

/// The Pods of a namespace that have not ended, and may have a claim.
pub fn pods_with_claims(snapshot: &Snapshot, namespace: &str) -> Vec<Arc<Object>> {
    // Most Pods have no claim, and need not be decoded.
    let may_mount = |pod: &&Arc<barque_store::Record>| {
        std::str::from_utf8(pod.bytes())
            .is_ok_and(|json| json.contains("\"claimName\"") || json.contains("\"ephemeral\""))
    };
    let pods = snapshot.list("pods", Some(namespace)).filter(may_mount).map(|pod| pod.object_once());
    pods.filter(|pod| !matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")).collect()
}

/// Its records, and the changes to them that several modules make.
impl Claim {
    pub fn differs_from(&self, before: &Self) -> bool {
        self.record != before.record || self.state != before.state
    }

    pub fn unchanged(&self, snapshot: &Snapshot) -> Vec<Precondition> {
        vec![RECORDS.unchanged(snapshot, &self.repository), STATES.unchanged(snapshot, &self.repository)]
    }

    /// What stores it in the place of `before`.
    pub fn writes(&self, before: &Self) -> Vec<Op> {
        let (mut record, mut state) = (self.record.clone(), self.state.clone());
        record.backups = state.lineage.own().take(MAX_BACKUPS).map(|entry| entry.backup.clone()).collect();
        if state.lineage != before.state.lineage {
            state.lineage.serial = state.lineage.serial.saturating_add(1).max(self.revision);
        }
        vec![RECORDS.put(&self.repository, &record), STATES.put(&self.repository, &state)]
    }

    pub fn deletion(&self) -> Vec<Op> {
        vec![RECORDS.delete(&self.repository), STATES.delete(&self.repository)]
    }

    /// See [`State::inherit`].
    pub fn inherit(&mut self, epoch: u32, catalog: Option<Lineage>) {
        self.state.inherit(epoch, catalog, self.object.as_ref().map(|object| object.uid()));
        if self.copy_in_catalog().is_some() {
            // The identity of its directory tells whether the volume is new.
            self.state.discovered = None;
        }
        // What was being deleted is not this epoch's.
        (self.record.is_deleting, self.state.deleting) = (false, None);
    }

    /// Ends a task that has given a backup.
    pub fn finish_backup(&mut self) {
        let record = &mut self.record;
        (record.last, record.failures, record.failure, self.state.pruning) = (record.task.take(), 0, None, None);
    }

    /// It has been given the data of a backup.
    pub fn go_back_to(&mut self, entry: Entry, unloaded: Option<Unloaded>) {
        let uid = self.uid().unwrap_or_default().to_owned();
        // A restored cluster follows no catalog into an earlier namespace, and has to ask again.
        let prefix = format!("{}/{}/", self.namespace(), self.name());
        self.state.lineage.settled_claim.take_if(|_| entry.owner.as_ref().is_some_and(|it| it.starts_with(&prefix)));
        self.state.lineage.restored(&uid, entry, unloaded);
        (self.state.discovered, self.state.is_unlisted, self.state.load) = (None, false, Load::default());
        (self.record.unrestored, self.record.warning) = (None, None);
    }

    /// Its copy is being replaced. If that still waits for its dump, no client has reached it.
    pub fn note_unserved(&mut self) {
        let copy = self
            .unloaded()
            .filter(|unloaded| self.loading().is_some() && !unloaded.is_shared)
            .and_then(|unloaded| unloaded.copy.clone());
        let unserved = &mut self.state.unserved;
        unserved.extend(copy);
        unserved.drain(..unserved.len().saturating_sub(MAX_REPLACED));
    }

    /// Somebody says that its present data is right, and needs none of the backups that a restore has passed over.
    pub fn accept(&mut self) {
        self.state.lineage.give_up_branches();
        self.keep_present_data();
    }

    /// See [`Lineage::settle_succession`].
    pub fn settle_succession(&mut self) {
        if let Some(object) = &self.object {
            self.state.lineage.settle_succession(object.uid(), self.earlier.as_ref(), self.policy.min_percent);
        }
    }

    pub fn keep_present_data(&mut self) {
        if self.succession().is_some() {
            self.state.lineage.settled_claim = self.uid().map(str::to_owned);
        }
        self.state.is_due |= self.unloaded().is_some();
        self.state.lineage.accept();
        if let Some(placement) = &mut self.state.placement {
            placement.needs_consent = false;
        }
        self.record.unrestored = None;
    }
}

impl Claim {
    fn part(&self, index: usize) -> &str {
        self.repository.split('/').nth(index).unwrap_or_default()
    }

    pub fn namespace(&self) -> &str {
        self.part(0)
    }

    pub fn name(&self) -> &str {
        self.part(1)
    }

    pub fn uid(&self) -> Option<&str> {
        self.object.as_ref().map(|object| object.uid())
    }

    /// Whether it is of today's namespace with its name, and not of an earlier one.
    pub fn is_of_present_namespace(&self, snapshot: &Snapshot) -> bool {
        let namespace = snapshot.find("namespaces", "", self.namespace());
        namespace.is_some_and(|it| volume_restore::repository(it.object(), self.name()) == self.repository)
    }

    pub fn restore(&self) -> Option<Restore> {
        Restore::of(self.volume.as_ref()?)
    }

    pub fn has_finished(&self, restore: &str) -> bool {
        self.record.restored.as_deref() == Some(restore)
    }

    fn repositories_in_use(&self) -> impl Iterator<Item = String> + use<> {
        let restore = self.restore().filter(|it| it.phase != Phase::Failed && !it.repository.is_empty());
        let loaded = self.state.load.task.as_ref().and(self.current());
        // The claim's current backup may be another's.
        let lender = restore.as_ref().and(self.state.prepared.as_ref()).and_then(|it| it.entry.as_ref()?.owner.clone());
        let named = restore.map(|it| it.repository);
        named.or_else(|| Some(loaded?.owner.as_ref().unwrap_or(&self.repository).clone())).into_iter().chain(lender)
    }

    /// The cluster's.
    pub fn epoch(&self) -> u32 {
        self.history.epoch()
    }

    /// Where its backups go.
    pub fn target(&self) -> Location {
        self.state.lineage.target(self.epoch())
    }

    /// The epochs whose catalogs it has not taken in, the cluster's own first.
    pub fn unread_epochs(&self) -> Vec<u32> {
        self.history.epochs().filter(|epoch| Some(*epoch) > self.state.follows).collect()
    }

    /// False after a restore of the cluster, until the bucket has said what happened after the cluster's backup.
    pub fn has_inherited(&self) -> bool {
        self.history.epochs().nth(1) <= self.state.follows
    }

    /// Whether that is worth asking.
    pub fn needs_lineage(&self) -> bool {
        // Every volume of an absent node awaits its backup at first, also where there are none.
        let is_restored =
            self.restore().map_or(self.is_read, |it| it.phase != Phase::Awaiting && !it.repository.is_empty());
        let has_records =
            !self.state.lineage.entries.is_empty() || self.record.task.is_some() || self.record.last.is_some();
        self.is_scheduled() || has_records || is_restored
    }

    pub fn is_published(&self) -> bool {
        self.state.published >= self.state.lineage.serial
    }

    /// Whether the lineage's head is its own, and not that of an earlier claim with its name.
    pub fn has_line(&self) -> bool {
        self.uid().is_none_or(|uid| uid == self.state.lineage.claim_uid)
    }

    /// The backup that is restored unless another is named, or there is a [`Claim::choice`].
    pub fn current(&self) -> Option<&Entry> {
        self.state.lineage.current().filter(|_| self.has_line())
    }

    /// Between which backups a restore that names none has to ask.
    pub fn choice(&self) -> Option<Choice<'_>> {
        self.state.lineage.choice().filter(|_| self.has_line() && !self.state.is_unlisted).or_else(|| self.succession())
    }

    /// The same for a claim that is filled from its backups, the last of which may be those of a deleted claim.
    pub fn choice_as_source(&self) -> Option<Choice<'_>> {
        let lineage = &self.state.lineage;
        let of_line = lineage.choice().filter(|_| !self.state.is_unlisted);
        of_line.or_else(|| lineage.succession(&lineage.claim_uid, self.earlier.as_ref(), self.policy.min_percent))
    }

    /// The choice between its own backup and a deleted claim's, if it has begun without that one's data.
    pub fn succession(&self) -> Option<Choice<'_>> {
        let has_source =
            |it: Restore| it.phase != Phase::Failed && (it.backup.is_some() || it.repository != self.repository);
        let is_unused = self.volume.is_some() && !self.holds_data();
        if self.current().is_none() && (!self.policy.is_wanted || is_unused || self.restore().is_some_and(has_source)) {
            return None;
        }
        let lineage = &self.state.lineage;
        lineage.succession(self.uid().unwrap_or(&lineage.claim_uid), self.earlier.as_ref(), self.policy.min_percent)
    }

    /// Whether it is bound to a node-local volume. Only the files of such a volume can be replaced in one step.
    pub fn is_local(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.annotation(node_volumes::NODE).is_some())
    }

    /// The last one that was taken of it, good or not.
    pub fn newest(&self) -> Option<&VolumeBackup> {
        let taken = self.state.lineage.own().filter(|entry| entry.verdict != Verdict::Foreign);
        taken.map(|entry| &entry.backup).find(|backup| Some(backup.claim_uid.as_str()) == self.uid())
    }

    /// Whether it has backups, and no record of taking any of them.
    pub fn has_only_foreign(&self) -> bool {
        let entries = &self.state.lineage.entries;
        !entries.is_empty() && entries.iter().all(|entry| entry.verdict == Verdict::Foreign)
    }

    pub fn unloaded(&self) -> Option<&Unloaded> {
        self.state.lineage.unloaded.as_ref().filter(|_| self.object.is_some() && self.has_line())
    }

    /// The dump that a restore command may load.
    pub fn loading(&self) -> Option<&str> {
        self.unloaded().filter(|it| it.is_automatic && self.has_inherited()).map(|it| it.backup.as_str())
    }

    /// That of this epoch's repositories, and of an inherited one that it depends on.
    pub fn corruption(&self) -> impl Iterator<Item = &Corruption> {
        let matters = |at: Location| at.epoch == self.epoch() || self.current().is_some_and(|entry| entry.is_at(at));
        self.state.lineage.corrupt.iter().filter(move |corruption| matters(corruption.location))
    }

    /// Nothing is removed by a rule that may be mistyped, under a restore, or while the data may be only in an
    /// earlier backup.
    pub fn retention(&self) -> Retention {
        let is_in_doubt = self.record.unrestored.as_ref().is_some_and(|it| Some(it.claim_uid.as_str()) == self.uid());
        let is_held = is_in_doubt || self.succession().is_some() || self.is_read || self.policy.problem.is_some();
        Retention { keep: self.policy.keep, keep_days: self.policy.keep_days, is_held, needed: self.needed.clone() }
    }

    /// Whether it is an empty claim that only keeps the services of a Compose project on one node.
    pub fn is_anchor(&self) -> bool {
        self.object.as_ref().is_some_and(|object| {
            object.name().starts_with("pin-")
                && object.annotation(BACKUP) == Some("false")
                && object.text(&["spec", "resources", "requests", "storage"]) == "1Mi"
        })
    }

    /// Those that deleted claims of its name have left. No retention removes them.
    pub fn old_backups(&self) -> usize {
        self.record.backups.iter().filter(|backup| Some(backup.claim_uid.as_str()) != self.uid()).count()
    }

    /// Whether it is deleted, and has left no backup.
    pub fn is_obsolete(&self) -> bool {
        let record = &self.record;
        self.object.is_none()
            && record.backups.is_empty()
            && record.task.is_none()
            && (record.failures > 0
                || record.restored.is_some()
                || *record == Record::default()
                || self.state.lineage.serial > 0)
            && self.state.lineage.corrupt.is_empty()
            && !self.is_read
            && !record.is_deleting
    }

    /// Whether a Pod may have written to it. A claim or volume that somebody has deleted lasts as long as its Pods.
    pub fn holds_data(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.annotation(UNUSED).is_none()) && !self.is_leaving
    }

    pub fn is_scheduled(&self) -> bool {
        self.is_enabled && self.policy.is_wanted && self.holds_data()
    }

    /// Whether its data is on the way somewhere. A backup waits for that.
    pub fn is_in_transit(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.annotation(volume_move::MOVE).is_some())
            || self.restore().is_some_and(|restore| restore.phase != Phase::Failed)
            || self.lacks_current_copy()
    }

    /// The record of its node-local volume.
    pub fn current_copy(&self) -> Option<Current> {
        Current::of(self.volume.as_ref()?)
    }

    /// The last copy of its volume that its lineage has noted.
    pub fn copy_in_catalog(&self) -> Option<&Identity> {
        let volume = self.volume_name()?;
        self.state.lineage.copies.iter().find(|(name, _)| *name == volume).map(|(_, identity)| identity)
    }

    /// Of its volume, or of the one that a pending claim would be provisioned.
    pub fn volume_name(&self) -> Option<String> {
        let bound = self.volume.as_ref().map(|volume| volume.name().to_owned());
        bound.or_else(|| self.uid().map(node_volumes::volume_name))
    }

    /// Whether the directory that its Pods would mount may be another copy than the current one.
    pub fn lacks_current_copy(&self) -> bool {
        match (self.current_copy(), self.copy_in_catalog().filter(|_| self.is_local())) {
            (Some(current), _) if current.is_elsewhere || current.from.is_some() => true,
            (Some(current), Some(known)) => known.relation_to(&current.identity) == Relation::Newer,
            (current, known) => current.is_none() && known.is_some(),
        }
    }

    pub fn is_used_by(&self, pod: &Object) -> bool {
        self.object.as_ref().is_some_and(|claim| mounts(pod, claim))
    }

    /// Its Pods that have not ended.
    pub fn users(&self, snapshot: &Snapshot) -> Vec<Arc<Object>> {
        pods_with_claims(snapshot, self.namespace()).into_iter().filter(|pod| self.is_used_by(pod)).collect()
    }

    /// Those of them that have a node.
    pub fn pods(&self, snapshot: &Snapshot) -> Vec<Arc<Object>> {
        self.users(snapshot).into_iter().filter(|pod| !pod.text(&["spec", "nodeName"]).is_empty()).collect()
    }

    /// The node that runs it. No other gets its repository's password.
    pub fn node(&self, snapshot: &Snapshot) -> Result<String, Unavailable> {
        if let Some(node) = self.volume.as_ref().and_then(|volume| node_volumes::node(volume)) {
            return check_node(snapshot, node).map(|()| node.to_owned());
        }
        let mut pods = self.pods(snapshot);
        pods.retain(|pod| pod.text(&["status", "phase"]) == "Running" && !pod.is_terminating());
        // One that names commands takes the more consistent backup.
        pods.sort_by_key(|pod| {
            (!has_backup_commands(pod), check_node(snapshot, pod.text(&["spec", "nodeName"])).is_err())
        });
        let node = pods.first().ok_or(Unavailable::Unmounted)?.text(&["spec", "nodeName"]);
        check_node(snapshot, node).map(|()| node.to_owned())
    }
}

pub fn has_backup_commands(pod: &Object) -> bool {
    ["command", "before", "after"].iter().any(|kind| pod.annotation(&format!("barque.dev/backup-{kind}")).is_some())
}

/// Whether a node can be given a task.
pub fn check_node(snapshot: &Snapshot, name: &str) -> Result<(), Unavailable> {
    match snapshot.find("nodes", "", name).filter(|node| is_ready(node)) {
        None => Err(Unavailable::NotReady(name.to_owned())),
        Some(node) if node.object_once().label(volume_dumps::NODE_LABEL).is_none() => {
            Err(Unavailable::Unsupported(name.to_owned()))
        }
        Some(_) => Ok(()),
    }
}

/// A subcommand of `barque volume` for the claim.
pub fn command(claim: &Claim, verb: &str, flags: &str) -> String {
    format!("`barque volume {verb} {} -n {}{flags}`", claim.name(), claim.namespace())
}
