//! A claim's lineage in the bucket, one object for each epoch. Volumes are backed up after the cluster's last backup
//! too, so a restored cluster learns from it where each line has ended.

use barque_backup::{Bucket, S3Error};

use crate::lineage::Lineage;

#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    #[error(transparent)]
    Bucket(#[from] S3Error),
    #[error("the catalog {0} in the bucket is corrupt; put an earlier version back, or delete it")]
    Corrupt(String, #[source] serde_json::Error),
}

fn name(repository: &str, epoch: u32) -> String {
    format!("{repository}-{epoch}.json")
}

/// Nodes can write to the bucket, and must not lead a restore to another namespace's backups.
fn parse(json: &[u8], repository: &str) -> serde_json::Result<Lineage> {
    let mut lineage: Lineage = serde_json::from_slice(json)?;
    let namespace = |name: &str| match name.split('/').collect::<Vec<_>>()[..] {
        [namespace, claim, id] if !claim.starts_with('.') => Some(format!("{namespace}/{id}")),
        _ => None,
    };
    lineage.remove(|entry| entry.owner.as_ref().is_some_and(|owner| namespace(owner) != namespace(repository)));
    Ok(lineage)
}

/// That of the first of these epochs which has one.
pub async fn read(
    bucket: &Bucket,
    cluster_id: &str,
    repository: &str,
    epochs: Vec<u32>,
) -> Result<Option<Lineage>, CatalogError> {
    for epoch in epochs {
        let name = name(repository, epoch);
        if let Some(json) = bucket.read_catalog(cluster_id, &name).await? {
            return parse(&json, repository).map(Some).map_err(|error| CatalogError::Corrupt(name, error));
        }
    }
    Ok(None)
}

/// Replaces an epoch's catalog, or deletes it.
pub async fn write(
    bucket: &Bucket,
    cluster_id: &str,
    repository: &str,
    epoch: u32,
    lineage: Option<&Lineage>,
) -> Result<(), S3Error> {
    let json = lineage.map(|lineage| {
        let mut json = serde_json::json!(lineage);
        // For whoever has only restic.
        json["current"] = serde_json::json!(lineage.current().map(|entry| {
            let folder = entry.location.folder(entry.owner.as_deref().unwrap_or(repository));
            serde_json::json!({"id": entry.id(), "folder": folder})
        }));
        json.to_string().into_bytes()
    });
    bucket.write_catalog(cluster_id, &name(repository, epoch), json).await
}

#[cfg(test)]
mod tests {
    use barque_backup::History;
    use barque_store::tables::{Table, registry};
    use serde_json::json;

    use super::*;
    use crate::released;
    use crate::state::STATES;

    /// A running cluster wrote it, after two shrunk backups and a restore.
    #[test]
    fn a_stored_catalog_is_read_whole() {
        let stored = include_bytes!("../../../../tests/data/volume-catalog.json");
        let lineage = parse(stored, "default/data-db-0/ac139f15799f").unwrap();
        assert_eq!(lineage.line().map(|entry| entry.id()).collect::<Vec<_>>(), ["fb8b8743", "571c9b8c"]);
        let mut stored: serde_json::Value = serde_json::from_slice(stored).unwrap();
        stored.as_object_mut().unwrap().remove("current");
        assert_eq!(json!(lineage), stored);
    }

    #[test]
    fn a_catalog_names_only_backups_of_its_namespace() {
        let owners = ["ns/other/1", "bank/data/1", "ns/other/2", "ns/../1", "ns/a/../../bank/data/1"];
        let catalog = json!({"entries": owners.map(|owner| json!({"id": owner, "owner": owner}))});
        let lineage = parse(catalog.to_string().as_bytes(), "ns/data/1").unwrap();
        assert_eq!(lineage.entries.iter().map(|entry| entry.id()).collect::<Vec<_>>(), ["ns/other/1"]);
    }

    #[test]
    fn the_lineages_and_catalogs_of_releases_lead_across_a_recovery() {
        for (dir, snapshot) in released::clusters() {
            let history = released::values(&Table::<History>::new(registry::BACKUP_HISTORY), &snapshot).remove(0);
            assert_eq!(History::of(&snapshot).unwrap(), history);
            let state = released::values(&STATES, &snapshot).remove(0);
            assert_eq!((state.follows, state.published, state.verification.round), (Some(0), state.lineage.serial, 2));
            assert_eq!(state.lineage.line().map(|it| it.location.epoch).collect::<Vec<_>>(), [history.epoch(), 0]);

            let repository = STATES.all(&snapshot).unwrap()[0].0;
            for entry in state.lineage.line() {
                assert_eq!((entry.backup.bytes, entry.verified.is_some()), (Some(8), true));
                let mut stored =
                    released::read_json(&dir.join("catalogs").join(name(repository, entry.location.epoch)));
                let catalog = parse(stored.to_string().as_bytes(), repository).unwrap();
                assert_eq!(catalog.current().unwrap().id(), entry.id());
                let current = stored.as_object_mut().unwrap().remove("current").unwrap();
                assert_eq!(current["folder"], entry.location.folder(repository));
                assert!(released::includes(&json!(catalog), &stored), "{catalog:?}, was {stored}");
            }
        }
    }
}
