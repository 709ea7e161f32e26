//! The memory of request bodies, shared so that no tenant can take it all.
//!
//! Only bytes that have arrived are charged, never a declared length.
//! Unfinished uploads have a pool of their own, so however many of them stall,
//! they take nothing from requests whose bodies are complete.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::auth::{ANONYMOUS, MASTERS, User, split_service_account};

/// A tenant may hold this many times what it leaves free for others.
const SHARE_FACTOR: usize = 3;
/// One part in this many is reserved for administrators.
const ADMIN_RESERVE_DIVISOR: usize = 8;
/// Anonymous requests together get one part in this many.
const ANONYMOUS_DIVISOR: usize = 8;

/// The two halves of the memory for bodies.
pub(super) struct BodyMemory {
    /// Bodies of which more is to come.
    pub uploads: Arc<Pool>,
    /// Complete bodies and what they decode to, until the response.
    pub requests: Arc<Pool>,
}

impl BodyMemory {
    pub(super) fn new(bytes: usize) -> Self {
        let half = || Arc::new(Pool { capacity: bytes / 2, usage: Mutex::default() });
        Self { uploads: half(), requests: half() }
    }
}

/// A number of bytes that tenants share.
pub(super) struct Pool {
    capacity: usize,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    total: usize,
    /// Only tenants that hold something.
    by_tenant: HashMap<String, usize>,
}

impl Pool {
    /// An empty reservation.
    pub(super) fn reservation(self: &Arc<Self>, user: &Arc<User>) -> Reservation {
        Reservation { pool: Arc::clone(self), user: Arc::clone(user), bytes: AtomicUsize::new(0) }
    }

    /// Whether the user's tenant may hold `held` bytes of `total` in use.
    fn allows(&self, user: &User, held: usize, total: usize) -> bool {
        let reserve = if user.is_in(MASTERS) { 0 } else { self.capacity / ADMIN_RESERVE_DIVISOR };
        let free = (self.capacity - reserve).saturating_sub(total);
        held <= free.saturating_mul(SHARE_FACTOR)
            && (user.name != ANONYMOUS || held <= self.capacity / ANONYMOUS_DIVISOR)
    }
}

/// The service accounts of a namespace count as one: its owner can create any number.
fn tenant(user: &User) -> &str {
    split_service_account(&user.name).and_then(|(_, name)| user.name.strip_suffix(name)).unwrap_or(&user.name)
}

/// One request's part of a pool, returned on drop.
pub(super) struct Reservation {
    pool: Arc<Pool>,
    user: Arc<User>,
    bytes: AtomicUsize,
}

impl Reservation {
    /// Takes more bytes; false if they exceed the tenant's share.
    pub(super) fn grow(&self, bytes: usize) -> bool {
        if bytes == 0 {
            return true;
        }
        let tenant = tenant(&self.user);
        let mut usage = self.pool.usage.lock();
        let held = usage.by_tenant.get(tenant).copied().unwrap_or(0) + bytes;
        if !self.pool.allows(&self.user, held, usage.total + bytes) {
            return false;
        }
        usage.total += bytes;
        usage.by_tenant.insert(tenant.to_owned(), held);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        if bytes == 0 {
            return;
        }
        let tenant = tenant(&self.user);
        let mut usage = self.pool.usage.lock();
        usage.total -= bytes;
        match usage.by_tenant.get_mut(tenant) {
            Some(held) if *held > bytes => *held -= bytes,
            _ => {
                usage.by_tenant.remove(tenant);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> User {
        User { name: name.to_owned(), ..User::default() }
    }

    /// Takes all that the user can get.
    fn fill(pool: &Arc<Pool>, user: User) -> (usize, Reservation) {
        let reservation = pool.reservation(&Arc::new(user));
        ((0..=pool.capacity).take_while(|_| reservation.grow(1)).count(), reservation)
    }

    #[test]
    fn a_tenant_leaves_memory_for_the_next() {
        let pool = BodyMemory::new(1_600).uploads;
        let names =
            [ANONYMOUS, "system:serviceaccount:a:one", "system:serviceaccount:a:two", "system:serviceaccount:b:one"];
        let held = names.map(|name| fill(&pool, named(name)));
        assert_eq!(held.each_ref().map(|(bytes, _)| *bytes), [100, 450, 0, 112]);
        drop(held);
        let usage = pool.usage.lock();
        assert_eq!((usage.total, usage.by_tenant.len()), (0, 0));
    }

    #[test]
    fn no_number_of_users_takes_the_reserve_of_administrators() {
        let pool = BodyMemory::new(1_600).uploads;
        let _held: Vec<_> = (0..100).map(|number| fill(&pool, named(&number.to_string()))).collect();
        assert_eq!(fill(&pool, User::master("admin")).0, 75);
    }
}
