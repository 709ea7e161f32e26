//! Releases, other controllers' edits, prunes, rollbacks and removals in any order.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_api::StatusError;
use barque_store::{Key, RequestId, Snapshot, Store, Txn};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};

use crate::pipeline::atomic::{self, Intent, Item, Outcome};
use crate::pipeline::releases::{self, Asked, Phase, Policy, Release, references};
use crate::pipeline::{DeleteOptions, Door, RequestContext};
use crate::testing::{Cluster, config_map, deployment};

const DEPLOYMENTS: &str = "deployments.apps";
const CLAIMS: &str = "persistentvolumeclaims";
const JOBS: &str = "jobs.batch";
const NAMES: [&str; 2] = ["blog", "shop"];

async fn start() -> Cluster {
    let cluster = Cluster::start().await;
    let term = cluster.store.leadership().borrow().term;
    commit(&cluster, releases::watcher(term)).await;
    cluster
}

async fn commit(cluster: &Cluster, op: barque_store::Op) {
    let request_id = RequestId(cluster.pipeline.world().new_request_id());
    let txn = Txn { request_id, actor_term: None, preconditions: Vec::new(), ops: vec![op] };
    cluster.store.propose(txn, std::time::Duration::from_secs(5)).await.unwrap();
}

fn snapshot(cluster: &Cluster) -> Arc<Snapshot> {
    cluster.store.view().snapshot()
}

fn head(cluster: &Cluster, name: &str) -> Option<Release> {
    releases::read_head(&snapshot(cluster), "default", name).unwrap()
}

fn context() -> RequestContext {
    RequestContext { field_manager: Arc::from("kubectl"), ..Cluster::context() }
}

/// Returns the objects that were kept.
async fn finish(cluster: &Cluster, mut items: Vec<Item>, intent: &Intent) -> Result<Vec<String>, StatusError> {
    match cluster.pipeline.apply_release(&context(), &mut items, Some(intent)).await? {
        (Outcome::Applied(_), recorded) => Ok(recorded.release.map(|it| it.kept).unwrap_or_default()),
        (Outcome::Rejected, _) => Err(items.iter().find_map(Item::error).unwrap().clone()),
    }
}

async fn apply(cluster: &Cluster, name: &str, documents: Vec<Value>, prune: bool) -> Result<Vec<String>, StatusError> {
    let (request, pipeline) = (context(), &cluster.pipeline);
    let addresses = atomic::resolve(&documents, "default", &pipeline.registry(), &snapshot(cluster));
    let mut items: Vec<Item> =
        documents.into_iter().zip(addresses).map(|(it, at)| Item::new(&request, it, at)).collect();
    let asked = Asked { name, context: "default", ..Asked::default() };
    let mut intent = pipeline.intent(&request, &items, asked, Policy { rollback: true, ..Policy::default() }, true)?;
    if prune {
        pipeline.prune(&request, &mut items, &mut intent).await?;
    }
    finish(cluster, items, &intent).await
}

async fn roll_back(cluster: &Cluster, name: &str, steps: u64) -> Result<Vec<String>, StatusError> {
    let latest = head(cluster, name).map_or(0, |it| it.revision);
    let (items, intent) = cluster
        .pipeline
        .prepare_rollback(&context(), "default", name, latest, latest.saturating_sub(steps), "")
        .await?;
    finish(cluster, items, &intent).await
}

fn settings(name: &str, version: u8) -> Value {
    let mut object = config_map(name);
    object["data"]["key"] = json!(version.to_string());
    object
}

fn web(name: &str, version: u8, settings: &str) -> Value {
    let mut object = deployment(name);
    let container =
        json!({"name": "main", "image": format!("web:{version}"), "envFrom": [{"configMapRef": {"name": settings}}]});
    object["spec"]["template"]["spec"]["containers"] = json!([container]);
    object
}

fn job(name: &str) -> Value {
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": "migrate"}]});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": {"spec": pod}}})
}

/// The bits of `parts` choose the objects.
fn files(name: &str, version: u8, parts: u8) -> Vec<Value> {
    let has = |bit: u8| parts >> bit & 1 == 1;
    let own = if has(0) { format!("{name}-{version}") } else { name.to_owned() };
    let mut first = settings(&own, version);
    first["immutable"] = json!(has(1));
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
                       "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    let optional = [
        (has(2) || has(3), web(name, version, &own)),
        (has(3), web(&format!("{name}-worker"), version, &own)),
        (has(4), claim),
        (has(5), job(&format!("{name}-{version}"))),
        (has(6), settings("shared", if has(7) { version } else { 0 })),
    ];
    [first].into_iter().chain(optional.into_iter().filter(|(is_in, _)| *is_in).map(|(_, it)| it)).collect()
}

#[derive(Debug, Clone)]
enum Step {
    Apply {
        version: u8,
        parts: u8,
        prune: bool,
    },
    RollBack(u64),
    Remove,
    /// The leader finds the newest revision healthy.
    Serve,
    /// Somebody repairs the image, or makes a Deployment that uses the release's ConfigMap, or deletes that.
    Edit(u8),
}

fn step() -> impl Strategy<Value = (usize, Step)> {
    let step = prop_oneof![
        5 => (1..4_u8, any::<u8>(), any::<bool>()).prop_map(|(version, parts, prune)| Step::Apply { version, parts, prune }),
        3 => (1..4_u64).prop_map(Step::RollBack),
        1 => Just(Step::Remove),
        2 => Just(Step::Serve),
        2 => (0..3_u8).prop_map(Step::Edit),
    ];
    (0..NAMES.len(), step)
}

async fn edit(cluster: &Cluster, name: &str, choice: u8) {
    let user = format!("user-of-{name}");
    let repair = json!({"spec": {"template": web(name, 9, name)["spec"]["template"]}});
    let _ = match choice {
        0 => cluster.merge(DEPLOYMENTS, name, Door::Main, repair).await,
        1 => cluster.create(DEPLOYMENTS, web(&user, 1, name)).await,
        _ => cluster.delete(DEPLOYMENTS, &user, DeleteOptions::default()).await,
    };
}

fn applied(release: Option<&Release>) -> BTreeSet<Key> {
    release.iter().flat_map(|it| &it.objects).filter(|it| it.applied).map(releases::Member::key).collect()
}

/// Returns whether Barque has changed anything.
async fn check(cluster: &Cluster, (index, step): (usize, Step)) -> bool {
    let (name, before) = (NAMES[index], snapshot(cluster));
    let (own, other) = (head(cluster, name), head(cluster, NAMES[1 - index]));
    let outcome = match step {
        Step::Apply { version, parts, prune } => apply(cluster, name, files(name, version, parts), prune).await,
        Step::RollBack(steps) => roll_back(cluster, name, steps).await,
        Step::Remove => match cluster
            .pipeline
            .prepare_removal(&context(), "default", name, own.as_ref().map_or(0, |it| it.revision))
            .await
        {
            Ok((items, intent)) => finish(cluster, items, &intent).await,
            Err(error) => Err(error),
        },
        Step::Serve => {
            if let Some(own) = own {
                commit(cluster, Release { phase: Phase::Healthy, ..own }.put()).await;
            }
            return false;
        }
        Step::Edit(choice) => {
            edit(cluster, name, choice).await;
            return false;
        }
    };
    let after = snapshot(cluster);
    if let Err(error) = &outcome {
        assert_eq!(after.revision(), before.revision(), "a refusal has changed something");
        let is_expected = !matches!(step, Step::RollBack(_)) || own.is_none() || error.message.contains("has served");
        assert!(is_expected, "a rollback gave up: {error}");
        return false;
    }
    let is_unchanged = |key: &Key| before.get(key).map(|it| it.revision()) == after.get(key).map(|it| it.revision());
    for claim in before.list(CLAIMS, None) {
        assert!(after.get(claim.key()).is_some_and(|it| !it.object().is_terminating()), "a claim is lost");
    }
    for key in applied(other.as_ref()) {
        let is_shared = applied(own.as_ref()).contains(&key) && after.get(&key).is_some();
        assert!(is_shared || is_unchanged(&key), "{key:?} of another release was touched");
    }
    for workload in after.list(DEPLOYMENTS, None) {
        for needed in references(workload.key(), workload.object()) {
            assert!(
                after.get(&needed).is_some() || before.get(&needed).is_none(),
                "{:?} has lost {needed:?}",
                workload.key()
            );
        }
    }
    if matches!(step, Step::RollBack(_)) {
        assert!(after.list(JOBS, None).all(|job| is_unchanged(job.key())), "a Job runs again");
        let runs =
            |snapshot: &Snapshot| snapshot.list(DEPLOYMENTS, None).any(|it| it.key().object.name.starts_with(name));
        let has_served = own.as_ref().is_some_and(|it| it.phase == Phase::Healthy)
            && applied(own.as_ref()).iter().any(|key| &*key.resource == DEPLOYMENTS);
        assert!(runs(&after) || !has_served, "an application that has served was removed");
    }
    true
}

#[test]
fn no_order_of_applies_prunes_and_rollbacks_does_harm() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let config = Config { cases: 48, failure_persistence: None, max_shrink_iters: 200, ..Config::default() };
    let (mut runner, changes) =
        (TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha)), std::cell::Cell::new(0));
    let play = async |steps: Vec<(usize, Step)>| {
        let cluster = start().await;
        for step in steps {
            changes.set(changes.get() + usize::from(check(&cluster, step).await));
        }
        Ok(())
    };
    runner.run(&prop::collection::vec(step(), 10..30), |steps| runtime.block_on(play(steps))).unwrap();
    assert!(changes.get() > 300, "only {} steps changed anything", changes.get());
}

fn image(cluster: &Cluster) -> Value {
    cluster.find(DEPLOYMENTS, "default", "web").unwrap()["spec"]["template"]["spec"]["containers"][0]["image"].clone()
}

#[tokio::test]
async fn what_cannot_go_back_is_named_and_the_rest_goes_back() {
    let cluster = start().await;
    let mut sealed = settings("a", 2);
    sealed["immutable"] = json!(true);
    apply(&cluster, "shop", vec![settings("a", 1), web("web", 1, "a"), job("first")], false).await.unwrap();
    apply(&cluster, "shop", vec![sealed, web("web", 2, "a")], true).await.unwrap();
    let kept = roll_back(&cluster, "shop", 1).await.unwrap();
    assert!(kept.len() == 2 && kept[0].starts_with("configmap/a: it cannot go back: "), "{kept:?}");
    assert_eq!((kept[1].as_str(), image(&cluster)), ("job.batch/first: a rollback runs no Job again", json!("web:1")));
}

#[tokio::test]
async fn a_template_that_cannot_be_restored_is_an_error() {
    let cluster = start().await;
    let workload = cluster.create(DEPLOYMENTS, web("web", 1, "a")).await.unwrap().record;
    let mut template = web("web", 2, "a")["spec"]["template"].take();
    template["metadata"]["labels"] = json!({"app": "other"});
    assert_eq!(cluster.pipeline.restore_template(&context(), &workload, &template).await.unwrap_err().code(), 422);
}

#[tokio::test]
async fn a_whole_application_may_get_another_release_but_no_part_of_it() {
    let cluster = start().await;
    let files = |version: u8| vec![settings("a", version), web("web", version, "a")];
    apply(&cluster, "old", files(1), false).await.unwrap();
    for part in [vec![settings("a", 2)], vec![web("web", 1, "a")]] {
        assert!(apply(&cluster, "new", part, false).await.unwrap_err().message.contains("the release default/old"));
    }
    apply(&cluster, "new", files(2), false).await.unwrap();
    assert_eq!(head(&cluster, "old").unwrap().objects, []);
    assert_eq!((roll_back(&cluster, "new", 1).await.unwrap(), image(&cluster)), (vec![], json!("web:1")));
}

#[tokio::test]
async fn a_revision_that_serves_does_not_fall_with_the_next() {
    for (available, falling) in [(0, 2), (1, 1)] {
        let cluster = start().await;
        apply(&cluster, "shop", vec![web("web", 1, "a")], false).await.unwrap();
        let status = json!({"status": {"replicas": 1, "readyReplicas": available, "availableReplicas": available}});
        cluster.merge(DEPLOYMENTS, "web", Door::Status, status).await.unwrap();
        apply(&cluster, "shop", vec![web("web", 2, "a")], false).await.unwrap();
        let all = releases::read_list(&snapshot(&cluster), "default", Some("shop")).unwrap();
        assert_eq!(releases::undecided(&all).len(), falling);
        assert_eq!(roll_back(&cluster, "shop", 2).await.is_err(), available == 1);
    }
}

#[tokio::test]
async fn an_apply_takes_over_from_client_side_apply_and_accepts_its_duplicates() {
    let cluster = start().await;
    let with = |version: u8, more: Value| {
        let mut object = web("web", version, "a");
        object["spec"]["template"]["spec"]["containers"][0]
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().cloned().unwrap());
        object
    };
    let container =
        || cluster.find(DEPLOYMENTS, "default", "web").unwrap()["spec"]["template"]["spec"]["containers"][0].clone();
    let mut old = with(1, json!({"securityContext": {"privileged": true}}));
    old["metadata"]["annotations"] = json!({"kubectl.kubernetes.io/last-applied-configuration": old.to_string()});
    cluster.create(DEPLOYMENTS, old).await.unwrap();
    // Also after a rollback of the takeover.
    for _ in 0..2 {
        apply(&cluster, "shop", vec![with(2, json!({}))], false).await.unwrap();
        assert!(container()["securityContext"]["privileged"].is_null(), "{}", container());
        roll_back(&cluster, "shop", 1).await.unwrap();
        assert_eq!(container()["securityContext"]["privileged"], true);
    }

    let env = json!([{"name": "A", "value": "1"}, {"name": "B", "value": "$(A)"}, {"name": "A", "value": "2"}]);
    let ports = json!([{"name": "http", "containerPort": 80, "protocol": "TCP"}, {"name": "metrics", "containerPort": 80, "protocol": "TCP"}]);
    let mut revisions = Vec::new();
    for _ in 0..2 {
        apply(&cluster, "shop", vec![with(3, json!({"env": env, "ports": ports}))], false).await.unwrap();
        assert_eq!((&container()["env"], &container()["ports"]), (&env, &ports));
        revisions.push(cluster.find(DEPLOYMENTS, "default", "web").unwrap()["metadata"]["resourceVersion"].clone());
    }
    assert_eq!(revisions[0], revisions[1]);
    apply(&cluster, "shop", vec![with(4, json!({}))], false).await.unwrap();
    assert!(container()["env"].is_null() && container()["ports"].is_null(), "{}", container());
}

#[tokio::test]
async fn changed_configuration_restarts_its_readers_within_the_revision() {
    let cluster = start().await;
    let template =
        || snapshot(&cluster).find(DEPLOYMENTS, "default", "shop").unwrap().field(&["spec", "template"]).unwrap();
    let applied = async |version: u8, choice: Option<&str>| {
        let mut workload = web("shop", 1, "shop");
        if let Some(choice) = choice {
            workload["metadata"]["annotations"] = json!({"barque.dev/restart-on-change": choice});
        }
        apply(&cluster, "shop", vec![workload, settings("shop", version)], false).await.unwrap();
        template()
    };
    let first = applied(1, None).await;
    assert_eq!(applied(1, None).await, first);
    let second = applied(3, None).await;
    assert_ne!(second, first);
    assert_eq!(applied(3, None).await, second);
    assert_eq!(head(&cluster, "shop").unwrap().revision, 2);
    assert!(roll_back(&cluster, "shop", 1).await.unwrap().is_empty());
    assert_eq!(template(), first);
    let third = applied(4, None).await;
    assert!(third != first && third != second);
    assert_eq!(applied(5, Some("false")).await, third);
}

#[tokio::test]
async fn a_key_that_leaves_string_data_leaves_the_secret() {
    let cluster = start().await;
    let secret = |texts: Value| {
        vec![json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": texts})]
    };
    let data = || cluster.find("secrets", "default", "s").unwrap()["data"].clone();
    apply(&cluster, "shop", secret(json!({"kept": "a", "gone": "a", "edited": "a"})), false).await.unwrap();
    let edit = json!({"data": {"edited": "Yg==", "added": "Yg=="}});
    cluster.merge("secrets", "s", Door::Main, edit).await.unwrap();
    apply(&cluster, "shop", secret(json!({"kept": "a"})), false).await.unwrap();
    assert_eq!(data(), json!({"kept": "YQ==", "edited": "Yg==", "added": "Yg=="}));
    roll_back(&cluster, "shop", 1).await.unwrap();
    assert_eq!(data()["gone"], "YQ==");
}
