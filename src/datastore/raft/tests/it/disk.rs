//! Disks without room.

use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_store::{Store, StoreError};
use tokio::time::Instant;

use crate::group::{Group, PATIENCE, delete, eventually, patient, put, revision_of, value_of};

const RESERVE: u64 = 64 << 20;

/// Leaves a master so much space, and waits until it has seen that.
async fn fill(group: &Group, id: u64, free: u64) {
    group.masters[&id].disk.set_free(free);
    eventually("it sees its full disk", || group.store(id).status().disk_full.then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_room_hands_over_to_one_with_room() {
    let group = Group::start_with(3, patient).await;
    let full = group.leader().await;
    group.write_many(full, "a", 10).await;
    group.masters[&full].disk.set_free(RESERVE / 2);
    let heir = eventually("another master leads", || {
        let leadership = *group.store(full).leadership().borrow();
        leadership.leader.map(|leader| leader.0).filter(|leader| *leader != full)
    })
    .await;
    assert!(group.store(full).status().disk_full && !group.store(heir).status().disk_full);
    revision_of(group.write(full, put("b", "x")).await.unwrap());
    group.masters[&full].disk.set_free(RESERVE * 4);
    group.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_refuse_new_data_and_nothing_else() {
    let group = Group::start_with(3, patient).await;
    group.write_many(1, "a", 10).await;
    // The leader comes last: it would hand over to one that has room.
    let leader = group.leader().await;
    for id in (1..=3).filter(|id| *id != leader).chain([leader]) {
        fill(&group, id, RESERVE / 2).await;
    }
    for id in 1..=3 {
        let refused = group.write(id, put("b", "x")).await;
        assert!(matches!(refused, Err(StoreError::DiskFull(_))), "{refused:?}");
        group.store(id).read_barrier(PATIENCE).await.unwrap();
        revision_of(group.write(id, delete(&format!("a{id}"))).await.unwrap());
        // Also among those that go to the leader together.
        let adds = |n: usize| n.is_multiple_of(2);
        let writes = (0..40).map(|n| group.write(id, if adds(n) { put("b", "x") } else { delete("none") }));
        for (n, outcome) in futures::future::join_all(writes).await.into_iter().enumerate() {
            match outcome {
                Err(StoreError::DiskFull(_)) if adds(n) => {}
                Ok(_) if !adds(n) => {}
                other => panic!("write {n}: {other:?}"),
            }
        }
    }
    for master in group.masters.values() {
        master.disk.set_free(RESERVE * 4);
    }
    for id in 1..=3 {
        eventually("it sees room again", || (!group.store(id).status().disk_full).then_some(())).await;
    }
    revision_of(group.write(2, put("b", "x")).await.unwrap());
    group.agree().await;
}

/// Keeps out a question to the file system for every write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_with_room_is_looked_at_now_and_then() {
    let group = Group::start(1).await;
    let disk = &group.masters[&1].disk;
    let (before, began) = (disk.looks(), Instant::now());
    for n in 0..200 {
        revision_of(group.write(1, put(&format!("a{n}"), "x")).await.unwrap());
    }
    let looks = disk.looks() - before;
    // Every 50 ms while it is written to, and every 250 ms in any case.
    let most = began.elapsed().as_millis() / 40 + 3;
    assert!(u128::from(looks) <= most, "200 writes took {looks} looks, at most {most} were expected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_without_room_steps_aside_and_comes_back() {
    let group = Group::start_with(3, patient).await;
    let leader = group.leader().await;
    let follower = group.other(leader);
    let term = group.store(leader).leadership().borrow().term;
    fill(&group, follower, 1 << 20).await;
    group.write_many(leader, "a", 200).await;
    assert!(group.store(follower).status().failure.is_none());
    let members = group.store(leader).status().members;
    let lag = members.iter().find(|m| m.member.id.0 == follower).unwrap().lag;
    assert!(lag.is_some_and(|lag| lag > 0), "it acknowledged what it could not write: {lag:?}");
    group.masters[&follower].disk.set_free(RESERVE * 4);
    group.agree().await;
    assert_eq!(value_of(group.store(follower), "a199").as_deref(), Some("199"));
    assert_eq!(group.store(leader).leadership().borrow().term, term, "a full disk caused an election");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_with_stuck_disks_answer_heartbeats() {
    let group = Group::start_with(3, patient).await;
    let leader = group.leader().await;
    let term = group.store(leader).leadership().borrow().term;
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for id in &followers {
        fill(&group, *id, 1 << 20).await;
    }
    // Nobody else can acknowledge it, so it waits.
    let store = group.store(leader).clone();
    let write = tokio::spawn(async move { store.propose(put("stuck", "x"), PATIENCE).await });
    // For longer than followers go without a leader.
    let reads = async {
        for _ in 0..70 {
            group.store(leader).read_barrier(PATIENCE).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    reads.await;
    assert!(!write.is_finished());
    for id in 1..=3 {
        assert_eq!(group.store(id).leadership().borrow().term, term, "slow disks caused an election");
    }
    for id in &followers {
        group.masters[id].disk.set_free(RESERVE * 4);
    }
    revision_of(write.await.unwrap().unwrap());
    group.agree().await;
}

/// Ends the leader of three when so many of its followers are out of room and
/// hold an entry back. Gives the followers, those without room first.
async fn lose_leader(group: &mut Group, full: usize) -> Vec<u64> {
    let leader = group.leader().await;
    let followers: Vec<u64> = group.running().into_iter().filter(|id| *id != leader).collect();
    for id in &followers[..full] {
        fill(group, *id, RESERVE / 10).await;
    }
    let store = group.store(leader).clone();
    let before = store.status().last_log_index;
    let write = tokio::spawn(async move { store.propose(put("held", "x"), PATIENCE).await });
    eventually("the followers have the entry", || {
        followers.iter().all(|id| group.store(*id).status().last_log_index > before).then_some(())
    })
    .await;
    write.abort();
    let _ = write.await;
    group.kill(leader).await;
    followers
}

async fn check_reads(group: &Group) {
    for id in group.running() {
        group.store(id).read_barrier(PATIENCE).await.unwrap();
        assert_eq!(value_of(group.store(id), "held").as_deref(), Some("x"));
    }
}

/// Keeps out votes that wait for room behind entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_without_room_helps_to_elect_one_that_has_some() {
    let mut group = Group::start_with(3, patient).await;
    let followers = lose_leader(&mut group, 1).await;
    eventually("the one with room leads", || {
        let leadership = *group.store(followers[1]).leadership().borrow();
        let leads = leadership.leader.is_some_and(|leader| leader.0 == followers[1]);
        (leads && leadership.established).then_some(())
    })
    .await;
    check_reads(&group).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_nobody_has_room_somebody_leads_all_the_same() {
    let mut group = Group::start_with(3, patient).await;
    lose_leader(&mut group, 2).await;
    group.leader().await;
    check_reads(&group).await;
}

/// A tmpfs of 40 MiB, until this is dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: &Path) -> std::io::Result<Self> {
        barque_mounts::mount_tmpfs(path, "size=40m").map(|()| Self(path.to_owned()))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Err(error) = barque_mounts::unmount(&self.0) {
            eprintln!("cannot unmount {}: {error}", self.0.display());
        }
    }
}

/// On a real file system that is really full.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_finds_no_space_goes_on_when_there_is_some() {
    let mut group = Group::prepare(1, |options| {
        options.data_dir.push("data");
        // No reserve that would step in before.
        options.bounds.disk_reserve_bytes = 1;
        options.bounds.write_buffer_bytes = 256 << 10;
    })
    .await;
    let small = group.dir(1).to_owned();
    let _disk = match SmallDisk::mount(&small) {
        Ok(disk) => disk,
        Err(error) => return barque_prerequisites::missing(&format!("root, to mount a tmpfs ({error})")),
    };
    group.run(1).await;
    group.store(1).initialize(&[group.member(1)]).await.unwrap();
    group.settled(1).await;
    let store = group.store(1).clone();
    let filler = small.join("filler");
    for _ in 0..3 {
        let space = nix::sys::statvfs::statvfs(&small).unwrap();
        let free = space.blocks_available() * space.fragment_size();
        // The store may take more meanwhile, as in a compaction.
        match std::fs::write(&filler, vec![1; free as usize - (100 << 10)]) {
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {}
            written => written.unwrap(),
        }
        let writer = store.clone();
        let writing = tokio::spawn(async move {
            for n in 0..100 {
                // One that could be compressed would fit.
                let value: String = (0..12_000).map(|_| rand::random_range('a'..='z')).collect();
                loop {
                    match writer.propose(put(&format!("n{n}"), &value), PATIENCE).await {
                        Ok(outcome) => {
                            revision_of(outcome);
                            break;
                        }
                        // Until the next look at the disk finds room.
                        Err(StoreError::DiskFull(_)) => {
                            eventually("there is room", || (!writer.status().disk_full).then_some(())).await;
                        }
                        Err(error) => panic!("{error}"),
                    }
                }
            }
        });
        eventually("no space is left", || {
            let space = nix::sys::statvfs::statvfs(&small).unwrap();
            (space.blocks_available() < 4 || store.status().disk_full).then_some(())
        })
        .await;
        store.read_barrier(PATIENCE).await.unwrap();
        std::fs::remove_file(&filler).unwrap();
        writing.await.unwrap();
        assert!(store.status().failure.is_none());
    }
    let revision = store.view().revision();
    drop(store);
    group.kill(1).await;
    group.run(1).await;
    group.leader().await;
    assert_eq!(group.store(1).read_barrier(PATIENCE).await.unwrap(), revision);
}
