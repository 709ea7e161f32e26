//! A partial fault in the middle of the operations, and the test of "N more can fail".

use std::cell::Cell;
use std::time::Duration;

use barque_chaos::inject;
use barque_chaos::observer::{History, Observer, SUFFERING_LIMIT};
use barque_tests::Client;
use tokio::task::block_in_place;
use tokio::time::Instant;

use super::fleet::{Fleet, NODES};
use crate::failure::Harness;
use crate::observed::{self, HOLD, list, seconds};
use crate::partial::plan::Partial;

/// Injects a fault, holds it, and heals it. `is_idle` says that the administrator's commands have ended.
pub async fn strike(
    fleet: &Fleet,
    observer: &Observer,
    fault: Partial,
    choice: usize,
    is_idle: &Cell<bool>,
) -> Harness<()> {
    let masters: Vec<&str> = (choice..choice + 2).filter_map(|it| fleet.admin(it)).collect();
    let hosts = fault.victims(&masters, NODES[choice % NODES.len()]);
    let name = |host: &&str| fleet.state().machines[*host].name.clone().unwrap_or_else(|| (*host).to_owned());
    let names: Vec<String> = hosts.iter().map(name).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    fleet.site.step(&format!("{fault:?} on {hosts:?}"));
    fleet.state().last_cut = Some(Instant::now());
    let (bed, since) = (fleet.site.hosts.bed(), observer.history().now());
    let injected = block_in_place(|| inject(bed, fault.fault(), &hosts))?;
    let named = |seen: &History| seen.named_after(since, &names);
    observer.until(HOLD, |seen| is_idle.get() && named(seen).is_some() && seen.is_well(since)).await;
    println!(
        "{fault:?} on {hosts:?}: named {}, {}",
        seconds(named(&observer.history())),
        observed::impact(observer, since)
    );
    if is_idle.get() {
        // The application has one replica, which may be on the faulty node.
        test_tolerance(fleet, observer, &names, (!fault.hits_node()).then_some(SUFFERING_LIMIT)).await;
    }
    fleet.site.step(&format!("heal {hosts:?}"));
    // An operation may have destroyed the victim, and its disk with it.
    if !fault.hits_disk() || hosts.iter().all(|host| bed.host(host).is_ok()) {
        block_in_place(|| injected.heal(bed))?;
    }
    Ok(())
}

/// Cuts the power of as many masters as the status allows, unless an operation may stop one meanwhile.
pub async fn test_tolerance(fleet: &Fleet, observer: &Observer, victims: &[&str], outage_limit: Option<Duration>) {
    let clients: Vec<Client> = fleet.masters().into_iter().filter_map(|host| fleet.site.client(host)).collect();
    let Some(status) = observed::most_optimistic_status(&clients).await else { return };
    let worst = observed::worst_voters(&status, victims);
    let lost: Option<Vec<&'static str>> = worst.iter().map(|name| fleet.state().host_of(name)).collect();
    let Some(lost) = lost.filter(|lost| !lost.is_empty() && list(&status, "operations").next().is_none()) else {
        return;
    };
    for host in &lost {
        fleet.power_off(host);
    }
    let claim = format!("\"{} more can fail\" without {}", lost.len(), worst.join(" and "));
    println!("{}", observed::test_prediction(observer, &claim, outage_limit).await);
    for host in lost {
        fleet.power_on(host);
    }
}
