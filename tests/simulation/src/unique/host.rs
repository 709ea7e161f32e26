//! A node's machine: its power, network, disk and agent process.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_agent::member::Member;
use barque_agent::node::{self, Machine};
use barque_agent::outbox::Outbox;
use barque_agent::runtime::PodRuntime;
use barque_agent::session::Session;
use barque_agent::state::StateFile;
use barque_api::fencing::WATCHDOG_CONDITION;
use barque_api::k8s_openapi::api::core::v1::{Node, NodeCondition};
use barque_api::machine::{self, MachineIdentity};
use barque_api::world::World;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::control_plane::ControlPlane;
use super::engine::Engine;
use super::lease;
use super::oracle::Writer;
use super::runtime::Runtime;
use super::store::ADDRESS;
use crate::cable::Cable;
use crate::{nodes, office};

/// From a reset by the watchdog to the start of the agent.
const REBOOT_TIME: Duration = Duration::from_secs(5);

/// An agent process. Dropping it kills it.
struct Agent {
    runtime: Arc<Runtime>,
    cable: Arc<Cable>,
    is_hung: bool,
    _tasks: JoinSet<()>,
}

/// A machine from its boot to its power cut.
struct Boot {
    instance: String,
    engine: Arc<Mutex<Engine>>,
    agent: Option<Agent>,
}

#[derive(Default)]
struct State {
    /// How often the machine was replaced.
    hardware: u32,
    /// How often the agent's state was lost.
    disk: u32,
    is_partitioned: bool,
    reboot_at: Option<Instant>,
    boot: Option<Boot>,
}

impl State {
    fn agent(&self) -> Option<&Agent> {
        self.boot.as_ref()?.agent.as_ref()
    }

    fn update_cable(&self) {
        if let Some(agent) = self.agent() {
            agent.cable.pull(self.is_partitioned || agent.is_hung);
        }
    }

    fn power_off(&mut self) {
        // Its connections fall silent; nobody closes them.
        if let Some(agent) = self.agent() {
            agent.cable.pull(true);
        }
        self.boot = None;
        self.reboot_at = None;
    }
}

/// See the module's documentation.
pub struct Host {
    /// The name of its Node.
    pub name: String,
    /// Held by the operation that acts on the machine, so that no other one boots it meanwhile.
    pub busy: tokio::sync::Mutex<()>,
    number: u32,
    directory: PathBuf,
    control_plane: Arc<ControlPlane>,
    state: Mutex<State>,
}

impl Host {
    /// A machine that is off, with its disks under `root`.
    pub fn new(number: u32, root: &Path, control_plane: Arc<ControlPlane>) -> Self {
        let name = format!("{}-{number}", office::NODES);
        let directory = root.join(&name);
        Self { name, busy: tokio::sync::Mutex::new(()), number, directory, control_plane, state: Mutex::default() }
    }

    /// Boots the machine and starts its agent, as far as they do not run.
    pub fn start(&self) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.reboot_at = None;
        let boot = state.boot.get_or_insert_with(|| Boot {
            instance: World::system().new_uid(),
            engine: Arc::default(),
            agent: None,
        });
        if boot.agent.is_none() {
            boot.agent = Some(self.spawn_agent(boot, state.hardware, state.disk));
        }
        state.update_cable();
    }

    fn spawn_agent(&self, boot: &Boot, hardware: u32, disk: u32) -> Agent {
        let cable = Cable::new(rand::random());
        let (link, control_plane) = (Arc::clone(&cable), Arc::clone(&self.control_plane));
        let masters = office::masters(vec![ADDRESS.to_owned()], Some(Arc::clone(&cable)), move |_| {
            (!link.is_pulled()).then(|| control_plane.master().office)
        });
        let file = StateFile::new(&self.directory.join(disk.to_string()), &self.name).expect("a state directory");
        let assignments = file.load().expect("a readable state file");
        let outbox = Arc::new(Outbox::default());
        let runtime = Arc::new(Runtime::new(Arc::clone(&boot.engine), Arc::clone(&outbox)));
        let node = self.node(&boot.instance, hardware);
        let member = Member::new(self.name.clone(), node, runtime.clone(), outbox, Some(file), assignments);
        let channel = masters.connect(ADDRESS).expect("a valid address");

        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&member).keep(CancellationToken::new()));
        tasks.spawn(Session::new(member, masters, None, true).run(CancellationToken::new()));
        tasks.spawn(lease::renew(Arc::clone(&runtime), channel, self.name.clone(), boot.instance.clone()));
        Agent { runtime, cable, is_hung: false, _tasks: tasks }
    }

    fn node(&self, instance: &str, hardware: u32) -> Node {
        let serial = format!("{:02x}:{hardware:02x}", self.number);
        let facts = Machine {
            cpu_milli: 4_000,
            memory: 16 << 30,
            storage: 100 << 30,
            architecture: "amd64".to_owned(),
            machine_id: format!("machine-{serial}"),
            system_uuid: format!("firmware-{serial}"),
            boot_id: instance.to_owned(),
            address: nodes::address(self.number).to_string(),
            hostname: self.name.clone(),
            ..Machine::default()
        };
        let now = World::system().now();
        let mut node = node::node(&barque_agent::Options::default(), &self.name, None, &facts, 10250, now);
        let macs = BTreeSet::from([format!("02:00:00:00:{serial}")]);
        let identity = MachineIdentity::new(facts.boot_id, facts.address, facts.system_uuid, macs);
        node.metadata.annotations.get_or_insert_default().insert(machine::ANNOTATION.to_owned(), identity.encode());
        let watchdog = NodeCondition {
            type_: WATCHDOG_CONDITION.to_owned(),
            status: "True".to_owned(),
            ..NodeCondition::default()
        };
        node.status.get_or_insert_default().conditions.get_or_insert_default().insert(0, watchdog);
        node
    }

    /// Cuts the power.
    pub fn power_off(&self) {
        self.state.lock().power_off();
    }

    /// Puts an empty machine with the same address in its place. It is off.
    pub fn replace(&self) {
        let mut state = self.state.lock();
        state.power_off();
        state.hardware += 1;
        state.disk += 1;
    }

    /// Kills the agent. Containers go on.
    pub fn kill_agent(&self) {
        if let Some(boot) = &mut self.state.lock().boot {
            boot.agent = None;
        }
    }

    /// The next agent starts without assignments.
    pub fn forget_assignments(&self) {
        self.state.lock().disk += 1;
    }

    /// Stops or continues the agent process.
    pub fn set_hung(&self, is_hung: bool) {
        let mut state = self.state.lock();
        if let Some(agent) = state.boot.as_mut().and_then(|boot| boot.agent.as_mut()) {
            agent.is_hung = is_hung;
        }
        state.update_cable();
    }

    /// Partitions the machine from the masters, or heals that. Its volumes stay reachable.
    pub fn set_partitioned(&self, is_partitioned: bool) {
        let mut state = self.state.lock();
        state.is_partitioned = is_partitioned;
        state.update_cable();
    }

    /// The agent learns that its Node was deleted.
    pub fn node_deleted(&self) {
        if let Some(agent) = self.state.lock().agent() {
            agent.runtime.node_deleted();
        }
    }

    /// Whether it is on, and not partitioned.
    pub fn is_reachable(&self) -> bool {
        let state = self.state.lock();
        state.boot.is_some() && !state.is_partitioned
    }

    /// Whether its agent runs nothing but what the masters of this epoch have assigned.
    pub fn obeys(&self, epoch: u32) -> bool {
        let state = self.state.lock();
        let runtime = state.agent().map(|agent| &agent.runtime);
        runtime.is_some_and(|runtime| runtime.obeyed_epoch() == Some(epoch) && !runtime.has_leftovers(&self.name))
    }

    /// Lets containers exit, the watchdog fire and the agent act.
    pub fn tick(&self, now: Instant) {
        let is_rebooted = self.state.lock().reboot_at.is_some_and(|at| at <= now);
        if is_rebooted {
            self.start();
        }
        let address = nodes::address(self.number);
        if self.is_reachable() {
            self.control_plane.powered.lock().insert(address);
        } else {
            self.control_plane.powered.lock().remove(&address);
        }
        let mut state = self.state.lock();
        let Some(boot) = &state.boot else { return };
        boot.engine.lock().reap(now);
        let is_overdue = boot.engine.lock().is_overdue(now);
        if is_overdue {
            tracing::info!(node = self.name, "the watchdog resets the machine");
            state.power_off();
            state.reboot_at = Some(now + REBOOT_TIME);
        } else if let Some(agent) = state.agent().filter(|agent| !agent.is_hung) {
            agent.runtime.reconcile(now);
        }
    }

    /// What writes on it now.
    pub fn writers(&self) -> Vec<Writer> {
        let state = self.state.lock();
        let Some(boot) = &state.boot else { return Vec::new() };
        let engine = boot.engine.lock();
        let writers = engine.containers.iter().map(|(uid, container)| Writer {
            workload: container.workload.clone(),
            node: self.name.clone(),
            pod: container.pod.clone(),
            uid: uid.clone(),
        });
        writers.collect()
    }
}
