//! Keeps a Pod's volumes and tokens up to date.

use super::*;

impl Worker {
    pub(super) async fn refresh_tokens(&mut self, desired: &Desired) -> Result<(), String> {
        if !self.tokens.is_due(desired, Instant::now()) {
            return Ok(());
        }
        let source = self.shared.tokens.get().ok_or_else(|| "there is nobody to ask for a token".to_owned())?;
        let node = self.shared.site.read().node.clone();
        self.tokens.refresh(source.as_ref(), &node, desired, Instant::now()).await
    }

    pub(super) async fn write_volumes(&mut self, desired: &Desired) {
        let mut facts = self.shared.facts.clone();
        facts.pod_ips = self.seen.live_sandbox().map(|sandbox| sandbox.ips.clone()).unwrap_or_default();
        let tokens = self.refresh_tokens(desired).await;
        facts.tokens = self.tokens.by_wish();
        let (data_dir, pod) = (self.shared.engine.data_dir.clone(), desired.clone());
        let written = tokio::task::spawn_blocking(move || volumes::write(&data_dir, &pod, &facts)).await;
        let mut problem = match (tokens, written) {
            (Err(problem), _) => Some(problem),
            (Ok(()), Ok(Ok(()))) => None,
            (Ok(()), Ok(Err(error))) => Some(error.to_string()),
            (Ok(()), Err(error)) => Some(error.to_string()),
        };
        for (volume, options) in volumes::mounted_by_engine(desired) {
            let name = volumes::name_at_engine(desired.uid(), &volume.name);
            if let Err(error) = self.shared.engine.create_volume(&name, desired.uid(), options).await {
                problem = Some(format!("MountVolume.SetUp failed for volume {:?} : {}", volume.name, message(&error)));
            }
        }
        if let Err(error) =
            images::prepare(&self.shared.engine, &self.shared.images, desired, self.desired.clone()).await
        {
            problem = Some(error.to_string());
        }
        let previous = std::mem::take(&mut self.memory.volumes);
        self.memory.volumes = match problem {
            None => Volumes::Ready(desired.key),
            Some(text) => {
                self.tell(desired, "Warning", "FailedMount", &text, "");
                let usable = previous.usable();
                let before = match &previous {
                    Volumes::Failed { failure, .. } => Some(failure),
                    _ => None,
                };
                let waiting = Waiting { reason: "FailedMount".to_owned(), message: text };
                let failure = Failure::after(before, waiting, self.now(), SETUP);
                Volumes::Failed { failure, usable, key: desired.key }
            }
        };
    }
}
