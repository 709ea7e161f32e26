//! Which certificates to work on now, within the CA's limits. Pure.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::k8s_openapi::jiff::Timestamp;

use super::state::State;
use super::wanted::{Method, Wanted, domain};

const MAX_RUNNING: usize = 4;
/// New orders in three hours: a third of what Let's Encrypt allows an account.
const MAX_ORDERS: usize = 100;
/// The part of them that only renewals may use, so that requests which keep failing let no certificate expire.
const RENEWAL_RESERVE: usize = 20;
/// Enough for one certificate whose orders fail.
const MIN_SHARE: usize = 5;

/// Why a certificate that is due has to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// Traefik would not pass the challenge on.
    Ingress,
    /// The cluster has placed too many orders.
    RateLimit,
    /// Its namespace has.
    Share,
}

/// A namespace's [limit of hosts](barque_teams::limits::HOSTS); `None` unless namespaces are isolated.
pub type MaxHosts<'a> = &'a dyn Fn(&str) -> Option<usize>;

/// A namespace's part of [`MAX_ORDERS`]. With the default limit it is 20, and 25 with renewals.
fn share(max_hosts: usize, is_renewal: bool) -> usize {
    (if is_renewal { max_hosts / 2 } else { max_hosts / 5 * 2 }).max(MIN_SHARE)
}

/// A state that no Ingress wants, and that its namespace has no room for: the oldest whose orders no longer count.
pub fn surplus<'a>(
    wanted: &BTreeMap<String, Wanted>,
    states: &'a BTreeMap<String, State>,
    max_hosts: MaxHosts<'_>,
    now: Timestamp,
) -> Option<&'a String> {
    let mut unwanted: BTreeMap<&str, Vec<(&String, &State)>> = BTreeMap::new();
    for (name, state) in states.iter().filter(|(name, _)| !wanted.contains_key(*name)) {
        unwanted.entry(&state.namespace).or_default().push((name, state));
    }
    unwanted.retain(|namespace, all| max_hosts(namespace).is_some_and(|most| all.len() > most));
    let old = unwanted.into_values().flatten().filter(|(_, state)| state.recent_orders(now) == 0);
    old.min_by_key(|(_, state)| state.revision).map(|(name, _)| name)
}

/// What to do now.
#[derive(Default)]
pub struct Plan<'a> {
    pub start: Vec<&'a Wanted>,
    pub held: Vec<(&'a Wanted, Hold)>,
}

/// `states` includes those that are no longer wanted, whose orders still count.
pub fn plan<'a>(
    wanted: &'a BTreeMap<String, Wanted>,
    states: &BTreeMap<String, State>,
    running: &[&Wanted],
    answers_http: bool,
    max_hosts: MaxHosts<'_>,
    now: Timestamp,
) -> Plan<'a> {
    let empty = State::default();
    let mut due: Vec<(&Wanted, &State)> = wanted
        .values()
        .map(|it| (it, states.get(&it.state).unwrap_or(&empty)))
        .filter(|(it, state)| state.needs_attempt(now) && running.iter().all(|other| other.state != it.state))
        .collect();
    due.sort_by_key(|(_, state)| (state.order.is_none(), state.certificate.is_none(), state.failures, state.retry_at));

    // A running attempt may not have counted its order yet.
    let mut orders = running.len() + states.values().map(|state| state.recent_orders(now)).sum::<usize>();
    // A CA may give an account's concurrent orders the same authorization, or even the same order.
    let mut busy: BTreeSet<&str> = running.iter().flat_map(|it| &it.hosts).map(|host| domain(host)).collect();
    let mut own_orders: BTreeMap<&str, usize> = BTreeMap::new();
    let counted = states.values().map(|state| (state.namespace.as_str(), state.recent_orders(now)));
    for (namespace, count) in counted.chain(running.iter().map(|it| (it.namespace.as_str(), 1))) {
        *own_orders.entry(namespace).or_default() += count;
    }
    let mut plan = Plan::default();
    for (it, state) in due {
        let limit = if state.certificate.is_some() { MAX_ORDERS } else { MAX_ORDERS - RENEWAL_RESERVE };
        let (most, own) = (max_hosts(&it.namespace), own_orders.entry(&it.namespace).or_default());
        let own_running = running.iter().chain(&plan.start).filter(|other| other.namespace == it.namespace).count();
        if it.method == Method::Http01 && !answers_http {
            plan.held.push((it, Hold::Ingress));
        } else if state.order.is_none() && orders >= limit {
            plan.held.push((it, Hold::RateLimit));
        } else if state.order.is_none() && most.is_some_and(|most| *own >= share(most, state.certificate.is_some())) {
            plan.held.push((it, Hold::Share));
        } else if running.len() + plan.start.len() < MAX_RUNNING
            && (most.is_none() || own_running < MAX_RUNNING / 2)
            && it.hosts.iter().all(|host| !busy.contains(domain(host)))
        {
            orders += usize::from(state.order.is_none());
            *own += usize::from(state.order.is_none());
            busy.extend(it.hosts.iter().map(|host| domain(host)));
            plan.start.push(it);
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acme::state::{Certificate, OpenOrder};

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    /// Certificates named "0", "1" and so on.
    fn certificates(hosts: &[&str]) -> BTreeMap<String, Wanted> {
        let all = hosts.iter().enumerate().map(|(number, host)| Wanted {
            state: number.to_string(),
            server: String::new(),
            namespace: String::new(),
            namespace_uid: String::new(),
            hosts: vec![(*host).to_owned()],
            method: if host.starts_with('*') { Method::Dns01 } else { Method::Http01 },
            secrets: BTreeSet::new(),
            ingresses: BTreeSet::new(),
        });
        all.map(|it| (it.state.clone(), it)).collect()
    }

    fn started(plan: &Plan<'_>) -> String {
        plan.start.iter().map(|it| it.state.as_str()).collect()
    }

    #[test]
    fn four_run_at_once_and_never_two_for_one_domain() {
        let (wanted, states) = (certificates(&["a", "*.a", "b", "b", "c", "d", "e"]), BTreeMap::new());
        assert_eq!(started(&plan(&wanted, &states, &[], true, &|_| None, NOW)), "0245");
        assert_eq!(started(&plan(&wanted, &states, &[&wanted["1"], &wanted["3"]], true, &|_| None, NOW)), "45");
    }

    #[test]
    fn only_http_challenges_wait_for_traefik() {
        let wanted = certificates(&["a", "*.b"]);
        let planned = plan(&wanted, &BTreeMap::new(), &[], false, &|_| None, NOW);
        assert_eq!((started(&planned).as_str(), planned.held[0].1), ("1", Hold::Ingress));
    }

    #[test]
    fn the_last_orders_go_to_renewals_and_open_orders_need_none() {
        let wanted = certificates(&["new", "renewal", "open"]);
        for (placed, expected) in [(78, "210"), (79, "21"), (99, "21"), (100, "2")] {
            let certificate = Some(Certificate { chain: String::new(), key: String::new() });
            let states = BTreeMap::from([
                ("1".to_owned(), State { certificate, ..State::default() }),
                ("2".to_owned(), State { order: Some(OpenOrder::default()), ..State::default() }),
                ("unwanted".to_owned(), State { ordered_at: vec![NOW; placed], ..State::default() }),
            ]);
            let planned = plan(&wanted, &states, &[], true, &|_| None, NOW);
            assert_eq!(started(&planned), expected);
            assert_eq!(planned.held.iter().filter(|(_, hold)| *hold == Hold::RateLimit).count(), 3 - expected.len());
        }
    }

    #[test]
    fn one_namespace_uses_up_neither_the_orders_nor_the_slots_nor_the_store() {
        let mut wanted = certificates(&["a.test", "b.test", "c.test", "d.test"]);
        "other".clone_into(&mut wanted.get_mut("3").unwrap().namespace);
        assert_eq!(started(&plan(&wanted, &BTreeMap::new(), &[], true, &|_| Some(50), NOW)), "013");

        let ordered = |count| State { ordered_at: vec![NOW; count], ..State::default() };
        let states = BTreeMap::from([("recent".to_owned(), ordered(20)), ("old".to_owned(), ordered(0))]);
        let planned = plan(&wanted, &states, &[], true, &|_| Some(50), NOW);
        assert_eq!((started(&planned).as_str(), planned.held[0].1), ("3", Hold::Share));
        let surplus = |most| surplus(&wanted, &states, &|_| most, NOW).map(String::as_str);
        assert_eq!([Some(1), Some(2), None].map(surplus), [Some("old"), None, None]);
    }
}
