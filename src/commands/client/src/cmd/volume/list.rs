//! `barque volume list`.

use barque_admin::remote::Remote;
use barque_admin::routes::ListVolumes;
use barque_admin::volume_backups::{ClaimBackups, ClaimBackupsList};
use barque_admin::volumes::VolumeReport;
use barque_api::world::World;
use barque_operations::volume::VolumeError;
use clap::Args;
use serde_json::json;

use super::copies;
use crate::cmd::claim_backups;
use crate::cmd::output::{Output, bytes, table};

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Only the claims of this namespace.
    #[arg(long, short)]
    namespace: Option<String>,
    /// Only the volumes on this node.
    #[arg(long)]
    node: Option<String>,
}

pub async fn run(remote: &Remote, args: &ListArgs, output: Output) -> Result<(), VolumeError> {
    let mut list = remote.call(ListVolumes {}).await?.body;
    let backups = claim_backups::fetch_if_allowed(remote).await?;
    let mut others = if args.node.is_none() {
        other_problems(&list.items, &backups, args.namespace.as_deref())
    } else {
        String::new()
    };
    let is_wanted = |namespace: &String, node: &String| {
        args.namespace.as_ref().is_none_or(|wanted| wanted == namespace)
            && args.node.as_ref().is_none_or(|wanted| wanted == node)
    };
    list.items.retain(|item| is_wanted(&item.namespace, &item.node));
    let mut json = json!(list);
    if let Some(mut spare) = copies::fetch(remote, output).await? {
        spare.retain(|copy| is_wanted(&copy.namespace, &copy.node));
        others.push_str(&copies::text(&spare));
        json["copies"] = json!(spare);
    }
    for (index, item) in list.items.iter().enumerate() {
        if let Some(claim) = of_volume(&backups, item) {
            json["items"][index]["backup"] =
                json!({"newest": claim.newest(), "current": claim.current(), "problem": claim.problem});
        }
    }
    output.print(&json, text(&list.items, &backups).trim_end().to_owned() + &others);
    Ok(())
}

/// What is wrong with the backups of claims that are not node-local, and so have no row.
fn other_problems(volumes: &[VolumeReport], backups: &ClaimBackupsList, namespace: Option<&str>) -> String {
    let has_row = |it: &ClaimBackups| volumes.iter().any(|row| row.namespace == it.namespace && row.claim == it.claim);
    let others = backups.items.iter().filter(|it| namespace.is_none_or(|name| name == it.namespace) && !has_row(it));
    others.filter_map(|it| Some(format!("\n{}/{}: {}", it.namespace, it.claim, it.problem.as_ref()?))).collect()
}

/// A released volume's claim may have been created again, and be another volume's.
fn of_volume<'a>(backups: &'a ClaimBackupsList, volume: &VolumeReport) -> Option<&'a ClaimBackups> {
    let mut claims = backups
        .items
        .iter()
        .filter(|it| it.claim_uid.is_some() && volume.status != "Released" && volume.status != "Terminating");
    claims.find(|claim| claim.namespace == volume.namespace && claim.claim == volume.claim)
}

fn text(items: &[VolumeReport], backups: &ClaimBackupsList) -> String {
    if items.is_empty() {
        return "No node-local volumes.".to_owned();
    }
    let header = ["NAMESPACE", "CLAIM", "NODE", "SIZE", "USED", "ENFORCED", "STATUS"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    rows[0].extend(backups.enabled.then(|| "BACKUP".to_owned()));
    let mut problems = String::new();
    for item in items {
        let enforced = item.enforced.map_or("?", |enforced| if enforced { "yes" } else { "no" });
        let mut row = vec![
            item.namespace.clone(),
            item.claim.clone(),
            item.node.clone(),
            bytes(item.size_bytes),
            item.used_bytes.map_or_else(|| "?".to_owned(), bytes),
            enforced.to_owned(),
            item.status.clone(),
        ];
        let claim = of_volume(backups, item);
        row.extend(backups.enabled.then(|| match claim.map(|claim| (claim.current(), claim.every_minutes)) {
            Some((Some(newest), _)) => {
                format!("{} ({})", newest.age(World::system().now().as_second()), newest.consistency)
            }
            Some((None, Some(_))) => "none".to_owned(),
            _ => "-".to_owned(),
        }));
        rows.push(row);
        for problem in item.problem.iter().chain(claim.and_then(|claim| claim.problem.as_ref())) {
            problems.push_str(&format!("\n{}/{}: {problem}", item.namespace, item.claim));
        }
    }
    format!("{}{problems}", table(&rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_shown_and_explained() {
        let known = VolumeReport {
            namespace: "shop".to_owned(),
            claim: "data".to_owned(),
            node: "a".to_owned(),
            status: "Bound".to_owned(),
            size_bytes: 1 << 30,
            used_bytes: Some(2048),
            enforced: Some(true),
            ..VolumeReport::default()
        };
        let unknown =
            VolumeReport { used_bytes: None, enforced: None, problem: Some("down".to_owned()), ..known.clone() };
        let expected = [
            "NAMESPACE  CLAIM  NODE  SIZE     USED     ENFORCED  STATUS",
            "shop       data   a     1.0 GiB  2.0 KiB  yes       Bound",
            "shop       data   a     1.0 GiB  ?        ?         Bound",
            "",
            "shop/data: down",
        ];
        assert_eq!(text(&[known, unknown], &ClaimBackupsList::default()), expected.join("\n"));
    }

    #[test]
    fn a_claim_without_a_row_shows_its_problem() {
        let (mut backups, mut claim) = (ClaimBackupsList::default(), ClaimBackups::default());
        (claim.namespace, claim.claim, claim.problem) = ("shop".into(), "nfs".into(), Some("it has no backup".into()));
        backups.items.push(claim);
        let shown = [None, Some("other")].map(|namespace| other_problems(&[], &backups, namespace));
        assert_eq!(shown, ["\nshop/nfs: it has no backup", ""]);
    }
}
