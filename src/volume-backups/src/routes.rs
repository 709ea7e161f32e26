//! `/barque/v1/volume-backups`. A user needs the rights that would do the same to the claim by other means.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::routes::{
    CancelVolumeRestore, DeleteVolumeBackups, DumpVolumeBackup, ListVolumeBackups, RestoreVolume, TakeVolumeBackup,
};
use barque_admin::volume_backups::{ClaimBackups, ClaimBackupsList, Deleted};
use barque_api::volume_restore::{Phase, Restore};
use barque_api::{Object, Reason, StatusError, node_volumes, volume_move};
use barque_apiserver::http::is_cluster_admin;
use barque_apiserver::pipeline::{Door, attributes, judge};
use barque_apiserver::{Consistency, OwnAnswer, RequestContext, User};
use barque_backup::Bucket;
use barque_master::records;
use barque_process::errors::chain;
use barque_proto::v1::DumpBackupRequest;
use barque_proto::v1::agent_backups_client::AgentBackupsClient;
use barque_runtime::fencing::is_ready;
use barque_store::{Op, Snapshot};
use futures::StreamExt as _;
use tokio::time::Instant;
use tracing::info;

use crate::claims::{self, CLAIMS, Claim, VOLUMES};
use crate::findings::view;
use crate::record::{RECORDS, Record};
use crate::{VolumeBackups, restores};

/// For a write that conflicts with the leader's.
const WRITE_ATTEMPTS: usize = 10;
/// One request deletes objects for about this long.
const DELETE_SLICE: Duration = Duration::from_secs(5);

fn refused(why: impl Into<String>) -> StatusError {
    StatusError::bad_request(why.into())
}

fn unavailable(error: &dyn std::error::Error) -> StatusError {
    StatusError::new(Reason::ServiceUnavailable, chain(error))
}

/// The claims of one namespace that a user may see, as of now.
struct Scope {
    snapshot: Arc<Snapshot>,
    claims: Vec<Claim>,
    is_admin: bool,
}

impl Scope {
    fn claim(&self, name: &str) -> Result<&Claim, StatusError> {
        let found = self.claims.iter().find(|claim| claim.name() == name && claim.object.is_some());
        found.ok_or_else(|| StatusError::new(Reason::NotFound, format!("there is no claim {name:?}")))
    }

    /// The repository that has a backup.
    fn source(&self, id: &str) -> Result<&Claim, StatusError> {
        let found = self.claims.iter().find(|claim| claim.record.backups.iter().any(|backup| backup.id == id));
        found.ok_or_else(|| StatusError::new(Reason::NotFound, format!("the namespace has no backup {id:?}")))
    }
}

impl VolumeBackups {
    fn now(&self) -> i64 {
        self.pipeline.world().now().as_second()
    }

    /// Checks a user's rights, each a verb, a resource and a name. The namespace may be empty, for all.
    async fn scope(&self, user: &User, namespace: &str, rights: &[(&str, &str, &str)]) -> Result<Scope, StatusError> {
        for (verb, resource, name) in rights {
            let asked = attributes(verb, &self.pipeline.target(resource, namespace, name)?, "");
            judge(user, &asked, self.pipeline.decide_finally(user, &asked).await)?;
        }
        let is_admin = is_cluster_admin(&self.pipeline, user).await;
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let mut claims = claims::all(&snapshot, &self.config.volumes)?;
        // An earlier namespace of the same name may have been another team's.
        claims.retain(|it| {
            (namespace.is_empty() || it.namespace() == namespace) && (is_admin || it.is_of_present_namespace(&snapshot))
        });
        Ok(Scope { snapshot, claims, is_admin })
    }

    /// False if the record has changed since the snapshot.
    async fn commit(&self, snapshot: &Snapshot, name: &str, op: Op) -> Result<bool, StatusError> {
        let unchanged = vec![RECORDS.unchanged(snapshot, name)];
        records::commit(&self.store, self.pipeline.world(), unchanged, vec![op])
            .await
            .map_err(|error| unavailable(&error))
    }

    async fn update(&self, volume: Object) -> Result<(), StatusError> {
        let (context, target) =
            (RequestContext::internal("volume-backups", None), self.pipeline.target(VOLUMES, "", volume.name())?);
        self.pipeline.update(&context, &target, Door::Main, volume).await.map(drop)
    }

    pub(crate) async fn list(&self, user: &User, request: ListVolumeBackups) -> Result<ClaimBackupsList, StatusError> {
        let scope = self.scope(user, &request.namespace, &[("list", CLAIMS, "")]).await?;
        let (mut list, now) = (ClaimBackupsList::default(), self.now());
        let named = scope.claims.iter().filter(|claim| request.claim.is_empty() || claim.name() == request.claim);
        (list.enabled, list.items) = (self.config.volumes.enabled, named.map(|claim| view(claim, now)).collect());
        Ok(list)
    }

    pub(crate) async fn take(&self, user: &User, request: TakeVolumeBackup) -> Result<ClaimBackups, StatusError> {
        for _ in 0..WRITE_ATTEMPTS {
            let scope = self.scope(user, &request.namespace, &[("update", CLAIMS, &request.claim)]).await?;
            let claim = scope.claim(&request.claim)?;
            if !self.config.volumes.enabled {
                return Err(refused(
                    "backups of volumes are off; an administrator can set backup.volumes.enabled=true",
                ));
            }
            if !claim.holds_data() {
                return Err(refused("no Pod has used the claim yet, or it is being deleted"));
            }
            if claim.is_in_transit() || claim.record.is_deleting {
                return Err(refused("the claim is being moved or restored, or its backups are being deleted"));
            }
            let record = Record { requested: claim.record.requested + 1, ..claim.record.clone() };
            if self.commit(&scope.snapshot, &claim.repository, RECORDS.put(&claim.repository, &record)).await? {
                let mut view = view(claim, self.now());
                view.requested = record.requested;
                return Ok(view);
            }
        }
        Err(StatusError::new(Reason::Conflict, "the claim's backups keep changing; try again"))
    }

    pub(crate) async fn dump(&self, user: &User, request: DumpVolumeBackup) -> Result<OwnAnswer, StatusError> {
        // Whoever can create a Pod can read the claim.
        let scope =
            self.scope(user, &request.namespace, &[("get", CLAIMS, &request.claim), ("create", "pods", "")]).await?;
        let (claim, source) = (scope.claim(&request.claim)?, scope.source(&request.backup)?);
        let node = claim.node(&scope.snapshot).map_err(|why| refused(format!("no node can read the backup: {why}")))?;
        let repository =
            self.access(&scope.snapshot, &source.repository).await.map_err(|error| refused(chain(&error)))?;
        let mut agent = AgentBackupsClient::new(self.nodes.channel(&node).await?);
        let failed = |status: tonic::Status| refused(format!("on {node}: {}", status.message()));
        let asked = DumpBackupRequest { repository: Some(repository), backup: request.backup };
        let mut chunks = agent.dump(asked).await.map_err(failed)?.into_inner();
        // After the first bytes an error can only break the response off.
        let first = chunks.message().await.map_err(failed)?;
        let all = futures::stream::iter(first.map(Ok)).chain(chunks);
        Ok(OwnAnswer::Stream(
            "application/octet-stream",
            all.map(|chunk| Ok(chunk.map_err(io::Error::other)?.data)).boxed(),
        ))
    }

    pub(crate) async fn restore(&self, user: &User, request: RestoreVolume) -> Result<ClaimBackups, StatusError> {
        let rights = [("delete", CLAIMS, request.claim.as_str()), ("create", "pods", ""), ("delete", "pods", "")];
        let scope = self.scope(user, &request.namespace, &rights).await?;
        let claim = scope.claim(&request.claim)?;
        // Only the bucket knows that one, because the cluster may have been restored.
        let takes_newest = request.body.abandon && request.body.backup.is_empty();
        let source = if takes_newest { claim } else { scope.source(&request.body.backup)? };
        let volume = claim.volume.as_ref().filter(|volume| volume.annotation(node_volumes::NODE).is_some());
        let volume =
            volume.ok_or_else(|| refused("only a bound node-local claim is restored in place; pass --to NEW_CLAIM"))?;
        let phase = first_phase(&scope, claim, volume, request.body.abandon)?;
        if source.record.is_deleting {
            return Err(refused("the backup is being deleted"));
        }
        self.access(&scope.snapshot, &source.repository).await.map_err(|error| refused(chain(&error)))?;
        let mut restore = Restore::new(self.pipeline.world().new_uid(), phase, source.repository.clone());
        if takes_newest {
            restore.of_claim = claim.uid().map(str::to_owned);
            if let Some(begun) = claim.restore().filter(|it| matches!(it.phase, Phase::Awaiting | Phase::Filling)) {
                (restore.repository, restore.backup) = (begun.repository, begun.backup);
            }
        } else {
            restore.backup = Some(request.body.backup);
        }
        self.update(restore.applied_to(volume)).await?;
        info!(
            user = user.name,
            namespace = claim.namespace(),
            claim = claim.name(),
            backup = restore.backup,
            "restoring a volume"
        );
        let mut view = view(claim, self.now());
        view.restore = Some(restore);
        Ok(view)
    }

    pub(crate) async fn cancel_restore(
        &self,
        user: &User,
        request: CancelVolumeRestore,
    ) -> Result<ClaimBackups, StatusError> {
        let scope = self.scope(user, &request.namespace, &[("delete", CLAIMS, &request.claim)]).await?;
        let claim = scope.claim(&request.claim)?;
        match claim.restore().map(|restore| restore.phase).zip(claim.volume.as_ref()) {
            Some((Phase::Switching, _)) => {
                return Err(refused("the data is being replaced, which cannot be cancelled"));
            }
            Some((Phase::Unplaced, _)) => {
                return Err(refused("the volume has no node; to go on without its data, delete the claim"));
            }
            Some((Phase::Filling, _)) if claim.restore().is_some_and(|it| it.error.is_none()) => {
                return Err(refused("the volume has no other data; to go on without it, delete the claim"));
            }
            Some((_, volume)) => self.update(restores::with(volume, None)).await?,
            None if claim.record.unrestored.is_some() => {
                let record = Record { unrestored: None, ..claim.record.clone() };
                if !self.commit(&scope.snapshot, &claim.repository, RECORDS.put(&claim.repository, &record)).await? {
                    return Err(StatusError::new(Reason::Conflict, "the claim's backups have just changed; try again"));
                }
            }
            None => {}
        }
        Ok(view(claim, self.now()))
    }

    pub(crate) async fn delete(&self, user: &User, request: DeleteVolumeBackups) -> Result<Deleted, StatusError> {
        let scope = self.scope(user, &request.namespace, &[]).await?;
        let (name, mut deleted) =
            (format!("{}/{}/{}", request.namespace, request.claim, request.id), Deleted::default());
        let Some(claim) =
            scope.claims.iter().find(|claim| claim.repository == name && claim.record != Record::default())
        else {
            deleted.done = true;
            return Ok(deleted);
        };
        let mut restores = scope.claims.iter().filter_map(Claim::restore);
        if claim.record.task.is_some() || restores.any(|it| it.repository == name && it.phase != Phase::Failed) {
            return Err(refused("a backup or restore is using the repository; try again when it has ended"));
        }
        let s3 = self.config.s3.as_ref().ok_or_else(|| refused("the cluster has no bucket"))?;
        let bucket = Bucket::open(s3).map_err(|error| refused(chain(&error)))?;
        if !claim.record.is_deleting {
            info!(user = user.name, repository = name, "deleting the backups of a volume");
            let record = Record { is_deleting: true, ..claim.record.clone() };
            return self.commit(&scope.snapshot, &name, RECORDS.put(&name, &record)).await.map(|_| deleted);
        }
        let deadline = Instant::now() + DELETE_SLICE;
        while Instant::now() < deadline {
            if bucket
                .delete_from_repository(self.store.cluster_id(), &name)
                .await
                .map_err(|error| refused(chain(&error)))?
            {
                deleted.done = self.commit(&scope.snapshot, &name, RECORDS.delete(&name)).await?;
                break;
            }
        }
        Ok(deleted)
    }
}

/// How a requested restore begins, unless something speaks against it.
fn first_phase(scope: &Scope, claim: &Claim, volume: &Object, abandon: bool) -> Result<Phase, StatusError> {
    if volume.annotation(volume_move::MOVE).is_some() {
        return Err(refused("the claim has an unfinished move; finish or cancel that first"));
    }
    let present = claim.restore().map(|restore| restore.phase);
    if abandon {
        if !scope.is_admin {
            return Err(StatusError::new(Reason::Forbidden, "only a cluster-admin can declare a machine off"));
        }
        let ready = node_volumes::node(volume)
            .filter(|node| scope.snapshot.find("nodes", "", node).is_some_and(|it| is_ready(it)));
        return ready.map_or(Ok(Phase::Unplaced), |node| Err(refused(format!("node {node} is Ready"))));
    }
    match present {
        // The volume has no data yet, and gets that of another backup.
        Some(phase @ (Phase::Unplaced | Phase::Filling)) => return Ok(phase),
        Some(Phase::Copying | Phase::Switching) => return Err(refused("another restore of the claim is in progress")),
        _ => {}
    }
    claim
        .node(&scope.snapshot)
        .map_err(|why| refused(format!("{why}; for a machine that is lost, see `barque volume abandon`")))?;
    restores::against_stopping(&scope.snapshot, claim).map_or(Ok(Phase::Copying), |why| Err(refused(why)))
}
