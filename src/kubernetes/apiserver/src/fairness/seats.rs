//! Who may sit down: levels with guaranteed shares that lend what is idle, and
//! within a level queues that take turns. Pure: told of arrivals and ends, it
//! says who comes next.
//!
//! A request of a level may start when the level
//! 1. stays within its own share, or
//! 2. stays below its borrowing limit, and so many seats stay free that every
//!    other level could fill its guaranteed share at once.
//!
//! Hence a level never waits for another one to fill its own share, and no
//! seat is idle while a request that may borrow waits.
//!
//! Queues take turns by *start-time fair queueing*: a request is tagged with
//! the larger of the level's virtual time and the end of its flow's last
//! request; the smallest tag starts first. An end that is later than assumed
//! is charged to the queue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;

/// Virtual time that one seat is assumed to be taken for, in microseconds.
const ASSUMED_MICROS: u64 = 1_000;
/// Largest hand of queues that a flow chooses from.
const MAX_HAND: usize = 16;
/// Why a request is refused that finds no place to wait.
pub(super) const QUEUE_FULL: &str = "queue-full";

/// A request inside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

/// What becomes of a request that arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    /// It needs no seat.
    Exempt,
    /// It may start.
    Run(Ticket),
    /// It waits until [`Seats::next`] names it.
    Wait(Ticket),
    /// It is refused, for this reason.
    Reject(&'static str),
}

/// How a level treats what exceeds its seats.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Queueing {
    /// Number of queues; 0 refuses instead of queueing.
    pub queues: usize,
    /// Queues that a flow may choose from.
    pub hand: usize,
    /// Longest queue.
    pub length: usize,
}

/// A priority level's share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Share {
    /// Name of the level.
    pub name: Arc<str>,
    /// Its seats.
    pub nominal: u32,
    /// Those of them that others may use while they are idle.
    pub lendable: u32,
    /// Seats it may borrow on top, `None` for any number.
    pub borrowable: Option<u32>,
    /// See there.
    pub queueing: Queueing,
}

struct Waiting {
    ticket: Ticket,
    seats: u32,
    tag: u64,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    /// Seats that those want.
    wanted: u32,
    /// Virtual time at which the last request that came here would end.
    ends: u64,
    executing: u32,
}

struct Level {
    share: Share,
    queues: Vec<Queue>,
    /// The tag of the first request, and the index, of each queue in which any
    /// wait: neither an arrival nor an end looks through the queues.
    heads: BTreeSet<(u64, usize)>,
    /// Start tag of the last request that started.
    virtual_time: u64,
    executing: u32,
    /// No longer configured; goes when its last request has ended.
    leaving: bool,
}

struct Inside {
    level: Arc<str>,
    queue: usize,
    seats: u32,
}

/// How a queue stands.
pub(super) struct Standing {
    /// Requests that wait there...
    pub waiting: usize,
    /// ... and the seats that they want.
    pub wanted: u32,
    /// Seats of those that came through it and are worked on.
    pub in_use: u32,
    /// Virtual time at which the next request starts, in microseconds.
    pub next: u64,
    /// Virtual time for which those that wait are assumed to take seats.
    pub work: u64,
}

impl Queue {
    fn standing(&self) -> Standing {
        Standing {
            waiting: self.waiting.len(),
            wanted: self.wanted,
            in_use: self.executing,
            next: self.waiting.front().map_or(self.ends, |head| head.tag),
            work: u64::from(self.wanted) * ASSUMED_MICROS,
        }
    }
}

/// See the module.
pub(super) struct Seats {
    total: u32,
    levels: FxHashMap<Arc<str>, Level>,
    inside: FxHashMap<Ticket, Inside>,
    executing: u32,
    tickets: u64,
}

impl Level {
    fn new(share: &Share) -> Self {
        let queues = (0..share.queueing.queues.max(1)).map(|_| Queue::default()).collect();
        Self { share: share.clone(), queues, heads: BTreeSet::new(), virtual_time: 0, executing: 0, leaving: false }
    }

    /// Seats that nobody else may have.
    fn guaranteed(&self) -> u32 {
        if self.leaving { 0 } else { self.share.nominal - self.share.lendable.min(self.share.nominal) }
    }

    /// Of the guaranteed seats, those that are free.
    fn reserved(&self) -> u32 {
        self.guaranteed().saturating_sub(self.executing)
    }

    fn limit(&self) -> u32 {
        self.share.borrowable.map_or(u32::MAX, |more| self.share.nominal.saturating_add(more))
    }

    /// The queue of a flow: the shortest of its hand.
    fn queue_of(&self, flow: u64) -> usize {
        // None is shorter than an idle one: the other cards need not be dealt.
        let first = (flow % self.queues.len() as u64) as usize;
        if self.queues[first].executing == 0 && self.queues[first].waiting.is_empty() {
            return first;
        }
        let hand = hand(flow, self.queues.len(), self.share.queueing.hand);
        let load = |index: &usize| {
            let queue = &self.queues[*index];
            (queue.wanted + queue.executing, queue.waiting.len())
        };
        hand.min_by_key(load).unwrap_or(0)
    }

    fn is_waiting(&self) -> bool {
        !self.heads.is_empty()
    }

    /// The queue whose head has the smallest tag, and the seats that it wants.
    fn next_queue(&self) -> Option<(usize, u32)> {
        let (_, index) = *self.heads.first()?;
        Some((index, self.queues[index].waiting.front()?.seats))
    }

    /// Puts a request at the end of a queue.
    fn enqueue(&mut self, index: usize, request: Waiting) {
        let queue = &mut self.queues[index];
        if queue.waiting.is_empty() {
            self.heads.insert((request.tag, index));
        }
        queue.wanted += request.seats;
        queue.waiting.push_back(request);
    }

    /// Takes the request at a place out of a queue.
    fn dequeue(&mut self, index: usize, place: usize) -> Option<Waiting> {
        let queue = &mut self.queues[index];
        let request = queue.waiting.remove(place)?;
        queue.wanted -= request.seats;
        if place == 0 {
            self.heads.remove(&(request.tag, index));
            self.heads.extend(queue.waiting.front().map(|head| (head.tag, index)));
        }
        Some(request)
    }
}

impl Seats {
    pub(super) fn new(total: u32, shares: &[Share]) -> Self {
        let levels = shares.iter().map(|share| (Arc::clone(&share.name), Level::new(share))).collect();
        Self { total, levels, inside: FxHashMap::default(), executing: 0, tickets: 0 }
    }

    /// Takes other shares; whoever waits in a level that is gone is let in as
    /// if it were still there.
    pub(super) fn reconfigure(&mut self, shares: &[Share]) {
        for level in self.levels.values_mut() {
            level.leaving = true;
        }
        for share in shares {
            match self.levels.get_mut(&share.name) {
                Some(level) => {
                    level.leaving = false;
                    level.share = share.clone();
                    // Queues in use are kept until they are empty.
                    let wanted = share.queueing.queues.max(1);
                    while level.queues.len() < wanted {
                        level.queues.push(Queue::default());
                    }
                    while level.queues.len() > wanted
                        && level.queues.last().is_some_and(|q| q.waiting.is_empty() && q.executing == 0)
                    {
                        level.queues.pop();
                    }
                }
                None => {
                    self.levels.insert(Arc::clone(&share.name), Level::new(share));
                }
            }
        }
        self.levels.retain(|_, level| !level.leaving || level.executing > 0 || level.is_waiting());
    }

    pub(super) fn arrive(&mut self, level: &Arc<str>, flow: u64, seats: u32) -> Arrival {
        let ticket = Ticket(self.tickets);
        let Some(found) = self.levels.get(level) else { return Arrival::Reject("concurrency-limit") };
        // No request may need more than its level can ever have.
        let seats = seats.clamp(1, found.share.nominal.max(1));
        let queue = found.queue_of(flow);
        let at_once = !found.is_waiting() && self.has_room(level, seats);
        let Some(found) = self.levels.get_mut(level) else { return Arrival::Reject("concurrency-limit") };
        let queueing = &found.share.queueing;
        if !at_once {
            if queueing.queues == 0 {
                return Arrival::Reject("concurrency-limit");
            }
            if found.queues[queue].waiting.len() >= queueing.length {
                return Arrival::Reject(QUEUE_FULL);
            }
        }
        self.tickets += 1;
        let tag = found.queues[queue].ends.max(found.virtual_time);
        found.queues[queue].ends = tag + u64::from(seats) * ASSUMED_MICROS;
        self.inside.insert(ticket, Inside { level: Arc::clone(level), queue, seats });
        if at_once {
            found.virtual_time = found.virtual_time.max(tag);
            found.executing += seats;
            found.queues[queue].executing += seats;
            self.executing += seats;
            return Arrival::Run(ticket);
        }
        found.enqueue(queue, Waiting { ticket, seats, tag });
        Arrival::Wait(ticket)
    }

    /// Whether a request of a flow would have to wait, and finds no place to.
    pub(super) fn is_full(&self, level: &str, flow: u64) -> bool {
        self.levels.get(level).filter(|level| level.is_waiting()).is_some_and(|level| {
            let queueing = &level.share.queueing;
            queueing.queues > 0 && level.queues[level.queue_of(flow)].waiting.len() >= queueing.length
        })
    }

    /// Whether a request of a level may start now.
    fn has_room(&self, name: &Arc<str>, seats: u32) -> bool {
        let Some(level) = self.levels.get(name) else { return false };
        let then = level.executing.saturating_add(seats);
        if then <= level.share.nominal || level.executing == 0 {
            return true;
        }
        let reserved: u32 = self.levels.iter().filter(|(other, _)| *other != name).map(|(_, l)| l.reserved()).sum();
        then <= level.limit() && self.executing.saturating_add(seats).saturating_add(reserved) <= self.total
    }

    /// The next that may start; to be asked until there is none.
    pub(super) fn next(&mut self) -> Option<Ticket> {
        let ready = self.levels.iter().filter_map(|(name, level)| {
            let (queue, seats) = level.next_queue()?;
            let use_of_share = u64::from(level.executing) * 1_000_000 / u64::from(level.share.nominal.max(1));
            self.has_room(name, seats).then_some((use_of_share, name, queue))
        });
        // Whoever uses least of its share comes first.
        let (_, name, queue) = ready.min()?;
        let name = Arc::clone(name);
        let level = self.levels.get_mut(&name)?;
        let head = level.dequeue(queue, 0)?;
        level.virtual_time = level.virtual_time.max(head.tag);
        level.executing += head.seats;
        level.queues[queue].executing += head.seats;
        self.executing += head.seats;
        Some(head.ticket)
    }

    /// A request that started has ended after this long.
    pub(super) fn finish(&mut self, ticket: Ticket, took: Duration) {
        let Some(inside) = self.inside.remove(&ticket) else { return };
        self.executing -= inside.seats;
        let Some(level) = self.levels.get_mut(&inside.level) else { return };
        level.executing -= inside.seats;
        if let Some(queue) = level.queues.get_mut(inside.queue) {
            queue.executing -= inside.seats;
            let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX / 64).min(u64::MAX / 64);
            queue.ends += micros.saturating_sub(ASSUMED_MICROS) * u64::from(inside.seats);
        }
        self.drop_if_left(&inside.level);
    }

    /// A request that waits goes away.
    pub(super) fn give_up(&mut self, ticket: Ticket) {
        let Some(inside) = self.inside.remove(&ticket) else { return };
        if let Some(level) = self.levels.get_mut(&inside.level)
            && let Some(queue) = level.queues.get(inside.queue)
            && let Some(place) = queue.waiting.iter().position(|waiting| waiting.ticket == ticket)
        {
            level.dequeue(inside.queue, place);
        }
        self.drop_if_left(&inside.level);
    }

    /// The queue of a request and, if it waits, its place there; `None` if its
    /// level has no queues.
    pub(super) fn place(&self, ticket: Ticket) -> Option<(usize, Option<usize>)> {
        let inside = self.inside.get(&ticket)?;
        let level = self.levels.get(&inside.level).filter(|level| level.share.queueing.queues > 0)?;
        let queue = level.queues.get(inside.queue)?;
        Some((inside.queue, queue.waiting.iter().position(|waiting| waiting.ticket == ticket)))
    }

    /// All limited levels and their queues, if they have any.
    pub(super) fn standing(&self) -> BTreeMap<Arc<str>, Vec<Standing>> {
        let standing = |level: &Level| {
            let queues: &[Queue] = if level.share.queueing.queues > 0 { &level.queues } else { &[] };
            queues.iter().map(Queue::standing).collect()
        };
        self.levels.iter().map(|(name, level)| (Arc::clone(name), standing(level))).collect()
    }

    fn drop_if_left(&mut self, name: &Arc<str>) {
        let left = |level: &Level| level.leaving && level.executing == 0 && !level.is_waiting();
        if self.levels.get(name).is_some_and(left) {
            self.levels.remove(name);
        }
    }

    #[cfg(test)]
    pub(super) fn executing(&self, level: &str) -> u32 {
        self.levels.get(level).map_or(0, |level| level.executing)
    }
}

/// The queues that a flow may choose from: the same for the same flow, and
/// rarely the same for two (shuffle sharding).
fn hand(flow: u64, queues: usize, size: usize) -> impl Iterator<Item = usize> {
    let size = size.clamp(1, MAX_HAND).min(queues.max(1));
    let mut rest = flow;
    let mut sorted = [0_usize; MAX_HAND];
    (0..size).map(move |number| {
        let left = (queues.max(1) - number) as u64;
        let mut card = (rest % left) as usize;
        rest /= left;
        // The card's place among those that were not dealt yet.
        let mut below = 0;
        while below < number && card >= sorted[below] {
            card += 1;
            below += 1;
        }
        sorted.copy_within(below..number, below + 1);
        sorted[below] = card;
        card
    })
}
