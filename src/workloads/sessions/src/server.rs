//! The session server of a master: the gRPC service, which every master
//! mounts, and the duty, which makes it work while the master leads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use barque_api::world::World;
use barque_faults::Place;
use barque_proto::v1::sessions_server::{Sessions, SessionsServer};
use barque_proto::v1::{
    AgentMessage, LeaseRequest, LeaseResponse, MasterMessage, NodeUsage, PodToken, PodTokenRequest, RenewReply,
    RenewRequest, UsageRequest,
};
use barque_runtime::twins::Twins;
use barque_runtime::{Client, Duty, DutyContext, Liveness};
use barque_store::Store;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use tracing::info;

use crate::active::{Active, NODES};
use crate::certificates::{CertificateIssuer, ShownCertificate, ShownCertificates};
use crate::identity::{self, Identity};
use crate::liveness::LivenessTable;
use crate::metrics::SessionMetrics;
use crate::network::NetworkIndex;
use crate::node::AGENT_LABELS;
use crate::options::SessionOptions;
use crate::revocation::{self, Peer};
use crate::tokens::{self, TokenIssuer};
use crate::usage::UsageTable;
use crate::{duplicates, leases, session, settling};

/// Where masters serve sessions.
pub trait Masters: Send + Sync + 'static {
    /// The leader's address (`host:port`), as far as it is known.
    fn leader_address(&self) -> Option<String>;
    /// The addresses of all masters.
    fn addresses(&self) -> Vec<String>;
    /// The ids of the current masters, without witnesses; empty if unknown.
    fn ids(&self) -> Vec<u64> {
        Vec::new()
    }
    /// The cluster's epoch, which rises with each restore or recovery.
    fn epoch(&self) -> u32 {
        0
    }
}

/// State shared by service, duty and sessions.
pub struct Inner {
    pub(crate) masters: Arc<dyn Masters>,
    pub(crate) options: SessionOptions,
    pub(crate) liveness: Arc<LivenessTable>,
    pub(crate) usage: Arc<UsageTable>,
    pub(crate) metrics: Arc<SessionMetrics>,
    /// Who makes tokens for Pods.
    pub(crate) tokens: OnceLock<Arc<dyn TokenIssuer>>,
    /// Who renews certificates.
    certificates: OnceLock<Arc<dyn CertificateIssuer>>,
    shown: ShownCertificates,
    /// Of those that have no sessions here and ask for new ones: witnesses.
    asking: ShownCertificates,
    active: Mutex<Option<Arc<Active>>>,
    places: Arc<Semaphore>,
    enforces_read_write_once: AtomicBool,
    serves_all_addresses: AtomicBool,
    pub(crate) restricts_labels: AtomicBool,
}

impl Inner {
    /// The spell of leadership that goes on, if any.
    pub(crate) fn active(&self) -> Option<Arc<Active>> {
        self.active.lock().clone().filter(|active| !active.closed.is_cancelled())
    }
}

/// See the module's documentation. Cheap to clone.
#[derive(Clone)]
pub struct SessionServer {
    inner: Arc<Inner>,
    store: Arc<dyn Store>,
    client: Arc<dyn Client>,
    world: World,
}

impl SessionServer {
    /// A server that redirects until its duty runs.
    #[must_use]
    pub fn new(
        store: Arc<dyn Store>,
        client: Arc<dyn Client>,
        masters: Arc<dyn Masters>,
        options: SessionOptions,
        world: World,
    ) -> Self {
        let places = Arc::new(Semaphore::new(options.max_sessions));
        let inner = Inner {
            masters,
            options,
            liveness: Arc::default(),
            usage: Arc::default(),
            metrics: Arc::default(),
            tokens: OnceLock::new(),
            certificates: OnceLock::new(),
            shown: ShownCertificates::default(),
            asking: ShownCertificates::default(),
            active: Mutex::default(),
            places,
            enforces_read_write_once: AtomicBool::new(false),
            serves_all_addresses: AtomicBool::new(false),
            restricts_labels: AtomicBool::new(false),
        };
        Self { inner: Arc::new(inner), store, client, world }
    }

    /// The gRPC service, to be mounted on the port where agents present their
    /// certificates. Sessions are opened, and heartbeats answered, in the runtime that
    /// serves the port; assignments and reports are worked on in the one in which this is called.
    ///
    /// # Panics
    /// Outside of a runtime.
    #[must_use]
    pub fn service(&self) -> SessionsServer<SessionService> {
        let runtime = Handle::current();
        SessionsServer::new(SessionService {
            inner: Arc::clone(&self.inner),
            store: Arc::clone(&self.store),
            world: self.world.clone(),
            runtime,
        })
        .max_decoding_message_size(self.inner.options.max_agent_message_bytes)
        .max_encoding_message_size(self.inner.options.max_master_message_bytes)
    }

    /// From the next term on, a Pod does not start while a Pod on another node has its `ReadWriteOnce` claim.
    pub fn enforce_read_write_once(&self) {
        self.inner.enforces_read_write_once.store(true, Ordering::Relaxed);
    }

    /// From the next term on, nodes serve published ports at all their addresses.
    pub fn serve_all_addresses(&self) {
        self.inner.serves_all_addresses.store(true, Ordering::Relaxed);
    }

    /// Refuses an agent that asks for a new label which Kubernetes forbids a kubelet.
    pub fn restrict_labels(&self) {
        self.inner.restricts_labels.store(true, Ordering::Relaxed);
    }

    /// Says who makes tokens for Pods; only the first word counts. Until then
    /// agents that ask are told to come back.
    pub fn take_tokens_from(&self, issuer: Arc<dyn TokenIssuer>) {
        let _ = self.inner.tokens.set(issuer);
    }

    /// Says who renews the certificates of agents and witnesses; only the first
    /// word counts.
    pub fn renew_certificates_by(&self, issuer: Arc<dyn CertificateIssuer>) {
        let _ = self.inner.certificates.set(issuer);
    }

    /// The certificates of agents that have opened sessions here since this master
    /// led last, or have asked whether theirs are due.
    #[must_use]
    pub fn agents_certificates(&self) -> Vec<ShownCertificate> {
        self.inner.shown.list()
    }

    /// Those of the witnesses that have asked here whether theirs are due.
    #[must_use]
    pub fn witnesses_certificates(&self) -> Vec<ShownCertificate> {
        self.inner.asking.list()
    }

    /// The leader duty named `sessions`.
    #[must_use]
    pub fn duty(&self) -> Arc<dyn Duty> {
        Arc::new(SessionDuty { server: self.clone() })
    }

    /// What is known about the nodes' heartbeats.
    #[must_use]
    pub fn liveness(&self) -> Arc<dyn Liveness> {
        Arc::clone(&self.inner.liveness) as Arc<dyn Liveness>
    }

    /// What nodes use; empty while this master does not lead.
    #[must_use]
    pub fn usage(&self) -> Arc<UsageTable> {
        Arc::clone(&self.inner.usage)
    }

    /// The ages to be told to the other masters now: those that are new since the
    /// last call, and some of the others, in turns.
    #[must_use]
    pub fn news(&self) -> Vec<(String, Duration)> {
        self.inner.liveness.news()
    }

    /// The nodes that agents have registered, whether or not those are there now.
    #[must_use]
    pub fn registered_nodes(&self) -> Vec<String> {
        let snapshot = self.store.view().snapshot();
        let nodes = snapshot
            .list(NODES, None)
            .map(|record| record.excerpt(|_, field| matches!(field, "name" | "annotations")).object);
        nodes.filter(|node| node.annotation(AGENT_LABELS).is_some()).map(|node| node.name().to_owned()).collect()
    }

    /// Takes over the ages that the leader tells.
    pub fn absorb(&self, ages: impl IntoIterator<Item = (String, Duration)>) {
        self.inner.liveness.absorb(ages);
    }

    /// Counters.
    #[must_use]
    pub fn metrics(&self) -> Arc<SessionMetrics> {
        Arc::clone(&self.inner.metrics)
    }
}

/// The service behind [`SessionServer::service`].
#[derive(Clone)]
pub struct SessionService {
    inner: Arc<Inner>,
    store: Arc<dyn Store>,
    world: World,
    runtime: Handle,
}

impl SessionService {
    /// Has the sessions' runtime do something: no heartbeat waits for a signature.
    async fn aside<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Result<T, Status> {
        AbortOnDropHandle::new(self.runtime.spawn(work)).await.map_err(|error| Status::unavailable(error.to_string()))
    }
}

#[tonic::async_trait]
impl Sessions for SessionService {
    type OpenStream = BoxStream<MasterMessage>;

    async fn open(&self, request: Request<Streaming<AgentMessage>>) -> Result<Response<Self::OpenStream>, Status> {
        let identity = Identity::of(&request)?;
        self.inner.shown.note(&request, None);
        let place = Arc::clone(&self.inner.places)
            .try_acquire_owned()
            .map_err(|_| Status::resource_exhausted("too many sessions are open on this master"))?;
        let (out, messages) = mpsc::channel(self.inner.options.outbound_messages);
        tokio::spawn(session::run(
            Arc::clone(&self.inner),
            identity,
            Peer::of(&request),
            request.into_inner(),
            out,
            self.runtime.clone(),
            place,
        ));
        Ok(Response::new(Box::pin(ReceiverStream::new(messages).map(|boxed| *boxed))))
    }

    type UsageStream = ReceiverStream<Result<NodeUsage, Status>>;

    async fn usage(&self, request: Request<UsageRequest>) -> Result<Response<Self::UsageStream>, Status> {
        identity::only_masters(&request, &self.inner.masters.ids())?;
        if self.inner.active().is_none() {
            return Err(Status::failed_precondition("this master is not the leader"));
        }
        let all = self.inner.usage.all();
        let (out, figures) = mpsc::channel(self.inner.options.outbound_messages);
        tokio::spawn(async move {
            for usage in all {
                if out.send(Ok(NodeUsage::clone(&usage))).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(figures)))
    }

    async fn token(&self, request: Request<PodTokenRequest>) -> Result<Response<PodToken>, Status> {
        let identity = Identity::of(&request)?;
        let issuer = self
            .inner
            .tokens
            .get()
            .cloned()
            .ok_or_else(|| Status::unavailable("this master cannot issue tokens yet"))?;
        Peer::of(&request)
            .check(&self.store.view().snapshot(), &request.get_ref().node_name)
            .map_err(revocation::denied)?;
        let ask = tokens::check(&identity, request.get_ref(), &self.store.view().snapshot())?;
        tokens::answer(self.aside(async move { issuer.issue(ask).await }).await?).map(Response::new)
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let chain =
            request.peer_certs().ok_or_else(|| Status::unauthenticated("no client certificate was presented"))?;
        let shown =
            chain.first().ok_or_else(|| Status::unauthenticated("no client certificate was presented"))?.to_vec();
        let issuer = self
            .inner
            .certificates
            .get()
            .cloned()
            .ok_or_else(|| Status::unavailable("this master cannot issue certificates yet"))?;
        let offers_reissue = issuer.offers_reissue(&shown);
        let wish = request.get_ref().clone();
        let (store, world) = (Arc::clone(&self.store), self.world.clone());
        let answer =
            self.aside(async move { revocation::renew(&*store, &world, &*issuer, &shown, wish).await }).await??;
        let shown = if Identity::of(&request).is_ok() { &self.inner.shown } else { &self.inner.asking };
        shown.note(&request, Some(&request.get_ref().authorities_pem));
        let mut response = Response::new(answer);
        if offers_reissue {
            let value = tonic::metadata::AsciiMetadataValue::from_static("true");
            response.metadata_mut().insert(barque_proto::OUTDATED_CERTIFICATE, value);
        }
        Ok(response)
    }

    async fn renew_lease(&self, request: Request<LeaseRequest>) -> Result<Response<LeaseResponse>, Status> {
        let (identity, peer) = (Identity::of(&request)?, Peer::of(&request));
        let request = leases::check(&identity, &self.inner.options.cluster_id, request.into_inner())?;
        // Not in the sessions' runtime: a burst of controllers must not make a lease run out.
        leases::renew(&*self.store, &self.world, &*self.inner.masters, &peer, &request).await.map(Response::new)
    }
}

struct SessionDuty {
    server: SessionServer,
}

/// Ends the spell of leadership however the duty ends.
struct Spell<'a> {
    inner: &'a Inner,
    active: Arc<Active>,
}

impl Drop for Spell<'_> {
    fn drop(&mut self) {
        self.inner.usage.clear();
        self.active.closed.cancel();
        self.inner.liveness.lead(false);
        let mut current = self.inner.active.lock();
        if current.as_ref().is_some_and(|active| Arc::ptr_eq(active, &self.active)) {
            *current = None;
        }
    }
}

#[async_trait]
impl Duty for SessionDuty {
    fn name(&self) -> &'static str {
        "sessions"
    }

    async fn run(&self, context: DutyContext) {
        let inner = &*self.server.inner;
        let context = DutyContext {
            store: Arc::clone(&self.server.store),
            client: Arc::clone(&self.server.client),
            world: self.server.world.clone(),
            ..context
        };
        barque_faults::reach(Place::SessionTakeOver);
        let term = context.token.term();
        let twins = Twins::new(inner.enforces_read_write_once.load(Ordering::Relaxed));
        let network =
            NetworkIndex::new(inner.options.network.clone(), inner.serves_all_addresses.load(Ordering::Relaxed));
        let (active, seen) = Active::start(context, network, twins, Arc::clone(&inner.metrics));
        let active = Arc::new(active);
        let spell = Spell { inner, active: Arc::clone(&active) };
        inner.liveness.lead(true);
        inner.shown.clear();
        inner.usage.clear();
        *inner.active.lock() = Some(Arc::clone(&active));
        info!(%term, nodes = active.context.store.view().snapshot().count(NODES), "accepting agent sessions");
        tokio::select! {
            biased;
            () = active.follow(seen, &inner.liveness, &inner.usage) => {}
            () = settling::run(&active) => {}
            () = duplicates::report(&active) => {}
        }
        drop(spell);
    }
}
