//! A Compose project's data: kept from an earlier release, pinned to its node, and filled from the image.

use barque_tests::hosts::Role::{MasterAndNode, Node};
use barque_tests::hosts::{Hosts, Plan};
use barque_tests::wait::eventually_by_command;
use barque_tests::{docker, eventually};
use serde_json::{Value, json};
use tokio::time::Instant;

const IMAGE: &str = "barque-test/seeded:1";
const PODS: &str = "/api/v1/namespaces/shop/pods?labelSelector=app.kubernetes.io%2Fname%3D";
const COMPOSE: &str = "
name: shop
x-common: &common
  image: barque-test/seeded:1
  restart: always
  stop_grace_period: 1s
  command: sh -c 'echo second >>/data/starts && exec sleep 3600'
services:
  db: {<<: *common, volumes: ['./data:/data']}
  files: {<<: *common, volumes: ['/var/lib/shop-files:/data']}
  app: {<<: *common, user: app, volumes: ['fresh:/data']}
  each: {<<: *common, user: app, volumes: ['cache:/data'], deploy: {mode: global}}
volumes: {fresh: {}, cache: {}}
";

/// A service with one mount, as the previous release converted it.
fn released(service: &str, mut volume: Value, volume_name: &str) -> Value {
    let labels = json!({"app.kubernetes.io/name": service, "app.kubernetes.io/part-of": "shop"});
    volume["name"] = json!(volume_name);
    let container = json!({
        "name": service, "image": IMAGE, "imagePullPolicy": "IfNotPresent",
        "args": ["sh", "-c", "echo first >>/data/starts && exec sleep 3600"],
        "volumeMounts": [{"name": volume_name, "mountPath": "/data"}],
    });
    let pod = json!({"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": [volume]});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": service, "namespace": "shop"},
        "spec": {
            "selector": {"matchLabels": labels}, "strategy": {"type": "Recreate"},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        },
    })
}

/// Waits until a script prints these words in a Pod.
async fn prints(hosts: &Hosts, pod: &str, script: &str, expected: &str) {
    let command = format!("kubectl -n shop exec --pod-running-timeout=5s {pod} -- sh -c '{script}'");
    eventually_by_command(&format!("{pod} prints {expected:?}"), || async {
        let output = hosts.sh("h1", &command).await;
        let words = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        if words == expected { Ok(()) } else { Err(output.stdout + &output.stderr) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_stays_with_its_service() {
    let Some(hosts) = Hosts::launch(Plan::new(&[MasterAndNode, Node])).await else { return };
    let started = Instant::now();
    let step = |text: &str| println!("{:5.1}s {text}", started.elapsed().as_secs_f64());

    step("make an image in which the user app owns /data");
    let prepare = "echo app:x:1234:1234::/:/bin/sh >>/etc/passwd; mkdir /data; echo x >/data/seed; chown -R 1234 /data";
    let build = format!("docker run --name seed --network none {} sh -ec '{prepare}'", docker::IMAGE);
    hosts.sh("h1", &format!("{build}; docker commit seed {IMAGE}")).await.ok();
    hosts.copy_image(IMAGE, "h1", "h2").await;

    step("run the previous release's objects on h2");
    let directory = hosts.bed().shared_dir().join("shop");
    std::fs::create_dir_all(directory.join("data")).unwrap();
    std::fs::write(directory.join("data/local"), "left by docker compose").unwrap();
    let (old, new) = (directory.join("old.json"), directory.join("compose.yaml"));
    let claim = "data-3a6eb0790f";
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim, "namespace": "shop"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}},
        released("db", json!({"persistentVolumeClaim": {"claimName": claim}}), "data-3a6eb0790f-8680d6afe8"),
        released("files", json!({"hostPath": {"path": "/var/lib/shop-files"}}), "data-bd47413b5c"),
    ]});
    std::fs::write(&old, objects.to_string()).unwrap();
    std::fs::write(&new, COMPOSE).unwrap();
    let (old, new) = (old.to_str().unwrap(), new.to_str().unwrap());
    hosts.sh("h1", "kubectl cordon h1").await.ok();
    hosts.barque("h1", &["apply", "-f", old]).await.ok();
    for workload in ["deploy/db", "deploy/files"] {
        prints(&hosts, workload, "cat /data/starts", "first").await;
    }

    step("printed manifests cannot bring a directory's files, which matters only where it has no claim");
    let refusal = hosts.barque("h1", &["apply", "-f", new, "-n", "default", "--dry-run", "-o", "yaml"]).await.fails();
    assert!(refusal.contains("services.db.volumes[0]") && refusal.contains("--waive"), "{refusal}");
    hosts.sh("h1", "kubectl uncordon h1; kubectl cordon h2").await.ok();
    hosts.barque("h1", &["apply", "-f", new]).await.ok();

    step("the service with the bind mount waits for its node");
    eventually("the new Pod is unschedulable", || async {
        let pods = hosts.get(&format!("{PODS}files")).await?;
        let pod = &pods["items"][0];
        assert!(pod["spec"]["nodeName"] != "h1", "the service has left its data: {pod}");
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        // The first attempts may fail only because the anchor is not bound yet.
        let waits = conditions.any(|it| it["message"].as_str().is_some_and(|text| text.contains("unschedulable")));
        if waits { Ok(()) } else { Err(pod["status"].to_string()) }
    })
    .await;
    hosts.sh("h1", "kubectl uncordon h2").await.ok();
    for workload in ["deploy/db", "deploy/files"] {
        prints(&hosts, workload, "ls /data; cat /data/starts", "starts first second").await;
    }

    step("new volumes have the image's files and owner, on each node for a global service");
    let (look, filled) = ("id -u; stat -c %u /data /data/seed; cat /data/starts", "1234 1234 1234 second");
    prints(&hosts, "deploy/app", look, filled).await;
    let pods = eventually("the global service has two Pods", || async {
        let list = hosts.get(&format!("{PODS}each")).await?;
        list["items"].as_array().filter(|pods| pods.len() == 2).cloned().ok_or_else(|| list.to_string())
    })
    .await;
    for pod in pods {
        prints(&hosts, pod["metadata"]["name"].as_str().unwrap(), look, filled).await;
    }
    for host in ["h1", "h2"] {
        let helpers = "docker ps -aq --filter name=barque-fill; docker volume ls -q --filter name=barque-fill";
        assert_eq!(hosts.sh(host, helpers).await.ok().trim(), "", "left over on {host}");
    }

    step("the same command changes nothing");
    let lines = hosts.barque("h1", &["apply", "-f", new]).await.ok();
    assert!(lines.contains("/pin-") && lines.lines().all(|line| line.ends_with(" unchanged")), "{lines}");
    step("done");
}
