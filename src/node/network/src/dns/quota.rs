//! A concurrency limit of which one client can take only a share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// Slots, limited in total and by client address.
pub struct Quota {
    total: usize,
    per_client: usize,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Default)]
struct Usage {
    total: usize,
    by_client: HashMap<IpAddr, usize>,
}

/// Holds a slot until it is dropped.
pub struct Slot {
    client: IpAddr,
    usage: Arc<Mutex<Usage>>,
}

impl Quota {
    pub fn new(total: usize, per_client: usize) -> Self {
        Self { total, per_client, usage: Arc::default() }
    }

    /// `None` if either limit is reached.
    pub fn acquire(&self, client: IpAddr) -> Option<Slot> {
        let mut usage = self.usage.lock();
        let held = usage.by_client.get(&client).copied().unwrap_or(0);
        if usage.total >= self.total || held >= self.per_client {
            return None;
        }
        usage.total += 1;
        usage.by_client.insert(client, held + 1);
        Some(Slot { client, usage: Arc::clone(&self.usage) })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        usage.total -= 1;
        if let Some(held @ 2..) = usage.by_client.remove(&self.client) {
            usage.by_client.insert(self.client, held - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_hold_and_slots_come_back() {
        let quota = Quota::new(3, 2);
        let slots = [1, 1, 1, 2, 3].map(|client| quota.acquire(IpAddr::from([10, 0, 0, client])));
        assert_eq!(slots.each_ref().map(Option::is_some), [true, true, false, true, false]);
        drop(slots);
        let usage = quota.usage.lock();
        assert_eq!((usage.total, usage.by_client.len()), (0, 0));
    }
}
