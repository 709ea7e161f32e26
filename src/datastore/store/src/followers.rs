//! Wakes those who follow some resources when one of these changes, and nobody
//! else: a write costs no more for all the others.
//!
//! Who needs only objects of one name follows `configmaps/kube-root-ca.crt`
//! in place of `configmaps`.
//!
//! A [`Lookout`](crate::Lookout) can wait for a name, too, but is made for a
//! client's watch: it is of one resource, and is told of each change, so that it
//! can pass over the others. A follower waits for several resources at once, and
//! is told once for all changes that are published together.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::ids::Revision;
use crate::key::Key;

/// Everybody who follows the same resources.
struct Channel {
    resources: Vec<Arc<str>>,
    sender: watch::Sender<Revision>,
}

#[derive(Default)]
struct State {
    /// Wakes those who follow nothing, when everything is replaced.
    nothing: watch::Sender<Revision>,
    /// What has changed and was not announced yet, each resource and each of
    /// `names` once.
    changed: Vec<Arc<str>>,
    /// By each of their resources.
    channels: HashMap<Arc<str>, Vec<Arc<Channel>>>,
    /// Those of `channels` that stand for one name in a resource.
    names: Vec<Arc<str>>,
}

/// Whether what somebody follows is the name of this object.
fn is_named(followed: &str, key: &Key) -> bool {
    let name = followed.strip_prefix(&*key.resource).and_then(|rest| rest.strip_prefix('/'));
    name == Some(&*key.object.name)
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Followers(Mutex<State>);

impl Followers {
    /// Wakes when one of the resources has changed since a revision that is
    /// the newest now.
    pub(crate) fn subscribe(&self, resources: &[&str], now: Revision) -> watch::Receiver<Revision> {
        let mut state = self.0.lock();
        if resources.is_empty() {
            return state.nothing.subscribe();
        }
        // One that nobody listened to may have been left out of some lists.
        let same = |channel: &&Arc<Channel>| {
            channel.sender.receiver_count() > 0
                && channel.resources.iter().map(|name| &**name).eq(resources.iter().copied())
        };
        let first = resources.first().and_then(|first| state.channels.get(*first));
        if let Some(channel) = first.and_then(|channels| channels.iter().find(same)) {
            return channel.sender.subscribe();
        }
        let resources = resources.iter().map(|name| Arc::from(*name)).collect();
        let channel = Arc::new(Channel { resources, sender: watch::Sender::new(now) });
        for resource in &channel.resources {
            if resource.contains('/') && !state.names.contains(resource) {
                state.names.push(Arc::clone(resource));
            }
            let all = state.channels.entry(Arc::clone(resource)).or_default();
            // Where nothing changes, those that everybody has left would pile up.
            all.retain(|other| other.sender.receiver_count() > 0);
            all.push(Arc::clone(&channel));
        }
        channel.sender.subscribe()
    }

    /// Notes a change that is not visible yet.
    pub(crate) fn note(&self, key: &Key) {
        let mut state = self.0.lock();
        let State { changed, names, .. } = &mut *state;
        let named = names.iter().filter(|name| is_named(name, key));
        for followed in std::iter::once(&key.resource).chain(named) {
            if !changed.contains(followed) {
                changed.push(Arc::clone(followed));
            }
        }
    }

    /// Wakes whoever follows what was noted: it can be seen now.
    pub(crate) fn announce(&self, revision: Revision) {
        let mut state = self.0.lock();
        let State { changed, channels, names, .. } = &mut *state;
        for resource in changed.drain(..) {
            let Some(all) = channels.get_mut(&resource) else { continue };
            all.retain(|channel| {
                // Once for each revision, however many of its resources have changed.
                channel.sender.send_if_modified(|last| std::mem::replace(last, revision) != revision);
                channel.sender.receiver_count() > 0
            });
            if all.is_empty() {
                channels.remove(&resource);
                names.retain(|name| *name != resource);
            }
        }
    }

    /// Wakes everybody: nothing is as it was.
    pub(crate) fn announce_everything(&self, revision: Revision) {
        let mut state = self.0.lock();
        state.changed.clear();
        state.nothing.send_replace(revision);
        for channel in state.channels.values().flatten() {
            channel.sender.send_replace(revision);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(followers: &Followers, resource: &str, revision: u64) {
        write_to(followers, &Key::new(resource, "default", "a"), revision);
    }

    fn write_to(followers: &Followers, key: &Key, revision: u64) {
        followers.note(key);
        followers.announce(Revision(revision));
    }

    /// Whether it was woken since the last time.
    fn woken(receiver: &mut watch::Receiver<Revision>) -> bool {
        let woken = receiver.has_changed().expect("its sender lives");
        receiver.mark_unchanged();
        woken
    }

    #[test]
    fn only_those_are_woken_who_follow_what_has_changed() {
        let followers = Followers::default();
        let mut pods = followers.subscribe(&["pods"], Revision(0));
        let mut both = followers.subscribe(&["pods", "nodes"], Revision(0));
        for (revision, resource, expected) in
            [(1, "pods", (true, true)), (2, "nodes", (false, true)), (3, "leases", (false, false))]
        {
            write(&followers, resource, revision);
            assert_eq!((woken(&mut pods), woken(&mut both)), expected, "{resource}");
        }
        followers.announce_everything(Revision(3));
        assert!(woken(&mut pods) && woken(&mut both), "the state was replaced");
    }

    #[test]
    fn who_follows_one_name_is_not_woken_for_others() {
        let followers = Followers::default();
        let mut all = followers.subscribe(&["configmaps"], Revision(0));
        let mut one = followers.subscribe(&["pods", "configmaps/ca"], Revision(0));
        for (revision, resource, name, expected) in [
            (1, "configmaps", "other", (true, false)),
            (2, "configmaps", "ca", (true, true)),
            (3, "config", "ca", (false, false)),
            (4, "pods", "other", (false, true)),
        ] {
            write_to(&followers, &Key::new(resource, "default", name), revision);
            assert_eq!((woken(&mut all), woken(&mut one)), expected, "{resource}/{name}");
        }
        drop(one);
        write_to(&followers, &Key::new("configmaps", "default", "ca"), 5);
        assert!(followers.0.lock().names.is_empty(), "nobody follows it any more");
    }

    /// Keeps a controller that follows nothing from ending.
    #[test]
    fn who_follows_nothing_waits() {
        let followers = Followers::default();
        let mut nothing = followers.subscribe(&[], Revision(0));
        write(&followers, "pods", 1);
        assert!(!woken(&mut nothing));
    }

    /// Keeps a channel from being used again that has been dropped by one of
    /// its resources.
    #[test]
    fn who_comes_after_all_others_have_left_is_woken_by_every_resource() {
        let followers = Followers::default();
        drop(followers.subscribe(&["pods", "nodes"], Revision(0)));
        write(&followers, "nodes", 1);
        let mut late = followers.subscribe(&["pods", "nodes"], Revision(1));
        for (revision, resource) in [(2, "nodes"), (3, "pods")] {
            write(&followers, resource, revision);
            assert!(woken(&mut late), "{resource}");
        }
        drop(late);
        write(&followers, "pods", 4);
        write(&followers, "nodes", 5);
        assert!(followers.0.lock().channels.is_empty(), "nobody is left");
    }

    /// Keeps short listeners from leaving something behind for ever.
    #[test]
    fn who_has_left_is_forgotten_though_nothing_changes() {
        let followers = Followers::default();
        for _ in 0..3 {
            drop(followers.subscribe(&["pods", "nodes"], Revision(0)));
        }
        assert!(followers.0.lock().channels.values().all(|channels| channels.len() == 1));
    }
}
