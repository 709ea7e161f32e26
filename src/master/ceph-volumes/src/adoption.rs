//! Whether a restored or recovered cluster has taken over the images of its earlier epochs. Pure.

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::Object;
use barque_api::rbd::{Owner, Ownership};
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Snapshot};
use serde::{Deserialize, Serialize};

/// Annotation of an `rbd` PersistentVolume: the epoch in which the leader first saw it, or last wrote its image's owner.
pub const EPOCH: &str = "barque.dev/rbd-epoch";
const ADOPTIONS: Table<Adoption> = Table::new(registry::RBD_ADOPTIONS);
const NAME: &str = "cluster";
const REMEDY: &str = "make sure that the original cluster is off, and run `barque volume adopt --yes`";

#[derive(Serialize, Deserialize)]
struct Adoption {
    /// It counts in no other: a recovery keeps all records.
    epoch: u32,
}

pub fn adopt(epoch: u32) -> Op {
    ADOPTIONS.put(NAME, &Adoption { epoch })
}

fn has_adopted(snapshot: &Snapshot, epoch: u32) -> Result<bool, DecodeError> {
    Ok(ADOPTIONS.get(snapshot, NAME)?.is_some_and(|adoption| adoption.epoch == epoch))
}

/// `None` until the first leader has created `kube-system`.
pub fn ownership(snapshot: &Snapshot, epoch: u32) -> Result<Option<Ownership>, DecodeError> {
    let has_adopted = has_adopted(snapshot, epoch)?;
    let namespace = snapshot.find("namespaces", "", "kube-system");
    Ok(namespace.map(|it| Ownership::new(Owner::new(it.uid(), epoch), has_adopted)))
}

pub fn is_writable_rbd(volume: &Object) -> bool {
    volume.get(&["spec", "rbd"]).is_some_and(|source| source["readOnly"].as_bool() != Some(true))
}

pub fn is_inherited(volume: &Object, epoch: u32) -> bool {
    volume.annotation(EPOCH).is_some_and(|text| text.parse::<u32>() != Ok(epoch))
}

/// The PersistentVolumes from before this epoch that await `barque volume adopt`.
pub fn unadopted(snapshot: &Snapshot, epoch: u32) -> Result<Vec<&Object>, DecodeError> {
    if epoch == 0 || has_adopted(snapshot, epoch)? {
        return Ok(Vec::new());
    }
    let volumes = snapshot.list("persistentvolumes", None).map(|record| &**record.object());
    Ok(volumes.filter(|volume| is_writable_rbd(volume) && is_inherited(volume, epoch)).collect())
}

/// The finding about [`unadopted`] volumes.
pub fn adoption_finding(snapshot: &Snapshot, epoch: u32) -> Result<Option<Finding>, DecodeError> {
    let names = abridged(unadopted(snapshot, epoch)?.iter().map(|volume| volume.name().to_owned()));
    Ok((!names.is_empty()).then(|| {
        let problem = format!("no Pod can start on these Ceph volumes since the restore or recovery: {names}");
        Finding::new(Area::Storage, problem, REMEDY).coded("CephVolumesNotAdopted", Severity::Critical).about("ceph")
    }))
}

/// What a restore or recovery of these objects tells the administrator.
pub fn adoption_hint(snapshot: &Snapshot) -> Option<String> {
    let has_volumes = snapshot.list("persistentvolumes", None).any(|record| is_writable_rbd(record.object()));
    has_volumes.then(|| format!("no Pod can start on a Ceph volume yet: once this cluster runs, {REMEDY}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_adoption_and_the_unfinished_creation_of_a_release_are_read() {
        for (dir, snapshot) in crate::released::clusters() {
            let volume = Object::from_value(crate::released::read_json(&dir.join("rbd-volume.json"))).unwrap();
            let epoch = crate::released::values(&ADOPTIONS, &snapshot)[0].epoch;
            assert_eq!([epoch, epoch + 1].map(|it| has_adopted(&snapshot, it).unwrap()), [true, false]);
            assert_eq!([epoch, epoch + 1].map(|it| is_inherited(&volume, it)), [false, true]);
            assert!(volume.finalizers().contains(&crate::plan::FINALIZER));

            let creation = crate::released::values(&crate::plan::CREATIONS, &snapshot).remove(0);
            assert_eq!(creation.pool, "rbd");
            assert_eq!(volume.annotation(crate::plan::FSID), Some(creation.fsid.as_str()));
        }
    }
}
