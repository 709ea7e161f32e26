//! The images that a restored cluster has lost sight of: their claims were created, or moved to Ceph, after its backup.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_admin::volumes::CephImage;
use barque_api::rbd;
use barque_backup::History;
use barque_ceph::Error;
use barque_master_core::ceph::Ceph;
use barque_runtime::loops::{Loop, LoopError, Pass};
use barque_store::Snapshot;
use barque_store::tables::{DecodeError, Table, registry};

use crate::{adoption, inventory};

/// The claims by `POOL/IMAGE`.
const ORPHANS: Table<BTreeMap<String, String>> = Table::new(registry::CEPH_HEALTH);
const NAME: &str = "orphans";
const PERIOD: Duration = Duration::from_mins(1);

/// Looks for them until a leader has found none.
pub(super) struct Search(pub Ceph);

impl Loop for Search {
    const NAME: &'static str = "ceph-orphans";
    const WATCHES: &'static [&'static str] = &[];

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let (snapshot, epoch) = (pass.context.store.view().snapshot(), pass.context.token.term().epoch());
        let Some(ownership) = adoption::ownership(&snapshot, epoch)?.filter(|_| epoch > 0) else { return Ok(()) };
        // The images of a copy's original are in use.
        if History::of(&snapshot)?.copy_of.is_some() {
            return Ok(());
        }
        let images = match inventory::list(&self.0, &snapshot, &ownership.owner, |_| true).await {
            Ok(images) => images,
            // These have findings of their own.
            Err(Error::Unreachable(_) | Error::Denied { .. } | Error::NotInstalled(_) | Error::ClientTooOld) => {
                pass.again_after(PERIOD);
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        let is_incomplete = images.iter().any(|image| image.volume.is_none() && image.size_bytes.is_none());
        let named = |image: CephImage| {
            (rbd::handle(&image.pool, &image.name), image.claim.unwrap_or_else(|| "an unknown claim".to_owned()))
        };
        let found: BTreeMap<String, String> = images.into_iter().filter(|it| it.is_inherited).map(named).collect();
        if ORPHANS.get(&snapshot, NAME).ok().map(Option::unwrap_or_default).as_ref() != Some(&found) {
            let op = if found.is_empty() { ORPHANS.delete(NAME) } else { ORPHANS.put(NAME, &found) };
            pass.context.commit(Vec::new(), vec![op]).await?;
        }
        if is_incomplete || !found.is_empty() {
            pass.again_after(PERIOD);
        }
        Ok(())
    }
}

pub(super) fn finding(snapshot: &Snapshot) -> Result<Option<Finding>, DecodeError> {
    let Some(mut found) = ORPHANS.get(snapshot, NAME)? else { return Ok(None) };
    let volumes = inventory::volumes(snapshot);
    found.retain(|image, _| !volumes.contains_key(image));
    Ok((!found.is_empty()).then(|| {
        let names = abridged(found.iter().map(|(image, claim)| format!("{claim} in {image}")));
        let problem = format!("Ceph has data that the restored cluster does not use, and that may be newer: {names}");
        let remedy = "see `barque volume images`, and docs/applications/ceph.md#images-without-a-volume";
        Finding::new(Area::Storage, problem, remedy).coded("CephImageWithoutVolume", Severity::Warning).about("ceph")
    }))
}
