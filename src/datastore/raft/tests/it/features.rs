//! Masters of different versions in one group.

use std::time::Duration;

use barque_raft::{OpenError, Options, RaftStore, feature_level};
use barque_raft_model::FEATURE_LEVEL;
use barque_store::Store;

use crate::group::{Group, PATIENCE, eventually, put, revision_of, value_of};

fn old(options: &mut Options) {
    options.reads = 1;
}

fn level(group: &Group, id: u64) -> u32 {
    feature_level(&group.store(id).view().snapshot())
}

async fn start_newer(group: &mut Group, id: u64) {
    group.tune(|_| {});
    group.run(id).await;
    group.leader().await;
}

/// Keeps out formats that some member cannot read, and data of a newer
/// version that an older one takes for damaged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_feature_level_rises_with_the_last_member() {
    let mut group = Group::start_with(3, old).await;
    let large = "much the same ".repeat(1_000);
    revision_of(group.write(1, put("first", &large)).await.unwrap());
    for id in [1, 2] {
        group.kill(id).await;
        start_newer(&mut group, id).await;
        revision_of(group.write(id, put(&format!("with-{id}"), &large)).await.unwrap());
        assert_eq!(level(&group, id), 1, "one member is old");
    }
    // One that is silent counts as old.
    group.kill(3).await;
    let leader = group.leader().await;
    let rose = eventually_within(Duration::from_secs(2), || (level(&group, leader) > 1).then_some(())).await;
    assert!(rose.is_none(), "the level rose without a member");
    start_newer(&mut group, 3).await;
    for id in 1..=3 {
        eventually("the level rises", || (level(&group, id) == FEATURE_LEVEL).then_some(())).await;
        revision_of(group.write(id, put(&format!("after-{id}"), &large)).await.unwrap());
    }
    group.agree().await;

    // An old one does not take up what it cannot read, and damages nothing.
    group.kill(2).await;
    let mut options = group.options(2);
    old(&mut options);
    let refused = RaftStore::open(options).await.err().unwrap();
    assert!(matches!(refused, OpenError::TooNew { .. }) && !refused.is_damage(), "{refused}");
    group.run(2).await;
    group.agree().await;
    group.store(2).read_barrier(PATIENCE).await.unwrap();
    for name in ["first", "with-1", "with-2", "after-1", "after-2", "after-3"] {
        assert_eq!(value_of(group.store(2), name).as_ref(), Some(&large), "{name}");
    }
}

async fn eventually_within(wait: Duration, mut condition: impl FnMut() -> Option<()>) -> Option<()> {
    let looking = async {
        while condition().is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(wait, looking).await.ok()
}
