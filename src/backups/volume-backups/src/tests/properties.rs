//! Backups, failures, restores, copies of the cluster and retention in any order: the last good data can always be
//! restored. It is what gets chosen, unless it may have shrunk for a good reason: then the restore asks.
//! `PROPTEST_CASES` runs more histories.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::site::{Bucket, EMPTY, FULL, Fault, Site};
use super::*;

/// What is left when a large temporary file is deleted.
const CLEANED_UP: u64 = FULL / 10;

#[derive(Debug, Clone)]
enum Step {
    BackUp(Fault),
    /// The application has so much data from now on. No size tells a loss from an honest clean-up.
    Write(u64),
    /// The clock jumps by so many hours.
    Clock(i64),
    Accept,
    /// Any listed backup, or the one that is chosen. Where there is a choice, the user takes the newest.
    Restore(Option<Index>, Fault),
    LoadByHand,
    Corruption,
    BackUpCluster,
    /// From its last backup. The original goes on beside a copy.
    RestoreCluster {
        is_copy: bool,
        loses_nodes: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let faults = select(vec![Fault::Upload, Fault::AfterSnapshot, Fault::Prune, Fault::Catalog, Fault::Load]);
    prop_oneof![
        6 => Just(Step::BackUp(Fault::None)),
        3 => faults.prop_map(Step::BackUp),
        3 => select(vec![EMPTY, CLEANED_UP, FULL]).prop_map(Step::Write),
        1 => select(vec![-9_000, -5, 24, 9_000]).prop_map(Step::Clock),
        1 => Just(Step::Accept),
        2 => (any::<Option<Index>>(), select(vec![Fault::None, Fault::Load])).prop_map(|(a, b)| Step::Restore(a, b)),
        2 => Just(Step::LoadByHand),
        1 => Just(Step::Corruption),
        1 => Just(Step::BackUpCluster),
        2 => any::<[bool; 2]>().prop_map(|[is_copy, loses_nodes]| Step::RestoreCluster { is_copy, loses_nodes }),
    ]
}

/// A cluster, and what its user knows without asking it.
#[derive(Clone)]
struct Observed {
    site: Site,
    epoch: u32,
    saved: Snapshot,
    good: VolumeBackup,
    /// The last backup of collapsed data since then.
    shrunk: Option<VolumeBackup>,
    /// The newest backups before each restore, which nobody has given up.
    passed_over: Vec<String>,
    /// A restore has happened, and the application has not been given the data.
    is_unloaded: bool,
}

impl Observed {
    fn note_backups(&mut self, bucket: &Bucket) {
        if let Some(id) = self.site.restored.take() {
            assert_eq!(id, self.good.id, "another backup was restored than the one that was shown");
            self.is_unloaded = false;
        }
        for backup in std::mem::take(&mut self.site.taken) {
            if self.is_unloaded || self.site.file.is_some() {
                continue;
            }
            if backup.bytes < self.good.bytes {
                self.shrunk = Some(backup);
            } else {
                assert!(!bucket.find(&backup.id).unwrap().0.is_corrupt);
                (self.good, self.shrunk) = (backup, None);
            }
        }
    }

    /// It has the latest writes.
    fn newest(&self) -> &VolumeBackup {
        self.shrunk.as_ref().unwrap_or(&self.good)
    }

    /// The backup that the user names if asked. After a collapse they must be, and be shown both.
    fn answer(&self) -> Option<String> {
        let claim = self.site.claim();
        let choice = claim.choice().map(|it| [it.newest.id(), it.earlier.id()]);
        assert!(self.shrunk.as_ref().is_none_or(|shrunk| choice == Some([&shrunk.id, &self.good.id])), "{choice:?}");
        choice.map(|_| self.newest().id.clone())
    }

    fn expect_restore_of(&mut self, backup: VolumeBackup) {
        if self.newest().id != backup.id {
            self.passed_over.push(self.newest().id.clone());
        }
        // What is on the line again is subject to retention.
        let (mut lineage, uid) = (self.site.claim().state.lineage, &backup.claim_uid);
        if let Some(entry) = lineage.find(&backup.id).cloned() {
            lineage.restored(uid, entry, None);
        }
        self.passed_over.retain(|id| lineage.line().all(|entry| entry.id() != id));
        (self.good, self.shrunk, self.is_unloaded) = (backup, None, true);
    }

    /// Returns the original, if it goes on beside this one.
    fn take(&mut self, step: Step, bucket: &mut Bucket, new_epoch: u32) -> Option<Self> {
        let mut original = None;
        match step {
            Step::BackUp(fault) => drop(self.site.back_up(bucket, fault)),
            Step::Write(bytes) => self.site.bytes = bytes,
            Step::Clock(hours) => self.site.now += hours * HOUR,
            Step::Accept => {
                self.site.change(Claim::accept);
                self.good = self.shrunk.take().unwrap_or(self.good.clone());
                (self.is_unloaded, self.site.file, self.passed_over) = (false, None, Vec::new());
            }
            Step::Restore(index, fault) => {
                let id = index.map(|index| index.get(&self.site.claim().record.backups).id.clone());
                let id = id.or_else(|| self.answer());
                self.expect_restore_of(bucket.find(id.as_ref().unwrap_or(&self.good.id))?.1.clone());
                self.site.restore(bucket, id.as_deref(), fault);
            }
            Step::LoadByHand => self.site.load_by_hand(),
            Step::Corruption => {
                let own = bucket.repositories.range_mut((self.epoch, 0)..(self.epoch + 1, 0));
                own.last()?.1.is_corrupt = true;
            }
            Step::BackUpCluster => self.saved = self.site.cluster.snapshot.clone(),
            Step::RestoreCluster { is_copy, loses_nodes } => {
                // A catalog that is out of date is a finding, and names an earlier backup.
                self.site.run(bucket, Fault::None);
                self.note_backups(bucket);
                original = is_copy.then(|| self.clone());
                self.epoch = new_epoch;
                let shown = self.site.recover(bucket, &self.saved, new_epoch, loses_nodes);
                if loses_nodes {
                    let answer = self.answer();
                    assert_eq!(shown.as_ref(), answer.is_none().then_some(&self.good.id));
                    if let Some(id) = &answer {
                        self.site.run(bucket, Fault::None);
                        assert!(self.site.restored.is_none() && self.site.problems().contains("your choice"));
                        self.expect_restore_of(self.newest().clone());
                        self.site.restore(bucket, Some(id), Fault::None);
                    } else {
                        self.expect_restore_of(self.good.clone());
                    }
                }
                let before = (bucket.repositories.clone(), bucket.catalogs.clone());
                self.site.run(bucket, Fault::None);
                assert!(before.0.iter().all(|(key, it)| bucket.repositories[key] == *it));
                assert!(before.1.iter().all(|(key, it)| bucket.catalogs[key] == *it));
                self.saved = self.site.cluster.snapshot.clone();
            }
        }
        self.note_backups(bucket);
        original
    }

    fn check(&self, bucket: &Bucket) {
        assert_eq!(self.site.current().as_ref(), Some(&self.good.id));
        assert!(bucket.find(&self.good.id).is_some(), "the last good backup is gone");
        let is_own =
            |id: &&String| self.site.claim().state.lineage.find(id).is_none_or(|it| it.location.epoch == self.epoch);
        assert!(self.passed_over.iter().filter(is_own).all(|id| bucket.find(id).is_some()), "the newest is gone");
        assert!(bucket.repositories.values().all(|repository| repository.garbage <= 1));
        let problems = self.site.problems();
        assert!(!(self.is_unloaded || self.shrunk.is_some()) || !problems.is_empty());
        assert!(!problems.contains("another cluster") && !problems.contains("has lost"), "{problems}");
        let catalog = bucket.catalogs.get(&self.epoch).map(|json| serde_json::from_str::<Lineage>(json).unwrap());
        let named = catalog.as_ref().and_then(Lineage::current).filter(|entry| entry.location.epoch == self.epoch);
        assert!(named.is_none_or(|entry| bucket.find(entry.id()).is_some()), "the catalog names a backup that is gone");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: if std::env::var_os("PROPTEST_CASES").is_some() {
            ProptestConfig::default().cases
        } else {
            barque_prerequisites::cases(96)
        },
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_last_good_data_is_kept_and_chosen(
        (keep, keep_days, has_loader) in (1..4_u64, 0..3_u64, any::<bool>()),
        steps in prop::collection::vec((any::<Index>(), step()), 1..40),
    ) {
        let (mut bucket, mut site) = (Bucket::default(), Site::new(keep, has_loader));
        site.cluster.config.keep_days = keep_days;
        let saved = site.cluster.snapshot.clone();
        site.back_up(&mut bucket, Fault::None);
        let good = site.taken.pop().unwrap();
        let mut all = vec![Observed { site, epoch: 0, saved, good, shrunk: None, passed_over: Vec::new(), is_unloaded: false }];
        for ((index, step), new_epoch) in steps.into_iter().zip(1..) {
            let mut one = all.remove(index.index(all.len()));
            let (epoch, before) = (one.epoch, bucket.repositories.clone());
            all.extend(one.take(step, &mut bucket, new_epoch));
            prop_assert!(before.iter().all(|(key, it)| key.0 == epoch || bucket.repositories[key] == *it));
            one.check(&bucket);
            // An original knows nothing of its copies, and may remove what one has not backed up itself yet.
            all.retain(|other| other.epoch < epoch || bucket.find(&other.good.id).is_some());
            prop_assert!(all.iter().all(|other| bucket.find(&other.good.id).is_some()));
            all.push(one);
        }
    }
}
