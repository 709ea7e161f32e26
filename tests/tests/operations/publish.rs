//! Names and a hook that follow live machines across routed zones, with Knot as the DNS server.

use std::fs;
use std::path::Path;

use barque_tests::eventually;
use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::knot::Knot;
use barque_tests::wait::eventually_by_command;
use serde_json::json;
use tokio::time::Instant;

const MEMBERS: [&str; 3] = ["h1", "h2", "h3"];
/// Logs its arguments, and fails for Services while the file `broken` exists.
const HOOK: &str = r#"cd "$(dirname "$0")"
if [ "$2" = service ] && [ -e broken ]; then echo "no route to the cloud" >&2; exit 7; fi
echo "$@" >> calls
"#;
const OBJECTS: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: db, annotations: {barque.dev/publish: "db.example.test,mail.example.test"}}
spec: {type: LoadBalancer, selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, annotations: {barque.dev/publish: "true"}}
spec:
  defaultBackend: {service: {name: db, port: {number: 5432}}}
  rules: [{host: "*.web.example.test"}]
"#;

/// Repeats a command that may meet an election.
async fn kubectl(hosts: &Hosts, host: &str, arguments: &[&str], input: &str) {
    eventually_by_command(&format!("kubectl {arguments:?}"), || async {
        let output = hosts.kubectl(host).with_input(arguments, input).await;
        if output.status.success() { Ok(()) } else { Err(output.stderr) }
    })
    .await;
}

async fn await_addresses(hosts: &Hosts, knot: &Knot, name: &str, machines: &[&str]) {
    let mut wanted: Vec<String> = machines.iter().map(|host| hosts.ipv4(host).to_string()).collect();
    wanted.sort();
    eventually_by_command(&format!("{name} leads to {machines:?}"), || async {
        let found = knot.lookup(name, "A").await;
        if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

async fn await_event(hosts: &Hosts, reason: &str, text: &str) {
    eventually(&format!("the event {reason} with {text:?}"), || async {
        let list = hosts.get(&format!("/api/v1/namespaces/default/events?fieldSelector=reason%3D{reason}")).await?;
        let events = list["items"].to_string();
        if events.contains(text) { Ok(()) } else { Err(events) }
    })
    .await;
}

/// Waits until the hook's last call with this beginning has at least this term and one of these machines.
async fn await_call(calls: &Path, start: &str, term: u64, machines: &[&str]) -> Vec<String> {
    eventually(&format!("the hook gets `{start}` for one of {machines:?} from term {term} on"), || async {
        let text = fs::read_to_string(calls).unwrap_or_default();
        let line = text.lines().rfind(|line| line.starts_with(start)).unwrap_or_default();
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let fits =
            words.len() == 8 && words[3].parse::<u64>().unwrap() >= term && machines.contains(&words[4].as_str());
        if fits { Ok(words) } else { Err(text) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_the_hook_follow_live_machines() {
    let started = Instant::now();
    let step = |text: &str| println!("[{:.1?}] {text}", started.elapsed());
    let roles = [Role::MasterAndNode, Role::MasterAndNode, Role::MasterAndNode, Role::Outside];
    let Some(hosts) = Hosts::bare(Plan { routed: true, ..Plan::new(&roles) }).await else { return };
    let Some(knot) = Knot::start(&hosts, "h4", "mail A 192.0.2.25").await else { return };
    let [hook, calls, broken] = ["hook", "calls", "broken"].map(|name| hosts.bed().shared_dir().join(name));
    fs::write(&hook, HOOK).unwrap();
    fs::write(&broken, "").unwrap();
    let dns = json!({"server": knot.address().to_string(), "zone": "example.test", "keyFile": knot.key_file()});
    let config =
        json!({"publish": {"apiName": "api.example.test", "dns": dns}, "addressHook": {"command": ["sh", hook]}});

    step("install three masters and nodes");
    for host in MEMBERS {
        hosts.install(host, Daemon::Master).await;
        hosts.configure(host, Daemon::Master, &config.to_string());
        hosts.start(host, Daemon::Master);
        hosts.master_ready(host).await;
    }
    for host in MEMBERS {
        hosts.install(host, Daemon::Agent).await;
        hosts.start(host, Daemon::Agent);
    }
    for host in MEMBERS {
        hosts.node_ready(host).await;
        assert!(hosts.client(host).certificate_names().await.unwrap().contains("api.example.test"), "{host}");
    }
    await_addresses(&hosts, &knot, "api.example.test", &MEMBERS).await;

    step("the cluster's settings cannot name a hook");
    eventually_by_command("addressHook is refused", || async {
        let refusal =
            hosts.barque("h1", &["cluster", "config", "set", "addressHook.command=[/bin/true]"]).await.fails();
        if refusal.contains("own file") { Ok(()) } else { Err(refusal) }
    })
    .await;

    step("publish a Service and an Ingress");
    kubectl(&hosts, "h1", &["apply", "-f", "-"], OBJECTS).await;
    // What an ingress controller would write.
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": hosts.ipv4("h2").to_string()}]}}}).to_string();
    kubectl(&hosts, "h1", &["patch", "ingress", "web", "--subresource=status", "--type=merge", "-p", &status], "")
        .await;
    await_addresses(&hosts, &knot, "db.example.test", &MEMBERS).await;
    await_addresses(&hosts, &knot, "shop.web.example.test", &["h2"]).await;
    let call = await_call(&calls, "set ingress default/web ", 0, &["h2"]).await;
    assert_eq!([call[5].as_str(), call[7].as_str()], [hosts.ipv4("h2").to_string().as_str(), "*.web.example.test"]);

    step("a conflict and a failing hook are visible, and the hook is retried");
    await_event(&hosts, "PublishConflict", "mail.example.test").await;
    await_event(&hosts, "PublishFailed", "exit status: 7").await;
    eventually("the metrics show the failure", || async {
        let page = hosts.client(&hosts.leader().await).get("/metrics").await.map_err(|error| error.to_string())?.text();
        let pending: Vec<&str> = page.lines().filter(|line| line.starts_with("barque_publish_pending")).collect();
        if pending.contains(&r#"barque_publish_pending{method="hook"} 1"#) { Ok(()) } else { Err(pending.join("\n")) }
    })
    .await;
    fs::remove_file(&broken).unwrap();
    let term: u64 = await_call(&calls, "set service default/db ", 0, &MEMBERS).await[3].parse().unwrap();

    step("give the API's owner record a term from the future, as a restored cluster may find it");
    let owner = knot.lookup("_barque.api.example.test", "TXT").await;
    let cluster = owner[0].split(' ').nth(1).unwrap();
    let record = "_barque.api.example.test.";
    knot.update(&format!("del {record} TXT\nadd {record} 30 TXT \"barque {cluster} {} x\"", u64::MAX)).await;

    step("power off the leader");
    let leader = hosts.leader().await;
    hosts.bed().power_off(&leader).unwrap();
    let live: Vec<&str> = MEMBERS.into_iter().filter(|host| *host != leader).collect();
    await_addresses(&hosts, &knot, "api.example.test", &live).await;
    step("the API's name has left the dead machine");
    await_addresses(&hosts, &knot, "db.example.test", &live).await;
    step("the Service's name has left it");
    await_call(&calls, "set api api ", term + 1, &live).await;
    await_call(&calls, "set service default/db ", term + 1, &live).await;

    step("delete the Service");
    kubectl(&hosts, live[0], &["delete", "service", "db", "--ignore-not-found", "--wait=false"], "").await;
    await_addresses(&hosts, &knot, "db.example.test", &[]).await;
    await_call(&calls, "remove service default/db ", term + 1, &live).await;
    assert_eq!(knot.lookup("_barque.db.example.test", "TXT").await, Vec::<String>::new());
    assert_eq!(knot.lookup("mail.example.test", "A").await, ["192.0.2.25"]);
    step("done");
}
