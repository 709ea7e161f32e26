//! The loss of all machines: how long a new one takes to serve the backup's objects, and to run its Pods.

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::wait::POLL;
use barque_tests::{Client, docker, eventually};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::agent::await_pods;
use crate::engine::Engine;
use crate::report::Report;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WRITERS: usize = 32;

/// What the backup holds.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// ConfigMaps of 1 KiB.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    objects: u32,
    /// Pods of a Deployment.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    pods: u8,
    /// How often; each round has new hosts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

pub async fn run(arguments: &Arguments, report: &mut Report) -> Result<(), String> {
    for _ in 0..arguments.rounds {
        let hosts = Hosts::launch(Plan::new(&[Role::MasterAndNode, Role::Spare])).await;
        let hosts = hosts.ok_or("test hosts cannot run here")?;
        let running_on = async |node: &str| {
            let selector = format!("spec.nodeName={node},status.phase=Running");
            await_pods(&hosts, &selector, usize::from(arguments.pods).., POLL).await.expect("the Pods run");
        };
        fill(&hosts.client("h1"), arguments).await?;
        running_on("h1").await;
        let shared = format!("cd '{}'", hosts.bed().shared_dir().display());
        let program = barque_tests::process::barque();
        let barque = format!("'{}'", program.display());
        hosts
            .sh("h1", &format!("{shared}; {barque} cluster recovery-key >key; {barque} cluster backup --to backup"))
            .await
            .ok();
        hosts.bed().power_off("h1").map_err(|error| error.to_string())?;

        let (start, identity) = (Instant::now(), format!("--name h2 --address {}", hosts.ipv4("h2")));
        // The harness disables the ingress add-on by this variable, but a restore takes add-ons from the backup.
        let restore = format!("unset BARQUE_DISABLE; {barque} init --restore backup --recovery-key key {identity}");
        hosts.sh("h2", &format!("{shared}; {restore}")).await.ok();
        hosts.start("h2", Daemon::Master);
        let last = format!("{CONFIG_MAPS}/object-{}", arguments.objects - 1);
        eventually("the last object is served", || hosts.get(&last)).await;
        let api_seconds = start.elapsed().as_secs_f64();
        let server = format!("--server {}", hosts.url("h2"));
        let token = format!("$({barque} cluster token create --role node {server})");
        hosts.sh("h2", &format!("{barque} join-node {token} {server} {identity}")).await.ok();
        hosts.start("h2", Daemon::Agent);
        running_on("h2").await;
        let pods_seconds = start.elapsed().as_secs_f64();
        Engine::of(&hosts, "h2").await.add_to(report);

        let Arguments { objects, pods, .. } = arguments;
        let list = hosts.get(CONFIG_MAPS).await?;
        let items = list["items"].as_array().ok_or("no list of ConfigMaps")?;
        let names = items.iter().filter_map(|item| item["metadata"]["name"].as_str());
        let restored = names.filter(|name| name.starts_with("object-")).count();
        if restored != *objects as usize {
            return Err(format!("{restored} of {objects} objects were restored"));
        }
        report.line(&format!(
            "restore        {objects} objects are served after {api_seconds:.1} s, {pods} Pods run after {pods_seconds:.1} s"
        ));
        report.add(
            "restore",
            json!({"objects": objects, "pods": pods, "apiSeconds": api_seconds, "podsSeconds": pods_seconds}),
        );
    }
    Ok(())
}

async fn fill(client: &Client, arguments: &Arguments) -> Result<(), String> {
    let create = async |path: &str, object: Value| {
        let response = client.post(path, &object).await.map_err(|error| error.to_string())?;
        if response.status == 201 { Ok(()) } else { Err(response.text()) }
    };
    let labels = json!({"app": "restored"});
    let pod = json!({"containers": [{"name": "main", "image": docker::IMAGE, "command": ["sleep", "86400"]}]});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec = json!({"replicas": arguments.pods, "selector": {"matchLabels": labels}, "template": template});
    create("/apis/apps/v1/namespaces/default/deployments", json!({"metadata": {"name": "restored"}, "spec": spec}))
        .await?;
    let objects = (0..arguments.objects).map(|number| crate::kube::configmap(&format!("object-{number}"), 1024));
    futures::stream::iter(objects).map(Ok).try_for_each_concurrent(WRITERS, |object| create(CONFIG_MAPS, object)).await
}
