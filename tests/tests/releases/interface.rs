//! The last release's commands, flags, options, routes and metrics, and every release's configuration files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use barque_tests::{Client, Cluster, Options, eventually};
use regex::Regex;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{barque, entries, last_release, read, releases};

/// What a help text promises: each argument with its short form, value, variable, default and choices.
fn promises(help: &str) -> BTreeSet<String> {
    let argument = Regex::new(r"^ {2,6}(?:(-\w), )?(--[\w-]+|[<\[][A-Z_]+[>\]])( <)?").unwrap();
    let detail = Regex::new(r"\[(env|default|possible values): ([^\]]*)\]").unwrap();
    let (alias, mut aliases) = (Regex::new(r"\[alias(?:es)?: (--[\w-]+)\]").unwrap(), Vec::new());
    let (mut promises, mut name) = (BTreeSet::new(), String::new());
    for line in help.lines() {
        if let Some(found) = argument.captures(line) {
            name = found[2].replace(['<', '>', '[', ']'], "");
            promises.insert(if found.get(3).is_some() { format!("{name} VALUE") } else { name.clone() });
            promises.extend(found.get(1).map(|short| format!("{name} as {}", short.as_str())));
        }
        // A default that depends on something is explained in a sentence, whose wording may change.
        for found in detail.captures_iter(line).filter(|found| !found[2].contains(" if ")) {
            promises.extend(found[2].split(", ").map(|value| format!("{name} {}: {value}", &found[1])));
        }
        aliases.extend(alias.captures(line).map(|found| (name.clone(), found[1].to_owned())));
    }
    // An alias promises what its flag does.
    for (name, alias) in aliases {
        let of_flag = promises.iter().filter(|promise| promise.split(' ').next() == Some(name.as_str()));
        let inherited: Vec<String> = of_flag.map(|promise| promise.replacen(&name, &alias, 1)).collect();
        promises.extend(inherited);
    }
    promises
}

fn required_arguments(help: &str) -> usize {
    help.lines().find(|line| line.starts_with("Usage:")).unwrap().matches('<').count()
}

#[tokio::test]
async fn commands_keep_their_flags() {
    let release = last_release();
    for section in read(&release, "commands.txt").split("$ barque").skip(1) {
        let (command, then) = section.split_once('\n').unwrap();
        let now = barque(&release, &format!("{command} -h")).await.unwrap();
        let promised = promises(then);
        assert!(promised.contains("--help"), "not understood: {then}");
        assert_eq!(&promised - &promises(&now), BTreeSet::new(), "gone from barque{command}");
        assert!(required_arguments(&now) <= required_arguments(then), "barque{command} requires more:\n{now}");
    }
}

#[tokio::test]
async fn options_keep_their_names_and_types() {
    let dir = tempfile::tempdir().unwrap();
    let release = last_release();
    for command in ["server", "agent"] {
        for option in read(&release, &format!("options-{command}.jsonl")).lines() {
            // This is read last, and keeps the program from starting. Whoever gets to it,
            // or to the end of the option's section, has accepted the option.
            let mut document: Value = serde_json::from_str(option).unwrap();
            document["~"] = json!(0);
            std::fs::write(dir.path().join("probe.yaml"), document.to_string()).unwrap();
            let error = barque(dir.path(), &format!("{command} --config probe.yaml")).await.unwrap_err();
            assert!(error.contains("unknown field `~`") || error.contains("missing field"), "{option}: {error}");
        }
    }
}

#[tokio::test]
async fn configuration_files_are_accepted() {
    for file in releases().iter().flat_map(|release| entries(&release.join("config"))) {
        let (dir, name) = (file.parent().unwrap(), file.file_name().unwrap().to_str().unwrap());
        if name.starts_with("agent") {
            // An agent has no --check. Without masters it stops after parsing its file.
            let error = barque(dir, &format!("agent --config {name} --set masters=[]")).await.unwrap_err();
            assert!(error.contains("must name at least one master"), "{name}: {error}");
        } else if name == OVERLAY {
            let tested = read(&last_release().join("config"), name);
            assert_eq!(read(dir, name), tested, "no test starts a cluster with {}", file.display());
        } else {
            barque(dir, &format!("server --config {name} --check")).await.unwrap();
        }
    }
}

/// The configuration file that is tested by starting a cluster with it.
const OVERLAY: &str = "dev-overlay.yaml";

#[derive(Deserialize)]
struct Route {
    method: String,
    path: String,
    body: Option<Value>,
    status: u16,
    #[serde(default)]
    fields: Vec<String>,
}

fn has_field(value: &Value, path: &[&str]) -> bool {
    match (value, path) {
        (_, []) => true,
        (Value::Array(items), _) => items.iter().any(|item| has_field(item, path)),
        (_, [name, rest @ ..]) => value.get(*name).is_some_and(|inner| has_field(inner, rest)),
    }
}

async fn check_route(client: &Client, route: &Route) -> Result<(), String> {
    let mut request = client.request(route.method.parse().unwrap(), &route.path);
    if let Some(body) = &route.body {
        request = request.json(body);
    }
    let response = request.send().await.map_err(|error| error.to_string())?;
    // A handler names what it has not found; a route that is gone does not.
    let is_from_handler = || ["absent", "recovery key"].into_iter().any(|name| response.text().contains(name));
    if response.status != route.status || (route.status == 404 && !is_from_handler()) {
        return Err(format!("{}: {}", response.status, response.text()));
    }
    let is_gone = |field: &&String| !has_field(&response.json(), &field.split('.').skip(1).collect::<Vec<_>>());
    route.fields.iter().find(is_gone).map_or(Ok(()), |field| Err(format!("no {field} in {}", response.text())))
}

async fn check_resources(client: &Client, release: &Path) {
    let text = read(release, "resources.txt");
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (path, resource) in text.lines().map(|line| line.split_once(' ').unwrap()) {
        groups.entry(path).or_default().push(resource.split_once(' ').unwrap());
    }
    for (path, resources) in groups {
        let served = client.get(path).await.unwrap().expect(200).json();
        for (name, verbs) in resources {
            let row = served["resources"].as_array().unwrap().iter().find(|row| row["name"] == name);
            let now = row.unwrap_or_else(|| panic!("{path}/{name} is gone"))["verbs"].as_array().unwrap();
            assert!(verbs.split(' ').all(|verb| now.contains(&json!(verb))), "{path}/{name}: {now:?}, was {verbs}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_and_metrics_are_served() {
    let release = last_release();
    let overlay = read(&release.join("config"), OVERLAY) + "backup: {directory: backups}\n";
    let cluster = Cluster::start(Options::simulated(1).config(&overlay)).await;
    for line in read(&release, "routes.jsonl").lines() {
        let route: Route = serde_json::from_str(line).unwrap();
        eventually(&route.path, || async { check_route(&cluster.client_of(&cluster.leader().await), &route).await })
            .await;
    }
    check_resources(&cluster.client(), &release).await;
    let metrics = read(&release, "metrics.txt");
    eventually("all metrics are exported with their types", || async {
        let mut text = String::new();
        for client in cluster.clients() {
            for path in ["/metrics", "/metrics/slis"] {
                text += &client.get(path).await.unwrap().expect(200).text();
            }
        }
        let gone: Vec<_> = metrics.lines().filter(|line| !text.contains(&format!("# TYPE {line}\n"))).collect();
        if gone.is_empty() { Ok(()) } else { Err(format!("{gone:?}")) }
    })
    .await;
}

/// A healthy cluster does not export these, so only their names are checked.
#[test]
fn the_program_contains_the_names_of_lazy_metrics() {
    let release = last_release();
    for name in read(&release, "metrics-lazy.txt").lines() {
        let mut grep = std::process::Command::new("grep");
        grep.env("LC_ALL", "C").args(["-qF", name]).arg(barque_tests::process::barque());
        assert!(grep.status().unwrap().success(), "{name} is gone");
    }
}
