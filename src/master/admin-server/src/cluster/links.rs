//! The broken links between masters and nodes, from what the members report.

use std::collections::BTreeMap;

use barque_admin::status::BrokenLink;
use barque_raft::Description;

/// Nodes that a problem names for one master.
const MAX_NAMED: usize = 5;

/// Sorted by master and node. A relayed session shows a broken link to the leader
/// even if probes pass, as when a firewall blocks only the cluster port.
pub(super) fn broken(members: &[Description], leader: Option<&str>) -> Vec<BrokenLink> {
    let mut links: BTreeMap<(&str, &str), Option<String>> = BTreeMap::new();
    for member in members {
        for node in &member.node_links.unreachable {
            links.entry((member.name.as_str(), node.as_str())).or_default();
        }
        let Some(leader) = leader else { continue };
        for node in &member.node_links.relayed {
            links.insert((leader, node.as_str()), Some(member.name.clone()));
        }
    }
    links
        .into_iter()
        .map(|((master, node), relayed_by)| BrokenLink { master: master.to_owned(), node: node.to_owned(), relayed_by })
        .collect()
}

/// One line for each master in sorted `links`.
pub(super) fn problems(links: &[BrokenLink]) -> Vec<String> {
    let describe = |link: &BrokenLink| match &link.relayed_by {
        Some(relay) => format!("{} (session relayed by {relay})", link.node),
        None => link.node.clone(),
    };
    let problem = |links: &[BrokenLink]| {
        let nodes: Vec<String> = links.iter().take(MAX_NAMED).map(describe).collect();
        let more = if links.len() > MAX_NAMED { " and more" } else { "" };
        format!("{} has no link to nodes that other masters reach: {}{more}", links[0].master, nodes.join(", "))
    };
    links.chunk_by(|a, b| a.master == b.master).map(problem).collect()
}

#[cfg(test)]
mod tests {
    use barque_raft::NodeLinks;
    use serde_json::json;

    use super::*;

    fn member(name: &str, unreachable: &[&str], relayed: &[&str]) -> Description {
        let names = |names: &[&str]| -> Vec<String> { names.iter().map(|name| (*name).to_owned()).collect() };
        let node_links = NodeLinks { unreachable: names(unreachable), relayed: names(relayed), isolated: false };
        Description { name: name.to_owned(), node_links, ..Description::default() }
    }

    #[test]
    fn probes_and_relayed_sessions_show_each_link_once() {
        let members = [member("m1", &[], &["n4", "n5"]), member("m2", &["n4"], &[]), member("m3", &["n1"], &[])];
        let links = broken(&members, Some("m2"));
        let expected = json!([
            {"master": "m2", "node": "n4", "relayedBy": "m1"},
            {"master": "m2", "node": "n5", "relayedBy": "m1"},
            {"master": "m3", "node": "n1", "relayedBy": null},
        ]);
        assert_eq!(json!(links), expected);
        let expected = [
            "m2 has no link to nodes that other masters reach: n4 (session relayed by m1), n5 (session relayed by m1)",
            "m3 has no link to nodes that other masters reach: n1",
        ];
        assert_eq!(problems(&links), expected);
    }

    #[test]
    fn a_problem_names_only_a_few_nodes() {
        let links = broken(&[member("m1", &["a", "b", "c", "d", "e", "f"], &[])], None);
        assert_eq!(problems(&links), ["m1 has no link to nodes that other masters reach: a, b, c, d, e and more"]);
    }
}
