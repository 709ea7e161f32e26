//! Whether this node's new sandboxes are mounted namespaces or containers (RFD 0028).

pub(super) mod lifetime;
mod shim;
mod trial;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use barque_process::errors::chain;
use bollard::errors::Error;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

pub(super) use self::trial::Host;
use self::trial::{Daemon, Obstacle};
use super::DockerRuntime;
use crate::engine::namespaces::{Mounts, is_mounted, live};
use crate::engine::{Engine, labels};
use crate::threads::aside;
use crate::volumes::NAMESPACES;

const UPKEEP_PERIOD: Duration = Duration::from_mins(1);
/// For a trial, and again for its removal. New sandboxes wait meanwhile.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a verdict against mounted namespaces holds if dockerd stays the same.
const RETRY_PERIOD: Duration = Duration::from_mins(10);

/// What a new sandbox needs to know of an engine that has passed the trial.
#[derive(Clone)]
pub(super) struct Passed {
    pub dockerd: String,
    pub shm_bytes: i64,
}

struct Verdict {
    daemon: Option<Daemon>,
    at: Instant,
    passed: Option<Passed>,
    /// The trial has failed, and not for a passing reason such as a full disk.
    is_refusal: bool,
    /// The engine was expected to pass.
    is_fault: bool,
    text: String,
}

/// See the module.
#[derive(Default)]
pub(super) struct Namespaces {
    is_enabled: AtomicBool,
    /// Locked during a trial.
    verdict: Mutex<Option<Verdict>>,
    pub live_restore: lifetime::LiveRestore,
}

impl Namespaces {
    /// `None` if a new sandbox must be a container. Runs a trial if dockerd or its configuration has changed.
    pub async fn check(&self, host: Host<'_>) -> Option<Passed> {
        self.judge(host, Duration::MAX).await
    }

    /// Whether the option is on, but the last trial has failed.
    pub fn has_failed(&self) -> bool {
        self.verdict.try_lock().is_ok_and(|verdict| verdict.as_ref().is_some_and(|it| it.is_refusal))
    }

    async fn judge(&self, host: Host<'_>, retry_after: Duration) -> Option<Passed> {
        if !self.is_enabled.load(Ordering::Relaxed) {
            return None;
        }
        let socket = host.socket.clone();
        let daemon = match aside(move || Ok(Daemon::find(&socket))).await {
            Ok(daemon) => daemon,
            // The thread has failed, which says nothing about the engine, so the verdict stays.
            Err(error) => {
                tracing::warn!(%error, "cannot inspect dockerd's process; new sandboxes are containers meanwhile");
                return None;
            }
        };
        let mut verdict = self.verdict.lock().await;
        if let Some(known) = verdict.as_ref()
            && known.daemon == daemon
            && (known.passed.is_some() || known.at.elapsed() < retry_after)
        {
            return known.passed.clone();
        }
        let result = match &daemon {
            Some(daemon) => Box::pin(try_engine(&host, daemon)).await,
            None => Err(Obstacle::Unsupported("cannot inspect dockerd's process")),
        };
        let text = match &result {
            Ok(_) => "mounted namespaces".to_owned(),
            Err(obstacle) => format!("containers: {}", chain(obstacle).replace('\n', " ")),
        };
        let is_fault = !matches!(result, Ok(_) | Err(Obstacle::Unsupported(_)));
        if verdict.as_ref().is_none_or(|known| known.text != text) {
            publish(&host.engine.data_dir, &text, is_fault).await;
        }
        let has_failed_before = verdict.as_ref().is_some_and(|it| it.daemon == daemon && it.passed.is_none());
        let is_refusal = match result {
            Err(Obstacle::Unsupported(_) | Obstacle::Wrong(_)) => daemon.is_some(),
            Err(Obstacle::Engine(_)) => has_failed_before,
            _ => false,
        };
        let passed = result.ok();
        *verdict = Some(Verdict { daemon, at: Instant::now(), passed: passed.clone(), is_refusal, is_fault, text });
        passed
    }
}

async fn try_engine(host: &Host<'_>, daemon: &Daemon) -> Result<Passed, Obstacle> {
    let tried = timeout(TRIAL_TIMEOUT, trial::run(host, daemon)).await;
    if !matches!(timeout(TRIAL_TIMEOUT, trial::clean_up(host.engine)).await, Ok(Ok(()))) {
        tracing::warn!("cannot remove the trial container; the next trial will");
    }
    host.cgroups.changed();
    Ok(Passed { dockerd: daemon.identity.clone(), shm_bytes: tried.map_err(|_| Obstacle::Timeout)?? })
}

fn verdict_file(data_dir: &Path) -> PathBuf {
    data_dir.join(NAMESPACES).join("verdict")
}

fn fault_file(data_dir: &Path) -> PathBuf {
    data_dir.join(NAMESPACES).join("trial-failed")
}

async fn publish(data_dir: &Path, kind: &str, is_fault: bool) {
    tracing::info!(kind, "chose the kind of new sandboxes");
    let (dir, file, text) = (data_dir.join(NAMESPACES), verdict_file(data_dir), kind.to_owned());
    let fault = fault_file(data_dir);
    let written = aside(move || {
        std::fs::create_dir_all(dir)?;
        if is_fault { std::fs::write(fault, "") } else { barque_mounts::remove_tree(&fault) }?;
        std::fs::write(file, text)
    });
    if let Err(error) = written.await {
        tracing::warn!(%error, "cannot record the kind of new sandboxes for barque doctor");
    }
}

/// What kind of sandbox the agent of a data directory last chose for new Pods, and why; text for an operator.
pub fn stored_sandbox_kind(data_dir: &Path) -> io::Result<String> {
    std::fs::read_to_string(verdict_file(data_dir))
}

/// Whether the reason in [`stored_sandbox_kind`] is a trial container that failed, and not a setting or a version.
pub fn has_failed_sandbox_trial(data_dir: &Path) -> io::Result<bool> {
    fault_file(data_dir).try_exists()
}

async fn restore_shim(data_dir: &Path) -> io::Result<()> {
    let data_dir = data_dir.to_owned();
    tokio::task::spawn_blocking(move || shim::restore(&data_dir)).await?
}

/// Fails unless a container can start in these namespaces.
pub(super) async fn prepare_start(data_dir: &Path, mounts: &Mounts) -> io::Result<()> {
    if !mounts.is_live().await? || !lifetime::is_current(mounts).await? {
        return Err(io::Error::other("they have ended, or Docker has restarted"));
    }
    restore_shim(data_dir).await
}

/// Removes the script of a stopped agent, unless containers of another one need it.
pub(super) async fn uninstall(engine: &Engine) -> Result<(), Error> {
    let data_dir = engine.data_dir.clone();
    let Some(dir) = aside(move || shim::installed(&data_dir)).await? else { return Ok(()) };
    trial::clean_up(engine).await?;
    let all = engine.find(&[]).await?;
    let is_needed = all.iter().filter_map(|it| it.labels.get(labels::SANDBOX_ID)).map(String::as_str).any(is_mounted);
    if !is_needed {
        aside(move || shim::remove(&dir)).await?;
    }
    Ok(())
}

impl DockerRuntime {
    /// Applies the option `mountNamespaces`. Call it after the cgroups are set up, and before the first Pod arrives.
    pub(crate) fn mount_namespaces(self: &Arc<Self>, is_enabled: bool) {
        self.shared.namespaces.is_enabled.store(is_enabled, Ordering::Relaxed);
        let runtime = Arc::clone(self);
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            let shared = &runtime.shared;
            if !is_enabled {
                publish(&shared.engine.data_dir, "containers: mountNamespaces is off", false).await;
            }
            loop {
                shared.namespaces.judge(shared.trial_host(), RETRY_PERIOD).await;
                // The cause may keep every container from starting, which no Pod should have to find out.
                let failed_at =
                    shared.namespaces.verdict.lock().await.as_ref().filter(|it| it.is_fault).map(|it| it.at);
                if let Some(at) = failed_at {
                    shared.try_start(at.elapsed()).await;
                }
                sleep(UPKEEP_PERIOD).await;
                if let Err(error) = runtime.keep_shim().await {
                    tracing::warn!(%error, "cannot restore containerd-shim-barque-v2");
                }
            }
        }));
    }

    /// Running containers need the script, whatever the option and the trial say.
    async fn keep_shim(&self) -> io::Result<()> {
        let data_dir = &self.shared.engine.data_dir;
        let uids: Vec<String> = self.workers.lock().keys().cloned().collect();
        for uid in uids {
            if live(data_dir, &uid).await?.is_some() {
                return restore_shim(data_dir).await;
            }
        }
        Ok(())
    }
}
