//! `barque volume move`: drives a move through the phases of [`barque_api::volume_move`].
//!
//! It keeps no state of its own, so it can be killed at any point and run again.

pub mod api;
mod error;

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::{CheckVolume, CleanUpVolume, CopyVolume};
use barque_admin::volumes::{CheckMove, Progress};
use barque_api::volume_move::{MOVE, Move, Phase};
use barque_api::{Object, node_volumes};
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use self::api::{VOLUMES, claim_path, full_name, mounts, pod_path};
pub use self::error::VolumeError;
use crate::{Reporter, in_turn};

/// How long a volume may stay busy, and a Pod may outlast its grace period.
const BUSY_TIMEOUT: Duration = Duration::from_secs(90);
/// A master reports progress every second.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(1);

/// Moves a claim's data to the node `to`, or with `cancel` undoes that. Returns the volume as it is then.
pub async fn relocate(
    remote: &Remote,
    namespace: &str,
    claim: &str,
    to: Option<&str>,
    cancel: bool,
    output: &dyn Reporter,
) -> Result<Object, VolumeError> {
    let name = format!("{namespace}/{claim}");
    let claim = api::get(remote, &claim_path(namespace, claim)).await?;
    let mover = Mover { remote, output, claim: claim.ok_or(VolumeError::NoClaim(name))? };
    let recorded = Move::of(&mover.volume().await?);
    if let Some(other) = &recorded
        && other.phase != Phase::Cancelled
        && to.is_some_and(|to| to != other.to)
    {
        return Err(VolumeError::OtherMove(other.to.clone()));
    }
    match to.filter(|_| !cancel) {
        Some(to) => mover.move_to(to, recorded).await?,
        None => mover.cancel(recorded).await?,
    }
    mover.volume().await
}

struct Mover<'a> {
    remote: &'a Remote,
    output: &'a dyn Reporter,
    claim: Object,
}

impl Mover<'_> {
    fn volume_name(&self) -> &str {
        self.claim.text(&["spec", "volumeName"])
    }

    /// The claim's volume as it is now.
    async fn volume(&self) -> Result<Object, VolumeError> {
        let volume = match self.volume_name() {
            "" => None,
            name => api::get(self.remote, &format!("{VOLUMES}/{name}")).await?,
        };
        let is_ours = |volume: &Object| {
            node_volumes::node(volume).is_some() && volume.text(&["spec", "claimRef", "uid"]) == self.claim.uid()
        };
        volume.filter(is_ours).ok_or_else(|| VolumeError::NotNodeLocal(full_name(&self.claim)))
    }

    /// Replaces the recorded move if it is still `from`.
    async fn record(&self, from: Option<&Move>, to: Option<&Move>) -> Result<(), VolumeError> {
        for _ in 0..=Pace::MAX_CONFLICTS {
            let mut volume = self.volume().await?;
            // A move that has not begun yet was planned for the volume's node of that time.
            let has_left = from.is_none() && to.is_some_and(|to| node_volumes::node(&volume) != Some(to.from.as_str()));
            if Move::of(&volume).as_ref() != from || has_left {
                break;
            }
            match to {
                Some(to) => volume = to.applied_to(&volume),
                None => {
                    volume.remove(&["metadata", "annotations", MOVE]);
                }
            }
            let (path, body) = (format!("{VOLUMES}/{}", self.volume_name()), Value::Object(volume.0));
            match self.remote.send(Method::PUT, &path, Some(&body)).await {
                Ok(_) => return Ok(()),
                Err(RemoteError::Refused { code: 409, .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(VolumeError::Superseded)
    }

    async fn move_to(&self, to: &str, mut recorded: Option<Move>) -> Result<(), VolumeError> {
        if let Some(cancelled) = recorded.take_if(|it| it.phase == Phase::Cancelled) {
            self.cancel(Some(cancelled)).await?;
        }
        let mut moving = match recorded {
            Some(moving) => moving,
            None => {
                let volume = self.volume().await?;
                if node_volumes::node(&volume) == Some(to) {
                    return Ok(());
                }
                self.begin(to).await?
            }
        };
        if moving.phase == Phase::Copying {
            moving = self.copy_and_switch(moving).await.map_err(|error| match error {
                VolumeError::Superseded => VolumeError::Superseded,
                other => VolumeError::Unfinished(Box::new(other)),
            })?;
        }
        if !moving.from_identity.is_empty() {
            self.output.note(&format!("Deleting the old directory on node {}", moving.from));
        }
        let removed = self.step_when_idle(&moving).await;
        removed.map_err(|error| VolumeError::SourceRemains { node: moving.from.clone(), source: Box::new(error) })?;
        self.record(Some(&moving), None).await
    }

    /// Checks all that can be checked before a Pod is stopped, and records the move.
    async fn begin(&self, to: &str) -> Result<Move, VolumeError> {
        if self.claim.is_terminating() {
            return Err(VolumeError::Deleting(full_name(&self.claim)));
        }
        if self.claim.owner_references().iter().any(|owner| owner.kind == "Pod") {
            return Err(VolumeError::OwnedByPod(full_name(&self.claim)));
        }
        let request = || CheckVolume { name: self.volume_name().to_owned(), body: CheckMove { to: to.to_owned() } };
        let moving = in_turn(self.output, async || self.remote.call(request()).await).await?.body;
        if moving.from_identity.is_empty() {
            self.output.note(&format!("Node {to} has the data from an earlier move or restore, so nothing is copied"));
        }
        for pod in self.running_pods().await? {
            self.evict(&pod, true).await?;
        }
        self.record(None, Some(&moving)).await?;
        Ok(moving)
    }

    /// Always copies afresh: the source has been out of sight since an earlier attempt.
    async fn copy_and_switch(&self, earlier: Move) -> Result<Move, VolumeError> {
        let moving = Move { attempt: earlier.attempt + 1, ..earlier.clone() };
        self.record(Some(&earlier), Some(&moving)).await?;
        self.stop_pods(&moving).await?;
        if !moving.from_identity.is_empty() {
            self.output
                .note(&format!("Copying and verifying the data from node {} to node {}", moving.from, moving.to));
        }
        self.step_when_idle(&moving).await?;
        let switched = Move { phase: Phase::Switched, ..moving.clone() };
        self.record(Some(&moving), Some(&switched)).await?;
        Ok(switched)
    }

    async fn cancel(&self, recorded: Option<Move>) -> Result<(), VolumeError> {
        let Some(recorded) = recorded else { return Ok(()) };
        if recorded.phase == Phase::Switched {
            return Err(VolumeError::AlreadySwitched(recorded.to));
        }
        let cancelled = Move { phase: Phase::Cancelled, ..recorded.clone() };
        self.record(Some(&recorded), Some(&cancelled)).await?;
        // A dead target must not prevent a move to another node.
        if let Err(error) = self.step_when_idle(&cancelled).await {
            let (node, path, name) = (&cancelled.to, &cancelled.to_path, self.volume_name());
            let why = barque_process::errors::chain(&error);
            self.output.warn(&format!("node {node} may keep a copy in {path}, or in .{name}.partial beside it: {why}"));
        }
        self.record(Some(&cancelled), None).await
    }

    /// The Pods that a node may be running on the claim.
    async fn running_pods(&self) -> Result<Vec<Object>, VolumeError> {
        let mut pods = api::list(self.remote, &format!("/api/v1/namespaces/{}/pods", self.claim.namespace())).await?;
        pods.retain(|pod| {
            mounts(pod, &self.claim)
                && !pod.text(&["spec", "nodeName"]).is_empty()
                && !matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
        });
        Ok(pods)
    }

    async fn evict(&self, pod: &Object, dry_run: bool) -> Result<(), VolumeError> {
        if pod.is_terminating() {
            return Ok(());
        }
        if pod.controller().is_none() {
            return Err(VolumeError::BarePod(full_name(pod)));
        }
        let mut options = json!({"preconditions": {"uid": pod.uid()}});
        if dry_run {
            options["dryRun"] = json!(["All"]);
        }
        let metadata = json!({"namespace": pod.namespace(), "name": pod.name()});
        let eviction =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options});
        match self.remote.send(Method::POST, &format!("{}/eviction", pod_path(pod)), Some(&eviction)).await {
            Ok(_) | Err(RemoteError::Refused { code: 404 | 409, .. }) => Ok(()),
            Err(error @ RemoteError::Refused { code: 429, .. }) => {
                Err(VolumeError::Eviction { pod: full_name(pod), source: Box::new(error) })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Evicts those of `pods` that the move holds. The record is read after them, so that
    /// Pods which have started since another command cancelled or finished the move are spared.
    async fn evict_held(&self, pods: &[Object], moving: &Move) -> Result<(), VolumeError> {
        if Move::of(&self.volume().await?).as_ref() != Some(moving) {
            return Err(VolumeError::Superseded);
        }
        for pod in pods {
            if moving.holds_pods_on(pod.text(&["spec", "nodeName"])) {
                self.evict(pod, false).await?;
            }
        }
        Ok(())
    }

    /// Evicts the Pods and waits until they are gone. The scheduler holds their replacements.
    async fn stop_pods(&self, moving: &Move) -> Result<(), VolumeError> {
        let (begun, mut pods) = (Instant::now(), self.running_pods().await?);
        let grace = pods.iter().filter_map(|pod| pod.integer(&["spec", "terminationGracePeriodSeconds"])).max();
        let limit = BUSY_TIMEOUT + Duration::from_secs(grace.unwrap_or(0).unsigned_abs());
        for pod in &pods {
            self.output.note(&format!("Stopping Pod {}", full_name(pod)));
        }
        let mut pace = Pace::slow();
        while let Some(first) = pods.first() {
            if begun.elapsed() > limit {
                return Err(VolumeError::StillRunning(full_name(first)));
            }
            self.evict_held(&pods, moving).await?;
            pace.pause().await;
            pods = self.running_pods().await?;
        }
        Ok(())
    }

    /// Repeats a step while an agent still finds the volume in use.
    async fn step_when_idle(&self, moving: &Move) -> Result<(), VolumeError> {
        let deadline = Instant::now() + BUSY_TIMEOUT;
        let mut pace = Pace::slow();
        loop {
            let result = self.step(moving).await;
            self.output.copied(None);
            match result {
                Err(VolumeError::Busy(_)) if Instant::now() < deadline => {
                    // A scheduler that had not seen the move yet may have bound a Pod to the source.
                    let pods = self.running_pods().await?;
                    self.evict_held(&pods, moving).await?;
                    pace.pause().await;
                }
                result => return result,
            }
        }
    }

    /// Has a master carry out the recorded step, and follows its progress.
    async fn step(&self, moving: &Move) -> Result<(), VolumeError> {
        let (name, body) = (self.volume_name().to_owned(), moving.clone());
        let mut response = if moving.phase == Phase::Copying {
            self.remote.stream(CopyVolume { name, body }).await?
        } else {
            self.remote.stream(CleanUpVolume { name, body }).await?
        };
        let mut buffer: Vec<u8> = Vec::new();
        while let Ok(Ok(Some(chunk))) = timeout(SILENCE_TIMEOUT, response.chunk()).await {
            buffer.extend_from_slice(&chunk);
            while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = buffer.drain(..=end).collect();
                match serde_json::from_slice::<Progress>(&line)? {
                    Progress::Running { bytes: 0 } => {}
                    Progress::Running { bytes } => self.output.copied(Some(bytes)),
                    Progress::Done => return Ok(()),
                    Progress::Busy { message } => return Err(VolumeError::Busy(message)),
                    Progress::Failed { message } => return Err(VolumeError::Step(message)),
                }
            }
        }
        Err(VolumeError::Interrupted)
    }
}
