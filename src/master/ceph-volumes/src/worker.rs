//! Carries out one planned action: its calls to Ceph, and then its write.

use barque_api::rbd::{IMAGE_ID, Ownership, PROVISIONER};
use barque_api::{Object, StatusError};
use barque_ceph::Client;
use barque_controllers::provisioning::{VOLUMES, create};
use barque_runtime::{DutyContext, EventSource, Write};
use barque_store::{Op, Revision, StoreError};
use serde_json::json;
use tracing::{info, warn};

use crate::images::{Found, ImageError, Target};
use crate::plan::{Action, CREATIONS, Creation, FSID, Refusal, claim_of, image_of};

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Write(StatusError),
    #[error("the volume or the leader has changed meanwhile")]
    Outdated,
}

pub struct Worker {
    pub context: DutyContext,
    pub client: Option<Client>,
    pub ownership: Ownership,
    /// Of the PersistentVolume.
    pub name: String,
}

fn id_of(volume: &Object) -> &str {
    volume.text(&["metadata", "annotations", IMAGE_ID])
}

impl Worker {
    pub async fn run(&self, action: Action) -> Result<(), Failure> {
        match action {
            Action::Create { volume, bytes } => self.create(volume, bytes).await,
            Action::Complete => self.commit(vec![CREATIONS.delete(&self.name)]).await,
            Action::Discard(creation) => {
                match self.discard(&creation).await {
                    Ok(()) => {}
                    Err(error @ (Failure::Image(ImageError::Ceph(_)) | Failure::Store(_) | Failure::Outdated)) => {
                        return Err(error);
                    }
                    // Another attempt would end the same way.
                    Err(error) => warn!(pool = %creation.pool, image = %self.name, %error, "leaving an unused image"),
                }
                self.commit(vec![CREATIONS.delete(&self.name)]).await
            }
            Action::Update { volume, bytes, then } => {
                let target = self.target_of(&volume).await?;
                target.update(id_of(&volume), bytes, claim_of(&volume).as_ref()).await?;
                self.write(then).await
            }
            Action::Delete { volume, revision, then } => {
                self.delete(&volume, revision).await?;
                self.write(then).await
            }
            Action::Write(write) => self.write(write).await,
            Action::Refuse(refusal) => Err(refusal.into()),
        }
    }

    async fn create(&self, mut volume: Object, bytes: u64) -> Result<(), Failure> {
        let pool = volume.text(&["spec", "rbd", "pool"]).to_owned();
        let target = self.target(None, &pool, &self.name).await?;
        let found = target.find().await?;
        self.commit(vec![CREATIONS.put(&self.name, &Creation { fsid: target.fsid.clone(), pool })]).await?;
        let id = target.create(found, bytes, claim_of(&volume).as_ref()).await?;
        volume.set(&["metadata", "annotations", IMAGE_ID], json!(id));
        volume.set(&["metadata", "annotations", FSID], json!(target.fsid));
        self.write(create(VOLUMES, volume)).await
    }

    async fn discard(&self, creation: &Creation) -> Result<(), Failure> {
        let target = self.target(Some(creation.fsid.as_str()), &creation.pool, &self.name).await?;
        match target.find().await? {
            Found::Nothing => return Ok(()),
            Found::Remnant => {}
            Found::Image(info) => target.check_discard(&info).await?,
        }
        self.confirm(None).await?;
        Ok(target.remove().await?)
    }

    async fn delete(&self, volume: &Object, revision: Revision) -> Result<(), Failure> {
        let target = self.target_of(volume).await?;
        let writers = match target.find().await? {
            Found::Nothing => return Ok(()),
            Found::Remnant => Vec::new(),
            Found::Image(info) => target.check_delete(&info, id_of(volume), &self.name).await?,
        };
        for address in writers {
            self.confirm(Some(revision)).await?;
            target.blocklist(&address).await?;
        }
        self.confirm(Some(revision)).await?;
        target.remove().await?;
        info!(volume = %self.name, "deleted a Ceph image");
        Ok(())
    }

    async fn target(&self, fsid: Option<&str>, pool: &str, image: &str) -> Result<Target, Failure> {
        let client = self.client.as_ref().ok_or(Refusal::NoSetting)?;
        Ok(Target::connect(client, &self.ownership, fsid, pool, image).await?)
    }

    async fn target_of(&self, volume: &Object) -> Result<Target, Failure> {
        let ((pool, image), fsid) = (image_of(volume), volume.text(&["metadata", "annotations", FSID]));
        self.target(Some(fsid), pool, image).await
    }

    /// Ceph knows no terms. So this confirms the leadership, and that the volume is as planned or still absent.
    async fn confirm(&self, planned: Option<Revision>) -> Result<(), Failure> {
        self.commit(Vec::new()).await?;
        let current = self.context.store.view().snapshot().find(VOLUMES, "", &self.name).map(|it| it.revision());
        if current == planned { Ok(()) } else { Err(Failure::Outdated) }
    }

    async fn commit(&self, ops: Vec<Op>) -> Result<(), Failure> {
        if self.context.commit(Vec::new(), ops).await? { Ok(()) } else { Err(Failure::Outdated) }
    }

    async fn write(&self, write: Write) -> Result<(), Failure> {
        match self.context.client.write(self.context.token.term(), EventSource(PROVISIONER), write).await {
            Ok(_) => Ok(()),
            Err(error) if error.reason == barque_api::Reason::Conflict => Err(Failure::Outdated),
            Err(error) => Err(Failure::Write(error)),
        }
    }
}
