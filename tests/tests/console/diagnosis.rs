//! What the console tells the person on call: problems, the timeline, and why containers ended.

use barque_tests::browser::Browser;
use barque_tests::{Client, eventually};
use serde_json::{Value, json};

use super::visit;

const MARKUP: &str = "<img src=x>";
const STATUS: &str = "/barque/v1/cluster?";
const TIMELINE: &str = "/barque/v1/cluster/timeline?";

/// Gives the page a fixed response for a path until the next call or reload.
async fn respond(browser: &Browser, path: &str, status: u16, body: &Value) {
    // Leaving a view drops what it has polled.
    visit(browser, "resources", &["configmaps"]).await;
    let script = format!(
        "window.realFetch ??= fetch;
         window.fetch = async (url, options) => {{
           if (!url.startsWith({path:?})) return realFetch(url, options);
           window.query = new URL(url, location).searchParams;
           return Response.json({body}, {{status: {status}}});
         }}"
    );
    browser.script(&script).await;
}

pub async fn problems_are_ranked_and_never_guessed(browser: &Browser) {
    let since = browser.script("return new Date(Date.now() - 3 * 86400000).toISOString()").await;
    let status = json!({
        "findings": [
            {"severity": "info", "problem": "an upgrade runs"},
            {"severity": "critical", "problem": MARKUP, "since": since, "impact": "db is down", "remedy": "free space"},
        ],
        "applications": [{"severity": "warning", "problem": "cart crashes"}],
        "summary": {"notifications": "muted until noon"},
    });
    respond(browser, STATUS, 200, &status).await;
    visit(browser, "", &["Problems 2 found", "Notifications: muted until noon"]).await;
    browser.await_text(".finding", &["critical", MARKUP, "for 3 days", "Impact: db is down", "Fix: free space"]).await;
    browser.await_text("#applications", &["1 found", "cart crashes"]).await;

    let current = |findings: Value| json!({"findings": findings, "applications": [], "summary": {}});
    for (code, body, expected) in [
        (200, current(json!([])), ["Problems none", "nobody is notified"]),
        (200, current(json!([{"code": "NotChecked", "problem": "timed out"}])), ["partly checked", "timed out"]),
        (200, current(json!([{"problem": "m2 is down", "remedy": "start it"}])), ["\nm2 is down\n", "start it"]),
        (503, json!({"message": "too busy"}), ["Problems not checked", "too busy"]),
    ] {
        respond(browser, STATUS, code, &body).await;
        visit(browser, "", &expected).await;
    }
}

pub async fn the_timeline_filters_and_falls_back(browser: &Browser) {
    let entry = |kind, text| json!({"time": "2026-03-15T12:00:00Z", "kind": kind, "severity": "info", "text": text});
    let mut entries = vec![entry("release", MARKUP); 600];
    entries[0] = entry("outage", "quorum lost");
    entries[0]["seconds"] = json!(210);
    respond(browser, TIMELINE, 200, &json!({"entries": entries, "warnings": ["entries were dropped"]})).await;
    let text = visit(browser, "timeline", &["first 500 of 600", "entries were dropped", MARKUP]).await;
    assert!(!text.contains("quorum lost"), "the oldest entry is among the first");
    assert_eq!(browser.count("#entries tbody tr").await, 500);
    browser.click("#kind [value=outage]").await;
    browser.await_text("#entries tbody tr", &["Mar", "quorum lost", "3 min 30 s"]).await;
    browser.click("#period [value='720']").await;
    eventually("30 days are requested", || async {
        let days = browser.script("return Math.round((Date.now() - Date.parse(query.get('since'))) / 86400000)").await;
        if days == 30 { Ok(()) } else { Err(days.to_string()) }
    })
    .await;

    respond(browser, TIMELINE, 503, &json!({"message": "too busy"})).await;
    visit(browser, "timeline", &["too busy", "Failovers as seen by"]).await;
}

/// The Pod is never scheduled, so the test can write its status.
pub async fn pods_show_why_they_ended(browser: &Browser, client: &Client, namespace: &str) {
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "ended"},
        "spec": {
            "schedulerName": "nobody", "initContainers": [{"name": "setup", "image": "db"}],
            "containers": [{"name": "db", "image": "db", "resources": {"limits": {"memory": "64Mi"}}}],
        },
    });
    let _ = client.post(&pods, &pod).await.unwrap().expect(201);
    let debug = json!({"spec": {"ephemeralContainers": [{"name": "debug", "image": "db"}]}});
    let _ = client.patch(&format!("{pods}/ended/ephemeralcontainers"), "merge", &debug).await.unwrap().expect(200);
    let ended = |name: &str, state: &str, reason: &str, code: u8| {
        let end = json!({"reason": reason, "exitCode": code, "message": MARKUP, "finishedAt": "2025-03-15T12:00:00Z"});
        json!([{
            "name": name, "image": "db", "imageID": "", "ready": false, "restartCount": 0, state: {"terminated": end},
        }])
    };
    let status = json!({"status": {
        "phase": "Failed", "reason": "Evicted", "message": "The node was low on disk.",
        "containerStatuses": ended("db", "lastState", "OOMKilled", 137),
        "initContainerStatuses": ended("setup", "state", "Error", 3),
        "ephemeralContainerStatuses": ended("debug", "state", "Error", 139),
    }});
    let _ = client.patch(&format!("{pods}/ended/status"), "merge", &status).await.unwrap().expect(200);

    let eviction = "Evicted: The node was low on disk.";
    let memory = "Out of memory (OOMKilled, limit 64Mi), exit code 137 (SIGKILL)";
    let expected = [eviction, memory, "Error, exit code 3", "exit code 139 (SIGSEGV)", "d ago", MARKUP];
    visit(browser, "pods", &expected).await;
    visit(browser, &format!("pods/{namespace}/ended"), &["db previous", "debug ephemeral current"]).await;
    browser.await_text(".content", &expected).await;
}
