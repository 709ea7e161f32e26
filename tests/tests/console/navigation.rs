//! Finding things in the console: sorting and search, by keyboard and at a phone's width.

use barque_tests::browser::Browser;
use barque_tests::{Client, eventually};
use serde_json::json;

use super::application::Scene;
use super::{await_value, load, visit};

const TAB: &str = "\u{e004}";
const SHIFT_TAB: &str = "\u{e008}\u{e004}";
const ENTER: &str = "\u{e007}";
const ESCAPE: &str = "\u{e00c}";
const DOWN: &str = "\u{e015}";
const MAX_TAB_STOPS: usize = 60;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const BUOYS: &str = "/apis/example.com/v1/namespaces/shop/buoys";
const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/shop/ingresses";
const SECRETS: &str = "/api/v1/namespaces/shop/secrets";
const ACCOUNTS: &str = "/api/v1/namespaces/shop/serviceaccounts";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";

pub async fn run(scene: &Scene<'_>) {
    let (browser, client) = (scene.browser, scene.client);
    let address = browser.script("return location.href").await;
    create_objects(client).await;

    keys_reach_the_tabs_and_skip_them(browser).await;
    columns_sort_by_value(browser).await;
    sorting_precedes_the_cut_and_keeps_the_focus(browser).await;
    every_page_fits_a_phone(browser, client).await;
    the_search_finds_any_kind(browser).await;
    the_search_needs_one_namespace_only(browser, client, &scene.cluster.access().server).await;

    load(browser, address.as_str().unwrap()).await;
    for collection in [INGRESSES, SECRETS, BINDINGS, ACCOUNTS] {
        let _ = client.delete(&format!("{collection}/lookout")).await.unwrap().expect(200);
    }
    let _ = client.delete(&format!("{DEFINITIONS}/buoys.example.com")).await.unwrap().expect(200);
}

async fn create_objects(client: &Client) {
    let metadata = json!({"name": "lookout"});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "buoys.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"kind": "Buoy", "plural": "buoys"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
                "additionalPrinterColumns": [{"name": "Size", "type": "string", "jsonPath": ".spec.size"}],
            }],
        },
    });
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata,
        "spec": {"defaultBackend": backend, "rules": [{"host": "harbour.example.com"}]},
    });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "name": "lookout", "namespace": "shop"}],
    });
    for (collection, object) in [
        (DEFINITIONS, definition),
        (INGRESSES, ingress),
        (SECRETS, json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})),
        (ACCOUNTS, json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})),
        (BINDINGS, binding),
    ] {
        let _ = client.post(collection, &object).await.unwrap().expect(201);
    }
    for (name, size) in [("mark-a", "2Gi"), ("mark-b", ""), ("mark-c", "10Gi"), ("mark-d", "512Mi")] {
        let buoy =
            json!({"apiVersion": "example.com/v1", "kind": "Buoy", "metadata": {"name": name}, "spec": {"size": size}});
        eventually("the custom resource is served", || async {
            let response = client.post(BUOYS, &buoy).await.map_err(|error| error.to_string())?;
            if response.status == 201 { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }
}

/// Presses a key until the element with this text has the focus.
async fn focus(browser: &Browser, key: &str, text: &str) {
    for _ in 0..MAX_TAB_STOPS {
        browser.keys(key).await;
        if browser.script("return document.activeElement.textContent").await == text {
            return;
        }
    }
    panic!("the keyboard does not reach {text}");
}

async fn keys_reach_the_tabs_and_skip_them(browser: &Browser) {
    visit(browser, "claims", &["Used by"]).await;
    focus(browser, SHIFT_TAB, "Resources").await;
    browser.keys(ENTER).await;
    browser.await_text("#tabs [aria-current=page]", &["Resources"]).await;
    await_value(browser, "document.activeElement.id", json!("main")).await;

    focus(browser, SHIFT_TAB, "Skip to content").await;
    browser.keys(ENTER).await;
    await_value(browser, "[document.activeElement.id, location.hash]", json!(["main", "#/resources"])).await;

    browser.await_text("main", &["buoys.example.com"]).await;
    focus(browser, TAB, "Buoy").await;
    browser.keys(ENTER).await;
    browser.await_text("main", &["mark-d"]).await;
}

async fn columns_sort_by_value(browser: &Browser) {
    let names = "[...document.querySelectorAll('tbody a')].map((link) => link.textContent.at(-1)).join('')";
    focus(browser, TAB, "Size").await;
    for (direction, order) in [("ascending", "dacb"), ("descending", "cadb")] {
        browser.keys(ENTER).await;
        browser.await_text(&format!("th[aria-sort={direction}]"), &["Size"]).await;
        await_value(browser, names, json!(order)).await;
    }
    // Filtering redraws the table.
    browser.enter(".filter input", "gi").await;
    await_value(browser, names, json!("ca")).await;
}

/// Draws with the page's own module, which is cheaper than 600 objects.
async fn sorting_precedes_the_cut_and_keeps_the_focus(browser: &Browser) {
    let script = "return import('/console/dom.js').then(({ h, sync, table }) => {
        const box = document.body.appendChild(h('div'));
        const draw = (ageOf) => sync(box, [table(['Name', 'Age'], Array.from({ length: 600 },
          (_, index) => [h('a', { href: `#/${index}` }, `row ${index}`), ageOf(index)]))]);
        const first = () => box.querySelector('a');
        draw((index) => (index === 599 ? '90s' : '5m'));
        box.querySelector('th:last-child button').click();
        const youngest = first().textContent;
        first().focus();
        draw((index) => (index === 599 ? '90s' : index === 7 ? '3s' : '5m'));
        const result = [youngest, first().textContent, document.activeElement.textContent, box.querySelectorAll('a').length];
        box.remove();
        return result;
      })";
    assert_eq!(browser.script(script).await, json!(["row 599", "row 7", "row 599", 500]));
}

async fn every_page_fits_a_phone(browser: &Browser, client: &Client) {
    let pods = client.get("/api/v1/namespaces/shop/pods").await.unwrap().expect(200).json();
    let pod = pods["items"].as_array().unwrap().iter().find(|pod| pod["status"]["phase"] == "Running").unwrap();
    let tabs = browser.script("return [...document.querySelectorAll('#tabs a')].map((tab) => tab.hash.slice(2))").await;
    let mut pages: Vec<String> = serde_json::from_value(tabs).unwrap();
    pages.extend([
        format!("pods/shop/{}", pod["metadata"]["name"].as_str().unwrap()),
        format!("nodes/{}", pod["spec"]["nodeName"].as_str().unwrap()),
        "workloads/deployments/shop/web".to_owned(),
        "releases/shop/shop".to_owned(),
    ]);
    let size: [u32; 2] = serde_json::from_value(browser.script("return [innerWidth, innerHeight]").await).unwrap();

    browser.resize(375, 740).await;
    await_value(browser, "innerWidth", json!(375)).await;
    let overflow = "return document.documentElement.scrollWidth - document.documentElement.clientWidth";
    for page in &pages {
        visit(browser, page, &[]).await;
        eventually(&format!("#/{page} has loaded"), || async {
            let text = browser.text("main").await?;
            if text.is_empty() || text.contains("Loading…") { Err(text) } else { Ok(()) }
        })
        .await;
        assert!(!browser.text("main").await.unwrap().contains("This page cannot be shown"), "#/{page} fails");
        assert_eq!(browser.script(overflow).await, 0, "#/{page} is wider than a phone");
    }
    await_value(browser, "document.querySelector('header').offsetHeight < 120", json!(true)).await;
    browser.resize(size[0], size[1]).await;
}

/// Types into the search, and waits until every kind has been searched.
async fn search(browser: &Browser, query: &str, status: &[&str]) {
    browser.keys(&format!("/{query}")).await;
    browser.await_text("#search-status", &["as of"]).await;
    browser.await_text("#search-status", status).await;
}

async fn the_search_finds_any_kind(browser: &Browser) {
    browser.click("#namespace [value=default]").await;
    search(browser, "buoy mark", &["4 found"]).await;
    browser.keys(DOWN).await;
    browser.await_text("#search-hits [aria-selected=true]", &["Buoy shop/mark-b"]).await;
    browser.keys(ENTER).await;
    browser.await_text("main", &["Buoy shop/mark-b", "kind: Buoy"]).await;
    await_value(browser, "document.getElementById('namespace').value", json!("shop")).await;

    for (query, page) in [
        ("harbour.example.com", "#/resources/ingresses.networking.k8s.io/shop/lookout"),
        ("secret lookout", "#/resources/secrets/shop/lookout"),
        ("deployment web", "#/workloads/deployments/shop/web"),
        ("release shop", "#/releases/shop/shop"),
    ] {
        search(browser, query, &[]).await;
        browser.keys(ENTER).await;
        await_value(browser, "location.hash", json!(page)).await;
        browser.await_text("main", &["shop"]).await;
    }

    search(browser, "kraken", &["Nothing found as of"]).await;
    browser.keys(ESCAPE).await;
    await_value(browser, "document.activeElement.ariaExpanded", json!("false")).await;
}

async fn the_search_needs_one_namespace_only(browser: &Browser, client: &Client, server: &str) {
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let issued = client.post(&format!("{ACCOUNTS}/lookout/token"), &request).await.unwrap().expect(201).json();
    load(browser, &format!("{server}/console/?namespace=shop")).await;
    browser.enter("#token", issued["status"]["token"].as_str().unwrap()).await;
    browser.keys(ENTER).await;
    browser.await_text("#user", &["lookout"]).await;

    let status = ["in what could be searched", "Searched in namespace shop only", "Forbidden", "secrets"];
    search(browser, "deployment web", &status).await;
    browser.keys(ENTER).await;
    browser.await_text("main", &["Deployment shop/web"]).await;
}
