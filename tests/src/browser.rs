//! A real browser, driven over WebDriver: Debian's `chromedriver` with
//! Chromium, spoken to in plain HTTP.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::client::Client;
use crate::kubeconfig::Access;
use crate::ports::PortRange;
use crate::{eventually, process, tools};

/// The driver.
const DRIVER: &str = "chromedriver";
/// Name under which WebDriver gives an element's id.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
/// WebDriver's codes for Shift, Control and Alt.
const MODIFIERS: [char; 3] = ['\u{e008}', '\u{e009}', '\u{e00a}'];

/// Whether there is a browser with its driver.
#[must_use]
pub fn available() -> bool {
    tools::fetch("browser");
    process::on_path(DRIVER) && process::on_path("chromium")
}

/// A browser window; dropping it closes everything.
pub struct Browser {
    driver: Child,
    client: Client,
    session: String,
    _port: PortRange,
}

impl Browser {
    /// Starts one that keeps its files in a directory and trusts every
    /// certificate: what is tested is the page.
    ///
    /// # Panics
    /// When it does not start.
    pub async fn start(scratch: &Path) -> Self {
        let range = PortRange::reserve();
        let port = range.base();
        let log = std::fs::File::create(scratch.join("chromedriver.log")).expect("a log file can be created");
        let mut command = Command::new(DRIVER);
        command.arg(format!("--port={port}")).env("TMPDIR", scratch).env("HOME", scratch);
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a handle")).stderr(log);
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let driver = command.spawn().expect("chromedriver can be started");
        let server = format!("http://127.0.0.1:{port}");
        let client = Client::new(&Access { server, tls: None, anonymous_tls: None, token: None });
        let mut browser = Self { driver, client, session: String::new(), _port: range };
        eventually("chromedriver answers", || async {
            let status = browser.client.get("/status").await.map_err(|error| error.to_string())?;
            if status.json()["value"]["ready"] == true { Ok(()) } else { Err(status.text()) }
        })
        .await;
        let arguments = [
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--window-size=1280,900",
            "--force-color-profile=srgb",
        ];
        let wanted = json!({
            "browserName": "chrome", "acceptInsecureCerts": true,
            "goog:chromeOptions": {"args": arguments}, "goog:loggingPrefs": {"browser": "ALL"},
        });
        let session = browser.call(Method::POST, "/session", json!({"capabilities": {"alwaysMatch": wanted}})).await;
        session["sessionId"].as_str().expect("a session").clone_into(&mut browser.session);
        browser
    }

    async fn call(&self, method: Method, path: &str, body: Value) -> Value {
        self.try_call(method, path, body).await.unwrap_or_else(|error| panic!("{error}"))
    }

    async fn try_call(&self, method: Method, path: &str, body: Value) -> Result<Value, String> {
        let mut request = self.client.request(method, path);
        if !body.is_null() {
            request = request.json(&body);
        }
        let answer = request.send().await.map_err(|error| error.to_string())?;
        if answer.status == 200 { Ok(answer.json()["value"].clone()) } else { Err(answer.text()) }
    }

    fn path(&self, rest: &str) -> String {
        format!("/session/{}/{rest}", self.session)
    }

    /// Goes to an address.
    pub async fn open(&self, url: &str) {
        self.call(Method::POST, &self.path("url"), json!({"url": url})).await;
    }

    /// Runs a script in the page; its `return` is the result.
    pub async fn script(&self, script: &str) -> Value {
        self.call(Method::POST, &self.path("execute/sync"), json!({"script": script, "args": []})).await
    }

    /// The visible text of the first element that a selector finds.
    ///
    /// # Errors
    /// When there is none.
    pub async fn text(&self, selector: &str) -> Result<String, String> {
        let element = self.element(selector).await?;
        let text = self.try_call(Method::GET, &self.path(&format!("element/{element}/text")), Value::Null).await?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    async fn element(&self, selector: &str) -> Result<String, String> {
        let query = json!({"using": "css selector", "value": selector});
        let found = self.try_call(Method::POST, &self.path("element"), query).await?;
        Ok(found[ELEMENT].as_str().unwrap_or_default().to_owned())
    }

    /// How many elements a selector finds.
    pub async fn count(&self, selector: &str) -> usize {
        let query = json!({"using": "css selector", "value": selector});
        let found = self.call(Method::POST, &self.path("elements"), query).await;
        found.as_array().map_or(0, Vec::len)
    }

    /// Types into an element.
    pub async fn enter(&self, selector: &str, text: &str) {
        self.act(selector, "value", json!({"text": text})).await;
    }

    /// Presses keys one after another, wherever the focus is. Special keys have
    /// WebDriver's codes, such as `\u{e007}` for Enter. Shift, Control and Alt
    /// stay down for the rest of the text.
    pub async fn keys(&self, text: &str) {
        let event = |kind: &str, key: char| json!({"type": kind, "value": key});
        let mut events = Vec::new();
        let mut releases = Vec::new();
        for key in text.chars() {
            events.push(event("keyDown", key));
            if MODIFIERS.contains(&key) {
                releases.push(event("keyUp", key));
            } else {
                events.push(event("keyUp", key));
            }
        }
        events.append(&mut releases);
        let actions = json!({"actions": [{"type": "key", "id": "keyboard", "actions": events}]});
        self.call(Method::POST, &self.path("actions"), actions).await;
    }

    /// Sets the size of the viewport, in CSS pixels. The size is emulated,
    /// because Chromium has no window as narrow as a phone.
    pub async fn resize(&self, width: u32, height: u32) {
        let metrics = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        let command = json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": metrics});
        self.call(Method::POST, &self.path("goog/cdp/execute"), command).await;
    }

    /// Clicks on an element.
    pub async fn click(&self, selector: &str) {
        self.act(selector, "click", json!({})).await;
    }

    /// Does something with an element as soon as it is there: a page that is
    /// just being drawn may replace it.
    async fn act(&self, selector: &str, what: &str, body: Value) {
        eventually(&format!("{what} of {selector}"), || async {
            let element = self.element(selector).await?;
            self.try_call(Method::POST, &self.path(&format!("element/{element}/{what}")), body.clone()).await
        })
        .await;
    }

    /// Waits until an element's text contains all of these.
    pub async fn await_text(&self, selector: &str, parts: &[&str]) -> String {
        eventually(&format!("{selector} shows {parts:?}"), || async {
            let text = self.text(selector).await?;
            if parts.iter().all(|part| text.contains(part)) { Ok(text) } else { Err(text) }
        })
        .await
    }

    /// What the browser complained about since the last call.
    pub async fn complaints(&self) -> Vec<String> {
        let log = self.call(Method::POST, &self.path("se/log"), json!({"type": "browser"})).await;
        log.as_array()
            .into_iter()
            .flatten()
            .filter_map(|line| line["message"].as_str().map(ToOwned::to_owned))
            .collect()
    }

    /// A picture of the window, as PNG.
    ///
    /// # Panics
    /// When it cannot be made.
    pub async fn screenshot(&self) -> Vec<u8> {
        let picture = self.call(Method::GET, &self.path("screenshot"), Value::Null).await;
        STANDARD.decode(picture.as_str().expect("text")).expect("base64")
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The driver's group holds the browser as well.
        process::signal_group(self.driver.id(), Signal::SIGTERM);
        let _ = self.driver.wait();
        process::signal_group(self.driver.id(), Signal::SIGKILL);
    }
}
