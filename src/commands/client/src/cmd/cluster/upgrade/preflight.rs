//! Reads the [`Facts`] of a cluster. The masters are still old, so it uses only what they serve.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::{GetStatus, escape};
use barque_admin::status::MemberView;
use barque_api::validation::Fields as _;
use barque_api::{Object, crd, traefik};
use barque_process::errors::chain;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::changes::{CHANGES, Scope};
use super::facts::{Facts, Member, NODES};
use super::routes;
use crate::cmd::cluster::flagz::Flags;
use crate::cmd::cluster::version::Release;

const PAGE_SIZE: usize = 250;
/// An interrupted upgrade may have left the only master restarting.
const STATUS: Options<'static> = Options::new(Duration::from_secs(15), Duration::from_secs(30));

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    api_version: String,
    kind: String,
    metadata: Value,
    items: Vec<Map<String, Value>>,
}

pub struct Preflight<'a> {
    pub remote: &'a Remote,
    /// For reaching the other masters.
    pub connection: &'a RemoteArgs,
    /// The machines of `--skip`.
    pub skipped: &'a [String],
}

impl Preflight<'_> {
    /// What fails, or is left after `timeout`, is recorded as unchecked.
    pub async fn run(&self, timeout: Duration) -> Facts {
        let mut facts = Facts::default();
        match tokio::time::timeout(timeout, self.gather(&mut facts)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => facts.skip("what the upgrade changes", chain(&error)),
            Err(_) => facts.skip("all objects", format!("it took over {} s; raise --timeout", timeout.as_secs())),
        }
        facts
    }

    async fn gather(&self, facts: &mut Facts) -> Result<(), CallError> {
        let masters = self.remote.call_with(GetStatus {}, STATUS).await?.body.members;
        facts.members.extend(masters.iter().map(|master| Member {
            is_agent: false,
            name: master.name.clone(),
            version: master.version.clone(),
            is_up: master.reachable,
            is_skipped: self.skipped.contains(&master.name),
        }));
        self.read(facts, NODES, "").await;
        let agents: Vec<Member> = facts.list(NODES).filter_map(|node| Member::of_node(&node, self.skipped)).collect();
        facts.members.extend(agents);
        let unknown: Vec<String> =
            facts.members.iter().filter(|it| it.release().is_none()).map(Member::label).collect();
        for member in unknown {
            facts.skip(&member, "it does not respond, or its version is unknown");
        }
        self.read_options(facts, &masters).await;
        if !facts.old_masters.is_empty() {
            self.read_one(facts, routes::DEPLOYMENTS, traefik::NAMESPACE, routes::NAME).await;
        }

        let mut resources = BTreeSet::new();
        for change in CHANGES.iter().filter(|change| (change.when)(facts)) {
            if let Scope::Breaks { reads, .. } = change.scope {
                resources.extend(reads.iter().copied());
            }
        }
        for storage in resources {
            self.read(facts, storage, "").await;
        }
        if routes::is_lenient(facts) {
            self.read_traefik_resources(facts).await;
        }
        Ok(())
    }

    /// Of each master that runs the previous release. A witness serves no clients, and runs no controllers.
    async fn read_options(&self, facts: &mut Facts, members: &[MemberView]) {
        let is_old = |member: &&MemberView| Release::of(&member.version) == Some(Release::Previous);
        for master in members.iter().filter(is_old).filter(|member| member.role != "witness") {
            match self.options_of(master).await {
                Ok(flags) => facts.old_masters.push(flags),
                Err(error) => {
                    let why = format!("{}; run this on a master, which reaches the others", chain(&*error));
                    facts.skip(&format!("the options of master {}", master.name), why);
                }
            }
        }
    }

    async fn options_of(&self, master: &MemberView) -> Result<Flags, Box<dyn Error>> {
        // The kubeconfig's address may be the only way to this master, as through a tunnel.
        if let Ok(flags) = Flags::read(self.remote).await
            && flags.get("name") == master.name
        {
            return Ok(flags);
        }
        let direct = Remote::open(&RemoteArgs { server: Some(master.url.clone()), ..self.connection.clone() })?;
        let flags = Flags::read(&direct).await?;
        if flags.get("name") == master.name { Ok(flags) } else { Err("another master has its address".into()) }
    }

    async fn read_traefik_resources(&self, facts: &mut Facts) {
        for name in traefik::RESOURCES {
            self.read_one(facts, crd::STORAGE, "", name).await;
        }
        for storage in routes::defined(facts) {
            self.read(facts, storage, "").await;
        }
        // One by one, so that no other Secret is read.
        for (namespace, name) in routes::secrets(facts) {
            // Such a name is no Secret's, and would change the selector.
            if !name.contains([',', '=', '\\']) {
                self.read_one(facts, "secrets", &namespace, &name).await;
            }
        }
    }

    /// Adds an object if it exists.
    async fn read_one(&self, facts: &mut Facts, storage: &str, namespace: &str, name: &str) {
        let place = if namespace.is_empty() { String::new() } else { format!(",metadata.namespace={namespace}") };
        self.read(facts, storage, &format!("metadata.name={name}{place}")).await;
    }

    async fn read(&self, facts: &mut Facts, storage: &str, fields: &str) {
        if let Err(error) = list(self.remote, storage, fields, |object| facts.add(storage, &object)).await {
            facts.skip(storage, chain(&error));
        }
    }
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
