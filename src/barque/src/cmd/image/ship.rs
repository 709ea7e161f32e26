//! Sends a local image to a cluster: begin, write what the node lacks, commit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::images::{ImageDefaults, ImageList, NewImage, Upload};
use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_admin::routes::{BeginImage, CommitImage, DeleteImage, GetImageDefaults, ListImages, Raw, WriteImage};
use barque_images::saved::Saved;
use barque_images::shipped::{Blob, Contents, Digest, Name};
use barque_model::backoff::Backoff;
use barque_process::errors::chain;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::chunks::{self, Chunk};
use super::error::ImageError;
use super::local::{Local, blocking};
use super::progress::Progress;
use crate::cmd::output::bytes;
use crate::cmd::release::cluster::Cluster;

const MAX_RETRIES: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
/// Chunks that are read and compressed ahead.
const QUEUED_CHUNKS: usize = 4;
const COMMIT_TIMEOUT: Duration = Duration::from_hours(1);
const CLEANUP: Options<'static> = Options::new(Duration::from_secs(10), Duration::ZERO);

/// `None` if the masters know nothing of shipped and pinned images. Every user may use this route, so a 403 is how
/// they refuse an unknown URL.
pub async fn defaults(remote: &Remote) -> Result<Option<ImageDefaults>, CallError> {
    match remote.call(GetImageDefaults::request()).await {
        Err(CallError::TooOld { .. } | CallError::Refused { code: 403 | 404, .. }) => Ok(None),
        reply => Ok(Some(reply?.body)),
    }
}

/// Returns once the image has all its copies. A dry run only finds its name, and has the cluster check it.
pub async fn ship(cluster: &Cluster, local: &Local, namespace: &str, dry_run: bool) -> Result<Name, ImageError> {
    let list = cluster.remote.call(ListImages::request(namespace.to_owned())).await?.body;
    check_platform(local, &list.platforms)?;
    let verb = if dry_run { "Checking" } else { "Shipping" };
    let progress = Progress::new(format!("{}{verb} {}", cluster.prefix, local.repository));
    let mut shipment = Shipment { cluster, local, saved: None, progress, warned: BTreeSet::new(), sent: 0, left: 0 };
    let contents = shipment.contents(namespace, list).await?;
    contents.check()?;
    if dry_run {
        shipment.begin(&contents, true).await?;
        return Ok(contents.name);
    }
    let outcome = shipment.deliver(&contents).await;
    if outcome.is_err() {
        // If this fails too, the leader removes it later.
        drop(cluster.remote.call_with(DeleteImage::request(contents.name.to_string(), true), CLEANUP).await);
    }
    let place = match outcome?.as_slice() {
        // The nodes are simulated, as a warning has said.
        [] => return Ok(contents.name),
        [node] => node.clone(),
        [nodes @ .., last] => format!("{} and {last}", nodes.join(", ")),
    };
    // A resumed upload may have sent a part twice.
    let (sent, size) = (bytes(shipment.sent.min(contents.size())), bytes(contents.size()));
    shipment.note(&format!("Shipped {}: sent {sent} of {size}; it is on {place}.", local.repository));
    Ok(contents.name)
}

/// The masters check this too, but only after a `docker save`, and they do not know the remedy.
fn check_platform(local: &Local, platforms: &[String]) -> Result<(), ImageError> {
    match platforms {
        [nodes] if *nodes != local.platform => {
            let remedy = match &local.service {
                Some(service) => format!("give the service {service} the line `platform: {nodes}`"),
                None => format!("build or pull it with --platform {nodes}"),
            };
            Err(ImageError::Platform { image: local.platform.clone(), nodes: nodes.clone(), remedy })
        }
        _ => Ok(()),
    }
}

struct Shipment<'a> {
    cluster: &'a Cluster,
    local: &'a Local,
    saved: Option<Arc<Saved>>,
    progress: Progress,
    warned: BTreeSet<String>,
    /// Like `left`, in bytes before compression.
    sent: u64,
    left: u64,
}

impl Shipment<'_> {
    fn note(&self, text: &str) {
        self.progress.clear();
        self.cluster.note(text.replace(char::is_control, " "));
    }

    fn warn(&mut self, warnings: &[String]) {
        for warning in warnings {
            if self.warned.insert(warning.clone()) {
                self.note(&format!("Warning: {warning}"));
            }
        }
    }

    async fn saved(&mut self) -> Result<Arc<Saved>, ImageError> {
        if let Some(saved) = &self.saved {
            return Ok(Arc::clone(saved));
        }
        self.progress.show("reading it from Docker");
        let saved = Arc::new(self.local.save().await?);
        self.saved = Some(Arc::clone(&saved));
        Ok(saved)
    }

    /// Only records of completed uploads are relied on: no node has checked the others.
    async fn contents(&mut self, namespace: &str, list: ImageList) -> Result<Contents, ImageError> {
        let mut sizes = BTreeMap::new();
        for known in list.items.into_iter().filter(|item| item.is_uploaded).map(|item| item.image) {
            if known.source_id == self.local.id && known.contents.name.repository() == self.local.repository {
                return Ok(known.contents);
            }
            sizes.extend(known.contents.layers.into_iter().map(|layer| (layer.digest, layer.size)));
        }
        let saved = self.saved().await?;
        let name = Name::new(namespace, &self.local.repository, &saved.config().digest)?;
        blocking(move || {
            let mut layers = Vec::new();
            for digest in saved.layers() {
                let size = sizes.get(digest).copied().map_or_else(|| saved.size(digest), Ok)?;
                layers.push(Blob::new(digest.clone(), size));
            }
            Ok(Contents::new(name, saved.platform().to_owned(), saved.config(), layers))
        })
        .await
    }

    async fn begin(&mut self, contents: &Contents, dry_run: bool) -> Result<Upload, ImageError> {
        let image = NewImage::new(contents.clone(), self.local.id.clone(), self.local.command.clone());
        let upload = self.cluster.remote.call(BeginImage::request(dry_run, image)).await?.body;
        self.warn(&upload.warnings);
        Ok(upload)
    }

    /// Returns the nodes that hold the image.
    async fn deliver(&mut self, contents: &Contents) -> Result<Vec<String>, ImageError> {
        let upload = self.begin(contents, false).await?;
        let mut outcome = self.finish(contents, &upload).await;
        for retry in 0..MAX_RETRIES {
            let Some(error) = outcome.as_ref().err().filter(|error| error.is_temporary()) else { break };
            self.note(&format!("Warning: resuming the upload of {}: {}", self.local.repository, chain(error)));
            sleep(BACKOFF.delay(retry)).await;
            outcome = match self.begin(contents, false).await {
                Ok(upload) => self.finish(contents, &upload).await,
                Err(error) => Err(error),
            };
        }
        outcome
    }

    async fn finish(&mut self, contents: &Contents, upload: &Upload) -> Result<Vec<String>, ImageError> {
        if upload.node.is_empty() {
            return Ok(Vec::new());
        }
        let sizes = contents.files();
        let missing = upload.missing.iter().filter_map(|it| Some((&it.file, it.offset..*sizes.get(&it.file)?)));
        self.left = missing.clone().map(|(_, rest)| rest.end.saturating_sub(rest.start)).sum();
        for (file, rest) in missing {
            self.write(&contents.name, &upload.node, file, rest).await?;
        }
        self.commit(&contents.name, &upload.node).await
    }

    /// Sends the rest of a file, from wherever the node asks, as long as that is further on.
    async fn write(&mut self, name: &Name, node: &str, file: &Digest, mut rest: Range<u64>) -> Result<(), ImageError> {
        loop {
            let (saved, digest, range) = (self.saved().await?, file.clone(), rest.clone());
            let (sender, queue) = mpsc::channel(QUEUED_CHUNKS);
            let reading = blocking(move || {
                Ok(chunks::cut(saved.read(&digest)?, range, |chunk| sender.blocking_send(chunk).is_ok())?)
            });
            let ((), offset) = tokio::try_join!(reading, self.send(name, node, file, rest.clone(), queue))?;
            if offset >= rest.end {
                return Ok(());
            }
            if offset <= rest.start {
                return Err(ImageError::Stalled { node: node.to_owned() });
            }
            rest.start = offset;
        }
    }

    /// Returns the node's offset, once the file is whole or no later chunk begins there.
    async fn send(
        &mut self,
        name: &Name,
        node: &str,
        file: &Digest,
        mut rest: Range<u64>,
        mut queue: mpsc::Receiver<Chunk>,
    ) -> Result<u64, ImageError> {
        while let Some(chunk) = queue.recv().await.filter(|chunk| chunk.range.start <= rest.start) {
            let length = chunk.range.end - chunk.range.start;
            self.left = self.left.saturating_sub(length);
            // Another upload of the same layer is ahead.
            if chunk.range.start < rest.start {
                continue;
            }
            let body = Raw(chunk.bytes.into());
            let request = WriteImage::request(
                name.to_string(),
                node.to_owned(),
                file.to_string(),
                rest.start,
                chunk.is_gzip,
                body,
            );
            rest.start = self.cluster.remote.call(request).await?.body.offset;
            self.sent += length;
            self.progress.show(&format!("{} of {}", bytes(self.sent), bytes(self.sent + self.left)));
            if rest.is_empty() {
                break;
            }
        }
        Ok(rest.start)
    }

    async fn commit(&mut self, name: &Name, node: &str) -> Result<Vec<String>, ImageError> {
        let started = Instant::now();
        self.progress.show(&format!("loading it on {node}"));
        let mut pace = Pace::quick();
        loop {
            let state = self.cluster.remote.call(CommitImage::request(name.to_string(), node.to_owned())).await?.body;
            self.warn(&state.warnings);
            if state.is_done {
                return Ok(state.nodes);
            }
            if started.elapsed() >= COMMIT_TIMEOUT {
                return Err(ImageError::TimedOut { progress: state.progress });
            }
            self.progress.show(&state.progress);
            pace.pause().await;
        }
    }
}
