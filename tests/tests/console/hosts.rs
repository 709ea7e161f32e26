//! The console on three hosts with real containers, through a drain and two power cuts. The manual's pictures are
//! taken here.

use std::path::PathBuf;

use barque_chaos::Fault;
use barque_tests::browser::{self, Browser};
use barque_tests::docker::IMAGE;
use barque_tests::hosts::{Hosts, Plan, Role};
use barque_tests::wait::eventually_by_command;
use barque_tests::{eventually, skip_unless};
use serde_json::json;

use super::command::Console;
use super::{assert_no_faults, await_value, confirm, load, perform, press, visit};

const WEB: &str = "workloads/deployments/shop/web";
const CHART_SAMPLES: usize = 5;

/// Serves a page, and logs made-up requests whose cost rises and falls.
const SERVER: &str = r"
hostname >/tmp/index.html; httpd -p 8080 -h /tmp; i=0
while true; do
  i=$$((i+1)); head -c $$((i % 90 * 40))k /dev/zero | md5sum >/dev/null
  [ $$((i % 7)) = 0 ] && status='33m404' || status='32m200'
  printf 'GET /products/%s \033[%s\033[0m %s ms\n' $$i $$status $$((RANDOM % 40 + 3)); sleep 1
done";

/// Waits until nothing is loading, and saves the picture if `make screenshots` asks for it.
async fn picture(browser: &Browser, name: &str) {
    await_value(browser, "document.querySelector('main').innerText.match(/loading…/i)", json!(null)).await;
    let bytes = browser.screenshot().await;
    assert!(bytes.starts_with(b"\x89PNG"), "no picture");
    if let Some(directory) = std::env::var_os("BARQUE_SCREENSHOTS") {
        std::fs::write(PathBuf::from(directory).join(format!("console-{name}.png")), bytes).unwrap();
    }
}

async fn deploy(hosts: &Hosts, version: &str) {
    let resources =
        json!({"limits": {"cpus": "0.1", "memory": "8M"}, "reservations": {"cpus": "0.02", "memory": "6M"}});
    let web = json!({
        "image": IMAGE, "command": ["sh", "-c", SERVER], "environment": {"VERSION": version}, "ports": ["8080:8080"],
        "stop_grace_period": "1s", "deploy": {"replicas": 3, "resources": resources},
    });
    let db = json!({
        "image": IMAGE, "command": ["httpd", "-f", "-p", "5432"], "expose": ["5432"], "volumes": ["orders:/data"],
        "stop_grace_period": "1s",
    });
    let project = json!({"name": "shop", "services": {"web": web, "db": db}, "volumes": {"orders": {}}});
    let file = hosts.bed().dir().join("compose.yaml");
    std::fs::write(&file, serde_yaml::to_string(&project).unwrap()).unwrap();
    hosts.barque("h1", &["apply", "-f", file.to_str().unwrap(), "--wait", "--stable-for", "0s"]).await.ok();
}

async fn await_samples(hosts: &Hosts, count: usize) {
    let web = hosts.get("/apis/apps/v1/namespaces/shop/deployments/web").await.unwrap();
    let route = format!("/barque/v1/usage/workloads/shop/{}", web["metadata"]["uid"].as_str().unwrap());
    // One at a time, since together they take longer than a wait may.
    for wanted in 1..=count {
        eventually_by_command(&format!("{wanted} samples"), || async {
            let history = hosts.get(&route).await?;
            let measured = history["samples"].as_array().unwrap().iter().filter(|sample| sample["measured"] == 3);
            if measured.count() >= wanted { Ok(()) } else { Err(history.to_string()) }
        })
        .await;
    }
}

async fn scroll_to(browser: &Browser, selector: &str) {
    let script = format!(
        "scrollBy(0, document.querySelector({selector:?}).getBoundingClientRect().top
           - document.querySelector('header').offsetHeight - 45)"
    );
    browser.script(&script).await;
}

async fn the_application_is_shown(browser: &Browser) {
    visit(browser, "", &["Masters", "leader"]).await;
    browser.await_text("#findings", &["Problems"]).await;
    picture(browser, "overview").await;
    visit(browser, "nodes", &["Zone zone-1", "Zone zone-3", "cores"]).await;
    picture(browser, "nodes").await;
    visit(browser, "releases/shop/shop", &["revision 2", "healthy", "3/3", "orders", "Running"]).await;
    assert_eq!(browser.count("#release-addresses a[href^='http://'][href*=':8080']").await, 3);
    picture(browser, "release").await;
    visit(browser, WEB, &["revision 2 at", "GET /products/"]).await;
    press(browser, ".charts [data-choice='15 minutes']").await;
    browser.await_text(".charts [aria-pressed=true]", &["15 minutes"]).await;
    await_value(browser, "new Set(all('#log .log-label')).size", json!(3)).await;
    scroll_to(browser, ".charts").await;
    picture(browser, "workload").await;
}

async fn a_budget_holds_a_drain(browser: &Browser, hosts: &Hosts) {
    let budget = "apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
  namespace: shop
spec:
  minAvailable: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: web
";
    let editor = "document.querySelector('#apply .CodeMirror').CodeMirror";
    visit(browser, "apply", &["Paste YAML or JSON"]).await;
    browser.script(&format!("{editor}.setValue({})", json!(budget))).await;
    press(browser, "#apply-preview:enabled").await;
    browser.await_text("#apply[aria-busy=false] #apply-result", &["1 created"]).await;
    press(browser, "#apply-result summary").await;
    browser.await_text("#apply-result", &["minAvailable: 3"]).await;
    picture(browser, "apply").await;
    press(browser, "#apply-apply:enabled").await;
    browser.await_text("#apply-result", &["Applied: 1 created"]).await;

    // The database could not leave its node.
    let pods = hosts.get("/api/v1/namespaces/shop/pods").await.unwrap();
    let nodes_of = |service: &str| -> Vec<&str> {
        let pods = pods["items"].as_array().unwrap().iter();
        let own = pods.filter(|pod| pod["metadata"]["labels"]["app.kubernetes.io/name"] == service);
        own.map(|pod| pod["spec"]["nodeName"].as_str().unwrap()).collect()
    };
    let node = nodes_of("web").into_iter().find(|node| !nodes_of("db").contains(node)).unwrap();
    visit(browser, &format!("nodes/{node}"), &["web-"]).await;
    press(browser, "[data-action=Drain]:enabled").await;
    confirm(browser, "Drain").await;
    browser.await_text("#tasks", &["disruption budget"]).await;
    picture(browser, "drain").await;
    press(browser, "#tasks button").await;
    perform(browser, "main", "Uncordon").await;
    press(browser, "#tasks button").await;
}

/// Keeps out charts and logs that end with the leader's machine, and a page that looks well without a quorum.
#[tokio::test(flavor = "multi_thread")]
async fn the_console_outlasts_the_leaders_machine() {
    skip_unless!(browser::available(), "chromium with chromedriver");
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::MasterAndNode; 3])).await else { return };
    for (version, samples) in [("1.4", CHART_SAMPLES), ("1.5", 2 * CHART_SAMPLES)] {
        deploy(&hosts, version).await;
        await_samples(&hosts, samples).await;
    }
    let browser = Browser::start(hosts.bed().dir()).await;
    browser.resize(1280, 900).await;
    let console = Console::start_with(hosts.bed().dir(), &hosts.kubeconfig(), &[]).await;
    load(&browser, &console.link).await;
    the_application_is_shown(&browser).await;
    a_budget_holds_a_drain(&browser, &hosts).await;

    let leader = hosts.leader().await;
    barque_chaos::inject(hosts.bed(), Fault::PowerOff, &[&leader]).unwrap();
    visit(&browser, "", &[&format!("took over from {leader}")]).await;
    browser.await_text("#findings", &[&format!("{leader} does not respond"), "not ready"]).await;
    browser.await_text("#live", &["live"]).await;
    picture(&browser, "outage").await;

    visit(&browser, WEB, &["revision 2 at", "GET /products/"]).await;
    browser.await_text("[data-chart=memory] [data-figure=Peak]", &["iB"]).await;
    let last_line = async || browser.text("#log > :last-child").await;
    let before = last_line().await.unwrap();
    eventually("the log goes on", || async { if last_line().await? == before { Err(before.clone()) } else { Ok(()) } })
        .await;

    visit(&browser, "", &["Masters"]).await;
    barque_chaos::inject(hosts.bed(), Fault::PowerOff, &[&hosts.leader().await]).unwrap();
    browser.await_text("#banner", &["No quorum", "stale data as of"]).await;
    picture(&browser, "no-quorum").await;
    assert_no_faults(&browser).await;
}
