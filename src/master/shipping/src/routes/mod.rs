//! `/barque/v1/images`. No route returns an image's files.

mod begin;

use std::collections::BTreeSet;
use std::time::Duration;

use barque_admin::images::{ImageList, Position, Replication, ShippedImage};
use barque_admin::routes::{CommitImage, DeleteImage, ListImages, WriteImage};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_api::{Reason, StatusError};
use barque_images::shipped::{CHUNK_BYTES, Digest, Invalid, Name};
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::Consistency;
use barque_store::{Snapshot, Store as _, aside};
use tokio::time::timeout;
use tracing::info;

use crate::agents::Agent;
use crate::needs::{self, Need};
use crate::nodes::{self, Node};
use crate::records::{self, Image};
use crate::{Shipping, WRITE_ATTEMPTS, contended, not_shipped, rights, saving};

/// What gzip may add to a chunk that does not compress.
const GZIP_OVERHEAD_BYTES: usize = CHUNK_BYTES / 4;
/// How long a request waits for nodes to remove files. They go on afterwards.
const REMOVAL_WAIT: Duration = Duration::from_secs(8);

fn invalid(error: Invalid) -> StatusError {
    StatusError::bad_request(records::printable(&error.to_string()))
}

/// `uploads`: whether the leader puts images into the bucket.
fn view(snapshot: &Snapshot, namespace: &str, images: &[Image], uploads: bool) -> ImageList {
    let nodes = nodes::all(snapshot);
    let needs = needs::of(snapshot, &images.iter().map(|image| image.name().namespace()).collect());
    // Commands of 0.6.0 send compressed layers only if they are told so.
    let mut list = ImageList { accepts_compressed: true, ..ImageList::default() };
    for image in images {
        let time = Timestamp::from_second(image.shipped_at).map_or_else(|_| "unknown".to_owned(), format_time);
        let mut item = ShippedImage::new(image.sent.clone(), image.user.clone(), time);
        item.is_uploaded = image.is_uploaded;
        item.nodes = image.holders.iter().filter(|it| nodes.get(*it).is_some_and(|it| it.is_ready)).cloned().collect();
        item.used_by = needs.get(image.name()).map(Need::users).unwrap_or_default();
        list.items.push(item);
        if uploads && !image.is_saved && !saving::sources(image, &nodes).is_empty() {
            list.awaiting_backup.push(image.name().to_string());
        }
    }
    list.used_bytes = records::used_bytes(images.iter().map(Image::contents));
    list.limit_bytes = barque_teams::limits::image_bytes(snapshot, namespace);
    let platforms = nodes.into_values().filter(Node::is_real).map(|node| node.platform);
    list.platforms = platforms.collect::<BTreeSet<_>>().into_iter().collect();
    list
}

/// The image, if its files may be sent to this node.
fn upload(snapshot: &Snapshot, name: &Name, node: &str) -> Result<Image, StatusError> {
    let image = records::get(snapshot, name)?.ok_or_else(|| not_shipped(name))?;
    if image.receivers.contains(node) || image.holders.contains(node) {
        return Ok(image);
    }
    Err(StatusError::new(Reason::Conflict, format!("node {node:?} was not chosen for {name}; ship it again")))
}

impl Shipping {
    async fn authorized(&self, user: &User, image: &str) -> Result<Name, StatusError> {
        let name = image.parse::<Name>().map_err(invalid)?;
        rights::may_ship(&self.pipeline, user, name.namespace()).await?;
        Ok(name)
    }

    pub(crate) async fn list_images(&self, user: &User, request: ListImages) -> Result<ImageList, StatusError> {
        let namespace = request.namespace.as_str();
        rights::may_list(&self.pipeline, user, namespace).await?;
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let uploads = self.uploads(&snapshot)?;
        Ok(aside(|| records::list(&snapshot, namespace).map(|images| view(&snapshot, namespace, &images, uploads)))?)
    }

    pub(crate) async fn write_image(&self, user: &User, request: WriteImage) -> Result<Position, StatusError> {
        let name = self.authorized(user, &request.image).await?;
        let at = Position { file: request.file.parse::<Digest>().map_err(invalid)?, offset: request.offset };
        let data = request.body.0;
        if data.len() > CHUNK_BYTES + if request.gzip { GZIP_OVERHEAD_BYTES } else { 0 } {
            return Err(StatusError::bad_request(format!("a chunk may have at most {CHUNK_BYTES} bytes")));
        }
        let check = |snapshot: &Snapshot| -> Result<(), StatusError> {
            let size = upload(snapshot, &name, &request.node)?.contents().files().get(&at.file).copied();
            if size < Some(at.offset) {
                return Err(StatusError::bad_request(format!("{name} has no file {} of that size", at.file)));
            }
            Ok(())
        };
        // Only a refusal needs a quorum: this master may not have applied the upload's beginning yet.
        if check(&self.store.view().snapshot()).is_err() {
            let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
            check(&snapshot)?;
        }
        let agent = Agent::pooled(&self.pool, &self.streams, &request.node).await?;
        let offset = agent.write(&name, &at, data, request.gzip).await?;
        Ok(Position { file: at.file, offset })
    }

    pub(crate) async fn commit_image(&self, user: &User, request: CommitImage) -> Result<Replication, StatusError> {
        let name = self.authorized(user, &request.image).await?;
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let image = upload(&snapshot, &name, &request.node)?;
        self.follow_commit(image, &request.node).await
    }

    /// An image that does not exist gives an empty list, so the request can be repeated.
    pub(crate) async fn delete_image(&self, user: &User, request: DeleteImage) -> Result<ImageList, StatusError> {
        let name = self.authorized(user, &request.image).await?;
        for _ in 0..WRITE_ATTEMPTS {
            let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
            let image = records::get(&snapshot, &name)?.filter(|image| !(request.incomplete && image.is_uploaded));
            let list = aside(|| view(&snapshot, name.namespace(), image.as_slice(), false));
            let Some(image) = image else { return Ok(list) };
            if let Some(item) = list.items.iter().find(|item| !item.used_by.is_empty()) {
                let why = format!("the image {name} is needed by {}", item.used_by.join(", "));
                return Err(StatusError::new(Reason::Conflict, why));
            }
            if self.delete_all(&snapshot, vec![image]).await? {
                info!(image = %name, user = %user.name, "deleted a shipped image");
                return Ok(list);
            }
        }
        Err(contended())
    }

    /// Deletes records and then files; false if a record has changed since the snapshot.
    async fn delete_all(&self, snapshot: &Snapshot, images: Vec<Image>) -> Result<bool, StatusError> {
        let (preconditions, ops) = records::deletion(snapshot, &images);
        let is_deleted = images.is_empty() || self.propose(preconditions, ops).await?;
        if is_deleted {
            self.discard(images).await;
        }
        Ok(is_deleted)
    }

    /// Removes the files of images that have no record, from the nodes that are ready.
    async fn discard(&self, images: Vec<Image>) {
        if images.is_empty() {
            return;
        }
        let (master, nodes) = (self.shared(), nodes::all(&self.store.view().snapshot()));
        let removal = tokio::spawn(async move {
            for image in images {
                let mut ready = image.nodes();
                ready.retain(|node| nodes.get(node).is_some_and(|node| node.is_ready));
                master.remove_from(image.name(), ready, None).await;
            }
        });
        let _ = timeout(REMOVAL_WAIT, removal).await;
    }
}
