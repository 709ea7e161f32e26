//! A Compose project's order of start, restart policy, names and networks.

use barque_tests::hosts::Role::{Master, Node};
use barque_tests::hosts::{Daemon, Hosts, Plan};
use barque_tests::kubectl::Output;
use barque_tests::wait::eventually_by_command;
use barque_tests::{data, eventually};
use serde_json::Value;
use tokio::time::Instant;

/// What a request from a service gets if it fails.
const NO_RESPONSE: &str = "no response";

/// Runs a script in a service's container.
async fn exec(hosts: &Hosts, service: &str, script: &str) -> Result<String, String> {
    let workload = format!("deployment/{service}");
    let output = hosts.kubectl("h1").args(&["-n", "shop", "exec", &workload, "--", "sh", "-c", script]).await;
    if output.status.success() { Ok(output.stdout.trim().to_owned()) } else { Err(output.stderr) }
}

async fn fetch(hosts: &Hosts, service: &str, host: &str) -> Result<String, String> {
    exec(hosts, service, &format!("timeout 2 wget -qO- http://{host}:8080/ || echo {NO_RESPONSE}")).await
}

async fn serves(hosts: &Hosts, service: &str, host: &str) -> String {
    eventually_by_command(&format!("{service} reaches {host}"), || async {
        let page = fetch(hosts, service, host).await?;
        if page == NO_RESPONSE { Err(page) } else { Ok(page) }
    })
    .await
}

/// The status of a service's Pod, once its container is in a state.
async fn status(hosts: &Hosts, service: &str, state: &str) -> Value {
    let path = format!("/api/v1/namespaces/shop/pods?labelSelector=app.kubernetes.io/name%3D{service}");
    eventually(&format!("{service} is {state}"), || async {
        let status = hosts.get(&path).await?["items"][0]["status"].clone();
        if status["containerStatuses"][0]["state"][state].is_object() { Ok(status) } else { Err(status.to_string()) }
    })
    .await
}

/// Runs a script in the project's directory, with the binary in `$B`.
async fn in_project(hosts: &Hosts, script: &str) -> Output {
    let (directory, barque) = (data("compose/ordered"), barque_tests::process::barque());
    hosts.sh("h1", &format!("cd '{}'; export B='{}'; {script}", directory.display(), barque.display())).await
}

async fn one_off_containers(hosts: &Hosts, outside: &str) {
    let script = r"echo input | $B run -e 'A=$(A)$$' migrate sh -c 'echo $A; echo oops >&2; cat /data/rows -; exit 7'";
    let ran = in_project(hosts, script).await;
    assert_eq!((ran.stdout.as_str(), ran.status.code()), ("$(A)$$\nrow\ninput\n", Some(7)), "{}", ran.stderr);
    assert!(ran.stderr.contains("oops"), "{}", ran.stderr);
    // It ends before the client attaches, and a log would replace the byte.
    assert_eq!(in_project(hosts, r"$B run one printf '\377' | od -An -tx1").await.ok().trim(), "ff");
    assert!(in_project(hosts, "$B run shop_db true").await.fails().contains("must not run twice"));
    let script = format!("ls /data; timeout 2 wget -qO- {outside}:8080; until wget -qO- app:8080; do sleep 1; done");
    let confined = in_project(hosts, &format!("$B run --no-volumes shop_db sh -c '{script}'")).await.ok();
    assert_eq!(confined, "db-up migrated\n");
}

async fn terminals(hosts: &Hosts) {
    assert_eq!(in_project(hosts, "$B exec -T -u 1234 one id -u </dev/null").await.ok(), "1234\n");
    for command in ["exec", "run"] {
        in_project(hosts, &format!("python3 ../../../tools/terminal.py $B {command} -it one sh")).await.ok();
    }
}

async fn restart(hosts: &Hosts) {
    assert!(in_project(hosts, "$B logs shop_db").await.ok().contains(" | marker"));
    assert!(in_project(hosts, "$B restart migrate").await.fails().contains("is a Job"));
    let script = "$B exec offline touch /tmp/old; $B restart offline; $B exec offline ls /tmp; $B diff";
    assert_eq!(in_project(hosts, script).await.ok(), "deployment/offline restarted\nindex.html\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_starts_in_order_and_stays_confined() {
    let Some(hosts) = Hosts::launch(Plan::new(&[Master, Node])).await else { return };
    let started = Instant::now();
    let step = |what: &str| println!("{:5.1} s  {what}", started.elapsed().as_secs_f64());

    step("apply the project, and a Pod outside it");
    hosts.barque("h1", &["apply", "-f", data("compose/ordered").to_str().unwrap()]).await.ok();
    let run = ["-n", "shop", "run", "outside", "--image=barque-test/busybox:1", "--command", "--", "sh", "-c"];
    let server = "echo ok >/tmp/index.html; exec httpd -f -p 8080 -h /tmp";
    eventually_by_command("the Pod is created", || async {
        let output = hosts.kubectl("h1").args(&[&run[..], &[server]].concat()).await;
        if output.status.success() { Ok(()) } else { Err(output.stderr) }
    })
    .await;

    step("app starts after its migration and its database");
    assert_eq!(serves(&hosts, "app", "127.0.0.1").await, "db-up migrated");

    step("health checks that use each other's names pass, and Docker's names resolve");
    for service in ["one", "two"] {
        let path = format!("/apis/apps/v1/namespaces/shop/deployments/{service}");
        eventually("the service is healthy", || async {
            let status = hosts.get(&path).await?["status"].take();
            if status["readyReplicas"] == 1 { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }
    for name in ["shop_db", "box", "shop_db.shop_back", "tasks.shop_db", "shop-one-1"] {
        assert_eq!(serves(&hosts, "app", name).await, "ok");
    }

    step("networks confine");
    status(&hosts, "seed", "terminated").await;
    let address = |status: &Value| status["podIP"].as_str().unwrap().to_owned();
    let outside = address(&hosts.pod_ready("shop", "outside").await["status"]);
    let database = address(&status(&hosts, "shop-db", "running").await);
    let offline = address(&status(&hosts, "offline", "running").await);
    for (service, host) in [("one", outside.as_str()), ("shop-db", "app"), ("offline", "127.0.0.1")] {
        serves(&hosts, service, host).await;
    }
    for (service, host) in [("one", &database), ("shop-db", &outside), ("offline", &outside), ("app", &offline)] {
        assert_eq!(fetch(&hosts, service, host).await.unwrap(), NO_RESPONSE, "{service} to {host}");
    }

    step("the service without a restart policy has run once");
    assert_eq!(status(&hosts, "seed", "terminated").await["containerStatuses"][0]["restartCount"], 0);
    assert_eq!(exec(&hosts, "app", "cat /data/rows").await.unwrap(), "row");

    step("the everyday commands");
    let listed = hosts.barque("h1", &["ps", "shop"]).await.ok();
    assert!(listed.contains("deployment/shop-db") && listed.contains("job/migrate-"), "{listed}");
    let barque = barque_tests::process::barque();
    let script = "'cat; echo marker >/proc/1/fd/1; exit 7'";
    let ran =
        hosts.sh("h1", &format!("echo input | '{}' exec shop shop_db -i -- sh -c {script}", barque.display())).await;
    assert_eq!((ran.stdout.as_str(), ran.status.code()), ("input\n", Some(7)), "{}", ran.stderr);
    let logs = hosts.barque("h1", &["logs", "shop"]).await.ok();
    assert!(logs.lines().any(|line| line.starts_with("shop-db-") && line.ends_with(" | marker")), "{logs}");

    step("the habits of Compose");
    tokio::join!(one_off_containers(&hosts, &outside), terminals(&hosts), restart(&hosts));
    hosts.until("h1", "left=$(kubectl -n shop get pods,netpol -o name); ! echo $left | grep -e -run-").await;

    step("services without a restart policy come back after a power cut");
    hosts.bed().power_off("h2").unwrap();
    hosts.bed().boot("h2").unwrap();
    hosts.start("h2", Daemon::Agent);
    assert_eq!(serves(&hosts, "app", "shop_db").await, "ok");
    step("done");
}
