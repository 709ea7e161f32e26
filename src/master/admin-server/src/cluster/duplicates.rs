//! Cloned masters, as problems in the cluster's status.

use barque_raft::RaftStore;

/// One line for each copy that has tried to start lately.
pub(super) fn problems(store: &RaftStore) -> Vec<String> {
    let members = store.members();
    let lines = store.duplicates().into_iter().map(|duplicate| {
        let member = members.iter().find(|member| member.id == duplicate.member);
        let name = member.map_or_else(|| duplicate.member.to_string(), |member| member.name.clone());
        format!(
            "two machines are master {name}: {} keeps its place, {} is a duplicate; run `barque reset` on the duplicate",
            duplicate.original, duplicate.copy
        )
    });
    lines.collect()
}
