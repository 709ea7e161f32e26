//! The requests with which a copy finds its original and reports itself, and the refusal that it gets.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use barque_proto::v1::{DescribeReply, DescribeRequest};
use barque_raft_model::epoch::Epoch;
use barque_store::MasterId;
use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::{UdpSocket, lookup_host};
use tokio::time::timeout;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};
use tonic::{Code, Extensions, Request, Status};

use super::Duplicate;
use crate::options::Options;
use crate::peers::link::Link;
use crate::recovery::rejoin::{CONSULTATION, Stored};

/// In a request, its sender as a [`Duplicate`]; in a description, those that reported to its sender.
const DUPLICATES_HEADER: &str = "barque-duplicates-bin";
/// In a refusal: the refuser's epoch, and the original's address.
const ORIGINAL_HEADER: &str = "barque-original-bin";
/// For a connected master's response, and for resolving a name.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

fn put(headers: &mut MetadataMap, name: &'static str, value: &impl Serialize) {
    let json = serde_json::to_vec(value).expect("it is plain data");
    headers.insert_bin(name, BinaryMetadataValue::from_bytes(&json));
}

fn get<T: DeserializeOwned>(headers: &MetadataMap, name: &'static str) -> Option<T> {
    serde_json::from_slice(&headers.get_bin(name)?.to_bytes().ok()?).ok()
}

pub(super) fn put_duplicates(headers: &mut MetadataMap, duplicates: &[Duplicate]) {
    if !duplicates.is_empty() {
        put(headers, DUPLICATES_HEADER, &duplicates);
    }
}

pub(super) fn duplicates(headers: &MetadataMap) -> Option<Vec<Duplicate>> {
    get(headers, DUPLICATES_HEADER)
}

/// Tells a caller that it is a copy.
pub(super) fn refusal(member: MasterId, original: &str, epoch: Epoch) -> Status {
    let mut headers = MetadataMap::new();
    put(&mut headers, ORIGINAL_HEADER, &(epoch, original));
    Status::with_metadata(Code::AlreadyExists, format!("master {member} already runs at {original}"), headers)
}

/// The original's address, if `status` is a [`refusal`]. One from an earlier epoch does not
/// count: a restore or recovery has replaced those masters.
pub(crate) fn refused_for(status: &Status, own: Epoch) -> Option<String> {
    let (epoch, original): (Epoch, String) = get(status.metadata(), ORIGINAL_HEADER)?;
    (epoch >= own).then_some(original)
}

/// Requests a description over a connection of its own; `None` if nobody responds.
pub(super) async fn describe(
    options: &Options,
    member: MasterId,
    address: &str,
    headers: MetadataMap,
) -> Option<Result<DescribeReply, Status>> {
    let mut client = timeout(CONSULTATION, Link::connect_once(member, address, options)).await.ok()?.ok()?;
    let request = Request::from_parts(headers, Extensions::default(), DescribeRequest {});
    Some(timeout(RESPONSE_TIMEOUT, client.describe(request)).await.ok()?.map(tonic::Response::into_inner))
}

/// Whether a process responds at `address` as this master, in `epoch` or a later one.
pub(super) async fn responds_at(options: &Options, address: &str, epoch: Epoch, headers: MetadataMap) -> bool {
    let reply = describe(options, options.id, address, headers).await.and_then(Result::ok);
    reply.is_some_and(|reply| reply.cluster_id == options.cluster_id && Epoch::of(reply.term) >= epoch)
}

/// Every member with every address that the data or the configuration give it.
fn known_addresses(options: &Options, stored: &Stored) -> BTreeSet<(MasterId, String)> {
    let configured = options.peers.iter().map(|peer| (peer.id, peer.address.clone()));
    let advertised = options.address.clone().map(|address| (options.id, address));
    stored.members.iter().cloned().chain(configured).chain(advertised).collect()
}

/// Where this master already runs, if it knows no peer that could tell.
pub(super) async fn find_original(options: &Options, stored: &Stored) -> Option<String> {
    let known = known_addresses(options, stored);
    if known.iter().any(|(id, _)| *id != options.id) {
        return None;
    }
    let probes = known.into_iter().map(|(_, address)| async move {
        let responds = responds_at(options, &address, stored.epoch, MetadataMap::new()).await;
        responds.then_some(address)
    });
    join_all(probes).await.into_iter().flatten().next()
}

/// Tells the original and all known peers that this machine is a copy.
pub(super) async fn report(options: &Options, duplicate: &Duplicate) {
    let mut members = known_addresses(options, &Stored::load(&options.data_dir).await);
    members.retain(|(id, _)| *id != options.id);
    members.insert((options.id, duplicate.original.clone()));
    let mut headers = MetadataMap::new();
    put_duplicates(&mut headers, std::slice::from_ref(duplicate));
    join_all(members.iter().map(|(id, address)| describe(options, *id, address, headers.clone()))).await;
}

/// How an operator finds this machine. An unchanged configuration has the original's address.
pub(super) async fn own_location(options: &Options, original: &str) -> String {
    if let Some(address) = options.address.as_deref().filter(|address| *address != original) {
        return address.to_owned();
    }
    let source = timeout(RESPONSE_TIMEOUT, source_address(original)).await.ok().flatten();
    source.map_or_else(|| "unknown".to_owned(), |ip| ip.to_string())
}

/// The local address of the route to `destination`. Connecting a UDP socket sends nothing.
async fn source_address(destination: &str) -> Option<IpAddr> {
    let destination = lookup_host(destination).await.ok()?.next()?;
    let any = if destination.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0)).await.ok()?;
    socket.connect(destination).await.ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out a master from before a restore that stops its successor.
    #[test]
    fn only_a_refusal_of_this_epoch_or_a_later_one_counts() {
        let refused = refusal(MasterId(2), "10.0.0.2:6444", Epoch(5));
        assert_eq!(refused_for(&refused, Epoch(4)).as_deref(), Some("10.0.0.2:6444"));
        assert_eq!(refused_for(&refused, Epoch(5)).as_deref(), Some("10.0.0.2:6444"));
        assert_eq!(refused_for(&refused, Epoch(6)), None);
        assert_eq!(refused_for(&Status::already_exists("something else"), Epoch(0)), None);
    }
}
