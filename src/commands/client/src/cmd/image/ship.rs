//! Sends a local image to a cluster: begin, write what the node lacks, commit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::images::{ImageDefaults, NewImage, ShippedImage, Upload};
use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_admin::routes::{BeginImage, CommitImage, DeleteImage, GetImageDefaults, ListImages, Raw, WriteImage};
use barque_api::previous_release;
use barque_images::shipped::{Blob, Contents, Digest, Name};
use barque_model::backoff::Backoff;
use barque_process::errors::chain;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::chunks::{self, Chunk};
use super::error::ImageError;
use super::listener::digest_of;
use super::local::{Local, blocking};
use super::progress::Progress;
use super::source::Source;
use crate::cmd::output::bytes;
use crate::cmd::release::cluster::Cluster;

const MAX_RETRIES: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
/// As many as the masters consider for an upload.
const MAX_AVOIDED: usize = 16;
/// Chunks that are read and compressed ahead.
const QUEUED_CHUNKS: usize = 4;
const COMMIT_TIMEOUT: Duration = Duration::from_hours(1);
const CLEANUP: Options<'static> = Options::new(Duration::from_secs(10), Duration::ZERO);

/// The cluster's settings that commands follow. Every user may read them.
pub async fn defaults(remote: &Remote) -> Result<ImageDefaults, CallError> {
    Ok(remote.call(GetImageDefaults {}).await?.body)
}

/// Why an image is shipped.
#[derive(Clone, Copy)]
pub enum Purpose {
    /// For workloads that the user writes.
    Alone,
    /// For those of an apply, which keeps them on nodes of the image's architecture.
    Apply { dry_run: bool },
}

/// Returns once the image has all its copies. A dry run only finds its name, and has the cluster check it.
pub async fn ship(cluster: &Cluster, local: &Local, namespace: &str, purpose: Purpose) -> Result<Name, ImageError> {
    let list = cluster.remote.call(ListImages { namespace: namespace.to_owned() }).await?.body;
    let local = &local.variant_for(&list.platforms).await;
    check_platform(local, &list.platforms)?;
    let dry_run = matches!(purpose, Purpose::Apply { dry_run: true });
    let verb = if dry_run { "Checking" } else { "Shipping" };
    let progress = Progress::new(format!("{}{verb} {}", cluster.prefix, local.repository));
    let mut shipment = Shipment {
        cluster,
        local,
        purpose,
        source: Source::new(local),
        // No node has checked the others.
        known: list.items.into_iter().filter(|item| item.is_uploaded).collect(),
        avoid: Vec::new(),
        progress,
        warned: BTreeSet::new(),
        sent: 0,
        left: 0,
    };
    let mut contents = shipment.contents(namespace).await?;
    contents.check()?;
    if dry_run {
        shipment.begin(&contents, true).await?;
        return Ok(contents.name);
    }
    let mut outcome = shipment.deliver_or_delete(&contents).await;
    if matches!(outcome, Err(ImageError::Encoding)) {
        contents = shipment.own_contents(namespace).await?;
        outcome = shipment.deliver_or_delete(&contents).await;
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

/// The masters check this too, but only after the image was read, and they do not know the remedy.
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

/// The repository for a second encoding of an image. A record is never replaced, because a holder of it may return.
fn other_repository(repository: &str, layers: &[Blob]) -> String {
    let digests: String = layers.iter().map(|layer| layer.digest.as_str()).collect();
    format!("{repository}-{}", &digest_of(digests.as_bytes()).as_str()[..8])
}

/// The record to use among those of one image: one that nodes hold, and then the later encoding.
fn best_record<'a>(records: impl Iterator<Item = &'a ShippedImage>, repository: &str) -> Option<Contents> {
    let own = records.filter(|record| {
        let Contents { name, layers, .. } = &record.image.contents;
        name.repository() == repository || name.repository() == other_repository(repository, layers)
    });
    let best = own.max_by_key(|it| (!it.nodes.is_empty(), it.image.contents.name.repository() != repository));
    best.map(|record| record.image.contents.clone())
}

struct Shipment<'a> {
    cluster: &'a Cluster,
    local: &'a Local,
    purpose: Purpose,
    source: Source<'a>,
    /// The namespace's completed uploads.
    known: Vec<ShippedImage>,
    /// The nodes that have failed.
    avoid: Vec<String>,
    progress: Progress,
    warned: BTreeSet<String>,
    /// Like `left`, in bytes of the files.
    sent: u64,
    left: u64,
}

impl Shipment<'_> {
    fn note(&self, text: &str) {
        self.progress.clear();
        self.cluster.relay(text.replace(char::is_control, " "));
    }

    fn warn<'w>(&mut self, warnings: impl IntoIterator<Item = &'w String>) {
        for warning in warnings {
            if self.warned.insert(warning.clone()) {
                self.note(&format!("Warning: {warning}"));
            }
        }
    }

    /// The first encoding of an image wins, so that another Docker's does not change its name.
    async fn contents(&mut self, namespace: &str) -> Result<Contents, ImageError> {
        let local = self.local;
        // The platforms of a multi-platform image have one id.
        let same_id = self
            .known
            .iter()
            .filter(|record| record.image.source_id == local.id && record.image.contents.platform == local.platform);
        if let Some(contents) = best_record(same_id, &local.repository) {
            return Ok(contents);
        }
        self.progress.show("reading it from Docker");
        let held = self.known.iter().filter(|record| !record.nodes.is_empty());
        let layers = held.flat_map(|record| &record.image.contents.layers);
        let own = self.source.contents(namespace, layers.map(|it| (it.digest.clone(), it.size)).collect()).await?;
        let same_config = self.known.iter().filter(|record| record.image.contents.config == own.config);
        Ok(best_record(same_config, &local.repository).unwrap_or(own))
    }

    /// Contents that consist only of files which this Docker yields.
    async fn own_contents(&mut self, namespace: &str) -> Result<Contents, ImageError> {
        let mut own = self.source.contents(namespace, BTreeMap::new()).await?;
        if self.known.iter().any(|record| record.image.contents.name == own.name) {
            let repository = other_repository(&self.local.repository, &own.layers);
            let name = Name::new(namespace, &repository, &own.config.digest)?;
            self.note(&format!("Warning: {} gets the name {name}: {}", own.name, ImageError::Encoding));
            own.name = name;
        }
        Ok(own)
    }

    async fn begin(&mut self, contents: &Contents, dry_run: bool) -> Result<Upload, ImageError> {
        let mut image = NewImage::new(contents.clone(), self.local.id.clone(), self.local.command.clone());
        image.avoid.clone_from(&self.avoid);
        let upload = self.cluster.remote.call(BeginImage { dry_run, body: image }).await?.body;
        let is_about_architecture = |warning: &str| match &upload.architecture_warning {
            Some(marked) => marked == warning,
            None => previous_release::is_about_architecture(warning),
        };
        let selects_nodes = matches!(self.purpose, Purpose::Apply { .. });
        self.warn(upload.warnings.iter().filter(|warning| !(selects_nodes && is_about_architecture(warning))));
        Ok(upload)
    }

    async fn deliver_or_delete(&mut self, contents: &Contents) -> Result<Vec<String>, ImageError> {
        let outcome = self.deliver(contents).await;
        if outcome.is_err() {
            // If this fails too, the leader removes it later.
            drop(
                self.cluster
                    .remote
                    .call_with(DeleteImage { image: contents.name.to_string(), incomplete: true }, CLEANUP)
                    .await,
            );
        }
        outcome
    }

    /// Returns the nodes that hold the image.
    async fn deliver(&mut self, contents: &Contents) -> Result<Vec<String>, ImageError> {
        let mut begun = Ok(self.begin(contents, false).await?);
        let (mut retries, mut interrupted) = (0, BTreeSet::new());
        loop {
            let (node, error) = match begun {
                Ok(upload) => match self.finish(contents, &upload).await {
                    Ok(nodes) => return Ok(nodes),
                    Err(error) => (Some(upload.node), error),
                },
                Err(error) => (None, error),
            };
            // The masters choose an avoided node when no other is left, after they have tried to make room.
            let node = node.filter(|node| !self.avoid.contains(node) && self.avoid.len() < MAX_AVOIDED);
            if error.is_conflict() && node.is_some() {
                self.note(&format!("Warning: retrying the upload of {}: {}", self.local.repository, chain(&error)));
                self.avoid.extend(node);
            } else if error.is_temporary() && retries < MAX_RETRIES {
                self.note(&format!("Warning: resuming the upload of {}: {}", self.local.repository, chain(&error)));
                // After a node's first failure, the upload resumes there.
                self.avoid.extend(node.filter(|node| !interrupted.insert(node.clone())));
                sleep(BACKOFF.delay(retries)).await;
                retries += 1;
            } else {
                return Err(error);
            }
            begun = self.begin(contents, false).await;
        }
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
            let (reader, range) = (self.source.read(file).await?, rest.clone());
            let (sender, queue) = mpsc::channel(QUEUED_CHUNKS);
            let reading = blocking(move || Ok(chunks::cut(reader, range, |it| sender.blocking_send(it).is_ok())?));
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
            let request = WriteImage {
                image: name.to_string(),
                node: node.to_owned(),
                file: file.to_string(),
                offset: rest.start,
                gzip: chunk.is_gzip,
                body,
            };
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
            let request = CommitImage { image: name.to_string(), node: node.to_owned() };
            let state = self.cluster.remote.call(request).await?.body;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_encoding_is_used_unless_only_the_first_is_on_a_node() {
        let blob = Blob { digest: digest_of(b"file"), size: 4 };
        let second = other_repository("web", std::slice::from_ref(&blob));
        let record = |repository: &str, is_held: bool| {
            let name = Name::new("shop", repository, &blob.digest).unwrap();
            let contents =
                Contents { name, platform: "linux/amd64".into(), config: blob.clone(), layers: vec![blob.clone()] };
            let image = NewImage::new(contents, String::new(), String::new());
            let mut record = ShippedImage::new(image, String::new(), String::new());
            record.nodes.extend(is_held.then(|| "n1".to_owned()));
            record
        };
        let other = second.as_str();
        for (has_first, has_second, expected) in [(false, true, other), (true, true, other), (true, false, "web")] {
            let records = [record(other, has_second), record("web", has_first), record("web-worker", true)];
            assert_eq!(best_record(records.iter(), "web").unwrap().name.repository(), expected);
        }
    }
}
