//! Ages of the nodes' last signs of life, on the monotonic clock. The leader
//! tells the others; a new leader goes on from what it was told.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_runtime::Liveness;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::options::MAX_NODES;

/// What has been silent for this long, and is not mentioned by the leader, is
/// forgotten.
const FORGET_AFTER: Duration = Duration::from_hours(24);
/// Nodes that are told of at a time although nothing is new about them: for a
/// master that has missed a message, or has just started.
const REPEATED: usize = 256;
/// Nodes that come to a leader closer together than this are a crowd.
const CROWD_GAP: Duration = Duration::from_millis(100);
/// No crowd is waited for longer: new nodes may go on coming while others die.
const MAX_CROWDED: Duration = Duration::from_mins(2);

/// See the module's documentation.
#[derive(Default)]
pub struct LivenessTable {
    seen: Mutex<HashMap<Arc<str>, Instant>>,
    lead: Mutex<Option<Lead>>,
    told: Mutex<Told>,
}

/// How long this master has been listening as the leader.
struct Lead {
    since: Instant,
    /// When a node last came for the first time.
    arrival: Instant,
    /// For how long nodes have been coming in a crowd. That time does not count:
    /// who is not there yet may be waiting for a turn.
    crowded: Duration,
}

/// How far the other masters have been told.
#[derive(Default)]
struct Told {
    /// All signs of life before this.
    until: Option<Instant>,
    /// The place in the table from which on ages are repeated next.
    turn: usize,
}

impl LivenessTable {
    /// A node has just been heard of.
    pub fn mark(&self, node: &Arc<str>) {
        self.set(node, Instant::now());
    }

    /// A node has opened a session.
    pub fn arrive(&self, node: &Arc<str>) {
        self.arrive_at(node, Instant::now());
    }

    fn arrive_at(&self, node: &Arc<str>, now: Instant) {
        let heard = self.seen.lock().get(node).copied();
        // Who has been here in this term has had its turn.
        if let Some(lead) = self.lead.lock().as_mut().filter(|lead| heard < Some(lead.since)) {
            let gap = now.saturating_duration_since(std::mem::replace(&mut lead.arrival, now));
            if gap < CROWD_GAP {
                lead.crowded = (lead.crowded + gap).min(MAX_CROWDED);
            }
        }
        self.set(node, now);
    }

    fn leading_for_at(&self, now: Instant) -> Duration {
        let lead = self.lead.lock();
        lead.as_ref().map_or(Duration::ZERO, |lead| now.saturating_duration_since(lead.since + lead.crowded))
    }

    fn set(&self, node: &Arc<str>, at: Instant) {
        let mut seen = self.seen.lock();
        if let Some(known) = seen.get_mut(node) {
            *known = at.max(*known);
        } else if seen.len() < MAX_NODES {
            seen.insert(Arc::clone(node), at);
        }
    }

    /// A node no longer exists.
    pub fn forget(&self, node: &str) {
        self.seen.lock().remove(node);
    }

    /// Leadership begins or ends.
    pub fn lead(&self, leading: bool) {
        let now = Instant::now();
        *self.lead.lock() = leading.then_some(Lead { since: now, arrival: now, crowded: Duration::ZERO });
    }

    /// The ages that are new since the last call, and [`REPEATED`] others. Heartbeats
    /// are limited to so many a second, and so are these, however many nodes there are.
    pub fn news(&self) -> Vec<(String, Duration)> {
        self.news_at(Instant::now())
    }

    fn news_at(&self, now: Instant) -> Vec<(String, Duration)> {
        let (mut told, seen) = (self.told.lock(), self.seen.lock());
        let repeated = told.turn..told.turn + REPEATED;
        let until = told.until.replace(now);
        told.turn = if repeated.end < seen.len() { repeated.end } else { 0 };
        let due = seen.iter().enumerate().filter(|(place, (_, at))| Some(**at) >= until || repeated.contains(place));
        due.map(|(_, (node, at))| (node.to_string(), now.saturating_duration_since(*at))).collect()
    }

    /// Takes over what the leader says, where it is newer.
    pub fn absorb(&self, ages: impl IntoIterator<Item = (String, Duration)>) {
        self.absorb_at(ages, Instant::now());
    }

    fn absorb_at(&self, ages: impl IntoIterator<Item = (String, Duration)>, now: Instant) {
        for (node, age) in ages {
            if let Some(at) = now.checked_sub(age) {
                self.set(&Arc::from(node), at);
            }
        }
        self.seen.lock().retain(|_, at| now.saturating_duration_since(*at) < FORGET_AFTER);
    }

    fn age_at(&self, node: &str, now: Instant) -> Option<Duration> {
        self.seen.lock().get(node).map(|at| now.saturating_duration_since(*at))
    }
}

impl Liveness for LivenessTable {
    fn last_seen(&self, node: &str) -> Option<Duration> {
        self.age_at(node, Instant::now())
    }

    fn leading_for(&self) -> Duration {
        self.leading_for_at(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_travel_and_the_newer_one_wins() {
        let (leader, follower) = (LivenessTable::default(), LivenessTable::default());
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        let start = Instant::now() + Duration::from_secs(1_000);
        let at = |seconds| start + Duration::from_secs(seconds);
        leader.set(&a, at(0));
        follower.set(&b, at(0));
        leader.set(&b, at(10));
        follower.absorb_at(leader.news_at(at(10)), at(10));
        assert_eq!(follower.age_at("a", at(15)), Some(Duration::from_secs(15)));
        assert_eq!(follower.age_at("b", at(15)), Some(Duration::from_secs(5)));
        follower.absorb_at([("b".to_owned(), Duration::from_secs(50))], at(15));
        assert_eq!(follower.age_at("b", at(15)), Some(Duration::from_secs(5)), "older news change nothing");
        follower.forget("a");
        assert_eq!(follower.last_seen("a"), None);
        follower.absorb_at([], at(10) + FORGET_AFTER);
        assert_eq!(follower.last_seen("b"), None, "nobody mentions it any more");
    }

    #[test]
    fn news_are_told_at_once_and_the_rest_in_turns() {
        let (leader, follower) = (LivenessTable::default(), LivenessTable::default());
        let nodes: Vec<Arc<str>> = (0..=REPEATED * 3).map(|number| format!("n-{number}").into()).collect();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for node in &nodes {
            leader.set(node, at(0));
        }
        assert_eq!(leader.news_at(at(1)).len(), nodes.len(), "which is lost");
        for (second, node) in (2..6).zip(&nodes) {
            leader.set(node, at(second) - Duration::from_millis(500));
            let news = leader.news_at(at(second));
            assert!(news.len() <= REPEATED + 1, "{} ages", news.len());
            follower.absorb_at(news, at(second));
            assert_eq!(follower.age_at(node, at(second)), Some(Duration::from_millis(500)));
        }
        assert!(nodes.iter().all(|node| follower.age_at(node, at(6)) == leader.age_at(node, at(6))));
    }

    /// Keeps out thousands of nodes that are taken for dead while they wait for their
    /// handshakes with a new leader.
    #[test]
    fn a_leaders_patience_does_not_run_while_nodes_come_in_a_crowd() {
        let table = LivenessTable::default();
        table.lead(true);
        let since = table.lead.lock().as_ref().expect("it leads").since;
        let at = |steps| since + CROWD_GAP / 2 * steps;
        let node = |number: u32| Arc::<str>::from(format!("n-{number}"));
        for number in 1..=100 {
            table.arrive_at(&node(number), at(number));
        }
        assert_eq!(table.leading_for_at(at(100)), Duration::ZERO);
        for number in 1..=100 {
            table.arrive_at(&node(number), at(100 + number));
        }
        assert_eq!(table.leading_for_at(at(200)), at(100) - since, "they have been here before");
        table.arrive_at(&node(0), at(300));
        assert_eq!(table.leading_for_at(at(300)), at(200) - since, "one is no crowd");
        for number in 301..10_000 {
            table.arrive_at(&node(number), at(number));
        }
        assert_eq!(table.leading_for_at(at(10_000)), at(10_000) - (since + MAX_CROWDED));
    }

    #[test]
    fn leading_is_timed() {
        let table = LivenessTable::default();
        assert_eq!(table.leading_for(), Duration::ZERO);
        table.lead(true);
        let first = table.leading_for();
        assert!(table.leading_for() >= first);
        table.lead(false);
        assert_eq!(table.leading_for(), Duration::ZERO);
    }
}
