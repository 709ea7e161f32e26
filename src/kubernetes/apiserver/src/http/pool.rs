//! A limited resource, such as memory or connections, shared so that no tenant can take it all.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use barque_pipeline::auth::{ANONYMOUS, MASTERS, User, split_service_account};
use parking_lot::Mutex;

/// A tenant may hold this many times what it leaves free for others.
const SHARE_FACTOR: usize = 3;
/// One part in this many is reserved for administrators.
const ADMIN_RESERVE_DIVISOR: usize = 8;
/// Anonymous requests together get one part in this many.
const ANONYMOUS_DIVISOR: usize = 8;

/// A number of units that tenants share.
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
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, usage: Mutex::default() })
    }

    /// An empty reservation.
    pub(super) fn reservation(self: &Arc<Self>, user: &Arc<User>) -> Reservation {
        Reservation { pool: Arc::clone(self), user: Arc::clone(user), units: AtomicUsize::new(0) }
    }

    /// Whether the user would be refused one more unit.
    pub(super) fn is_exhausted_for(&self, user: &User, may_use_reserve: bool) -> bool {
        let usage = self.usage.lock();
        let held = usage.by_tenant.get(tenant(user)).copied().unwrap_or(0);
        !self.allows(user, may_use_reserve, held + 1, usage.total + 1)
    }

    /// Whether the user's tenant may hold `held` units of `total` in use.
    fn allows(&self, user: &User, may_use_reserve: bool, held: usize, total: usize) -> bool {
        let reserve = if may_use_reserve { 0 } else { self.capacity / ADMIN_RESERVE_DIVISOR };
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
    units: AtomicUsize,
}

impl Reservation {
    /// Takes more units; false if they exceed the tenant's share.
    pub(super) fn grow(&self, units: usize) -> bool {
        self.take(units, self.user.is_in(MASTERS))
    }

    /// The same for a user who has turned out to have a right to the reserve.
    pub(super) fn grow_into_reserve(&self, units: usize) -> bool {
        self.take(units, true)
    }

    fn take(&self, units: usize, may_use_reserve: bool) -> bool {
        if units == 0 {
            return true;
        }
        let tenant = tenant(&self.user);
        let mut usage = self.pool.usage.lock();
        let held = usage.by_tenant.get(tenant).copied().unwrap_or(0) + units;
        if !self.pool.allows(&self.user, may_use_reserve, held, usage.total + units) {
            return false;
        }
        usage.total += units;
        usage.by_tenant.insert(tenant.to_owned(), held);
        self.units.fetch_add(units, Ordering::Relaxed);
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let units = *self.units.get_mut();
        if units == 0 {
            return;
        }
        let tenant = tenant(&self.user);
        let mut usage = self.pool.usage.lock();
        usage.total -= units;
        match usage.by_tenant.get_mut(tenant) {
            Some(held) if *held > units => *held -= units,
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
        let pool = Pool::new(800);
        let names =
            [ANONYMOUS, "system:serviceaccount:a:one", "system:serviceaccount:a:two", "system:serviceaccount:b:one"];
        let held = names.map(|name| fill(&pool, named(name)));
        assert_eq!(held.each_ref().map(|(units, _)| *units), [100, 450, 0, 112]);
        drop(held);
        let usage = pool.usage.lock();
        assert_eq!((usage.total, usage.by_tenant.len()), (0, 0));
    }

    #[test]
    fn no_number_of_users_takes_the_reserve_of_administrators() {
        let pool = Pool::new(800);
        let _held: Vec<_> = (0..100).map(|number| fill(&pool, named(&number.to_string()))).collect();
        assert_eq!(fill(&pool, User::master("admin")).0, 75);
    }
}
