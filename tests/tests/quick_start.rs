//! Runs the README and docs/start/quick-start.md from their own text, each on a new host.

use barque_tests::hosts::{Hosts, Plan, Role};
use barque_tests::markdown::{Command, Page};
use barque_tests::wait::eventually_by_command;
use barque_tests::{data, docker, process, tools};
use regex::Regex;

/// Commands that a reader would repeat until the cluster has settled. All others must work at once.
const QUERIES: &[&str] = &["barque cluster status", "leader=", "kubectl get ", "curl "];

/// Removes what differs between runs: column widths, pids, and which master leads.
fn normalize(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    Regex::new(r"\b(m|pid )\d+\b").unwrap().replace_all(&text, "${1}N").into_owned()
}

/// Runs a command and finds the output that the page shows, in which `...` stands for anything.
async fn run(hosts: &Hosts, command: &Command) -> Result<(), String> {
    let script = format!(
        "binary='{}' image='{}'\n. '{}'\n{}",
        process::barque().display(),
        docker::IMAGE,
        data("quick-start-shell.sh").display(),
        command.text.strip_suffix(" &").map_or_else(|| command.text.clone(), |job| format!("background {job}")),
    );
    let output = hosts.sh("h1", &script).await;
    eprint!("$ {}\n{}{}", command.text, output.stdout, output.stderr);
    if !output.status.success() {
        return Err(output.status.to_string());
    }
    let printed = normalize(&[output.stdout, output.stderr].concat());
    let shown = command.output.join("\n");
    let missing = shown.split("...").map(normalize).find(|part| !printed.contains(part.as_str()));
    missing.map_or(Ok(()), |part| Err(format!("{part:?} was not printed")))
}

async fn follow(path: &str, headings: &[&str]) {
    let Some(hosts) = Hosts::bare(Plan::new(&[Role::Spare])).await else { return };
    let page = Page::read(path);
    for command in headings.iter().flat_map(|heading| page.commands(heading)) {
        if QUERIES.iter().any(|query| command.text.starts_with(query)) {
            eventually_by_command(&command.text, || run(&hosts, &command)).await;
        } else {
            assert_eq!(run(&hosts, &command).await, Ok(()), "{path}: {}", command.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readme_works_as_written() {
    follow("README.md", &["Try it"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quick_start_works_as_written() {
    if !tools::CURL.available() {
        return;
    }
    follow(
        "docs/start/quick-start.md",
        &["Start a cluster", "Deploy an application", "Kill the leader", "Bring it back"],
    )
    .await;
}
