//! Places at which tests make a master stall, fail or crash, and bugs that
//! tests switch on to see them caught.
//!
//! Without the feature `armed` there is nothing of it in a binary: every
//! function here is then a constant. Ordinary builds never have it; `make
//! jepsen` builds a binary of its own that does.

#[cfg(feature = "armed")]
mod armed;
mod names;

pub use names::{Bug, Place};

/// Environment variable with the file that arms places; see [`Order`].
pub const ORDERS: &str = "BARQUE_FAULTS";
/// Environment variable with the names of bugs that are switched on.
pub const BUGS: &str = "BARQUE_BUGS";
/// Added to the name of the file of orders: the places that were reached.
pub const REACHED: &str = ".reached";

/// What happens at a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Whoever comes by waits so long (ms).
    Stall(u64),
    /// The process ends at once, without any farewell.
    Crash,
    /// The operation fails, where it can.
    Fail,
}

/// One line in the file of orders: at one of so many visits something happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Order {
    /// Where.
    pub place: Place,
    /// What.
    pub action: Action,
    /// At one of so many visits.
    pub one_in: u64,
}

impl std::fmt::Display for Order {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (action, milliseconds) = match self.action {
            Action::Stall(milliseconds) => ("stall", milliseconds),
            Action::Crash => ("crash", 0),
            Action::Fail => ("fail", 0),
        };
        write!(f, "{} {action} {milliseconds} {}", self.place.name(), self.one_in)
    }
}

impl Order {
    /// Reads a line; `None` if it is no order.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let [place, action, milliseconds, one_in] = words[..] else { return None };
        let action = match action {
            "stall" => Action::Stall(milliseconds.parse().ok()?),
            "crash" => Action::Crash,
            "fail" => Action::Fail,
            _ => return None,
        };
        Some(Self { place: Place::find(place)?, action, one_in: one_in.parse().ok().filter(|one_in| *one_in > 0)? })
    }
}

/// Whether this binary was made to be tested.
#[must_use]
pub const fn is_armed() -> bool {
    cfg!(feature = "armed")
}

/// Comes by a place.
#[cfg(not(feature = "armed"))]
#[inline]
pub const fn reach(_place: Place) {}

/// Comes by a place at which the operation may fail.
///
/// # Errors
/// When a test wants it.
#[cfg(not(feature = "armed"))]
#[inline]
pub const fn check(_place: Place) -> std::io::Result<()> {
    Ok(())
}

/// Whether a bug is switched on.
#[cfg(not(feature = "armed"))]
#[inline]
#[must_use]
pub const fn bug(_bug: Bug) -> bool {
    false
}

/// As [`bug`], but only now and then.
#[cfg(not(feature = "armed"))]
#[inline]
#[must_use]
pub const fn rarely(_bug: Bug) -> bool {
    false
}

/// The value of the last call if the bug is switched on, else this one.
#[cfg(not(feature = "armed"))]
#[inline]
#[must_use]
pub const fn earlier(_bug: Bug, value: u64) -> u64 {
    value
}

#[cfg(feature = "armed")]
pub use armed::{bug, check, earlier, rarely, reach};

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// All code below a directory, except that of this package.
    fn code(directory: &Path) -> String {
        let mut all = String::new();
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && path != Path::new(env!("CARGO_MANIFEST_DIR")) {
                all += &code(&path);
            } else if path.extension().is_some_and(|end| end == "rs") {
                all += &std::fs::read_to_string(path).unwrap();
            }
        }
        all
    }

    /// Keeps out switches that switch nothing.
    #[test]
    fn every_place_and_every_bug_is_in_the_product() {
        let code = code(Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap());
        let places = Place::ALL.iter().map(|place| format!("Place::{place:?}"));
        let names = places.chain(Bug::ALL.iter().map(|bug| format!("Bug::{bug:?}")));
        let is_missing = |name: &String| {
            let mut found = code.match_indices(name.as_str()).map(|(at, _)| &code[at + name.len()..]);
            // Some names are the beginnings of others.
            !found.any(|rest| !rest.starts_with(|next: char| next.is_ascii_alphanumeric()))
        };
        assert_eq!(names.filter(is_missing).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn orders_are_read_as_they_are_written() {
        for place in Place::ALL {
            for action in [Action::Stall(20), Action::Crash, Action::Fail] {
                let order = Order { place: *place, action, one_in: 7 };
                assert_eq!(Order::parse(&order.to_string()), Some(order));
            }
        }
        for line in ["", "nowhere crash 0 1", "log-append crash 0 0", "log-append jump 0 1", "log-append stall x 1"] {
            assert_eq!(Order::parse(line), None, "{line}");
        }
    }

    #[test]
    fn names_are_unique_and_found() {
        let places: std::collections::BTreeSet<_> = Place::ALL.iter().map(|place| place.name()).collect();
        assert!(places.len() == Place::ALL.len() && places.len() >= 40);
        let bugs: std::collections::BTreeSet<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        assert!(bugs.len() == Bug::ALL.len() && bugs.len() >= 25);
        assert!(Bug::ALL.iter().all(|bug| Bug::find(bug.name()) == Some(*bug) && !bug.seen_in().is_empty()));
    }
}
