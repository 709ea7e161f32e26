//! The users of open connections, each kept once: a client may have many
//! connections, and with HTTP/1 needs one for each of its watches.

use std::collections::HashSet;
use std::sync::Arc;

use barque_pipeline::auth::User;
use parking_lot::Mutex;

/// Users of client certificates. It decides nothing: each handshake is verified,
/// and each certificate read.
#[derive(Default)]
pub(super) struct Peers(Mutex<HashSet<Arc<User>>>);

impl Peers {
    /// This user, or an equal one that is held already.
    pub(super) fn share(&self, user: User) -> Arc<User> {
        let mut known = self.0.lock();
        if let Some(equal) = known.get(&user) {
            return Arc::clone(equal);
        }
        if known.len() == known.capacity() {
            // Who has left goes before the set grows. With room for as many again,
            // this is seldom done.
            known.retain(|held| Arc::strong_count(held) > 1);
            let staying = known.len();
            known.reserve(staying);
        }
        let user = Arc::new(user);
        known.insert(Arc::clone(&user));
        user
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> User {
        User { name: name.to_owned(), ..User::default() }
    }

    #[test]
    fn only_equal_users_are_shared() {
        let peers = Peers::default();
        let first = peers.share(user("a"));
        assert!(Arc::ptr_eq(&first, &peers.share(user("a"))));
        assert_eq!(*peers.share(User::master("a")), User::master("a"));
    }

    #[test]
    fn those_who_have_left_are_forgotten() {
        let peers = Peers::default();
        let stays = peers.share(user("stays"));
        for number in 0..1_000 {
            peers.share(user(&number.to_string()));
        }
        assert!(peers.0.lock().len() < 16);
        assert!(Arc::ptr_eq(&stays, &peers.share(user("stays"))));
    }
}
