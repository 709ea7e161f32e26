//! From a request to its response: validation, the zone, CNAME chains, and the forwarder.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::{Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, RData, Record, RecordType};
use hickory_proto::serialize::binary::BinDecodable as _;
use rand::seq::SliceRandom as _;
use tokio::sync::watch;

use crate::dns::cache::Key;
use crate::dns::forwarder::Forwarder;
use crate::dns::records::{Lookup, Records};
use crate::dns::wire::{self, MAX_DATAGRAM_BYTES, Transport};

/// The longest chain of ExternalName Services that is followed.
const MAX_ALIASES: usize = 8;

/// Answers requests.
pub struct Resolver {
    pub records: watch::Receiver<Arc<Records>>,
    pub forwarder: Forwarder,
}

impl Resolver {
    /// `None` for anything that is not a request. Waits only for upstream servers.
    pub async fn respond(&self, bytes: &[u8], client: IpAddr, transport: Transport) -> Option<Vec<u8>> {
        let header = Header::from_bytes(bytes).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
        let mut response = Message::response(header.metadata.id, header.metadata.op_code);
        response.metadata = Metadata::response_from_request(&header.metadata);
        response.metadata.recursion_available = true;
        let Some(request) = wire::decode(bytes).ok().filter(|request| request.queries.len() == 1) else {
            response.metadata.response_code = ResponseCode::FormErr;
            return response.to_vec().ok();
        };
        let query = request.queries.first()?;
        response.add_query(query.clone());
        let dnssec_ok = request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok);
        if request.edns.is_some() {
            response.edns.insert(Edns::new()).set_max_payload(MAX_DATAGRAM_BYTES).set_dnssec_ok(dnssec_ok);
        }
        if let Some(code) = rejection(&request, query) {
            response.metadata.response_code = code;
            return response.to_vec().ok();
        }
        let records = Arc::clone(&self.records.borrow());
        let external = answer_from_zone(&records, query.clone(), &mut response);
        drop(records);
        if let Some(query) = external {
            let key = Key { query, dnssec_ok, checking_disabled: request.metadata.checking_disabled };
            add_upstream(&mut response, self.forwarder.resolve(key, client, transport).await);
            response.metadata.authentic_data &= dnssec_ok || request.metadata.authentic_data;
        }
        shuffle(&mut response.answers);
        let limit = match transport {
            Transport::Udp => request.max_payload().min(MAX_DATAGRAM_BYTES),
            Transport::Tcp => u16::MAX,
        };
        wire::encode(&response, limit)
            .inspect_err(|error| tracing::warn!(%query, %error, "cannot encode a response"))
            .ok()
    }
}

fn rejection(request: &Message, query: &Query) -> Option<ResponseCode> {
    if request.metadata.op_code != OpCode::Query {
        Some(ResponseCode::NotImp)
    } else if request.version() != 0 {
        Some(ResponseCode::BADVERS)
    } else if query.query_class() != DNSClass::IN || matches!(query.query_type(), RecordType::AXFR | RecordType::IXFR) {
        Some(ResponseCode::Refused)
    } else {
        None
    }
}

/// Adds what the zone knows, following CNAMEs. Returns the query that is left to forward, if any.
fn answer_from_zone(records: &Records, mut query: Query, response: &mut Message) -> Option<Query> {
    let follow = !matches!(query.query_type(), RecordType::CNAME | RecordType::ANY);
    for _ in 0..=MAX_ALIASES {
        let answers = match records.lookup(query.name(), query.query_type()) {
            Lookup::Forward => return Some(query),
            Lookup::NxDomain => {
                if response.answers.is_empty() {
                    response.metadata.response_code = ResponseCode::NXDomain;
                }
                Vec::new()
            }
            Lookup::Found { answers, additionals } => {
                response.additionals = additionals;
                answers
            }
        };
        response.metadata.authoritative = true;
        if answers.is_empty() {
            response.authorities.extend(records.authority(query.name()));
        }
        let alias = match answers.first().map(|record| &record.data) {
            Some(RData::CNAME(target)) if follow => Some(target.0.clone()),
            _ => None,
        };
        response.answers.extend(answers);
        query.set_name(alias?);
    }
    response.answers.clear();
    response.metadata.response_code = ResponseCode::ServFail;
    None
}

fn add_upstream(response: &mut Message, upstream: Message) {
    // As in CoreDNS, an ExternalName Service's CNAME is a success whatever becomes of its target.
    if response.answers.is_empty() {
        response.metadata.response_code = upstream.metadata.response_code;
        response.metadata.authentic_data = upstream.metadata.authentic_data;
    }
    response.metadata.truncation = upstream.metadata.truncation;
    response.answers.extend(upstream.answers);
    response.authorities = upstream.authorities;
    response.additionals = upstream.additionals;
}

/// Spreads clients that take the first record over all of them. CNAMEs stay in front, as glibc needs.
fn shuffle(answers: &mut [Record]) {
    for set in answers.chunk_by_mut(|a, b| a.record_type() == b.record_type()) {
        if matches!(set[0].record_type(), RecordType::A | RecordType::AAAA | RecordType::MX) {
            set.shuffle(&mut rand::rng());
        }
    }
}
