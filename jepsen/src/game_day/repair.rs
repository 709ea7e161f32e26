//! Repairs whatever `barque cluster status` shows, by the commands that it names, and then checks the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::observer::Writer;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::fleet::{Fleet, MASTERS, NODES, PAUSE};
use super::observers::Observers;
use super::operations::{self, in_pod};
use crate::failure::{Harness, violation};
use crate::observed::{get, list};

const REPAIR_TIMEOUT: Duration = Duration::from_mins(8);

/// Of the commands that findings name, those that nothing else would bring about.
const REMEDIES: [&str; 4] =
    ["barque volume move", "barque volume backup ", "barque volume restore", "barque cluster rotate-ca"];

/// The first command in a remedy.
fn command_in(finding: &Value) -> Option<&str> {
    finding["remedy"].as_str()?.split('`').nth(1)
}

/// Takes the next step, if the status calls for one. `cancels` flips when an operation's command fails.
async fn act(fleet: &Fleet, admin: &str, status: &Value, cancels: &mut bool) -> Harness<()> {
    let members: Vec<&str> = list(status, "members").filter_map(|it| it["name"].as_str()).collect();
    for host in MASTERS {
        let name = fleet.state().machines[host].name.clone();
        if name.is_some_and(|name| !members.contains(&name.as_str())) {
            fleet.destroy(host);
        }
    }
    let gone = members.iter().find(|name| fleet.state().host_of(name).is_none());
    if let Some(name) = gone {
        return operations::join(fleet, Some(name)).await;
    }
    if members.len() < 3 {
        return operations::join(fleet, None).await;
    }
    if list(status, "members").any(|it| it["reachable"] != true || it["voter"] != true) {
        return Ok(());
    }
    // The cluster ends the others by itself.
    let mut driven = list(status, "operations").filter(|it| it["kind"] != "settings" && it["kind"] != "join");
    if let Some(operation) = driven.next() {
        let [first, second] = if *cancels { ["cancel", "resume"] } else { ["resume", "cancel"] };
        let command = operation[first].as_str().or(operation[second].as_str()).ok_or("an operation has no command")?;
        let sha256 = command.split(' ').skip_while(|word| *word != "--sha256").nth(1).unwrap_or_default();
        let outcome =
            fleet.run(admin, &format!("timeout 300 {}", command.replace("FILE", &operations::binary(sha256)))).await;
        *cancels ^= outcome.is_err();
    } else if let Some(command) =
        list(status, "findings").filter_map(command_in).find(|it| REMEDIES.iter().any(|known| it.starts_with(known)))
    {
        fleet.run(admin, command).await?;
    }
    Ok(())
}

/// Returns the problems that are left.
pub async fn repair(fleet: &Fleet, mut cancels: bool) -> Harness<Option<String>> {
    for host in MASTERS.into_iter().chain(NODES) {
        if NODES.contains(&host) || fleet.state().machines[host].is_installed {
            fleet.power_on(host);
        }
    }
    let (deadline, mut problems) = (Instant::now() + REPAIR_TIMEOUT, String::new());
    while Instant::now() < deadline {
        let found = operations::status(fleet).await;
        let now = found.as_ref().map_or_else(Clone::clone, |(_, status)| status["problems"].to_string());
        if now != problems {
            fleet.site.note(&format!("status: {now}"));
            problems = now;
        }
        if let Ok((admin, status)) = found {
            let machines = fleet.state().machines.values().filter(|it| it.name.is_some()).count();
            if problems == "[]"
                && machines >= 3
                && status["voters"] == machines
                && list(&status, "operations").count() == 0
            {
                fleet.state().is_in_disaster = false;
                return Ok(None);
            }
            if let Err(error) = act(fleet, admin, &status, &mut cancels).await {
                fleet.site.note(&format!("a repair failed: {error}"));
            }
        }
        sleep(PAUSE).await;
    }
    Ok(Some(problems))
}

/// A cluster without problems has these, whatever its status says.
async fn check_machines(fleet: &Fleet) -> Vec<Violation> {
    let mut found = Vec::new();
    let bundles: BTreeSet<String> = fleet
        .masters()
        .iter()
        .map(|host| {
            std::fs::read_to_string(fleet.site.file(host, "etc/barque/pki/ca.crt"))
                .unwrap_or_default()
                .trim()
                .to_owned()
        })
        .collect();
    if bundles.len() != 1 || bundles.iter().any(|it| it.matches("BEGIN CERTIFICATE").count() != 1) {
        found.push(violation("untrue-status", "the masters do not trust one and the same CA".to_owned()));
    }
    let services =
        fleet.masters().into_iter().map(|host| (host, "barque")).chain(NODES.map(|host| (host, "barque-agent")));
    for (host, unit) in services {
        let script = format!("cmp /usr/local/bin/barque /proc/$(systemctl show --value -p MainPID {unit})/exe");
        if let Err(error) = fleet.run_quietly(host, &script).await {
            found.push(violation("untrue-status", format!("{host} does not run its installed binary: {error}")));
        }
    }
    let newest =
        "$(find storage -name '*.backup' | sed 's/.*-r\\([0-9]*\\).backup/\\1 &/' | sort -n | tail -1 | cut -d' ' -f2)";
    let script =
        format!("barque cluster recovery-key >today.key; barque drill --restore {newest} --recovery-key today.key");
    if let Err(error) = fleet.run(fleet.admin(0).unwrap_or_default(), &script).await {
        found.push(violation("untrue-status", format!("today's key does not restore the newest backup: {error}")));
    }
    found
}

/// The application serves all that it has stored in `rounds` earlier rounds, and no write is lost.
pub async fn check(fleet: &Fleet, observers: &Observers, rounds: usize) -> Harness<Vec<Violation>> {
    let mut found = check_machines(fleet).await;
    let expected: String = (0..rounds).map(|round| format!("{round}\n")).collect::<Vec<_>>().concat();
    match fleet.insist(None, &in_pod("wget -qO- http://ledger/rounds")).await {
        Ok(served) if served == expected => {}
        Ok(served) => found.push(violation("lost-data", format!("the volume has {served:?}, not {expected:?}"))),
        Err(error) => {
            return Ok([found, vec![violation("no-recovery", format!("the application is down: {error}"))]].concat());
        }
    }
    let append = format!("grep -qx {rounds} /data/rounds || echo {rounds} >>/data/rounds; sync /data/rounds");
    fleet.insist(None, &in_pod(&append)).await?;
    fleet.insist(None, operations::BACK_UP_VOLUME).await?;
    found.extend(lost_writes(fleet, observers).await?);
    Ok(found)
}

pub async fn lost_writes(fleet: &Fleet, observers: &Observers) -> Harness<Option<Violation>> {
    let mut missing = observers.writer.writes().acknowledged;
    let client = fleet.admin(0).and_then(|host| fleet.site.client(host)).ok_or("no master is up")?;
    let stored = get(&client, Writer::PATH, Duration::from_secs(30)).await.ok_or("the writes cannot be listed")?;
    for item in list(&stored, "items") {
        missing.remove(item["metadata"]["name"].as_str().unwrap_or_default());
    }
    Ok(missing.first_key_value().map(|(first, _)| {
        violation("lost-write", format!("{} acknowledged writes are missing, such as {first}", missing.len()))
    }))
}
