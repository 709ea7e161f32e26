//! The storage quota in a group.

use barque_raft::Options;

use crate::group::{Group, delete, eventually, patient, put, revision_of};

const QUOTA: u64 = 256 << 10;
const OBJECT_BYTES: usize = 16 << 10;

fn third_is_smallest(options: &mut Options) {
    patient(options);
    options.bounds.storage_quota_bytes = Some(if options.id.0 == 3 { QUOTA } else { QUOTA * 100 });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_smallest_voter_limits_concurrent_writers_even_while_it_is_down() {
    let mut group = Group::start_with(3, third_is_smallest).await;
    for id in 1..=3 {
        let usage = || group.store(id).storage_usage().filter(|usage| usage.quota_bytes == QUOTA);
        eventually("the quota is known", usage).await;
    }
    group.kill(3).await;
    let leader = group.leader().await;
    let value = "x".repeat(OBJECT_BYTES);
    let writes = (0..100).map(|n| group.write(1 + n % 2, put(&format!("a{n}"), &value)));
    let results = futures::future::join_all(writes).await;
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    assert!((80..100).contains(&errors.len()), "{} were refused", errors.len());
    assert!(errors.iter().all(|error| error.quota_refusal().is_some()), "{errors:?}");
    let used = group.store(leader).storage_usage().unwrap().used_bytes;
    assert!(used < QUOTA + 2 * OBJECT_BYTES as u64, "{used}");

    for n in 0..100 {
        revision_of(group.write(leader, delete(&format!("a{n}"))).await.unwrap());
    }
    revision_of(group.write(leader, put("b", &value)).await.unwrap());
}
