//! The web console in a real browser.

mod application;
mod charts;
mod command;
mod diagnosis;
mod hosts;
mod logs;
mod manifests;
mod navigation;
mod repairs;

use barque_tests::browser::{self, Browser};
use barque_tests::docker::IMAGE;
use barque_tests::{Client, Cluster, Member, Options, eventually, process, skip_unless};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use self::command::Console;
use self::repairs::Repairs;

const TOKENS: &str = "admin-token,admin,1,\"system:masters\"\nviewer-token,viewer,2,\"viewers\"\n";
const ZONES: [&str; 3] = ["east", "middle", "west"];

async fn start() -> Cluster {
    let mut options = Options { simulated_nodes: 6, agents: 1, ..Options::default() };
    options.config = Some("auth: {tokenFile: tokens.csv}".to_owned());
    options.files = vec![("tokens.csv".to_owned(), TOKENS.to_owned())];
    let cluster = Cluster::start(options).await;
    cluster.await_nodes(7).await;
    cluster
}

fn deployment(name: &str, replicas: u32) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {
                    "nodeSelector": {"place": "simulated"},
                    "containers": [{"name": "main", "image": IMAGE, "command": ["sleep", "1000000"]}],
                },
            },
        },
    })
}

/// A Pod that says something, on the node that may run containers.
fn talker() -> Value {
    let script = "i=0; while true; do i=$((i+1)); echo ahoy number $i; sleep 1; done";
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "talker"},
        "spec": {
            "terminationGracePeriodSeconds": 1, "nodeSelector": {"place": "real"},
            "containers": [{"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}],
        },
    })
}

/// Labels nodes with zones, and tells simulated ones apart.
async fn label_nodes(client: &Client) {
    let nodes = client.get("/api/v1/nodes").await.unwrap().expect(200).json();
    for (index, node) in nodes["items"].as_array().unwrap().iter().enumerate() {
        let name = node["metadata"]["name"].as_str().unwrap();
        let place = if name.starts_with("sim") { "simulated" } else { "real" };
        let patch = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": ZONES[index % 3], "place": place}}});
        let _ = client.patch(&format!("/api/v1/nodes/{name}"), "merge", &patch).await.unwrap().expect(200);
    }
}

/// Loads the page afresh. Chromium aborts requests when a network interface appears, so
/// this repeats until the scripts have run.
async fn load(browser: &Browser, url: &str) {
    eventually("the page has loaded", || async {
        browser.open("about:blank").await;
        browser.open(url).await;
        if browser.count(".login, #tabs:not([hidden])").await > 0 { Ok(()) } else { Err("its scripts did not run") }
    })
    .await;
}

/// Finds and clicks in one step: a banner may move or disable the element in between.
async fn press(browser: &Browser, selector: &str) {
    let script = format!("const found = document.querySelector({selector:?}); found?.click(); return !!found");
    eventually(selector, || async { if browser.script(&script).await == true { Ok(()) } else { Err("not found") } })
        .await;
}

async fn visit(browser: &Browser, page: &str, expected: &[&str]) -> String {
    // Emptied, so that the previous page cannot satisfy the wait.
    browser.script(&format!("document.querySelector('main').replaceChildren(); location.hash = '#/{page}'")).await;
    browser.await_text("main", expected).await
}

/// Waits until a JavaScript expression has a value. In it, `all` gives the texts of a selector's elements.
async fn await_value(browser: &Browser, expression: &str, expected: Value) {
    let script = format!(
        "const all = (selector) => [...document.querySelectorAll(selector)].map((found) => found.textContent);
         return {expression}"
    );
    eventually(&format!("{expression} is {expected}"), || async {
        let value = browser.script(&script).await;
        if value == expected { Ok(()) } else { Err(value) }
    })
    .await;
}

async fn confirm(browser: &Browser, action: &str) {
    browser.await_text("dialog", &[action]).await;
    browser.click("#confirm").await;
}

/// Takes an action whose button is within `scope`, and returns what the page reports. An election
/// may fail it, so it is repeated until it succeeds, or its button is gone because it took effect.
async fn perform(browser: &Browser, scope: &str, action: &str) -> String {
    let button = format!("{scope} [data-action='{action}']");
    browser.await_text(&button, &[action]).await;
    // Earlier reports are dismissed first, so that none passes for this one's.
    let script = format!(
        "const dismiss = document.querySelector('#tasks button'), button = document.querySelector({button:?});
         if (!button) return 'gone';
         (dismiss ?? button).click();
         return dismiss ? dismiss.parentNode.textContent : button.disabled ? 'disabled' : 'pressed'"
    );
    eventually(action, || async {
        match browser.script(&script).await.as_str().unwrap() {
            "gone" => return Ok(String::new()),
            "pressed" => confirm(browser, action).await,
            other => return Err(other.to_owned()),
        }
        let report = browser.await_text("#tasks .good, #tasks .bad", &[]).await;
        if browser.count("#tasks .good").await > 0 { Ok(report) } else { Err(report) }
    })
    .await
}

async fn log_in(browser: &Browser, url: &str, token: &str) {
    load(browser, &format!("{url}/console/")).await;
    browser.await_text("h1", &["Log in"]).await;
    // The page polls, which would soon fill the default buffer.
    browser.script("performance.setResourceTimingBufferSize(100000)").await;
    browser.enter("#token", token).await;
    browser.click(".login button").await;
}

/// Gives `viewer-token` the role `view`.
async fn let_viewers_view(client: &Client) {
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "viewers"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "viewers"}],
    });
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    let _ = client.post(bindings, &binding).await.unwrap().expect(201);
}

/// Waits until the page shows the leader that the cluster has.
async fn shown_leader(browser: &Browser, cluster: &Cluster) -> Member {
    eventually("the leader is shown", || async {
        let leader = cluster.leader().await;
        let shown = browser.text(&format!("[data-master={}]", leader.name)).await?;
        if shown.contains("leader") { Ok(leader) } else { Err(shown) }
    })
    .await
}

/// The last line of the talker's log that the page shows.
async fn last_line(browser: &Browser) -> Result<u32, String> {
    let text = browser.text("#log").await?;
    let last = text.lines().rev().find_map(|line| line.strip_prefix("ahoy number ")?.trim().parse().ok());
    last.ok_or(text)
}

/// Stops the master that streams the log, in order: it ends the stream as if the
/// log were complete.
async fn the_log_goes_on_without_its_master(browser: &Browser, cluster: &Cluster) {
    let master = eventually("a master streams the log", || async {
        for master in cluster.masters() {
            let page = cluster.client_of(&master).get("/metrics").await.map_err(|error| error.to_string())?.text();
            let mut streams = page.lines().filter(|line| line.starts_with("apiserver_longrunning_requests{"));
            if streams.any(|line| line.contains("subresource=\"log\"") && !line.ends_with(" 0")) {
                return Ok(master);
            }
        }
        Err("none does".to_owned())
    })
    .await;
    assert!(process::signal(master.pid(), Signal::SIGTERM));
    eventually("it has ended", || async { if master.alive() { Err("it has not") } else { Ok(()) } }).await;
    let last = eventually("the log is there again", || last_line(browser)).await;
    eventually("the log goes on", || async {
        let now = last_line(browser).await?;
        if now > last + 1 { Ok(()) } else { Err(format!("it is at {now}")) }
    })
    .await;
    let restarted = cluster.restart(&master.name).await;
    cluster.await_ready(&restarted).await;
}

/// Whatever breaks its own policy, or is a bug in a script.
async fn assert_no_faults(browser: &Browser) {
    let complaints = browser.complaints().await;
    let faults: Vec<_> = complaints
        .iter()
        .filter(|text| {
            text.contains("Content Security Policy") || text.contains("Uncaught") || text.contains("Error: ")
        })
        .filter(|text| !text.contains("Failed to fetch") && !text.contains("network error"))
        .collect();
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Keeps out a console that shows nothing, shows what is old, keeps tokens,
/// offers what its user may not do, or cannot fix what it shows.
#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_the_cluster_live() {
    skip_unless!(browser::available(), "chromium with chromedriver");
    let cluster = start().await;
    let client = cluster.client();
    label_nodes(&client).await;
    let namespace = cluster.namespace("shop").await;
    let deployments = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
    let _ = client.post(&deployments, &deployment("web", 5)).await.unwrap().expect(201);
    let _ = client.post(&deployments, &deployment("cart", 3)).await.unwrap().expect(201);
    let url = cluster.access().server.clone();
    let browser = Browser::start(cluster.scratch()).await;

    // Nothing without a token, and nothing with a wrong one.
    log_in(&browser, &url, "wrong").await;
    browser.await_text(".error", &["not accepted"]).await;

    log_in(&browser, &url, "admin-token").await;
    let leader = shown_leader(&browser, &cluster).await;
    eventually("the others follow", || async {
        let followers = browser.count("[data-role=follower]").await;
        if followers == 2 { Ok(()) } else { Err(format!("{followers} do")) }
    })
    .await;
    let card = format!("[data-master={}]", leader.name);
    browser.await_text(&card, &["Log fsync", "Free disk", "Version"]).await;
    browser.await_text("main", &["7/7", "2/2", "Deployments complete"]).await;
    browser.await_text("#user", &["admin"]).await;

    // A failover is seen without a reload, and stays in the time line.
    cluster.kill(&leader).await;
    browser.await_text(&format!("[data-master={}]", leader.name), &["not reachable"]).await;
    let successor = shown_leader(&browser, &cluster).await;
    assert_ne!(successor.name, leader.name);
    browser.await_text("main", &[&successor.name, &format!("took over from {}", leader.name)]).await;
    assert!(browser.count("svg.timeline rect").await >= 4, "lanes and bars");
    browser.await_text("#findings", &["does not respond"]).await;
    browser.await_text("#live", &["live"]).await;
    let restarted = cluster.restart(&leader.name).await;
    cluster.await_ready(&restarted).await;

    // Nodes by zone.
    browser.click("a[href='#/nodes']").await;
    for zone in ZONES {
        browser.await_text(&format!("[data-zone={zone}]"), &["Ready", "sim-"]).await;
    }
    browser.await_text("main", &["Cordon"]).await;
    browser.await_text("#live", &["live"]).await;

    // Workloads and their Pods.
    browser.click("a[href='#/workloads']").await;
    browser.await_text("main", &["web", "cart", "5/5", "3/3"]).await;
    press(&browser, &format!("a[href='#/workloads/deployments/{namespace}/web']")).await;
    browser.await_text("main", &["5/5 ready", "Running", "Restart"]).await;
    browser.await_text("#live", &["live"]).await;

    // What comes while one looks is there at once.
    browser.click("a[href='#/pods']").await;
    browser.await_text("main", &["web-"]).await;
    assert!(!browser.text("main").await.unwrap().contains("talker"));
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    // This also imports the image.
    let runs_pods = barque_prerequisites::check(barque_tests::docker::available().await, "Docker, for Pod logs");
    let _ = client.post(&pods, &talker()).await.unwrap().expect(201);
    browser.await_text("main", &["talker"]).await;
    eventually("the Pod runs", || async {
        let pod = client.get(&format!("{pods}/talker")).await.map_err(|error| error.to_string())?.json();
        if pod["status"]["phase"] == "Running" { Ok(()) } else { Err(pod["status"].to_string()) }
    })
    .await;
    press(&browser, &format!("a[href='#/pods/{namespace}/talker']")).await;
    browser.await_text("main", &["Running", "Scheduled", "Delete"]).await;
    if runs_pods {
        browser.await_text("#log", &["ahoy number 2"]).await;
    }
    browser.await_text("#live", &["live"]).await;
    if runs_pods {
        the_log_goes_on_without_its_master(&browser, &cluster).await;
    }
    browser.click("a[href='#/events']").await;
    browser.await_text("main", &["SuccessfulCreate", "LeaderElection"]).await;
    Repairs { browser: &browser, client: &client, namespace: &namespace, name: "direct" }.run(runs_pods).await;
    visit(&browser, "timeline", &["What happened", "newest first"]).await;
    diagnosis::pods_show_why_they_ended(&browser, &client, &namespace).await;
    diagnosis::problems_are_ranked_and_never_guessed(&browser).await;
    diagnosis::the_timeline_filters_and_falls_back(&browser).await;
    assert_no_faults(&browser).await;

    // The token is gone with the page.
    let kept = browser.script("return [localStorage.length, sessionStorage.length, document.cookie]").await;
    assert_eq!(kept, json!([0, 0, ""]));

    // Who may look only is offered nothing else.
    let_viewers_view(&client).await;
    log_in(&browser, &url, "viewer-token").await;
    browser.await_text("main", &["Masters cannot be shown", "cannot get path"]).await;
    browser.await_text("#findings", &["not checked", "Problems cannot be shown"]).await;
    visit(&browser, "timeline", &["The timeline cannot be shown", "cannot get path"]).await;
    browser.click("a[href='#/pods']").await;
    browser.await_text("main", &["talker"]).await;
    press(&browser, &format!("a[href='#/pods/{namespace}/talker']")).await;
    browser.await_text("main", &["Running", "kind: Pod"]).await;
    let asked =
        "return performance.getEntriesByType('resource').filter(e => e.name.includes('selfsubjectaccess')).length";
    eventually("the page has asked what may be done", || async {
        if browser.script(asked).await.as_u64() > Some(0) { Ok(()) } else { Err("it has not") }
    })
    .await;
    assert!(!browser.text("main").await.unwrap().contains("Delete"), "a viewer is offered to delete");
    assert_eq!(browser.count("#shell-toggle, [data-action=Edit]").await, 0, "a viewer is offered a shell or an editor");
    // Kubernetes' `view` does not include nodes.
    browser.click("a[href='#/nodes']").await;
    browser.await_text("main", &["Nodes cannot be shown"]).await;
    visit(&browser, "backups", &["Backups cannot be shown"]).await;

    // The same repairs through `barque console`.
    let console = Console::start(&cluster, &cluster.kubeconfig(), &cluster.leader().await.name).await;
    load(&browser, &console.link).await;
    Repairs { browser: &browser, client: &client, namespace: &namespace, name: "proxied" }.run(runs_pods).await;
    assert_no_faults(&browser).await;
}
