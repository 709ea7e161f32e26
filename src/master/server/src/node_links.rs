//! Works around broken links between masters and nodes: asks the other masters to
//! probe silent machines, relays sessions, and reports both to the other members.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_master_core::member_endpoint::member_endpoint;
use barque_master_core::sessions::Group;
use barque_model::member::MemberRole;
use barque_pki::certificates::Certificates;
use barque_proto::v1::ProbeRequest;
use barque_proto::v1::probes_client::ProbesClient;
use barque_raft::{NodeLinks, RaftStore};
use barque_raft_model::options::Member;
use barque_sessions::{MachineMonitor, ProbeService, RelayService};
use barque_store::Store;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Channel;
use tracing::warn;

/// The relay learns who leads, and Raft the state of the links, with each round of probes, which saves a timer.
/// This is a little longer than a round, and applies until a starting master begins to probe.
const ROUND_TIMEOUT: Duration = Duration::from_millis(275);
/// For connecting to another master, and for a whole indirect probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Older channels are replaced: members and certificates change, and a connection may hang after a partition.
const MAX_CHANNEL_AGE: Duration = Duration::from_secs(10);

/// Adds the probe and relay services to the cluster port's routes, and runs until `shutdown`.
pub fn start(
    routes: Routes,
    store: &RaftStore,
    machines: &Arc<MachineMonitor>,
    certificates: &Certificates,
    shutdown: &CancellationToken,
) -> Routes {
    let peers = Peers { store: store.clone(), certificates: certificates.clone(), channels: Mutex::default() };
    machines.probe_indirectly_with(Box::new(move |address: SocketAddr| peers.probe(address)));
    let (leader, followed) = watch::channel(None);
    let relay = RelayService::new(Arc::clone(store.view()), followed);
    let probes = ProbeService::server(Arc::clone(machines), Arc::new(Group(store.clone())));
    let routes = routes.add_service(relay.server()).add_service(probes);
    let reporting = report(store.clone(), Arc::clone(machines), relay, leader);
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(reporting));
    routes
}

async fn report(
    store: RaftStore,
    machines: Arc<MachineMonitor>,
    relay: RelayService,
    leader: watch::Sender<Option<String>>,
) {
    loop {
        let _ = timeout(ROUND_TIMEOUT, machines.next_round()).await;
        let status = store.status();
        let leading = status.members.iter().find(|it| it.connected && Some(it.member.id) == status.leader);
        let address = leading.map(|it| it.member.address.clone());
        if *leader.borrow() != address {
            leader.send_replace(address);
        }
        let reach = machines.reach();
        let isolated = reach.is_isolated();
        store.set_node_links(NodeLinks { unreachable: reach.unreachable, relayed: relay.nodes(), isolated });
    }
}

/// The other masters, except witnesses, which know no nodes.
struct Peers {
    store: RaftStore,
    certificates: Certificates,
    /// With the time when they were created.
    channels: Mutex<Option<(Instant, Vec<Channel>)>>,
}

impl Peers {
    /// Completes at the first response of the machine, so a dead master delays nothing.
    fn probe(&self, address: SocketAddr) -> BoxFuture<'static, bool> {
        let probes: FuturesUnordered<_> = self.channels().into_iter().map(|peer| probe_from(peer, address)).collect();
        probes.any(std::future::ready).boxed()
    }

    fn channels(&self) -> Vec<Channel> {
        let mut cached = self.channels.lock();
        cached.take_if(|(created, _)| created.elapsed() > MAX_CHANNEL_AGE);
        let (_, channels) = cached.get_or_insert_with(|| {
            let mut members = self.store.members();
            members.retain(|member| member.id != self.store.id() && member.role != MemberRole::Witness);
            (Instant::now(), members.iter().filter_map(|member| self.connect(member)).collect())
        });
        channels.clone()
    }

    fn connect(&self, member: &Member) -> Option<Channel> {
        match member_endpoint(&self.certificates, member) {
            Ok(endpoint) => Some(endpoint.connect_timeout(PROBE_TIMEOUT).connect_lazy()),
            Err(error) => {
                warn!(member = member.name, %error, "cannot ask a master to probe nodes");
                None
            }
        }
    }
}

async fn probe_from(peer: Channel, address: SocketAddr) -> bool {
    let mut client = ProbesClient::new(peer);
    let reply = timeout(PROBE_TIMEOUT, client.probe(ProbeRequest { address: address.to_string() })).await;
    matches!(reply, Ok(Ok(reply)) if reply.get_ref().answered)
}
