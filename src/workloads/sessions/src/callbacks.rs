//! Connections to agents that nobody can dial. Such an agent keeps a few streams open
//! to every master, and the master uses one wherever it would open a TCP connection.
//!
//! The streams carry bytes. The usual mutual TLS runs inside, so each side checks the
//! other as on a direct connection. The cluster port closes those of a revoked node.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use barque_proto::v1::TunnelOutput;
use barque_proto::v1::callbacks_server::{Callbacks, CallbacksServer};
use barque_store::View;
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::identity::Identity;
use crate::relay::{CHUNK_BYTES, MAX_MESSAGE_BYTES, Output, QUEUED_CHUNKS, forward};
use crate::revocation::{Peer, denied};

const MAX_NODES: usize = 4_096;
/// An agent keeps two for each address under which it knows this master, and this
/// master may not have noticed the end of earlier ones.
const MAX_OFFERS_PER_NODE: usize = 8;

/// A stream that has not been used yet.
struct Offer<I> {
    input: I,
    output: mpsc::Sender<Output>,
}

/// The offers of each node, oldest first.
struct Offers<I>(BTreeMap<String, VecDeque<Offer<I>>>);

impl<I> Offers<I> {
    fn add(&mut self, node: String, offer: Offer<I>) -> Result<(), Status> {
        if self.0.len() >= MAX_NODES && !self.0.contains_key(&node) {
            self.0.retain(|_, offers| offers.iter().any(|it| !it.output.is_closed()));
            if self.0.len() >= MAX_NODES {
                return Err(Status::resource_exhausted("too many dial-out nodes are connected to this master"));
            }
        }
        let offers = self.0.entry(node).or_default();
        offers.retain(|it| !it.output.is_closed());
        if offers.len() >= MAX_OFFERS_PER_NODE {
            offers.pop_front();
        }
        offers.push_back(offer);
        Ok(())
    }

    /// The newest: older ones may be from before a reboot, or from a NAT mapping that has expired.
    fn take(&mut self, node: &str) -> Option<Offer<I>> {
        let offers = self.0.get_mut(node)?;
        offers.retain(|it| !it.output.is_closed());
        let newest = offers.pop_back();
        if offers.is_empty() {
            self.0.remove(node);
        }
        newest
    }
}

/// Holds the streams that dial-out agents offer to this master. Clones share them.
#[derive(Clone)]
pub struct CallbackService {
    view: Arc<View>,
    offers: Arc<Mutex<Offers<Streaming<TunnelOutput>>>>,
    added: Arc<Notify>,
}

impl CallbackService {
    /// `view` says which nodes are revoked.
    pub fn new(view: Arc<View>) -> Self {
        Self { view, offers: Arc::new(Mutex::new(Offers(BTreeMap::new()))), added: Arc::default() }
    }

    /// The gRPC service.
    pub fn server(&self) -> CallbacksServer<Self> {
        CallbacksServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// A connection to the port of a node's agent. Waits without limit until the agent offers one.
    pub async fn connect(&self, node: &str) -> DuplexStream {
        let Offer { input, output } = loop {
            // Created first, so that it sees an offer that arrives after the lookup.
            let added = self.added.notified();
            let offer = self.offers.lock().take(node);
            match offer {
                Some(offer) => break offer,
                None => added.await,
            }
        };
        let (socket, other_end) = tokio::io::duplex(CHUNK_BYTES);
        tokio::spawn(async move {
            tokio::select! {
                () = forward(input, |chunk: TunnelOutput| Some(chunk.data), other_end, &output) => {}
                () = output.closed() => {}
            }
        });
        socket
    }

    fn admit<T>(&self, request: &Request<T>) -> Result<String, Status> {
        let Identity::Node(node) = Identity::of(request)? else {
            return Err(Status::permission_denied("simulated nodes cannot dial out"));
        };
        Peer::of(request).check(&self.view.snapshot(), &node).map_err(denied)?;
        Ok(node)
    }
}

#[tonic::async_trait]
impl Callbacks for CallbackService {
    type OfferStream = ReceiverStream<Output>;

    async fn offer(&self, request: Request<Streaming<TunnelOutput>>) -> Result<Response<Self::OfferStream>, Status> {
        let node = self.admit(&request)?;
        let (output, chunks) = mpsc::channel(QUEUED_CHUNKS);
        self.offers.lock().add(node, Offer { input: request.into_inner(), output })?;
        self.added.notify_waiters();
        Ok(Response::new(ReceiverStream::new(chunks)))
    }
}

#[cfg(test)]
#[path = "callbacks_tests.rs"]
mod tests;
