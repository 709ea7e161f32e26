//! Who displaces whom, and that no interleaving leaves two writers.

use std::cell::RefCell;
use std::future::ready;
use std::path::PathBuf;
use std::task::{Context, Waker};

use super::*;
use crate::csi::Error;
use crate::csi::builtin::failure::Failure;
use crate::csi::rbd::device::Mapping;

const OLD: &str = "192.0.2.1:0/1";
const NEW: &str = "192.0.2.2:0/2";
const SEEDS: u64 = 100;
const STEPS: u32 = 100;

async fn map(address: &str) -> Result<Mapping, Failure> {
    pause().await;
    Ok(Mapping { device: PathBuf::new(), address: address.to_owned() })
}

async fn acquire(access: &Access, address: &str) -> Result<(), Failure> {
    access.acquire(ready(Ok(())), map(address)).await.map(drop)
}

/// An image that node `a` writes to.
async fn written(volume: Option<&str>) -> Arc<Ceph> {
    let ceph = Ceph::new(State::default());
    acquire(&ceph.access("a", volume), OLD).await.unwrap();
    ceph.0.lock().changes.clear();
    ceph
}

#[derive(Clone, Copy, PartialEq)]
enum Omitted {
    Nothing,
    Blocklisting,
    Step4,
}

/// One mount and unmount. A crashed node stays among the `writers`, as its kernel may go on.
async fn attempt(ceph: &Arc<Ceph>, node: usize, nonce: u32, omitted: Omitted, writers: &RefCell<BTreeSet<String>>) {
    let (access, address) = (ceph.access(&node.to_string(), Some("pv")), format!("192.0.2.{node}:0/{nonce}"));
    let may_write = match acquire(&access, &address).await {
        Ok(()) => true,
        Err(Failure::OtherWriter { .. } | Failure::Displaced) => omitted == Omitted::Step4,
        Err(failure) => panic!("{failure}"),
    };
    if may_write {
        writers.borrow_mut().insert(address.clone());
        for _ in 0..8 {
            pause().await;
        }
        writers.borrow_mut().remove(&address);
    }
    access.image.remove_writer("1f", &address).await.unwrap();
}

/// The most clients that could write at once. The masters confirm every node, and every watch has expired.
fn most_writers(seed: u64, omitted: Omitted) -> usize {
    let ceph = Ceph::new(State { ignores_blocklist: omitted == Omitted::Blocklisting, ..State::default() });
    let (writers, mut state, mut most) = (RefCell::new(BTreeSet::new()), seed, 0_usize);
    let mut random = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % bound
    };
    let start = |node: usize, nonce: u32| Box::pin(attempt(&ceph, node, nonce, omitted, &writers));
    let mut nodes = [start(0, 1), start(1, 1), start(2, 1)];
    for nonce in 2..STEPS {
        // The others are frozen meanwhile.
        let node = random(nodes.len());
        for _ in 0..=random(6) {
            if random(40) == 0 || nodes[node].as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
                nodes[node] = start(node, nonce);
                break;
            }
            most = most.max(writers.borrow().difference(&ceph.0.lock().blocklist).count());
        }
    }
    most
}

#[test]
fn no_interleaving_has_two_writers_unless_a_step_is_omitted() {
    let most = |omitted: Omitted| (0..SEEDS).map(move |seed| most_writers(seed, omitted));
    let by_seed: Vec<usize> = most(Omitted::Nothing).collect();
    assert_eq!(by_seed.iter().max(), Some(&1), "{by_seed:?}");
    assert!(most(Omitted::Blocklisting).any(|writers| writers > 1));
    assert!(most(Omitted::Step4).any(|writers| writers > 1));
}

#[tokio::test]
async fn a_watching_writer_is_displaced_only_by_its_own_volume_or_node() {
    let (pv, fenced) = (Some("pv"), "osd blocklist, lock remove, image-meta remove, image-meta set");
    for (old, node, new, watches, shared, changes) in [
        (pv, "b", pv, true, false, fenced),
        (pv, "b", Some("other"), true, false, ""),
        (None, "b", None, true, false, ""),
        (None, "b", None, false, false, fenced),
        (None, "a", None, true, false, fenced),
        (pv, "b", pv, true, true, "image-meta set"),
        (pv, "a", pv, true, true, fenced),
    ] {
        let ceph = written(old).await;
        ceph.0.lock().watchers.extend(watches.then(|| OLD.to_owned()));
        ceph.0.lock().locker = Some(OLD.to_owned());
        let result = acquire(&Access { shared, ..ceph.access(node, new) }, NEW).await;
        assert_eq!(ceph.0.lock().changes.join(", "), changes, "{old:?} {node} {new:?} {watches} {shared}");
        assert_eq!(result.is_err(), changes.is_empty());
    }
}

#[tokio::test]
async fn an_unrecorded_client_is_named_and_the_key_is_not() {
    for (state, expected) in [
        (State { watchers: vec![OLD.to_owned()], ..State::default() }, OLD),
        (State { locker: Some(OLD.to_owned()), ..State::default() }, OLD),
        (State { is_failing: true, ..State::default() }, "[key]"),
    ] {
        let ceph = Ceph::new(state);
        let text = Error::from(acquire(&ceph.access("b", None), NEW).await.unwrap_err()).text();
        assert!(text.contains(expected) && !text.contains(KEY), "{text}");
        assert!(ceph.0.lock().changes.is_empty());
    }
}

#[tokio::test]
async fn a_node_that_froze_after_its_confirmation_spares_its_successor() {
    let ceph = Ceph::new(State::default());
    let (frozen, successor) = (ceph.access("a", Some("pv")), ceph.access("b", Some("pv")));
    let confirm = async { acquire(&successor, NEW).await.map_err(Error::from) };
    assert!(matches!(frozen.acquire(confirm, map(OLD)).await, Err(Failure::OtherWriter { .. })));
    assert!(ceph.0.lock().blocklist.is_empty());
}

#[tokio::test]
async fn nothing_changes_without_confirmation_and_ownership() {
    let ceph = written(Some("pv")).await;
    let original = ceph.access("b", Some("pv"));
    let restored = |has_adopted: bool| Access {
        ownership: Ownership::new(Owner::new("c", 2), has_adopted),
        ..ceph.access("b", Some("pv"))
    };
    assert!(original.acquire(ready(Err(Error::InUse)), map(NEW)).await.is_err());
    assert!(matches!(acquire(&restored(false), NEW).await, Err(Failure::NotOwned(_))));
    assert!(ceph.0.lock().changes.is_empty());
    acquire(&restored(true), NEW).await.unwrap();
    assert!(matches!(acquire(&original, OLD).await, Err(Failure::NotOwned(_))));
}

#[tokio::test]
async fn only_the_last_writers_mark_allows_formatting_again() {
    for (formatter, expected) in [(OLD, true), ("192.0.2.9:0/9", false)] {
        let ceph = Ceph::new(State::default());
        let (first, second) = (ceph.access("a", Some("pv")), ceph.access("b", Some("pv")));
        acquire(&first, OLD).await.unwrap();
        first.image.set_formatting(formatter).await.unwrap();
        assert_eq!(second.acquire(ready(Ok(())), map(NEW)).await.unwrap().1, expected);
    }
}

#[tokio::test]
async fn a_restored_cluster_takes_an_image_without_an_owner_only_after_adoption() {
    let ceph = Ceph::new(State::default());
    let mut access = Access { ownership: Ownership::new(Owner::new("c", 1), false), ..ceph.access("a", None) };
    assert!(matches!(acquire(&access, NEW).await, Err(Failure::NotAdopted)));
    assert!(ceph.0.lock().changes.is_empty());
    access.ownership.has_adopted = true;
    acquire(&access, NEW).await.unwrap();
}
