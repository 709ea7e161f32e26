//! Simulated nodes: the agent that ships, over pipes instead of sockets.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use barque_agent::assignments::Assignments;
use barque_agent::member::Member;
use barque_agent::node::{self, Machine};
use barque_agent::options::SimulatedOptions;
use barque_agent::outbox::Outbox;
use barque_agent::session::Session;
use barque_agent::simulated::SimulatedRuntime;
use barque_api::world::World;
use barque_node_client::masters::Masters;
use tokio_util::sync::CancellationToken;

use crate::office::NODES;

/// 10.64.0.1: a block of 256 addresses for each node begins here.
const POD_ADDRESSES: u32 = 0x0a40_0001;

/// What a node is like.
#[derive(Debug, Clone, Default)]
pub struct Shape {
    /// Processors.
    pub cpus: u32,
    /// Its zone, if it has one.
    pub zone: Option<String>,
    /// How long a container takes to start (ms).
    pub start_delay_ms: u64,
}

/// The address of a node's machine.
pub fn address(number: u32) -> IpAddr {
    [192, 0, 2, (number % 250 + 1) as u8].into()
}

/// Starts a node, with nothing on it, until the token that this gives is
/// cancelled.
pub fn start(number: u32, shape: &Shape, masters: &Arc<Masters>) -> CancellationToken {
    start_with(number, shape, masters, SimulatedOptions::default()).1
}

/// The same with options for its runtime. Also returns its agent.
pub fn start_with(
    number: u32,
    shape: &Shape,
    masters: &Arc<Masters>,
    options: SimulatedOptions,
) -> (Arc<Member>, CancellationToken) {
    let world = World::system();
    let name = format!("{NODES}-{number}");
    let simulated = SimulatedOptions {
        start_delay_min_ms: shape.start_delay_ms,
        start_delay_max_ms: shape.start_delay_ms,
        pod_address_base: Ipv4Addr::from(POD_ADDRESSES + number * 256),
        ..options
    };
    let machine = Machine {
        cpu_milli: i64::from(shape.cpus) * 1000,
        memory: 16 << 30,
        storage: 100 << 30,
        architecture: "amd64".to_owned(),
        address: address(number).to_string(),
        hostname: name.clone(),
        ..Machine::default()
    };
    let object =
        node::node(&barque_agent::Options::default(), &name, shape.zone.as_deref(), &machine, 10250, world.now());
    let power = CancellationToken::new();
    let runtime = SimulatedRuntime::new(simulated, world);
    let outbox = Arc::new(Outbox::default());
    runtime.add_node(&name, Arc::clone(&outbox), machine.address);
    tokio::spawn(Arc::clone(&runtime).run(power.clone()));
    let member = Member::new(name, object, runtime, outbox, None, Assignments::default());
    tokio::spawn(Session::new(Arc::clone(&member), Arc::clone(masters), None, true).run(power.clone()));
    (member, power)
}
