//! The log viewer: merged replicas, colours, search, restarts, a master's death and long logs.

use barque_tests::browser::Browser;
use barque_tests::docker::IMAGE;
use barque_tests::{Cluster, Member, eventually};
use serde_json::json;

use super::application::Scene;
use super::{await_value, press, visit};

const PODS: &str = "/api/v1/namespaces/shop/pods";
const MARKUP: &str = "<img src=x>";

/// Counts on across restarts. The first run ends after line 30, without a newline.
const COUNTER: &str = r#"
i=$(cat /state/count 2>/dev/null || echo 0)
printf '\033]0;title\007\033[2K<img src=x>\n'
while true; do
  i=$((i+1)); echo $i >/state/count; echo "count $i"
  if [ $i = 30 ]; then printf 'last words'; exit 3; fi
  sleep 0.2
done"#;

/// One line of 3 MB, then 50,000 short ones.
const FLOOD: &str = r"head -c 3000000 /dev/zero | tr '\0' x; echo; seq 50000 | sed 's/^/row /'; exec sleep 1000000";

async fn start_pod(scene: &Scene<'_>, name: &str, script: &str) {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            // Until the page is open, so that the page sees the whole log being written.
            "schedulingGates": [{"name": "example.com/watched"}],
            "volumes": [{"name": "state", "emptyDir": {}}],
            "containers": [{
                "name": "main", "image": IMAGE, "command": ["sh", "-c", script],
                "volumeMounts": [{"name": "state", "mountPath": "/state"}],
            }],
        },
    });
    let _ = scene.client.post(PODS, &pod).await.unwrap().expect(201);
    visit(scene.browser, &format!("pods/shop/{name}"), &["Logs", "not started"]).await;
    let ungate = json!({"spec": {"schedulingGates": null}});
    let _ = scene.client.patch(&format!("{PODS}/{name}"), "merge", &ungate).await.unwrap().expect(200);
}

async fn delete_pod(scene: &Scene<'_>, name: &str) {
    eventually("the Pod is deleted", || async {
        let response = scene.client.delete(&format!("{PODS}/{name}")).await.map_err(|error| error.to_string())?;
        if response.status == 404 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

async fn search(browser: &Browser, text: &str) {
    let script = format!(
        "const input = document.querySelector('#log-search');
         input.value = {text:?};
         input.dispatchEvent(new Event('input'))"
    );
    browser.script(&script).await;
}

/// Downloads a Pod's log, which unlike the page has all lines, and returns their texts.
async fn download(scene: &Scene<'_>, pod: &str) -> Vec<String> {
    // The browser's home is the scratch directory.
    let path = scene.cluster.scratch().join("Downloads").join(format!("{pod}.log"));
    scene.browser.click("#log-download").await;
    let text = eventually("the download is saved", || async {
        let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        if text.ends_with('\n') { Ok(text) } else { Err("it is incomplete".to_owned()) }
    })
    .await;
    std::fs::remove_file(&path).unwrap();
    let separator = format!("Z {pod} | ");
    text.lines().map(|line| line.split_once(&separator).expect("a time and a Pod").1.to_owned()).collect()
}

async fn replicas_are_merged(browser: &Browser) {
    visit(browser, "workloads/deployments/shop/web", &["GET /cart number"]).await;
    await_value(browser, "new Set(all('#log .log-label')).size >= 2", json!(true)).await;
    await_value(browser, "all('#log span[style]')[0]", json!("GET")).await;
    let colour = "getComputedStyle(document.querySelector('#log span[style]')).color";
    await_value(browser, colour, json!("rgb(0, 187, 0)")).await;
    await_value(browser, "all('#log')[0].includes('[32m')", json!(false)).await;

    press(browser, "#log-times").await;
    let in_order = "((times) => times.length > 3 && times.join() === times.toSorted().join())
        ([...document.querySelectorAll('#log time')].map((time) => time.dateTime))";
    await_value(browser, in_order, json!(true)).await;

    // A colour code lies within the match.
    search(browser, "get /CART").await;
    await_value(browser, "all('#log > :first-child mark').join('')", json!("GET /cart")).await;
    search(browser, ".*").await;
    await_value(browser, "[all('#log > *').length, all('#log-count')[0].startsWith('0 of ')]", json!([0, true])).await;
}

async fn streaming_master(cluster: &Cluster) -> Member {
    eventually("one master streams the log", || async {
        let mut streaming = Vec::new();
        for master in cluster.masters() {
            let page = cluster.client_of(&master).get("/metrics").await.map_err(|error| error.to_string())?.text();
            let mut streams = page.lines().filter(|line| line.starts_with("apiserver_longrunning_requests{"));
            if streams.any(|line| line.contains("subresource=\"log\"") && !line.ends_with(" 0")) {
                streaming.push(master);
            }
        }
        if streaming.len() == 1 { Ok(streaming.remove(0)) } else { Err(format!("{streaming:?}")) }
    })
    .await
}

fn counts<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<u32> {
    lines.filter_map(|line| line.strip_prefix("count ")?.parse().ok()).collect()
}

async fn await_count_above(browser: &Browser, floor: u32) -> u32 {
    eventually("the log goes on", || async {
        let text = browser.text("#log").await?;
        counts(text.lines()).pop().filter(|count| *count > floor).ok_or(text)
    })
    .await
}

async fn no_line_is_lost_or_repeated(scene: &Scene<'_>) {
    let (browser, cluster) = (scene.browser, scene.cluster);
    start_pod(scene, "counter", COUNTER).await;
    browser.await_text("#log", &[MARKUP, "last words", "Restarted", "exit code 3", "count 31"]).await;
    assert_eq!(browser.count("#log img").await, 0);

    let master = streaming_master(cluster).await;
    cluster.kill(&master).await;
    let before = await_count_above(browser, 0).await;
    let after = await_count_above(browser, before + 10).await;
    let restarted = cluster.restart(&master.name).await;
    cluster.await_ready(&restarted).await;

    let lines = download(scene, "counter").await;
    let numbers = counts(lines.iter().map(String::as_str));
    assert!(numbers.iter().zip(1..).all(|(number, expected)| *number == expected), "{lines:#?}");
    assert!(numbers.contains(&after), "{lines:#?}");
    assert_eq!(lines[0], MARKUP);
    assert_eq!(lines[30..34], ["count 30", "last words", "— Restarted: Error, exit code 3.", MARKUP]);

    press(browser, "#previous").await;
    await_value(browser, "all('#log > *').slice(30)", json!(["count 30", "last words"])).await;
    delete_pod(scene, "counter").await;
}

async fn a_long_log_is_drawn_in_part(scene: &Scene<'_>) {
    let browser = scene.browser;
    start_pod(scene, "flood", FLOOD).await;
    await_value(browser, "[all('#log > :last-child')[0], all('#log-count')[0]]", json!(["row 50000", "50,001 lines"]))
        .await;
    assert!(browser.count("#log *").await < 1000);

    // Scrolling up pauses, and reaches lines that were not drawn.
    let first = browser.script("return document.querySelector('#log').firstChild.textContent").await;
    browser.script("document.querySelector('#log').scrollTop = 0").await;
    await_value(browser, &format!("all('#log > *').indexOf({first}) > 0"), json!(true)).await;
    browser.await_text("#log-follow", &["Follow"]).await;
    // WebDriver's Home key.
    browser.enter("#log", "\u{e011}").await;
    await_value(browser, "all('#log > *')[0].endsWith('more characters not kept')", json!(true)).await;
    assert!(browser.count("#log *").await < 1000);
    press(browser, "#log-follow").await;
    await_value(browser, "all('#log > :last-child')", json!(["row 50000"])).await;

    search(browser, "row 4999").await;
    browser.await_text("#log-count", &["11 of 50,001 lines"]).await;
    search(browser, "").await;
    for (option, expected) in [(5_000, "5,000 lines"), (50_000, "50,000 lines")] {
        browser.click(&format!("#log-history [value='{option}']")).await;
        await_value(browser, "all('#log-count')[0]", json!(expected)).await;
    }
    assert_eq!(download(scene, "flood").await.len(), 50_000);
    delete_pod(scene, "flood").await;
}

/// Keeps out raw colour codes, markup from a log, lost or repeated lines, and an element for every line.
pub async fn run(scene: &Scene<'_>) {
    replicas_are_merged(scene.browser).await;
    no_line_is_lost_or_repeated(scene).await;
    a_long_log_is_drawn_in_part(scene).await;
}
