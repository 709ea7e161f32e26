//! A Compose application on two hosts, used from a third, and what many deploys of one leave.

use barque_tests::hosts::Role::{MasterAndNode, Node, Outside};
use barque_tests::hosts::{Hosts, Plan};
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Cluster, Options, Suite, data, eventually, process};
use serde_json::{Value, json};
use tokio::process::Command;

/// Applies a Compose file from standard input. Returns whether that succeeded, and the standard error.
async fn apply_compose(cluster: &Cluster, file: &Value, flags: &[&str]) -> (bool, String) {
    let mut command = Command::new(process::barque());
    command.current_dir(cluster.scratch()).env("KUBECONFIG", cluster.kubeconfig());
    command.args(["apply", "-f", "-"]).args(flags);
    let output = process::run(command, file.to_string().as_bytes(), DEADLINE).await.unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compose_application_runs() {
    let Some(hosts) = Hosts::launch(Plan::new(&[MasterAndNode, Node, Outside])).await else { return };
    let command = format!("'{}' apply -f '{}'", process::barque().display(), data("compose/shop").display());
    let fetch = format!("timeout 5 busybox wget -qO- http://{}:8080/", hosts.ipv4("h1"));
    // The second time only a secret differs: that restarts the Pods that use it.
    for (environment, key, changed) in [("", "first", 0), ("SHOP_KEY=second", "second", 2)] {
        let output = hosts.sh("h1", &format!("{environment} {command}")).await;
        assert!(output.stderr.contains("services.web.ulimits: not carried over"), "{}", output.stderr);
        let lines = output.ok();
        assert_eq!(lines.matches(" configured").count(), changed, "{lines}");
        let expected = format!("hello, world|$(GREETING) costs 5$|yes|EUR|1000|{key}|7 apples\n");
        eventually_by_command("the published port serves the page", || async {
            let output = hosts.sh("h3", &fetch).await;
            if output.stdout == expected { Ok(()) } else { Err(output.stdout + &output.stderr) }
        })
        .await;
    }
    let blog = async |ports: &str, flags: &str| {
        let service = "image: barque-test/busybox:1, command: httpd -f";
        let file = format!("{{name: blog, services: {{web: {{{service}, ports: [{ports}]}}}}}}");
        hosts.sh("h1", &format!("echo '{file}' | '{}' apply -f - {flags}", process::barque().display())).await
    };
    for flags in ["--dry-run", ""] {
        let refusal = blog(r#""8080:80", "22:22""#, flags).await.fails();
        for words in ["8080/TCP is used by Service shop/web-published", "22/TCP is used by the machines", "8081:80"] {
            assert!(refusal.contains(words), "{refusal}");
        }
    }
    assert!(blog(r#""8081:80""#, "--wait --stable-for 0s").await.ok().contains("namespace/blog created"));
    eventually("both replicas are healthy", || async {
        let status = hosts.get("/apis/apps/v1/namespaces/shop/deployments/web").await?["status"].take();
        if status["updatedReplicas"] == 2 && status["readyReplicas"] == 2 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn projects_are_updated_safely() {
    let cluster = Cluster::start(Options::simulated(1)).await;
    cluster.await_nodes(1).await;
    let mut suite = Suite::new();
    suite.case("replaced jobs", the_job_of_a_changed_task_goes_with_its_revision(&cluster)).await;
    suite.case("open ports", an_apply_names_the_ports_and_routes_that_stay_open(&cluster)).await;
    suite.case("failed migration", a_failed_migration_leaves_the_old_version_and_is_retried(&cluster)).await;
    suite.case("earlier service", a_service_of_an_earlier_release_follows_its_file(&cluster)).await;
    suite.finish();
}

async fn the_job_of_a_changed_task_goes_with_its_revision(cluster: &Cluster) {
    let client = cluster.client();
    let deploy = async |version: u32| {
        let task = json!({
            "image": format!("migrate:{version}"),
            "deploy": {"mode": "replicated-job"},
            "annotations": {"simulated.barque.io/run-seconds": "0"},
        });
        let file = json!({"name": "tasks", "services": {"migrate": task}});
        let (is_applied, stderr) = apply_compose(cluster, &file, &[]).await;
        assert!(is_applied, "{stderr}");
    };
    let items = async |path: &str| client.get(path).await.unwrap().expect(200).json()["items"].take();
    let history = "/barque/v1/releases/tasks/tasks";
    for version in 1..=13 {
        deploy(version).await;
    }
    for path in [history, "/apis/batch/v1/namespaces/tasks/jobs", "/api/v1/namespaces/tasks/pods"] {
        eventually(&format!("{path} lists ten"), || async {
            let count = items(path).await.as_array().unwrap().len();
            if count == 10 { Ok(()) } else { Err(count) }
        })
        .await;
    }
    // A member that is gone is no change: each new revision would make another expire.
    deploy(13).await;
    let revisions = items(history).await;
    assert_eq!(revisions.as_array().unwrap().iter().filter_map(|it| it["revision"].as_u64()).max(), Some(13));
}

/// Keeps out a port or route that stayed open, without a word, after the file had lost it.
async fn an_apply_names_the_ports_and_routes_that_stay_open(cluster: &Cluster) {
    let left_open = async |mut web: Value, flags: &[&str]| {
        web["image"] = json!("shop:1");
        let file = json!({"name": "ports", "services": {"web": web}});
        let (is_applied, stderr) = apply_compose(cluster, &file, &[&["--skip-image-check"], flags].concat()).await;
        assert!(is_applied, "{stderr}");
        stderr.lines().find_map(|line| Some(line.split_once("stay open until you pass --prune: ")?.1.to_owned()))
    };
    let labels = json!({
        "traefik.http.routers.site.rule": "Host(`shop.test`)",
        "traefik.http.services.site.loadbalancer.server.port": "80",
    });
    for _ in 0..2 {
        assert_eq!(left_open(json!({"ports": ["8080:80", "81"], "labels": labels}), &[]).await, None);
    }
    let named = left_open(json!({}), &[]).await;
    assert_eq!(named.as_deref(), Some("service/web-nodeport, service/web-published, ingress/web-site"));
    for flags in [&["--prune"][..], &[]] {
        assert_eq!(left_open(json!({}), flags).await, None);
    }
}

/// Keeps out a service with a volume that was stopped for a migration, and stayed down when that failed.
async fn a_failed_migration_leaves_the_old_version_and_is_retried(cluster: &Cluster) {
    let client = cluster.client();
    let deploy = async |version: u32, code: &str, volumes: &[&str]| {
        let image = format!("shop:{version}");
        let annotations = json!({"simulated.barque.io/run-seconds": "0", "simulated.barque.io/exit-code": code});
        let awaits = json!({"migrate": {"condition": "service_completed_successfully"}});
        let services = json!({
            "migrate": {"image": image, "annotations": annotations, "volumes": volumes},
            "web": {"image": image, "x-image-volumes": false, "depends_on": awaits, "volumes": ["uploads:/uploads"]},
        });
        let file = json!({"name": "shop", "services": services, "volumes": {"uploads": {}}});
        apply_compose(cluster, &file, &["--skip-image-check"]).await
    };
    let get = async |path: &str| client.get(path).await.unwrap().expect(200).json();
    let web = async || get("/apis/apps/v1/namespaces/shop/deployments/web").await["spec"].take();
    let jobs = async || get("/apis/batch/v1/namespaces/shop/jobs").await["items"].as_array().unwrap().clone();
    let succeeds = |(is_applied, stderr): (bool, String)| assert!(is_applied, "{stderr}");

    succeeds(deploy(1, "0", &[]).await);
    let old = web().await;
    let mut attempts = Vec::new();
    for _ in 0..2 {
        let (is_applied, stderr) = deploy(2, "1", &[]).await;
        assert!(!is_applied && stderr.contains("The rest of the release was not applied"), "{stderr}");
        assert_eq!(web().await, old);
        let failed = jobs().await.into_iter().find(|job| job["status"]["failed"] == 1).unwrap();
        attempts.push(failed["metadata"]["uid"].clone());
    }
    assert_ne!(attempts[0], attempts[1]);

    succeeds(deploy(3, "0", &[]).await);
    assert_ne!(web().await, old);
    assert!(jobs().await.iter().all(|job| job["status"]["failed"] != 1));
    let (is_applied, stderr) = deploy(3, "0", &[]).await;
    assert!(is_applied && stderr.contains(", unchanged") && !stderr.contains("runs first"), "{stderr}");

    // This one needs the volume, so the transaction creates it.
    let (is_applied, stderr) = deploy(4, "0", &["uploads:/uploads"]).await;
    assert!(is_applied && !stderr.contains("runs first"), "{stderr}");
}

/// Keeps out a service that stays without its `init` and `host-gateway`, and with its typos, until its next image.
async fn a_service_of_an_earlier_release_follows_its_file(cluster: &Cluster) {
    let (client, path) = (cluster.client(), "/apis/apps/v1/namespaces/earlier/deployments/web");
    let deploy = async |mut web: Value| {
        (web["image"], web["restart"]) = (json!("web:1"), json!("always"));
        apply_compose(cluster, &json!({"name": "earlier", "services": {"web": web}}), &["--skip-image-check"]).await
    };
    let (is_applied, stderr) = deploy(json!({})).await;
    assert!(is_applied, "{stderr}");
    // Up to 0.5.0, no workload had this record.
    let unrecorded = json!({"metadata": {"annotations": {"barque.dev/unknown-keys": null}}});
    let _ = client.patch(path, "merge", &unrecorded).await.unwrap().expect(200);

    let (is_applied, stderr) = deploy(json!({"read_olny": true})).await;
    assert!(!is_applied && stderr.contains("read_olny"), "{stderr}");
    let (is_applied, stderr) = deploy(json!({"init": true, "extra_hosts": ["host.test:host-gateway"]})).await;
    assert!(is_applied, "{stderr}");
    let web = client.get(path).await.unwrap().expect(200).json();
    let annotations = &web["spec"]["template"]["metadata"]["annotations"];
    assert_eq!([&annotations["barque.dev/init"], &annotations["barque.dev/host-gateway"]], ["web", "host.test"]);
}
