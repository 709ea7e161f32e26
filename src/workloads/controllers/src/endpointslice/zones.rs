//! Hints that follow the processors of each zone, for Services that ask for
//! them by annotation: a zone gets as large a part of the endpoints as it has of
//! the processors, its own ones first.
//!
//! Rules and texts are those of upstream's `k8s.io/endpointslice/topologycache`.
//! Upstream remembers to which Services it has given hints; here the slices are
//! asked, and memory tells only which hints end with the annotation.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use barque_api::k8s_openapi::api::core::v1::{Node, Service};
use barque_api::k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, EndpointSlice, ForZone};
use barque_api::quantity::Quantity;
use barque_runtime::{EventNote, EventType, Record, Snapshot};
use serde_json::Value;

use super::slices::{Group, identity};
use super::{NODES, SERVICES, zone_of};
use crate::indexes::Typed;
use crate::patch;

/// Annotations by which a Service asks; the older one counts first.
const MODES: [&str; 2] = ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
/// Labels of nodes whose processors do not count.
const CONTROL_PLANE: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
/// By so much more than its share an endpoint may get, as a part of it.
const OVERLOAD: f64 = 0.2;

const UNKNOWN: &str = "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes";
const TOO_FEW: &str = "Insufficient number of endpoints";
const TOO_UNEVEN: &str =
    "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold";
const NO_ZONE: &str = "One or more endpoints do not have a zone specified";

/// Whether a Service asks for these hints.
pub fn follows_processors(service: &Record) -> bool {
    let mode = MODES.iter().find_map(|key| service.object().annotation(key));
    matches!(mode, Some("Auto" | "auto"))
}

/// What a node adds to its zone: the zone, if it has one, and processors in
/// thousandths. `None` if it does not count.
pub fn part(node: &Record) -> Option<(Option<String>, i64)> {
    let typed = node.typed::<Node>().ok()?;
    let (status, labels) = (typed.status.as_ref()?, typed.metadata.labels.as_ref());
    let is_ready = status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True");
    let counts = is_ready && labels.is_none_or(|labels| CONTROL_PLANE.iter().all(|label| !labels.contains_key(*label)));
    counts.then(|| {
        let zone = zone_of(node).filter(|zone| !zone.is_empty());
        let cpu = status.allocatable.as_ref().and_then(|amounts| amounts.get("cpu"));
        let cpu = cpu.and_then(|cpu| Quantity::from_json(&Value::from(cpu.0.as_str())).ok());
        (zone, cpu.map_or(0, Quantity::milli_value))
    })
}

/// The part of all processors that each zone has. `None` if it is not known of
/// every node, or if there is one zone only.
fn shares(snapshot: &Snapshot) -> Option<BTreeMap<String, f64>> {
    let mut zones: BTreeMap<String, f64> = BTreeMap::new();
    for (zone, cpu) in snapshot.list(NODES, None).filter_map(|node| part(node)) {
        *zones.entry(zone.filter(|_| cpu > 0)?).or_insert(0.0) += cpu as f64;
    }
    let all: f64 = zones.values().sum();
    (zones.len() > 1).then(|| zones.into_iter().map(|(zone, cpu)| (zone, cpu / all)).collect())
}

/// How many endpoints are meant for a zone.
struct Lot {
    least: usize,
    most: usize,
    desired: f64,
}

/// How many of so many endpoints are meant for each zone, or why that cannot be
/// done.
fn lots(shares: &BTreeMap<String, f64>, endpoints: usize) -> Result<BTreeMap<&str, Lot>, String> {
    let refused = |why: &str| format!("{why} ({endpoints} endpoints, {} zones)", shares.len());
    if shares.len() > endpoints {
        return Err(refused(TOO_FEW));
    }
    let mut lots: BTreeMap<&str, Lot> = BTreeMap::new();
    for (zone, share) in shares {
        let desired = share * endpoints as f64;
        let least = (desired * (1.0 / (1.0 + OVERLOAD))).ceil();
        lots.insert(zone.as_str(), Lot { least: least as usize, most: 0, desired: desired.max(least) });
    }
    let needed: usize = lots.values().map(|lot| lot.least).sum();
    let spare = endpoints.checked_sub(needed).ok_or_else(|| refused(TOO_UNEVEN))?;
    for lot in lots.values_mut() {
        lot.most = lot.least + spare;
    }
    Ok(lots)
}

/// Whether no zone has too few or too many of the endpoints that are meant for
/// these zones.
fn are_fair(lots: &BTreeMap<&str, Lot>, zones: &[&str]) -> bool {
    let count = |zone: &str| zones.iter().filter(|other| **other == zone).count();
    zones.iter().all(|zone| lots.contains_key(zone))
        && lots.iter().all(|(zone, lot)| (lot.least..=lot.most).contains(&count(zone)))
}

/// The zone with the greatest number, and the number.
fn greatest<'a>(zones: &BTreeMap<&'a str, f64>) -> Option<(&'a str, f64)> {
    zones.iter().map(|(zone, number)| (*zone, *number)).max_by(|a, b| a.1.total_cmp(&b.1))
}

/// Zones for endpoints that are in the zones `own`: the same, except where one
/// has more than it needs and another one less.
fn even_out<'a>(lots: &BTreeMap<&'a str, Lot>, own: &[&'a str]) -> Vec<&'a str> {
    let (mut giving, mut needing) = (BTreeMap::new(), BTreeMap::new());
    for (zone, lot) in lots {
        let surplus = own.iter().filter(|other| *other == zone).count() as f64 - lot.desired;
        if surplus > 0.0 {
            giving.insert(*zone, surplus);
        } else {
            needing.insert(*zone, -surplus);
        }
    }
    let mut moves: BTreeMap<&str, Vec<&'a str>> = BTreeMap::new();
    while let (Some((from, surplus)), Some((to, need))) = (greatest(&giving), greatest(&needing))
        && surplus.min(need) >= 0.5
        && surplus.max(need) >= 1.0
    {
        moves.entry(from).or_default().push(to);
        giving.insert(from, surplus - 1.0);
        needing.insert(to, need - 1.0);
    }
    own.iter().map(|zone| moves.get_mut(zone).and_then(Vec::pop).unwrap_or(*zone)).collect()
}

/// Writes on each of the ready endpoints of a family for which zone it is meant.
/// What was written `before` stays as long as it is fair. Or says why there can
/// be no hints.
fn share_out(
    shares: Option<&BTreeMap<String, f64>>,
    before: &HashMap<String, String>,
    mut endpoints: Vec<&mut Endpoint>,
) -> Result<(), String> {
    let lots = lots(shares.ok_or(UNKNOWN)?, endpoints.len())?;
    // In whatever order they come, the choice is the same.
    endpoints.sort_by_cached_key(|endpoint| identity(endpoint));
    let own: Option<Vec<&str>> =
        endpoints.iter().map(|endpoint| endpoint.zone.as_deref().filter(|zone| !zone.is_empty())).collect();
    let own = own.ok_or(NO_ZONE)?;
    let kept: Option<Vec<&str>> =
        endpoints.iter().map(|endpoint| before.get(&identity(endpoint)).map(String::as_str)).collect();
    let zones = kept.filter(|zones| are_fair(&lots, zones)).unwrap_or_else(|| even_out(&lots, &own));
    let zones: Vec<String> = zones.into_iter().map(ToOwned::to_owned).collect();
    for (endpoint, name) in endpoints.into_iter().zip(zones) {
        endpoint.hints = Some(EndpointHints { for_zones: Some(vec![ForZone { name }]), ..EndpointHints::default() });
    }
    Ok(())
}

/// Writes the hints of a Service on its endpoints, and gives what there is to
/// tell about them.
pub fn hint(
    snapshot: &Snapshot,
    service: &Typed<Service>,
    existing: &[Typed<EndpointSlice>],
    groups: &mut BTreeMap<Group, Vec<Endpoint>>,
) -> Vec<EventNote> {
    let listed = existing.iter().flat_map(|slice| slice.value.endpoints.iter().flatten());
    let before: HashMap<String, String> = listed
        .filter_map(|endpoint| {
            let zone = endpoint.hints.as_ref()?.for_zones.as_ref()?.first()?;
            Some((identity(endpoint), zone.name.clone()))
        })
        .collect();
    let shares = shares(snapshot);
    let families: BTreeSet<String> = groups.keys().map(|group| group.address_type.clone()).collect();
    let mut are_on = !before.is_empty();
    let mut notes = Vec::new();
    let mut tell = |kind: EventType, reason: &'static str, text: String| {
        notes.push(patch::note(SERVICES, &service.record, kind, reason, text));
    };
    for family in families {
        let endpoints = groups.iter_mut().filter(|(group, _)| group.address_type == family);
        let is_ready = |endpoint: &Endpoint| endpoint.conditions.as_ref().and_then(|it| it.ready) == Some(true);
        let ready = endpoints.flat_map(|(_, endpoints)| endpoints).filter(|endpoint| is_ready(endpoint)).collect();
        match share_out(shares.as_ref(), &before, ready) {
            Ok(()) if are_on => {}
            Ok(()) => {
                are_on = true;
                let text = format!("Topology Aware Hints has been enabled, addressType: {family}");
                tell(EventType::Normal, "TopologyAwareHintsEnabled", text);
            }
            Err(why) => {
                tell(EventType::Warning, "TopologyAwareHintsDisabled", format!("{why}, addressType: {family}"));
            }
        }
    }
    notes
}

/// The address types of which endpoints have hints.
pub fn hinted(groups: &BTreeMap<Group, Vec<Endpoint>>) -> BTreeSet<String> {
    let has_hints = |endpoints: &[Endpoint]| endpoints.iter().any(|endpoint| endpoint.hints.is_some());
    let hinted = groups.iter().filter(|(_, endpoints)| has_hints(endpoints));
    hinted.map(|(group, _)| group.address_type.clone()).collect()
}

/// What there is to tell when a Service does not ask for hints any more that it
/// had for these address types.
pub fn ended<'a>(service: &Typed<Service>, families: impl Iterator<Item = &'a String>) -> Vec<EventNote> {
    let note = |family: &String| {
        let text = format!("Topology Aware Hints has been disabled, addressType: {family}");
        patch::note(SERVICES, &service.record, EventType::Warning, "TopologyAwareHintsDisabled", text)
    };
    families.map(note).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The zones for which endpoints in `own` zones are meant, or why for none.
    fn meant(processors: &[(&str, f64)], own: &[&str]) -> Result<Vec<String>, String> {
        let all: f64 = processors.iter().map(|(_, cpu)| cpu).sum();
        let shares = processors.iter().map(|(zone, cpu)| ((*zone).to_owned(), cpu / all)).collect();
        let lots = lots(&shares, own.len())?;
        let zones = even_out(&lots, own);
        assert!(are_fair(&lots, &zones), "{zones:?}");
        Ok(zones.into_iter().map(ToOwned::to_owned).collect())
    }

    #[test]
    fn zones_get_what_their_processors_are_worth() {
        let even = [("a", 4.0), ("b", 4.0)];
        assert_eq!(meant(&even, &["a", "b", "a", "b"]).unwrap(), ["a", "b", "a", "b"]);
        assert_eq!(meant(&even, &["a", "a", "a", "b"]).unwrap(), ["b", "a", "a", "b"], "one is lent");
        assert_eq!(meant(&[("a", 6.0), ("b", 2.0)], &["a", "b", "a", "b"]).unwrap(), ["a", "a", "a", "b"]);
        let uneven = format!("{TOO_UNEVEN} (3 endpoints, 2 zones)");
        assert_eq!(meant(&even, &["a", "a", "b"]), Err(uneven));
        assert_eq!(meant(&even, &["a"]), Err(format!("{TOO_FEW} (1 endpoints, 2 zones)")));
    }
}
