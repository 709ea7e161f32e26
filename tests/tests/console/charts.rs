//! The charts of CPU and memory use: real samples, and how gaps and failures are shown.

use barque_tests::browser::Browser;
use barque_tests::{Client, eventually};
use http::Method;
use serde_json::{Value, json};

use super::application::Scene;
use super::{press, visit};

const WEB: &str = "workloads/deployments/shop/web";
const MEMORY: &str = "[data-chart=memory]";

pub async fn run(scene: &Scene<'_>) {
    let (browser, client) = (scene.browser, scene.client);
    let web = get(client, "/apis/apps/v1/namespaces/shop/deployments/web").await;
    let node = get(client, "/api/v1/nodes").await["items"][0]["metadata"]["name"].as_str().unwrap().to_owned();
    let route = format!("/barque/v1/usage/workloads/shop/{}", web["metadata"]["uid"].as_str().unwrap());
    a_workload_has_real_samples(browser, client, &web, &route).await;
    a_node_has_real_samples(browser, &node).await;
    the_right_is_that_of_the_metrics_api(client, &route, &node).await;
    gaps_are_drawn_as_gaps(browser).await;
    each_failure_has_its_sentence(browser).await;
    browser.script("window.fetch = window.fetchBeforeCharts").await;
}

async fn get(client: &Client, path: &str) -> Value {
    client.get(path).await.unwrap().expect(200).json()
}

/// Waits until the memory chart's canvas has so many separate stretches in the colour of the use.
async fn await_strokes(browser: &Browser, is_expected: fn(u64) -> bool) {
    let script = format!(
        "const canvas = document.querySelector('{MEMORY} canvas');
         if (!canvas?.width) return 0;
         const colour = getComputedStyle(document.querySelector('.chart-key.used')).borderTopColor.match(/\\d+/g);
         const {{ data, width }} = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
         const inked = Array(width).fill(false);
         for (let at = 0; at < data.length; at += 4) {{
           const isUse = data[at + 3] > 200 && colour.every((part, index) => Math.abs(part - data[at + index]) < 8);
           if (isUse) inked[at / 4 % width] = true;
         }}
         return inked.filter((isInked, x) => isInked && !inked[x - 1]).length"
    );
    eventually("the use is drawn", || async {
        let strokes = browser.script(&script).await.as_u64().unwrap();
        if is_expected(strokes) { Ok(()) } else { Err(format!("{strokes} strokes")) }
    })
    .await;
}

async fn a_workload_has_real_samples(browser: &Browser, client: &Client, web: &Value, route: &str) {
    let sample = eventually("both replicas are measured", || async {
        let history = get(client, route).await;
        let newest = history["samples"].as_array().unwrap().last().cloned().unwrap_or_default();
        if newest["measured"] == 2 && newest["running"] == 2 { Ok(newest) } else { Err(history.to_string()) }
    })
    .await;
    let amount = |name: &str| sample["memory"][name].as_u64().unwrap();
    assert!(amount("used") > 0 && amount("used") < amount("limit") && amount("requests") > 0, "{sample}");
    let limit = web["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"].as_str().unwrap();
    let mebibytes: u64 = limit.strip_suffix("Mi").unwrap().parse().unwrap();
    assert_eq!(amount("limit"), (2 * mebibytes) << 20);

    let revision = web["metadata"]["annotations"]["deployment.kubernetes.io/revision"].as_str().unwrap();
    visit(browser, WEB, &[&format!("revision {revision} at")]).await;
    browser.await_text(&format!("{MEMORY} [data-figure=Limit]"), &[&format!("{} MiB", 2 * mebibytes)]).await;
    browser.await_text(&format!("{MEMORY} [data-figure=Peak]"), &["iB"]).await;
    await_strokes(browser, |strokes| strokes > 0).await;
}

async fn a_node_has_real_samples(browser: &Browser, node: &str) {
    visit(browser, &format!("nodes/{node}"), &["Allocatable", "web revision 1 at"]).await;
    browser.await_text("[data-chart=cpu] [data-figure=Allocatable]", &["core"]).await;
    browser.await_text(&format!("{MEMORY} [data-figure=Requests]"), &["MiB"]).await;
    choose(browser, "15 minutes").await;
    await_strokes(browser, |strokes| strokes > 0).await;
    choose(browser, "1 hour").await;
}

async fn choose(browser: &Browser, choice: &str) {
    let button = format!(".charts [data-choice='{choice}']");
    press(browser, &button).await;
    browser.await_text(&format!("{button}[aria-pressed=true]"), &[choice]).await;
}

async fn the_right_is_that_of_the_metrics_api(client: &Client, route: &str, node: &str) {
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";
    let binding = json!({
        "metadata": {"name": "chart-reader"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "reader"}],
    });
    let _ = client.post(bindings, &binding).await.unwrap().expect(201);
    let read = async |user: &str, path: &str| {
        client.request(Method::GET, path).header("impersonate-user", user).send().await.unwrap()
    };
    eventually("a viewer reads the history", || async {
        let response = read("reader", route).await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    let _ = read("reader", &format!("/barque/v1/usage/nodes/{node}")).await.expect(403);
    assert!(read("stranger", route).await.expect(403).text().contains("metrics.k8s.io"));
    assert_eq!(get(client, &route.replace("/shop/", "/default/")).await["samples"], json!([]));
    let _ = client.delete(&format!("{bindings}/chart-reader")).await.unwrap().expect(200);
}

/// Opens the workload's page with a fixed response for its history.
async fn show(browser: &Browser, status: u16, body: &Value, expected: &[&str]) {
    // Leaving a view drops what it has polled.
    visit(browser, "resources", &["configmaps"]).await;
    let script = format!(
        "window.fetchBeforeCharts ??= fetch;
         window.fetch = async (url, options) => url.startsWith('/barque/v1/usage/')
           ? Response.json({body}, {{status: {status}}}) : fetchBeforeCharts(url, options)"
    );
    browser.script(&script).await;
    visit(browser, WEB, expected).await;
}

async fn gaps_are_drawn_as_gaps(browser: &Browser) {
    // Long after the real deploys, whose markers would cross the line.
    let now = browser.script("return Math.floor(Date.now() / 1000)").await.as_i64().unwrap() + 86_400;
    let sample = |minute: i64| {
        let mut sample = json!({"time": now - (60 - minute) * 60, "periodSeconds": 60, "running": 2, "measured": 0});
        // A rollback, which creates no ReplicaSet.
        sample["revision"] = json!(if minute < 25 { 8 } else { 9 });
        if !(20..30).contains(&minute) {
            sample["measured"] = json!(if minute == 60 { 1 } else { 2 });
            sample["cpu"] = json!({"used": 50_000_000, "requests": 0});
            sample["memory"] = json!({"used": 8 << 20, "requests": 16 << 20, "limit": 1 << 30});
        }
        sample
    };
    // A line, ten samples without a report, a lone sample, a time without samples, and a line.
    let samples: Vec<Value> = (1..=30).chain(40..=60).map(sample).collect();
    let history = json!({"now": now, "samples": samples, "isTruncated": false});
    show(browser, 200, &history, &["2 gaps", "revision 9 at", "1 sample lacks some of the Pods"]).await;
    browser.await_text(MEMORY, &["8 MiB (only 1 of 2 Pods)", "1 GiB, above the chart"]).await;
    browser.await_text("[data-chart=cpu] [data-figure=Limit]", &["none"]).await;
    await_strokes(browser, |strokes| strokes == 3).await;

    choose(browser, "15 minutes").await;
    browser.await_text(".chart-notes", &["No gaps"]).await;
    await_strokes(browser, |strokes| strokes == 1).await;
    choose(browser, "Scale to limits").await;
    assert_eq!(browser.text(&format!("{MEMORY} [data-figure=Limit]")).await.unwrap(), "1 GiB");
    press(browser, ".charts [data-choice='Scale to limits']").await;
    choose(browser, "1 hour").await;
}

async fn each_failure_has_its_sentence(browser: &Browser) {
    let empty = |is_truncated: bool| json!({"now": 0, "samples": [], "isTruncated": is_truncated});
    for (status, body, expected) in [
        (200, empty(false), "No samples yet"),
        (200, empty(true), "more workloads than a master keeps"),
        (403, json!({"message": "pods.metrics.k8s.io is forbidden"}), "You may not read"),
        (503, json!({"message": "too busy"}), "use cannot be shown: too busy"),
    ] {
        show(browser, status, &body, &[expected]).await;
        assert_eq!(browser.count(".chart").await, 0, "{expected}");
    }
}
