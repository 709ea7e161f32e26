//! What the console can fix: a shell, edits, rollbacks and backups.
//!
//! Every step can be repeated. Masters may hold an election at any time, and Chromium aborts
//! its requests whenever another test adds a network interface.

use std::time::Duration;

use barque_tests::browser::Browser;
use barque_tests::{Client, eventually, wait_for};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{perform, press, visit};

/// After this a shell's command is typed again.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const CODE_MIRROR: &str = "document.querySelector('.CodeMirror').CodeMirror";

/// A logged-in page, and a second user of its cluster.
pub struct Repairs<'a> {
    pub browser: &'a Browser,
    pub client: &'a Client,
    pub namespace: &'a str,
    /// Of the objects that are created.
    pub name: &'a str,
}

fn template(image: &str) -> Value {
    json!({"spec": {"nodeSelector": {"place": "nowhere"}, "containers": [{"name": "main", "image": image}]}})
}

impl Repairs<'_> {
    /// The shell needs the Pod `talker` in a real container.
    pub async fn run(&self, runs_pods: bool) {
        let start = Instant::now();
        let done = |step: &str| println!("{:>5.1}s {}: {step}", start.elapsed().as_secs_f64(), self.name);
        if runs_pods {
            self.use_a_shell().await;
            done("shell");
        }
        self.edit().await;
        done("edit");
        for (plural, kind) in
            [("deployments", "Deployment"), ("statefulsets", "StatefulSet"), ("daemonsets", "DaemonSet")]
        {
            self.roll_back(plural, kind).await;
            done(&format!("rollback of a {kind}"));
        }
        self.roll_back_a_release().await;
        done("release");
        self.back_up().await;
        done("backup");
    }

    async fn read(&self, path: &str) -> Value {
        eventually(path, || async {
            let response = self.client.get(path).await.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
        })
        .await
    }

    /// Returns the object's path.
    async fn create(&self, collection: &str, object: &Value) -> String {
        eventually(collection, || async {
            let response = self.client.post(collection, object).await.map_err(|error| error.to_string())?;
            if matches!(response.status.as_u16(), 201 | 409) { Ok(()) } else { Err(response.text()) }
        })
        .await;
        format!("{collection}/{}", self.name)
    }

    async fn patch(&self, path: &str, patch: &Value) {
        eventually(path, || async {
            let response = self.client.patch(path, "merge", patch).await.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }

    /// Opens the shell if need be, types a command, and waits until an element shows a text.
    async fn type_command(&self, command: &str, selector: &str, expected: &str) {
        let browser = self.browser;
        eventually(command, || async {
            let status = browser.text("#shell-status").await?;
            if status != "Connected." {
                press(browser, "#shell-toggle").await;
                shows(browser, "#shell-status", "Connected.").await?;
            }
            browser.enter("#terminal textarea", &format!("{command}\n")).await;
            shows(browser, selector, expected).await
        })
        .await;
    }

    async fn use_a_shell(&self) {
        let browser = self.browser;
        visit(browser, &format!("pods/{}/talker", self.namespace), &["Open shell"]).await;
        // The echo of a command never contains its expected output.
        self.type_command("echo $(hostname) $((6 * 7)) $TERM", "#terminal", "talker 42 xterm-256color").await;
        self.type_command(r"printf '<b>caf\303\251</b>\n'", "#terminal", "<b>café</b>").await;
        let before = browser.count(".xterm-rows > div").await;
        browser.script("document.getElementById('terminal').style.height = '200px'").await;
        let rows = eventually("the terminal shrinks", || async {
            let rows = browser.count(".xterm-rows > div").await;
            if rows < before { Ok(rows) } else { Err(format!("{rows} rows")) }
        })
        .await;
        self.type_command("set -- $(stty size); echo rows=$1.", "#terminal", &format!("rows={rows}.")).await;
        self.type_command("exit 3", "#shell-status", "exited with code 3").await;
    }

    async fn replace_text(&self, from: &str, to: &str) {
        let script = format!(
            "const editor = {CODE_MIRROR}, text = editor.getValue();
             editor.setValue(text.replace({from:?}, {to:?}));
             return text"
        );
        let text = self.browser.script(&script).await;
        assert!(text.as_str().unwrap().contains(from), "{from:?} is not in {text}");
    }

    /// Presses the first of the editor's buttons that is available, until it shows a text.
    async fn press_until(&self, buttons: &[&str], expected: &str) -> String {
        let script = format!(
            "const shown = document.getElementById('review').textContent;
             const buttons = {buttons:?}.map((name) => document.getElementById('editor-' + name));
             if (!shown.includes({expected:?})) buttons.find((button) => !button.hidden && !button.disabled)?.click();
             return shown"
        );
        eventually(expected, || async {
            let shown = self.browser.script(&script).await.as_str().unwrap().to_owned();
            if shown.contains(expected) { Ok(shown) } else { Err(shown) }
        })
        .await
    }

    async fn edit(&self) {
        let (browser, namespace, name) = (self.browser, self.namespace, self.name);
        // Values that a careless YAML round trip changes, in a kind that no controller writes to.
        let annotations = json!({
            "a": "on", "b": "1e3", "c": "0644", "d": "2001-12-14T21:59:43Z", "e": "<img src=x>\n\ttab \n\n",
        });
        let mut object = json!({
            "apiVersion": "v1", "kind": "PodTemplate", "template": template("web:1"),
            "metadata": {"name": name, "annotations": annotations, "labels": {"tier": "old"}},
        });
        object["template"]["spec"]["terminationGracePeriodSeconds"] = json!((1_u64 << 53) + 1);
        let path = self.create(&format!("/api/v1/namespaces/{namespace}/podtemplates"), &object).await;
        let original = self.read(&path).await;
        visit(browser, &format!("resources/podtemplates/{namespace}/{name}"), &["tier: old"]).await;
        press(browser, "[data-action=Edit]:enabled").await;
        self.press_until(&["retry"], "Review your changes").await;
        self.press_until(&["review"], "Nothing would change").await;

        let refusals = [
            ("tier: old", "tier: [old", "error converting YAML"),
            ("tier: old", "tier: not a label", "is invalid"),
            ("  labels:", "  lables:", "unknown field"),
            ("  resourceVersion:", "  # resourceVersion:", "Keep the line"),
        ];
        for (good, bad, refusal) in refusals {
            self.replace_text(good, bad).await;
            self.press_until(&["review"], refusal).await;
            assert_eq!(browser.count("#editor-apply:enabled").await, 0, "{bad}");
            self.replace_text(bad, good).await;
        }

        self.replace_text("tier: old", "tier: new").await;
        self.press_until(&["review"], "Apply makes these changes").await;
        browser.await_text("#review", &["tier: old", "tier: new"]).await;
        assert_eq!(self.read(&path).await, original, "a dry run changed the object");

        // Somebody else is faster.
        let typed = browser.script(&format!("return {CODE_MIRROR}.getValue()")).await;
        self.patch(&path, &json!({"template": template("web:2")})).await;
        let conflict = self.press_until(&["apply", "review"], "Conflict").await;
        assert!(conflict.contains("web:2"), "{conflict}");
        assert_eq!(browser.script(&format!("return {CODE_MIRROR}.getValue()")).await, typed);
        self.press_until(&["merge", "review"], "Apply makes these changes").await;

        // If a response is lost, the next attempt meets the first one as a conflict.
        let apply = "document.getElementById('editor-apply')?.click();
                     const editor = document.querySelector('dialog.editor');
                     if (editor?.textContent.includes('Conflict')) editor.close();
                     return editor?.querySelector('#review').textContent ?? null";
        eventually("the editor closes", || async {
            let shown = browser.script(apply).await;
            if shown.is_null() { Ok(()) } else { Err(shown) }
        })
        .await;
        let stored = self.read(&path).await;
        assert_eq!(stored["metadata"]["labels"]["tier"], "new");
        assert_eq!(stored["metadata"]["annotations"], annotations);
        assert_eq!(stored["template"]["spec"]["terminationGracePeriodSeconds"], (1_u64 << 53) + 1);
        assert_eq!(stored["template"]["spec"]["containers"][0]["image"], "web:2");
        browser.await_text("#yaml", &["tier: new"]).await;
    }

    async fn roll_back(&self, plural: &str, kind: &str) {
        let (browser, namespace, name) = (self.browser, self.namespace, self.name);
        let labels = json!({"app": format!("{name}-{plural}")});
        let mut spec = json!({"selector": {"matchLabels": labels}, "template": template("web:1")});
        spec["template"]["metadata"] = json!({"labels": labels});
        if kind != "DaemonSet" {
            spec["replicas"] = json!(0);
        }
        if kind == "StatefulSet" {
            spec["serviceName"] = json!(name);
        }
        let object = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        let path = self.create(&format!("/apis/apps/v1/namespaces/{namespace}/{plural}"), &object).await;
        let original = self.read(&path).await["spec"]["template"].clone();
        visit(browser, &format!("workloads/{plural}/{namespace}/{name}"), &["Revisions"]).await;
        for revision in 1..=3 {
            if revision > 1 {
                // With a field that a merge of the old template would leave in place.
                let container = json!({"name": "main", "image": format!("web:{revision}"), "workingDir": "/mistake"});
                self.patch(&path, &json!({"spec": {"template": {"spec": {"containers": [container]}}}})).await;
            }
            browser.await_text(&format!("[data-revision='{revision}']"), &["current"]).await;
        }
        perform(browser, "[data-revision='1']", "Roll back").await;
        browser.await_text("[data-revision='4']", &["current"]).await;
        assert_eq!(self.read(&path).await["spec"]["template"], original);
    }

    async fn roll_back_a_release(&self) {
        let name = format!("{}-release", self.name);
        for version in ["first", "second"] {
            let object =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": version}});
            let path = format!("/barque/v1/apply?fieldManager=test&namespace={}&release={name}", self.namespace);
            eventually("a revision is applied", || async {
                let response = self.client.post(&path, &object).await.map_err(|error| error.to_string())?;
                if response.status == 200 { Ok(()) } else { Err(response.text()) }
            })
            .await;
        }
        visit(self.browser, "releases", &[&name]).await;
        let page = format!("releases/{}/{name}", self.namespace);
        visit(self.browser, &format!("{page}/2"), &["-   text: first", "+   text: second"]).await;
        perform(self.browser, "main", "Roll back to revision 1").await;
        visit(self.browser, &format!("{page}/3"), &["Changes of revision 3", "+   text: first"]).await;
    }

    async fn back_up(&self) {
        visit(self.browser, "backups", &["Schedule", "On the masters"]).await;
        let outcome = perform(self.browser, "main", "Back up now").await;
        let file = outcome.rsplit('/').next().unwrap();
        assert!(file.ends_with(".backup"), "{outcome}");
        self.browser.await_text("main", &[file]).await;
        visit(self.browser, "", &["Backups newest"]).await;
    }
}

async fn shows(browser: &Browser, selector: &str, expected: &str) -> Result<(), String> {
    wait_for(COMMAND_TIMEOUT, || async {
        let text = browser.text(selector).await?;
        if text.contains(expected) { Ok(()) } else { Err(text) }
    })
    .await
}
