//! What a dead node's finding says about its claims.

use barque_admin::findings::{Area, Finding};

use super::site::{Bucket, EMPTY, Fault, Site};
use super::*;
use crate::RecoveryAdvice;

fn advised(cluster: &Cluster, nodes: &[&str], subject: &str, now: i64) -> Finding {
    let mut finding = Finding::new(Area::Nodes, "it is dead", "look").about(subject).shared_by(nodes);
    RecoveryAdvice::new(&cluster.snapshot, &cluster.config, now).add_to(&mut finding);
    finding
}

fn power_off(cluster: &mut Cluster, node: &str) {
    cluster.edit("nodes", "", node, |node| node["status"]["conditions"][0]["status"] = json!("Unknown"));
}

#[test]
fn a_dead_node_gets_the_age_of_each_backup_and_a_warning_before_the_command() {
    let (mut site, mut bucket) = (Site::new(5, true), Bucket::default());
    site.back_up(&mut bucket, Fault::None);
    let (cluster, now) = (&mut site.cluster, site.now + 300);
    cluster.claim("scratch", json!({}), json!({NODE: "a"}));
    cluster.claim("elsewhere", json!({}), json!({NODE: "b"}));
    assert_eq!(advised(cluster, &["a"], "", now).remedy, "look");

    power_off(cluster, "a");
    let first = advised(cluster, &["a"], "", now);
    assert_eq!(
        first.remedy,
        "look. Abandoning a deletes the claims that have no backup: ns/scratch. If a is off for good, run \
         `barque volume abandon --node a --restore`, and then again with --yes, to bring back ns/data (backup 5 min old)"
    );

    // Nothing changes by which the monitor would send it again.
    let mut later = advised(cluster, &["a"], "", now + HOUR);
    assert!(later.remedy.ends_with("(backup 65 min old)"), "{}", later.remedy);
    later.remedy.clone_from(&first.remedy);
    assert_eq!(later, first);
}

#[test]
fn a_shrunk_backup_is_not_promised() {
    let (mut site, mut bucket) = (Site::new(5, true), Bucket::default());
    site.back_up(&mut bucket, Fault::None);
    site.bytes = EMPTY;
    site.back_up(&mut bucket, Fault::None);
    power_off(&mut site.cluster, "a");
    let remedy = advised(&site.cluster, &["a"], "", site.now).remedy;
    assert!(remedy.ends_with("ns/data (the restore will ask which backup)") && !remedy.contains("deletes"), "{remedy}");
}

#[test]
fn a_backup_in_a_former_bucket_is_not_promised() {
    let (mut site, mut bucket) = (Site::new(5, true), Bucket::default());
    site.back_up(&mut bucket, Fault::None);
    site.change(|claim| claim.state.lineage.entries[0].is_elsewhere = true);
    power_off(&mut site.cluster, "a");
    let remedy = advised(&site.cluster, &["a"], "", site.now).remedy;
    assert!(remedy.ends_with("ns/data (only once its backup is in today's bucket)"), "{remedy}");
}

#[test]
fn the_advice_for_deleted_nodes_is_bounded_and_names_the_findings_own_claim() {
    let (mut cluster, nodes) = (Cluster::new(), ["c", "d", "e", "f", "g"]);
    for node in nodes {
        for index in 0..9 {
            cluster.claim(&format!("{node}{index}"), json!({}), json!({NODE: node}));
        }
    }
    let remedy = advised(&cluster, &nodes, "", NOW).remedy;
    assert_eq!((remedy.matches("volume abandon").count(), remedy.matches(" and 4 more").count()), (3, 3), "{remedy}");
    assert!(remedy.contains("also on f, g:"), "{remedy}");
    let remedy = advised(&cluster, &["c"], "ns/c8", NOW).remedy;
    assert!(remedy.contains("no backup: ns/c8, ns/c0, "), "{remedy}");
}
