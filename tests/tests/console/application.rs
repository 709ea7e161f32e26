//! The page of a release, on a Compose project with real containers. The other pages that need one are tested here too.

use barque_tests::browser::{self, Browser};
use barque_tests::docker::{self, IMAGE};
use barque_tests::{Client, Cluster, Options, eventually, process, skip_unless, wait};
use serde_json::{Value, json};
use tokio::process::Command;

use super::command::Console;
use super::{
    TOKENS, assert_no_faults, charts, let_viewers_view, load, log_in, logs, manifests, navigation, perform, press,
    visit,
};

const PAGE: &str = "releases/shop/shop";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/shop/deployments";
const WEB: &str = "[data-workload='deployment/web']";

/// A cluster that runs the release `shop`, and a browser with an administrator's console.
pub struct Scene<'a> {
    pub browser: &'a Browser,
    pub cluster: &'a Cluster,
    pub client: &'a Client,
}

/// Runs `barque`, and returns its standard output.
async fn barque(cluster: &Cluster, arguments: &str) -> String {
    let mut command = Command::new(process::barque());
    command.current_dir(cluster.scratch()).env("KUBECONFIG", cluster.kubeconfig()).args(arguments.split(' '));
    let output = process::run(command, b"", wait::DEADLINE).await.unwrap();
    assert!(output.status.success(), "barque {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The revisions differ in the grace period of `web`, whose seconds are their number.
async fn apply(cluster: &Cluster, revision: u32) {
    let script = r"i=0; while true; do i=$$((i+1)); printf '\033[32mGET\033[0m /cart number %s\n' $$i; sleep 1; done";
    let resources = json!({"limits": {"memory": "64M"}, "reservations": {"memory": "16M"}});
    let web = json!({
        "image": IMAGE, "command": ["sh", "-c", script], "stop_grace_period": format!("{revision}s"),
        "expose": ["8080"], "deploy": {"replicas": 2, "resources": resources},
    });
    let db = json!({
        "image": IMAGE, "command": ["sleep", "1000000"], "stop_grace_period": "1s", "volumes": ["data:/data"],
    });
    let project = json!({"name": "shop", "services": {"web": web, "db": db}, "volumes": {"data": {}}});
    std::fs::write(cluster.scratch().join("compose.yaml"), serde_yaml::to_string(&project).unwrap()).unwrap();
    barque(cluster, "apply -f compose.yaml --wait --stable-for 0s").await;
}

impl Scene<'_> {
    async fn read(&self, path: &str) -> Value {
        eventually(path, || async {
            let response = self.client.get(path).await.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
        })
        .await
    }

    async fn deployment_spec(&self, name: &str) -> Value {
        self.read(&format!("{DEPLOYMENTS}/{name}")).await["spec"].take()
    }

    /// The first cells of each row of a section's table.
    async fn rows(&self, section: &str, columns: usize) -> Value {
        let script = format!(
            "return [...document.querySelectorAll('#release-{section} tbody tr')].map((row) =>
               [...row.cells].slice(0, {columns}).map((cell) => cell.innerText.trim().split(/\\n+/).join(',') || '-'))"
        );
        self.browser.script(&script).await
    }

    /// Waits until the page says what `barque ps` does, and that includes `expected`.
    async fn agrees_with_ps(&self, expected: &str) {
        wait::eventually_by_command("the page agrees with barque ps", || async {
            let printed: Value = serde_json::from_str(&barque(self.cluster, "ps shop -o json").await).unwrap();
            let table = |list: &str, fields: &[&str]| -> Value {
                let row = |entry: &Value| -> Value { fields.iter().map(|field| entry[*field].clone()).collect() };
                printed[list].as_array().unwrap().iter().map(row).collect()
            };
            let wanted = json!([
                table("workloads", &["name", "state", "ready", "restarts"]),
                table("addresses", &["name", "outside", "inside"]),
            ]);
            let shown = json!([self.rows("services", 4).await, self.rows("addresses", 3).await]);
            let agrees = shown == wanted && shown.to_string().contains(expected);
            if agrees { Ok(()) } else { Err(format!("{shown} instead of {wanted}")) }
        })
        .await;
    }

    /// Opens the preview of an action, and cancels it.
    async fn preview(&self, scope: &str, action: &str, expected: &[&str]) {
        press(self.browser, &format!("{scope} [data-action='{action}']:enabled")).await;
        self.browser.await_text("dialog", expected).await;
        self.browser.click("#cancel").await;
    }

    /// Opens the release's page with a fixed response for a path, until the next call or reload.
    async fn open_with(&self, path: &str, code: u16, body: &Value) {
        visit(self.browser, "claims", &["Used by"]).await;
        let script = format!(
            "window.unchangedFetch ??= fetch;
             window.fetch = async (url, options) =>
               url.startsWith({path:?}) ? Response.json({body}, {{status: {code}}}) : unchangedFetch(url, options)"
        );
        self.browser.script(&script).await;
        visit(self.browser, PAGE, &["Revisions"]).await;
    }

    async fn the_page_shows_the_release(&self) {
        let browser = self.browser;
        visit(browser, PAGE, &["Release shop/shop", IMAGE]).await;
        self.agrees_with_ps(r#"["deployment/web","healthy","2/2","0"]"#).await;
        browser.await_text("#release-addresses", &["web:8080"]).await;
        browser.await_text("#release-volumes", &["data", "Bound", "the cluster does not back up volumes"]).await;
        browser.await_text("#release-pods", &["web-", "db-", "Running"]).await;
        browser.await_text("#release-logs", &["GET /cart number"]).await;
        browser.await_text("#release-revisions", &["Roll back to revision 1"]).await;
        eventually("all has loaded", || async {
            let text = browser.text("main").await?;
            let is_loading = text.contains("Loading…") || text.contains("not checked");
            if is_loading || browser.count("#release-charts canvas").await == 0 { Err(text) } else { Ok(()) }
        })
        .await;

        assert_eq!(browser.count("pre.diff").await, 0, "a diff is not folded");
        press(browser, "[data-revision='2'] .fold").await;
        browser.await_text("#changes", &["deployment.apps/web", "terminationGracePeriodSeconds: 2"]).await;
        visit(browser, &format!("{PAGE}/1"), &["Changes of revision 1", "deployment.apps/db"]).await;
        assert_eq!(browser.count("pre.diff").await, 0, "the diffs of many objects are not folded");
        press(browser, "#changes .fold").await;
        browser.await_text("pre.diff", &["+ "]).await;

        visit(browser, "workloads/deployments/shop/web", &["Part of the release shop/shop"]).await;
    }

    async fn placeholders_are_explained(&self) {
        let lender = self.read("/api/v1/namespaces/shop/services/web-vip").await;
        let listed = visit(self.browser, "services", &[lender["spec"]["clusterIP"].as_str().unwrap()]).await;
        assert!(!listed.contains("-vip") && !listed.contains("9/TCP"), "{listed}");
        visit(self.browser, "services/shop/web", &["resolves to the address of web-vip"]).await;
        visit(self.browser, "services/shop/web-vip", &["one address for all ports"]).await;
    }

    async fn hosts_are_links(&self) {
        let backend = json!({"service": {"name": "front", "port": {"number": 80}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let ingress = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "front"},
            "spec": {"ingressClassName": "other", "rules": [{"host": "front.test", "http": {"paths": paths}}]},
        });
        let apply = "/barque/v1/apply?fieldManager=test&namespace=default&release=front";
        let _ = self.client.post(apply, &ingress).await.unwrap().expect(200);
        for page in ["releases/default/front", "ingresses"] {
            visit(self.browser, page, &["front.test/"]).await;
            assert_eq!(self.browser.count("main a[href='http://front.test/']").await, 1, "{page}");
        }
        let path = "/apis/networking.k8s.io/v1/namespaces/default/ingresses/front";
        let _ = self.client.delete(path).await.unwrap().expect(200);
    }

    async fn only_its_own_problems_are_shown_and_nothing_is_guessed(&self) {
        let failing =
            |subject: &str, problem: &str| json!({"area": "workloads", "subject": subject, "problem": problem});
        let applications = [
            failing("Deployment shop/web", "it crashes"),
            failing("Deployment blog/web", "unlike Deployment shop/web"),
        ];
        let status = json!({"problems": [], "findings": [], "applications": applications, "summary": {}});
        self.open_with("/barque/v1/cluster?", 200, &status).await;
        let shown = self.browser.await_text("#release-problems", &["1 found", "it crashes"]).await;
        assert!(!shown.contains("unlike"), "{shown}");

        self.open_with("/barque/v1/releases/shop/shop/status", 404, &json!({})).await;
        self.browser.await_text("#release-services", &["cannot be shown"]).await;
        self.browser.await_text("#release-problems", &["not checked"]).await;
    }

    async fn a_viewer_is_offered_no_action(&self) {
        let browser = self.browser;
        let_viewers_view(self.client).await;
        log_in(browser, &self.cluster.access().server, "viewer-token").await;
        browser.await_text("#user", &["viewer"]).await;
        visit(browser, PAGE, &["Release shop/shop"]).await;
        self.agrees_with_ps("deployment/db").await;
        browser.await_text("#release-problems", &["not checked", "cannot get path"]).await;
        browser.await_text("#release-logs", &["GET /cart number"]).await;
        let reviews =
            "return performance.getEntriesByType('resource').filter(e => e.name.includes('selfsubjectaccess')).length";
        eventually("the page has asked what may be done", || async {
            if browser.script(reviews).await.as_u64() > Some(0) { Ok(()) } else { Err("it has not") }
        })
        .await;
        let actions = "#release-actions button, [data-workload] button, [data-action^='Roll back']";
        assert_eq!(browser.count(actions).await, 0, "a viewer is offered an action");
    }

    async fn services_restart(&self) {
        let stamp = async |name: &str| {
            self.deployment_spec(name).await["template"]["metadata"]["annotations"]["barque.dev/restarted-at"].clone()
        };
        self.preview("main", "Restart all", &["deployment/web (2)", "deployment/db (1)"]).await;
        assert!(stamp("web").await.is_null(), "a preview has restarted it");
        perform(self.browser, WEB, "Restart").await;
        assert!(stamp("web").await.is_string() && stamp("db").await.is_null());
        let managers = self.read(&format!("{DEPLOYMENTS}/web")).await["metadata"]["managedFields"].to_string();
        assert!(managers.contains("\"barque-restart\""), "{managers}");
        perform(self.browser, "main", "Restart all").await;
        assert_eq!(stamp("web").await, stamp("db").await);
    }

    async fn a_service_scales(&self) {
        for (from, to, expected) in [(2, 0, r#""stopped","0/0""#), (0, 2, r#""healthy","2/2""#)] {
            let input = format!("{WEB} input");
            self.browser.script(&format!("document.querySelector({input:?}).value = {to}")).await;
            self.preview(WEB, "Scale", &[&format!("from {from} to {to}"), "--force-conflicts"]).await;
            assert_eq!(self.deployment_spec("web").await["replicas"], from);
            perform(self.browser, WEB, "Scale").await;
            self.agrees_with_ps(&format!(r#""deployment/web",{expected}"#)).await;
        }
    }

    async fn the_release_rolls_back(&self) {
        self.preview("main", "Roll back to revision 1", &["deployment.apps/web is configured"]).await;
        perform(self.browser, "main", "Roll back to revision 1").await;
        assert_eq!(self.deployment_spec("web").await["template"]["spec"]["terminationGracePeriodSeconds"], 1);
        self.browser.await_text("#release-head", &["revision 3"]).await;
    }

    async fn the_release_is_removed_but_for_its_data(&self) {
        let browser = self.browser;
        self.preview("main", "Remove", &["Deleted:", "deployment.apps/web", "Kept:", "persistentvolumeclaim/"]).await;
        assert_eq!(self.read(DEPLOYMENTS).await["items"].as_array().unwrap().len(), 2, "a preview has removed it");
        perform(browser, "main", "Remove").await;
        eventually("its workloads are gone", || async {
            let left = self.read(DEPLOYMENTS).await["items"].take();
            if left == json!([]) { Ok(()) } else { Err(left.to_string()) }
        })
        .await;
        browser.await_text("#release-volumes", &["Bound"]).await;
        eventually("the page calls it removed", || async {
            let head = browser.text("#release-head").await?;
            if head.contains("Removed") && !head.contains("Healthy") { Ok(()) } else { Err(head) }
        })
        .await;
        assert_eq!(browser.count("[data-action=Remove]").await, 0);
        visit(browser, "releases", &["Removed"]).await;
    }
}

/// Keeps out a release page that disagrees with the commands, acts without a preview, offers what its user may not
/// do, or calls a removed release healthy.
#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_an_application() {
    skip_unless!(browser::available(), "chromium with chromedriver");
    skip_unless!(docker::available().await, "Docker");
    let mut options = Options::docker().config("auth: {tokenFile: tokens.csv}");
    options.files = vec![("tokens.csv".to_owned(), TOKENS.to_owned())];
    let cluster = Cluster::start(options).await;
    cluster.await_nodes(1).await;
    for revision in [1, 2] {
        apply(&cluster, revision).await;
    }
    let (browser, client) = (Browser::start(cluster.scratch()).await, cluster.client());
    let console = Console::start(&cluster, &cluster.kubeconfig(), &cluster.leader().await.name).await;
    let scene = Scene { browser: &browser, cluster: &cluster, client: &client };

    load(&browser, &console.link).await;
    scene.the_page_shows_the_release().await;
    scene.placeholders_are_explained().await;
    scene.hosts_are_links().await;
    scene.only_its_own_problems_are_shown_and_nothing_is_guessed().await;
    scene.a_viewer_is_offered_no_action().await;

    load(&browser, &console.link).await;
    charts::run(&scene).await;
    logs::run(&scene).await;
    manifests::run(&scene).await;
    navigation::run(&scene).await;

    load(&browser, &console.link).await;
    visit(&browser, PAGE, &["Restart all"]).await;
    scene.the_release_rolls_back().await;
    scene.services_restart().await;
    scene.a_service_scales().await;
    scene.the_release_is_removed_but_for_its_data().await;
    assert_no_faults(&browser).await;
}
