//! Deletes the command's probes if it is interrupted. Each would use quota and block a drain until its deadline.
//!
//! That ends the process, so a command that has more to undo takes the signal over with a [`Deferral`].

use std::collections::BTreeMap;
use std::sync::Once;
use std::time::Duration;

use barque_admin::remote::Remote;
use futures::future::join_all;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::json;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::cmd::release::terminal::interruption;

/// A cluster that is down must not keep the command from ending.
const TIMEOUT: Duration = Duration::from_secs(3);

/// By path.
static PROBES: Mutex<BTreeMap<String, Remote>> = Mutex::new(BTreeMap::new());

static DEFERRED: Mutex<Option<CancellationToken>> = Mutex::new(None);

/// While it lives, a signal only cancels what it [runs](Self::run). Later signals are then ignored.
pub struct Deferral(CancellationToken);

impl Deferral {
    pub fn begin() -> Self {
        let token = CancellationToken::new();
        *DEFERRED.lock() = Some(token.clone());
        catch_signals();
        Self(token)
    }

    /// `None` if a signal has come, also before this call.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.0.cancelled() => None,
            done = work => Some(done),
        }
    }
}

impl Drop for Deferral {
    fn drop(&mut self) {
        *DEFERRED.lock() = None;
    }
}

/// Remembers a probe until it is [deleted](delete).
pub fn register(remote: &Remote, path: &str) {
    PROBES.lock().insert(path.to_owned(), remote.clone());
    catch_signals();
}

fn catch_signals() {
    static HANDLER: Once = Once::new();
    HANDLER.call_once(|| match interruption() {
        // A caught signal no longer ends the process, so this task does, for the rest of the command.
        Ok(interrupted) => drop(tokio::spawn(async move {
            let code = interrupted.await;
            let deferred = DEFERRED.lock().clone();
            if let Some(token) = deferred {
                token.cancel();
                return;
            }
            let probes = PROBES.lock().clone();
            drop(timeout(TIMEOUT, join_all(probes.iter().map(|(path, remote)| delete(remote, path)))).await);
            std::process::exit(code.into());
        })),
        Err(error) => tracing::debug!(%error, "cannot catch signals"),
    });
}

/// A Pod that remains ends by its deadline, and the next inspection deletes it.
pub async fn delete(remote: &Remote, path: &str) {
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0});
    drop(remote.json(Method::DELETE, path, Some(&options)).await);
    PROBES.lock().remove(path);
}
