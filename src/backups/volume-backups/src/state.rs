//! What the leader remembers of a claim beside its [record](crate::record).

use barque_api::k8s_openapi::api::core::v1::PodSpec;
use barque_store::tables::{Table, registry};
use serde::{Deserialize, Serialize};

use crate::lineage::{Entry, Lineage, Location};

/// By the repository's name.
pub const STATES: Table<State> = Table::new(registry::VOLUME_LINEAGES);
const MAX_ATTEMPTS: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    pub lineage: Lineage,
    /// The catalogs of the epochs up to this one were read, and are not read again: their cluster may have gone on.
    pub follows: Option<u32>,
    /// The lineage's serial that the bucket has.
    pub published: u64,
    pub catalog_failure: Option<String>,
    /// There was no catalog, so the first repository may have later backups; see [`crate::migrate`].
    pub is_unlisted: bool,
    /// A backup that the bucket had of a claim for which the restored cluster knew none.
    pub discovered: Option<String>,
    /// The id and time of each task since the last one that gave a backup.
    pub attempts: Vec<(String, i64)>,
    /// The task that has its backup, and now removes old ones.
    pub pruning: Option<String>,
    /// The next backup does not wait for its period.
    pub is_due: bool,
    pub verification: Verification,
    pub prepared: Option<Prepared>,
    pub load: Load,
    pub placement: Option<Placement>,
    /// Which repositories are being deleted, unless it is those of this epoch.
    pub deleting: Option<String>,
    /// The copies that were replaced before their dump was loaded, and so have no client's write.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unserved: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Verification {
    pub task: Option<VerifyTask>,
    pub is_requested: bool,
    /// Unix times of the last start or end, and of the last success. So a slow one leaves time for backups.
    pub attempted: Option<i64>,
    pub verified: Option<i64>,
    /// Counts the successes, and so says which part is next.
    pub round: u32,
    pub failure: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VerifyTask {
    pub id: String,
    pub node: String,
    /// Those that are left, the next last.
    pub locations: Vec<Location>,
    pub is_whole: bool,
}

/// What a restore takes. It is settled before a node hears of it, so that every attempt does the same.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Prepared {
    /// Which restore it is for.
    pub key: String,
    /// `None` if the cluster knows no such backup. The node then looks for it in the first repository.
    pub entry: Option<Entry>,
    pub leaves_empty: bool,
}

/// The attempts to load a dump.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Load {
    pub task: Option<LoadTask>,
    /// The UID of the Pod that the attempts were in.
    pub pod_uid: String,
    pub failures: u32,
    /// The last one's Unix time and reason.
    pub failure: Option<(i64, String)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LoadTask {
    pub id: String,
    pub node: String,
}

/// A volume's part in the plan of the cluster's restore.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Placement {
    /// The node that it was on, and that one's zone.
    pub from: String,
    pub zone: Option<String>,
    pub bytes: u64,
    /// What its Pods ask of a node. They may not exist when it is placed.
    pub pods: Vec<PodSpec>,
    /// How many nodes the cluster will have.
    pub nodes: usize,
    /// Its data is in no backup, and nobody has agreed yet to go on without it.
    pub needs_consent: bool,
}

impl State {
    pub fn note_attempt(&mut self, id: &str, time: i64) {
        self.attempts.push((id.to_owned(), time));
        self.attempts.drain(..self.attempts.len().saturating_sub(MAX_ATTEMPTS));
    }

    /// Takes in the newest catalog of the epochs up to `epoch`, for the claim with this UID.
    pub fn inherit(&mut self, epoch: u32, catalog: Option<Lineage>, claim_uid: Option<&str>) {
        self.is_unlisted = catalog.is_none() && (self.is_unlisted || (self.published == 0 && self.follows.is_none()));
        if let Some(catalog) = catalog.filter(|catalog| catalog.serial > self.lineage.serial) {
            self.published = catalog.serial;
            self.learn(claim_uid, |lineage| *lineage = catalog);
        }
        // It may have been loaded since, and written to.
        if let Some(unloaded) = &mut self.lineage.unloaded {
            unloaded.is_automatic = false;
        }
        (self.follows, self.catalog_failure, self.prepared, self.pruning) = (Some(epoch), None, None, None);
        (self.load, self.verification.task, self.verification.attempted) = (Load::default(), None, None);
    }

    /// Makes a change that adds backups from after the cluster's own.
    pub fn learn(&mut self, claim_uid: Option<&str>, change: impl FnOnce(&mut Lineage)) {
        let before = self.lineage.clone();
        change(&mut self.lineage);
        let (lineage, Some(uid)) = (&mut self.lineage, claim_uid) else { return };
        if before.claim_uid != uid || before.current().is_none() {
            let unknown = lineage.current().filter(|entry| before.find(entry.id()).is_none());
            self.discovered = unknown.map(|entry| entry.id().to_owned());
        }
        // The claim was replaced later on, and is back.
        let last = lineage.own().find(|it| it.backup.claim_uid == uid && it.is_good()).cloned();
        if let Some(last) = last.filter(|_| lineage.claim_uid != uid) {
            lineage.restored(uid, last, None);
        }
    }
}
