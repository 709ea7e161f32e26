//! Pulls from a real registry with TLS and passwords, private images, and archives.

mod builds;
mod copies;
mod growth;
mod registry;
mod shipping;
mod workstation;

use barque_tests::hosts::Daemon;
use barque_tests::{process, tools};

use self::registry::{PASSWORD, Registry};
use super::*;

const NODE_CONFIG: &str = "/var/lib/barque-agent/config.json";
const ARCHIVES: &str = "/var/lib/barque-agent/images";

/// Docker's `config.json`.
fn logins(server: &str, password: &str) -> String {
    json!({"auths": {server: {"username": "user", "password": password}}}).to_string()
}

fn pull_secret(name: &str, server: &str, password: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
        "type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": logins(server, password)}})
}

struct Site {
    node: Node,
    registry: Registry,
}

impl Site {
    async fn secret(&self, name: &str, server: &str, password: &str) {
        self.node.create(&pull_secret(name, server, password)).await;
    }

    async fn create(&self, name: &str, image: &str, policy: &str, secrets: &[&str]) {
        let secrets: Vec<Value> = secrets.iter().map(|name| json!({"name": name})).collect();
        let spec = json!({"imagePullSecrets": secrets, "hostNetwork": true, "restartPolicy": "Never"});
        self.node.create(&pod(name, "true", spec, json!({"image": image, "imagePullPolicy": policy}))).await;
    }

    /// Returns the container's `imageID`.
    async fn runs(&self, name: &str, image: &str, policy: &str, secrets: &[&str]) -> String {
        self.create(name, image, policy, secrets).await;
        self.node.phase(name, "Succeeded").await["status"]["containerStatuses"][0]["imageID"].as_str().unwrap().into()
    }

    /// Expects a Pod to wait with a reason or message that contains `why`.
    async fn refused(&self, name: &str, image: &str, policy: &str, secrets: &[&str], why: &str) {
        self.create(name, image, policy, secrets).await;
        let waits = |pod: &Value| {
            assert_eq!(pod["status"]["phase"], "Pending", "{name} got {image}");
            pod["status"]["containerStatuses"][0]["state"]["waiting"].to_string().contains(why)
        };
        self.node.wait(name, why, waits).await;
        self.node.delete(name).await;
    }

    async fn set_node_config(&self, config: Value) {
        self.node.sh(&format!("echo '{config}' >{NODE_CONFIG}")).await.ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn images_come_from_a_registry_or_an_archive_and_private_ones_stay_private() {
    if !tools::REGISTRY.available() {
        return;
    }
    let Some(node) = Node::launch(&pull_limits(1, 3600)).await else { return };
    let site = Site { registry: Registry::start(&node, &["team/app", "of-node", "of-helper", "new"]).await, node };
    site.set_node_config(json!({})).await;
    let (digest, (), ()) = tokio::join!(
        secrets_are_tried_in_turn(&site),
        a_new_image_cancels_a_stalled_pull(&site),
        site.refused("malformed", "app/../other?", "Never", &[], "InvalidImageName"),
    );
    restart_with_archives_and_a_helper(&site).await;
    tokio::join!(
        a_private_image_needs_credentials(&site, &digest),
        a_stalled_pull_times_out(&site),
        archives_are_imported(&site)
    );
    the_nodes_credentials_serve_all_pods(&site).await;
}

fn pull_limits(parallel: u16, seconds: u32) -> String {
    json!({"runtime": {"docker": {"images": {"maxParallelPulls": parallel, "progressTimeoutSeconds": seconds}}}})
        .to_string()
}

/// Returns the name by digest of the image that was pulled.
async fn secrets_are_tried_in_turn(site: &Site) -> String {
    let (address, image) = (&site.registry.address, site.registry.image("team/app"));
    site.secret("wrong", &format!("{address}/team"), "expired").await;
    site.secret("right", &format!("https://*.{}/v2/", address.split_once('.').unwrap().1), PASSWORD).await;
    let secrets = ["absent", "right", "wrong"];
    let (first, second) = tokio::join!(
        site.runs("first", &image, "IfNotPresent", &secrets),
        site.runs("second", &image, "Always", &secrets),
    );
    assert_eq!(first, second);
    assert!(first.starts_with(&format!("docker-pullable://{address}/team/app@sha256:")), "{first}");
    assert!(site.node.event("second", "FailedToRetrieveImagePullSecret").await.contains("(absent)"));
    assert!(site.node.event("second", "Pulled").await.contains("Image size: "));
    first.replace("docker-pullable://", "")
}

async fn a_new_image_cancels_a_stalled_pull(site: &Site) {
    site.secret("proxy", &site.registry.proxy, PASSWORD).await;
    site.secret("direct", &site.registry.address, PASSWORD).await;
    site.create("changed", &site.registry.stalling_image(), "IfNotPresent", &["proxy", "direct"]).await;
    site.registry.wait_for_stalled_downloads(1).await;
    // The new image needs the node's only pull slot.
    site.node.kubectl().ok(&format!("set image pod/changed main={}", site.registry.image("new"))).await;
    site.node.phase("changed", "Succeeded").await;
}

async fn restart_with_archives_and_a_helper(site: &Site) {
    let hosts = &site.node.hosts;
    hosts.kill(HOST, Daemon::Agent).await;
    let script = format!(
        r#"mkdir -p {ARCHIVES} /etc/helpers
docker import --change 'ENV NAME=archived' {rootfs} site/archived:1
docker save site/archived:1 | gzip -1 >{ARCHIVES}/site.tar.gz
docker rmi site/archived:1
echo text >{ARCHIVES}/broken.tar
cat >/etc/helpers/docker-credential-test <<'END'
#!/bin/sh
[ "$1 $(cat)" = "get {address}" ] && echo '{{"Username": "user", "Secret": "{PASSWORD}"}}'
END
cat >/etc/helpers/barque <<'END'
#!/bin/sh
PATH=/etc/helpers:$PATH exec '{barque}' "$@"
END
chmod +x /etc/helpers/*"#,
        rootfs = registry::ROOTFS,
        address = site.registry.address,
        barque = process::barque().display(),
    );
    site.node.sh(&script).await.ok();
    hosts.set_program(HOST, "/etc/helpers/barque".as_ref());
    hosts.configure(HOST, Daemon::Agent, &pull_limits(5, 5));
    hosts.start(HOST, Daemon::Agent);
}

async fn a_private_image_needs_credentials(site: &Site, digest: &str) {
    let image = site.registry.image("team/app");
    let id = site.node.sh(&format!("docker image inspect --format '{{{{.Id}}}}' {image}")).await.ok();
    let (id, never) = (id.trim(), "ErrImageNeverPull");
    let short_id = &id["sha256:".len()..][..12];
    let elsewhere = digest.replace("team/app", "elsewhere");
    site.secret("copy", &site.registry.address, PASSWORD).await;
    let volume = json!({"volumes": [{"name": "v", "image": {"reference": image, "pullPolicy": "Never"}}]});
    site.node.create(&pod("volume", "true", volume, json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}))).await;
    tokio::join!(
        site.refused("by-tag", &image, "IfNotPresent", &[], "no basic auth credentials"),
        site.refused("by-digest", digest, "IfNotPresent", &["wrong"], "ErrImagePull"),
        site.refused("elsewhere", &elsewhere, "Always", &[], "ErrImagePull"),
        site.refused("by-id", id, "IfNotPresent", &[], "an image id cannot be pulled"),
        site.refused("by-short-id", short_id, "Never", &[], never),
        site.refused("never", &image, "Never", &[], never),
        site.runs("same-password", digest, "Never", &["copy"]),
    );
    let events = format!("{NAMESPACE}/events?fieldSelector=involvedObject.name=volume");
    site.node.wait_at(&events, "refuse the volume", |list| list.to_string().contains("pull policy of Never")).await;
    site.runs("pulled-by-digest", &digest.replace('@', ":ignored@"), "Always", &["copy"]).await;
}

async fn a_stalled_pull_times_out(site: &Site) {
    site.create("stalled", &site.registry.stalling_image(), "IfNotPresent", &["proxy"]).await;
    // The engine connects again, and does not join the download that was cancelled.
    site.registry.wait_for_stalled_downloads(2).await;
    site.node.wait("stalled", "times out", |pod| pod["status"].to_string().contains("no progress for 5s")).await;
    site.node.delete("stalled").await;
}

async fn archives_are_imported(site: &Site) {
    site.runs("archived", "site/archived:1", "Never", &[]).await;
    assert!(site.node.hosts.log(HOST, Daemon::Agent).contains("broken.tar"));
}

async fn the_nodes_credentials_serve_all_pods(site: &Site) {
    let address = site.registry.address.as_str();
    site.set_node_config(json!({"auths": {address: {"username": "user", "password": PASSWORD}}})).await;
    site.runs("of-node", &site.registry.image("of-node"), "IfNotPresent", &[]).await;
    site.set_node_config(json!({"auths": {address: {}}, "credHelpers": {address: "test"}})).await;
    site.runs("of-helper", &site.registry.image("of-helper"), "IfNotPresent", &[]).await;
}
