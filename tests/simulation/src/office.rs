//! What a master does besides keeping data: the API server's pipeline, the
//! duties of a leader, and the sessions of nodes, which come through pipes.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_config::{AgentError, PodNetwork};
use barque_controllers::{CertificateAuthority, Fencing, FencingOptions, OutsideMetrics, Signed};
use barque_node_client::masters::Masters;
use barque_pipeline::{Pipeline, PipelineClient, PipelineOptions};
use barque_raft::RaftStore;
use barque_runtime::{Client, Duty, DutyContext, Liveness, run_duties};
use barque_scheduler::SchedulerOptions;
use barque_sessions::{Identity, MachineMonitor, SessionOptions, SessionServer};
use barque_store::{MasterId, Store, Term, View};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Endpoint, Uri};
use tonic::{Request, Status};

use crate::cable::Cable;

/// Nodes are `node-0`, `node-1`, ...
pub const NODES: &str = "node";
/// Bytes on their way between a node and its master.
const PIPE: usize = 1 << 20;

/// A duty that writes for others' eyes, for ever. It is in the way of those who
/// look whether anything is written when nothing happens.
pub const RESTLESS: &str = "node-lease";

/// Names of the masters that the leader is connected with.
pub type Connected = Arc<Mutex<BTreeSet<String>>>;

/// Addresses of the machines that answer probes.
pub type Powered = Arc<Mutex<BTreeSet<IpAddr>>>;

/// What is otherwise from cluster to cluster.
#[derive(Clone, Default)]
pub struct Settings {
    /// The network out of which nodes get addresses for their Pods, if any.
    pub pod_network: Option<PodNetwork>,
    /// Duties that nobody does.
    pub switched_off: HashSet<String>,
    /// The endpoints of the API's Service.
    pub connected: Connected,
    /// How Pods are placed.
    pub scheduler: SchedulerOptions,
    /// What autoscalers hear from other API servers.
    pub measured: Arc<Measured>,
    /// When Pods of a dead machine are replaced, if before their tolerations end.
    pub replace_after: Option<Duration>,
    /// What the probes for that find.
    pub powered: Powered,
    /// Runs the fencing controller, and enforces `ReadWriteOnce`.
    pub protects_writers: bool,
    /// `failover.rebalance`.
    pub rebalances: bool,
    /// Whether Pods that cannot start are moved.
    pub replaces_stuck_pods: bool,
}

/// Stands for the API servers that offer metrics: values by metric, and by Pod
/// where each has its own.
#[derive(Default)]
pub struct Measured(Mutex<BTreeMap<String, BTreeMap<Option<String>, String>>>);

impl Measured {
    /// A metric, `GROUP/PATH`, has this value from now on, as a whole or for a Pod.
    pub fn set(&self, metric: String, pod: Option<String>, value: String) {
        self.0.lock().entry(metric).or_default().insert(pod, value);
    }
}

impl OutsideMetrics for Measured {
    fn get(&self, group: &str, path: &str) -> Option<Result<Arc<Value>, String>> {
        let document = self.0.lock().get(&format!("{group}/{path}")).map(|values| {
            let items = values.iter().map(|(pod, value)| json!({"describedObject": {"name": pod}, "value": value}));
            Arc::new(json!({"items": items.collect::<Value>()}))
        });
        Some(document.ok_or_else(|| "nobody measures this".to_owned()))
    }
}

/// Where nodes come in.
type Entrance = mpsc::UnboundedSender<std::io::Result<DuplexStream>>;

/// How a duty sees the store, and the way of its writes.
#[derive(Clone)]
pub struct Outlook {
    /// What it sees.
    pub store: Arc<dyn Store>,
    /// What it writes through.
    pub client: Arc<dyn Client>,
}

/// A duty with an outlook of its own.
struct Seeing {
    duty: Arc<dyn Duty>,
    outlook: Outlook,
}

#[async_trait]
impl Duty for Seeing {
    fn name(&self) -> &'static str {
        self.duty.name()
    }

    async fn run(&self, context: DutyContext) {
        let Outlook { store, client } = self.outlook.clone();
        self.duty.run(DutyContext { store, client, ..context }).await;
    }

    async fn stand_by(&self, _view: &View) {
        self.duty.stand_by(self.outlook.store.view()).await;
    }
}

/// See the module's documentation.
#[derive(Clone)]
pub struct Office {
    /// The way of all writes.
    pub pipeline: Arc<Pipeline>,
    entrance: Entrance,
}

impl Office {
    /// Opens one over a store, in the runtime in which this is called. Duties
    /// have the outlooks that `outlooks` makes of a client, in turn; there must
    /// be one.
    pub fn open(
        store: Arc<dyn Store>,
        masters: Arc<dyn barque_sessions::Masters>,
        settings: Settings,
        outlooks: impl FnOnce(PipelineClient) -> Vec<Outlook>,
    ) -> Self {
        let world = World::system();
        let registry = Arc::new(barque_api::kinds::builtin());
        let pipeline = Pipeline::new(Arc::clone(&store), registry, world.clone(), PipelineOptions::default());
        let pipeline = Arc::new(pipeline);
        let outlooks = outlooks(PipelineClient::new(Arc::clone(&pipeline)));
        let Outlook { store: seen, client } = outlooks[0].clone();
        let options = SessionOptions { cluster_id: "simulation".to_owned(), ..SessionOptions::default() };
        let sessions = SessionServer::new(seen, Arc::clone(&client), masters, options, world.clone());
        if settings.protects_writers {
            sessions.enforce_read_write_once();
        }
        let (entrance, connections) = mpsc::unbounded_channel();
        let known = InterceptedService::new(sessions.service(), |mut request: Request<()>| {
            request.extensions_mut().insert(Identity::NodeGroup(NODES.to_owned()));
            Ok::<_, Status>(request)
        });
        let router = tonic::transport::Server::builder().add_service(known);
        tokio::spawn(router.serve_with_incoming(UnboundedReceiverStream::new(connections)));

        let machines = MachineMonitor::new(sessions.liveness());
        if settings.replace_after.is_some() {
            let powered = Arc::clone(&settings.powered);
            tokio::spawn(Arc::clone(&machines).run_with(
                Arc::clone(store.view()),
                |_| true,
                move |address| std::future::ready(powered.lock().contains(&address.ip())),
            ));
        }
        let mut duties = duties(&pipeline, &sessions, machines, &settings);
        duties.push(sessions.duty());
        let seeing = duties.into_iter().zip(outlooks.iter().cycle());
        let seeing = seeing.map(|(duty, outlook)| Arc::new(Seeing { duty, outlook: outlook.clone() }) as _).collect();
        tokio::spawn(run_duties(store, client, world, seeing, settings.switched_off, CancellationToken::new()));
        Self { pipeline, entrance }
    }
}

/// Signs all that was approved, always with the same certificate.
struct Clerk;

impl CertificateAuthority for Clerk {
    fn sign(&self, _request: &Object, _now: Timestamp) -> Signed {
        Signed::Certificate(include_str!("certificate.pem").to_owned())
    }

    fn approves(&self, request: &Object) -> Option<&'static str> {
        (request.text(&["spec", "signerName"]) == "example.com/trusting").then_some("Nobody has to look at this.")
    }

    fn end(&self, _certificate: &str) -> Option<Timestamp> {
        None
    }
}

fn duties(
    pipeline: &Arc<Pipeline>,
    sessions: &SessionServer,
    liveness: Arc<dyn Liveness>,
    settings: &Settings,
) -> Vec<Arc<dyn Duty>> {
    let mut options = barque_controllers::Options::new("a certificate".to_owned(), liveness);
    options.nodes.replace_after = settings.replace_after;
    let kinds = Arc::clone(pipeline);
    options.registry = Arc::new(move || kinds.registry());
    options.usage = Some(sessions.usage());
    options.authority = Some(Arc::new(Clerk));
    options.nodeipam.networks.extend(settings.pod_network);
    options.outside_metrics = Arc::clone(&settings.measured) as _;
    let connected = Arc::clone(&settings.connected);
    options.live_masters = Arc::new(move || connected.lock().iter().cloned().collect());
    options.sign_token = Some(Arc::new(|_: &str, account: &str, _: &str, _: &str| Some(format!("token of {account}"))));
    let nodes = options.nodes.clone();
    let mut duties = barque_controllers::duties(options);
    if settings.protects_writers {
        let fencing = FencingOptions {
            heartbeat_period: Box::new(|count| SessionOptions::default().heartbeat_period(count)),
            epoch_of: Term::epoch,
            command: None,
        };
        duties.push(Arc::new(Fencing::new(fencing, nodes, sessions.liveness())));
        duties.push(barque_scheduler::duty(settings.scheduler.clone().enforce_read_write_once(true)));
    } else {
        duties.push(barque_scheduler::duty(settings.scheduler.clone()));
    }
    if settings.rebalances || settings.replaces_stuck_pods {
        let mut mover = barque_scheduler::moves::Mover::new(Arc::clone(&settings.scheduler.profiles));
        mover.rebalances = settings.rebalances;
        mover.replaces_stuck_pods = settings.replaces_stuck_pods;
        duties.push(Arc::new(mover));
    }
    duties
}

/// A group of masters, as its members know it.
pub struct Group(pub RaftStore);

/// Where nodes find a master.
pub fn address(id: MasterId) -> String {
    format!("master-{id}:1")
}

impl barque_sessions::Masters for Group {
    fn leader_address(&self) -> Option<String> {
        self.0.leadership().borrow().leader.map(address)
    }

    fn addresses(&self) -> Vec<String> {
        self.0.status().members.into_iter().map(|member| address(member.member.id)).collect()
    }
}

/// The masters as nodes know them; `find` gives who is at an address, if
/// somebody is. Without a cable they are always reached, and at once.
pub fn masters(
    addresses: Vec<String>,
    cable: Option<Arc<Cable>>,
    find: impl Fn(&str) -> Option<Office> + Clone + Send + Sync + 'static,
) -> Arc<Masters> {
    let dial = move |address: &str| {
        let (find, wanted, cable) = (find.clone(), address.to_owned(), cable.clone());
        let connector = tower::service_fn(move |_: Uri| {
            let (near, mut far) = duplex(PIPE);
            if let Some(cable) = &cable {
                let (entrance, behind) = duplex(PIPE);
                cable.connect(far, entrance);
                far = behind;
            }
            let entered = find(&wanted).is_some_and(|office| office.entrance.send(Ok(far)).is_ok());
            let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
            async move { if entered { Ok(TokioIo::new(near)) } else { Err(refused) } }
        });
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(AgentError::Tls)?;
        Ok(endpoint.connect_with_connector_lazy(connector))
    };
    Arc::new(Masters::dialing(Arc::new(dial), addresses, 1))
}
