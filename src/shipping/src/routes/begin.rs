//! The beginning of an upload. A node accepts the image before it is recorded, so a refusal leaves no record.

use std::time::Duration;

use barque_admin::images::{NewImage, Position, Upload};
use barque_admin::routes::BeginImage;
use barque_api::{Reason, StatusError};
use barque_apiserver::{Consistency, User};
use barque_images::shipped::Contents;
use barque_store::{Snapshot, aside};
use tokio::time::Instant;
use tonic::Code;
use tracing::info;

use super::invalid;
use crate::agents::{Agent, NodeError, all_failed};
use crate::nodes::{self, Node};
use crate::quota::{self, Room};
use crate::records::{self, IMAGES, Image, printable};
use crate::{Shipping, WRITE_ATTEMPTS, contended, placement, rights};

const MAX_CANDIDATES: usize = 16;
/// No further node is tried after this, so that the reasons reach the client before the request times out.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(25);

impl Shipping {
    pub(crate) async fn begin_image(&self, user: &User, request: BeginImage) -> Result<Upload, StatusError> {
        let NewImage { contents, source_id, command, .. } = request.body;
        let sent = NewImage::new(contents, printable(&source_id), printable(&command));
        let (contents, namespace) = (&sent.contents, sent.contents.name.namespace());
        rights::may_ship(&self.pipeline, user, namespace).await?;
        contents.check().map_err(invalid)?;

        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let (nodes, mut upload) = (nodes::all(&snapshot), Upload::default());
        let stale = self.room(&snapshot, contents)?.stale;
        if nodes::are_simulated(&nodes) {
            upload.warnings.push("all nodes are simulated, so no image is shipped".to_owned());
            return Ok(upload);
        }
        upload.warnings = placement::check_platform(&nodes, contents)?;
        if request.dry_run {
            return Ok(upload);
        }
        if !self.delete_all(&snapshot, stale).await? {
            return Err(contended());
        }
        let preferred = aside(|| self.preferred_nodes(&snapshot, namespace));
        let mut candidates = placement::ranked(&nodes, &preferred, &records::list(&snapshot, namespace)?, contents);
        candidates.retain(|node| node.platform == contents.platform);
        candidates.truncate(MAX_CANDIDATES);
        (upload.node, upload.missing) = self.choose(candidates, contents).await?;
        let evicted = self.record_upload(user, &sent, &upload.node).await?;
        for image in &evicted {
            info!(image = %image.name(), "deleted an unused shipped image to make room");
        }
        self.discard(evicted).await;
        Ok(upload)
    }

    fn room(&self, snapshot: &Snapshot, contents: &Contents) -> Result<Room, StatusError> {
        let namespace = contents.name.namespace();
        if snapshot.find("namespaces", "", namespace).is_some_and(|it| it.object_once().is_terminating()) {
            return Err(StatusError::new(Reason::Conflict, format!("namespace {namespace} is being deleted")));
        }
        let limit = barque_teams::limits::image_bytes(snapshot, namespace);
        aside(|| quota::make_room(snapshot, contents, limit, self.pipeline.world().now()))
    }

    /// The first node that accepts the image, and what it lacks.
    async fn choose(&self, nodes: Vec<&Node>, contents: &Contents) -> Result<(String, Vec<Position>), StatusError> {
        let (started, mut failures) = (Instant::now(), Vec::<StatusError>::new());
        for node in nodes {
            match self.offer(&node.name, contents).await {
                Ok(missing) => return Ok((node.name.clone(), missing)),
                Err(error) if error.code == Code::InvalidArgument => return Err(error.into()),
                Err(error) => failures.push(error.into()),
            }
            if started.elapsed() > CHOICE_TIMEOUT {
                break;
            }
        }
        let what = format!("no {} node can take the image {}", contents.platform, contents.name.repository());
        Err(all_failed(&what, &failures))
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
