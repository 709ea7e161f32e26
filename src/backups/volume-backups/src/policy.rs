//! How often a claim is backed up, and how many backups it keeps. Its annotations override its namespace's,
//! and those the cluster's settings. Pure.

use barque_api::Object;
use barque_api::cron::go_duration;
use barque_api::volume_restore::BACKUP;
use barque_config::VolumeBackupsConfig;

const EVERY: &str = "barque.dev/backup-every";
const KEEP: &str = "barque.dev/backup-keep";
const KEEP_DAYS: &str = "barque.dev/backup-keep-days";
const MIN_PERCENT: &str = "barque.dev/backup-min-percent";
const VERIFY_EVERY: &str = "barque.dev/backup-verify-every";
const DEFAULT_MIN_PERCENT: u64 = 50;
const NANOS_PER_MINUTE: i128 = 60_000_000_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    pub is_wanted: bool,
    pub every_minutes: u64,
    pub keep: u64,
    pub keep_days: u64,
    /// A backup with less of the last good one's size has collapsed.
    pub min_percent: u64,
    /// 0 is never.
    pub verify_minutes: u64,
    /// An annotation that is not valid. Backups go on without it, and none is removed.
    pub problem: Option<String>,
}

impl Policy {
    pub fn of(config: &VolumeBackupsConfig, objects: [Option<&Object>; 2]) -> Self {
        let [namespace, claim] = objects;
        let mut policy = Self {
            is_wanted: true,
            every_minutes: config.every_minutes,
            keep: config.keep,
            keep_days: config.keep_days,
            min_percent: DEFAULT_MIN_PERCENT,
            verify_minutes: config.verify_minutes(),
            problem: None,
        };
        namespace.inspect(|namespace| policy.read(namespace, "its namespace's"));
        // Such a claim goes with its Pod.
        policy.is_wanted &=
            !claim.is_some_and(|claim| claim.owner_references().iter().any(|owner| owner.kind == "Pod"));
        claim.inspect(|claim| policy.read(claim, "its"));
        policy
    }

    fn read(&mut self, object: &Object, whose: &str) {
        let mut problem = None;
        let mut value = |key: &str, expected: &str, parse: &dyn Fn(&str) -> Option<u64>| {
            let parsed = parse(object.annotation(key)?);
            if parsed.is_none() {
                problem = Some(format!("{whose} annotation {key} must be {expected}"));
            }
            parsed
        };
        let minutes = |text: &str| {
            let nanos = go_duration(text).filter(|nanos| nanos % NANOS_PER_MINUTE == 0)?;
            u64::try_from(nanos / NANOS_PER_MINUTE)
                .ok()
                .filter(|it| (1..=VolumeBackupsConfig::MAX_MINUTES).contains(it))
        };
        let count = |text: &str| text.parse().ok().filter(|count| *count <= VolumeBackupsConfig::MAX_KEEP);
        let wanted = value(BACKUP, "true or false", &|text| text.parse::<bool>().ok().map(u64::from));
        self.is_wanted = wanted.map_or(self.is_wanted, |wanted| wanted == 1);
        self.every_minutes =
            value(EVERY, "whole minutes or hours, such as 15m or 24h", &minutes).unwrap_or(self.every_minutes);
        self.keep =
            value(KEEP, "a number from 1 to 100", &|text| count(text).filter(|it| *it > 0)).unwrap_or(self.keep);
        self.keep_days = value(KEEP_DAYS, "a number from 0 to 100", &count).unwrap_or(self.keep_days);
        self.min_percent = value(MIN_PERCENT, "a number from 0 to 100", &count).unwrap_or(self.min_percent);
        let or_never = |text: &str| if text == "0" { Some(0) } else { minutes(text) };
        self.verify_minutes =
            value(VERIFY_EVERY, "whole minutes or hours, such as 24h, or 0", &or_never).unwrap_or(self.verify_minutes);
        self.problem = problem.or(self.problem.take());
    }
}
