//! The plan for a cluster's restore, and where it puts the volumes as machines join.

use super::*;
use crate::placement::{self, Machine};
use crate::plan::decide::{self, Surveyed};
use crate::{PlanRequest, RestorePlan};

/// `big` and the group's anchor were on `x`, `small` and `idle` on `y`.
fn lost() -> Cluster {
    let mut cluster = Cluster::new();
    for (name, node) in [("big", "x"), ("small", "y"), ("idle", "y")] {
        cluster.claim(name, json!({}), json!({NODE: node}));
    }
    for name in ["pin-group-big", "pin-srv"] {
        cluster.claim(name, json!({BACKUP: "false"}), json!({NODE: "x"}));
        cluster.edit(CLAIMS, "ns", name, |it| it["spec"]["resources"] = json!({"requests": {"storage": "1Mi"}}));
    }
    cluster.claim("share", json!({}), json!({}));
    cluster
        .edit(VOLUMES, "", "share", |it| it["spec"] = json!({"claimRef": {"uid": "share"}, "nfs": {"server": "nas"}}));
    cluster.pod("big", "big", "");
    cluster.pod("small", "small", "");
    cluster
}

fn plan(cluster: &mut Cluster, is_copy: bool) -> RestorePlan {
    let survey = |claim: Claim| {
        let (mut found, mut entry) = (Surveyed::new(claim), Entry::default());
        let name = found.claim.name().to_owned();
        entry.backup.bytes = Some(if name == "big" { 900 } else { 100 });
        (entry.backup.id, entry.backup.claim_uid) = (format!("of-{name}"), name);
        found.entry = found.claim.is_scheduled().then_some(entry);
        found
    };
    let mut request = PlanRequest { is_copy, ..PlanRequest::default() };
    request.config.volumes = cluster.config.clone();
    let plan = decide::plan(&cluster.snapshot, &request, cluster.all().into_iter().map(survey).collect()).unwrap();
    plan.changes().iter().for_each(|op| cluster.snapshot.stage(op));
    plan
}

/// Where `big`, `idle`, the anchor and `small` are, once these machines with their room are there.
fn place(cluster: &mut Cluster, machines: &[(&str, u64)], has_waited: bool) -> String {
    let machine = |(name, room): &(&str, u64)| {
        let node = json!(cluster.snapshot.find("nodes", "", name).unwrap().object().0);
        Machine { node: serde_json::from_value(node).unwrap(), room: *room }
    };
    let (all, machines) = (cluster.all(), machines.iter().map(machine).collect::<Vec<_>>());
    let is_free = |claim: &Claim| claim.restore().is_some_and(|restore| restore.phase == Phase::Awaiting);
    for (name, decision) in placement::decide(&all, is_free, &machines, has_waited) {
        let claim = all.iter().find(|claim| claim.repository == name).unwrap();
        if let Some(volume) = restores::advanced(&cluster.snapshot, &all, claim, None, decision) {
            cluster.set_volume(volume);
        }
    }
    let planned =
        cluster.all().into_iter().filter(|claim| claim.state.placement.as_ref().is_some_and(|it| !it.needs_consent));
    planned.map(|claim| node_volumes::node(&claim.volume.unwrap()).unwrap_or("?").to_owned()).collect()
}

#[test]
fn the_plan_says_what_becomes_of_every_claim() {
    let text = plan(&mut lost(), false).to_string();
    for line in [
        "the place of x needs room for 900 B:\n    ns/big gets backup of-big",
        "ns/pin-group-big is created empty\n    ns/pin-srv waits for you",
        "the place of y needs room for 200 B:\n    ns/idle gets backup of-idle",
        "ns/share keeps what its storage has",
        "! claim ns/pin-srv: it stands for a bind mount",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
}

#[test]
fn each_lost_nodes_volumes_wait_for_a_machine_of_their_own() {
    let mut cluster = lost();
    plan(&mut cluster, false);
    assert_eq!(place(&mut cluster.clone(), &[("a", 500)], false), "xaxa", "only the smaller ones fit");
    assert_eq!(place(&mut cluster, &[("a", 5_000)], false), "ayay");
    assert_eq!(place(&mut cluster, &[("a", 5_000)], false), "ayay");
    assert!(cluster.problems(NOW).contains("take the place of y, with 200 B free; 1 of 2 nodes are there"));
    assert_eq!(place(&mut cluster.clone(), &[("a", 5_000)], true), "aaa?", "a claim without a Pod gets a node too");
    assert_eq!(place(&mut cluster, &[("a", 5_000), ("b", 200)], false), "abab");
    assert!(cluster.problems(NOW).contains("ns/pin-srv: its restore has not begun: its data, or the bind mount"));
    for claim in cluster.all() {
        let mut accepted = claim.clone();
        accepted.accept();
        cluster.save(&claim, &accepted);
    }
    assert_eq!(place(&mut cluster, &[("a", 1), ("b", 200)], false), "abaab", "the other anchor follows its group");

    let mut cluster = lost();
    cluster.edit("pods", "ns", "big", |pod| pod["spec"]["nodeSelector"] = json!({"disk": "ssd"}));
    cluster.edit("nodes", "", "b", |node| node["metadata"]["labels"]["disk"] = json!("ssd"));
    plan(&mut cluster, false);
    assert_eq!(place(&mut cluster, &[("a", 9_000), ("b", 1_000)], false), "baba");
}

#[test]
fn a_copy_mounts_none_of_its_originals_volumes() {
    let mut cluster = lost();
    cluster.put(VOLUMES, "", "released", json!({"spec": {"nfs": {"server": "nas"}}}));
    assert!(plan(&mut cluster, true).to_string().contains("ns/pin-srv is created empty"));
    assert!(cluster.snapshot.list(VOLUMES, None).all(|it| it.object().get(&["spec", "nfs"]).is_none()));
    let restore = cluster.all().iter().find(|claim| claim.name() == "share").unwrap().restore().unwrap();
    assert_eq!((restore.phase, restore.backup.as_deref()), (Phase::Unplaced, Some("of-share")));
}

#[test]
fn a_restore_keeps_an_rbd_image_and_a_copy_has_no_trace_of_it() {
    for is_copy in [false, true] {
        let mut cluster = Cluster::new();
        cluster.claim("db", json!({}), json!({barque_api::rbd::IMAGE_ID: "1"}));
        cluster.edit(VOLUMES, "", "db", |it| {
            it["metadata"]["finalizers"] = json!([barque_api::rbd::PROVISIONER]);
            it["spec"] = json!({"claimRef": {"uid": "db"}, "rbd": {"image": "db"}});
        });
        assert_eq!(plan(&mut cluster, is_copy).to_string().contains("#after-the-loss-of-ceph"), !is_copy);
        let volume = json!(cluster.snapshot.find(VOLUMES, "", "db").unwrap().object().0).to_string();
        assert_eq!(volume.contains("rbd"), !is_copy, "{volume}");
    }
}

#[test]
fn claims_that_pods_link_go_to_one_node() {
    let mut cluster = Cluster::new();
    for (name, node) in [("media", "b"), ("static", "a")] {
        cluster.claim(name, json!({}), json!({NODE: "", RESTORE: json!(restore(Phase::Unplaced)).to_string()}));
        cluster.pod(name, name, node);
    }
    let nodes = |cluster: &Cluster| -> String {
        let all = cluster.all();
        let placed =
            all.iter().filter_map(|it| restores::advanced(&cluster.snapshot, &all, it, None, Decision::Scheduler));
        placed.map(|volume| node_volumes::node(&volume).unwrap().to_owned()).collect()
    };
    assert_eq!(nodes(&cluster), "ba");
    let volumes = ["media", "static"].map(|name| json!({"persistentVolumeClaim": {"claimName": name}}));
    cluster.put("pods", "ns", "app", json!({"spec": {"volumes": volumes}}));
    assert_eq!(nodes(&cluster), "aa");
}

#[test]
fn a_claim_that_the_clusters_backup_caught_pending_gets_its_later_data() {
    let (mut site, mut bucket) = (super::site::Site::new(5, false), super::site::Bucket::default());
    let (mut pending, id) = (site.cluster.clone(), site.back_up(&mut bucket, super::site::Fault::None));
    pending.put("storageclasses.storage.k8s.io", "", "local", json!({"provisioner": node_volumes::PROVISIONER}));
    for (class, expected) in
        [("local", format!("ns/data gets backup {id}")), ("nfs", "! claim ns/data: it had no volume".to_owned())]
    {
        pending.put(CLAIMS, "ns", "data", json!({"spec": {"storageClassName": class}}));
        let mut found = crate::plan::decide::Surveyed::new(pending.all().remove(0));
        found.claim.inherit(0, Some(site.claim().state.lineage));
        found.entry = crate::plan::decide::wanted(&[], &found.claim);
        let plan = crate::plan::decide::plan(&pending.snapshot, &crate::PlanRequest::default(), vec![found]).unwrap();
        assert!(plan.to_string().contains(&expected), "{plan}");
        let mut restored = pending.snapshot.clone();
        plan.changes().iter().for_each(|op| restored.stage(op));
        let source = restored.find(CLAIMS, "ns", "data").unwrap().text(&["spec", "dataSourceRef", "name"]);
        assert_eq!(source == format!("data@{id}"), class == "local");
    }
}
