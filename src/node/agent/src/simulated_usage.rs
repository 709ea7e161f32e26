//! What simulated nodes pretend to use. A Pod may say it itself, by
//! annotations that may change while it runs; otherwise its containers use a
//! part of what they request, a little more or less with time.

use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Container, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_proto::v1::ContainerUsage;

use crate::quantity;

/// Annotation of a Pod: processors that each of its containers uses.
const CPU: &str = "simulated.barque.io/cpu";
/// Annotation of a Pod: memory that each of its containers uses.
const MEMORY: &str = "simulated.barque.io/memory";
/// What a container without requests is taken to ask for.
const DEFAULT_CPU_MILLI: i64 = 20;
/// See [`DEFAULT_CPU_MILLI`].
const DEFAULT_MEMORY: i64 = 64 << 20;
/// Steps of one slow wave of load.
const WAVE: u64 = 64;

/// What a node uses for itself.
pub const NODE_CPU_NANOCORES: u64 = 50_000_000;
/// See [`NODE_CPU_NANOCORES`].
pub const NODE_MEMORY_BYTES: u64 = 256 << 20;

/// The figures of one container at a step of time.
pub fn of(pod: &Pod, container: &Container, seed: u64, step: u64) -> ContainerUsage {
    let said = |key: &str| pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(key));
    let requested = |name: &str| {
        let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        requests.and_then(|requests| requests.get(name)).map(|amount| amount.0.as_str())
    };
    // 30 to 70 percent, up and down; containers are not in step.
    let phase = seed.wrapping_add(step) % WAVE;
    let percent = 30 + 40 * phase.min(WAVE - phase) / (WAVE / 2);
    let part = |amount: i64| u64::try_from(amount).unwrap_or(0).saturating_mul(percent) / 100;
    let exact = |amount: i64| u64::try_from(amount).unwrap_or(0);
    let milli = said(CPU).and_then(|text| quantity::milli(text)).map(|milli| exact(milli) * 1_000_000);
    let bytes = said(MEMORY).and_then(|text| quantity::units(text)).map(exact);
    ContainerUsage {
        name: container.name.clone(),
        cpu_nanocores: milli.unwrap_or_else(|| {
            part(requested("cpu").and_then(quantity::milli).unwrap_or(DEFAULT_CPU_MILLI).saturating_mul(1_000_000))
        }),
        memory_bytes: bytes
            .unwrap_or_else(|| part(requested("memory").and_then(quantity::units).unwrap_or(DEFAULT_MEMORY))),
        cpu_total_nanos: None,
    }
}

/// Processor time that something is said to have used up to a moment.
pub struct Spent {
    /// Billionths of nanoseconds: nothing is lost when it is asked often.
    parts: u128,
    until: Timestamp,
}

impl Spent {
    /// Nothing yet.
    pub fn since(start: Timestamp) -> Self {
        Self { parts: 0, until: start }
    }

    /// Goes on to `now` with what is used by now; gives the sum in nanoseconds.
    pub fn go_on(&mut self, now: Timestamp, nanocores: u64) -> u64 {
        let time = Duration::try_from(now.duration_since(self.until)).unwrap_or(Duration::ZERO);
        self.parts = self.parts.saturating_add(time.as_nanos().saturating_mul(nanocores.into()));
        self.until = self.until.max(now);
        u64::try_from(self.parts / 1_000_000_000).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use barque_api::typed;
    use serde_json::json;

    #[test]
    fn pods_say_what_they_use_or_use_a_part_of_what_they_request() {
        let pod: Pod = typed::from_value(json!({
            "metadata": {"annotations": {CPU: "250m"}},
            "spec": {"containers": [{"name": "a", "resources": {"requests": {"cpu": "1", "memory": "100Mi"}}}]},
        }))
        .expect("a Pod");
        let container = &pod.spec.as_ref().expect("a spec").containers[0];
        let mut seen = Vec::new();
        for step in 0..WAVE {
            let usage = of(&pod, container, 7, step);
            assert_eq!(usage.cpu_nanocores, 250_000_000);
            assert!((30 << 20..=70 << 20).contains(&usage.memory_bytes), "{usage:?}");
            seen.push(usage.memory_bytes);
        }
        seen.sort_unstable();
        seen.dedup();
        assert!(seen.len() > 10, "it changes with time");
    }

    #[test]
    fn processor_time_adds_up_and_never_falls() {
        let at = |second| Timestamp::from_second(second).expect("in range");
        let mut spent = Spent::since(at(10));
        assert_eq!(spent.go_on(at(12), 500_000_000), 1_000_000_000);
        assert_eq!(spent.go_on(at(11), 500_000_000), 1_000_000_000, "the clock was set back");
        assert_eq!(spent.go_on(at(13), 2_000_000_000), 3_000_000_000);
    }
}
