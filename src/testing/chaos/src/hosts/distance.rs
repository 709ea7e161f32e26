//! Latency and packet loss between routed zones, without netem, which not every kernel has.
//!
//! The switch routes what goes from one zone to another out of `far0`. A thread reads each frame
//! at the other end of that veth pair and writes it back later, and the switch then routes it on:
//!
//! ```text
//! zone ── switch ── far0 ── far1 ~~ thread
//! zone ─────┘
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::BedError;
use super::addresses::Port;
use super::process::output;
use super::switch::Switch;
use crate::network::delay::{carry, tap};

/// Large sends are split into packets first, so that each is lost on its own.
const LINKS: &str = "link add far0 arp off gso_max_segs 1 up type veth peer name far1\nlink set far1 arp off up\n";

/// What lies between any two zones.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Distance {
    /// The time that a packet and its response take in addition.
    pub round_trip: Duration,
    /// The share of packets that is lost in each direction, from 0 to 100.
    pub loss_percent: f64,
}

/// The thread that delays frames. Once it is dropped, nothing passes between zones.
pub struct DelayLine {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl DelayLine {
    /// Routes the traffic between the subnets of these hosts through a new line.
    pub fn start(switch: &Switch, hosts: impl Iterator<Item = Port>, distance: Distance) -> Result<Self, BedError> {
        let bridges: BTreeSet<String> = hosts.map(Port::bridge).collect();
        if bridges.len() < 2 {
            return Err(BedError::Distance("it needs two routed zones"));
        }
        if !(0.0..=100.0).contains(&distance.loss_percent) {
            return Err(BedError::Distance("the loss must be from 0 to 100 percent"));
        }
        let ip = |family: &str, batch: &str| output(switch.command("ip").args([family, "-batch", "-"]), batch);
        ip("-4", LINKS)?;
        let socket = switch.network().run(|| tap("far1"))?.map_err(BedError::io("a packet socket"))?;
        let stop = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let stop = Arc::clone(&stop);
            move || carry(&socket, &socket, distance.round_trip / 2, Duration::ZERO, &stop)
        });
        let line = Self { stop, thread: Some(thread) };

        let per_million = (distance.loss_percent * 1e4).ceil() as u32;
        if per_million > 0 {
            let rules = format!(
                "table inet distance {{
                   chain loss {{
                     type filter hook prerouting priority -300;
                     iifname far0 numgen random mod 1000000 <= {} drop
                   }}
                 }}\n",
                per_million - 1
            );
            output(switch.command("nft").args(["-f", "-"]), &rules)?;
        }
        // The line would clear the mark of a partitioned host's packets, so they stay off it.
        let mut routing =
            "route add default dev far0 table 100\nrule add pref 10 not fwmark 0/0xffffffff lookup main\n".to_owned();
        for bridge in bridges {
            routing.push_str(&format!("rule add pref 20 iif {bridge} lookup 100\n"));
        }
        let machine = Port { number: 0, ..Port::MACHINE }.ipv4(switch.range);
        ip("-4", &format!("route add throw {machine}/24 table 100\n{routing}"))?;
        ip("-6", &routing)?;
        Ok(line)
    }
}

impl Drop for DelayLine {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic in it has been printed.
            let _ = thread.join();
        }
    }
}
