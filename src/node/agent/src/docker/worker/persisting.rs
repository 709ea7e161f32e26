//! Loads and saves a worker's [`Checkpoint`].

use std::io;

use barque_process::blocking::{WRITE_TIMEOUT, write_within};
use tokio::task::spawn_blocking;

use super::*;
use crate::checkpoint::Checkpoint;
use crate::pods::files::Wish;

/// Pause after a failed write, as on a full disk. The Pod runs on meanwhile.
const RETRY: Duration = Duration::from_secs(30);

/// What is on disk.
#[derive(Default)]
pub(super) struct Saved {
    checkpoint: Option<Checkpoint>,
    tokens: BTreeMap<Wish, String>,
    failed_at: Option<Instant>,
}

impl Worker {
    /// Starts over from what is on disk.
    pub(super) async fn load_checkpoint(&mut self) {
        (self.memory, self.seen, self.tokens, self.interruptions, self.saved) = Default::default();
        let desired = self.latest();
        let dir = volumes::pod_dir(&self.shared.engine.data_dir, desired.uid());
        match spawn_blocking(move || Checkpoint::load(&dir)).await.unwrap_or_else(|error| Err(io::Error::other(error)))
        {
            Ok(None) => {}
            Ok(Some(checkpoint)) => {
                let tokens = self.shared.state_key.get().zip(checkpoint.tokens.as_ref());
                self.tokens = tokens.and_then(|(key, text)| PodTokens::decrypt(key, text)).unwrap_or_default();
                self.interruptions.clone_from(&checkpoint.interruptions);
                self.seen = checkpoint.clone().restore(&mut self.memory);
                self.saved = Saved { checkpoint: Some(checkpoint), tokens: self.tokens.by_wish(), failed_at: None };
            }
            Err(error) => {
                tracing::warn!(pod = desired.full_name(), %error, "cannot read the checkpoint; using the Pod's status");
            }
        }
        self.renew_restored_tokens(&desired).await;
    }

    /// Writes the checkpoint if it has changed.
    pub(super) async fn save_checkpoint(&mut self, desired: &Desired) {
        if desired.removed || self.saved.failed_at.is_some_and(|at| at.elapsed() < RETRY) {
            return;
        }
        let tokens = self.tokens.by_wish();
        // The engine knows the sandbox, and the sandbox the start time.
        let is_empty = tokens.is_empty()
            && self.seen.containers.is_empty()
            && self.memory.verdict.is_none()
            && self.interruptions.is_empty();
        if is_empty && self.saved.checkpoint.is_none() {
            return;
        }
        let encrypted = match &self.saved.checkpoint {
            Some(saved) if tokens == self.saved.tokens => saved.tokens.clone(),
            _ => self.shared.state_key.get().map(|key| self.tokens.encrypt(key)),
        };
        let checkpoint = Checkpoint::of(&self.seen, &self.memory, encrypted, self.interruptions.clone());
        if self.saved.checkpoint.as_ref() == Some(&checkpoint) {
            return;
        }
        let dir = volumes::pod_dir(&self.shared.engine.data_dir, desired.uid());
        let (path, save) = (dir.clone(), move || checkpoint.save(&dir).map(|()| checkpoint));
        let written = spawn_blocking(move || write_within(&path, WRITE_TIMEOUT, save)).await;
        match written.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(checkpoint) => self.saved = Saved { checkpoint: Some(checkpoint), tokens, failed_at: None },
            Err(error) => {
                tracing::warn!(pod = desired.full_name(), %error, "cannot write the checkpoint; will retry");
                self.saved.failed_at = Some(Instant::now());
            }
        }
    }
}
