//! `barque schedule`: why Pods go where they go, what became of them if things
//! were different, and better places for those that run.
//!
//! The decisions are made here, by the scheduler's own code, over objects that
//! any client may read, or that a file has kept.

mod moving;
mod text;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::typed;
use barque_config::ConfigError;
use barque_process::files::{self, FileError};
use barque_process::{errln, outln};
use barque_runtime::ObjectName;
use barque_scheduler::explain::{Explanation, explain};
use barque_scheduler::load::{LoadError, PATHS, load, objects};
use barque_scheduler::moves::{Proposal, Strategy};
use barque_scheduler::pod::PodInfo;
use barque_scheduler::profile::Profiles;
use barque_scheduler::rebalance::{Limits, Move};
use barque_scheduler::{ClusterState, PlanOptions, plan};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cmd::output::Output;

/// Options of `barque schedule`.
#[derive(Debug, Args)]
pub struct ScheduleArgs {
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// The KubeSchedulerConfiguration of the masters, if they have one.
    #[arg(long, global = true)]
    pub scheduler_config: Option<PathBuf>,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text", global = true)]
    pub output: Output,
    /// The command to run.
    #[command(subcommand)]
    pub action: ScheduleAction,
}

/// What `barque schedule` does.
#[derive(Debug, Subcommand)]
pub enum ScheduleAction {
    /// Show a Pod's filter and score results for every node.
    Explain {
        /// Name of a pending or running Pod.
        #[arg(required_unless_present = "file")]
        pod: Option<String>,
        /// Manifest of a Pod or workload that does not exist yet.
        #[arg(long, short, conflicts_with = "pod")]
        file: Option<PathBuf>,
        /// Namespace; by default that of the kubeconfig context.
        #[arg(long, short)]
        namespace: Option<String>,
        /// Use a snapshot file instead of a running cluster.
        #[arg(long)]
        snapshot: Option<PathBuf>,
    },
    /// Save a snapshot of the scheduler's inputs.
    Record {
        /// Output file, or `-` for standard output.
        #[arg(long, default_value = "-")]
        to: PathBuf,
    },
    /// Schedule the pending Pods of a snapshot offline.
    Replay {
        /// Output of `record` or of `kubectl get -o json`.
        snapshot: PathBuf,
        /// Also reschedule Pods that are already bound.
        #[arg(long = "all", visible_alias = "anew")]
        anew: bool,
    },
    /// Move Pods that score higher on another node: new Pod first, respecting disruption budgets.
    Rebalance {
        /// List the Pods without moving them.
        #[arg(long)]
        dry_run: bool,
        /// Maximum number of moves.
        #[arg(long, default_value_t = Limits::default().moves)]
        moves: usize,
        /// Minimum score improvement, in percent.
        #[arg(long, default_value_t = Limits::default().gain_percent)]
        gain: f64,
        /// Evict each Pod before its replacement starts. Also moves Pods of StatefulSets, Jobs and Recreate Deployments.
        #[arg(long)]
        evict: bool,
        /// Also evict Pods with local data, such as emptyDir or hostPath. Their replacements start without it.
        #[arg(long, requires = "evict")]
        lose_local_data: bool,
    },
}

/// Why it cannot be done.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// The cluster cannot be asked, or refuses.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The scheduler's configuration makes no sense.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An object is not what it says.
    #[error(transparent)]
    Object(#[from] LoadError),
    /// A file is not YAML.
    #[error("{} is not YAML", path.display())]
    Syntax {
        /// Which.
        path: PathBuf,
        /// Where it is not.
        #[source]
        source: serde_yaml::Error,
    },
    /// A Pod cannot be read.
    #[error("the Pod cannot be read")]
    Pod(#[source] serde_json::Error),
    /// There is nothing to look at.
    #[error("{0}")]
    Nothing(String),
}

/// What became of the Pods of a recorded cluster.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Replayed {
    /// Pods that get a node, in order.
    pub bound: Vec<Placement>,
    /// Pods that have to wait, and for what.
    pub waiting: Vec<Placement>,
}

/// A Pod and what is decided about it.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// Namespace and name.
    pub pod: String,
    /// Its node, "" for none.
    pub node: String,
    /// Why it waits, "" if it does not.
    pub reason: String,
}

/// Runs `barque schedule`.
///
/// # Errors
/// When the cluster or a file cannot be read, or makes no sense.
pub async fn run(args: ScheduleArgs) -> Result<(), ScheduleError> {
    let profiles = match &args.scheduler_config {
        Some(path) => Arc::new(barque_scheduler::config_file::read(path)?.profiles),
        None => Arc::default(),
    };
    match args.action {
        ScheduleAction::Explain { pod, file, namespace, snapshot } => {
            let explained = explained(&args.remote, profiles, pod, file.as_deref(), namespace, snapshot.as_deref());
            show(args.output, &explained.await?, text::explanation)
        }
        ScheduleAction::Record { to } => {
            let items = fetch(&Remote::open(&args.remote)?, &PATHS).await?;
            let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
            if to == Path::new("-") {
                return print(&list.to_string());
            }
            Ok(files::write(&to, list.to_string().as_bytes())?)
        }
        ScheduleAction::Replay { snapshot, anew } => {
            let state = load(read_objects(&snapshot)?, profiles)?;
            show(args.output, &replay(state, anew), text::replayed)
        }
        ScheduleAction::Rebalance { dry_run, moves, gain, evict, lose_local_data } => {
            let strategy = match (evict, lose_local_data) {
                (false, _) => Strategy::Surge,
                (true, false) => Strategy::Evict,
                (true, true) => Strategy::EvictLosingData,
            };
            let limits = Limits { moves, gain_percent: gain, ..Limits::default() };
            let (mut done, kept) = rebalance(&Remote::open(&args.remote)?, profiles, limits, strategy, dry_run).await?;
            match args.output {
                Output::Text => done.extend(kept),
                // Scripts repeat the command until the list is empty.
                Output::Json => kept.iter().for_each(|Done { proposed, result }| {
                    errln!("warning: {}/{} {result}", proposed.namespace, proposed.pod);
                }),
            }
            show(args.output, &done, |done| text::moves(done))
        }
    }
}

/// Returns the moves, and the Pods that would gain from one but must stay.
async fn rebalance(
    remote: &Remote,
    profiles: Arc<Profiles>,
    limits: Limits,
    mut strategy: Strategy,
    dry_run: bool,
) -> Result<(Vec<Done>, Vec<Done>), ScheduleError> {
    let mut all = fetch(remote, &PATHS).await?;
    match fetch(remote, &["/apis/apps/v1/deployments"]).await {
        Err(ScheduleError::Remote(RemoteError::Refused { code: 403, .. })) => {
            if strategy == Strategy::Surge {
                errln!("warning: you may not list Deployments, so --evict applies");
                strategy = Strategy::Evict;
            }
        }
        deployments => all.extend(deployments?),
    }
    let proposal = Proposal::new(all, profiles, limits, strategy)?;
    let mut done = Vec::new();
    for (proposed, mut surge) in proposal.moves {
        let Move { namespace, pod, .. } = &proposed;
        if matches!(surge, Ok(Some(_))) && moving::is_denied_pods(remote, namespace).await {
            errln!("warning: you may not create Pods in {namespace}, so --evict applies to {pod}");
            surge = Ok(None);
        }
        let result = match surge {
            Err(obstacle) => obstacle.to_string(),
            Ok(_) if dry_run => "would be evicted".to_owned(),
            Ok(surge) => {
                moving::run(remote, &proposed, surge).await.map_or_else(|error| error.to_string(), str::to_owned)
            }
        };
        done.push(Done { proposed, result });
    }
    let kept = proposal.skipped.into_iter().map(|(proposed, why)| Done { proposed, result: text::skipped(why) });
    Ok((done, kept.collect()))
}

fn print(text: &str) -> Result<(), ScheduleError> {
    outln!("{}", text.trim_end());
    Ok(())
}

fn show<T: Serialize>(output: Output, value: &T, text: impl Fn(&T) -> String) -> Result<(), ScheduleError> {
    match output {
        Output::Text => print(&text(value)),
        Output::Json => print(&serde_json::to_string_pretty(value).map_err(ScheduleError::Pod)?),
    }
}

/// The objects of these collections, as one list.
async fn fetch(remote: &Remote, paths: &[&str]) -> Result<Vec<Value>, ScheduleError> {
    let mut all = Vec::new();
    for path in paths {
        let list = remote.json(Method::GET, path, None).await?;
        // Items of a list do not say what they are.
        let kind = list["kind"].as_str().unwrap_or_default().trim_end_matches("List").to_owned();
        let version = list["apiVersion"].clone();
        for mut item in objects(list) {
            item["kind"] = json!(kind);
            item["apiVersion"] = version.clone();
            // Who wrote which field is of no use here, and long.
            if let Some(meta) = item["metadata"].as_object_mut() {
                meta.remove("managedFields");
            }
            all.push(item);
        }
    }
    Ok(all)
}

/// The objects of a file with one or more documents.
fn read_objects(path: &Path) -> Result<Vec<Value>, ScheduleError> {
    let text = files::read_text(path)?;
    if let Ok(documents) = barque_api::yaml::decode_yaml_documents(text.as_bytes(), Default::default()) {
        return Ok(documents.into_iter().flat_map(|document| objects(document.value)).collect());
    }
    // A dump of a whole cluster exceeds the limits of the API's reader.
    let mut all = Vec::new();
    for document in serde_yaml::Deserializer::from_str(&text) {
        let document = Value::deserialize(document);
        all.extend(objects(document.map_err(|source| ScheduleError::Syntax { path: path.into(), source })?));
    }
    Ok(all)
}

/// A Pod as whoever makes Pods of a template would make it.
fn pod_of(object: Value) -> Option<Value> {
    if object["kind"] == "Pod" {
        return Some(object);
    }
    let spec = &object["spec"];
    let template = [&spec["template"], &spec["jobTemplate"]["spec"]["template"], &object["template"]];
    let template = template.into_iter().find(|template| template.is_object())?;
    let mut pod = template.clone();
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    let name = object["metadata"]["name"].as_str().unwrap_or("pod");
    pod["metadata"]["name"] = json!(format!("{name}-0"));
    if let Some(namespace) = object["metadata"].get("namespace") {
        pod["metadata"]["namespace"] = namespace.clone();
    }
    Some(pod)
}

async fn explained(
    args: &RemoteArgs,
    profiles: Arc<Profiles>,
    name: Option<String>,
    file: Option<&Path>,
    namespace: Option<String>,
    snapshot: Option<&Path>,
) -> Result<Explanation, ScheduleError> {
    let remote = if snapshot.is_none() { Some(Remote::open(args)?) } else { None };
    let usual = remote.as_ref().map_or("default", |remote| remote.namespace()).to_owned();
    let all = match (snapshot, &remote) {
        (Some(path), _) => read_objects(path)?,
        (None, Some(remote)) => fetch(remote, &PATHS).await?,
        (None, None) => Vec::new(),
    };
    let pod = if let Some(path) = file {
        let mut pod = read_objects(path)?.into_iter().find_map(pod_of).ok_or_else(|| {
            ScheduleError::Nothing(format!("{} has neither a Pod nor a template of one", path.display()))
        })?;
        let own = pod["metadata"]["namespace"].as_str().map(ToOwned::to_owned);
        let namespace = namespace.or(own).unwrap_or(usual);
        pod["metadata"]["namespace"] = json!(namespace);
        match &remote {
            // With defaults, priority and whatever admission changes.
            Some(remote) => {
                let path = format!("/api/v1/namespaces/{namespace}/pods?dryRun=All");
                // One of its name may exist.
                let name = pod["metadata"].as_object_mut().and_then(|metadata| metadata.remove("name"));
                let prefix = name.as_ref().and_then(Value::as_str).unwrap_or("pod");
                pod["metadata"]["generateName"] = json!(format!("{prefix}-"));
                let mut admitted = remote.json(Method::POST, &path, Some(&pod)).await?;
                if let Some(name) = name {
                    admitted["metadata"]["name"] = name;
                }
                admitted
            }
            None => pod,
        }
    } else {
        let (namespace, name) = (namespace.unwrap_or(usual), name.unwrap_or_default());
        let is_it = |object: &&Value| {
            object["kind"] == "Pod"
                && object["metadata"]["name"] == json!(name)
                && object["metadata"]["namespace"] == json!(namespace)
        };
        let found = all.iter().find(is_it).cloned();
        found.ok_or_else(|| ScheduleError::Nothing(format!("there is no Pod {namespace}/{name}")))?
    };
    let mut state = load(all, profiles)?;
    let pod: Pod = typed::from_value(pod).map_err(ScheduleError::Pod)?;
    Ok(explain_anew(&mut state, &PodInfo::of(&pod)))
}

/// As if the Pod had no node yet.
fn explain_anew(state: &mut ClusterState, pod: &PodInfo) -> Explanation {
    state.remove_pod(&pod.name);
    let fresh = PodInfo { node: None, gated: false, terminal: false, terminating: false, ..pod.clone() };
    state.set_pod(fresh.clone());
    let known = state.pending(&pod.name).cloned();
    explain(state, &known.unwrap_or_else(|| Arc::new(fresh)))
}

fn replay(mut state: ClusterState, anew: bool) -> Replayed {
    if anew {
        let placed: Vec<PodInfo> = state.placed().map(|(pod, _)| PodInfo::clone(pod)).collect();
        for pod in placed.into_iter().filter(|pod| pod.ours && !pod.terminating) {
            state.remove_pod(&pod.name);
            state.set_pod(PodInfo { node: None, ..pod });
        }
    }
    let queue = state.queue();
    let plan = plan(&state, &queue, &PlanOptions { preempt: true, ..PlanOptions::default() });
    let placement = |pod: &ObjectName, node: &str, reason: String| Placement {
        pod: pod.to_string(),
        node: node.to_owned(),
        reason,
    };
    let bound = plan.binds.iter().map(|bind| placement(&bind.pod.name, &bind.node, String::new()));
    let preempting = plan.preemptions.iter().map(|preemption| {
        let victims: Vec<String> = preemption.victims.iter().map(|victim| victim.name.to_string()).collect();
        placement(&preemption.pod.name, &preemption.node, format!("preempts {}", victims.join(", ")))
    });
    let preparing = plan.preparations.iter().map(|preparation| {
        placement(&preparation.pod.name, &preparation.node, "waits for its volumes, or for its group".to_owned())
    });
    let failed = plan.failures.iter().map(|(pod, failure)| placement(&pod.name, "", failure.message()));
    Replayed { bound: bound.collect(), waiting: preempting.chain(preparing).chain(failed).collect() }
}

/// A proposed move, and what came of it.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Done {
    /// The move.
    #[serde(flatten)]
    pub proposed: Move,
    /// What came of it.
    pub result: String,
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
