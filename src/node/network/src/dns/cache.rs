//! Upstream responses, positive and negative, kept for their TTL. Pure.

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{RData, Record};
use lru::LruCache;
use tokio::time::Instant;

/// The longest TTL, as `cache 30` in kubeadm's Corefile.
const MAX_TTL_SECONDS: u32 = 30;
/// How long a failure is kept: the minimum of RFC 9520.
const FAILURE_TTL_SECONDS: u32 = 1;

/// Everything in a request that the response depends on. Names compare without case.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Key {
    pub query: Query,
    pub dnssec_ok: bool,
    pub checking_disabled: bool,
}

struct Entry {
    response: Message,
    stored: Instant,
    ttl_seconds: u32,
    bytes: usize,
}

/// Evicts the least recently used responses to stay within a memory budget.
pub struct Cache {
    entries: LruCache<Key, Entry>,
    bytes: usize,
    max_bytes: usize,
}

impl Cache {
    pub fn new(max_bytes: usize) -> Self {
        Self { entries: LruCache::unbounded(), bytes: 0, max_bytes }
    }

    /// An unexpired response, with its age taken off the TTLs.
    pub fn get(&mut self, key: &Key, now: Instant) -> Option<Message> {
        let entry = self.entries.get(key)?;
        let age = u32::try_from((now - entry.stored).as_secs()).ok().filter(|age| *age < entry.ttl_seconds)?;
        let mut response = entry.response.clone();
        cap_ttls(&mut response, entry.ttl_seconds - age);
        Some(response)
    }

    /// Stores a response if it may be cached, and caps its TTLs to match.
    pub fn insert(&mut self, key: Key, response: &mut Message, now: Instant) {
        let Some(ttl_seconds @ 1..) = ttl(response) else { return };
        cap_ttls(response, ttl_seconds);
        let Ok(encoded) = response.to_vec() else { return };
        let bytes = size_of::<(Key, Entry)>() + response.all_sections().count() * size_of::<Record>() + encoded.len();
        self.bytes += bytes;
        if let Some(old) = self.entries.put(key, Entry { response: response.clone(), stored: now, ttl_seconds, bytes })
        {
            self.bytes -= old.bytes;
        }
        while self.bytes > self.max_bytes
            && let Some((_, evicted)) = self.entries.pop_lru()
        {
            self.bytes -= evicted.bytes;
        }
    }
}

/// How long a response may be cached. A negative one needs an SOA record (RFC 2308).
fn ttl(response: &Message) -> Option<u32> {
    let negative = response.authorities.iter().find_map(|record| match &record.data {
        RData::SOA(soa) => Some(soa.minimum),
        _ => None,
    });
    let limit = match response.metadata.response_code {
        _ if response.metadata.truncation => return None,
        ResponseCode::NoError if !response.answers.is_empty() => negative.unwrap_or(MAX_TTL_SECONDS),
        ResponseCode::NoError | ResponseCode::NXDomain => negative?,
        _ => FAILURE_TTL_SECONDS,
    };
    response.all_sections().map(|record| record.ttl).chain([limit, MAX_TTL_SECONDS]).min()
}

fn cap_ttls(response: &mut Message, seconds: u32) {
    for record in response.answers.iter_mut().chain(&mut response.authorities).chain(&mut response.additionals) {
        record.ttl = record.ttl.min(seconds);
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::time::Duration;

    use hickory_proto::op::OpCode;
    use hickory_proto::rr::rdata::SOA;
    use hickory_proto::rr::{Name, RecordType};

    use super::*;

    fn key(number: usize) -> Key {
        let query = Query::query(Name::from_ascii(format!("n{number}.test.")).unwrap(), RecordType::A);
        Key { query, dnssec_ok: false, checking_disabled: false }
    }

    fn response(code: ResponseCode, answer_ttl: Option<u32>, soa_minimum: Option<u32>) -> Message {
        let mut response = Message::error_msg(0, OpCode::Query, code);
        let address = RData::from(IpAddr::from([192, 0, 2, 1]));
        response.answers.extend(answer_ttl.map(|ttl| Record::from_rdata(Name::root(), ttl, address)));
        let soa = soa_minimum.map(|minimum| RData::SOA(SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, minimum)));
        response.authorities.extend(soa.map(|soa| Record::from_rdata(Name::root(), 20, soa)));
        response
    }

    #[test]
    fn responses_age_and_expire() {
        for (mut stored, lifetime) in [
            (response(ResponseCode::NoError, Some(300), None), 30),
            (response(ResponseCode::NoError, Some(7), None), 7),
            (response(ResponseCode::NoError, Some(0), None), 0),
            (response(ResponseCode::NoError, None, Some(900)), 20),
            (response(ResponseCode::NXDomain, None, Some(9)), 9),
            (response(ResponseCode::NXDomain, None, None), 0),
            (response(ResponseCode::ServFail, None, None), 1),
        ] {
            let (mut cache, start) = (Cache::new(1 << 20), Instant::now());
            cache.insert(key(0), &mut stored, start);
            let mut at = |age: u32| cache.get(&key(0), start + Duration::from_secs(age.into()));
            for age in 0..lifetime {
                assert!(at(age).unwrap().all_sections().all(|record| record.ttl == lifetime - age), "{stored}");
            }
            assert_eq!(at(lifetime), None);
        }
    }

    #[test]
    fn a_full_cache_keeps_what_is_in_use() {
        let (mut cache, now) = (Cache::new(10_000), Instant::now());
        for number in 0..100 {
            cache.insert(key(number), &mut response(ResponseCode::NoError, Some(9), None), now);
            assert!(cache.get(&key(0), now).is_some() && cache.bytes <= 10_000);
        }
        assert_eq!([1, 99].map(|number| cache.get(&key(number), now).is_some()), [false, true]);
    }
}
