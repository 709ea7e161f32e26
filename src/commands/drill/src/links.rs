//! What must hold behind a one-way firewall, and on a link with low bandwidth.
//!
//! The drill's load cannot judge these faults. Its clients move to any master that responds, so a leader
//! that serves alone would satisfy them, and their objects are small.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Attempt, Remote, RemoteArgs, RemoteError};
use barque_api::validation::Fields as _;
use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::victims::{Master, Means};

/// For each master outside the firewall to take a write: 5 s, and as much again for a busy machine.
pub const SERVING_TIMEOUT: Duration = Duration::from_secs(10);
/// For one small write, which may be stuck on its way to the former leader.
const SMALL_WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// A large object needs 0.7 s for each copy that a master sends.
const LARGE_WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const LARGE_WRITES: usize = 3;
const LARGE_BYTES: usize = 900_000;

/// The writes that judge one round. Most faults have none.
pub struct Probes {
    means: Means,
    /// Of Secrets, since the drill's watchers would get a copy of each ConfigMap.
    path: String,
    masters: Vec<(String, Remote)>,
}

/// The masters that must take writes during a fault.
fn must_serve<'a>(means: Means, members: &'a [Master], victims: &[Master]) -> Vec<&'a Master> {
    let is_spared = |member: &Master| victims.iter().all(|victim| victim.name != member.name);
    let is_judged = |member: &Master| means == Means::LOW_BANDWIDTH || (means.blocks_calls() && is_spared(member));
    members.iter().filter(|member| member.serves() && is_judged(member)).collect()
}

/// The violation, if the term has changed during a fault that is no reason for an election.
pub fn needless_election(means: Means, before: u64, after: u64) -> Option<String> {
    (means == Means::LOW_BANDWIDTH && after != before)
        .then(|| format!("needless-election: the term went from {before} to {after}"))
}

/// A Secret of about this size that does not compress with LZ4.
fn secret(bytes: usize) -> Value {
    let mut payload = String::with_capacity(bytes);
    while payload.len() < bytes {
        // Hexadecimal digits are valid base64.
        payload.push_str(&format!("{:016x}", rand::random::<u64>()));
    }
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "probe-"}, "data": {"payload": payload}})
}

impl Probes {
    /// Prepares the clients, before the fault begins.
    pub fn new(
        args: &RemoteArgs,
        namespace: &str,
        means: Means,
        members: &[Master],
        victims: &[Master],
    ) -> Result<Self, RemoteError> {
        let mut masters = Vec::new();
        for member in must_serve(means, members, victims) {
            let remote = Remote::open(&RemoteArgs { server: Some(member.url.clone()), ..args.clone() })?;
            masters.push((member.name.clone(), remote));
        }
        Ok(Self { means, path: format!("/api/v1/namespaces/{namespace}/secrets"), masters })
    }

    /// Writes while the fault is on, and returns the violations.
    pub async fn run(&self) -> Vec<String> {
        if self.means == Means::LOW_BANDWIDTH {
            for turn in 0..LARGE_WRITES {
                if let Some((name, remote)) = self.masters.get(turn % self.masters.len().max(1))
                    && let Some(violation) = self.write_large(name, remote).await
                {
                    return vec![violation];
                }
            }
            return Vec::new();
        }
        let mut waits = Vec::new();
        for (name, remote) in &self.masters {
            waits.push(self.wait_for_write(name, remote));
        }
        join_all(waits).await.into_iter().flatten().collect()
    }

    async fn wait_for_write(&self, name: &str, remote: &Remote) -> Option<String> {
        let (object, mut pace) = (secret(0), Pace::quick());
        let written = timeout(SERVING_TIMEOUT, async {
            loop {
                let attempt = remote.attempt(Method::POST, &self.path, Some(&object), SMALL_WRITE_TIMEOUT).await;
                if matches!(attempt, Attempt::Answered(201, _)) {
                    break;
                }
                pace.pause().await;
            }
        });
        let is_late = written.await.is_err();
        is_late.then(|| format!("not-available: {name} took no write within {} s", SERVING_TIMEOUT.as_secs()))
    }

    async fn write_large(&self, name: &str, remote: &Remote) -> Option<String> {
        let object = secret(LARGE_BYTES);
        let why = match remote.attempt(Method::POST, &self.path, Some(&object), LARGE_WRITE_TIMEOUT).await {
            Attempt::Answered(201, created) => {
                // Many rounds must not fill the storage quota. If this fails, the Secret goes with the namespace.
                let path = format!("{}/{}", self.path, created["metadata"].text("name"));
                remote.attempt(Method::DELETE, &path, None, LARGE_WRITE_TIMEOUT).await;
                return None;
            }
            Attempt::Answered(code, status) => format!("{code} {}", status.text("message")),
            Attempt::Unsent => "no connection".to_owned(),
            Attempt::Unanswered => "no response".to_owned(),
        };
        Some(format!("failed-write: {name} did not take {} kB: {why}", LARGE_BYTES / 1000))
    }
}

#[cfg(test)]
mod tests {
    use barque_chaos::Fault;

    use super::*;

    #[test]
    fn masters_outside_a_firewall_must_serve_and_all_on_a_thin_link() {
        let members = [("m1", "leader"), ("m2", "follower"), ("m3", "witness")].map(|(name, role)| {
            let member = json!({"name": name, "url": "https://x", "role": role, "voter": true, "reachable": true});
            serde_json::from_value::<Master>(member).unwrap()
        });
        for (fault, victims, expected) in [
            (Fault::BlockInboundCalls, 1, "m2"),
            (Fault::BlockOutboundCalls, 1, "m2"),
            (Fault::LowBandwidth, 3, "m1 m2"),
            (Fault::Partition, 1, ""),
        ] {
            let judged = must_serve(Means::Inject(fault), &members, &members[..victims]);
            let names: Vec<&str> = judged.iter().map(|member| member.name.as_str()).collect();
            assert_eq!(names.join(" "), expected, "{fault:?}");
        }
    }

    #[test]
    fn low_bandwidth_is_no_reason_for_an_election() {
        let found = needless_election(Means::LOW_BANDWIDTH, 3, 19);
        assert_eq!(found.as_deref(), Some("needless-election: the term went from 3 to 19"));
        assert_eq!(needless_election(Means::LOW_BANDWIDTH, 3, 3), None);
        assert_eq!(needless_election(Means::Inject(Fault::BlockInboundCalls), 3, 4), None);
    }
}
