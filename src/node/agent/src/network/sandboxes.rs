//! The network's steps in the life of a sandbox.

use std::path::PathBuf;
use std::time::Duration;

use barque_network::NetworkError;
use barque_network::attachments::{Attachment, HostPort};
use barque_network::records::Protocol;
use barque_process::tick;
use bollard::errors::Error;
use bollard::models::ContainerCreateBody;

use super::{Mode, Network, engine_error};
use crate::engine::labels;
use crate::engine::namespaces::is_mounted;
use crate::engine::reading::Reading;
use crate::pods::model::{Desired, Observed};
use crate::pods::ports::published;

/// How often attachments are compared with the engine's sandboxes.
const COLLECT_PERIOD: Duration = Duration::from_secs(10);

fn host_ports(desired: &Desired) -> Result<Vec<HostPort>, NetworkError> {
    let ports = published(desired.spec()).map(|(number, port)| {
        let address = port.host_ip.as_deref().filter(|it| !it.is_empty()).map(str::parse).transpose().ok()?;
        let protocol = Protocol::parse(port.protocol.as_deref())?;
        Some(HostPort {
            protocol,
            address,
            port: number.try_into().ok()?,
            target: port.container_port.try_into().ok()?,
        })
    });
    ports.collect::<Option<_>>().ok_or(NetworkError::HostPort)
}

impl Network {
    /// Gets ready for a new sandbox; returns whether it needs [`Self::attach`].
    pub async fn prepare(&self, desired: &Desired) -> Result<bool, NetworkError> {
        let synced = self.sync(false).await;
        if desired.host_network() || self.mode() == Mode::Docker {
            return Ok(false);
        }
        synced?;
        self.check_host_ports(desired, &host_ports(desired)?)?;
        Ok(true)
    }

    /// Whether NetworkPolicies are known to hold for a new sandbox. A CNI plugin may ignore them.
    pub fn enforces_policies(&self) -> bool {
        self.mode() == Mode::Barque
    }

    /// Takes a sandbox's networking away from Docker.
    pub fn claim(body: &mut ContainerCreateBody) {
        let host = body.host_config.get_or_insert_default();
        (host.network_mode, host.port_bindings, body.exposed_ports) = (Some("none".to_owned()), None, None);
        body.labels.get_or_insert_default().insert(labels::ATTACHED.to_owned(), "true".to_owned());
    }

    /// Connects a sandbox that has just started.
    pub async fn attach(&self, desired: &Desired, sandbox: &str) -> Result<(), NetworkError> {
        let attachment = Attachment {
            sandbox: sandbox.to_owned(),
            namespace: desired.namespace().to_owned(),
            name: desired.name().to_owned(),
            uid: desired.uid().to_owned(),
            host_ports: host_ports(desired)?,
            ..Attachment::default()
        };
        // Frees the Pod's address, if the network was not open yet when its old sandbox was found dead.
        self.detach(desired.uid(), Some(sandbox)).await;
        let netns = self.netns(sandbox).await?;
        self.node().ok_or(NetworkError::NotConfigured)?.add(attachment, &netns).await
    }

    async fn netns(&self, sandbox: &str) -> Result<PathBuf, NetworkError> {
        let path = self.engine.netns(sandbox).await.map_err(engine_error)?.filter(|path| path.exists());
        let message = "the sandbox has stopped, or its network namespace is not visible to the agent".to_owned();
        path.ok_or(NetworkError::Program { program: "Docker".to_owned(), message })
    }

    /// Disconnects a Pod's sandboxes, except one.
    pub async fn detach(&self, uid: &str, except: Option<&str>) {
        let is_due = |it: &Attachment| it.uid == uid && Some(it.sandbox.as_str()) != except;
        for attachment in self.node().map(|node| node.attachments(is_due)).unwrap_or_default() {
            self.delete(&attachment).await;
        }
    }

    async fn delete(&self, attachment: &Attachment) {
        let Some(node) = self.node() else { return };
        let _deleting = self.deletions.read().await;
        let netns = if attachment.cni.is_some() { self.netns(&attachment.sandbox).await.ok() } else { None };
        if let Err(error) = node.del(attachment, netns.as_deref()).await {
            tracing::warn!(%error, pod = attachment.name, "cannot tear down a Pod's network; will retry");
        }
    }

    /// Looks at a Pod's containers. Dead sandboxes lose their addresses, and one whose
    /// set-up was interrupted is ended before anything can start in it.
    pub(crate) async fn read(&self, desired: &Desired, known: &Observed) -> Result<Reading, Error> {
        let (engine, uid) = (&self.engine, desired.uid());
        let mut reading = engine.read(uid, known).await?;
        // A sandbox that was started by hand must not pass for the Pod's, and cost the real one its address.
        if !reading.revived.is_empty() {
            return Ok(reading);
        }
        let seen = &reading.seen;
        if let Some(sandbox) = seen.live_sandbox().filter(|it| it.ips.is_empty() && !desired.host_network())
            && (is_mounted(&sandbox.id)
                || engine
                    .find(&[(labels::UID, uid), (labels::ATTACHED, "true")])
                    .await?
                    .iter()
                    .any(|it| it.id == sandbox.id))
        {
            if seen.containers.is_empty() {
                engine.remove(&sandbox.id).await?;
            } else {
                engine.kill(&sandbox.id, "SIGKILL").await?;
            }
            reading = engine.read(uid, known).await?;
        }
        self.detach(uid, reading.seen.live_sandbox().map(|sandbox| sandbox.id.as_str())).await;
        Ok(reading)
    }

    /// Frees what no Pod's worker did, and replaces sandboxes that lost their network.
    pub(super) async fn collect_garbage(&self) {
        loop {
            tick::sleep(COLLECT_PERIOD).await;
            if let Err(error) = self.collect().await {
                tracing::debug!(%error, "cannot compare attachments with sandboxes");
            }
        }
    }

    async fn collect(&self) -> Result<(), NetworkError> {
        let Some(node) = self.node() else { return Ok(()) };
        // Taken first: a sandbox runs before it is attached.
        let attachments = node.attachments(|_| true);
        let sandboxes = if attachments.iter().all(|it| is_mounted(&it.sandbox)) {
            Vec::new()
        } else {
            self.engine.find(&[(labels::ATTACHED, "true")]).await.map_err(engine_error)?
        };
        for attachment in attachments {
            // Its Pod's worker may delete it at any time, and another Pod may get its addresses.
            let is_recorded = || !node.attachments(|it| it.sandbox == attachment.sandbox).is_empty();
            let is_live = if is_mounted(&attachment.sandbox) {
                self.engine.netns(&attachment.sandbox).await.map_err(engine_error)?.is_some()
            } else {
                sandboxes.iter().any(|it| it.running && it.id == attachment.sandbox)
            };
            if !is_live {
                if is_recorded() {
                    self.delete(&attachment).await;
                    (self.wake)(&attachment.uid);
                }
            } else if !node.is_intact(&attachment).await? {
                // Wait for deletions under way: a Pod that stops loses its interface before its sandbox.
                drop(self.deletions.write().await);
                if !is_recorded() {
                    continue;
                }
                tracing::warn!(pod = attachment.name, "Pod lost its interface or podCIDR; recreating its sandbox");
                self.engine.kill(&attachment.sandbox, "SIGKILL").await.map_err(engine_error)?;
                (self.wake)(&attachment.uid);
            }
        }
        Ok(())
    }
}
