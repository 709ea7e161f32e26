//! One request to `/barque/v1/apply`.

use std::time::Duration;

use barque_admin::call::{CallError, Options, Reply};
use barque_admin::routes::releases::{Applied, Apply};
use barque_api::manifest::RejectionDetails;
use barque_process::errln;
use clap::Args;
use serde_json::{Value, json};

use super::error::ApplyError;
use super::sources::Manifests;
use crate::cmd::release::api::dns_label;
use crate::cmd::release::cluster::Cluster;

const DEFAULT_TIMEOUT_SECONDS: u64 = 300;

/// How the objects are applied.
#[derive(Debug, Default, Args)]
pub struct RequestArgs {
    /// Take over fields that another field manager owns, and objects of another release.
    #[arg(long)]
    pub(super) force_conflicts: bool,
    /// Field manager of the applied fields. The default does not conflict with kubectl apply.
    #[arg(long, default_value = "kubectl", value_name = "NAME")]
    pub(super) field_manager: String,
    /// Name of the release. Without this flag, manifests stay in the release that has their objects; a new release takes the default, with paths in alphabetical order [default: the Compose project's, or that of the first file or directory].
    #[arg(long, value_name = "[NAMESPACE/]NAME", value_parser = release_name)]
    release: Option<(Option<String>, String)>,
    /// Delete the release's objects that the files no longer have, except those that hold data.
    #[arg(long)]
    pub(super) prune: bool,
}

fn release_name(text: &str) -> Result<(Option<String>, String), &'static str> {
    match text.split_once('/') {
        Some((namespace, name)) => Ok((Some(dns_label(namespace)?), dns_label(name)?)),
        None => Ok((None, dns_label(text)?)),
    }
}

/// How the leader watches the release.
#[derive(Debug, Clone, Copy, Default)]
pub struct Watch {
    pub rollback: bool,
    pub wait: bool,
    pub timeout_seconds: Option<u64>,
    pub stable_seconds: Option<u64>,
}

impl Watch {
    pub fn timeout(self) -> Duration {
        Duration::from_secs(self.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS).min(u32::MAX.into()))
    }
}

/// What all requests of a command have in common.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub args: &'a RequestArgs,
    pub watch: Watch,
    pub dry_run: bool,
    /// The `Idempotency-Key`.
    pub key: &'a str,
    /// For each cluster, when the command began.
    pub tickets: &'a [Option<String>],
    /// Nodes must have their new images before Pods are stopped.
    pub checks_images: bool,
}

/// A refusal is a response too: `-o json` prints it.
pub type Response = Result<Reply<Applied>, CallError>;

impl Request<'_> {
    pub fn release<'a>(&'a self, manifests: &'a Manifests) -> &'a str {
        self.args
            .release
            .as_ref()
            .map(|(_, name)| name.as_str())
            .or(manifests.project.as_deref())
            .unwrap_or(&manifests.stem)
    }

    fn release_parameters(&self, manifests: &Manifests) -> Result<Vec<(&'static str, String)>, ApplyError> {
        let (args, watch) = (self.args, self.watch);
        // A file's name is too likely to be another application's too.
        if args.prune && args.release.is_none() && manifests.project.is_none() {
            return Err(ApplyError::PruneWithoutName);
        }
        let rollback = watch.rollback || manifests.rollback.is_some();
        let mut parameters = vec![("release", self.release(manifests).to_owned())];
        parameters.extend(args.prune.then(|| ("prune", "true".to_owned())));
        parameters.extend(rollback.then(|| ("rollbackOnFailure", "true".to_owned())));
        let has_hooks = record_of_hooks(manifests).is_some();
        parameters.extend(has_hooks.then(|| ("hooks", "true".to_owned())));
        let may_wait = has_hooks || manifests.has_first_jobs() || manifests.has_compose_jobs();
        if rollback || watch.wait {
            parameters.push(("healthTimeout", watch.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS).to_string()));
            let stable = watch.stable_seconds.or(manifests.rollback);
            parameters.extend(stable.map(|seconds| ("stableFor", seconds.to_string())));
        } else if (watch.timeout_seconds.is_some() && !may_wait) || watch.stable_seconds.is_some() {
            return Err(ApplyError::NothingToTime);
        }
        Ok(parameters)
    }

    /// Sends it as a revision of its release.
    pub async fn send(&self, cluster: &Cluster, manifests: &Manifests) -> Result<Response, ApplyError> {
        let mut parameters = self.release_parameters(manifests)?;
        if let Some((Some(namespace), _)) = &self.args.release {
            parameters.push(("releaseNamespace", namespace.clone()));
        } else if self.args.release.is_none() && manifests.project.is_none() {
            parameters.push(("defaultName", "true".to_owned()));
        }
        self.post(cluster, manifests, &parameters).await
    }

    /// Sends it, and reads the response.
    pub async fn apply(&self, cluster: &Cluster, manifests: &Manifests) -> Result<Applied, ApplyError> {
        read(self.send(cluster, manifests).await?, cluster, manifests)
    }

    /// With these parameters about its release; without any it is not recorded.
    pub async fn post(
        &self,
        cluster: &Cluster,
        manifests: &Manifests,
        release: &[(&str, String)],
    ) -> Result<Response, ApplyError> {
        let remote = &cluster.remote;
        let namespace = manifests.namespace.as_deref().unwrap_or(remote.namespace());
        let mut options = vec![
            ("fieldManager", self.args.field_manager.as_str()),
            ("fieldValidation", "Strict"),
            ("namespace", namespace),
        ];
        options.extend(self.dry_run.then_some(("dryRun", "All")));
        options.extend(self.args.force_conflicts.then_some(("force", "true")));
        options.extend(release.iter().map(|(name, value)| (*name, value.as_str())));
        let options = options.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let body = json!({"apiVersion": "v1", "kind": "List", "items": manifests.objects});
        // Two contexts may be one cluster.
        let key = cluster.position.map_or(self.key.to_owned(), |position| format!("{}-{position}", self.key));
        let ticket = self.tickets.get(cluster.position.unwrap_or(0)).and_then(Option::as_deref);
        match remote.call_with(Apply { options, body }, Options::DEFAULT.with_key(&key).with_ticket(ticket)).await {
            Err(error) if error.is_outcome_unknown() && !self.dry_run => {
                errln!("warning: {}", barque_process::errors::chain(&error));
                Err(ApplyError::UnknownOutcome { key: self.key.to_owned() })
            }
            response => Ok(response),
        }
    }
}

/// It follows the objects of the files.
fn record_of_hooks(manifests: &Manifests) -> Option<&Value> {
    manifests.objects.get(manifests.origins.len()).filter(|last| last["kind"] == barque_api::hooks::KIND)
}

/// What the server sent.
pub fn json_of(response: &mut Response) -> Option<&mut Value> {
    match response {
        Ok(reply) => Some(&mut reply.json),
        Err(CallError::Refused { status, .. } | CallError::TooOld { status, .. }) => Some(status),
        Err(_) => None,
    }
}

/// Prints the warnings, or each rejected object with its file.
pub fn read(response: Response, cluster: &Cluster, manifests: &Manifests) -> Result<Applied, ApplyError> {
    let applied = response.map_err(|error| report_failure(error, cluster, &manifests.origins))?.body;
    for note in applied.notes() {
        cluster.relay(note);
    }
    Ok(applied)
}

fn report_failure(error: CallError, cluster: &Cluster, origins: &[String]) -> ApplyError {
    let CallError::Refused { status, .. } = &error else { return error.into() };
    let origin = |field: &str| origins.get(field.strip_prefix("items[")?.strip_suffix(']')?.parse::<usize>().ok()?);
    let (mut rejected, mut to_prune) = (0, 0);
    for cause in status["details"]["causes"].as_array().into_iter().flatten() {
        let (field, message) = (text(&cause["field"]), text(&cause["message"]));
        if !field.starts_with("items[") {
            continue;
        }
        rejected += 1;
        // The server appends the objects to prune to those of the request.
        let Some(file) = origin(field) else {
            to_prune += 1;
            cluster.relay(format!("--prune: {message}"));
            continue;
        };
        let details = RejectionDetails::of_cause(cause);
        if let Some(first) = details.duplicate_of.as_deref().and_then(origin) {
            cluster.note(format!("{file}: {}: already defined in {first}", details.name));
        } else if details.is_field_conflict {
            cluster.relay(format!("{file}: {message} (--force-conflicts takes over such fields)"));
        } else {
            cluster.relay(format!("{file}: {message}"));
        }
    }
    if rejected > 0 { ApplyError::Rejected { rejected, total: origins.len() + to_prune } } else { error.into() }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(args: &RequestArgs, watch: Watch, manifests: &Manifests) -> Result<String, ApplyError> {
        let request = Request { args, watch, dry_run: false, key: "", tickets: &[], checks_images: false };
        let parameters = request.release_parameters(manifests)?;
        Ok(parameters.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn flags_and_the_project_decide_how_a_release_is_watched() {
        let (plain, prune) = (RequestArgs::default(), RequestArgs { prune: true, ..RequestArgs::default() });
        let file = Manifests { stem: "web".to_owned(), ..Manifests::default() };
        let stack = Manifests { project: Some("shop".to_owned()), rollback: Some(30), ..file.clone() };
        let (unwatched, timed) = (Watch::default(), Watch { timeout_seconds: Some(20), ..Watch::default() });
        assert_eq!(query(&plain, unwatched, &file).unwrap(), "release=web");
        assert_eq!(query(&plain, Watch { wait: true, ..timed }, &file).unwrap(), "release=web healthTimeout=20");
        assert_eq!(
            query(&prune, unwatched, &stack).unwrap(),
            "release=shop prune=true rollbackOnFailure=true healthTimeout=300 stableFor=30"
        );
        assert!(matches!(query(&plain, timed, &file), Err(ApplyError::NothingToTime)));
        assert!(matches!(query(&prune, unwatched, &file), Err(ApplyError::PruneWithoutName)));
    }
}
