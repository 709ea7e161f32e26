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

/// Why a certificate that is due has to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// Traefik would not pass the challenge on.
    Ingress,
    /// The cluster has placed too many orders.
    RateLimit,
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
    let mut plan = Plan::default();
    for (it, state) in due {
        let limit = if state.certificate.is_some() { MAX_ORDERS } else { MAX_ORDERS - RENEWAL_RESERVE };
        if it.method == Method::Http01 && !answers_http {
            plan.held.push((it, Hold::Ingress));
        } else if state.order.is_none() && orders >= limit {
            plan.held.push((it, Hold::RateLimit));
        } else if running.len() + plan.start.len() < MAX_RUNNING
            && it.hosts.iter().all(|host| !busy.contains(domain(host)))
        {
            orders += usize::from(state.order.is_none());
            busy.extend(it.hosts.iter().map(|host| domain(host)));
            plan.start.push(it);
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Certificate, OpenOrder};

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
        assert_eq!(started(&plan(&wanted, &states, &[], true, NOW)), "0245");
        assert_eq!(started(&plan(&wanted, &states, &[&wanted["1"], &wanted["3"]], true, NOW)), "45");
    }

    #[test]
    fn only_http_challenges_wait_for_traefik() {
        let wanted = certificates(&["a", "*.b"]);
        let planned = plan(&wanted, &BTreeMap::new(), &[], false, NOW);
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
            let planned = plan(&wanted, &states, &[], true, NOW);
            assert_eq!(started(&planned), expected);
            assert_eq!(planned.held.iter().filter(|(_, hold)| *hold == Hold::RateLimit).count(), 3 - expected.len());
        }
    }
}
