//! `barque drill --restore --load-dumps`: proves that dumps load, by restoring each into a scratch claim and Pod.
//!
//! The leader loads the dump as it does for any new claim with a backup as its source, so a trial takes the path of a
//! real restore. This module only creates the objects, waits, and deletes them.

mod cleanup;
mod error;
mod progress;
mod scratch;

use std::fmt;
use std::time::Duration;

use barque_admin::network::abridged;
use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::GetNetwork;
use barque_api::Object;
use barque_api::world::World;
use barque_config::PodNetworkBackend;
use barque_install::restore::ReadVolume;
use barque_operations::volume::{VolumeError, api};
use barque_process::errors::chain;
use barque_process::shutdown;
use reqwest::Method;
use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::cleanup::{CLAIMS, PODS, POLICIES};
use self::error::{DrillError, Exposure, TrialError};
use self::progress::Progress;
use self::scratch::{Scratch, Source};
use barque_client::shared::claim_backups;
use barque_client::shared::output::Output;

/// For a scratch Pod to be scheduled and to run. The time in which its volume is restored does not count.
const START_TIMEOUT: Duration = Duration::from_mins(5);
/// Of the log of a container that has exited. The Pod is deleted before anyone could look.
const LOG_LINES: usize = 5;

/// What came of one dump.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Trial {
    /// `NAMESPACE/NAME`
    claim: String,
    /// The dump's id.
    backup: String,
    loaded: bool,
    /// Without the cleanup.
    seconds: f64,
    /// Why it was not loaded.
    error: Option<String>,
    /// Why scratch objects remain.
    cleanup_error: Option<String>,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claim, backup, seconds, .. } = self;
        match &self.error {
            None => write!(f, "{claim}: loaded {backup} in {seconds:.1} s")?,
            Some(error) => write!(f, "{claim}: did not load {backup}: {error}")?,
        }
        self.cleanup_error.iter().try_for_each(|error| write!(f, "; its scratch objects remain: {error}"))
    }
}

/// The lines of the drill's report.
pub fn describe(trials: &[Trial]) -> String {
    if trials.is_empty() {
        return "No backup that was read is a dump, so none was loaded.\n".to_owned();
    }
    let lines: Vec<String> = trials.iter().map(|trial| format!("  {trial}\n")).collect();
    format!("Dumps in scratch Pods:\n{}", lines.concat())
}

/// The drill passes only if every dump was loaded, and nothing of that remains.
pub fn verdict(trials: &[Trial]) -> Result<(), DrillError> {
    let unloaded: Vec<String> = trials.iter().filter(|trial| !trial.loaded).map(|trial| trial.claim.clone()).collect();
    if !unloaded.is_empty() {
        return Err(DrillError::NotLoaded(abridged(unloaded)));
    }
    if trials.iter().any(|trial| trial.cleanup_error.is_some()) { Err(DrillError::Leftovers) } else { Ok(()) }
}

/// The running cluster in which dumps are loaded.
pub struct Cluster {
    remote: Remote,
    has_pod_network: bool,
    /// For each dump.
    timeout: Duration,
}

impl Cluster {
    /// Fails if the cluster cannot be reached.
    pub async fn connect(args: &RemoteArgs, timeout: Duration) -> Result<Self, DrillError> {
        let remote = Remote::open(args).map_err(DrillError::Kubeconfig)?;
        let network = remote.call(GetNetwork {}).await.map_err(DrillError::Cluster)?.body;
        Ok(Self { remote, has_pod_network: network.backend != PodNetworkBackend::None, timeout })
    }

    /// Loads the dumps among `volumes`, one after the other. A signal ends that after the cleanup.
    pub async fn load_dumps(&self, volumes: &[ReadVolume], output: Output) -> Result<Vec<Trial>, DrillError> {
        let interrupted = CancellationToken::new();
        shutdown::on_signal(&interrupted).map_err(DrillError::Signals)?;
        match cleanup::remove(&self.remote, None).await {
            Ok(0) => {}
            Ok(count) => output.note(format!("Deleted {count} scratch objects of an earlier drill")),
            // They may be on a node that is down, which says nothing about the dumps.
            Err(error) => {
                output.relay(format!("Warning: scratch objects of an earlier drill remain: {}", chain(&error)));
            }
        }
        let mut trials = Vec::new();
        for volume in volumes.iter().filter(|volume| volume.backup.consistency == "command") {
            trials.push(self.try_dump(volume, &interrupted, output).await);
        }
        Ok(trials)
    }

    async fn try_dump(&self, volume: &ReadVolume, interrupted: &CancellationToken, output: Output) -> Trial {
        let (started, name) = (Instant::now(), format!("dump-trial-{}", World::system().random_suffix(8)));
        let (claim, backup) = (volume.claim.clone(), volume.backup.id.clone());
        let (outcome, has_objects) = match unless(interrupted, self.plan(volume, &name)).await {
            Ok(scratch) => {
                output.note(format!("Loading dump {backup} of claim {claim} in Pod {name}"));
                (self.load(&scratch, interrupted).await, true)
            }
            Err(error) => (Err(error), false),
        };
        let seconds = started.elapsed().as_secs_f64();
        let remains = if has_objects { cleanup::remove(&self.remote, Some(&name)).await.err() } else { None };
        let (error, cleanup_error) = (outcome.err().map(|error| chain(&error)), remains.map(|error| chain(&error)));
        Trial { claim, backup, loaded: error.is_none(), seconds, error, cleanup_error }
    }

    /// Only reads.
    async fn plan(&self, volume: &ReadVolume, name: &str) -> Result<Scratch, TrialError> {
        let remote = &self.remote;
        let (namespace, claim) = volume.claim.split_once('/').ok_or(TrialError::UnknownBackup)?;
        let known = claim_backups::fetch(remote, namespace, "").await.map_err(VolumeError::from)?;
        let backup = scratch::backup_reference(&known.items, &volume.backup.id).ok_or(TrialError::UnknownBackup)?;
        let claim = api::get(remote, &api::claim_path(namespace, claim)).await?;
        let claim = claim.ok_or_else(|| VolumeError::NoClaim(volume.claim.clone()))?;
        let pods = api::list(remote, &PODS.path(namespace)).await?;
        let pod = scratch::loader(&pods, &claim).ok_or(TrialError::NoRestoreCommand)?;
        if !self.has_pod_network {
            return Err(Exposure::NotEnforced.into());
        }
        let policies = api::list(remote, &POLICIES.path(namespace)).await?;
        Ok(Source { claim: &claim, pod, backup: &backup }.derive(name, &policies, self.timeout)?)
    }

    async fn load(&self, scratch: &Scratch, interrupted: &CancellationToken) -> Result<(), TrialError> {
        // A signal does not cancel these requests, or an object could appear after the cleanup has looked for it.
        self.create(&POLICIES.path(scratch.policy.namespace()), &scratch.policy).await?;
        let pod = self.create(&PODS.path(scratch.pod.namespace()), &scratch.pod).await?;
        // Admission may have added labels. The Pod cannot start yet, because its claim does not exist.
        self.check_isolation(&pod).await?;
        self.create(&CLAIMS.path(scratch.claim.namespace()), &scratch.claim).await?;
        unless(interrupted, self.wait(&pod)).await
    }

    async fn create(&self, path: &str, object: &Object) -> Result<Object, TrialError> {
        let created = self.remote.json(Method::POST, path, Some(&Value::Object(object.0.clone()))).await;
        let created = created.map_err(|source| TrialError::Create { kind: object.kind().to_owned(), source })?;
        Ok(Object(serde_json::from_value(created).map_err(VolumeError::from)?))
    }

    async fn check_isolation(&self, pod: &Object) -> Result<(), TrialError> {
        let policies = api::list(&self.remote, &POLICIES.path(pod.namespace())).await?;
        Ok(scratch::check_policies(pod, &policies)?)
    }

    async fn wait(&self, created: &Object) -> Result<(), TrialError> {
        let (remote, started, mut pace) = (&self.remote, Instant::now(), Pace::slow());
        let mut last_loading = started;
        loop {
            let claim = match claim_backups::poll(remote, created.namespace(), created.name(), &mut pace).await {
                Err(VolumeError::NoClaim(_)) => None,
                claim => Some(claim?),
            };
            let pod = api::get(remote, &api::pod_path(created)).await?;
            let pod = pod.filter(|pod| !pod.is_terminating()).ok_or(TrialError::Deleted)?;
            let is_late = started.elapsed() >= self.timeout;
            match progress::judge(claim.as_ref(), &pod)? {
                Progress::Loaded => return Ok(()),
                Progress::Ended => return Err(TrialError::Ended(self.explain_end(&pod).await)),
                Progress::Starting if is_late || last_loading.elapsed() >= START_TIMEOUT => {
                    return Err(TrialError::NotStarted(self.explain_wait(&pod).await?));
                }
                Progress::Starting => {}
                Progress::Loading if is_late => {
                    let problem = claim.and_then(|claim| claim.problem);
                    return Err(TrialError::TimedOut(problem.unwrap_or_else(|| "the load has not ended".to_owned())));
                }
                Progress::Loading => last_loading = Instant::now(),
            }
            self.check_isolation(&pod).await?;
        }
    }

    async fn explain_wait(&self, pod: &Object) -> Result<String, VolumeError> {
        let (namespace, name) = (pod.namespace(), pod.name());
        let path = format!("/api/v1/namespaces/{namespace}/events?fieldSelector=involvedObject.name%3D{name}");
        Ok(progress::obstacle(pod, &api::list(&self.remote, &path).await?))
    }

    async fn explain_end(&self, pod: &Object) -> String {
        let reason = pod.get(&["status", "message"]).and_then(Value::as_str);
        let (None, Some((container, code))) = (reason, progress::exit(pod)) else {
            return reason.unwrap_or("its node has reported no reason").to_owned();
        };
        let path = format!("{}/log?container={container}&tailLines={LOG_LINES}", api::pod_path(pod));
        let log = match self.remote.send(Method::GET, &path, None).await {
            Ok(response) => response.text().await.map_err(|error| self.remote.broken(error)),
            Err(error) => Err(error),
        };
        let log = match log {
            Ok(log) => format!("its log ends with {:?}", log.trim()),
            Err(error) => format!("its log cannot be read: {}", chain(&error)),
        };
        format!("container {container} exited with {code}, and {log}")
    }
}

async fn unless<T>(
    interrupted: &CancellationToken,
    work: impl Future<Output = Result<T, TrialError>>,
) -> Result<T, TrialError> {
    tokio::select! {
        biased;
        () = interrupted.cancelled() => Err(TrialError::Interrupted),
        outcome = work => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trial(claim: &str, error: Option<&str>, cleanup_error: Option<&str>) -> Trial {
        let (error, cleanup_error) = (error.map(str::to_owned), cleanup_error.map(str::to_owned));
        let (claim, backup) = (claim.to_owned(), "5d1c7a90".to_owned());
        Trial { claim, backup, loaded: error.is_none(), seconds: 2.0, error, cleanup_error }
    }

    #[test]
    fn a_dump_that_was_not_loaded_or_a_leftover_fails_the_drill() {
        let trials = [trial("a/db", None, None), trial("b/db", None, Some("stuck")), trial("c/db", Some("why"), None)];
        assert!(verdict(&trials[..1]).is_ok());
        assert!(matches!(verdict(&trials[..2]), Err(DrillError::Leftovers)));
        assert!(matches!(verdict(&trials), Err(DrillError::NotLoaded(claims)) if claims == "c/db"));
        let expected = [
            "Dumps in scratch Pods:",
            "  a/db: loaded 5d1c7a90 in 2.0 s",
            "  b/db: loaded 5d1c7a90 in 2.0 s; its scratch objects remain: stuck",
            "  c/db: did not load 5d1c7a90: why",
        ];
        assert_eq!(describe(&trials).lines().collect::<Vec<_>>(), expected);
    }
}
