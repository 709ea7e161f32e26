//! A Compose project of several files: built, pushed to Debian's registry, and routed by its Traefik labels.

use std::process::Command;

use barque_tests::hosts::Role::{MasterAndNode, Outside};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::kubectl::Output;
use barque_tests::wait::eventually_by_command;
use barque_tests::{data, process, tools};
use serde_json::json;
use tokio::time::Instant;

use crate::ingress::traefik_image;
use barque_tests::site::assert_has;

/// On the loopback of `h1`, where Docker asks for no TLS.
const REGISTRY: &str = "127.0.0.1:5000";

struct Project {
    hosts: Hosts,
    started: Instant,
}

impl Project {
    fn step(&self, text: &str) {
        eprintln!("[{:5.1}s] {text}", self.started.elapsed().as_secs_f64());
    }

    async fn apply(&self, greeting: &str, flags: &str) -> Output {
        let (barque, file) = (process::barque(), data("compose/site/compose.yaml"));
        let command = format!("GREETING='{greeting}' '{}' apply -f '{}' {flags}", barque.display(), file.display());
        let output = self.hosts.sh("h1", &command).await;
        self.step(&format!("{command}\n{}{}", output.stderr, output.stdout));
        output
    }

    /// Waits until the output of `curl` on a host contains a text.
    async fn fetches(&self, host: &str, arguments: &str, expected: &str) {
        let command = format!("curl -sS -m 5 --noproxy '*' {arguments}");
        eventually_by_command(&command, || async {
            let output = self.hosts.sh(host, &command).await;
            if output.stdout.contains(expected) { Ok(()) } else { Err(format!("{output:?}")) }
        })
        .await;
        self.step(&format!("{command}: {expected}"));
    }

    /// The same for a client outside the cluster that resolves every name to the node.
    async fn serves(&self, url: &str, expected: &str) {
        self.fetches("h2", &format!("-k --connect-to ::{}: {url}", self.hosts.ipv4("h1")), expected).await;
    }

    /// The tag of the image that `web` runs.
    async fn tag(&self) -> String {
        let web = self.hosts.get("/apis/apps/v1/namespaces/site/deployments/web").await.unwrap();
        let image = web["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap();
        image.strip_prefix(&format!("{REGISTRY}/site-web:")).unwrap_or_else(|| panic!("{image}")).to_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_is_built_and_routed() {
    if !tools::REGISTRY.available() {
        return;
    }
    let Some(image) = traefik_image().await else { return };
    let plan =
        Plan { ingress: true, init_arguments: vec!["--ingress-image", image], ..Plan::new(&[MasterAndNode, Outside]) };
    let started = Instant::now();
    let Some(hosts) = Hosts::bare(plan).await else { return };
    let project = Project { hosts, started };
    let hosts = &project.hosts;
    hosts.bed().load_images(&[image]).unwrap();
    hosts.install("h1", Daemon::Master).await;
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    hosts.install("h1", Daemon::Agent).await;
    hosts.start("h1", Daemon::Agent);
    hosts.node_ready("h1").await;
    project.step("the cluster is ready");

    assert_has(&project.apply("hello", "-o yaml").await.fails(), "pass --registry");
    let (registry, tags) = (format!("--registry {REGISTRY}"), format!("http://{REGISTRY}/v2/site-web/tags/list"));
    // The registry does not run yet: a dry run does not need it, and a failed push applies nothing.
    assert_has(&project.apply("hello", &format!("{registry} --dry-run")).await.ok(), "deployment.apps/web created");
    assert_has(&project.apply("hello", &registry).await.fails(), "`docker push` failed");
    assert_has(&hosts.get("/api/v1/namespaces/site").await.unwrap_err(), "NotFound");

    let host = hosts.bed().host("h1").unwrap();
    let config = json!({"version": "0.1", "storage": {"inmemory": {}}, "http": {"addr": REGISTRY}});
    std::fs::write(host.path("/run/registry.yml"), config.to_string()).unwrap();
    let log = hosts.bed().dir().join("registry.log");
    host.spawn(Command::new(tools::REGISTRY.path()).args(["serve", "/run/registry.yml"]), &log).unwrap();
    project.fetches("h1", &format!("http://{REGISTRY}/v2/"), "{}").await;

    let output = project.apply("hello", &registry).await;
    assert_has(&output.stderr, "kubectl -n site annotate ingress api-secure barque.dev/acme=http-01");
    let created = output.ok();
    assert!(created.lines().all(|line| line.ends_with(" created")) && !created.contains("published"), "{created}");
    let first = project.tag().await;
    project.fetches("h1", &tags, &first).await;
    project.serves("http://site.test/", "hello").await;
    project.serves("http://site.test/v", "version 7").await;
    project.serves("https://secure.test/v", "version 7").await;
    project.serves("http://secure.test/v", "404 page not found").await;

    let again = project.apply("hello", &registry).await.ok();
    assert_eq!(again, created.replace(" created", " unchanged"));

    assert_has(&project.apply("good night", &registry).await.ok(), "deployment.apps/web configured");
    let second = project.tag().await;
    assert_ne!(first, second);
    project.fetches("h1", &tags, &second).await;
    project.serves("http://site.test/", "good night").await;
}
