//! The beginning of an upload. A node accepts the image before it is recorded, so a refusal leaves no record.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_admin::images::{NewImage, Position, Upload};
use barque_admin::routes::BeginImage;
use barque_api::{Reason, StatusError};
use barque_images::shipped::Contents;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::Consistency;
use barque_store::{Snapshot, aside};
use tokio::time::Instant;
use tonic::Code;
use tracing::info;

use super::invalid;
use crate::agents::{Agent, NodeError, all_failed};
use crate::nodes::{self, Node, Nodes};
use crate::quota::{self, Room};
use crate::records::{self, IMAGES, Image, printable};
use crate::{Shipping, WRITE_ATTEMPTS, contended, placement, rights};

const MAX_CANDIDATES: usize = 16;
/// No further node is tried after this, so that the reasons reach the client before the request times out.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(25);

fn log_evicted(images: &[Image]) {
    for image in images {
        info!(image = %image.name(), "deleted an unused shipped image to make room");
    }
}

/// The files that the cluster holds under this name, if it does. Another Docker may encode the same layers differently.
fn as_held(snapshot: &Snapshot, nodes: &Nodes, offered: Contents) -> Result<Contents, StatusError> {
    let held = records::get(snapshot, &offered.name)?.filter(|image| {
        let has_holder = image.holders.iter().any(|node| nodes.get(node).is_some_and(Node::is_usable));
        image.is_uploaded && has_holder && image.contents().config == offered.config
    });
    Ok(held.map_or(offered, |image| image.sent.contents))
}

impl Shipping {
    pub(crate) async fn begin_image(&self, user: &User, request: BeginImage) -> Result<Upload, StatusError> {
        let NewImage { contents, source_id, command, avoid } = request.body;
        rights::may_ship(&self.pipeline, user, contents.name.namespace()).await?;
        contents.check().map_err(invalid)?;

        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let (nodes, mut upload) = (nodes::all(&snapshot), Upload::default());
        let mut sent = NewImage::new(as_held(&snapshot, &nodes, contents)?, printable(&source_id), printable(&command));
        // It is recorded until the commit, which so knows whether any node is left to try.
        sent.avoid = avoid.into_iter().filter(|node| nodes.contains_key(node)).take(MAX_CANDIDATES).collect();
        let (contents, namespace) = (&sent.contents, sent.contents.name.namespace());
        let stale = self.room(&snapshot, contents)?.stale;
        if nodes::are_simulated(&nodes) {
            upload.warnings.push("all nodes are simulated, so no image is shipped".to_owned());
            return Ok(upload);
        }
        upload.architecture_warning = placement::check_platform(&nodes, contents)?;
        upload.warnings.extend(upload.architecture_warning.clone());
        if request.dry_run {
            return Ok(upload);
        }
        if !self.delete_all(&snapshot, stale).await? {
            return Err(contended());
        }
        let preferred = aside(|| self.preferred_nodes(&snapshot, namespace));
        let mut candidates = placement::ranked(&nodes, &preferred, &records::list(&snapshot, namespace)?, contents);
        candidates.retain(|node| node.platform == contents.platform);
        candidates.sort_by_key(|node| sent.avoid.contains(&node.name));
        candidates.truncate(MAX_CANDIDATES);
        (upload.node, upload.missing) = self.choose(&candidates, contents).await?;
        let evicted = self.record_upload(user, &sent, &upload.node).await?;
        log_evicted(&evicted);
        self.discard(evicted).await;
        Ok(upload)
    }

    fn room(&self, snapshot: &Snapshot, contents: &Contents) -> Result<Room, StatusError> {
        let namespace = contents.name.namespace();
        if snapshot.find("namespaces", "", namespace).is_some_and(|it| it.object_once().is_terminating()) {
            return Err(StatusError::new(Reason::Conflict, format!("namespace {namespace} is being deleted")));
        }
        let limit = barque_teams::limits::image_bytes(snapshot, namespace);
        aside(|| {
            quota::make_room(snapshot, contents, limit, self.config.collects_garbage(), self.pipeline.world().now())
        })
    }

    /// Deletes old images of the namespace for a new one that the `full` nodes have refused; false if none can go.
    pub(crate) async fn make_disk_room(&self, new: &Contents, full: &BTreeSet<String>) -> Result<bool, StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let now = self.pipeline.world().now();
        let evicted = aside(|| quota::make_disk_room(&snapshot, new, full, self.config.collects_garbage(), now))?;
        if evicted.is_empty() {
            return Ok(false);
        }
        if !self.delete_all(&snapshot, evicted.clone()).await? {
            return Err(contended());
        }
        log_evicted(&evicted);
        Ok(true)
    }

    /// The first node that accepts the image, and what it lacks. If none does, old images give way, once.
    async fn choose(&self, nodes: &[&Node], contents: &Contents) -> Result<(String, Vec<Position>), StatusError> {
        let (started, mut has_made_room) = (Instant::now(), false);
        loop {
            let (mut failures, mut full) = (Vec::<StatusError>::new(), BTreeSet::new());
            for node in nodes {
                match self.offer(&node.name, contents).await {
                    Ok(missing) => return Ok((node.name.clone(), missing)),
                    Err(error) if error.code == Code::InvalidArgument => return Err(error.into()),
                    Err(error) => {
                        full.extend((error.code == Code::ResourceExhausted).then(|| node.name.clone()));
                        failures.push(error.into());
                    }
                }
                if started.elapsed() > CHOICE_TIMEOUT {
                    break;
                }
            }
            if has_made_room || full.is_empty() || !self.make_disk_room(contents, &full).await? {
                let what = format!("no {} node can take the image {}", contents.platform, contents.name.repository());
                return Err(all_failed(&what, &failures));
            }
            has_made_room = true;
        }
    }

    async fn offer(&self, node: &str, contents: &Contents) -> Result<Vec<Position>, NodeError> {
        Agent::connect(&self.streams, node).await?.prepare(contents).await
    }

    /// Returns the images whose records it has deleted for this one.
    async fn record_upload(&self, user: &User, sent: &NewImage, node: &str) -> Result<Vec<Image>, StatusError> {
        let name = &sent.contents.name;
        for _ in 0..WRITE_ATTEMPTS {
            let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
            let Room { stale, evicted } = self.room(&snapshot, &sent.contents)?;
            if !stale.is_empty() {
                break;
            }
            // If there is a record, it has the same contents.
            let mut image = Image {
                sent: sent.clone(),
                user: printable(&user.name),
                shipped_at: self.pipeline.world().now().as_second(),
                attempt: snapshot.revision().0,
                namespace_uid: records::namespace_uid(&snapshot, name.namespace()),
                ..records::get(&snapshot, name)?.unwrap_or_else(|| Image::new(sent.clone()))
            };
            // Also a holder: it may have lost files, and then ceases to be one.
            image.receivers.insert(node.to_owned());
            let (mut preconditions, mut ops) = records::deletion(&snapshot, &evicted);
            let (none_added, added) = quota::guard(&snapshot, name.namespace());
            preconditions.extend([none_added, IMAGES.unchanged(&snapshot, &records::key(name))]);
            ops.extend([added, image.put()]);
            if self.propose(preconditions, ops).await? {
                return Ok(evicted);
            }
        }
        Err(contended())
    }
}
