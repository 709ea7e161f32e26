//! Renews a Pod's tokens in the background, so that unreachable masters hold up
//! neither probes nor restarts.

use super::*;

/// How long a restarted agent waits for fresh tokens before it uses the saved ones.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(2);

impl Worker {
    /// Replaces tokens from the checkpoint, which may have expired, if a master responds at once.
    pub(super) async fn renew_restored_tokens(&mut self, desired: &Desired) {
        let Some(source) = self.shared.tokens.get() else { return };
        if !already_terminal(desired) && !self.tokens.by_wish().is_empty() {
            let node = self.shared.site.read().node.clone();
            let renewal = self.tokens.refresh(source.as_ref(), &node, desired, Instant::now());
            // What is left over is still due.
            let _ = tokio::time::timeout(RESTORE_TIMEOUT, renewal).await;
        }
    }

    /// Starts a renewal if one is due.
    pub(super) fn renew_tokens(&mut self, desired: &Arc<Desired>) {
        let Some(source) = self.shared.tokens.get().filter(|_| self.needs_tokens(desired)).cloned() else { return };
        let Some(mut tokens) = self.tokens.begin_renewal(Instant::now()) else { return };
        if self.renewal.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let node = self.shared.site.read().node.clone();
        let (desired, answers) = (Arc::clone(desired), self.answers.0.clone());
        self.renewal = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            // A token that is missing altogether is reported when volumes are written.
            let _ = tokens.refresh(source.as_ref(), &node, &desired, Instant::now()).await;
            let _ = answers.send(Answer::Renewed(tokens)).await;
        })));
    }

    /// Takes in the result of a renewal.
    pub(super) async fn renewed(&mut self, desired: &Desired, tokens: PodTokens) {
        let changed = self.tokens.end_renewal(tokens, Instant::now());
        if changed && self.memory.volumes.usable() && self.needs_tokens(desired) {
            self.write_volumes(desired).await;
        }
    }

    fn needs_tokens(&self, desired: &Desired) -> bool {
        let phase = self.memory.status.as_ref().and_then(|status| status.phase.as_deref());
        let has_ended = already_terminal(desired) || matches!(phase, Some("Succeeded" | "Failed"));
        !desired.removed && (!has_ended || self.seen.any_running())
    }
}
