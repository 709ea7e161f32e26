//! Whether the newest backups can restore today's cluster, from what the masters report. No I/O.

use super::{Area, BackupHealth, Finding, NewestBackup, Severity};

/// A backup is old after so many periods, as in the alert `BarqueBackupOld`.
const LOCAL_PERIODS: u64 = 2;
/// As in the alert `BarqueBackupUploadOld`.
const UPLOAD_PERIODS: u64 = 3;
const REMEDY: &str = "run `barque cluster backup now`, and see `barque cluster backup list`";

/// A line about the best backup that any master knows in a place, and a severity unless that is good enough.
fn judge<'a>(
    place: &str,
    known: impl Iterator<Item = &'a NewestBackup>,
    max_minutes: u64,
) -> (String, Option<Severity>) {
    let rank = |newest: &&NewestBackup| match newest {
        NewestBackup::Found { age_seconds, lacks } => (usize::from(!lacks.is_empty()), *age_seconds),
        NewestBackup::Missing => (2, 0),
        NewestBackup::Unknown { .. } => (3, 0),
    };
    match known.min_by_key(rank) {
        Some(NewestBackup::Found { age_seconds, lacks }) if lacks.is_empty() => {
            let minutes = age_seconds / 60;
            (
                format!("the newest backup {place} is {minutes} min old"),
                (minutes > max_minutes).then_some(Severity::Warning),
            )
        }
        Some(NewestBackup::Found { age_seconds, lacks }) => {
            // Its successor is on the way, or else the failure is a finding.
            let severity = if age_seconds / 60 > max_minutes { Severity::Warning } else { Severity::Info };
            (
                format!("the newest backup {place} predates a change of the cluster's {}", lacks.join(", ")),
                Some(severity),
            )
        }
        Some(NewestBackup::Unknown { why }) => {
            (format!("the backups {place} were not checked: {why}"), Some(Severity::Warning))
        }
        Some(NewestBackup::Missing) | None => (format!("there is no backup {place}"), Some(Severity::Warning)),
    }
}

/// A summary for each place to which backups are scheduled, and its finding.
pub(super) fn of_backups(masters: &[BackupHealth]) -> Vec<(Area, String, Option<Finding>)> {
    let Some(period) = masters.iter().map(|it| it.every_minutes).min() else { return Vec::new() };
    let result = |area: Area, line: String, severity: Option<Severity>| {
        (area, line.clone(), severity.map(|severity| Finding::new(area, line, REMEDY).coded("BackupOld", severity)))
    };
    let (line, severity) =
        judge("on the masters", masters.iter().map(|it| &it.local), period.saturating_mul(LOCAL_PERIODS));
    let is_due = masters.iter().any(|it| it.is_due && !matches!(it.local, NewestBackup::Unknown { .. }));
    let mut all = vec![result(Area::Backups, line, severity.filter(|_| !is_due))];
    let off_site = || masters.iter().filter_map(|it| it.off_site.as_ref());
    if let Some((bucket, _)) = off_site().next() {
        let known = off_site().map(|(_, newest)| newest);
        let (line, severity) = judge(&format!("in {bucket}"), known, period.saturating_mul(UPLOAD_PERIODS));
        all.push(result(Area::OffSite, line, severity));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(minutes: u64, lacks: &[&str]) -> NewestBackup {
        NewestBackup::Found { age_seconds: minutes * 60, lacks: lacks.iter().map(ToString::to_string).collect() }
    }

    /// The problems of masters with these local and off-site backups.
    fn problems(masters: &[(NewestBackup, NewestBackup)], is_due: bool) -> String {
        let health = masters.iter().cloned().map(|(local, off_site)| {
            let mut health = BackupHealth::new(60, local);
            (health.is_due, health.off_site) = (is_due, Some(("s3://b".to_owned(), off_site)));
            health
        });
        let findings = of_backups(&health.collect::<Vec<_>>()).into_iter().filter_map(|(.., finding)| finding);
        findings.map(|it| it.problem).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn the_best_backup_must_be_recent_and_lack_nothing() {
        let unknown = || NewestBackup::Unknown { why: "403".to_owned() };
        assert_eq!(problems(&[(found(120, &[]), found(180, &[])), (unknown(), found(1, &["CA"]))], false), "");
        assert_eq!(
            problems(&[(found(121, &[]), found(181, &[]))], false),
            "the newest backup on the masters is 121 min old; the newest backup in s3://b is 181 min old"
        );
        assert_eq!(
            problems(&[(found(1, &["CA"]), found(1, &["CA", "members"]))], true),
            "the newest backup in s3://b predates a change of the cluster's CA, members"
        );
        assert_eq!(
            problems(&[(NewestBackup::Missing, unknown())], false),
            "there is no backup on the masters; the backups in s3://b were not checked: 403"
        );
    }
}
