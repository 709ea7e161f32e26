//! From a server that is in use to three machines, as in docs/start/installation.md: a Compose project moves in, gets
//! HTTPS and a backup, and keeps serving while two masters join. Its data outlasts a power cut.

use std::time::Duration;

use barque_tests::hosts::Role;
use barque_tests::site::{KUBECTL, Site, assert_has};
use barque_tests::wait::DEADLINE;
use barque_tests::{docker, s3, tools};
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};

use crate::ingress::traefik_image;

/// The visitors' machine, which also has the bucket.
const OUTSIDE: &str = "h4";
const VISIT_PERIOD: Duration = Duration::from_millis(250);

/// Each of these succeeds only with the right content.
const OTHER_SITE: &str = "curl -fsS -m 10 --noproxy '*' http://10.0.0.1:8081/ | grep -x 'another site'";
const WIKI: &str = "curl -fsS -m 10 --noproxy '*' http://10.0.0.1:8090/ | grep -x 'my pages'";

fn wiki_over_https(address: &str) -> String {
    let route = format!("--cacert wiki.crt --resolve wiki.test:443:{address}");
    format!("curl -fsS -m 10 --noproxy '*' {route} https://wiki.test/ | grep -x 'my pages'")
}

/// Does some work, during which no visit from outside may fail.
async fn while_visiting(site: &Site, visits: &[&str], work: impl Future<Output = ()>) {
    let script = site.fill(&visits.join("\n"));
    let visit = async || site.try_sh(OUTSIDE, &script, DEADLINE).await.unwrap().ok();
    let visitor = async {
        let mut ticks = interval(VISIT_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            visit().await;
        }
    };
    tokio::select! {
        () = Box::pin(work) => {}
        () = visitor => {}
    }
    visit().await;
}

async fn use_the_server(site: &Site) {
    site.step("a server with a site, and a Compose project that has data");
    let web = json!({
        "image": docker::IMAGE, "command": ["httpd", "-f", "-p", "80", "-h", "/pages"], "restart": "always",
        "stop_grace_period": "1s", "ports": ["8090:80"], "volumes": ["pages:/pages"],
        "labels": {
            "traefik.http.routers.site.rule": "Host(`wiki.test`)", "traefik.http.routers.site.tls": "true",
            "traefik.http.services.site.loadbalancer.server.port": "80",
        },
    });
    let project = json!({"services": {"web": web}, "volumes": {"pages": {}}});
    std::fs::create_dir(site.dir().join("wiki")).unwrap();
    std::fs::write(site.dir().join("wiki/compose.yaml"), serde_yaml::to_string(&project).unwrap()).unwrap();
    let script = format!(
        "docker run -d --restart always -p 8081:80 {image} \
             sh -c 'mkdir -p /www; echo another site >/www/index.html; exec httpd -f -p 80 -h /www'
         cd wiki; '{compose}' up -d
         docker exec wiki-web-1 sh -c 'echo my pages >/pages/index.html'",
        image = docker::IMAGE,
        compose = tools::DOCKER_PLUGINS.path().join("cli-plugins/docker-compose").display(),
    );
    site.sh("h1", &script).await.ok();
    site.until(OUTSIDE, &format!("{OTHER_SITE} && {WIKI}")).await;
}

async fn install(site: &Site, traefik: &str) {
    site.step("one server");
    site.sh("h1", &format!("barque install --ingress-image {traefik}")).await.ok();
    site.until("h1", &format!("{KUBECTL} -n kube-system rollout status deployment/traefik --timeout 5s")).await;
    site.until("h1", "barque status --check").await;
    let status = site.sh("h1", "barque status --check").await.ok();
    assert_has(&status, "does not survive the loss of that machine");
    assert!(!status.contains("\n! "), "{status}");
}

async fn move_in(site: &Site) {
    site.step("the project moves in, and gets a certificate");
    site.sh("h1", "cd wiki; barque apply --move-in --yes").await.ok();
    assert_eq!(site.sh("h1", "docker ps -q -f name=wiki-web-1").await.ok(), "");
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::new(["wiki.test".to_owned()]).unwrap().self_signed(&key).unwrap();
    std::fs::write(site.dir().join("wiki.crt"), certificate.pem()).unwrap();
    std::fs::write(site.dir().join("wiki.key"), key.serialize_pem()).unwrap();
    site.sh("h1", &format!("{KUBECTL} -n wiki create secret tls web-site-tls --cert wiki.crt --key wiki.key"))
        .await
        .ok();
    site.until(OUTSIDE, &format!("{WIKI} && {}", wiki_over_https("10.0.0.1"))).await;
}

async fn back_up(site: &Site) {
    site.step("a backup of the cluster and the volume");
    std::fs::write(site.dir().join("s3.env"), s3::CREDENTIALS).unwrap();
    let settings = "backup.s3.endpoint=http://10.0.0.4:9000 backup.s3.bucket=vault \
                    backup.s3.credentialsFile=./s3.env backup.volumes.enabled=true";
    site.until("h1", &format!("barque cluster config set {settings}")).await;
    site.until("h1", "barque volume backup -n wiki").await;
    site.sh("h1", "barque cluster backup now").await.ok();
    assert_has(&site.sh("h1", "barque volume dump pages -n wiki | tar -xO").await.ok(), "my pages");
    site.until("h1", "barque status --check --applications").await;
    assert_has(&site.sh("h1", "barque status").await.ok(), "Off-site: the newest backup");
}

async fn grow(site: &Site) {
    site.step("two more masters");
    let containers = "docker ps -q -f label=barque.io/namespace=wiki";
    let before = site.sh("h1", containers).await.ok();
    let printed = site.sh("h2", "barque install --server 10.0.0.1 TOKEN").await.ok();
    assert_has(&printed, "Add the third master now");
    site.refused("h1", "barque status --check", "losing one more voter").await;
    site.sh("h3", "barque install --server 10.0.0.1 TOKEN").await.ok();
    site.await_voters("h1", 3).await;
    let ready = "-n kube-system get deployment traefik -o jsonpath={.status.readyReplicas}";
    site.until("h1", &format!("{KUBECTL} {ready} | grep -x 2")).await;
    for address in ["10.0.0.2", "10.0.0.3"] {
        site.until(OUTSIDE, &wiki_over_https(address)).await;
    }
    site.until("h1", "barque status --check --applications").await;
    assert_eq!(site.sh("h1", containers).await.ok(), before);
}

async fn cut_the_power(site: &Site) {
    site.sh("h1", "cd wiki; barque exec web -- sh -ec 'echo written later >/pages/later; sync /pages/later /pages'")
        .await
        .ok();
    site.power_off("h1");
    site.until(
        "h2",
        &format!("{KUBECTL} --request-timeout 5s create namespace without-h1 2>&1 | grep -E 'created|exists'"),
    )
    .await;
    site.until("h2", "barque status | grep 'h1 does not respond'").await;
    site.power_on("h1");
    site.until(OUTSIDE, &format!("{OTHER_SITE} && {WIKI} && {}", wiki_over_https("10.0.0.3"))).await;
    site.until("h2", "barque exec -n wiki wiki web -- grep later /pages/later").await;
    site.until("h2", "barque status --check --applications").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_used_server_grows_into_a_cluster_without_an_outage() {
    let Some(traefik) = traefik_image().await else { return };
    let Some(rclone) = s3::rclone() else { return };
    if !(tools::DOCKER_PLUGINS.available() && tools::RESTIC.available()) {
        return;
    }
    let Some(site) = Site::boot(&[Role::Spare, Role::Spare, Role::Spare, Role::Outside]).await else { return };
    site.hosts.bed().load_images(&[traefik]).unwrap();
    site.serve_bucket(&rclone, OUTSIDE, "vault").await;
    use_the_server(&site).await;

    while_visiting(&site, &[OTHER_SITE, WIKI], install(&site, traefik)).await;
    while_visiting(&site, &[OTHER_SITE], move_in(&site)).await;
    let https = wiki_over_https("10.0.0.1");
    while_visiting(&site, &[OTHER_SITE, WIKI, &https], back_up(&site)).await;
    while_visiting(&site, &[OTHER_SITE, WIKI, &https], grow(&site)).await;
    cut_the_power(&site).await;
}
