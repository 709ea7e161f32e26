//! Watches the ports that other programs on the machine serve. The leader gets them as a condition, and
//! gives no Service such a port here. Host ports need no leader, so they are checked in this module.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_network::NetworkError;
use barque_network::attachments::HostPort;
use barque_network::host::listeners::{Container, Listener, Report, Scanner, Socket, foreign};
use barque_network::records::Protocol;
use barque_process::{blocking, files, tick};
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State, PortSummary};
use bollard::query_parameters::{EventsOptionsBuilder, ListContainersOptions};
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::{Network, engine_error, report_at_once};
use crate::engine::{self, labels};
use crate::member::Member;
use crate::pods::model::Desired;
use crate::state::network_directory;

/// Between looks at the sockets, which cause no event. Containers do.
const SCAN_PERIOD: Duration = Duration::from_secs(2);
/// For the engine's list of containers.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// Keeps the last report over a reboot, after which the agent may start before the other programs.
const FILE: &str = "listeners";
/// Keeps [`Listeners::shadowed`], as JSON.
const SHADOWED_FILE: &str = "shadowed-ports";
const COMPOSE_PROJECT: &str = "com.docker.compose.project";

/// What the agent knows of them.
#[derive(Default)]
pub(super) struct Listeners {
    /// With those on loopback, and those that have just gone. `None` until they have been read.
    pub(super) found: watch::Sender<Option<Arc<[Listener]>>>,
    /// Host ports that Pods here have had in front of a listener. Their successors get them too.
    shadowed: Mutex<BTreeSet<(Protocol, u16)>>,
}

/// The ports that other programs, and other containers of the engine at `socket`, serve on this machine.
///
/// # Errors
/// When the kernel's tables or the engine's containers cannot be read.
pub async fn foreign_listeners(socket: &str) -> Result<Vec<Listener>, NetworkError> {
    let read = async {
        let docker = engine::connect(socket)
            .await
            .map_err(|error| NetworkError::Program { program: "Docker".to_owned(), message: error.to_string() })?;
        Reader::default().read(&docker).await
    };
    timeout(LIST_TIMEOUT, read).await.map_err(|_| engine_error(Error::RequestTimeoutError))?
}

/// Asks the engine only when something has changed.
#[derive(Default)]
struct Reader {
    scanner: Scanner,
    containers: Option<Vec<Container>>,
    /// The sockets just before `containers` were listed; `None` if those are out of date.
    listed_with: Option<Vec<Socket>>,
}

impl Reader {
    async fn read(&mut self, docker: &Docker) -> Result<Vec<Listener>, NetworkError> {
        let mut sockets = blocking::in_place(|| self.scanner.scan())?;
        if self.listed_with.as_ref() != Some(&sockets) {
            match containers(docker).await {
                Ok(listed) => (self.containers, self.listed_with) = (Some(listed), Some(sockets)),
                // Containers outlast an outage of the engine, or return after it.
                Err(error) if self.containers.is_some() => {
                    tracing::debug!(error = engine::message(&error), "cannot list containers; keeping their ports");
                }
                Err(error) => return Err(engine_error(error)),
            }
            // Otherwise the socket of a container that has just stopped would pass for that of a process.
            sockets = blocking::in_place(|| self.scanner.scan())?;
        }
        Ok(foreign(&sockets, self.containers.as_deref().unwrap_or_default()))
    }
}

/// Writes `text` unless the file is known to have it as `saved`.
fn save(file: &Path, saved: &mut String, text: String) {
    if *saved == text {
        return;
    }
    let (path, content) = (file.to_owned(), text.clone());
    let write = move || files::write(&path, content.as_bytes()).map_err(io::Error::other);
    match blocking::write_within(file, blocking::WRITE_TIMEOUT, write) {
        Ok(()) => *saved = text,
        // The directory comes with the node's first assignment.
        Err(error) => tracing::debug!(%error, "cannot save the listeners; will retry"),
    }
}

async fn containers(docker: &Docker) -> Result<Vec<Container>, Error> {
    let all = ListContainersOptions { all: true, ..ListContainersOptions::default() };
    let listed = timeout(LIST_TIMEOUT, docker.list_containers(Some(all))).await;
    Ok(listed.map_err(|_| Error::RequestTimeoutError)??.into_iter().map(container).collect())
}

fn container(summary: ContainerSummary) -> Container {
    let published = |port: PortSummary| -> Option<(Protocol, IpAddr, u16)> {
        let protocol = Protocol::parse(Some(&port.typ?.to_string().to_uppercase()))?;
        let address = port.ip.and_then(|ip| ip.parse().ok()).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        Some((protocol, address, port.public_port?))
    };
    let (names, mut labeled) = (summary.names.unwrap_or_default(), summary.labels.unwrap_or_default());
    // A link adds a name of the form `/other/alias`.
    let name = names.iter().map(|name| name.trim_start_matches('/')).find(|name| !name.contains('/'));
    let id = summary.id.unwrap_or_default();
    Container {
        name: name.map_or_else(|| id.clone(), str::to_owned),
        id,
        is_barque: labeled.contains_key(labels::UID),
        project: labeled.remove(COMPOSE_PROJECT),
        is_stopped: matches!(summary.state, Some(State::CREATED | State::EXITED | State::DEAD)),
        published: summary.ports.into_iter().flatten().filter_map(published).collect(),
    }
}

/// Whether a host port's rules would take a listener's clients. Of loopback they take only `127.0.0.1`, so a
/// Pod can serve DNS beside systemd-resolved.
fn shadows(port: &HostPort, listener: &Listener) -> bool {
    let is_at_address = match port.address.filter(|address| !address.is_unspecified()) {
        Some(address) => listener.answers_at(address),
        None => !listener.address.is_loopback() || listener.address == Ipv4Addr::LOCALHOST,
    };
    is_at_address && listener.has((port.protocol, port.port))
}

impl Network {
    /// Returns once the condition is set, so that no leader sees the node ready without it.
    pub(super) async fn start_listeners(self: &Arc<Self>, member: &Arc<Member>) {
        report_at_once(member, Report::Unknown("the agent has not read them yet".to_owned()).condition());
        let (network, member, mut found) = (Arc::clone(self), Arc::clone(member), self.listeners.found.subscribe());
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            let changed = Notify::new();
            tokio::join!(network.watch_listeners(&member, &changed), network.watch_containers(&changed));
        }));
        // Heartbeats matter more, and the node gets no new port meanwhile.
        let _ = timeout(super::START_TIMEOUT, found.changed()).await;
    }

    async fn watch_listeners(&self, member: &Member, containers_changed: &Notify) {
        let [file, shadowed_file] =
            [FILE, SHADOWED_FILE].map(|name| network_directory(&self.options.data_dir).join(name));
        // A new node has neither. If one cannot be read, only the memory of who was first is lost.
        let [mut saved, mut saved_shadowed] =
            [&file, &shadowed_file].map(|file| std::fs::read_to_string(file).unwrap_or_default());
        *self.listeners.shadowed.lock() = serde_json::from_str(&saved_shadowed).unwrap_or_default();
        let (mut reader, mut known, mut reported) = (Reader::default(), Report::from_message(&saved), None);
        loop {
            let read = reader.read(&self.engine.docker).await;
            let (report, found) = match read {
                Ok(mut all) => {
                    let containers = reader.containers.as_deref().unwrap_or_default();
                    known = Report::new(&all).with_localhost(&all).after(
                        &known,
                        containers,
                        self.engine.world.now().as_second(),
                    );
                    all.extend(known.listeners().iter().filter(|it| it.gone_since.is_some()).cloned());
                    self.remember_shadowed(&all);
                    (known.clone().without_localhost(), Some(Arc::<[Listener]>::from(all)))
                }
                Err(error) => (Report::Unknown(error.to_string()), None),
            };
            if reported.as_ref() != Some(&report) {
                report_at_once(member, report.condition());
                reported = Some(report);
            }
            self.listeners.found.send_if_modified(|held| std::mem::replace(held, found) != *held);
            save(&file, &mut saved, known.condition().message.unwrap_or_default());
            let shadowed = serde_json::json!(*self.listeners.shadowed.lock()).to_string();
            save(&shadowed_file, &mut saved_shadowed, shadowed);
            tokio::select! {
                () = containers_changed.notified() => reader.listed_with = None,
                () = tick::sleep(SCAN_PERIOD) => {}
            }
        }
    }

    /// Without the userland proxy, a published port need not have a listening socket.
    async fn watch_containers(&self, changed: &Notify) {
        let filters = HashMap::from([("type", vec!["container"]), ("event", vec!["start", "die", "destroy"])]);
        loop {
            let since = self.engine.world.now().as_second().to_string();
            let options = EventsOptionsBuilder::new().since(&since).filters(&filters).build();
            let mut events = Box::pin(self.engine.docker.events(Some(options)));
            changed.notify_one();
            while let Some(Ok(event)) = events.next().await {
                if !event.actor.and_then(|actor| actor.attributes).is_some_and(|all| all.contains_key(labels::UID)) {
                    changed.notify_one();
                }
            }
            tick::sleep(SCAN_PERIOD).await;
        }
    }

    fn remember_shadowed(&self, listeners: &[Listener]) {
        let attachments = self.node().map(|node| node.attachments(|it| !it.host_ports.is_empty())).unwrap_or_default();
        let ports = attachments.iter().flat_map(|attachment| &attachment.host_ports);
        let ports = ports.filter(|port| listeners.iter().any(|listener| shadows(port, listener)));
        let mut shadowed = self.listeners.shadowed.lock();
        shadowed.retain(|port| listeners.iter().any(|listener| listener.has(*port)));
        shadowed.extend(ports.map(|port| (port.protocol, port.port)));
    }

    /// Refuses a sandbox whose host port another program serves, as Docker does. A Pod that has run
    /// here keeps its ports: after a reboot the other program may start first.
    pub(super) fn check_host_ports(&self, desired: &Desired, ports: &[HostPort]) -> Result<(), NetworkError> {
        if ports.is_empty() || has_run(desired) {
            return Ok(());
        }
        let listeners = self.listeners.found.borrow().clone().ok_or(NetworkError::ListenersUnknown)?;
        let created = desired.pod.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        let shadowed = self.listeners.shadowed.lock();
        for port in ports.iter().filter(|port| !shadowed.contains(&(port.protocol, port.port))) {
            if let Some(listener) =
                listeners.iter().find(|listener| shadows(port, listener) && listener.excludes(created))
            {
                let (protocol, owner) = (port.protocol, listener.owner.clone());
                return Err(NetworkError::HostPortInUse { port: port.port, protocol, owner });
            }
        }
        Ok(())
    }
}

fn has_run(desired: &Desired) -> bool {
    let Some(status) = &desired.pod.status else { return false };
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    containers
        .any(|it| it.container_id.is_some() || it.last_state.as_ref().is_some_and(|last| last.terminated.is_some()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn listeners(address: &str) -> Vec<Listener> {
        let summary = json!({
            "Id": "1", "Names": ["/proxy/web", "/shop-web-1"], "Labels": {COMPOSE_PROJECT: "shop"},
            "Ports": [{"IP": address, "PrivatePort": 80, "PublicPort": 53, "Type": "tcp"}, {"PrivatePort": 81, "Type": "tcp"}],
        });
        foreign(&[], &[container(serde_json::from_value(summary).unwrap())])
    }

    #[test]
    fn a_published_port_needs_no_socket() {
        let found: Vec<_> = listeners("0.0.0.0").iter().map(|it| format!("{:?} {}", it.ports, it.owner)).collect();
        assert_eq!(found, ["53..=53 the container shop-web-1 of the Compose project shop"]);
    }

    #[test]
    fn a_host_port_shadows_a_listener_at_its_addresses() {
        for (host_ip, bound, expected) in [
            ("", "0.0.0.0", true),
            ("", "10.0.0.1", true),
            ("", "127.0.0.1", true),
            ("", "127.0.0.53", false),
            ("10.0.0.1", "0.0.0.0", true),
            ("10.0.0.1", "10.0.0.2", false),
        ] {
            let port = HostPort { protocol: Protocol::Tcp, address: host_ip.parse().ok(), port: 53, target: 53 };
            assert_eq!(shadows(&port, &listeners(bound)[0]), expected, "{host_ip} {bound}");
        }
    }
}
