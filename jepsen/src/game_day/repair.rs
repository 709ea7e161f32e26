//! Repairs whatever `barque cluster status` shows, by the commands that it names, and then checks the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_history::Violation;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::observers::{Observers, WRITES, get};
use super::operations::{self, in_pod};
use super::site::{MASTERS, NODES, PAUSE, Site};
use crate::cluster::Harness;
use crate::verdict::violation;

const REPAIR_TIMEOUT: Duration = Duration::from_mins(8);

/// Of the commands that findings name, those that nothing else would bring about.
const REMEDIES: [&str; 4] =
    ["barque volume move", "barque volume backup ", "barque volume restore", "barque cluster rotate-ca"];

fn list<'a>(status: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    status[field].as_array().into_iter().flatten()
}

/// The first command in a remedy.
fn command_in(finding: &Value) -> Option<&str> {
    finding["remedy"].as_str()?.split('`').nth(1)
}

/// Takes the next step, if the status calls for one. `cancels` flips when an operation's command fails.
async fn act(site: &Site, admin: &str, status: &Value, cancels: &mut bool) -> Harness<()> {
    let members: Vec<&str> = list(status, "members").filter_map(|it| it["name"].as_str()).collect();
    for host in MASTERS {
        let name = site.state().machines[host].name.clone();
        if name.is_some_and(|name| !members.contains(&name.as_str())) {
            site.destroy(host)?;
        }
    }
    let gone = members.iter().find(|name| site.state().host_of(name).is_none());
    if let Some(name) = gone {
        return operations::join(site, Some(name)).await;
    }
    if members.len() < 3 {
        return operations::join(site, None).await;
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
            site.run(admin, &format!("timeout 300 {}", command.replace("FILE", &operations::binary(sha256)))).await;
        *cancels ^= outcome.is_err();
    } else if let Some(command) =
        list(status, "findings").filter_map(command_in).find(|it| REMEDIES.iter().any(|known| it.starts_with(known)))
    {
        site.run(admin, command).await?;
    }
    Ok(())
}

/// Returns the problems that are left.
pub async fn repair(site: &Site, mut cancels: bool) -> Harness<Option<String>> {
    for host in MASTERS.into_iter().chain(NODES) {
        if NODES.contains(&host) || site.state().machines[host].is_installed {
            site.power_on(host)?;
        }
    }
    let (deadline, mut problems) = (Instant::now() + REPAIR_TIMEOUT, String::new());
    while Instant::now() < deadline {
        let found = operations::status(site).await;
        let now = found.as_ref().map_or_else(Clone::clone, |(_, status)| status["problems"].to_string());
        if now != problems {
            site.note(&format!("status: {now}"));
            problems = now;
        }
        if let Ok((admin, status)) = found {
            let machines = site.state().machines.values().filter(|it| it.name.is_some()).count();
            if problems == "[]"
                && machines >= 3
                && status["voters"] == machines
                && list(&status, "operations").count() == 0
            {
                site.state().is_in_disaster = false;
                return Ok(None);
            }
            if let Err(error) = act(site, admin, &status, &mut cancels).await {
                site.note(&format!("a repair failed: {error}"));
            }
        }
        sleep(PAUSE).await;
    }
    Ok(Some(problems))
}

/// A cluster without problems has these, whatever its status says.
async fn check_machines(site: &Site) -> Vec<Violation> {
    let mut found = Vec::new();
    let bundles: BTreeSet<String> = site
        .masters()
        .iter()
        .map(|host| {
            std::fs::read_to_string(site.file(host, "etc/barque/pki/ca.crt")).unwrap_or_default().trim().to_owned()
        })
        .collect();
    if bundles.len() != 1 || bundles.iter().any(|it| it.matches("BEGIN CERTIFICATE").count() != 1) {
        found.push(violation("untrue-status", "the masters do not trust one and the same CA".to_owned()));
    }
    let services =
        site.masters().into_iter().map(|host| (host, "barque")).chain(NODES.map(|host| (host, "barque-agent")));
    for (host, unit) in services {
        let script = format!("cmp /usr/local/bin/barque /proc/$(systemctl show --value -p MainPID {unit})/exe");
        if let Err(error) = site.run_quietly(host, &script).await {
            found.push(violation("untrue-status", format!("{host} does not run its installed binary: {error}")));
        }
    }
    let newest =
        "$(find storage -name '*.backup' | sed 's/.*-r\\([0-9]*\\).backup/\\1 &/' | sort -n | tail -1 | cut -d' ' -f2)";
    let script =
        format!("barque cluster recovery-key >today.key; barque drill --restore {newest} --recovery-key today.key");
    if let Err(error) = site.run(site.admin(0).unwrap_or_default(), &script).await {
        found.push(violation("untrue-status", format!("today's key does not restore the newest backup: {error}")));
    }
    found
}

/// The application serves all that it has stored in `rounds` earlier rounds, and no write is lost.
pub async fn check(site: &Site, observers: &Observers, rounds: usize) -> Harness<Vec<Violation>> {
    let mut found = check_machines(site).await;
    let expected: String = (0..rounds).map(|round| format!("{round}\n")).collect::<Vec<_>>().concat();
    match site.insist(None, &in_pod("wget -qO- http://ledger/rounds")).await {
        Ok(served) if served == expected => {}
        Ok(served) => found.push(violation("lost-data", format!("the volume has {served:?}, not {expected:?}"))),
        Err(error) => {
            return Ok([found, vec![violation("no-recovery", format!("the application is down: {error}"))]].concat());
        }
    }
    let append = format!("grep -qx {rounds} /data/rounds || echo {rounds} >>/data/rounds; sync /data/rounds");
    site.insist(None, &in_pod(&append)).await?;
    site.insist(None, operations::BACK_UP_VOLUME).await?;

    let mut missing = observers.seen().writes.clone();
    let client = site.admin(0).and_then(|host| site.client(host)).ok_or("no master is up")?;
    let stored = get(&client, WRITES, Duration::from_secs(30)).await.ok_or("the writes cannot be listed")?;
    for item in list(&stored, "items") {
        missing.remove(item["metadata"]["name"].as_str().unwrap_or_default());
    }
    if let Some((first, _)) = missing.first_key_value() {
        found.push(violation(
            "lost-write",
            format!("{} acknowledged writes are missing, such as {first}", missing.len()),
        ));
    }
    Ok(found)
}
