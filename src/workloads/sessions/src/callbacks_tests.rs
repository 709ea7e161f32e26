//! The bookkeeping of offers, and one connection over loopback.

use barque_proto::v1::callbacks_client::CallbacksClient;
use barque_store::{MemoryStore, Store};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Code;
use tonic::service::interceptor::InterceptedService;

use super::*;
use crate::fixtures::DEADLINE;

fn service() -> CallbackService {
    CallbackService::new(Arc::clone(MemoryStore::default().view()))
}

/// The offer is open until the result is dropped.
fn add(offers: &mut Offers<usize>, node: &str, number: usize) -> Option<mpsc::Receiver<Output>> {
    let (output, chunks) = mpsc::channel(1);
    offers.add(node.to_owned(), Offer { input: number, output }).ok().map(|()| chunks)
}

#[test]
fn the_newest_open_offer_is_taken_and_the_oldest_dropped() {
    let mut offers = Offers(BTreeMap::new());
    let mut open: Vec<_> = (0..=MAX_OFFERS_PER_NODE).map(|number| add(&mut offers, "n", number).unwrap()).collect();
    drop(open.pop());
    assert!(offers.take("other").is_none());
    let taken: Vec<usize> = std::iter::from_fn(|| offers.take("n")).map(|offer| offer.input).collect();
    assert_eq!(taken, (1..MAX_OFFERS_PER_NODE).rev().collect::<Vec<_>>());
    assert!(offers.0.is_empty());
}

#[test]
fn nodes_that_are_gone_make_room() {
    let mut offers = Offers(BTreeMap::new());
    let mut open: Vec<_> = (0..MAX_NODES).map(|number| add(&mut offers, &format!("n{number}"), 0).unwrap()).collect();
    assert!(add(&mut offers, "new", 0).is_none());
    assert!(add(&mut offers, "n0", 1).is_some());
    drop(open.pop());
    assert!(add(&mut offers, "new", 0).is_some());
}

#[test]
fn only_real_nodes_may_offer() {
    let (service, mut request) = (service(), Request::new(()));
    assert_eq!(service.admit(&request).unwrap_err().code(), Code::Unauthenticated);
    request.extensions_mut().insert(Identity::NodeGroup("n".to_owned()));
    assert_eq!(service.admit(&request).unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_connection_waits_for_an_offer_and_carries_bytes_until_it_is_dropped() {
    let service = service();
    let as_node = InterceptedService::new(service.server(), |mut request: Request<()>| {
        request.extensions_mut().insert(Identity::Node("n".to_owned()));
        Ok::<_, Status>(request)
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = tonic::transport::Server::builder().add_service(as_node);
    let _task = AbortOnDropHandle::new(tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener))));

    let mut connecting = Box::pin(service.connect("n"));
    assert!(connecting.as_mut().now_or_never().is_none());
    let input = stream::iter([TunnelOutput { data: Bytes::from_static(b"!") }]).chain(stream::pending());
    let mut client = CallbacksClient::connect(url).await.unwrap();
    let mut output = timeout(DEADLINE, client.offer(input)).await.unwrap().unwrap().into_inner();
    let mut socket = timeout(DEADLINE, connecting).await.unwrap();

    socket.write_all(b"ping").await.unwrap();
    assert_eq!(timeout(DEADLINE, output.message()).await.unwrap().unwrap().unwrap().data, "ping");
    assert_eq!(timeout(DEADLINE, socket.read_u8()).await.unwrap().unwrap(), b'!');
    drop(socket);
    assert!(!matches!(timeout(DEADLINE, output.message()).await.unwrap(), Ok(Some(_))));
}
