//! The part that does it.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, RwLock};
use std::time::Duration;

use crate::{Action, BUGS, Bug, ORDERS, Order, Place, REACHED};

/// How often the file of orders is looked at.
const LOOK: Duration = Duration::from_millis(25);
/// A bug that shows now and then shows at one of so many opportunities.
const RARE: u64 = 50;

struct Plan {
    orders: RwLock<Vec<Order>>,
    bugs: HashSet<Bug>,
    path: Option<PathBuf>,
    reached: Mutex<HashSet<Place>>,
    earlier: Mutex<HashMap<Bug, u64>>,
}

static PLAN: LazyLock<Plan> = LazyLock::new(|| {
    let path = std::env::var_os(ORDERS).map(PathBuf::from);
    if let Some(path) = path.clone() {
        // It lives as long as the process.
        std::thread::spawn(move || follow(&path));
    }
    let bugs = std::env::var(BUGS).unwrap_or_default();
    Plan {
        orders: RwLock::default(),
        bugs: bugs.split(',').filter_map(Bug::find).collect(),
        path,
        reached: Mutex::default(),
        earlier: Mutex::default(),
    }
});

fn follow(path: &Path) {
    let mut before = String::new();
    loop {
        let now = std::fs::read_to_string(path).unwrap_or_default();
        if now != before {
            let orders = now.lines().filter_map(Order::parse).collect();
            *PLAN.orders.write().unwrap_or_else(std::sync::PoisonError::into_inner) = orders;
            before = now;
        }
        #[allow(clippy::disallowed_methods, reason = "a thread of its own that has nothing else to wait for")]
        std::thread::sleep(LOOK);
    }
}

fn one_in(count: u64) -> bool {
    // Each state has its own random keys.
    RandomState::new().build_hasher().finish().is_multiple_of(count)
}

fn note(place: Place) {
    let Some(path) = &PLAN.path else { return };
    let mut reached = PLAN.reached.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    if reached.insert(place) {
        let mut name = path.as_os_str().to_owned();
        name.push(REACHED);
        let file = std::fs::File::options().create(true).append(true).open(name);
        // Without it only a report is shorter.
        let _ = file.and_then(|mut file| writeln!(file, "{}", place.name()));
    }
}

/// Comes by a place.
pub fn reach(place: Place) {
    // Whoever cannot fail goes on.
    let _ = check(place);
}

/// Comes by a place at which the operation may fail.
///
/// # Errors
/// When a test wants it.
pub fn check(place: Place) -> io::Result<()> {
    note(place);
    let orders = PLAN.orders.read().unwrap_or_else(std::sync::PoisonError::into_inner);
    let order = orders.iter().find(|order| order.place == place && one_in(order.one_in)).copied();
    drop(orders);
    match order.map(|order| order.action) {
        None => {}
        Some(Action::Stall(milliseconds)) => {
            #[allow(clippy::disallowed_methods, reason = "this is what was asked for")]
            let stall = || std::thread::sleep(Duration::from_millis(milliseconds));
            // Other tasks shall overtake this one, also where a runtime has one thread.
            match tokio::runtime::Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
                Ok(tokio::runtime::RuntimeFlavor::MultiThread) => tokio::task::block_in_place(stall),
                _ => stall(),
            }
        }
        Some(Action::Crash) => std::process::abort(),
        Some(Action::Fail) => return Err(io::Error::other(format!("injecting a failure at {}", place.name()))),
    }
    Ok(())
}

/// Whether a bug is switched on.
#[must_use]
pub fn bug(bug: Bug) -> bool {
    PLAN.bugs.contains(&bug)
}

/// As [`bug`], but only now and then.
#[must_use]
pub fn rarely(which: Bug) -> bool {
    bug(which) && one_in(RARE)
}

/// The value of the last call if the bug is switched on, else this one.
#[must_use]
pub fn earlier(which: Bug, value: u64) -> u64 {
    if !bug(which) {
        return value;
    }
    let mut earlier = PLAN.earlier.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    earlier.insert(which, value).unwrap_or(value)
}
