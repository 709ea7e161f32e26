//! Sets up a Pod's sandbox and its network.

use super::*;

/// The label of Pods that must not run without their NetworkPolicy.
const CONFINED: &str = "barque.dev/confined";
const NOT_ENFORCED: &str = "the Pod is confined by a NetworkPolicy, which this node enforces only on Barque's Pod network; \
    move the cluster to it, or apply the Compose file with --waive networks (for `none`, --waive network_mode)";

impl Worker {
    pub(super) async fn create_sandbox(&mut self, desired: &Desired, attempt: u32, changed: bool) {
        if changed {
            let text = "Pod sandbox changed, it will be killed and re-created.";
            self.tell(desired, "Normal", "SandboxChanged", text, "");
        }
        let created = async {
            self.create_cgroup(desired).await?;
            self.try_sandbox(desired, attempt).await
        }
        .await;
        match created {
            Ok(()) => self.memory.sandbox = None,
            Err(problem) => {
                let text = format!("Failed to create pod sandbox: {problem}");
                self.tell(desired, "Warning", "FailedCreatePodSandBox", &text, "");
                let waiting = Waiting { reason: "FailedCreatePodSandBox".to_owned(), message: text };
                self.memory.sandbox = Some(Failure::after(self.memory.sandbox.as_ref(), waiting, self.now(), SETUP));
            }
        }
    }

    pub(super) async fn try_sandbox(&self, desired: &Desired, attempt: u32) -> Result<(), String> {
        let engine = &self.shared.engine;
        if let Some(class) = desired.spec().runtime_class_name.as_ref().filter(|_| desired.runtime_handler.is_none()) {
            return Err(format!("RuntimeClass {class:?} not found"));
        }
        let image = pause::id(&engine.docker, &self.shared.architecture).await.map_err(|error| match &error {
            pause::PauseError::Engine(source) => format!("{error}: {}", message(source)),
            pause::PauseError::Architecture(_) => error.to_string(),
        })?;
        let mounted: Vec<(String, String)> = volumes::left_to_engine(&engine.data_dir, desired)
            .into_iter()
            .map(|(v, _)| (volumes::name_at_engine(desired.uid(), &v.name), format!("/volumes/{}", v.name)))
            .collect();
        let start_time = self.memory.start_time.unwrap_or_else(|| self.now());
        let network = match self.shared.network.get() {
            Some(network) if network.prepare(desired).await.map_err(|error| error.to_string())? => Some(network),
            _ => None,
        };
        let is_confined = desired.pod.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(CONFINED));
        if is_confined && !network.is_some_and(|network| network.enforces_policies()) {
            return Err(NOT_ENFORCED.to_owned());
        }
        let site = self.shared.site.read().clone();
        let mut body = create::sandbox(&site, desired, attempt, start_time, &mounted).map_err(|error| error.0)?;
        // Metrics name the image by this label.
        body.labels.get_or_insert_default().insert(labels::IMAGE.to_owned(), pause::IMAGE.to_owned());
        body.image = Some(image);
        if network.is_some() {
            Network::claim(&mut body);
        }
        let id = self.create(desired, labels::SANDBOX, attempt, body).await.map_err(|error| message(&error))?;
        if !self.may_start(desired, &id) {
            return engine.remove(&id).await.map_err(|error| message(&error));
        }
        let mut started = self
            .shared
            .timed("run_podsandbox", self.start_created(desired, &id))
            .await
            .map_err(|error| message(&error));
        if let Some(network) = network.filter(|_| started.is_ok()) {
            started = network.attach(desired, &id).await.map_err(|error| error.to_string());
        }
        if started.is_err() {
            self.detach(desired).await;
            // A sandbox that never ran would count as one that died.
            if let Err(error) = engine.remove(&id).await {
                tracing::warn!(container = id, error = message(&error), "cannot remove failed sandbox");
            }
        }
        started
    }

    pub(super) async fn detach(&self, desired: &Desired) {
        if let Some(network) = self.shared.network.get() {
            network.detach(desired.uid(), None).await;
        }
    }
}
