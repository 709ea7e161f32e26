//! The routes that list the copies which are out of service, put one into service, and delete one.

use barque_admin::routes::{DeleteVolumeCopy, ListVolumeCopies, UseVolumeCopy};
use barque_admin::volume_copies::{CopyState, VolumeCopy, VolumeCopyList};
use barque_api::volume_copies::new_id;
use barque_api::volume_restore::Phase;
use barque_api::{Object, Reason, StatusError, volume_move};
use barque_master_core::records;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::Consistency;
use barque_proto::v1::copy_command::Action;
use barque_store::Snapshot;
use tracing::info;

use super::{refused, unavailable};
use crate::claims::{self, CLAIMS, Claim};
use crate::copies::{expiry, findings, nodes, switch};
use crate::inventory::{INVENTORIES, Inventories, is_up};
use crate::{VolumeBackups, restores};

const NOT_LOCAL: &str = "only a bound node-local claim has copies. On other storage, a restore overwrites the data; \
                         restore the backup that was taken before it";

/// The claim's volume once it switches to the copy `id`, or without one to the former copy; and that copy.
/// `claims` are those that the user may see. Another volume's copy may be another team's.
pub(crate) fn plan_switch(
    snapshot: &Snapshot,
    claims: &[Claim],
    claim: &Claim,
    (id, is_admin): (&str, bool),
    next_id: String,
) -> Result<(Object, VolumeCopy), StatusError> {
    let all = Inventories::of(snapshot)?;
    let volume = claim.volume.as_ref().and_then(|volume| all.of_volume(snapshot, volume.name()));
    let volume = volume.ok_or_else(|| refused(NOT_LOCAL))?;
    let target = if id.is_empty() {
        let gone =
            "the cluster knows no former copy of the claim: its data was never replaced, or that copy was deleted";
        switch::former(&volume, claim).ok_or_else(|| StatusError::new(Reason::NotFound, gone))?
    } else {
        let spare = findings::spare(snapshot, claims, &all);
        let is_orphan = is_admin && spare.iter().any(|copy| copy.id == id && copy.state == CopyState::Orphaned);
        let orphans =
            all.all().filter(|placed| is_orphan && snapshot.find(claims::VOLUMES, "", &placed.copy.volume).is_none());
        let unknown = format!("the claim has no copy {id:?} that is out of service; see `barque volume list`");
        let found = volume.spare().chain(orphans).find(|placed| placed.copy.id() == id);
        found.ok_or_else(|| StatusError::new(Reason::NotFound, unknown))?
    };
    if !is_admin && !target.copy.claim.is_empty() && target.copy.claim != volume.claim() {
        return Err(StatusError::new(Reason::Forbidden, "that copy is from when the volume was another claim's"));
    }
    if volume.object.annotation(volume_move::MOVE).is_some() {
        return Err(refused("the claim has an unfinished move; finish or cancel that first"));
    }
    if claim.restore().is_some_and(|restore| matches!(restore.phase, Phase::Copying | Phase::Switching)) {
        return Err(refused("a restore of the claim is in progress"));
    }
    if !is_up(snapshot, target.node) {
        return Err(refused(format!("the copy {} is on node {}, which is not ready", target.copy.id(), target.node)));
    }
    if snapshot.find("nodes", "", volume.node).is_some() && !is_up(snapshot, volume.node) {
        let node = volume.node;
        return Err(refused(format!(
            "the claim's Pods may still run on node {node}, which is not ready. If it is off, run `kubectl delete node {node}`"
        )));
    }
    if let Some(why) = restores::against_switching(snapshot, claim) {
        return Err(refused(why));
    }
    let next = switch::begin(snapshot, &volume, target, next_id);
    let next = next.ok_or_else(|| refused(format!("node {} does not offer volumes", target.node)))?;
    let owner = all.of_volume(snapshot, &target.copy.volume);
    Ok((next, findings::shown(owner.as_ref(), expiry::claim_of(claims, &target.copy.volume), target)))
}

/// The copy that a request to delete means, unless its claim needs it.
pub(crate) fn plan_deletion(
    snapshot: &Snapshot,
    claims: &[Claim],
    id: &str,
    node: &str,
) -> Result<VolumeCopy, StatusError> {
    let mut found = findings::spare(snapshot, claims, &Inventories::of(snapshot)?);
    found.retain(|copy| copy.id == id && (node.is_empty() || copy.node == node));
    let unknown = format!("there is no copy {id:?} that is out of service; see `barque volume list`");
    let copy = found.pop().ok_or_else(|| StatusError::new(Reason::NotFound, unknown))?;
    let node = copy.node.as_str();
    if let Some(other) = found.first() {
        return Err(refused(format!("both {} and {node} have that copy; pass --node", other.node)));
    }
    let mut sources = claims.iter().filter_map(|claim| claim.current_copy()?.from);
    if copy.state == CopyState::Current || sources.any(|source| source.id == copy.id) {
        return Err(refused("that is the claim's current data; see `barque cluster status`"));
    }
    let is_fallback = |claim: &Claim| {
        claim.loading().is_some()
            && claim.unloaded().is_some_and(|unloaded| unloaded.former_copy.as_deref() == Some(id))
    };
    if claims.iter().any(is_fallback) {
        return Err(refused("the claim goes back to that copy if its dump does not load; wait for the restore to end"));
    }
    if !is_up(snapshot, node) {
        return Err(refused(format!("the copy is on node {node}, which is not ready")));
    }
    Ok(copy)
}

impl VolumeBackups {
    pub(crate) async fn list_copies(&self, _: &User, _: ListVolumeCopies) -> Result<VolumeCopyList, StatusError> {
        let (snapshot, mut list) =
            (self.pipeline.snapshot(Consistency::Linearizable).await?, VolumeCopyList::default());
        let claims = claims::all(&snapshot, &self.config.volumes)?;
        list.items = findings::spare(&snapshot, &claims, &Inventories::of(&snapshot)?);
        Ok(list)
    }

    pub(crate) async fn use_copy(&self, user: &User, request: UseVolumeCopy) -> Result<VolumeCopy, StatusError> {
        let rights = [("delete", CLAIMS, request.claim.as_str()), ("create", "pods", ""), ("delete", "pods", "")];
        let scope = self.scope(user, &request.namespace, &rights).await?;
        let (claim, id) = (scope.claim(&request.claim)?, new_id(&self.pipeline.world().new_uid()));
        // Another namespace's volume is not an orphan.
        let claims = claims::all(&scope.snapshot, &self.config.volumes)?;
        let (volume, copy) = plan_switch(&scope.snapshot, &claims, claim, (&request.copy, scope.is_admin), id)?;
        if request.confirm {
            self.update(volume).await?;
            let (namespace, claim) = (claim.namespace(), claim.name());
            info!(user = user.name, namespace, claim, copy = copy.id, "switching a volume to another copy");
        }
        Ok(copy)
    }

    pub(crate) async fn delete_copy(&self, user: &User, request: DeleteVolumeCopy) -> Result<VolumeCopy, StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let (claims, all) = (claims::all(&snapshot, &self.config.volumes)?, Inventories::of(&snapshot)?);
        let copy = plan_deletion(&snapshot, &claims, &request.id, &request.node)?;
        let node = copy.node.as_str();
        if !request.confirm {
            return Ok(copy);
        }
        let asked = nodes::request(vec![nodes::command(Action::Delete, &copy.volume, &copy.id)]);
        let failed =
            |why: &dyn std::fmt::Display| StatusError::new(Reason::ServiceUnavailable, format!("node {node}: {why}"));
        let report = nodes::sync(&self.nodes, node, asked).await.map_err(|error| failed(&error))?;
        if let Some(why) = report.failures.iter().find(|why| !why.is_empty()) {
            return Err(failed(why));
        }
        info!(user = user.name, node, volume = copy.volume, copy = copy.id, "deleted a copy of a volume");
        // Otherwise it is listed until the leader next asks the node, as it is if the leader has just written.
        let mut inventory = all.by_node.get(node).cloned().unwrap_or_default();
        inventory.copies.retain(|known| known.id() != copy.id);
        let (unchanged, put) = (vec![INVENTORIES.unchanged(&snapshot, node)], vec![INVENTORIES.put(node, &inventory)]);
        records::commit(&self.store, self.pipeline.world(), unchanged, put)
            .await
            .map_err(|error| unavailable(&error))?;
        Ok(copy)
    }
}
