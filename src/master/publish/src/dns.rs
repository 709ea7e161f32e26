//! Publishes one name in DNS.
//!
//! Each name has an owner record: TXT `_barque.NAME`, with the value `barque CLUSTER TERM NONCE`.
//! A leader reads it, confirms its leadership, and sends one update that requires the value read
//! and replaces it. A new leader rewrites every owner record, so the DNS server itself rejects
//! a former leader's late update, and likewise an attempt that timed out and was superseded.
//!
//! Terms are never compared: a restored cluster's may be lower than the one in the record.

use std::net::IpAddr;

use barque_config::DnsUpdateConfig;
use barque_runtime::DutyContext;
use hickory_proto::rr::RecordType;

use super::job::{Action, Job, PublishError, confirm_leadership};
use super::queue::Attempt;
use crate::dns_update::{Change, DnsClient, DnsError, Prerequisite};

/// Carries out a job. Returns whether the name's addresses changed.
pub async fn apply(
    context: &DutyContext,
    config: &DnsUpdateConfig,
    cluster_id: &str,
    attempt: &Attempt,
) -> Result<bool, PublishError> {
    let (name, job) = (attempt.key.as_str(), &attempt.job);
    let client = DnsClient::new(config, context.world.clone())?;
    // The record of a name in a zone that was configured earlier.
    if !client.contains(name) {
        return Ok(false);
    }
    let owner = owner_name(name);
    let (values, mut found) = match tokio::try_join!(client.txt(&owner), client.addresses(name)) {
        // If the server does serve the zone, the name is delegated, and its removal could never succeed.
        Err(DnsError::NotAuthoritative(_)) if job.action == Action::Remove => {
            client.txt(&config.zone).await?;
            return Ok(false);
        }
        read => read?,
    };
    found.sort_unstable();
    let wanted: Vec<(IpAddr, u32)> = job.publication.addresses.iter().map(|it| (*it, config.ttl_seconds)).collect();
    let is_current = job.action == Action::Set && found == wanted && owner_of(&values) == Some(cluster_id);
    if is_current && attempt.is_repeat {
        return Ok(false);
    }
    let stamp = format!("{} {}", context.token.term().0, context.world.random_suffix(10));
    let Some(Update { prerequisites, changes }) = update(name, job, cluster_id, &stamp, &values)? else {
        return Ok(false);
    };
    // After the read: whoever has read a later leader's value fails here.
    confirm_leadership(context).await?;
    match client.update(&prerequisites, &changes).await {
        Ok(()) => Ok(!is_current),
        Err(DnsError::Exists) => Err(PublishError::Unowned),
        Err(error) => Err(error.into()),
    }
}

fn owner_name(name: &str) -> String {
    name.strip_prefix("*.").map_or_else(|| format!("_barque.{name}"), |rest| format!("_barque-wildcard.{rest}"))
}

/// The cluster that the owner record names. Other values may come from a wildcard.
fn owner_of(values: &[String]) -> Option<&str> {
    values.iter().find_map(|value| value.strip_prefix("barque ")?.split(' ').next())
}

#[derive(Debug, Default)]
struct Update {
    prerequisites: Vec<Prerequisite>,
    changes: Vec<Change>,
}

/// The update for a job, given the owner record's values. `None` if there is nothing of ours to remove.
fn update(
    name: &str,
    job: &Job,
    cluster_id: &str,
    stamp: &str,
    values: &[String],
) -> Result<Option<Update>, PublishError> {
    let owner = owner_name(name);
    let sets = [(name, RecordType::A), (name, RecordType::AAAA), (owner.as_str(), RecordType::TXT)];
    let absent = |(name, kind): (&str, RecordType)| Prerequisite::Absent(name.to_owned(), kind);
    let mut update = Update::default();
    match (owner_of(values), job.action) {
        (Some(id), _) if id == cluster_id => {
            update.prerequisites.extend(values.iter().map(|value| Prerequisite::Txt(owner.clone(), value.clone())));
            update.changes.extend(sets.map(|(name, kind)| Change::Delete(name.to_owned(), kind)));
        }
        (_, Action::Remove) => return Ok(None),
        (Some(other), Action::Set) => return Err(PublishError::OtherCluster(other.to_owned())),
        (None, Action::Set) => update.prerequisites.extend(sets.map(absent)),
    }
    if job.action == Action::Set {
        // A server silently ignores additions next to a CNAME.
        update.prerequisites.extend([(name, RecordType::CNAME), (owner.as_str(), RecordType::CNAME)].map(absent));
        update.changes.extend(job.publication.addresses.iter().map(|it| Change::AddAddress(name.to_owned(), *it)));
        update.changes.push(Change::AddTxt(owner.clone(), format!("barque {cluster_id} {stamp}")));
    }
    Ok(Some(update))
}

#[cfg(test)]
mod tests {
    use super::super::job::{Publication, Subject};
    use super::*;

    const NAME: &str = "api.example.com";
    const OWNER: &str = "_barque.api.example.com";

    /// The update by the cluster `c1` in term 5.
    fn decide(action: Action, value: &str) -> Result<Option<Update>, PublishError> {
        let addresses = vec![IpAddr::from([192, 0, 2, 1])];
        let publication =
            Publication { subject: Subject::api(), names: vec![NAME.to_owned()], addresses, machine: None };
        update(NAME, &Job { action, publication }, "c1", "5 new", &[value.to_owned()])
    }

    #[test]
    fn a_first_claim_deletes_nothing_and_requires_a_free_name() {
        let update = decide(Action::Set, "v=spf1 -all").unwrap().unwrap();
        for (name, kind) in
            [(NAME, RecordType::A), (NAME, RecordType::AAAA), (NAME, RecordType::CNAME), (OWNER, RecordType::TXT)]
        {
            assert!(update.prerequisites.contains(&Prerequisite::Absent(name.to_owned(), kind)), "{name} {kind}");
        }
        assert!(!update.changes.iter().any(|change| matches!(change, Change::Delete(..))));
    }

    #[test]
    fn a_restored_cluster_takes_its_name_back_from_a_higher_term() {
        let update = decide(Action::Set, "barque c1 900 old").unwrap().unwrap();
        assert_eq!(update.prerequisites[0], Prerequisite::Txt(OWNER.to_owned(), "barque c1 900 old".to_owned()));
        assert_eq!(update.changes.last(), Some(&Change::AddTxt(OWNER.to_owned(), "barque c1 5 new".to_owned())));
    }

    #[test]
    fn only_our_own_records_are_touched() {
        assert!(matches!(decide(Action::Set, "barque c2 1 x"), Err(PublishError::OtherCluster(id)) if id == "c2"));
        assert!(decide(Action::Remove, "barque c2 1 x").unwrap().is_none());
        assert!(decide(Action::Remove, "other").unwrap().is_none());
        let removal = decide(Action::Remove, "barque c1 1 x").unwrap().unwrap();
        assert_eq!((removal.prerequisites.len(), removal.changes.len()), (1, 3));
        assert_eq!(owner_name("*.example.com"), "_barque-wildcard.example.com");
    }
}
