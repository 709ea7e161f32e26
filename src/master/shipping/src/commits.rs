//! The end of an upload: Docker's verdict, and the second copy. It runs in the background on the master that was
//! asked. Every step can be repeated, so another master that is asked simply does the same.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_admin::images::Replication;
use barque_admin::volume_backups::size;
use barque_api::{Reason, StatusError};
use barque_images::shipped::Name;
use barque_store::{Store as _, aside};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tracing::{info, warn};

use crate::agents::{Agent, NodeError, all_failed};
use crate::records::{self, Image};
use crate::{Shipping, nodes, placement};

const WAIT: Duration = Duration::from_secs(5);
const BUSY_WAIT: Duration = Duration::from_secs(1);
const JOB_TIMEOUT: Duration = Duration::from_hours(2);
/// A success ages quickly. A failure stays, or a client that retries a 503 would start the job again for ever.
const KEEP_SUCCESS: Duration = Duration::from_secs(30);
const KEEP_FAILURE: Duration = Duration::from_hours(2);
const MAX_RUNNING: usize = 64;
const MAX_RUNNING_PER_NAMESPACE: usize = 8;
const MAX_JOBS: usize = 1_024;
/// The nodes that are tried for one copy.
const MAX_TARGETS: usize = 16;

type Outcome = Result<Replication, StatusError>;
/// The image, its node and [`Image::attempt`].
type Key = (Name, String, u64);

#[derive(Default)]
struct Progress {
    target: Mutex<Option<String>>,
    bytes: AtomicU64,
}

#[derive(Clone)]
struct Job {
    progress: Arc<Progress>,
    /// With the time until which it is kept.
    outcome: watch::Receiver<Option<(Outcome, Instant)>>,
}

#[derive(Default)]
pub struct Jobs(Mutex<HashMap<Key, Job>>);

impl Jobs {
    /// The job of a key, and whether this call has started it; `None` if too many run.
    fn join(&self, key: &Key, start: impl FnOnce() -> Job) -> Option<(Job, bool)> {
        let mut jobs = self.0.lock();
        let has_room = jobs.len() < MAX_JOBS;
        jobs.retain(|_, job| {
            let is_alive = job.outcome.has_changed().is_ok();
            job.outcome.borrow().as_ref().map_or(is_alive, |(_, until)| has_room && Instant::now() < *until)
        });
        if let Some(job) = jobs.get(key) {
            return Some((job.clone(), false));
        }
        let running = jobs.iter().filter(|(_, job)| job.outcome.borrow().is_none());
        let own = running.clone().filter(|(other, _)| other.0.namespace() == key.0.namespace()).count();
        if own >= MAX_RUNNING_PER_NAMESPACE || running.count() >= MAX_RUNNING {
            return None;
        }
        let job = start();
        jobs.insert(key.clone(), job.clone());
        Some((job, true))
    }
}

fn unfinished(progress: String) -> Replication {
    Replication { progress, ..Replication::default() }
}

impl Shipping {
    /// Starts or joins the job, and waits a little for it.
    pub(crate) async fn follow_commit(&self, image: Image, node: &str) -> Outcome {
        let key = (image.name().clone(), node.to_owned(), image.attempt);
        let Some((mut job, is_new)) = self.jobs.join(&key, || self.start_commit(image, node.to_owned())) else {
            sleep(BUSY_WAIT).await;
            return Ok(unfinished("waiting for other images".to_owned()));
        };
        // The stored receiver has seen no value, so this returns at once for a job that has ended.
        let _ = timeout(WAIT, job.outcome.changed()).await;
        let ended = job.outcome.borrow().clone();
        if let Some((outcome, _)) = ended {
            if is_new || outcome.is_ok() {
                self.jobs.0.lock().remove(&key);
            }
            return outcome;
        }
        let (target, bytes) = (job.progress.target.lock().clone(), job.progress.bytes.load(Ordering::Relaxed));
        Ok(unfinished(match target {
            Some(target) => format!("copying to node {target}: {}", size(bytes)),
            None => format!("loading on node {node}"),
        }))
    }

    fn start_commit(&self, image: Image, node: String) -> Job {
        let (sender, outcome) = watch::channel(None);
        let job = Job { progress: Arc::default(), outcome };
        let (master, progress) = (self.shared(), Arc::clone(&job.progress));
        tokio::spawn(async move {
            let outcome = timeout(JOB_TIMEOUT, master.run_commit(&image, &node, &progress)).await;
            let outcome =
                outcome.unwrap_or_else(|_| Err(StatusError::new(Reason::ServiceUnavailable, "the copy timed out")));
            match &outcome {
                Ok(done) => info!(image = %image.name(), user = %image.user, nodes = ?done.nodes, "shipped an image"),
                Err(error) => warn!(image = %image.name(), user = %image.user, %error, "shipping an image failed"),
            }
            let until = Instant::now() + if outcome.is_ok() { KEEP_SUCCESS } else { KEEP_FAILURE };
            sender.send_replace(Some((outcome, until)));
        });
        job
    }

    async fn run_commit(&self, image: &Image, node: &str, progress: &Progress) -> Outcome {
        let agent = Agent::connect(&self.streams, node).await?;
        // The node must check the contents that were charged, whatever a refused request has told it since.
        agent.prepare(image.contents()).await?;
        // A failed load ends the copy. A failed copy waits for the load, which may be its cause.
        let copy = async { Ok::<_, NodeError>(self.replicate(image, node, progress).await) };
        let done = match futures::future::try_join(agent.commit(image.name(), true), copy).await {
            Ok(((), copied)) => copied?,
            Err(error) => {
                if error.code == Code::ResourceExhausted {
                    self.make_room_for_load(image, node).await?;
                }
                return Err(error.into());
            }
        };
        let now = self.pipeline.world().now().as_second();
        let finish = |image: &mut Image| {
            // However long the upload took, the apply gets its time.
            if !image.is_uploaded {
                (image.is_uploaded, image.shipped_at) = (true, now);
            }
            image.sent.avoid.clear();
            for holder in &done.nodes {
                image.add_holder(holder);
            }
        };
        self.update(image, finish).await?;
        Ok(done)
    }

    /// A load takes more room than the files, so it is often refused first. If the sender has no other node left
    /// to try, old images give way, and its next attempt finds room.
    async fn make_room_for_load(&self, image: &Image, node: &str) -> Result<(), StatusError> {
        let tried: BTreeSet<String> = image.sent.avoid.iter().cloned().chain([node.to_owned()]).collect();
        let nodes = nodes::all(&self.store.view().snapshot());
        let platform = &image.contents().platform;
        if nodes.values().all(|it| !it.is_usable() || it.platform != *platform || tried.contains(&it.name)) {
            self.make_disk_room(image.contents(), &tried).await?;
        }
        Ok(())
    }

    /// A recorded holder is tried first, but counts only once it has confirmed its copy like any other node.
    /// A node that refuses is passed over like one that is down, and the leader makes the copy later.
    async fn replicate(&self, image: &Image, node: &str, progress: &Progress) -> Outcome {
        let snapshot = self.store.view().snapshot();
        let nodes = nodes::all(&snapshot);
        let namespace = image.name().namespace();
        let preferred = aside(|| self.preferred_nodes(&snapshot, namespace));
        let ranked = placement::ranked(&nodes, &preferred, &records::list(&snapshot, namespace)?, image.contents());
        drop(snapshot);
        let gone = || StatusError::new(Reason::ServiceUnavailable, format!("node {node} was deleted"));
        let mut holders = vec![nodes.get(node).ok_or_else(gone)?];
        let (sources, mut failures) = ([node.to_owned()], Vec::new());
        for target in placement::targets(&ranked, &holders) {
            if nodes::improves(&holders, target) && failures.len() < MAX_TARGETS {
                *progress.target.lock() = Some(target.name.clone());
                match self.copy_to(image, &sources, &target.name, &progress.bytes).await {
                    Ok(()) => holders.push(target),
                    Err(error) => failures.push(error),
                }
            }
        }
        *progress.target.lock() = None;
        let names = holders.iter().map(|node| node.name.clone()).collect();
        let mut done = Replication { is_done: true, nodes: names, ..Replication::default() };
        if nodes.values().any(|node| node.is_real() && nodes::improves(&holders, node)) {
            let place = if holders.len() < 2 { format!("on node {node}") } else { "in one zone".to_owned() };
            let what = format!("the image {} is only {place} until a copy can be made", image.name().repository());
            done.warnings.push(if failures.is_empty() {
                format!("{what}: the other nodes or zones are not ready")
            } else {
                all_failed(&what, &failures).message
            });
        }
        Ok(done)
    }
}
