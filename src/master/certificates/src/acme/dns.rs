//! Which records a `dns-01` challenge needs.
//!
//! Its TXT record goes to the end of the CNAMEs at `_acme-challenge.HOST`. A record makes the names above it exist, and
//! a wildcard does not apply to those, or below them (RFC 4592, section 2.2). So for the time being each gets a copy of
//! the wildcard's addresses, which a key that publishes names may write. If the wildcard has other records, each gets a
//! CNAME to another name that it covers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use barque_publish::dns_update::{Change, DnsClient, DnsError, Prerequisite, RecordType, resolve_cname};
use serde::{Deserialize, Serialize};

use super::error::Error;

/// A label that no zone has, so that only a wildcard matches it.
const UNUSED: &str = "barque-acme-wildcard";
const MAX_CNAMES: usize = 8;

/// A name with its value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Record {
    Txt(String, String),
    Cname(String, String),
    Address(String, IpAddr),
}

impl Record {
    pub fn name(&self) -> &str {
        let (Self::Txt(name, _) | Self::Cname(name, _) | Self::Address(name, _)) = self;
        name
    }

    /// Whether it replaces a wildcard.
    pub fn is_stand_in(&self) -> bool {
        !matches!(self, Self::Txt(..))
    }
}

/// The names above one, the nearest first.
fn ancestors(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(move |(dot, _)| &name[dot + 1..])
}

/// Where the CA will look for a domain's response.
pub async fn target(client: &DnsClient, domain: &str) -> Result<String, Error> {
    let (start, mut is_foreign) = (format!("_acme-challenge.{domain}"), false);
    let mut name = start.clone();
    for _ in 0..MAX_CNAMES {
        if !client.contains(&name) {
            is_foreign = true;
            name = match resolve_cname(&name).await {
                Ok(Some(next)) => next,
                outcome => return Err(Error::OutsideZone { start, end: name, source: outcome.err() }),
            };
        } else if let Some(next) = client.own_cname(&name).await? {
            name = next;
        } else if is_foreign && !name.starts_with('_') && wildcard_over(client, &name).await?.is_some() {
            // Otherwise the owner of any domain could take any host of the zone out of DNS.
            return Err(Error::TargetIsHost { start, end: name });
        } else {
            return Ok(name);
        }
    }
    Err(Error::CnameLoop(start))
}

/// The parent of the wildcard that covers a name's unused siblings.
async fn wildcard_over<'a>(client: &DnsClient, name: &'a str) -> Result<Option<&'a str>, DnsError> {
    let above: Vec<&str> = ancestors(name).filter(|it| client.contains(it)).collect();
    let Some(parent) = above.first() else { return Ok(None) };
    if !client.resolves(&format!("{UNUSED}.{parent}")).await? {
        return Ok(None);
    }
    for ancestor in above {
        if client.has(&format!("*.{ancestor}"), RecordType::ANY).await? {
            return Ok(Some(ancestor));
        }
    }
    Ok(None)
}

/// The addresses of the wildcard below `encloser`; none if a copy of them would not replace it.
async fn plain_addresses(client: &DnsClient, encloser: &str) -> Result<Vec<IpAddr>, DnsError> {
    let wildcard = format!("*.{encloser}");
    for kind in [RecordType::MX, RecordType::TXT, RecordType::CAA, RecordType::SRV, RecordType::HTTPS, RecordType::SVCB]
    {
        if client.has(&wildcard, kind).await? {
            return Ok(Vec::new());
        }
    }
    Ok(client.addresses(&wildcard).await?.into_iter().map(|(address, _)| address).collect())
}

/// What keeps the wildcard below `encloser` working while `name` exists.
fn stand_ins(name: &str, encloser: &str, addresses: &[IpAddr]) -> Vec<Record> {
    let hidden = ancestors(name).take_while(|it| *it != encloser).flat_map(|it| [it.to_owned(), format!("*.{it}")]);
    if addresses.is_empty() {
        return hidden.map(|it| Record::Cname(it, format!("{UNUSED}.{encloser}"))).collect();
    }
    hidden.flat_map(|it| addresses.iter().map(move |address| Record::Address(it.clone(), *address))).collect()
}

/// The records for these TXT names and values. `taken` are those of other orders, which may vanish at any time.
pub async fn plan(
    client: &DnsClient,
    responses: &[(String, String)],
    taken: &[Record],
) -> Result<BTreeSet<Record>, Error> {
    let mut records = BTreeSet::new();
    for (name, value) in responses {
        let is_above = |alias: &str| ancestors(name).any(|it| it == alias);
        if let Some(alias) = taken.iter().find(|it| it.is_stand_in() && is_above(it.name())) {
            return Err(Error::Shared(alias.name().to_owned()));
        }
        if let Some(encloser) = wildcard_over(client, name).await? {
            records.extend(stand_ins(name, encloser, &plain_addresses(client, encloser).await?));
        }
        records.insert(Record::Txt(name.clone(), value.clone()));
    }
    Ok(records)
}

/// Adds all or none. A server would silently ignore a record that a CNAME is in the way of, and the reverse.
pub async fn add(client: &DnsClient, records: &BTreeSet<Record>) -> Result<(), DnsError> {
    let addition = |record: &Record| match record.clone() {
        Record::Txt(name, value) => {
            (Prerequisite::Absent(name.clone(), RecordType::CNAME), Change::AddTxt(name, value))
        }
        Record::Cname(name, to) => (Prerequisite::Absent(name.clone(), RecordType::ANY), Change::AddCname(name, to)),
        Record::Address(name, to) => {
            (Prerequisite::Absent(name.clone(), RecordType::ANY), Change::AddAddress(name, to))
        }
    };
    let (prerequisites, changes): (Vec<_>, Vec<_>) = records.iter().map(addition).unzip();
    client.update(&prerequisites, &changes).await
}

/// Removes all or none, of those in the zone that is configured now.
pub async fn remove(client: &DnsClient, records: &BTreeSet<Record>) -> Result<(), DnsError> {
    let removal = |record: &Record| match record.clone() {
        Record::Txt(name, value) => Change::DeleteTxt(name, value),
        Record::Cname(name, to) => Change::DeleteCname(name, to),
        Record::Address(name, address) => Change::DeleteAddress(name, address),
    };
    let changes: Vec<Change> = records.iter().filter(|it| client.contains(it.name())).map(removal).collect();
    client.update(&[], &changes).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_that_comes_into_existence_gets_the_wildcard_back() {
        let records = stand_ins("_acme-challenge.a.b.test", "test", &[]);
        assert_eq!(
            records.iter().map(Record::name).collect::<Vec<_>>(),
            ["a.b.test", "*.a.b.test", "b.test", "*.b.test"]
        );
        assert_eq!(records[0], Record::Cname("a.b.test".into(), "barque-acme-wildcard.test".into()));
        assert_eq!(stand_ins("_acme-challenge.b.test", "b.test", &[]), []);
        let address = IpAddr::from([192, 0, 2, 1]);
        let copies = ["b.test", "*.b.test"].map(|name| Record::Address(name.into(), address));
        assert_eq!(stand_ins("_acme-challenge.b.test", "test", &[address]), copies);
    }
}
