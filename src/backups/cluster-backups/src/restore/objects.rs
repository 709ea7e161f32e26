//! A backup's objects in memory, and their way into a cluster of one new member or onto the same masters.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

use barque_admin::operations::Kind;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_backup::{Bundle, History};
use barque_pipeline::pipeline::{IDENTITY_LABEL, IDENTITY_NAMESPACE};
use barque_raft::recovery::{self, Plan, RecoveryError, Restored};
use barque_raft::{Options, TooNew, feature_level};
use barque_raft_model::FEATURE_LEVEL;
use barque_raft_model::backup::{Header, Item, Reader, Writer};
use barque_raft_model::epoch::Epoch;
use barque_raft_model::options::Member;
use barque_raft_model::vault::Vault;
use barque_store::tables::{self, COUNTERS, Counter, DecodeError, MEMBERS, NEXT_MEMBER, OnRestore, Stage, registry};
use barque_store::{Limits, MasterId, Op, Record, Remembered, Replica, Revision, Snapshot};

use crate::migrate;
use crate::restore::last_seen::{LastSeen, put};
use crate::restore::preview::{Preview, Target};
use crate::restore::{former_masters, volumes};

/// Member ids that are skipped: masters that joined after the backup have certificates for some.
const ID_GAP: u64 = 100;
/// 2026-01-01T00:00:00Z. New ids are no lower than the seconds since, so they are also above those that an earlier
/// restore of the same backup has given out.
const FIRST_SECOND: i64 = 1_767_225_600;

fn refused(error: DecodeError) -> RecoveryError {
    RecoveryError::Refused(error.to_string())
}

/// The register follows the membership with a delay, so both count.
fn member_names(snapshot: &Snapshot, members: &[Member]) -> Result<BTreeMap<u64, String>, RecoveryError> {
    let registered = MEMBERS.all(snapshot).map_err(refused)?;
    let registered = registered.into_iter().filter_map(|(id, member)| Some((id.parse().ok()?, member.name)));
    Ok(registered.chain(members.iter().map(|it| (it.id.0, it.name.clone()))).collect())
}

/// Everything in a backup, verified.
pub struct Objects {
    header: Header,
    snapshot: Snapshot,
    remembered: Vec<Remembered>,
    /// Names by id of all that are or were members.
    old_members: BTreeMap<u64, String>,
    seen: Option<LastSeen>,
    read_at: Timestamp,
    /// See [`Objects::amend`].
    amendments: Vec<Op>,
}

impl Objects {
    /// Reads a stream of format 1 to its end. `bundle` is the backup's, after [`migrate::bundle`], if it was unsealed.
    pub fn read(input: impl Read, vault: &Vault, bundle: Option<&Bundle>) -> Result<Self, RecoveryError> {
        let (header, contents) = Reader::open(input)?.contents(vault)?;
        let mut replica = Replica::new(Limits::default());
        replica.restore(barque_store::Restored {
            revision: header.revision(),
            objects: contents.objects,
            ..barque_store::Restored::default()
        });
        let mut snapshot = replica.state().clone();
        let level = feature_level(&snapshot);
        if level > FEATURE_LEVEL {
            return Err(RecoveryError::Refused(TooNew { level, reads: FEATURE_LEVEL }.to_string()));
        }
        migrate::settings(&mut snapshot, bundle).map_err(refused)?;
        let old_members = member_names(&snapshot, &header.members)?;
        Ok(Self {
            header,
            snapshot,
            remembered: contents.remembered,
            old_members,
            seen: None,
            amendments: Vec::new(),
            read_at: World::system().now(),
        })
    }

    /// What it is a backup of.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The objects as they were.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// This backup as the newest state that is known, for the restore of an older one.
    pub fn into_last_seen(self, source: String) -> LastSeen {
        LastSeen::new(source, self.header.cluster_id, self.header.members, &self.snapshot)
    }

    /// Keeps the [protections](LastSeen) of a later state. One that is older than the backup is ignored.
    pub fn follow(&mut self, seen: LastSeen) -> Result<(), RecoveryError> {
        self.old_members.extend(member_names(&seen.records, &seen.members)?);
        if seen.cluster_id != self.header.cluster_id || seen.records.revision() >= self.header.revision() {
            self.seen = Some(seen);
        }
        Ok(())
    }

    /// The members as they were last seen.
    pub fn last_members(&self) -> &[Member] {
        self.seen.as_ref().map_or(&self.header.members, |seen| &seen.members)
    }

    /// The recovery keys that the restored cluster has.
    pub fn recovery_keys(&self) -> Result<Vec<barque_backup::RecoveryKey>, DecodeError> {
        barque_backup::stored_keys::all(self.seen.as_ref().map_or(&self.snapshot, |seen| &seen.records))
    }

    /// What a restore would change besides the objects.
    pub fn preview(&self, target: Target<'_>) -> Result<Preview, RecoveryError> {
        Preview::new(&self.header, &self.snapshot, self.seen.as_ref(), target).map_err(refused)
    }

    /// An id that no member of the old cluster had.
    pub fn new_member_id(&self) -> MasterId {
        let clock = u64::try_from(self.read_at.as_second() - FIRST_SECOND).unwrap_or(0);
        MasterId(self.old_members.keys().max().unwrap_or(&0).saturating_add(ID_GAP).max(clock))
    }

    /// The epochs that the restored cluster descends from. On the same machines, the volumes go on as they were last
    /// seen. A newer backup in the bucket says nothing about that: it may be a copy's.
    fn history(&self, target: Target<'_>) -> Result<Option<Op>, DecodeError> {
        let mut history = History::of(&self.snapshot)?;
        let before = history.clone();
        history.add(Epoch::of(self.header.term).0);
        if let Some(seen) = self.seen.as_ref().filter(|_| matches!(target, Target::SameMachines(_))) {
            let later = History::of(&seen.records)?;
            later.epochs().for_each(|epoch| history.add(epoch));
            history.copy_of = later.copy_of.or(history.copy_of);
        }
        Ok((history != before).then(|| history.put()))
    }

    /// The objects, with the volumes as [`Objects::restore`] leaves them.
    pub fn with_restored_volumes(
        &self,
        survivors: &BTreeSet<String>,
        now: Timestamp,
    ) -> Result<Snapshot, RecoveryError> {
        let (mut snapshot, history) = (self.snapshot.clone(), self.history(Target::NewMachines).map_err(refused)?);
        for op in volumes::changes(&self.snapshot, Some(survivors), now).into_iter().chain(history) {
            snapshot.stage(&op);
        }
        Ok(snapshot)
    }

    /// Has [`Objects::restore`] make these changes after its own.
    pub fn amend(&mut self, ops: Vec<Op>) {
        self.amendments.extend(ops);
    }

    /// What every restore changes. Of two changes to a record, the later one counts.
    pub(crate) fn changes(&self, target: Target<'_>) -> Result<Vec<Op>, DecodeError> {
        let dropped = registry::ALL.iter().filter(|table| table.on_restore != OnRestore::Keep);
        let stale = dropped.flat_map(|table| self.snapshot.list(table.resource, None));
        let mut ops: Vec<Op> = stale.map(|record| Op::Delete(record.key().clone())).collect();
        ops.extend(self.history(target)?);
        let mut staying: &[Member] = &[];
        if let Target::SameMachines(members) = target {
            staying = members;
            ops.extend(self.seen.iter().flat_map(LastSeen::machine_records));
        }
        // Surviving nodes may be in the middle of it, whatever became of the masters.
        let latest = self.seen.as_ref().map_or(&self.snapshot, |seen| &seen.records);
        let upgrade = latest.find(registry::OPERATIONS.resource, "", &Kind::Upgrade.to_string());
        ops.extend(upgrade.map(|record| put(record)));
        if let Some(seen) = &self.seen {
            ops.extend(seen.protections(&self.snapshot)?);
        }
        // The first leader would record this too, but only after its ports are open.
        for (id, name) in &self.old_members {
            let stage = if staying.iter().any(|it| it.id.0 == *id) { Stage::Member } else { Stage::Removed };
            ops.push(MEMBERS.put(&id.to_string(), &tables::Member::new(name.as_str(), stage)));
        }
        ops.push(COUNTERS.put(NEXT_MEMBER, &Counter::new(self.new_member_id().0.saturating_add(1))));
        // Last: a restart for settings waits if a member was removed after them.
        if let Some(seen) = &self.seen {
            ops.extend(seen.settings(&self.snapshot, &World::system())?);
        }
        Ok(ops)
    }

    /// Replaces a master's data. The plan names the members. The result describes the backup itself.
    pub fn restore_in_place(self, options: &Options, plan: &Plan, set_aside: bool) -> Result<Restored, RecoveryError> {
        let (header, objects) = (self.header.clone(), self.snapshot.usage().objects as usize);
        let mut ops = self.changes(Target::SameMachines(&plan.members)).map_err(refused)?;
        ops.extend(volumes::changes(&self.snapshot, None, plan.now));
        let backup = self.rewrite(ops, plan.now);
        let restored = recovery::restore(backup.as_slice(), &Vault::default(), options, plan, set_aside)?;
        Ok(Restored { header, objects, ..restored })
    }

    /// A backup of the objects after these changes.
    pub(crate) fn rewrite(self, ops: Vec<Op>, now: Timestamp) -> Vec<u8> {
        // Just below the new epoch's first revision, and so above those of the writes that are lost.
        let clock = u64::try_from(now.as_microsecond()).unwrap_or(0);
        let mut revision = self.header.revision.max(clock.saturating_sub(ops.len() as u64 + 1));
        let mut changed = BTreeMap::new();
        for op in ops {
            revision += 1;
            let record = match &op {
                Op::Put(key, draft) => Some(Arc::new(Record::seal(key.clone(), draft, Revision(revision)))),
                Op::Delete(_) => None,
            };
            changed.insert(op.key().clone(), record);
        }
        let mut items = Vec::new();
        for resource in self.snapshot.resources() {
            let unchanged = self.snapshot.list(&resource, None).filter(|record| !changed.contains_key(record.key()));
            items.extend(unchanged.cloned().map(Item::Object));
        }
        items.extend(changed.into_values().flatten().map(Item::Object));
        items.extend(self.remembered.into_iter().map(Item::Remembered));
        let (mut writer, mut bytes) = Writer::begin(Header { revision, ..self.header }, Vault::default());
        for item in items {
            bytes.extend(writer.add(item).unwrap_or_default());
        }
        bytes.extend(writer.finish());
        bytes
    }

    /// Writes the data of a new epoch whose only member is `own`. Nodes that are not `survivors`
    /// count as absent. Data of an interrupted attempt is set aside.
    pub fn restore(
        self,
        options: &Options,
        own: Member,
        survivors: &BTreeSet<String>,
        now: Timestamp,
    ) -> Result<Restored, RecoveryError> {
        let plan = Plan { members: vec![own], known: Epoch::default(), now };
        let snapshot = &self.snapshot;
        // A new master under an old name would get the old address as an endpoint too.
        let identities = snapshot
            .list("leases.coordination.k8s.io", Some(IDENTITY_NAMESPACE))
            .filter(|lease| lease.object().label(IDENTITY_LABEL) == Some("kube-apiserver"));
        let mut ops: Vec<Op> = identities.map(|record| Op::Delete(record.key().clone())).collect();
        ops.extend(barque_controllers::nodes_after_restore(snapshot, survivors, now));
        ops.extend(volumes::changes(snapshot, Some(survivors), now));
        ops.extend(former_masters::record(snapshot, self.last_members(), now));
        ops.extend(self.changes(Target::NewMachines).map_err(refused)?);
        ops.extend(self.amendments.iter().cloned());
        recovery::restore(self.rewrite(ops, now).as_slice(), &Vault::default(), options, &plan, true)
    }
}
