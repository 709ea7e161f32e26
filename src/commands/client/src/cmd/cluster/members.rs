//! `barque cluster`: the commands of whoever operates a cluster. They ask any
//! master, as the kubeconfig says.

use std::cmp::Reverse;
use std::error::Error;
use std::fmt::Write as _;
use std::io::{IsTerminal, stderr, stdout};
use std::time::Duration;

use barque_admin::call::{CallError, Options, Reply};
use barque_admin::findings::{Area, Finding, Health, Severity};
use barque_admin::messages::{CreatedToken, NewMember, TokenRequest, Transferee};
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::{
    AddMember, CreateToken, DeleteToken, GetFullStatus, GetSurvival, ListTokens, PromoteMember, RemoveMember,
    TransferLeader,
};
use barque_admin::status::{ClusterStatus, MemberView, StorageView};
use barque_admin::survival::{Fate, NEEDS_REGISTRY, SurvivalReport, WorkloadReport, ZoneReport};
use barque_process::errln;
use clap::{Args, Subcommand};
use futures::future::join_all;
use serde::de::Error as _;
use serde_json::json;

use super::survive::{resources_text, single_endpoint, stateful_pods_text};
use super::ttl::{MAX_TTL_MINUTES, ttl_minutes};
use super::{checklist, operations, rotate};
use crate::cmd::cluster::network;
use crate::cmd::output::{Output, bytes, table};
use crate::cmd::remedy::{Remedy, relayed};

/// Workloads of one fate that are shown by name.
const MAX_SHOWN: usize = 50;
/// For masters that the first one does not reach.
const OTHERS_PATIENCE: Duration = Duration::from_secs(10);
/// No finding: one server is a way to start, and only more machines would end it.
const SINGLE_VOTER: &str = "There is one voting master: the cluster does not survive the loss of that machine.\n";

/// What makes `status` fail.
#[derive(Debug, Args)]
pub struct StatusChecks {
    /// Exit with 1 if there is a problem.
    #[arg(long)]
    check: bool,
    /// With --check, also exit with 1 if an application fails for reasons of its own.
    #[arg(long, requires = "check")]
    applications: bool,
}

/// Commands about members and leadership.
#[derive(Debug, Subcommand)]
pub enum MemberAction {
    /// Show masters, nodes, network, storage, backups and certificates, and each problem with its remedy.
    Status(StatusChecks),
    /// List the unfinished operations, and the commands that resume or cancel them.
    Operations,
    /// Cancel an unfinished operation.
    Cancel {
        /// Its kind. An upgrade is only forgotten; `barque cluster upgrade --abort` rolls it back.
        #[arg(value_parser = ["ca-rotation", "key-rotation", "replacement", "upgrade"])]
        kind: String,
    },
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
    /// Rotate the CA, at once with --all or else in three runs that each print what to do next.
    #[command(visible_alias = "replace-authority")]
    RotateCa {
        /// Take all steps that are left. Copies of kubeconfigs and granted ones stop working.
        #[arg(long)]
        all: bool,
    },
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
        MemberAction::Status(checks) => return show_status(remote, output, checks.check, checks.applications).await,
        MemberAction::Operations => operations::list(remote, output).await?,
        MemberAction::Cancel { kind } => operations::cancel(remote, output, kind).await?,
        MemberAction::TransferLeader { to } => transfer(remote, output, to).await?,
        MemberAction::StepDown => transfer(remote, output, None).await?,
        MemberAction::Add { name, address, zone, role } => {
            let vote = if role == "learner" { "" } else { "; it is promoted when it has caught up" };
            let body = NewMember { name, address, zone, role: serde_json::from_value(json!(role))? };
            let Reply { body: added, json, .. } = remote.call(AddMember { body }).await?;
            output.print(&json, format!("{} is a member with the id {}{vote}", added.name, added.id));
            output.note(format!("its certificate: barque certs master --dir DIR --id {} --address HOST", added.id));
        }
        MemberAction::Remove { member, force } => {
            let Reply { body, json, .. } = remote.call(RemoveMember { member, force }).await?;
            output.print(&json, format!("{} (id {}) is removed; its data may be deleted", body.name, body.id));
        }
        MemberAction::Promote { member } => {
            let reply = remote.call(PromoteMember { member }).await?;
            output.print(&reply.json, format!("{} votes", reply.body.name));
        }
        MemberAction::Token(action) => token(remote, output, action).await?,
        MemberAction::RotateKeys { without } => rotate::keys(remote, output, &without).await?,
        MemberAction::RotateCa { all: false } => rotate::ca(remote, output).await?,
        MemberAction::RotateCa { all: true } => rotate::whole_ca(&args, output).await?,
        MemberAction::Survive { production } => return survive(remote, output, production).await,
    }
    remote.learn().await;
    Ok(())
}

async fn show_status(remote: &Remote, output: Output, check: bool, applications: bool) -> Result<(), Box<dyn Error>> {
    let Reply { body: mut cluster, json, .. } = status(remote, false).await?;
    // Of the majority, which a second question might not reach.
    remote.remember(&json);
    let health = required(remote, cluster.health.take())?;
    let mut text = status_text(&cluster, &health.findings);
    text.extend(cluster.storage.map(storage_text));
    text.push_str(&network::text(&health.network, cluster.wireguard));
    text.push_str(&summary_text(&health));
    output.print(&json, text.trim_end());
    if check && !cluster.problems.is_empty() {
        return Err("the cluster needs attention".into());
    }
    if applications && health.applications.iter().any(|it| !it.advisory) {
        return Err("an application needs attention".into());
    }
    Ok(())
}

/// The health in a full status. A response without it must not pass for one without findings.
fn required(remote: &Remote, health: Option<Health>) -> Result<Health, CallError> {
    health.ok_or_else(|| remote.malformed(serde_json::Error::missing_field("findings")))
}

fn summary_text(health: &Health) -> String {
    let areas = [
        (Area::Nodes, "Nodes", "not checked"),
        (Area::Backups, "Backups", "none are scheduled"),
        (Area::OffSite, "Off-site", "no scheduled backup goes to a bucket"),
        (Area::VolumeBackups, "Volumes", "their contents are in no backup"),
        (Area::Certificates, "Certificates", "not checked"),
        (Area::Notifications, "Notifications", "nobody is told of problems"),
    ];
    let mut text = String::from("\n");
    for (area, title, otherwise) in areas {
        let _ = writeln!(text, "{title}: {}.", health.summary.get(&area).map_or(otherwise, String::as_str));
    }
    text.extend(health.summary.get(&Area::Storage).map(|line| format!("{line}.\n")));
    text = relayed(text);
    let _ = match health.operations.len() {
        0 => writeln!(text, "Operations: none is unfinished."),
        count => {
            writeln!(text, "Operations: {count} unfinished; see `{}`.", Remedy::new("barque cluster operations", &[]))
        }
    };
    if !health.applications.is_empty() {
        text.push_str("\nApplications that fail for reasons of their own:\n");
    }
    for finding in worst_first(&health.applications) {
        let _ = write!(text, "{}\n{}", relayed(format!("- {}", finding.problem)), details(finding));
    }
    text
}

fn worst_first(findings: &[Finding]) -> Vec<&Finding> {
    let mut sorted: Vec<&Finding> = findings.iter().collect();
    sorted.sort_by_key(|it| Reverse(it.severity));
    sorted
}

/// The lines below a problem.
fn details(Finding { remedy, impact, severity, since, advisory, .. }: &Finding) -> String {
    let mut text = relayed(format!("  fix: {remedy}\n"));
    text.extend((!impact.is_empty()).then(|| relayed(format!("  affects: {impact}\n"))));
    text.extend(since.as_ref().map(|since| format!("  {severity}, since {since}\n")));
    if *advisory {
        text.push_str("  advisory: --check ignores it\n");
    }
    text
}

async fn survive(remote: &Remote, output: Output, production: bool) -> Result<(), Box<dyn Error>> {
    let Reply { body: mut survival, mut json, .. } = remote.call(GetSurvival {}).await?;
    let Reply { body: mut cluster, json: status_json, .. } = status(remote, production).await?;
    let health = required(remote, cluster.health.take())?;
    let single = single_endpoint(remote.server(), &status_json).await;
    let mut above = String::from(if cluster.voters == 1 { SINGLE_VOTER } else { "" });
    if let Some(line) = health.summary.get(&Area::Storage) {
        let _ = writeln!(above, "{line}.");
        json["storage"] = json!(line);
    }
    let (mut below, mut failures) = (String::new(), None);
    if production {
        let (report, plain) = checklist::check(remote, cluster, health, &survival, single.is_some()).await;
        below = format!("\nProduction checklist:\n{report}");
        failures = report.failures();
        json["checklist"] = json!(plain);
    }
    if let Some(warnings) = json.get_mut("warnings") {
        survival.warnings.extend(single);
        *warnings = json!(survival.warnings);
    }
    let text = relayed(above + &survival_text(&survival)) + &below;
    output.print(&json, text.trim_end());
    remote.learn().await;
    failures.map_or(Ok(()), |failed| Err(format!("failed checks: {failed}").into()))
}

/// How the cluster is, as somebody sees it who reaches a majority. A master that is
/// cut off answers, too, and only knows that the others are silent.
async fn status(remote: &Remote, bucket: bool) -> Result<Reply<ClusterStatus>, CallError> {
    let request = || GetFullStatus { full: true, bucket };
    let decides = |status: &Reply<ClusterStatus>| status.body.reachable >= status.body.needed;
    let first = remote.call(request()).await?;
    if decides(&first) {
        return Ok(first);
    }
    let silent = first.body.members.iter().filter(|member| !member.reachable && !member.url.is_empty());
    let others: Vec<Remote> = silent.filter_map(|member| remote.at(&member.url)).collect();
    let told = join_all(others.iter().map(|other| other.call_with(request(), Options::once(OTHERS_PATIENCE)))).await;
    let Some(mut status) = told.into_iter().flatten().find(decides) else { return Ok(first) };
    let name = &first.body.answered_by;
    let problem = format!("{name} serves clients but is partitioned from the other masters");
    let finding = Finding::new(Area::Masters, &problem, format!("run `barque doctor` on {name}"));
    let mut finding = finding.coded("MasterPartitioned", Severity::Warning).about(name);
    finding.since = first.body.health.as_ref().and_then(|health| health.findings.first()?.since.clone());
    for (list, item) in [("problems", json!(problem)), ("findings", json!(finding))] {
        if let Some(list) = status.json.get_mut(list).and_then(|list| list.as_array_mut()) {
            list.push(item);
        }
    }
    status.body.problems.push(problem);
    if let Some(health) = &mut status.body.health {
        health.findings.push(finding);
    }
    Ok(status)
}

async fn transfer(remote: &Remote, output: Output, to: Option<String>) -> Result<(), CallError> {
    let reply = remote.call(TransferLeader { body: Transferee { to } }).await?;
    output.print(&reply.json, format!("{} leads", reply.body.leader.as_deref().unwrap_or("-")));
    Ok(())
}

async fn token(remote: &Remote, output: Output, action: TokenAction) -> Result<(), Box<dyn Error>> {
    match action {
        TokenAction::Create { role, approval, ttl, minutes, replace, yes } => {
            let role = if replace.is_some() { None } else { Some(serde_json::from_value(json!(role))?) };
            let body = TokenRequest { role, approval, replace, powered_off: yes, minutes: ttl.unwrap_or(minutes) };
            let Reply { body: created, json, .. } = remote.call(CreateToken { body }).await?;
            output.print(&json, &created.token);
            if let Some(old) = &created.replaced {
                errln!("{}", old.consequences);
            }
            errln!("A {} may join with it until {}:", created.view.role, created.view.expires);
            // Scripts capture the token from stdout, and their stderr goes to logs.
            let is_on_screen = stdout().is_terminal() && stderr().is_terminal();
            let token = if is_on_screen { created.token.as_str() } else { "TOKEN" };
            let [install, join] = join_commands(&address_for_others(remote).await, token, &created);
            errln!("  {install}\nor, without systemd:\n  {join}");
        }
        TokenAction::List => {
            let reply = remote.call(ListTokens {}).await?;
            let mut lines = vec![format!("{:<8} {:<8} EXPIRES", "ID", "ROLE")];
            for token in reply.body.tokens {
                let replaces = token.replaces.map(|old| format!("  replaces {old}")).unwrap_or_default();
                lines.push(format!("{:<8} {:<8} {}{replaces}", token.id, token.role, token.expires));
            }
            output.print(&reply.json, lines.join("\n"));
        }
        TokenAction::Delete { id } => {
            let id = remote.call(DeleteToken { id }).await?.body.id;
            output.print(&json!({"id": id, "deleted": true}), format!("token {id} is deleted"));
        }
    }
    Ok(())
}

fn is_loopback(server: &str) -> bool {
    url::Url::parse(server).is_ok_and(|url| match url.host() {
        Some(url::Host::Ipv4(address)) => address.is_loopback(),
        Some(url::Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(url::Host::Domain("localhost")),
    })
}

/// Where another machine reaches the API. This computer may do that through an SSH tunnel.
async fn address_for_others(remote: &Remote) -> String {
    let own = remote.responder().to_owned();
    if !is_loopback(&own) {
        return own;
    }
    // The token exists, so it is printed in any case.
    let Ok(reply) = remote.call(GetFullStatus { full: false, bucket: false }).await else { return own };
    let mut urls = reply.body.members.into_iter().filter(|member| member.reachable).map(|member| member.url);
    urls.find(|url| !url.is_empty() && !is_loopback(url)).unwrap_or(own)
}

/// The commands that use a new token, with and without systemd.
fn join_commands(server: &str, token: &str, created: &CreatedToken) -> [String; 2] {
    let (role, old, mut flags) = (created.view.role.as_str(), created.replaced.as_ref(), String::new());
    for (flag, value) in [("--zone", old.map(|old| &old.zone)), ("--replace", created.view.replaces.as_ref())] {
        let value = value.filter(|value| !value.is_empty());
        if let Some(value) = value.and_then(|value| shlex::try_quote(value).ok()) {
            let _ = write!(flags, " {flag} {value}");
        }
    }
    let (command, role_flag) = match role {
        "node" => ("join-node", " --role node"),
        _ if role == "witness" || old.is_some_and(|old| !old.has_node) => ("join", " --role master"),
        _ => ("join", ""),
    };
    [
        format!("sudo barque install --server {server} {token}{role_flag}{flags}"),
        format!("barque {command} {token} --server {server} --name NAME --address HOST{flags}"),
    ]
}

fn status_text(status: &ClusterStatus, findings: &[Finding]) -> String {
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
    out.extend((status.voters == 1).then_some(SINGLE_VOTER));
    out.push('\n');
    let head = "ID,NAME,ROLE,ZONE,APPLIED,LAG,DISK FREE,SYNC,ROUND TRIP,VERSION,LEVEL,ADDRESS";
    let mut rows = vec![head.split(',').map(ToOwned::to_owned).collect::<Vec<_>>()];
    rows.extend(status.members.iter().map(|member| row(member, leader)));
    out.push_str(&table(&rows));
    let mut lines: Vec<(&String, Option<&Finding>)> =
        status.problems.iter().map(|problem| (problem, findings.iter().find(|it| it.problem == *problem))).collect();
    lines.sort_by_key(|(_, finding)| Reverse(finding.map_or(Severity::Warning, |it| it.severity)));
    lines.extend(worst_first(findings).into_iter().filter(|it| it.advisory).map(|it| (&it.problem, Some(it))));
    for (problem, finding) in lines {
        let _ = writeln!(out, "{}", relayed(format!("! {problem}")));
        out.extend(finding.map(details));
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
    if report.survives && report.warnings.iter().all(|warning| warning.starts_with(NEEDS_REGISTRY)) {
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

    use serde_json::Value;

    use super::*;
    use crate::cmd::cluster::mock::{master, way_to};

    /// Keeps out a command that prints `-` and succeeds.
    #[tokio::test]
    async fn a_malformed_response_is_an_error() {
        let remote = way_to(&master(200, &json!({})).await);
        let role = "node".to_owned();
        let create = TokenAction::Create { role, approval: false, ttl: None, minutes: 1, replace: None, yes: false };
        let mut errors = vec![transfer(&remote, Output::Json, None).await.unwrap_err().to_string()];
        for action in [create, TokenAction::List, TokenAction::Delete { id: "a".to_owned() }] {
            errors.push(token(&remote, Output::Json, action).await.unwrap_err().to_string());
        }
        assert!(errors.iter().all(|error| error.contains("invalid response: missing field")), "{errors:?}");
    }

    /// Keeps out: a printed command that is refused for its missing zone, or that adds a Node to a dedicated master.
    #[test]
    fn the_printed_commands_repeat_the_old_machines_zone_and_roles() {
        let old = |zone: &str, has_node: bool| json!({"replaces": "h3", "consequences": "", "zone": zone, "hasNode": has_node});
        for (role, replaced, role_flag, command, flags) in [
            ("voter", json!({}), "", "join", ""),
            ("witness", json!({}), " --role master", "join", ""),
            ("voter", old("", true), "", "join", " --replace h3"),
            ("voter", old("c", true), "", "join", " --zone c --replace h3"),
            ("voter", old("rack 2", false), " --role master", "join", " --zone 'rack 2' --replace h3"),
            ("witness", old("c", false), " --role master", "join", " --zone c --replace h3"),
            ("node", old("c", true), " --role node", "join-node", " --zone c --replace h3"),
        ] {
            let mut created = json!({"token": "T", "id": "i", "role": role, "approval": false, "expires": ""});
            created.as_object_mut().unwrap().extend(replaced.as_object().unwrap().clone());
            let [install, join] = join_commands("URL", "T", &serde_json::from_value(created).unwrap());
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
            ..ClusterStatus::default()
        };
        let text = status_text(&status, &[Finding::new(Area::Masters, "m2 does not answer", "start it")]);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "Cluster c0, term 3, m1 leads, feature level 1.");
        assert!(lines[3].starts_with("ID  NAME  ROLE"), "{text}");
        assert!(lines[4].starts_with("1   m1    leader"), "{text}");
        assert!(lines[5].contains("follower (silent)"), "{text}");
        assert_eq!(lines[6..], ["! m2 does not answer", "  fix: start it"]);
        assert!(lines.iter().all(|line| line.len() < 140), "{text}");
        assert!(status_text(&ClusterStatus { voters: 1, ..status.clone() }, &[]).contains(SINGLE_VOTER));
        let mut hint = Finding::new(Area::Nodes, "n1 flaps", "wait").coded("NodeUnreliable", Severity::Info);
        hint.advisory = true;
        assert!(status_text(&status, &[hint]).ends_with("! n1 flaps\n  fix: wait\n  advisory: --check ignores it\n"));
        let _: BTreeMap<String, Value> = serde_json::from_value(serde_json::to_value(&status).unwrap()).unwrap();

        let all = [Severity::Info, Severity::Warning, Severity::Critical];
        let all = all.map(|it| Finding::new(Area::Nodes, it.to_string(), "").coded("Code", it));
        let problems = all.iter().map(|it| it.problem.clone()).collect();
        let text = status_text(&ClusterStatus { problems, ..status }, &all);
        let shown: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("! ")).collect();
        assert_eq!(shown, ["critical", "warning", "info"]);
    }

    /// Keeps out operators who take a cluster for lost because they have asked the
    /// one master that is.
    #[tokio::test]
    async fn the_status_is_that_of_the_majority() {
        let view = |by: &str, reachable: u64, members: Value| {
            json!({"clusterId": "c", "answeredBy": by, "term": 1, "featureLevel": 1, "voters": 3, "needed": 2,
                   "reachable": reachable, "tolerates": 0, "members": members, "problems": []})
        };
        let alone = master(200, &view("m3", 1, json!([]))).await;
        let whole = master(200, &view("m2", 2, json!([]))).await;
        let member = |url: &str| MemberView { url: url.to_owned(), ..MemberView::default() };
        let others = json!([member(""), member("http://127.0.0.1:1"), member(&alone), member(&whole)]);
        let cut_off = master(200, &view("m1", 1, others)).await;
        let told = status(&way_to(&cut_off), false).await.unwrap().json;
        let problems = json!(["m1 serves clients but is partitioned from the other masters"]);
        assert_eq!((&told["answeredBy"], &told["problems"]), (&json!("m2"), &problems));
        // Who names a master wants to hear that one.
        let named = way_to(&whole).at(&cut_off).unwrap();
        assert_eq!(status(&named, false).await.unwrap().json["answeredBy"], "m1");
    }

    #[tokio::test]
    async fn a_status_without_findings_passes_no_check() {
        let response = json!({"clusterId": "c", "answeredBy": "m1", "term": 1, "featureLevel": 4, "voters": 1,
            "needed": 1, "reachable": 1, "tolerates": 0, "members": [], "problems": []});
        let remote = way_to(&master(200, &response).await);
        let error = show_status(&remote, Output::Json, true, false).await.unwrap_err().to_string();
        assert!(error.contains("missing field `findings`"), "{error}");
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
            ..SurvivalReport::default()
        };
        let text = survival_text(&report);
        assert!(text.contains("QUORUM LOST: 1 of 3 voters would be left\n  nodes: 1 lost, 1 left"), "{text}");
        assert!(text.contains("default StatefulSet/db, 0 of 1 Pods: 0/1 nodes are available"), "{text}");
        assert!(text.contains("masters without a zone: m9\nThese are counted as surviving"), "{text}");
    }
}
