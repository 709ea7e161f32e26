//! `barque cluster`: the commands of whoever operates a cluster. They ask any
//! master, as the kubeconfig says.

use std::error::Error;
use std::fmt::Write as _;
use std::io::{IsTerminal, stderr, stdout};
use std::time::Duration;

use barque_admin::masters::url_of;
use barque_admin::remote::{Attempt, Remote, RemoteArgs, RemoteError};
use barque_admin::status::{ClusterStatus, MemberView, StorageView};
use barque_admin::survival::{Fate, SurvivalReport, WorkloadReport, ZoneReport};
use barque_process::{out, outln};
use clap::Subcommand;
use futures::future::join_all;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::checklist;
use super::survive::{resources_text, single_endpoint, stateful_pods_text};
use super::ttl::{MAX_TTL_MINUTES, ttl_minutes};
use crate::cmd::cluster::network;
use crate::cmd::output::Output;

/// Workloads of one fate that are shown by name.
const MAX_SHOWN: usize = 50;
/// Between two steps of a command that has many.
const STEP_PAUSE: Duration = Duration::from_secs(1);
/// A step that takes longer needs somebody.
const STEP_PATIENCE: Duration = Duration::from_mins(30);
/// How the cluster is.
const STATUS: &str = "/barque/v1/cluster";
/// For masters that the first one does not reach.
const OTHERS_PATIENCE: Duration = Duration::from_secs(5);

/// Commands about members and leadership.
#[derive(Debug, Subcommand)]
pub enum MemberAction {
    /// Show the leader, quorum and member health.
    Status,
    /// Transfer leadership to another master.
    TransferLeader {
        /// Member name or ID; by default the most up-to-date voter.
        to: Option<String>,
    },
    /// Transfer leadership to the most up-to-date voter.
    StepDown,
    /// Add a member with a manually issued certificate; `barque join` automates this.
    Add {
        /// Member name.
        name: String,
        /// `host:port` of its cluster listener.
        #[arg(long)]
        address: String,
        /// Failure zone.
        #[arg(long, default_value = "")]
        zone: String,
        /// `voter`, `learner` or `witness`.
        #[arg(long, default_value = "voter")]
        role: String,
    },
    /// Remove a member permanently; its ID is never reused.
    Remove {
        /// Member name or ID.
        member: String,
        /// Remove it even if the cluster would lose quorum.
        #[arg(long)]
        force: bool,
    },
    /// Promote a learner to voter.
    Promote {
        /// Member name or ID.
        member: String,
    },
    /// Manage join tokens.
    #[command(subcommand)]
    Token(TokenAction),
    /// Rotate the encryption-at-rest key with a rolling restart; run again to resume.
    RotateKeys {
        /// Unreachable members to skip; the old key then stays in the key files.
        #[arg(long = "skip", visible_alias = "without", value_name = "MEMBER", value_delimiter = ',')]
        without: Vec<String>,
    },
    /// Rotate the CA in three runs; each prints what to do before the next.
    #[command(visible_alias = "replace-authority")]
    RotateCa,
    /// Simulate the loss of each zone.
    Survive {
        /// Also run the production checklist, and exit with 1 if a check fails.
        #[arg(long)]
        production: bool,
    },
}

/// What `barque cluster token` does.
#[derive(Debug, Subcommand)]
pub enum TokenAction {
    /// Create a join token.
    Create {
        /// Role that the token grants: `voter`, `learner`, `witness` or `node`.
        #[arg(long, default_value = "voter")]
        role: String,
        /// Require `kubectl certificate approve` for each joining node.
        #[arg(long)]
        approval: bool,
        /// Lifetime, such as 30m, 2h or 7d: whole minutes, up to 7 days.
        #[arg(long, value_name = "DURATION", value_parser = ttl_minutes, conflicts_with = "minutes")]
        ttl: Option<u64>,
        /// Lifetime in minutes, if --ttl is not given.
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=MAX_TTL_MINUTES))]
        minutes: u64,
        /// Let the joining machine replace this dead one, in its role.
        #[arg(long, value_name = "OLD", conflicts_with_all = ["role", "approval"])]
        replace: Option<String>,
        /// Confirm that the machine to replace is off. Without it, only list what would happen.
        #[arg(long, short, requires = "replace", conflicts_with_all = ["role", "approval"])]
        yes: bool,
    },
    /// List join tokens, without their secrets.
    List,
    /// Delete a token.
    Delete {
        /// Token ID: the part between the first two dots.
        id: String,
    },
}

/// Runs `barque cluster`.
///
/// # Errors
/// When the cluster cannot be asked, or refuses.
pub async fn run(args: RemoteArgs, action: MemberAction, output: Output) -> Result<(), Box<dyn Error>> {
    let remote = &Remote::open(&args)?;
    match action {
        MemberAction::Status => {
            let mut answer = status(remote).await?;
            // Of the majority, which a second question might not reach.
            remote.remember(&answer);
            let below = network::add_to(&mut answer, remote).await.as_ref().map(network::text).unwrap_or_default();
            super::expiring::add_to(&mut answer, remote).await;
            let storage = serde_json::from_value(answer["storage"].clone()).map(storage_text).unwrap_or_default();
            let below = storage + below.as_str();
            return Ok(show(remote, output, answer, |status: &ClusterStatus| status_text(status) + below.as_str())?);
        }
        MemberAction::TransferLeader { to } => transfer(remote, output, to).await,
        MemberAction::StepDown => transfer(remote, output, None).await,
        MemberAction::Add { name, address, zone, role } => {
            let body = json!({"name": name, "address": address, "zone": zone, "role": role});
            let answer = remote.json(Method::POST, "/barque/v1/cluster/members", Some(&body)).await?;
            let vote = if role == "learner" { "" } else { "; it is promoted when it has caught up" };
            output.print(&answer, format!("{name} is a member with the id {}{vote}", answer["id"]));
            output.note(format!("its certificate: barque certs master --dir DIR --id {} --address HOST", answer["id"]));
            Ok(())
        }
        MemberAction::Remove { member, force } => {
            let path = format!("/barque/v1/cluster/members/{}?force={force}", encoded(&member));
            let answer = remote.json(Method::DELETE, &path, None).await?;
            output.print(
                &answer,
                format!("{} (id {}) is removed; its data may be deleted", text(&answer["name"]), answer["id"]),
            );
            Ok(())
        }
        MemberAction::Promote { member } => {
            let path = format!("/barque/v1/cluster/members/{}/promote", encoded(&member));
            let answer = remote.json(Method::POST, &path, None).await?;
            output.print(&answer, format!("{} votes", text(&answer["name"])));
            Ok(())
        }
        MemberAction::Token(action) => token(remote, output, action).await,
        MemberAction::RotateKeys { without } => {
            let without = encoded(&without.join(","));
            let path = |begins: bool| format!("/barque/v1/cluster/keys?begin={begins}&without={without}");
            steps(remote, output, path, None).await
        }
        MemberAction::RotateCa => {
            let path = |begins: bool| format!("/barque/v1/cluster/authority?begin={begins}");
            steps(remote, output, path, Some(remote.certificates())).await
        }
        MemberAction::Survive { production } => return survive(remote, output, production).await,
    }?;
    remote.learn().await;
    Ok(())
}

async fn survive(remote: &Remote, output: Output, production: bool) -> Result<(), Box<dyn Error>> {
    let mut answer = remote.json(Method::GET, "/barque/v1/cluster/survive", None).await?;
    let cluster = status(remote).await?;
    let single = single_endpoint(remote.server(), &cluster).await;
    let (mut below, mut failures) = (String::new(), None);
    if production {
        let report = checklist::check(remote, cluster, &answer, single.is_some()).await;
        below = format!("\nProduction checklist:\n{report}");
        failures = report.failures();
        if let Some(fields) = answer.as_object_mut() {
            fields.insert("checklist".to_owned(), json!(report));
        }
    }
    if let Some(warnings) = answer.get_mut("warnings").and_then(Value::as_array_mut) {
        warnings.extend(single.map(Value::from));
    }
    show(remote, output, answer, |report: &SurvivalReport| survival_text(report) + below.as_str())?;
    remote.learn().await;
    failures.map_or(Ok(()), |failed| Err(format!("failed checks: {failed}").into()))
}

/// How the cluster is, as somebody sees it who reaches a majority. A master that is
/// cut off answers, too, and only knows that the others are silent.
async fn status(remote: &Remote) -> Result<Value, RemoteError> {
    let first = remote.json(Method::GET, STATUS, None).await?;
    if decides(&first) {
        return Ok(first);
    }
    let silent = first["members"].as_array().into_iter().flatten().filter(|member| member["reachable"] == false);
    let urls = silent.filter_map(url_of);
    let asked = urls.filter_map(|url| remote.at(url)).map(|other| async move {
        match other.attempt(Method::GET, STATUS, None, OTHERS_PATIENCE).await {
            Attempt::Answered(200, status) => Some(status),
            _ => None,
        }
    });
    let told = join_all(asked).await;
    let Some(mut status) = told.into_iter().flatten().find(decides) else { return Ok(first) };
    if let Some(problems) = status["problems"].as_array_mut() {
        let name = text(&first["answeredBy"]);
        problems.push(json!(format!("{name} serves clients but is partitioned from the other masters")));
    }
    Ok(status)
}

/// Whether a majority answers the master that says this.
fn decides(status: &Value) -> bool {
    let count = |what: &str| status[what].as_u64();
    count("reachable").is_some() && count("reachable") >= count("needed")
}

async fn transfer(remote: &Remote, output: Output, to: Option<String>) -> Result<(), RemoteError> {
    let answer = remote.json(Method::POST, "/barque/v1/cluster/leader", Some(&json!({"to": to}))).await?;
    output.print(&answer, format!("{} leads", text(&answer["leader"])));
    Ok(())
}

async fn token(remote: &Remote, output: Output, action: TokenAction) -> Result<(), RemoteError> {
    const PATH: &str = "/barque/v1/cluster/tokens";
    match action {
        TokenAction::Create { role, approval, ttl, minutes, replace, yes } => {
            let minutes = ttl.unwrap_or(minutes);
            let body = match &replace {
                Some(old) => json!({"replace": old, "poweredOff": yes, "minutes": minutes}),
                None => json!({"role": role, "approval": approval, "minutes": minutes}),
            };
            let answer = match remote.json(Method::POST, PATH, Some(&body)).await {
                Err(RemoteError::Refused { code: 400, message }) if message.contains("unknown field") => {
                    let message = "this master is too old to replace a machine: upgrade it, or pass another --server";
                    return Err(RemoteError::Refused { code: 400, message: message.to_owned() });
                }
                other => other?,
            };
            output.print(&answer, text(&answer["token"]));
            if let Some(consequences) = answer["consequences"].as_str() {
                eprintln!("{consequences}");
            }
            let role = answer["role"].as_str().unwrap_or(&role);
            eprintln!("A {role} may join with it until {}:", text(&answer["expires"]));
            // Scripts capture the token from stdout, and their stderr goes to logs.
            let is_on_screen = stdout().is_terminal() && stderr().is_terminal();
            let token = if is_on_screen { text(&answer["token"]) } else { "TOKEN" };
            let [install, join] = join_commands(remote.responder(), token, role, &answer);
            eprintln!("  {install}\nor, without systemd:\n  {join}");
        }
        TokenAction::List => {
            let answer = remote.json(Method::GET, PATH, None).await?;
            let mut lines = vec![format!("{:<8} {:<8} EXPIRES", "ID", "ROLE")];
            for token in answer["tokens"].as_array().into_iter().flatten() {
                let replaces = token["replaces"].as_str().map(|old| format!("  replaces {old}")).unwrap_or_default();
                lines.push(format!(
                    "{:<8} {:<8} {}{replaces}",
                    text(&token["id"]),
                    text(&token["role"]),
                    text(&token["expires"])
                ));
            }
            output.print(&answer, lines.join("\n"));
        }
        TokenAction::Delete { id } => {
            remote.json(Method::DELETE, &format!("{PATH}/{}", encoded(&id)), None).await?;
            output.print(&json!({"id": id, "deleted": true}), format!("token {id} is deleted"));
        }
    }
    Ok(())
}

/// The commands that use a new token, with and without systemd. `created` is the response that has the token.
fn join_commands(server: &str, token: &str, role: &str, created: &Value) -> [String; 2] {
    let mut flags = String::new();
    for (flag, field) in [("--zone", "zone"), ("--replace", "replaces")] {
        let value = created[field].as_str().filter(|value| !value.is_empty());
        if let Some(value) = value.and_then(|value| shlex::try_quote(value).ok()) {
            let _ = write!(flags, " {flag} {value}");
        }
    }
    let (command, role_flag) = match role {
        "node" => ("join-node", " --role node"),
        _ if role == "witness" || created["hasNode"] == false => ("join", " --role master"),
        _ => ("join", ""),
    };
    [
        format!("sudo barque install --server {server} {token}{role_flag}{flags}"),
        format!("barque {command} {token} --server {server} --name NAME --address HOST{flags}"),
    ]
}

/// Asks for one step after another until there is none left.
async fn steps(
    remote: &Remote,
    output: Output,
    path: impl Fn(bool) -> String,
    body: Option<&Value>,
) -> Result<(), RemoteError> {
    let (mut last, mut since) = (String::new(), Instant::now());
    loop {
        let begins = last.is_empty();
        let answer = match remote.json(Method::POST, &path(begins), body).await {
            Ok(answer) => answer,
            Err(error) if begins || matches!(error, RemoteError::Refused { code: ..500, .. }) => return Err(error),
            // A master that restarts, or a change of leader.
            Err(_) => Value::Null,
        };
        if let Some(progress) = answer["progress"].as_str().filter(|progress| *progress != last) {
            output.note(progress);
            progress.clone_into(&mut last);
            since = Instant::now();
        }
        if answer["done"] == true {
            if output == Output::Json {
                outln!("{answer:#}");
            }
            for left in answer["left"].as_array().into_iter().flatten() {
                output.note(format!("next step: {}", text(left)));
            }
            return Ok(());
        }
        if since.elapsed() > STEP_PATIENCE {
            let message = format!("{last}: timed out; check `barque cluster status`, then run this again to resume");
            return Err(RemoteError::Refused { code: 504, message });
        }
        sleep(STEP_PAUSE).await;
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("-")
}

/// A name as one segment of a path.
pub fn encoded(name: &str) -> String {
    let plain = |c: &u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_');
    name.bytes().fold(String::new(), |mut out, byte| {
        if plain(&byte) {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
        out
    })
}

fn show<T: DeserializeOwned>(
    remote: &Remote,
    output: Output,
    answer: Value,
    as_text: impl Fn(&T) -> String,
) -> Result<(), RemoteError> {
    match output {
        Output::Json => outln!("{answer:#}"),
        Output::Text => {
            let document = serde_json::from_value(answer).map_err(|error| RemoteError::Answer {
                server: remote.server().to_owned(),
                problem: error.to_string(),
            })?;
            out!("{}", as_text(&document));
        }
    }
    Ok(())
}

/// Rows in columns as wide as they need.
/// Aligned columns.
pub fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut out = String::new();
    for row in rows {
        let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        let _ = writeln!(out, "{}", cells.join("  ").trim_end());
    }
    out
}

/// A size in binary units.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{count} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

fn status_text(status: &ClusterStatus) -> String {
    let mut out = String::new();
    let leader = status.leader.as_deref().unwrap_or("nobody");
    let _ = writeln!(
        out,
        "Cluster {}, term {}, {leader} leads, feature level {}.",
        status.cluster_id, status.term, status.feature_level
    );
    let _ = writeln!(
        out,
        "{} of {} voters respond, quorum is {}: {} more can fail.",
        status.reachable, status.voters, status.needed, status.tolerates
    );
    out.push('\n');
    let head = "ID,NAME,ROLE,ZONE,APPLIED,LAG,DISK FREE,SYNC,ROUND TRIP,VERSION,LEVEL,ADDRESS";
    let mut rows = vec![head.split(',').map(ToOwned::to_owned).collect::<Vec<_>>()];
    rows.extend(status.members.iter().map(|member| row(member, leader)));
    out.push_str(&table(&rows));
    for problem in &status.problems {
        let _ = writeln!(out, "! {problem}");
    }
    out
}

fn storage_text(StorageView { used_bytes, quota_bytes }: StorageView) -> String {
    let percent = used_bytes.saturating_mul(100) / quota_bytes.max(1);
    format!("\nStorage quota: {} of {} used ({percent}%).\n", bytes(used_bytes), bytes(quota_bytes))
}

fn row(member: &MemberView, leader: &str) -> Vec<String> {
    let number = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    let millis = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.1} ms"));
    let role = if member.reachable { member.role.clone() } else { format!("{} (silent)", member.role) };
    let disk = match (member.disk_free_bytes, member.disk_total_bytes) {
        (Some(free), Some(total)) if total > 0 => format!("{} of {}", bytes(free), bytes(total)),
        _ => "-".to_owned(),
    };
    // Seen from a follower the way to the leader matters, from the leader the
    // slowest of the others.
    let trip = match member.round_trips.get(leader) {
        Some(trip) => Some(trip.mean_ms),
        None => member.round_trips.values().map(|trip| trip.mean_ms).max_by(f64::total_cmp),
    };
    vec![
        member.id.to_string(),
        member.name.clone(),
        role,
        if member.zone.is_empty() { "-".to_owned() } else { member.zone.clone() },
        number(member.applied),
        number(member.lag),
        disk,
        millis(member.sync.map(|sync| sync.mean_ms)),
        millis(trip),
        if member.version.is_empty() { "-".to_owned() } else { member.version.clone() },
        member.feature_level.map_or_else(|| "-".to_owned(), |level| level.to_string()),
        member.address.clone(),
    ]
}

fn survival_text(report: &SurvivalReport) -> String {
    let mut out = String::new();
    if report.zones.is_empty() {
        out.push_str("Neither masters nor nodes have a zone: there is nothing to simulate.\n");
    }
    for zone in &report.zones {
        zone_text(&mut out, zone);
    }
    stateful_pods_text(&mut out, &report.stateful_pods, MAX_SHOWN);
    if !report.members_without_zone.is_empty() {
        let _ = writeln!(out, "! masters without a zone: {}", report.members_without_zone.join(", "));
    }
    if report.nodes_without_zone > 0 {
        let _ = writeln!(out, "! nodes without a zone: {}", report.nodes_without_zone);
    }
    let without = !report.members_without_zone.is_empty() || report.nodes_without_zone > 0;
    if without && !report.zones.is_empty() {
        out.push_str("These are counted as surviving every zone failure. Assign them to zones.\n");
    }
    for warning in &report.warnings {
        let _ = writeln!(out, "! {warning}");
    }
    if report.survives && report.warnings.is_empty() {
        out.push_str("The cluster survives the loss of any one zone.\n");
    } else if report.survives {
        out.push_str("The cluster survives the loss of any one zone, but not all of its clients would reach it.\n");
    }
    out
}

fn zone_text(out: &mut String, zone: &ZoneReport) {
    let quorum = &zone.quorum;
    let _ = writeln!(out, "Without zone {}:", zone.zone);
    if quorum.survives {
        let leader = if quorum.leader_lost { "; a new leader is elected" } else { "" };
        let _ = writeln!(out, "  quorum holds (voters: {} left, {} needed){leader}", quorum.left, quorum.needed);
    } else {
        let _ = writeln!(out, "  QUORUM LOST: {}", quorum.why);
    }
    let _ = writeln!(out, "  nodes: {} lost, {} left", zone.nodes_lost, zone.nodes_left);
    for (fate, title) in [
        (Fate::Lost, "LOST"),
        (Fate::Interrupted, "interrupted, then run elsewhere"),
        (Fate::Reduced, "short of replicas"),
    ] {
        let all: Vec<&WorkloadReport> = zone.workloads.iter().filter(|workload| workload.fate == fate).collect();
        if all.is_empty() {
            continue;
        }
        let _ = writeln!(out, "  {title} ({}):", all.len());
        for workload in all.iter().take(MAX_SHOWN) {
            let why = if workload.why.is_empty() { String::new() } else { format!(": {}", workload.why) };
            let (namespace, kind, name) = (&workload.namespace, &workload.kind, &workload.name);
            let of = format!("{} of {} Pods", workload.kept + workload.replaced, workload.kept + workload.lost);
            let _ = writeln!(out, "    {namespace} {kind}/{name}, {of}{why}");
        }
        if all.len() > MAX_SHOWN {
            let _ = writeln!(out, "    ... and {} more", all.len() - MAX_SHOWN);
        }
    }
    let kept = zone.workloads.iter().filter(|workload| workload.fate == Fate::Kept).count();
    let _ = writeln!(out, "  other workloads with Pods there, which stay available: {kept}");
    resources_text(out, &zone.resources, MAX_SHOWN);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use barque_admin::status::ClusterStatus;

    use super::*;
    use crate::cmd::cluster::mock::{master, way_to};

    #[test]
    fn names_are_one_segment_of_a_path() {
        assert_eq!(encoded("m-1"), "m-1");
        assert_eq!(encoded("a/b?c"), "a%2Fb%3Fc");
    }

    /// Keeps out: a printed command that is refused for its missing zone, or that adds a Node to a dedicated master.
    #[test]
    fn the_printed_commands_repeat_the_old_machines_zone_and_roles() {
        let old = |zone: &str, has_node: bool| json!({"replaces": "h3", "zone": zone, "hasNode": has_node});
        for (role, created, role_flag, command, flags) in [
            ("voter", json!({}), "", "join", ""),
            ("witness", json!({}), " --role master", "join", ""),
            ("voter", old("", true), "", "join", " --replace h3"),
            ("voter", old("c", true), "", "join", " --zone c --replace h3"),
            ("voter", old("rack 2", false), " --role master", "join", " --zone 'rack 2' --replace h3"),
            ("witness", old("c", false), " --role master", "join", " --zone c --replace h3"),
            ("node", old("c", true), " --role node", "join-node", " --zone c --replace h3"),
        ] {
            let [install, join] = join_commands("URL", "T", role, &created);
            assert_eq!(install, format!("sudo barque install --server URL T{role_flag}{flags}"));
            assert_eq!(join, format!("barque {command} T --server URL --name NAME --address HOST{flags}"));
        }
    }

    #[test]
    fn sizes_are_for_people() {
        assert_eq!((bytes(12), bytes(2048), bytes(3 << 30)), ("12 B".into(), "2.0 KiB".into(), "3.0 GiB".into()));
    }

    #[test]
    fn the_status_fits_on_a_screen_and_names_what_is_wrong() {
        let leader = MemberView {
            id: 1,
            name: "m1".to_owned(),
            role: "leader".to_owned(),
            zone: "a".to_owned(),
            reachable: true,
            applied: Some(12),
            lag: Some(0),
            ..MemberView::default()
        };
        let silent = MemberView { id: 2, name: "m2".to_owned(), role: "follower".to_owned(), ..MemberView::default() };
        let status = ClusterStatus {
            cluster_id: "c0".to_owned(),
            answered_by: "m1".to_owned(),
            term: 3,
            leader: Some("m1".to_owned()),
            feature_level: 1,
            voters: 2,
            needed: 2,
            reachable: 1,
            tolerates: 0,
            members: vec![leader, silent],
            problems: vec!["m2 does not answer".to_owned()],
        };
        let text = status_text(&status);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "Cluster c0, term 3, m1 leads, feature level 1.");
        assert!(lines[3].starts_with("ID  NAME  ROLE"), "{text}");
        assert!(lines[4].starts_with("1   m1    leader"), "{text}");
        assert!(lines[5].contains("follower (silent)"), "{text}");
        assert_eq!(lines[6], "! m2 does not answer");
        assert!(lines.iter().all(|line| line.len() < 140), "{text}");
        let _: BTreeMap<String, Value> = serde_json::from_value(serde_json::to_value(&status).unwrap()).unwrap();
    }

    /// Keeps out operators who take a cluster for lost because they have asked the
    /// one master that is.
    #[tokio::test]
    async fn the_status_is_that_of_the_majority() {
        let view = |by: &str, reachable: u64, members: Value| {
            let mut view = json!({"answeredBy": by, "reachable": reachable, "needed": 2, "problems": []});
            view["members"] = members;
            view
        };
        let alone = master(200, &view("m3", 1, json!([]))).await;
        let whole = master(200, &view("m2", 2, json!([]))).await;
        let member = |url: &str| json!({"url": url, "reachable": false});
        let others = json!([member(""), member("http://127.0.0.1:1"), member(&alone), member(&whole)]);
        let cut_off = master(200, &view("m1", 1, others)).await;
        let told = status(&way_to(&cut_off)).await.unwrap();
        let problems = json!(["m1 serves clients but is partitioned from the other masters"]);
        assert_eq!((&told["answeredBy"], &told["problems"]), (&json!("m2"), &problems));
        // Who names a master wants to hear that one.
        let named = way_to(&whole).at(&cut_off).unwrap();
        assert_eq!(status(&named).await.unwrap()["answeredBy"], "m1");
    }

    #[test]
    fn lost_workloads_are_named_with_their_reason() {
        let lost = WorkloadReport {
            namespace: "default".to_owned(),
            kind: "StatefulSet".to_owned(),
            name: "db".to_owned(),
            fate: Fate::Lost,
            kept: 0,
            lost: 1,
            replaced: 0,
            why: "0/1 nodes are available".to_owned(),
        };
        let quorum = serde_json::from_value(
            json!({"survives": false, "needed": 2, "left": 1, "leaderLost": true, "why": "1 of 3 voters would be left"}),
        )
        .unwrap();
        let zone = ZoneReport {
            zone: "a".to_owned(),
            quorum,
            nodes_lost: 1,
            nodes_left: 1,
            workloads: vec![lost],
            resources: vec![],
        };
        let report = SurvivalReport {
            survives: false,
            zones: vec![zone],
            members_without_zone: vec!["m9".to_owned()],
            nodes_without_zone: 0,
            warnings: vec![],
            stateful_pods: vec![],
        };
        let text = survival_text(&report);
        assert!(text.contains("QUORUM LOST: 1 of 3 voters would be left\n  nodes: 1 lost, 1 left"), "{text}");
        assert!(text.contains("default StatefulSet/db, 0 of 1 Pods: 0/1 nodes are available"), "{text}");
        assert!(text.contains("masters without a zone: m9\nThese are counted as surviving"), "{text}");
    }
}
