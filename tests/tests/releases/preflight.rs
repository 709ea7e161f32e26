//! The preflight of `barque cluster upgrade`, against masters of the last release.

use std::path::Path;

use barque_tests::kubectl::Output;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Cluster, Options, eventually, process};
use serde_json::json;
use tokio::process::Command;

use super::requests::{INGRESSES, create, create_policy_that_exempts_masters, flags, restricted_route};

const PREFLIGHT: &str = "cluster upgrade --dry-run";
/// Leaves the settings of a cluster that 0.4.0 created.
const UNSET: &str = "cluster config set images.backUp= images.collectGarbage= teams= traefik= identities= ports=";

async fn run(cluster: &Cluster, program: &Path, arguments: &str) -> Output {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).env("KUBECONFIG", cluster.kubeconfig()).env("HOME", cluster.scratch());
    let output = process::run(command, b"", DEADLINE).await.unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    Output { call: format!("barque {arguments}"), status: output.status, stdout, stderr }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upgrade_stops_at_what_it_would_break() {
    let Some(previous) = process::previous_barque() else {
        barque_tests::missing("the last release (make test-mixed)");
        return;
    };
    let options = Options { masters: 1, ingress: true, program: Some(previous.clone()), ..Options::simulated(1) };
    let cluster = Cluster::start(options.config("ingress: {enabled: true}")).await;
    let (client, current) = (cluster.client(), process::barque());
    let service = json!({"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}});
    create(&client, "/api/v1/namespaces/default/services", &service).await;
    create(&client, INGRESSES, &restricted_route()).await;
    create_policy_that_exempts_masters(&client).await;
    // A cluster that the last release created enforces both already.
    run(&cluster, &current, PREFLIGHT).await.ok();

    run(&cluster, &previous, UNSET).await.ok();
    eventually("the master runs with the earlier settings", || async {
        let flags = flags(&client).await?;
        if flags["traefik.strict"].is_null() { Ok(()) } else { Err(flags.to_string()) }
    })
    .await;
    let stops_at = async |arguments: &str, codes: &str| {
        eventually_by_command(&format!("`{arguments}` stops at {codes}"), || async {
            let Output { status, stderr, .. } = run(&cluster, &current, arguments).await;
            let stops = !status.success() && stderr.contains(&format!("stops the upgrade: {codes}. "));
            if stops { Ok(stderr) } else { Err(stderr) }
        })
        .await
    };
    let report = stops_at(PREFLIGHT, "RoutesRefused, AdmissionIdentities").await;
    assert!(report.contains("/admin") && report.contains("/pods"), "{report}");
    stops_at("cluster upgrade --restart-only", "RoutesRefused, AdmissionIdentities").await;
    let accepting = format!("{PREFLIGHT} --accept AdmissionIdentities");
    stops_at(&accepting, "RoutesRefused").await;

    let unrestricted = json!({"metadata": {"annotations": null}});
    let _ = client.patch(&format!("{INGRESSES}/admin"), "merge", &unrestricted).await.unwrap().expect(200);
    stops_at(PREFLIGHT, "AdmissionIdentities").await;
    run(&cluster, &current, &accepting).await.ok();
}
