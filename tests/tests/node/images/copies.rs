//! Tags that are pinned to digests, and images that nodes copy from each other.

use barque_tests::hosts::Plan;
use barque_tests::site::assert_has;
use barque_tests::tools;
use serde_json::{Value, json};

use super::registry::{PASSWORD, Registry};
use super::workstation::{NODES, Workstation, on};
use super::{NODE_CONFIG, logins, pull_secret};
use crate::node::pod;

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_runs_the_same_bytes_on_any_node_even_without_its_registry() {
    if !tools::REGISTRY.available() {
        return;
    }
    let Some(user) = Workstation::launch(Plan::default()).await else { return };
    let registry = Registry::start(&user.cluster, &["private"]).await;
    // Pods need no Secret for what is below `open`.
    let config = logins(&format!("{}/open", registry.address), PASSWORD);
    for node in NODES {
        user.hosts().sh(node, &format!("echo '{config}' >{NODE_CONFIG}")).await.ok();
    }
    let [web, tool, private, loaded] = ["open/web", "open/tool", "private", "loaded"].map(|it| registry.image(it));

    pull_policy_always_deploys_a_new_image_under_the_same_tag(&user, &web).await;
    a_new_node_and_a_rollback_run_the_pinned_image(&user, &web).await;
    a_manifest_is_pinned_only_on_request(&user, &tool).await;
    user.cluster.create(&pull_secret("login", &registry.address, PASSWORD)).await;
    runs_with_the_secret(&user, "h2", &private).await;

    registry.stop().await;
    a_node_that_cannot_pull_gets_a_copy(&user, &web).await;
    a_private_image_is_copied_only_with_its_secret(&user, &private).await;
    a_loaded_image_is_pinned_and_at_risk_until_it_is_copied(&user, &loaded).await;
}

/// Returns the pinned name.
async fn push(user: &Workstation, image: &str, page: &str) -> String {
    user.build(image, page).await;
    let printed = user.sh(&format!("docker --config /run/registry push {image}")).await.ok();
    format!("{image}@{}", printed.split_whitespace().find(|word| word.starts_with("sha256:")).unwrap())
}

async fn runs_with_the_secret(user: &Workstation, node: &str, image: &str) {
    let spec = json!({"nodeName": node, "imagePullSecrets": [{"name": "login"}], "restartPolicy": "Never"});
    user.cluster.create(&pod(node, "true", spec, json!({"image": image}))).await;
    user.cluster.phase(node, "Succeeded").await;
}

/// `ZONE NAMESPACE/NAME` of each workload whose image would be lost with a zone.
async fn at_risk(user: &Workstation) -> Vec<String> {
    let report: Value = serde_json::from_str(&user.sh("barque cluster survive -o json").await.stdout).unwrap();
    let mut found = Vec::new();
    for zone in report["zones"].as_array().unwrap() {
        for it in zone["workloads"].as_array().unwrap().iter().filter(|it| it.to_string().contains("would be lost")) {
            found.push(format!("{} {}/{}", zone["zone"], it["namespace"], it["name"]).replace('"', ""));
        }
    }
    found
}

async fn pull_policy_always_deploys_a_new_image_under_the_same_tag(user: &Workstation, image: &str) {
    user.write_project("shop", json!({"image": image, "pull_policy": "always", "deploy": on("h2")}));
    let first = push(user, image, "one").await;
    // Not even the Pod that inspects the image may bring it to h4.
    user.sh("kubectl cordon h3 h4; barque apply; barque diff").await.ok();
    assert_eq!(user.image("shop").await, first);
    user.serves("shop", "h2", "one").await;

    let second = push(user, image, "two").await;
    assert_has(&user.additions().await, &second);
    user.sh("barque apply").await.ok();
    user.serves("shop", "h2", "two").await;
}

async fn a_new_node_and_a_rollback_run_the_pinned_image(user: &Workstation, image: &str) {
    push(user, image, "three").await;
    user.write_project("shop", json!({"image": image, "deploy": on("h3")}));
    user.sh("kubectl uncordon h3; barque apply").await.ok();
    user.serves("shop", "h3", "two").await;
    user.sh("barque rollback shop --to 1").await.ok();
    user.serves("shop", "h2", "one").await;
}

async fn a_manifest_is_pinned_only_on_request(user: &Workstation, image: &str) {
    let pinned = push(user, image, "tool").await;
    user.write_manifest(image, "h3");
    for (flag, expected) in [("", image), ("--pin-images", pinned.as_str())] {
        user.sh(&format!("barque apply -f web.json {flag}")).await.ok();
        assert_eq!(user.image("default").await, expected);
        user.serves("default", "h3", "tool").await;
    }
}

async fn a_node_that_cannot_pull_gets_a_copy(user: &Workstation, image: &str) {
    user.write_project("shop", json!({"image": image, "deploy": on("h4")}));
    user.sh("kubectl uncordon h4; barque apply").await.ok();
    user.serves("shop", "h4", "one").await;
}

async fn a_private_image_is_copied_only_with_its_secret(user: &Workstation, image: &str) {
    let why = "no other node has a copy that the Pod may use";
    user.refused("default", "before", json!({"nodeName": "h3"}), json!({"image": image}), why).await;
    user.hosts().sh("h3", &format!("docker image inspect {image}")).await.fails();
    runs_with_the_secret(user, "h3", image).await;
    // The copy is as private as the original.
    user.refused("default", "after", json!({"nodeName": "h3"}), json!({"image": image}), why).await;
    let spec = json!({"nodeName": "h4", "imagePullSecrets": [{"name": "login"}]});
    let container = json!({"image": image, "imagePullPolicy": "Always"});
    user.refused("default", "always", spec, container, "connection refused").await;
}

async fn a_loaded_image_is_pinned_and_at_risk_until_it_is_copied(user: &Workstation, image: &str) {
    user.build(image, "notes").await;
    user.hosts().copy_image(image, "h1", "h2").await;
    let id = user.hosts().sh("h2", &format!("docker image inspect --format '{{{{.Id}}}}' {image}")).await.ok();
    user.write_project("notes", json!({"image": image}));
    user.sh("kubectl cordon h3 h4; barque apply").await.ok();
    assert_eq!(user.image("notes").await, format!("{image}@{}", id.trim()));
    user.serves("notes", "h2", "notes").await;
    user.sh("kubectl uncordon h3").await.ok();
    assert_eq!(at_risk(user).await, ["zone-2 notes/web"]);

    user.sh("kubectl cordon h2; kubectl -n notes delete pods --all --wait=false").await.ok();
    user.serves("notes", "h3", "notes").await;
    assert_eq!(at_risk(user).await, Vec::<String>::new());
}
