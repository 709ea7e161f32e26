//! `barque console`: its listener, the views and actions, and what it shows in an outage.

use std::path::Path;
use std::process::Stdio;

use barque_tests::browser::{self, Browser};
use barque_tests::kubeconfig::Access;
use barque_tests::kubectl::{self, Kubectl};
use barque_tests::{Client, Cluster, Options, data, eventually, process, skip_unless};
use http::Method;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::{TOKENS, assert_no_faults, confirm, load, perform, press, visit};

/// A running `barque console`.
pub struct Console {
    process: Child,
    pub link: String,
}

impl Console {
    pub async fn start(cluster: &Cluster, kubeconfig: &Path, context: &str) -> Self {
        Self::start_with(cluster.scratch(), kubeconfig, &["--context", context]).await
    }

    pub async fn start_with(cache: &Path, kubeconfig: &Path, flags: &[&str]) -> Self {
        let mut command = Command::new(process::barque());
        command.args(["console", "--no-browser"]).args(flags).env("KUBECONFIG", kubeconfig);
        command.env("XDG_CACHE_HOME", cache).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        let link = BufReader::new(process.stdout.take().unwrap()).lines().next_line().await.unwrap();
        Self { process, link: link.expect("a link is printed") }
    }

    fn client(&self) -> Client {
        let (server, key) = self.link.split_once("/console/#key=").unwrap();
        Client::new(&Access { server: server.to_owned(), tls: None, anonymous_tls: None, token: Some(key.to_owned()) })
    }
}

async fn reload(browser: &Browser) {
    let address = browser.script("return location.href").await;
    assert!(!address.to_string().contains("key="), "the key stays in the address bar");
    load(browser, address.as_str().unwrap()).await;
}

async fn await_pods(browser: &Browser, running: &str, in_trouble: &str) {
    eventually("the Pods are counted", || async {
        let shown = [browser.text("#pods-running").await?, browser.text("#pods-trouble").await?];
        if shown == [running, in_trouble] { Ok(()) } else { Err(format!("{shown:?}")) }
    })
    .await;
}

async fn the_listener_serves_only_its_own_page(console: &Console) {
    let client = console.client();
    let cases: &[(&[(&str, &str)], u16)] = &[
        (&[], 200),
        (&[("impersonate-user", "ignored")], 200),
        (&[("host", "localhost:1"), ("origin", "http://localhost:1")], 200),
        (&[("authorization", "")], 401),
        (&[("authorization", "Bearer admin-token")], 401),
        (&[("authorization", ""), ("upgrade", "websocket"), ("sec-websocket-protocol", "wrong")], 401),
        (&[("host", "rebound.example.com")], 403),
        (&[("origin", "http://127.0.0.1:1")], 403),
        (&[("origin", "null")], 403),
    ];
    for (headers, expected) in cases {
        eventually(&format!("{headers:?} gets {expected}"), || async {
            let request = client.request(Method::GET, "/api/v1/secrets");
            let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
            let response = request.send().await.map_err(|error| error.to_string())?;
            if response.status == *expected { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }
}

async fn the_listener_guards_shells_too(console: &Console) {
    let client = console.client();
    let key = console.link.split_once("#key=").unwrap().1;
    let cases: &[(&str, &[(&str, &str)], u16)] = &[
        // The master's own response.
        (key, &[], 404),
        ("wrong", &[], 401),
        ("base64url.bearer.authorization.k8s.io.YWRtaW4tdG9rZW4", &[], 401),
        (key, &[("origin", "http://127.0.0.1:1")], 403),
        (key, &[("host", "rebound.example.com")], 403),
    ];
    for (credential, headers, expected) in cases {
        eventually(&format!("a shell with {credential} and {headers:?} gets {expected}"), || async {
            let request = client
                .request(Method::GET, "/api/v1/namespaces/default/pods/missing/exec?command=sh&stdout=true")
                .header("authorization", "")
                .header("connection", "Upgrade")
                .header("upgrade", "websocket")
                .header("sec-websocket-version", "13")
                .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==")
                .header("sec-websocket-protocol", &format!("v5.channel.k8s.io, {credential}"));
            let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
            let response = request.send().await.map_err(|error| error.to_string())?;
            if response.status == *expected { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }
}

async fn views_show_their_objects(browser: &Browser) {
    visit(browser, "services", &["6/6 ready", "80/TCP → 8080"]).await;
    visit(browser, "ingresses", &["shop.example.com/ → web:80 6/6 ready", "no such port", "no such Service"]).await;
    visit(browser, "claims", &["uploads", "Pending", "1.5 GiB"]).await;
    visit(browser, "nodes", &["Zone east", "cores", "GiB"]).await;
    visit(browser, "resources", &["configmaps", "poddisruptionbudgets.policy"]).await;
    visit(browser, "resources/configmaps", &["markup"]).await;
    let yaml = visit(browser, "resources/configmaps/default/markup", &["kind: ConfigMap", "<img src=x>", "uid:"]).await;
    assert!(!yaml.contains("fieldsV1"), "{yaml}");
    assert!(!visit(browser, "resources/secrets/default/password", &["Reveal"]).await.contains("c2VzYW1l"));
    press(browser, "#reveal").await;
    browser.await_text("#yaml", &["password: c2VzYW1l"]).await;
}

async fn workloads_restart(browser: &Browser, kubectl: &Kubectl) {
    for (plural, name) in [("deployments", "web"), ("daemonsets", "logs")] {
        visit(browser, &format!("workloads/{plural}/default/{name}"), &["Revisions"]).await;
        perform(browser, "main", "Restart").await;
        browser.await_text("#yaml", &["restartedAt"]).await;
        kubectl.ok(&format!("rollout status {plural}/{name}")).await;
    }
}

async fn a_drain_waits_for_the_budget(browser: &Browser, kubectl: &Kubectl) {
    let node = kubectl.ok("get nodes -o jsonpath={.items[0].metadata.name}").await;
    let pods = format!("get pods -o name --field-selector spec.nodeName={node}");
    visit(browser, &format!("nodes/{node}"), &["web-", "logs-"]).await;
    // A drain retries by itself.
    press(browser, "[data-action=Drain]:enabled").await;
    confirm(browser, "Drain").await;
    browser.await_text("#tasks", &["1 left", "disruption budget"]).await;
    assert!(kubectl.ok(&pods).await.contains("web-"));
    kubectl.ok("delete pdb web").await;
    browser.await_text("#tasks", &["drained"]).await;
    let left = kubectl.ok(&pods).await;
    assert!(left.contains("logs-") && !left.contains("web-"), "{left}");
    for action in ["Uncordon", "Cordon", "Uncordon"] {
        perform(browser, "main", action).await;
    }
    visit(browser, "", &["Masters"]).await;
    await_pods(browser, "12", "0").await;
}

/// The longest stall that the page shows since a takeover from a master, in milliseconds.
/// If the first successor commits nothing, the stall is in the row of a later election.
fn stall_after(table: &str, master: &str) -> f64 {
    let takeover = format!("took over from {master}");
    let stalls = table.lines().rev().skip_while(|row| !row.contains(&takeover)).filter_map(|row| {
        let mut words = row.split_whitespace().rev();
        let unit = if words.next()? == "ms" { 1.0 } else { 1e3 };
        Some(words.next()?.parse::<f64>().ok()? * unit)
    });
    stalls.fold(0.0, f64::max)
}

async fn a_viewer_sees_the_outage_and_changes_nothing(browser: &Browser, cluster: &Cluster, master: &str) {
    let kubeconfig = cluster.scratch().join("viewer");
    std::fs::copy(cluster.kubeconfig(), &kubeconfig).unwrap();
    let kubectl = Kubectl::with_kubeconfig(&kubeconfig, cluster.scratch());
    kubectl.ok("config set-credentials viewer --token viewer-token").await;
    kubectl.ok(&format!("config set-context {master} --user viewer")).await;
    let console = Console::start(cluster, &kubeconfig, master).await;
    load(browser, &console.link).await;
    browser.await_text("#user", &["viewer"]).await;
    await_pods(browser, "8", "4").await;
    assert_eq!(browser.text("#nodes-ready").await.unwrap(), "–", "hidden nodes are not 0/0");
    eventually("the viewer's deletion is refused", || async {
        let response = console.client().delete("/api/v1/namespaces/default/services/web").await.unwrap();
        if response.status == 403 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

/// Keeps out green Pods on dead nodes, a write gap without the failure's detection, and
/// stale data that passes for live.
#[tokio::test(flavor = "multi_thread")]
async fn the_console_tells_the_truth_in_an_outage() {
    skip_unless!(browser::available(), "chromium with chromedriver");
    skip_unless!(kubectl::available(), "kubectl");
    let mut options =
        Options::simulated(6).arguments(&["--zones", "east,middle,west"]).config("auth: {tokenFile: tokens.csv}");
    options.files = vec![("tokens.csv".to_owned(), TOKENS.to_owned())];
    let cluster = Cluster::start(options).await;
    cluster.await_nodes(6).await;
    let kubectl = Kubectl::new(&cluster);
    kubectl.apply(&std::fs::read_to_string(data("console.yaml")).unwrap()).await;
    kubectl.ok("create clusterrolebinding viewers --clusterrole view --group viewers").await;
    let browser = Browser::start(cluster.scratch()).await;

    // The context's server is the leader.
    let mut console = Console::start(&cluster, &cluster.kubeconfig(), &cluster.leader().await.name).await;
    the_listener_serves_only_its_own_page(&console).await;
    the_listener_guards_shells_too(&console).await;
    load(&browser, &console.link).await;
    await_pods(&browser, "12", "0").await;
    views_show_their_objects(&browser).await;
    workloads_restart(&browser, &kubectl).await;
    a_drain_waits_for_the_budget(&browser, &kubectl).await;
    reload(&browser).await;
    await_pods(&browser, "12", "0").await;

    // The leader hangs, as after a power loss, and a zone's nodes die.
    let leader = cluster.leader().await;
    leader.hang();
    cluster.kill(&cluster.member("sim-1")).await;
    await_pods(&browser, "8", "4").await;
    browser.await_text("main", &["zone east is down", "Node unreachable", "2/3 voters reachable"]).await;
    eventually("the stall includes an election timeout", || async {
        let table = browser.text("#changes").await?;
        if stall_after(&table, &leader.name) >= 150.0 { Ok(()) } else { Err(table) }
    })
    .await;
    browser.await_text("#live", &["live"]).await;
    browser
        .await_text("#findings", &[&format!("{} does not respond", leader.name), "nodes are not ready", "Fix: "])
        .await;
    browser.await_text(".finding time", &["for "]).await;
    visit(&browser, "services/default/web", &["4/6 ready", "Node unreachable", "kind: Service"]).await;
    cluster.kill(&leader).await;
    a_viewer_sees_the_outage_and_changes_nothing(&browser, &cluster, &leader.name).await;

    // Without a quorum the page still loads, and says so. The state that it shows can no longer settle then.
    load(&browser, &console.link).await;
    await_pods(&browser, "8", "4").await;
    let second = cluster.masters().into_iter().find(|master| master.name != leader.name).unwrap();
    cluster.kill(&second).await;
    reload(&browser).await;
    browser.await_text("#banner", &["No quorum", "stale data as of"]).await;
    await_pods(&browser, "8", "4").await;
    visit(&browser, "nodes", &["Drain"]).await;
    assert_eq!(browser.count("[data-action]:enabled").await, 0);
    cluster.restart(&second.name).await;
    browser.await_text("#live", &["live"]).await;

    for master in cluster.masters().iter().filter(|master| master.name != leader.name) {
        cluster.kill(master).await;
    }
    browser.await_text("#banner", &["No master responds"]).await;
    console.process.kill().await.unwrap();
    browser.await_text("#banner", &["Disconnected"]).await;
    assert_no_faults(&browser).await;
}
