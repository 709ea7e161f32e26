//! Reads what a [`Report`] needs. The masters are still old, so it uses only what they serve.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::remote::Remote;
use barque_admin::routes::releases::{GetRevision, ListReleases};
use barque_admin::routes::{GetStatus, escape};
use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_process::errors::chain;
use barque_teams::NAMESPACES;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::changes::VOLUMES;
use super::report::Report;
use crate::cmd::cluster::flagz;

const PAGE_SIZE: usize = 250;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    api_version: String,
    kind: String,
    metadata: Value,
    items: Vec<Map<String, Value>>,
}

/// What fails, or is left after `timeout`, is reported as unchecked.
pub async fn run(remote: &Remote, timeout: Duration) -> Report {
    let mut report = Report::default();
    match tokio::time::timeout(timeout, gather(remote, &mut report)).await {
        Ok(outcome) => note(&mut report, "what the upgrade changes", outcome),
        Err(_) => report.skip("all objects", format!("it took over {} s; raise --timeout", timeout.as_secs())),
    }
    report
}

fn note(report: &mut Report, what: &str, outcome: Result<(), CallError>) {
    if let Err(error) = outcome {
        report.skip(what, chain(&error));
    }
}

async fn gather(remote: &Remote, report: &mut Report) -> Result<(), CallError> {
    for member in remote.call(GetStatus {}).await?.body.cluster.members {
        report.add_version(&format!("master {}", member.name), &member.version);
    }
    let add_node = |node: Object| {
        // Other Nodes have no agent.
        if let Some((_, version)) = node.text(&["status", "nodeInfo", "kubeletVersion"]).split_once("-barque.") {
            report.add_version(&format!("node {}", node.name()), version);
        }
    };
    let outcome = list(remote, "nodes", "", add_node).await;
    note(report, "the nodes' versions", outcome);
    let flags = flagz::read(remote).await.map_err(|error| chain(&*error));
    if let Err(why) = &flags {
        report.skip("whether the cluster's options rule out a change", why);
    }
    report.select(flags.as_ref().ok());

    let mut resources = Vec::from_iter(report.resources());
    if resources.is_empty() && !report.needs_members() {
        return Ok(());
    }
    inspect(remote, report, NAMESPACES, "").await;
    let outcome = check_rights(remote, report).await;
    note(report, "whether you see all releases", outcome);
    let namespaces: Vec<String> = report.namespaces.keys().cloned().collect();
    for namespace in &namespaces {
        let outcome = read_releases(remote, report, namespace).await;
        note(report, &format!("the releases in {namespace}"), outcome);
    }
    resources.sort_by_key(|storage| *storage != VOLUMES);
    for storage in &resources {
        inspect(remote, report, storage, "").await;
    }
    if report.needs_members() {
        // One by one, so that Secrets outside of releases are not read.
        let others: Vec<_> = report.members.keys().filter(|it| !resources.contains(&it[0].as_str())).cloned().collect();
        for [storage, namespace, name] in others {
            let place = if namespace.is_empty() { String::new() } else { format!(",metadata.namespace={namespace}") };
            inspect(remote, report, &storage, &format!("metadata.name={name}{place}")).await;
        }
    }
    Ok(())
}

/// Masters leave out the releases whose objects a user may not read, and do not say so.
async fn check_rights(remote: &Remote, report: &mut Report) -> Result<(), CallError> {
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": {"verb": "get", "group": "*", "resource": "*"}}});
    let review = remote.json_with(Method::POST, path, Some(&review), Options::DEFAULT.repeatable()).await?;
    if !review["status"].flag("allowed") {
        report.skip("all releases", "you may not read every object");
    }
    Ok(())
}

async fn read_releases(remote: &Remote, report: &mut Report, namespace: &str) -> Result<(), CallError> {
    let revisions = remote.call(ListReleases { namespace: namespace.to_owned() }).await?.body.items;
    let newest: BTreeMap<String, u64> = revisions.into_iter().map(|it| (it.id.name, it.id.revision)).collect();
    for (name, revision) in newest {
        let route = GetRevision { namespace: namespace.to_owned(), name: name.clone(), revision };
        match remote.call(route).await?.body.objects {
            Some(objects) => {
                let keys = objects.into_iter().map(|it| [it.storage, it.namespace, it.name]);
                report.members.extend(keys.map(|key| (key, name.clone())));
            }
            None => report.skip("releases", "the master is too old to name their objects"),
        }
    }
    Ok(())
}

async fn inspect(remote: &Remote, report: &mut Report, storage: &str, fields: &str) {
    let outcome = list(remote, storage, fields, |object| report.inspect(storage, object)).await;
    note(report, storage, outcome);
}

/// Visits the objects that match a field selector, and holds one page at a time.
async fn list(remote: &Remote, storage: &str, fields: &str, mut visit: impl FnMut(Object)) -> Result<(), CallError> {
    let path = match storage.split_once('.') {
        Some((plural, group)) => {
            let found = remote.json_with(Method::GET, &format!("/apis/{group}"), None, Options::DEFAULT).await?;
            format!("/apis/{group}/{}/{plural}", found["preferredVersion"].text("version"))
        }
        None => format!("/api/v1/{storage}"),
    };
    let first = format!("{path}?limit={PAGE_SIZE}&fieldSelector={}", escape(fields));
    let mut next = first.clone();
    loop {
        let page = remote.json_with(Method::GET, &next, None, Options::DEFAULT).await?;
        let page: Page = serde_json::from_value(page).map_err(|error| remote.malformed(error))?;
        for mut item in page.items {
            item.entry("apiVersion").or_insert_with(|| json!(page.api_version));
            item.entry("kind").or_insert_with(|| json!(page.kind.strip_suffix("List")));
            visit(Object(item));
        }
        match page.metadata.text("continue") {
            "" => return Ok(()),
            token => next = format!("{first}&continue={}", escape(token)),
        }
    }
}
