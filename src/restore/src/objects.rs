//! A backup's objects in memory, and their way into a cluster of one new member or onto the same masters.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_apiserver::pipeline::{IDENTITY_LABEL, IDENTITY_NAMESPACE};
use barque_raft::backup::{Header, Item, Reader, Writer};
use barque_raft::recovery::{self, Plan, RecoveryError, Restored};
use barque_raft::{Epoch, FEATURE_LEVEL, Member, Options, TooNew, Vault, feature_level};
use barque_store::tables::{self, COUNTERS, Counter, MEMBERS, NEXT_MEMBER, OnRestore, Stage, registry};
use barque_store::{Limits, MasterId, Op, Record, Remembered, Replica, Revision, Snapshot};

/// Member ids that are skipped: masters that joined after the backup have certificates for some.
const ID_GAP: u64 = 100;

/// Everything in a backup, verified.
pub struct Objects {
    header: Header,
    snapshot: Snapshot,
    remembered: Vec<Remembered>,
    /// Names by id of all that are or were members.
    old_members: BTreeMap<u64, String>,
}

impl Objects {
    /// Reads a stream of format 1 to its end.
    pub fn read(input: impl Read, vault: &Vault) -> Result<Self, RecoveryError> {
        let (header, contents) = Reader::open(input)?.contents(vault)?;
        let mut replica = Replica::new(Limits::default());
        replica.restore(barque_store::Restored {
            revision: header.revision(),
            objects: contents.objects,
            ..barque_store::Restored::default()
        });
        let snapshot = replica.state().clone();
        let level = feature_level(&snapshot);
        if level > FEATURE_LEVEL {
            return Err(RecoveryError::Refused(TooNew { level, reads: FEATURE_LEVEL }.to_string()));
        }
        // The register follows the membership with a delay.
        let registered = MEMBERS.all(&snapshot).map_err(|error| RecoveryError::Refused(error.to_string()))?;
        let registered = registered.into_iter().filter_map(|(id, member)| Some((id.parse().ok()?, member.name)));
        let old_members = registered.chain(header.members.iter().map(|it| (it.id.0, it.name.clone()))).collect();
        Ok(Self { header, snapshot, remembered: contents.remembered, old_members })
    }

    /// What it is a backup of.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The objects as they were.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// An id that no member of the old cluster had.
    pub fn new_member_id(&self) -> MasterId {
        MasterId(self.old_members.keys().max().unwrap_or(&0).saturating_add(ID_GAP))
    }

    fn changes(&self, survivors: &BTreeSet<String>, now: Timestamp) -> Vec<Op> {
        let snapshot = &self.snapshot;
        // A new master under an old name would get the old address as an endpoint too.
        let identities = snapshot
            .list("leases.coordination.k8s.io", Some(IDENTITY_NAMESPACE))
            .filter(|lease| lease.object().label(IDENTITY_LABEL) == Some("kube-apiserver"));
        let dropped = registry::ALL.iter().filter(|table| table.on_restore != OnRestore::Keep);
        let stale = dropped.flat_map(|table| snapshot.list(table.resource, None)).chain(identities);
        let mut ops: Vec<Op> = stale.map(|record| Op::Delete(record.key().clone())).collect();
        // The first leader would record this too, but only after its ports are open.
        for (id, name) in &self.old_members {
            ops.push(MEMBERS.put(&id.to_string(), &tables::Member::new(name.as_str(), Stage::Removed)));
        }
        ops.extend(barque_controllers::nodes_after_restore(snapshot, survivors, now));
        ops
    }

    /// Retires the ids that were given out after the backup. `lately` are the members as they were last seen.
    fn changes_in_place(&self, plan: &Plan, lately: &[Member]) -> Vec<Op> {
        let known = self.old_members.keys().copied().chain(plan.members.iter().chain(lately).map(|it| it.id.0));
        let mut ops = vec![COUNTERS.put(NEXT_MEMBER, &Counter::new(known.max().unwrap_or(0).saturating_add(ID_GAP)))];
        for member in self.left_out(plan, lately) {
            ops.push(MEMBERS.put(&member.id.to_string(), &tables::Member::new(member.name.as_str(), Stage::Removed)));
        }
        ops
    }

    /// Those of `lately` that are no members after a restore onto the same masters.
    pub fn left_out<'a>(&self, plan: &Plan, lately: &'a [Member]) -> Vec<&'a Member> {
        let members = if plan.members.is_empty() { &self.header.members } else { &plan.members };
        lately.iter().filter(|member| members.iter().all(|it| it.id != member.id)).collect()
    }

    /// Replaces a master's data, and gives none of its cluster's member ids out again. The result describes the backup itself.
    pub fn restore_in_place(
        self,
        options: &Options,
        plan: &Plan,
        lately: &[Member],
        set_aside: bool,
    ) -> Result<Restored, RecoveryError> {
        let (header, objects) = (self.header.clone(), self.snapshot.usage().objects as usize);
        let ops = self.changes_in_place(plan, lately);
        let backup = self.rewrite(ops, plan.now);
        Ok(Restored {
            header,
            objects,
            ..recovery::restore(backup.as_slice(), &Vault::default(), options, plan, set_aside)?
        })
    }

    /// A backup of the objects after these changes.
    fn rewrite(self, ops: Vec<Op>, now: Timestamp) -> Vec<u8> {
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
        let ops = self.changes(survivors, now);
        recovery::restore(self.rewrite(ops, now).as_slice(), &Vault::default(), options, &plan, true)
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_raft::is_removed;
    use barque_store::{Draft, Key};
    use serde_json::{Value, json};

    use super::*;

    fn backup(records: &[(&str, &str, Value)]) -> Objects {
        let header = Header {
            id: "00".to_owned(),
            cluster_id: "c".to_owned(),
            master: "m1".to_owned(),
            revision: 9,
            term: 1,
            taken_at: "2027-01-01T00:00:00Z".to_owned(),
            version: "0.2.0".to_owned(),
            encrypted: false,
            members: vec![Member { id: MasterId(1), name: "m1".to_owned(), ..Member::default() }],
        };
        let (mut writer, mut bytes) = Writer::begin(header, Vault::default());
        for (resource, name, value) in records {
            let mut object = Object::from_value(value.clone()).unwrap();
            object.set(&["metadata", "name"], json!(name));
            let record = Record::seal(Key::new(*resource, "", *name), &Draft::encode(&object), Revision(3));
            bytes.extend(writer.add(Item::Object(Arc::new(record))).unwrap_or_default());
        }
        bytes.extend(writer.finish());
        Objects::read(bytes.as_slice(), &Vault::default()).unwrap()
    }

    #[test]
    fn going_back_in_time_retires_the_ids_of_later_members() {
        let (old, now) = (backup(&[]), Timestamp::from_second(1_800_000_000).unwrap());
        let lately = [1, 2].map(|id| Member { id: MasterId(id), name: format!("m{id}"), ..Member::default() });
        let ops = old.changes_in_place(&Plan { members: Vec::new(), known: Epoch::default(), now }, &lately);
        let new = Objects::read(old.rewrite(ops, now).as_slice(), &Vault::default()).unwrap();
        assert_eq!([1, 2].map(|id| is_removed(new.snapshot(), MasterId(id))), [false, true]);
        assert_eq!(COUNTERS.get(new.snapshot(), NEXT_MEMBER).unwrap().unwrap().next, 102);
    }

    #[test]
    fn old_members_are_removed_stale_records_go_and_the_rest_is_untouched() {
        let old = backup(&[
            (MEMBERS.resource(), "7", json!({"member": "joining", "stage": "named"})),
            (registry::JOIN_TOKENS.resource, "abcdef", json!({})),
            (registry::BACKUP_FAILURES.resource, "1-upload", json!({"value": "no bucket"})),
            (registry::VIRTUAL_IPS.resource, "192.0.2.9", json!({"holder": 1})),
            ("namespaces", "shop", json!({})),
            ("nodes", "n1", json!({})),
        ]);
        assert_eq!(old.new_member_id(), MasterId(107));

        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let ops = old.changes(&BTreeSet::new(), now);
        let new = Objects::read(old.rewrite(ops, now).as_slice(), &Vault::default()).unwrap();

        let snapshot = new.snapshot();
        assert!(is_removed(snapshot, MasterId(1)) && is_removed(snapshot, MasterId(7)));
        let left: Vec<_> = snapshot.resources().iter().map(ToString::to_string).collect();
        assert_eq!(left, ["members.barque", "namespaces", "nodes"]);
        assert_eq!(snapshot.find("namespaces", "", "shop").unwrap().revision(), Revision(3));
        assert!(snapshot.find("nodes", "", "n1").unwrap().revision().0 > 1_799_999_999_000_000);
        assert!(new.header().revision < 1_800_000_000_000_000, "the new epoch begins at the clock");
    }
}
