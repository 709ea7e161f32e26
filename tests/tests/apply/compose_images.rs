//! A Compose project on images with `VOLUME` and `HEALTHCHECK`, through crashes, updates and a rollback.

use barque_tests::hosts::Role::{MasterAndNode, Node};
use barque_tests::hosts::{Hosts, Plan};
use barque_tests::wait::eventually_by_command;
use barque_tests::{docker, eventually};
use serde_json::json;
use tokio::time::Instant;

const IMAGE: &str = "barque-test/database";
const COMPOSE: &str = r"
name: shop
x-common: &common {restart: always, stop_grace_period: 1s}
services:
  db:
    <<: *common
    image: barque-test/database:${TAG}
    container_name: store
    environment: [PASSWORD]
    command:
      - sh
      - -c
      - |
        echo ${TAG} >>/data/starts
        # It binds to its own name.
        own=$$(ping -c 1 store | grep -oE '[0-9]+([.][0-9]+){3}' | head -1)
        httpd -p $$own:8080 -h /data; touch /tmp/up; sleep 3600
  proxy:
    <<: *common
    image: barque-test/busybox:1
    depends_on: {db: {condition: service_healthy}}
    healthcheck: {test: [CMD, grep, -q, '${PASSWORD}', /tmp/password], interval: 1s}
    command: [sh, -c, 'echo ${PASSWORD} >/tmp/password; until wget -O /dev/null http://db:8080/starts 2>/tmp/log; do sleep 1; done; sleep 3600']
";

/// Waits until a script prints these words in a service.
async fn prints(hosts: &Hosts, service: &str, script: &str, expected: &str) {
    let command = format!("kubectl -n shop exec --pod-running-timeout=5s deploy/{service} -- sh -c '{script}'");
    eventually_by_command(&format!("{service} prints {expected:?}"), || async {
        let output = hosts.sh("h1", &command).await;
        let words = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        if words == expected { Ok(()) } else { Err(output.stdout + &output.stderr) }
    })
    .await;
}

/// The service `db` as 0.2.0 converted it.
fn released() -> String {
    let labels = json!({"app.kubernetes.io/name": "db", "app.kubernetes.io/part-of": "shop"});
    let script = "echo old >>/data/starts; chown 1234 /data/starts; until [ -e /tmp/crash ]; do sleep 1; done";
    let pod = json!({
        "terminationGracePeriodSeconds": 1, "enableServiceLinks": false, "automountServiceAccountToken": false,
        "hostname": "db", "containers": [{"name": "db", "image": format!("{IMAGE}:1"), "args": ["sh", "-c", script]}],
    });
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    let spec = json!({"selector": {"matchLabels": labels}, "strategy": strategy, "template": {"metadata": {"labels": labels}, "spec": pod}});
    let metadata = json!({"name": "db", "namespace": "shop", "labels": {"app.kubernetes.io/part-of": "shop"}});
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec});
    json!({"apiVersion": "v1", "kind": "List", "items": [namespace, deployment]}).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_images_volume_and_a_services_address_outlive_their_pods() {
    let Some(hosts) = Hosts::launch(Plan::new(&[MasterAndNode, Node])).await else { return };
    let started = Instant::now();
    let step = |text: &str| println!("{:5.1}s {text}", started.elapsed().as_secs_f64());
    let directory = hosts.bed().shared_dir().join("shop");
    std::fs::create_dir_all(&directory).unwrap();
    let [old, new] = ["shop.json", "compose.yaml"].map(|name| directory.join(name).to_str().unwrap().to_owned());
    std::fs::write(&old, released()).unwrap();
    std::fs::write(&new, COMPOSE).unwrap();
    let apply = async |tag: u32| {
        std::fs::write(directory.join(".env"), format!("TAG={tag}\nPASSWORD=hunter2")).unwrap();
        hosts.barque("h1", &["apply", "-f", &new, "--wait", "--stable-for", "1s"]).await.ok()
    };
    let changes = "-c 'VOLUME /data' -c 'HEALTHCHECK --interval=1s CMD test -e /tmp/up'";
    let make = format!("docker create --name base {} sh; docker commit {changes} base {IMAGE}:1", docker::IMAGE);
    hosts.sh("h1", &format!("{make}; docker tag {IMAGE}:1 {IMAGE}:2; docker rm base")).await.ok();
    hosts.copy_image(IMAGE, "h1", "h2").await;

    step("a service of the previous release keeps its VOLUME through a crash");
    hosts.sh("h1", "kubectl cordon h1").await.ok();
    hosts.barque("h1", &["apply", "-f", &old]).await.ok();
    prints(&hosts, "db", "cat /data/starts", "old").await;
    hosts.sh("h1", "kubectl -n shop exec deploy/db -- touch /tmp/crash; kubectl uncordon h1").await.ok();
    prints(&hosts, "db", "cat /data/starts", "old old").await;

    step("the next apply moves that data into a claim, and the image's HEALTHCHECK becomes a probe");
    apply(1).await;
    prints(&hosts, "db", "cat /data/starts; stat -c %u /data/starts; echo $PASSWORD", "old old 1 1234 hunter2").await;
    let db = hosts.get("/apis/apps/v1/namespaces/shop/deployments/db").await.unwrap();
    let probe = &db["spec"]["template"]["spec"]["containers"][0]["readinessProbe"];
    assert_eq!(probe["exec"]["command"], json!(["/bin/sh", "-c", "test -e /tmp/up"]));
    let lines = apply(1).await;
    assert!(lines.lines().all(|line| line.ends_with(" unchanged")), "{lines}");

    step("the password is only in Secrets");
    let visible = hosts.sh("h1", "kubectl -n shop get all,configmaps,events,pvc -o yaml").await.ok();
    assert!(visible.contains("proxy-variables") && !visible.contains("hunter2"), "{visible}");

    step("the address that the proxy has looked up once serves after an update and a rollback");
    let address = r#"$(grep -oE "[0-9]+([.][0-9]+){3}" /tmp/log | head -1)"#;
    let fetch = format!("timeout 2 wget -qO- http://{address}:8080/starts");
    prints(&hosts, "proxy", &fetch, "old old 1").await;
    apply(2).await;
    prints(&hosts, "proxy", &fetch, "old old 1 2").await;
    hosts.barque("h1", &["rollback", "shop"]).await.ok();
    prints(&hosts, "proxy", &fetch, "old old 1 2 1").await;
    prints(&hosts, "proxy", "ping -c 1 db >/dev/null && wget -qO- http://tasks.db:8080/starts", "old old 1 2 1").await;

    eventually("no inspecting Pod is left", || async {
        let pods = hosts.get("/api/v1/pods?labelSelector=barque.dev%2Finspect-image").await?;
        if pods["items"] == json!([]) { Ok(()) } else { Err(pods.to_string()) }
    })
    .await;
    step("done");
}
