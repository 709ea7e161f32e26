//! Brings a new image to a node before the Pod there is stopped, and refuses the update if it cannot come.
//!
//! A probe gets the image as the replacement will, with the same pull Secrets and admission. Only a workload that
//! stops first and gets a new image is probed. Where no probe can tell, the update goes on with a warning.

pub mod cleanup;
pub mod plan;
pub mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::images::Resolution;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::ResolveTag;
use barque_admin::routes::releases::status::selects;
use barque_admin::routes::releases::{Applied, Item};
use barque_api::validation::Fields as _;
use futures::StreamExt as _;
use plan::{Place, Tie};
use probe::{CONCURRENCY, Outcome, Report, SLOW};
use reqwest::Method;
use serde_json::Value;

use super::cluster::Cluster;
use super::error::ReleaseError;
use super::poll::Poll;
use crate::cmd::remedy::quoted;

/// For a Pod to end, and its replacement to be scheduled.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_mins(1);

/// The probes that stay, to draw replacements to the nodes that have their images.
#[derive(Default)]
#[must_use]
pub struct Probes(Vec<Kept>);

struct Kept {
    path: String,
    workload: Value,
    /// The uids of the namespace's Pods before the update.
    earlier: BTreeSet<String>,
}

fn pods_of(workload: &Value) -> String {
    format!("/api/v1/namespaces/{}/pods", workload["metadata"].text("namespace"))
}

impl Kept {
    /// Also true if that cannot be told.
    async fn is_replaced(&self, remote: &Remote) -> bool {
        let Ok(pods) = remote.json(Method::GET, &pods_of(&self.workload), None).await else { return true };
        pods.list("items").iter().any(|pod| {
            selects(&self.workload, pod)
                && !self.earlier.contains(pod["metadata"].text("uid"))
                && pod["spec"]["nodeName"].is_string()
        })
    }
}

impl Probes {
    /// Deletes them; if the update `is_applied`, once the replacements have their nodes.
    pub async fn release(self, cluster: &Cluster, is_applied: bool) {
        let mut poll = Poll::new(REPLACEMENT_TIMEOUT);
        for kept in self.0 {
            poll.extend();
            while is_applied && poll.again().await && !kept.is_replaced(&cluster.remote).await {
                if poll.elapsed() >= SLOW {
                    let name = kept.workload["metadata"].text("name");
                    let line = format!("Waiting for the new Pod of {name} to be scheduled.");
                    poll.show(vec![line], |line| cluster.note(line));
                }
            }
            cleanup::delete(&cluster.remote, &kept.path).await;
        }
    }
}

/// Checks the updates that a dry run shows. `hooks` will be applied before them.
pub async fn run(cluster: &Cluster, preview: &Applied, hooks: &[&Value]) -> Result<Probes, ReleaseError> {
    let changed = preview.items.iter().filter(|item| item.result != "unchanged");
    let written: Vec<&Value> = changed.filter_map(|item| item.object.as_ref()).chain(hooks.iter().copied()).collect();
    let updates: Vec<Update<'_>> =
        preview.items.iter().filter_map(|item| Update::of(cluster, item, &written)).collect();
    let checks: Vec<_> = updates.iter().map(Update::check).collect();
    let results: Vec<_> = futures::stream::iter(checks).buffered(CONCURRENCY).collect().await;
    let (mut probes, mut failure) = (Probes::default(), None);
    for result in results {
        match result {
            Ok(kept) => probes.0.extend(kept),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let Some(error) = failure else { return Ok(probes) };
    probes.release(cluster, false).await;
    Err(error)
}

/// A workload that stops first, and gets new images.
struct Update<'a> {
    cluster: &'a Cluster,
    /// As kubectl prints it.
    name: &'a str,
    workload: &'a Value,
    /// One for each new image, and at least one.
    containers: Vec<&'a Value>,
    /// Its Pods may get credentials that a probe cannot use yet.
    has_new_login: bool,
}

/// The first container whose image a node has not got, or else the last.
struct Attempt<'a> {
    container: &'a Value,
    report: Report,
}

impl<'a> Update<'a> {
    fn of(cluster: &'a Cluster, item: &'a Item, written: &[&Value]) -> Option<Self> {
        let workload = item.object.as_ref()?;
        let containers = plan::new_images(item.previous.as_ref()?, workload);
        let has_new_login = written.iter().any(|object| plan::pulls_with(workload, object));
        (item.result == "configured" && !containers.is_empty()).then_some(Self {
            cluster,
            name: &item.name,
            workload,
            containers,
            has_new_login,
        })
    }

    async fn check(&self) -> Result<Option<Kept>, ReleaseError> {
        let (remote, path) = (&self.cluster.remote, pods_of(self.workload));
        let pods = match remote.json(Method::GET, &path, None).await {
            Err(RemoteError::Refused { message, .. }) => {
                self.warn(&format!("cannot check that a node can get {}: {message}", self.containers[0].text("image")));
                return Ok(None);
            }
            pods => pods?,
        };
        let serving = plan::serving(self.workload, &self.containers, pods.list("items"));
        let Some(first) = serving.values().next() else { return Ok(None) };
        probe::delete_ended(remote, &path).await;
        let tie = self.tie(first).await?;
        // Several replicas must stay spread.
        let keeps = tie == Tie::Free && serving.len() == 1 && self.workload["spec"]["replicas"] == 1;
        let keeps = keeps && has_several_nodes(remote).await;
        let places = serving.keys().map(|node| if tie == Tie::Free { Place::On(node) } else { Place::TiedTo(node) });
        let attempts: Vec<_> = places.map(|place| self.attempt(place, keeps)).collect();
        let attempts: Vec<_> = futures::stream::iter(attempts).buffered(CONCURRENCY).collect().await;
        let (mut kept, mut failed) = (None, BTreeMap::new());
        for (node, attempt) in serving.keys().zip(attempts) {
            let attempt = attempt?;
            if matches!(attempt.report.outcome, Outcome::Described(_)) {
                kept = attempt.report.kept;
            } else {
                failed.insert(*node, attempt);
            }
        }
        let is_obstacle =
            |it: &&Attempt<'_>| matches!(it.report.outcome, Outcome::Unreadable(_) | Outcome::Unschedulable(_));
        let other = match failed.values().find(is_obstacle).filter(|_| tie == Tie::Free) {
            Some(attempt) => {
                Some(self.elsewhere(attempt.container, &failed.keys().copied().collect::<Vec<_>>()).await?)
            }
            None => None,
        };
        // Only a probe that has succeeded is kept, and then nothing is refused.
        for (node, attempt) in &failed {
            self.judge(tie, serving[node], attempt, other.as_ref().map(|it| &it.outcome))?;
        }
        Ok(kept.or(other.and_then(|it| it.kept)).map(|path| {
            let earlier = pods.list("items").iter().map(|pod| pod["metadata"].text("uid").to_owned()).collect();
            Kept { path, workload: self.workload.clone(), earlier }
        }))
    }

    /// Refuses the update or warns, after a failed attempt on the node of `pod`.
    fn judge(&self, tie: Tie, pod: &Value, own: &Attempt<'_>, other: Option<&Outcome>) -> Result<(), ReleaseError> {
        let Attempt { container, report } = own;
        let node = if report.node.is_empty() { pod["spec"].text("nodeName") } else { report.node.as_str() };
        let image = container.text("image");
        let problem = match &report.outcome {
            Outcome::Described(_) => return Ok(()),
            Outcome::Unschedulable(_) if matches!(other, Some(Outcome::Described(_))) => return Ok(()),
            Outcome::Unreadable(why) => format!("node {node} cannot get {image}: {why}"),
            Outcome::Unschedulable(why) => match other {
                Some(Outcome::Unreadable(why)) => format!("another node than {node} cannot get {image}: {why}"),
                _ => format!("node {node} takes no new Pod for {image}: {why}"),
            },
            Outcome::Untried(why) | Outcome::Refused(why) => {
                format!("cannot check that node {node} can get {image}: {why}")
            }
        };
        if !plan::refuses(tie, &report.outcome, other) || (self.has_new_login && !plan::is_shipped(container)) {
            self.warn(&problem);
            return Ok(());
        }
        let hint = if plan::was_shipped(pod, container) {
            format!("It runs a shipped image now; if your Docker has this one, apply with --ship {}. ", quoted(image))
        } else {
            String::new()
        };
        let problem = problem.trim_end_matches('.').replace(char::is_control, " ");
        Err(ReleaseError::NoImage { workload: self.name.to_owned(), problem, hint })
    }

    fn warn(&self, problem: &str) {
        self.cluster.relay(format!("Warning: {}: {}", self.name, problem.replace(char::is_control, " ")));
    }

    async fn tie(&self, pod: &Value) -> Result<Tie, RemoteError> {
        if self.workload["kind"] == "DaemonSet" {
            return Ok(Tie::Node);
        }
        let (remote, namespace) = (&self.cluster.remote, pod["metadata"].text("namespace"));
        for name in plan::kept_claims(self.workload, pod) {
            let volume = async {
                let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}");
                let claim = remote.json(Method::GET, &path, None).await?;
                let path = format!("/api/v1/persistentvolumes/{}", claim["spec"]["volumeName"].as_str().unwrap_or("-"));
                remote.json(Method::GET, &path, None).await
            };
            match volume.await {
                Ok(volume) if volume["spec"]["nodeAffinity"].is_object() => return Ok(Tie::Volume),
                Ok(_) => {}
                Err(RemoteError::Refused { .. }) => return Ok(Tie::Node),
                Err(error) => return Err(error),
            }
        }
        Ok(Tie::Free)
    }

    async fn probe(&self, container: &Value, place: Place<'_>, keeps: bool) -> Result<Report, RemoteError> {
        let pod = plan::probe(self.workload, container, place);
        probe::run(&self.cluster.remote, &pods_of(self.workload), pod, &container["resources"], keeps).await
    }

    /// Brings the images to a node, one after the other.
    async fn attempt(&self, place: Place<'_>, keeps: bool) -> Result<Attempt<'a>, RemoteError> {
        let mut index = 0;
        loop {
            let (container, is_last) = (self.containers[index], index + 1 == self.containers.len());
            let mut report = self.probe(container, place, keeps && is_last).await?;
            report.outcome = match report.outcome {
                // The replacement will have the room of its predecessor.
                Outcome::Unschedulable(why) if report.has_requests => Outcome::Untried(why),
                Outcome::Refused(why) => {
                    self.absence(container).await.map_or(Outcome::Refused(why), Outcome::Unreadable)
                }
                outcome => outcome,
            };
            if is_last || !matches!(report.outcome, Outcome::Described(_)) {
                return Ok(Attempt { container, report });
            }
            index += 1;
        }
    }

    /// Why neither a node nor the registry has a container's image, if the cluster knows that. Asking takes no Pod.
    async fn absence(&self, container: &Value) -> Option<String> {
        let namespace = self.workload["metadata"].text("namespace").to_owned();
        let request = ResolveTag { namespace, body: plan::query(self.workload, container) };
        // The cluster refuses to resolve what is no tag.
        let resolution = self.cluster.remote.call(request).await.ok()?.body;
        if let Resolution::Unavailable(why) = resolution { Some(why) } else { None }
    }

    /// Has the scheduler choose another node, and brings the images there. The first probe cannot stay, because it
    /// takes the replacement's room.
    async fn elsewhere(&self, container: &Value, failed: &[&str]) -> Result<Report, RemoteError> {
        let found = self.probe(container, Place::Except(failed), false).await?;
        if !matches!(found.outcome, Outcome::Described(_)) {
            return Ok(found);
        }
        let report = self.attempt(Place::On(&found.node), true).await?.report;
        Ok(if matches!(report.outcome, Outcome::Described(_) | Outcome::Unreadable(_)) { report } else { found })
    }
}

/// Also true if the user may not know.
async fn has_several_nodes(remote: &Remote) -> bool {
    !remote.json(Method::GET, "/api/v1/nodes?limit=2", None).await.is_ok_and(|nodes| nodes.list("items").len() < 2)
}
