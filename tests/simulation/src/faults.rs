//! What goes wrong in a run, and when: drawn from the seed before it begins,
//! so that a run can be repeated with a part of it only.

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// When it begins (ms).
    pub at: u64,
    /// How long it lasts (ms).
    pub lasts: u64,
    /// What it is.
    pub what: What,
}

/// Who is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Who {
    /// Whoever leads at that moment.
    Leader,
    /// That master.
    Master(u64),
}

/// What goes wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum What {
    /// A process dies.
    Kill(Who),
    /// A machine loses its power, and what it had not synced.
    PowerCut(Who),
    /// All machines do, at once.
    Blackout,
    /// The leader's process dies, and all machines lose their power as soon as
    /// another master leads: what was promised for its election must hold.
    BlackoutAtElection,
    /// A process stands still.
    Pause(Who),
    /// A master is cut off; of one direction only, if told so.
    Isolate {
        /// Who.
        who: Who,
        /// It still hears others.
        hears: bool,
        /// Others still hear it.
        heard: bool,
    },
    /// Two masters do not reach each other.
    Between(u64, u64),
    /// A firewall drops one master's calls to another. Calls in the other direction work.
    BlockCalls {
        /// The caller.
        from: u64,
        /// The callee.
        to: u64,
    },
    /// A firewall drops all calls to a master, or all of its own.
    Firewall {
        /// Whose.
        who: Who,
        /// It is the calls to that master.
        inbound: bool,
    },
    /// A master's uplink has limited bandwidth.
    Throttle {
        /// Whose.
        who: Who,
        /// What is left.
        kbit_per_second: u64,
    },
    /// Messages take up to so long (ms).
    Slow(u64),
    /// Of a thousand requests, so many come twice and so many break their
    /// connection.
    Disturb {
        /// Come twice.
        repeated: u32,
        /// Break their connection.
        broken: u32,
    },
    /// A disk is full.
    FullDisk(Who),
    /// Leadership is handed over.
    HandOver(u64),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>6} ms, for {:>5} ms: {:?}", self.at, self.lasts, self.what)
    }
}

/// How hard a run is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Mode {
    /// Anything may happen at the same time. Nothing wrong must come of it,
    /// and all must be well soon after the last fault.
    #[default]
    Safety,
    /// One fault at a time, never more than a minority. Clients must get on
    /// all the time.
    Liveness,
}

/// The faults of a run of so many milliseconds.
pub fn draw(seed: u64, masters: u64, length: u64, mode: Mode) -> Vec<Fault> {
    let mut random = StdRng::seed_from_u64(seed ^ 0xfa17);
    let mut faults = Vec::new();
    // Each run has its own temper: some are wild, some go for one thing.
    let pause = random.random_range(400..4000_u64);
    let mut kinds: Vec<u32> = (0..12).collect();
    kinds.shuffle(&mut random);
    kinds.truncate(random.random_range(2..=12));
    let mut at = random.random_range(1000..3000_u64);
    while at + 1000 < length {
        let lasts = match random.random_range(0..10) {
            0..5 => random.random_range(20..600_u64),
            5..9 => random.random_range(600..4000),
            _ => random.random_range(4000..12_000),
        };
        let lasts = lasts.min(length - at);
        let master = random.random_range(1..=masters);
        let who = if random.random_bool(0.5) { Who::Leader } else { Who::Master(master) };
        let other = 1 + (master + random.random_range(0..masters - 1)) % masters;
        let what = match kinds[random.random_range(0..kinds.len())] {
            0 => What::Kill(who),
            1 => What::PowerCut(who),
            2 if mode == Mode::Safety && who == Who::Leader => What::BlackoutAtElection,
            2 if mode == Mode::Safety => What::Blackout,
            3 => What::Pause(who),
            4 => {
                let both = random.random_bool(0.5);
                let hears = !both && random.random_bool(0.5);
                What::Isolate { who, hears, heard: !both && !hears }
            }
            5 => What::Between(master, other),
            6 if mode == Mode::Safety => What::Slow(random.random_range(5..250)),
            7 => What::Disturb { repeated: random.random_range(0..200), broken: random.random_range(0..20) },
            8 => What::FullDisk(who),
            10 if random.random_bool(0.5) => What::BlockCalls { from: master, to: other },
            10 => What::Firewall { who, inbound: random.random_bool(0.5) },
            11 if mode == Mode::Safety => What::Throttle { who, kbit_per_second: random.random_range(50..2000) },
            11 => What::Throttle { who, kbit_per_second: random.random_range(2000..10_000) },
            _ => What::HandOver(master),
        };
        faults.push(Fault { at, lasts, what });
        at += match mode {
            Mode::Safety => random.random_range(1..2 * pause),
            Mode::Liveness => lasts + 3000 + pause,
        };
    }
    faults
}
