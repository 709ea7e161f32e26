//! Says what reading a dump back does not show. Only a restore drill with `--load-dumps` loads one.

use barque_admin::network::abridged;
use barque_admin::volume_backups::VolumeBackup;

use crate::cmd::remedy::Remedy;

/// Takes the backups that were read, each with its claim as `NAMESPACE/NAME`. `None` unless one is a dump.
pub fn note<'a>(read: impl IntoIterator<Item = (String, &'a VolumeBackup)>) -> Option<String> {
    let dumps = read.into_iter().filter(|(_, backup)| backup.consistency == "command");
    let mut claims: Vec<String> = dumps.map(|(claim, _)| claim).collect();
    claims.dedup();
    let (namespace, name) = claims.first()?.split_once('/')?;
    let restore = Remedy::new("barque volume restore {} -n {} --to {}-trial", &[name, namespace, name]);
    Some(format!(
        "Dumps were read but not loaded, so a restore may still fail: {}.\n\
         To load them in scratch Pods, run the restore drill with --load-dumps.\n\
         To prove one, run `{restore}`, and mount that claim in a Pod that has the restore command; \
         see docs/operate/volume-backups.md#prove-that-a-dump-loads",
        abridged(claims.iter().cloned())
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_claims_with_dumps_are_named_and_each_once() {
        let [files, dump] = ["live", "command"].map(|consistency| {
            let mut backup = VolumeBackup::default();
            consistency.clone_into(&mut backup.consistency);
            backup
        });
        assert_eq!(note([("shop/files".to_owned(), &files)]), None);
        let read = [("shop/files", &files), ("shop/db", &dump), ("shop/db", &dump), ("wiki/db", &dump)];
        let text = note(read.map(|(claim, backup)| (claim.to_owned(), backup))).unwrap();
        assert!(text.contains("not loaded, so a restore may still fail: shop/db, wiki/db.\n"), "{text}");
        assert!(text.contains("`barque volume restore db -n shop --to db-trial`"), "{text}");
        assert!(text.contains("--load-dumps"), "{text}");
    }
}
