//! `/barque/v1/volume-backups`. A user needs the rights that would do the same to the claim by other means.

pub mod copies;
mod forget;

use std::io;
use std::sync::Arc;

use barque_admin::routes::{
    AcceptVolumeBackups, CancelVolumeRestore, DumpVolumeBackup, ListVolumeBackups, RestoreVolume, TakeVolumeBackup,
    VerifyVolumeBackups,
};
use barque_admin::volume_backups::{ClaimBackups, ClaimBackupsList, RestoreRequest};
use barque_api::volume_restore::{Cause, Phase, Restore};
use barque_api::{Object, Reason, StatusError, node_volumes, volume_move};
use barque_apiserver::OwnAnswer;
use barque_apiserver::http::is_cluster_admin;
use barque_master_core::records;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::{Consistency, Door, attributes, judge};
use barque_process::errors::chain;
use barque_proto::v1::DumpBackupRequest;
use barque_proto::v1::agent_backups_client::AgentBackupsClient;
use barque_runtime::fencing::is_ready;
use barque_store::{Op, Snapshot};
use futures::StreamExt as _;
use tracing::info;

use crate::claims::{self, CLAIMS, Claim, VOLUMES};
use crate::lineage::{Entry, Location};
use crate::{VolumeBackups, loads, relocation, restores, verification, view};

/// For a write that conflicts with the leader's.
const WRITE_ATTEMPTS: usize = 10;

fn refused(why: impl Into<String>) -> StatusError {
    StatusError::bad_request(why.into())
}

fn unavailable(error: &dyn std::error::Error) -> StatusError {
    StatusError::new(Reason::ServiceUnavailable, chain(error))
}

/// The claims of one namespace that a user may see, as of now.
pub struct Scope {
    pub snapshot: Arc<Snapshot>,
    pub claims: Vec<Claim>,
    pub is_admin: bool,
}

impl Scope {
    fn claim(&self, name: &str) -> Result<&Claim, StatusError> {
        let found = self.claims.iter().find(|claim| claim.name() == name && claim.object.is_some());
        found.ok_or_else(|| StatusError::new(Reason::NotFound, format!("there is no claim {name:?}")))
    }

    /// A backup, and the claim that has it or else was restored from it.
    fn source(&self, id: &str) -> Result<(&Claim, &Entry), StatusError> {
        let all = self.claims.iter().filter_map(|claim| Some((claim, claim.state.lineage.find(id)?)));
        let found = all.min_by_key(|(_, entry)| entry.owner.is_some());
        let found =
            found.ok_or_else(|| StatusError::new(Reason::NotFound, format!("the namespace has no backup {id:?}")))?;
        relocation::obstacle(found.1).map_or(Ok(found), |why| Err(refused(why)))
    }

    /// The claim's volume, and the restore that a request begins on it.
    pub fn plan_restore<'a>(
        &self,
        claim: &'a Claim,
        request: &RestoreRequest,
        id: String,
    ) -> Result<(&'a Object, Restore), StatusError> {
        // The leader chooses that one, because it may have to read the bucket first.
        let takes_current = request.abandon && request.backup.is_empty();
        let source = if takes_current { claim } else { self.source(&request.backup)?.0 };
        let volume = claim.volume.as_ref().ok_or_else(|| {
            refused(format!("{}. This claim has no volume yet: start its Pod, and try again", restores::ONLY_DUMPS))
        })?;
        if !claim.is_local() {
            let has_loader = !loads::loaders(&self.snapshot, claim).is_empty();
            if request.abandon || !has_loader || !self.source(&request.backup)?.1.is_dump() {
                return Err(refused(restores::ONLY_DUMPS));
            }
            claim.node(&self.snapshot).map_err(|why| refused(format!("no node can load the dump: {why}")))?;
        }
        let phase = first_phase(self, claim, volume, request.abandon)?;
        if source.record.is_deleting {
            return Err(refused("the backup is being deleted"));
        }
        let mut restore = Restore::new(id, phase, source.repository.clone());
        if !takes_current {
            restore.backup = Some(request.backup.clone());
        } else if claim.is_anchor() || claim.restore().is_some_and(|it| it.repository.is_empty()) {
            restore.repository.clear();
        } else {
            restore.of_claim = claim.uid().map(str::to_owned);
            if let Some(begun) = claim.restore().filter(|it| matches!(it.phase, Phase::Awaiting | Phase::Filling)) {
                (restore.repository, restore.backup) = (begun.repository, begun.backup);
            }
        }
        Ok((volume, restore))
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
        for claim in &mut claims {
            claim.is_restricted = !is_admin;
        }
        Ok(Scope { snapshot, claims, is_admin })
    }

    /// False if the record has changed since the snapshot.
    async fn commit(&self, snapshot: &Snapshot, claim: &Claim, ops: Vec<Op>) -> Result<bool, StatusError> {
        records::commit(&self.store, self.pipeline.world(), claim.unchanged(snapshot), ops)
            .await
            .map_err(|error| unavailable(&error))
    }

    /// Right after a restore of the cluster, the records are still those of the former epoch.
    fn check_inherited(&self, claim: &Claim) -> Result<(), StatusError> {
        if claim.epoch() == self.store.epoch().0 && claim.has_inherited() {
            return Ok(());
        }
        let why = claim.state.catalog_failure.as_deref().unwrap_or("try again");
        Err(StatusError::new(
            Reason::Conflict,
            format!("the restored cluster has not read the claim's catalog yet: {why}"),
        ))
    }

    /// Changes a claim's records with the right to `verb` it. Returns it as it was, and as it is.
    async fn change(
        &self,
        user: &User,
        [verb, namespace, name]: [&str; 3],
        edit: impl Fn(&Scope, &mut Claim) -> Result<(), StatusError>,
    ) -> Result<[ClaimBackups; 2], StatusError> {
        for _ in 0..WRITE_ATTEMPTS {
            let scope = self.scope(user, namespace, &[(verb, CLAIMS, name)]).await?;
            let claim = scope.claim(name)?;
            let mut next = claim.clone();
            edit(&scope, &mut next)?;
            if !next.differs_from(claim) || self.commit(&scope.snapshot, claim, next.writes(claim)).await? {
                return Ok([claim, &next].map(|claim| view::claim(&scope.snapshot, claim, self.now())));
            }
        }
        Err(StatusError::new(Reason::Conflict, "the claim's backups keep changing; try again"))
    }

    async fn update(&self, volume: Object) -> Result<(), StatusError> {
        let (context, target) =
            (self.pipeline.context_of("volume-backups", None), self.pipeline.target(VOLUMES, "", volume.name())?);
        self.pipeline.update(&context, &target, Door::Main, volume).await.map(drop)
    }

    pub(crate) async fn list(&self, user: &User, request: ListVolumeBackups) -> Result<ClaimBackupsList, StatusError> {
        let scope = self.scope(user, &request.namespace, &[("list", CLAIMS, "")]).await?;
        let (mut list, now) = (ClaimBackupsList::default(), self.now());
        let named = scope.claims.iter().filter(|claim| request.claim.is_empty() || claim.name() == request.claim);
        (list.enabled, list.items) =
            (self.config.volumes.enabled, named.map(|claim| view::claim(&scope.snapshot, claim, now)).collect());
        Ok(list)
    }

    pub(crate) async fn take(&self, user: &User, request: TakeVolumeBackup) -> Result<ClaimBackups, StatusError> {
        let ask = |scope: &Scope, claim: &mut Claim| {
            if !self.config.volumes.enabled {
                return Err(refused(
                    "backups of volumes are off; an administrator can set backup.volumes.enabled=true",
                ));
            }
            if !claim.holds_data() {
                return Err(refused("no Pod has used the claim yet, or it is being deleted"));
            }
            if claim.lacks_current_copy() {
                return Err(refused("its node does not have its current copy; see `barque cluster status`"));
            }
            if claim.is_in_transit() || claim.record.is_deleting {
                return Err(refused("the claim is being moved or restored, or its backups are being deleted"));
            }
            if loads::is_pending(&scope.snapshot, claim) {
                let backups = claims::command(claim, "backups", "");
                return Err(refused(format!("its restored dump is not loaded yet; see {backups}")));
            }
            claim.record.requested += 1;
            Ok(())
        };
        self.change(user, ["update", &request.namespace, &request.claim], ask).await.map(|[_, after]| after)
    }

    pub(crate) async fn verify(&self, user: &User, request: VerifyVolumeBackups) -> Result<ClaimBackups, StatusError> {
        let ask = |scope: &Scope, claim: &mut Claim| {
            if verification::locations(claim, true).is_empty() {
                return Err(refused("the claim has no backup of its own"));
            }
            self.check_inherited(claim)?;
            if claim.is_in_transit() || claim.record.is_deleting {
                return Err(refused("the claim is being moved or restored, or its backups are being deleted"));
            }
            claim.node(&scope.snapshot).map_err(|why| refused(format!("no node can read the backups: {why}")))?;
            claim.state.verification.is_requested = true;
            Ok(())
        };
        self.change(user, ["update", &request.namespace, &request.claim], ask).await.map(|[_, after]| after)
    }

    /// It lets retention remove the last backup of data that is gone, so it takes the right to delete that data.
    pub(crate) async fn accept(&self, user: &User, request: AcceptVolumeBackups) -> Result<ClaimBackups, StatusError> {
        let accept = |_: &Scope, claim: &mut Claim| {
            if claim.restore().is_some_and(|restore| restore.cause() == Some(Cause::Undecided)) {
                let restore = claims::command(claim, "restore", " --backup ID --yes");
                return Err(refused(format!("the claim has no data yet; choose its backup with {restore}")));
            }
            let before = claim.clone();
            claim.accept();
            if !claim.differs_from(&before) {
                return Err(refused("the claim has nothing to accept"));
            }
            if claim.state.lineage == before.state.lineage { Ok(()) } else { self.check_inherited(claim) }
        };
        let [before, _] = self.change(user, ["delete", &request.namespace, &request.claim], accept).await?;
        info!(
            user = user.name,
            namespace = request.namespace,
            claim = request.claim,
            "accepted a volume's present data"
        );
        Ok(before)
    }

    pub(crate) async fn dump(&self, user: &User, request: DumpVolumeBackup) -> Result<OwnAnswer, StatusError> {
        // Whoever can create a Pod can read the claim.
        let scope =
            self.scope(user, &request.namespace, &[("get", CLAIMS, &request.claim), ("create", "pods", "")]).await?;
        let (claim, (source, entry)) = (scope.claim(&request.claim)?, scope.source(&request.backup)?);
        let node = claim.node(&scope.snapshot).map_err(|why| refused(format!("no node can read the backup: {why}")))?;
        let name = entry.owner.as_ref().unwrap_or(&source.repository);
        let repository =
            self.access(&scope.snapshot, name, entry.location).await.map_err(|error| refused(chain(&error)))?;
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
        let claim = scope.claim(&request.claim).map_err(|_| {
            let name = &request.claim;
            let why =
                format!("there is no claim {name:?}; to create it from the backup, pass --to {name} instead of --yes");
            StatusError::new(Reason::NotFound, why)
        })?;
        let (volume, restore) = scope.plan_restore(claim, &request.body, self.pipeline.world().new_uid())?;
        if !claim.is_local() {
            self.check_load(claim)?;
        }
        if !restore.repository.is_empty() {
            self.access(&scope.snapshot, &restore.repository, Location::FIRST)
                .await
                .map_err(|error| refused(chain(&error)))?;
        }
        self.update(restore.applied_to(volume)).await?;
        info!(
            user = user.name,
            namespace = claim.namespace(),
            claim = claim.name(),
            backup = restore.backup,
            "restoring a volume"
        );
        let mut view = view::claim(&scope.snapshot, claim, self.now());
        view.restore = Some(restore);
        Ok(view)
    }

    /// The files of a volume that is not node-local cannot be replaced in one step, but its Pod can load a dump.
    fn check_load(&self, claim: &Claim) -> Result<(), StatusError> {
        self.check_inherited(claim)?;
        claim.state.load.task.as_ref().map_or(Ok(()), |_| Err(refused("another restore of the claim is in progress")))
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
                let keep = |_: &Scope, claim: &mut Claim| {
                    claim.keep_present_data();
                    Ok(())
                };
                self.change(user, ["delete", &request.namespace, &request.claim], keep).await?;
            }
            None if claim.unloaded().is_some() && claim.volume.is_some() && !claim.is_local() => {
                let undo = |_: &Scope, claim: &mut Claim| {
                    let lineage = &mut claim.state.lineage;
                    lineage.head = lineage.unloaded.take().map_or(lineage.head.clone(), |it| it.former_head);
                    claim.record.restored = None;
                    self.check_inherited(claim)
                };
                let [mut before, _] = self.change(user, ["delete", &request.namespace, &request.claim], undo).await?;
                before.restore =
                    before.restored.take().map(|id| Restore::new(id, Phase::Switching, claim.repository.clone()));
                return Ok(before);
            }
            None if loads::is_pending(&scope.snapshot, claim) => {
                let accept = claims::command(claim, "accept", "");
                return Err(refused(format!(
                    "its dump is being loaded; to go on with whatever data it has, see {accept}"
                )));
            }
            None => {}
        }
        Ok(view::claim(&scope.snapshot, claim, self.now()))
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
    if claim.current_copy().is_some_and(|current| current.from.is_some()) {
        return Err(refused("the claim is switching to another of its copies"));
    }
    match present {
        // The volume has no data yet, and gets that of another backup.
        Some(phase @ (Phase::Unplaced | Phase::Filling)) => return Ok(phase),
        Some(Phase::Awaiting) if claim.state.placement.is_some() && claim.node(&scope.snapshot).is_err() => {
            return Ok(Phase::Awaiting);
        }
        Some(Phase::Copying | Phase::Switching) => return Err(refused("another restore of the claim is in progress")),
        _ => {}
    }
    claim.node(&scope.snapshot).map_err(|why| {
        refused(format!("{why}; for a machine that is lost, see `barque volume abandon --node NODE`"))
    })?;
    restores::against_switching(&scope.snapshot, claim).map_or(Ok(Phase::Copying), |why| Err(refused(why)))
}
