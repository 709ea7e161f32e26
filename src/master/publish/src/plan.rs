//! Turns targets into jobs: who gets which name, which machine is chosen, and what is removed. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use barque_config::DnsUpdateConfig;

use super::job::{Action, CONFLICT, Job, Kind, Problem, Publication, Subject};
use super::targets::Target;

/// The most names, and the most subjects of the hook.
const LIMIT: usize = 1_000;

/// What this leader can do, and what earlier ones have done.
pub struct Means<'a> {
    /// `publish.dns`
    pub dns: Option<&'a DnsUpdateConfig>,
    /// Whether it has `addressHook`.
    pub has_hook: bool,
    /// The records of names.
    pub names: BTreeMap<String, Publication>,
    /// The records of the hook's subjects.
    pub hooks: BTreeMap<String, Publication>,
}

/// All jobs, by key.
#[derive(Debug, Default)]
pub struct Plan {
    /// One for each name.
    pub dns: BTreeMap<String, Job>,
    /// One for each subject.
    pub hook: BTreeMap<String, Job>,
}

/// A target without a live address gets no job, so what it published last stays.
pub fn plan(targets: &[Target], means: &Means<'_>, problems: &mut Vec<Problem>) -> Plan {
    let mut plan = Plan::default();
    let (mut kept_names, mut kept_hooks) = (BTreeSet::new(), BTreeSet::new());
    let mut hook_count = means.hooks.len();
    let granted = grant_names(targets, means, problems);
    for (target, names) in targets.iter().zip(granted) {
        let (subject, key) = (&target.subject, target.subject.key());
        let mut fail = |message: String| problems.push(Problem::failed(subject, message));
        let recorded = means.hooks.get(&key);
        // Not for the API, whose record outlasts a hook that was removed on purpose.
        if !means.has_hook && recorded.is_some() && subject.kind != Kind::Api {
            fail("The leader has no addressHook, but an earlier one had; set it on every master".to_owned());
        } else if !means.has_hook && means.dns.is_none() && subject.kind != Kind::Api {
            fail("Neither publish.dns nor addressHook is set on the leader".to_owned());
        } else if !means.has_hook && target.names.as_ref().is_ok_and(BTreeSet::is_empty) && subject.kind != Kind::Api {
            fail("There is no name to publish; list names in the annotation".to_owned());
        }
        let addresses: Vec<_> = target.addresses.iter().copied().collect();
        let set = |names: Vec<String>, machine| Job {
            action: Action::Set,
            publication: Publication { subject: subject.clone(), names, addresses: addresses.clone(), machine },
        };
        if let Some(dns) = means.dns {
            for name in &names {
                if dns.contains(name) {
                    kept_names.insert(name.clone());
                    if addresses.is_empty() {
                        fail("There is no live address; DNS is left as it is".to_owned());
                    } else {
                        plan.dns.insert(name.clone(), set(vec![name.clone()], None));
                    }
                } else if !means.has_hook {
                    fail(format!("{name} is not in the zone {}", dns.zone));
                }
            }
        }
        if !means.has_hook || recorded.is_none() && target.names.is_err() {
            continue;
        }
        hook_count += usize::from(recorded.is_none());
        if recorded.is_none() && hook_count > LIMIT && subject.kind != Kind::Api {
            fail(format!("The hook already serves {LIMIT} objects"));
            continue;
        }
        kept_hooks.insert(key.clone());
        // A floating IP stays where it is for as long as it can.
        let last = recorded.and_then(|recorded| recorded.machine.as_ref());
        let same = target.machines.iter().find(|machine| last.is_some_and(|last| last.name == machine.name));
        if let Some(machine) = same.or(target.preferred.as_ref()).or(target.machines.first()) {
            plan.hook.insert(key, set(names, Some(machine.clone())));
        } else {
            fail("No live machine of the cluster serves it; the hook is not called".to_owned());
        }
    }
    if means.dns.is_some() {
        plan.dns.extend(removals(&means.names, &kept_names));
    }
    if means.has_hook {
        plan.hook.extend(removals(&means.hooks, &kept_hooks));
    }
    plan
}

fn removals(recorded: &BTreeMap<String, Publication>, kept: &BTreeSet<String>) -> Vec<(String, Job)> {
    let gone = recorded.iter().filter(|(key, _)| !kept.contains(*key));
    gone.map(|(key, publication)| (key.clone(), Job { action: Action::Remove, publication: publication.clone() }))
        .collect()
}

/// Each target's names, sorted. A name goes to the API, else to its holder, else to the first that asks.
fn grant_names(targets: &[Target], means: &Means<'_>, problems: &mut Vec<Problem>) -> Vec<Vec<String>> {
    let mut held: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for publication in means.names.values().chain(means.hooks.values()) {
        held.entry(publication.subject.key()).or_default().extend(publication.names.iter().cloned());
    }
    let none = BTreeSet::new();
    let mut claims = Vec::new();
    for (index, target) in targets.iter().enumerate() {
        let own = held.get(&target.subject.key()).unwrap_or(&none);
        if let Err(message) = &target.names {
            problems.push(Problem::failed(&target.subject, message.as_str()));
        }
        // A mistake in the annotation must not take working names away.
        for name in target.names.as_ref().unwrap_or(own) {
            let is_new = target.subject.kind != Kind::Api && !own.contains(name);
            claims.push((is_new, index, name));
        }
    }
    claims.sort_unstable();
    let mut owners: BTreeMap<&String, &Subject> = BTreeMap::new();
    let mut granted = vec![Vec::new(); targets.len()];
    for (_, index, name) in claims {
        let subject = &targets[index].subject;
        if let Some(owner) = owners.get(name) {
            let message = match owner.kind {
                Kind::Api => format!("{name} is the API's name"),
                kind => format!("{name} is published by the {} {}", kind.as_str(), owner.object),
            };
            problems.push(Problem { subject: subject.clone(), reason: CONFLICT, message });
        } else if owners.len() >= LIMIT {
            problems.push(Problem::failed(subject, format!("The cluster already publishes {LIMIT} names")));
        } else {
            owners.insert(name, subject);
            granted[index].push(name.clone());
        }
    }
    for names in &mut granted {
        names.sort();
    }
    granted
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::super::job::Machine;
    use super::*;

    const DB: &str = "db.example.com";

    fn target(name: &str, names: &[&str], machines: &[u8]) -> Target {
        let machine = |number: &u8| Machine { name: format!("n{number}"), address: IpAddr::from([10, 0, 0, *number]) };
        let machines: BTreeSet<Machine> = machines.iter().map(machine).collect();
        Target {
            subject: Subject { kind: Kind::Service, object: format!("default/{name}"), uid: name.to_owned() },
            names: Ok(names.iter().map(|name| (*name).to_owned()).collect()),
            addresses: machines.iter().map(|machine| machine.address).collect(),
            machines,
            preferred: None,
        }
    }

    /// Plans for a leader with DNS and a hook, after the jobs of `before` have run.
    fn after(before: &Plan, targets: &[Target]) -> (Plan, Vec<Problem>) {
        let recorded = |jobs: &BTreeMap<String, Job>| -> BTreeMap<String, Publication> {
            jobs.iter().map(|(key, job)| (key.clone(), job.publication.clone())).collect()
        };
        let dns = DnsUpdateConfig { zone: "example.com".to_owned(), ..DnsUpdateConfig::default() };
        let means =
            Means { dns: Some(&dns), has_hook: true, names: recorded(&before.dns), hooks: recorded(&before.hook) };
        let mut problems = Vec::new();
        (plan(targets, &means, &mut problems), problems)
    }

    fn published(machines: &[u8]) -> Plan {
        after(&Plan::default(), &[target("db", &[DB], machines)]).0
    }

    #[test]
    fn a_floating_ip_moves_only_from_a_dead_machine() {
        let chosen = |machines: &[u8]| {
            let (plan, _) = after(&published(&[2]), &[target("db", &[DB], machines)]);
            plan.hook["service:default:db"].publication.machine.clone().unwrap().name
        };
        assert_eq!(chosen(&[1, 2, 3]), "n2");
        assert_eq!(chosen(&[1, 3]), "n1");
    }

    #[test]
    fn a_floating_ip_that_must_move_goes_to_a_healthy_node() {
        for (before, expected) in [(1, "n1"), (2, "n3")] {
            let mut db = target("db", &[DB], &[1, 3]);
            db.preferred = db.machines.last().cloned();
            let (plan, _) = after(&published(&[before]), &[db]);
            assert_eq!(plan.hook["service:default:db"].publication.machine.as_ref().unwrap().name, expected);
        }
    }

    #[test]
    fn without_a_live_address_nothing_is_changed() {
        let (plan, problems) = after(&published(&[1]), &[target("db", &[DB], &[])]);
        assert!(plan.dns.is_empty() && plan.hook.is_empty(), "{plan:?}");
        assert_eq!(problems.len(), 2);
    }

    #[test]
    fn an_older_object_cannot_take_a_name_but_the_api_can() {
        let (older, holder) = (target("older", &[DB], &[1]), target("db", &[DB], &[1]));
        let (plan, problems) = after(&published(&[1]), &[older.clone(), holder.clone()]);
        assert_eq!(plan.dns[DB].publication.subject, holder.subject);
        assert_eq!((&problems[0].subject, problems[0].reason), (&older.subject, CONFLICT));
        let (plan, _) = after(&plan, &[Target { subject: Subject::api(), ..older }, holder]);
        assert_eq!(plan.dns[DB].publication.subject, Subject::api());
    }

    #[test]
    fn a_bad_annotation_keeps_the_names_and_they_follow_failures() {
        let broken = Target { names: Err("bad".to_owned()), ..target("db", &[], &[2]) };
        let (plan, problems) = after(&published(&[1]), &[broken]);
        assert_eq!(plan.dns[DB].publication.address_list(), "10.0.0.2");
        assert_eq!(problems[0].message, "bad");
    }

    #[test]
    fn what_is_no_longer_wanted_is_removed() {
        let (renamed, _) = after(&published(&[1]), &[target("db", &["new.example.com"], &[1])]);
        assert_eq!((renamed.dns[DB].action, renamed.dns["new.example.com"].action), (Action::Remove, Action::Set));
        let (deleted, _) = after(&published(&[1]), &[]);
        assert_eq!(
            (deleted.dns[DB].action, deleted.hook["service:default:db"].action),
            (Action::Remove, Action::Remove)
        );
    }

    #[test]
    fn a_leader_without_means_says_so_and_removes_nothing() {
        let names = BTreeMap::from([(DB.to_owned(), published(&[1]).dns[DB].publication.clone())]);
        let (means, mut problems) = (Means { dns: None, has_hook: false, names, hooks: BTreeMap::new() }, Vec::new());
        let plan = plan(&[target("web", &["web.example.com"], &[1])], &means, &mut problems);
        assert!(plan.dns.is_empty() && plan.hook.is_empty(), "{plan:?}");
        assert!(problems[0].message.starts_with("Neither"));
    }
}
