//! The life of a volume, against a mock of Ceph's programs.

mod mock;

use std::sync::Arc;
use std::time::Duration;

use barque_admin::routes::{GetCephOwnership, Route};
use barque_api::rbd::{IMAGE_ID, OWNERSHIP_PATH, Owner};
use barque_backup::History;
use barque_controllers::provisioning::{CLAIMS, CLASSES, VOLUMES};
use barque_runtime::{Client, EventSource, drive};
use barque_store::{Op, Term};
use serde_json::json;

use self::mock::{Mock, State, key};
use crate::adoption::{adopt, ownership, unadopted};
use crate::class::keep_secret;
use crate::plan::{ATTACHMENTS, Action, CREATIONS, FINALIZER, Refusal, plan};
use crate::provisioner::Provisioner;
use crate::routes::adoptable;

const VOLUME: &str = "pvc-a";
const WRITER: &str = "barque.writer.1f.192.0.2.1:0/7";

async fn bound() -> Arc<Mock> {
    let mock = Mock::start().await;
    assert_eq!(mock.settle(0).await, "");
    mock.patch(CLAIMS, "a", json!({"spec": {"volumeName": VOLUME}})).await;
    mock.state().calls.clear();
    mock
}

async fn released() -> Arc<Mock> {
    let mock = bound().await;
    mock.commit(Op::Delete(key(CLAIMS, "a"))).await;
    mock.patch(VOLUMES, VOLUME, json!({"status": {"phase": "Released"}})).await;
    mock
}

fn is_held(mock: &Mock) -> bool {
    mock.get(VOLUMES, VOLUME).unwrap().object().finalizers().contains(&FINALIZER)
}

#[tokio::test]
async fn a_creation_that_is_interrupted_at_any_call_is_completed_or_undone() {
    for (call, is_wanted) in (1..=9).flat_map(|call| [(call, true), (call, false)]) {
        let mock = Mock::start().await;
        mock.state().interrupted = Some(call);
        assert_ne!(mock.settle(0).await, "");
        if !is_wanted {
            mock.commit(Op::Delete(key(CLAIMS, "a"))).await;
        }
        assert_eq!(mock.settle(0).await, "");
        assert_eq!(mock.state().mib, is_wanted.then_some(954), "call {call}");
        let id = mock.get(VOLUMES, VOLUME).map(|it| it.text(&["metadata", "annotations", IMAGE_ID]));
        assert_eq!(id.as_deref(), is_wanted.then_some("1f"));
        assert_eq!(mock.snapshot().count(CREATIONS.resource()), 0);
    }
}

#[tokio::test]
async fn an_unmarked_image_with_data_is_neither_taken_nor_removed() {
    let mock = Mock::start().await;
    mock.state().mib = Some(1);
    mock.state().fixed.insert("diff", Ok(json!([{"offset": 0}])));
    assert!(mock.settle(0).await.contains("has data"));
    mock.commit(Op::Delete(key(CLAIMS, "a"))).await;
    assert_eq!(mock.settle(0).await, "");
    assert_eq!(mock.state().mib, Some(1));
    assert!(mock.state().metadata.is_empty());
}

#[tokio::test]
async fn refused_claims_do_not_reach_ceph() {
    for (spec, parameters, expected) in [
        (json!({"accessModes": ["ReadWriteMany"]}), json!({}), "ReadWriteMany"),
        (json!({"selector": {"matchLabels": {"a": "b"}}}), json!({}), "selector"),
        (json!({"dataSource": {"kind": "Other", "name": "x"}}), json!({}), "data sources"),
        (json!({"dataSourceRef": {"kind": "VolumeBackup", "name": "x"}}), json!({}), "move-to-ceph.md"),
        (json!({"resources": {"requests": {"storage": "1Pi"}}}), json!({}), "at most"),
        (json!({}), json!({"imageFeatures": "x"}), "unknown parameter"),
        (json!({}), json!({"fsType": "vfat"}), "fsType"),
        (json!({}), json!({"pool": "--all"}), "pool name"),
    ] {
        let mock = Mock::start().await;
        mock.patch(CLAIMS, "a", json!({"spec": spec})).await;
        mock.patch(CLASSES, "ceph", json!({"parameters": parameters})).await;
        assert!(mock.settle(0).await.contains(expected), "{expected}");
        assert!(mock.state().calls.is_empty());
    }
    let snapshot = Mock::start().await.snapshot();
    let tasks = plan(&snapshot, None, &ownership(&snapshot, 0).unwrap().unwrap()).unwrap();
    assert_eq!(tasks[VOLUME].action, Action::Refuse(Refusal::NoSetting));
}

#[tokio::test]
async fn an_image_grows_and_never_shrinks() {
    for (before, after) in [(954, 2048), (4096, 4096)] {
        let mock = bound().await;
        mock.state().mib = Some(before);
        mock.patch(CLAIMS, "a", json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}})).await;
        assert_eq!(mock.settle(0).await, "");
        assert_eq!(mock.state().mib, Some(after));
        assert_eq!(mock.get(VOLUMES, VOLUME).unwrap().text(&["spec", "capacity", "storage"]), "2Gi");
    }
}

#[tokio::test]
async fn deletion_waits_for_the_detach_and_blocklists_first() {
    let mock = released().await;
    mock.state().set(WRITER, r#"{"node":"n","volume":"pvc-a"}"#);
    mock.patch(ATTACHMENTS, "x", json!({"spec": {"source": {"persistentVolumeName": VOLUME}}})).await;
    assert_eq!(mock.settle(0).await, "");
    assert!(mock.state().calls.is_empty());
    mock.commit(Op::Delete(key(ATTACHMENTS, "x"))).await;
    assert_eq!(mock.settle(0).await, "");
    assert!(mock.state().calls.join(" ").ends_with("osd rm") && !is_held(&mock));
}

#[tokio::test]
async fn a_full_pool_gets_the_space_of_a_deleted_claim_back() {
    let mock = released().await;
    mock.state().set(WRITER, r#"{"node":"n","volume":"pvc-a"}"#);
    mock.state().is_full = true;
    assert_eq!(mock.settle(0).await, "");
    assert!(mock.state().mib.is_none() && !is_held(&mock));
}

#[tokio::test]
async fn an_image_records_its_claim_and_can_get_a_volume_again() {
    let mock = bound().await;
    let listed = async |cluster: &str| {
        let images = crate::inventory::list(&mock.ceph(), &mock.snapshot(), &Owner::new(cluster, 5), |_| true).await;
        images.unwrap().remove(0)
    };
    // As in a move to Ceph.
    mock.patch(VOLUMES, VOLUME, json!({"spec": {"claimRef": {"name": "moved"}}, "status": {"phase": "Bound"}})).await;
    assert_eq!(mock.settle(0).await, "");
    let image = listed("kube-system").await;
    assert_eq!((image.volume.as_deref(), image.is_inherited, image.manifest), (Some(VOLUME), false, None));

    let before = mock.get(VOLUMES, VOLUME).unwrap();
    mock.commit(Op::Delete(key(VOLUMES, VOLUME))).await;
    mock.state().is_full = true;
    let image = listed("kube-system").await;
    assert_eq!((image.volume, image.claim.as_deref(), image.is_inherited), (None, Some("kube-system/moved"), true));
    let [volume, claim] = [0, 1].map(|index| image.manifest.as_ref().unwrap()["items"][index].clone());
    assert_eq!(Some(&volume["spec"]["rbd"]), before.object().get(&["spec", "rbd"]));
    assert_eq!(
        (&volume["metadata"]["annotations"][IMAGE_ID], &claim["spec"]["volumeName"]),
        (&json!("1f"), &json!(VOLUME))
    );
    assert_eq!(listed("another").await.manifest, None);
}

#[tokio::test]
async fn an_interrupted_removal_is_finished() {
    let mock = released().await;
    *mock.state() = State { is_remnant: true, ..State::default() };
    assert_eq!(mock.settle(0).await, "");
    assert!(!mock.state().is_remnant && !is_held(&mock));
}

#[tokio::test]
async fn a_doubtful_image_stays_and_holds_its_volume_until_that_is_retained() {
    let cases: [(fn(&mut State), &str); 7] = [
        (|it| it.fixed.extend([("fsid", Ok(json!({"fsid": "other"})))]), "lead to"),
        (|it| it.fixed.extend([("info", Err(2)), ("ls", Err(2))]), "no pool"),
        (|it| it.fixed.extend([("info", Ok(json!({"id": "2e", "size": 1, "features": []})))]), "not the one"),
        (|it| it.fixed.extend([("rm", Err(39))]), "snapshots"),
        (|it| it.metadata.clear(), "not the one"),
        (|it| it.set("barque.owner", r#"{"cluster":"kube-system","epoch":9}"#), "has adopted"),
        (|it| it.set(WRITER, r#"{"node":"n","volume":null}"#), "another volume"),
    ];
    for (change, expected) in cases {
        let mock = released().await;
        change(&mut mock.state());
        assert!(mock.settle(0).await.contains(expected) && is_held(&mock), "{expected}");
        mock.patch(VOLUMES, VOLUME, json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}})).await;
        assert_eq!(mock.settle(0).await, "");
        assert!(mock.state().mib.is_some() && !is_held(&mock), "{expected}");
    }
}

#[tokio::test]
async fn an_adoption_counts_in_its_epoch_only_and_never_in_a_copy() {
    assert_eq!(GetCephOwnership::SPEC.path, OWNERSHIP_PATH);
    assert!(released().await.settle(5).await.contains("barque volume adopt"));
    let mock = bound().await;
    let waiting = |epoch: u32| unadopted(&mock.snapshot(), epoch).unwrap().len();
    assert_eq!(mock.settle(5).await, "");
    assert_eq!((waiting(0), waiting(5), mock.state().calls.len()), (0, 1, 0));
    mock.commit(adopt(5)).await;
    assert_eq!(mock.settle(5).await, "");
    assert!(mock.state().metadata["barque.owner"].contains(r#""epoch":5"#));
    assert_eq!((waiting(5), waiting(6)), (0, 1));
    assert!(adoptable(&mock.snapshot(), 6).unwrap().is_needed);

    let mut history = History::default();
    history.copy_of = Some(String::new());
    mock.commit(history.put()).await;
    assert!(adoptable(&mock.snapshot(), 6).is_err());
}

#[tokio::test]
async fn the_secret_follows_the_setting() {
    let mock = Mock::start().await;
    let mut ceph = mock.ceph();
    for _ in 0..2 {
        ceph.key.push('A');
        mock.write(Term(1), EventSource("test"), keep_secret(&mock.snapshot(), &ceph).unwrap()).await.unwrap();
        assert_eq!(keep_secret(&mock.snapshot(), &ceph), None);
    }
}

#[tokio::test]
async fn a_hung_call_delays_no_other_claim() {
    let mock = Mock::start().await;
    mock.add_claim("0-hung").await;
    let context = mock.context();
    let mut changes = context.store.view().subscribe();
    let provisioned = async {
        while mock.get(VOLUMES, VOLUME).is_none() {
            changes.changed().await.unwrap();
        }
    };
    tokio::select! {
        () = drive(Provisioner::new(Some(mock.ceph())), &context) => panic!("the loop has ended"),
        result = tokio::time::timeout(Duration::from_mins(1), provisioned) => result.unwrap(),
    }
}
