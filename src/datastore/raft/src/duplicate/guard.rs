//! A running master's side: it refuses copies of its peers, and stops if it is one itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_store::MasterId;
use parking_lot::Mutex;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::metadata::MetadataMap;
use tracing::{error, warn};

use super::reports::Reports;
use super::{Duplicate, probe, step_down};
use crate::peers::introduction::Instance;
use crate::peers::link::Link;
use crate::store::Core;

/// Between two searches for its original by a master without links.
const PROBE_PERIOD: Duration = Duration::from_secs(10);

/// What a master knows about duplicates.
#[derive(Default)]
pub(crate) struct Guard {
    reports: Mutex<Reports>,
    /// Probes of its own address that arrived here.
    own_probes: AtomicU64,
    /// Set when this master turns out to be a copy.
    original: SetOnce<String>,
    /// Set once it has marked its data and reported itself.
    explanation: SetOnce<String>,
}

impl Guard {
    /// Where the original runs, if this master is a copy.
    pub fn original(&self) -> Option<&String> {
        self.original.get()
    }

    /// Completes, with the reason, when this master must exit because it is a copy.
    pub async fn stepped_down(&self) -> String {
        self.explanation.wait().await.clone()
    }

    /// The duplicates that reported to any member lately.
    pub fn duplicates(&self) -> Vec<Duplicate> {
        self.reports.lock().all(Instant::now())
    }

    /// Takes what the headers of a peer's description say.
    pub fn note_description(&self, link: &Link, headers: &MetadataMap) {
        link.set_instance(Instance::of_sender(headers));
        for duplicate in probe::duplicates(headers).into_iter().flatten() {
            self.reports.lock().note_relayed(duplicate, Instant::now());
        }
    }
}

/// Whether a caller is another process than the one that is connected as the same member.
/// Commands have no instance id.
fn is_second(caller: Option<Instance>, connected: Option<Instance>) -> bool {
    caller.zip(connected).is_some_and(|(caller, connected)| caller != connected)
}

impl Core {
    /// The link to another process that has the caller's identity.
    fn link_to_original(&self, sender: MasterId, caller: Option<Instance>) -> Option<Arc<Link>> {
        self.links.get(sender).filter(|link| is_second(caller, link.instance()))
    }

    /// Refuses a second process of a member. The caller may retry: the first may just have died.
    pub(crate) fn deny_duplicate(&self, sender: MasterId, caller: Option<Instance>) -> Result<(), Status> {
        match self.link_to_original(sender, caller) {
            Some(link) => Err(Status::unavailable(format!("master {sender} is connected at {}", link.address()))),
            None => Ok(()),
        }
    }

    /// Handles the headers of a request for this master's description. A caller is told that
    /// it is a copy only if the original responds after the caller did, so both run.
    pub(crate) async fn screen_describe(&self, sender: MasterId, headers: &MetadataMap) -> Result<(), Status> {
        if let Some(reported) = probe::duplicates(headers) {
            for duplicate in reported.into_iter().filter(|duplicate| duplicate.member == sender) {
                if self.guard.reports.lock().note_direct(duplicate.clone(), Instant::now()) {
                    warn!(member = %sender, original = %duplicate.original, copy = %duplicate.copy, "duplicate master");
                }
            }
            return Err(Status::already_exists(format!("this is a duplicate of master {sender}")));
        }
        let caller = Instance::of_sender(headers);
        if sender == self.id && caller.is_some() {
            self.guard.own_probes.fetch_add(1, Ordering::Relaxed);
        }
        let Some(link) = self.link_to_original(sender, caller) else { return Ok(()) };
        if self.ask(sender).await.is_none() {
            link.set_instance(None);
        }
        if is_second(caller, link.instance()) {
            Err(probe::refusal(sender, &link.address(), self.epoch))
        } else {
            Ok(())
        }
    }

    /// Adds the headers of this master's description. One that is stopping does not hold its place.
    pub(crate) fn sign_description(&self, headers: &mut MetadataMap) {
        let holds_place = !self.stop.is_cancelled() && self.guard.original().is_none();
        if let Some(instance) = self.links.introduction().instance.filter(|_| holds_place) {
            instance.put(headers);
        }
        probe::put_duplicates(headers, &self.guard.reports.lock().direct(Instant::now()));
    }

    /// Takes a peer's error, which may say that this master is a copy.
    pub(crate) fn note_refusal(&self, status: &Status) {
        if let Some(original) = probe::refused_for(status, self.epoch) {
            // The first refusal is enough.
            let _ = self.guard.original.set(original);
        }
    }

    /// Looks for the original without links: as the only member, or with data that were set aside.
    async fn search_original(&self, instance: Instance) {
        let (options, mut headers) = (self.links.options(), MetadataMap::new());
        instance.put(&mut headers);
        if let Some(address) = &options.address {
            // A copy of this process's memory has the same instance id, so count where the probe arrives.
            let before = self.guard.own_probes.load(Ordering::Relaxed);
            if probe::responds_at(options, address, self.epoch, headers.clone()).await
                && self.guard.own_probes.load(Ordering::Relaxed) == before
            {
                let _ = self.guard.original.set(address.clone());
            }
        }
        for peer in options.peers.iter().filter(|peer| peer.id != self.id) {
            if let Some(Err(status)) = probe::describe(options, peer.id, &peer.address, headers.clone()).await {
                self.note_refusal(&status);
            }
        }
    }
}

/// Runs until this master turns out to be a copy, and has it exit.
pub(crate) async fn run(core: Arc<Core>) {
    let Some(instance) = core.links.introduction().instance else { return };
    let search = async {
        while !core.stop.is_cancelled() {
            sleep(PROBE_PERIOD).await;
            if !core.stop.is_cancelled() && core.links.all().is_empty() {
                core.search_original(instance).await;
            }
        }
    };
    let original = tokio::select! {
        biased;
        original = core.guard.original.wait() => original.clone(),
        () = search => return,
    };
    error!(%original, "this master is a duplicate; shutting down");
    let explanation = step_down(core.links.options(), original).await;
    let _ = core.guard.explanation.set(explanation);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_instance_beside_a_connected_one_is_second() {
        let (first, other) = (Instance::from_bits(1), Instance::from_bits(2));
        assert!(is_second(other, first));
        assert!(!is_second(first, first));
        assert!(!is_second(other, None), "a restart ends the connection");
        assert!(!is_second(None, first), "a command");
    }

    #[test]
    fn an_instance_id_survives_its_header() {
        let (instance, mut headers) = (Instance::from_bits(u64::MAX), MetadataMap::new());
        assert_eq!(Instance::of_sender(&headers), None);
        instance.unwrap().put(&mut headers);
        assert_eq!(Instance::of_sender(&headers), instance);
    }
}
