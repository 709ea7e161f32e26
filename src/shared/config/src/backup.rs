//! `backup`: scheduled backups, and the bucket that receives them.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{ConfigError, require};

const DEFAULT_KEEP: usize = 48;

/// Scheduled backups.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct BackupConfig {
    /// Whether they are taken. Backups on request work regardless.
    #[serde(skip_serializing_if = "is_true")]
    pub enabled: bool,
    /// Where this master's backups go; best on another disk. Empty for [`BackupConfig::DEFAULT_DIRECTORY`].
    #[serde(skip_serializing_if = "is_empty")]
    pub directory: PathBuf,
    /// A backup is made this often.
    pub every_minutes: u64,
    /// The newest so many are kept.
    pub keep: usize,
    /// MiB a second at most; 0 is no limit.
    pub mib_per_second: u64,
    /// The bucket that gets one backup in each period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Config>,
    /// The contents of volumes, which go to that bucket too.
    #[serde(skip_serializing_if = "VolumeBackupsConfig::is_default")]
    pub volumes: VolumeBackupsConfig,
}

fn is_true(value: &bool) -> bool {
    *value
}

fn is_empty(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

impl Default for BackupConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            directory: PathBuf::new(),
            every_minutes: 60,
            keep: DEFAULT_KEEP,
            mib_per_second: 32,
            s3: None,
            volumes: VolumeBackupsConfig::default(),
        }
    }
}

impl BackupConfig {
    /// Where backups go without `directory`, in the data directory.
    pub const DEFAULT_DIRECTORY: &str = "backups";

    /// `directory`, if it is set.
    pub fn chosen_directory(&self) -> Option<&Path> {
        Some(self.directory.as_path()).filter(|path| !is_empty(path))
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        require(
            (1..=60 * 24 * 366).contains(&self.every_minutes),
            "backup.everyMinutes",
            "must be between 1 and a year",
        )?;
        require(self.keep > 0, "backup.keep", "must be at least 1")?;
        require(self.mib_per_second <= 1 << 20, "backup.mibPerSecond", "must be at most 1048576")?;
        require(self.s3.is_some() || !self.volumes.enabled, "backup.volumes.enabled", "needs the bucket `backup.s3`")?;
        let has_path = |s3: &S3Config| s3.endpoint.trim_end_matches('/').matches('/').count() > 2;
        require(
            !(self.volumes.enabled && self.s3.as_ref().is_some_and(has_path)),
            "backup.volumes.enabled",
            "needs a backup.s3.endpoint without a path, which restic would take for the bucket",
        )?;
        self.volumes.check()?;
        self.s3.as_ref().map_or(Ok(()), S3Config::check)
    }
}

/// Backups of the claims' contents.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct VolumeBackupsConfig {
    /// Whether they are taken. Restores work regardless.
    pub enabled: bool,
    /// Each claim is backed up this often.
    pub every_minutes: u64,
    /// The newest so many of a claim are kept.
    pub keep: u64,
    /// So is the newest of each of the last so many days that have one.
    pub keep_days: u64,
    /// Backups that run at once in the cluster. A node runs one.
    pub concurrency: usize,
    /// CPUs that one backup or restore uses at most.
    pub cpus: u64,
    /// MiB a second that a backup uploads at most; 0 is no limit.
    pub mib_per_second: u64,
    /// The credentials that nodes get instead of `backup.s3.credentialsFile`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// A part of each claim's backups is read back this often; 0 is never. By default that is daily.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify_every_minutes: Option<u64>,
}

impl Default for VolumeBackupsConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            every_minutes: 60,
            keep: 24,
            keep_days: 7,
            concurrency: 4,
            cpus: 2,
            mib_per_second: 100,
            credentials_file: None,
            verify_every_minutes: None,
        }
    }
}

impl VolumeBackupsConfig {
    /// The most for `keep`, and for `keep_days`.
    pub const MAX_KEEP: u64 = 100;
    /// The most for `every_minutes`.
    pub const MAX_MINUTES: u64 = 60 * 24 * 366;

    /// `verify_every_minutes`, with the default filled in.
    pub fn verify_minutes(&self) -> u64 {
        self.verify_every_minutes.unwrap_or(60 * 24)
    }

    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    fn check(&self) -> Result<(), ConfigError> {
        let is_period = (1..=Self::MAX_MINUTES).contains(&self.every_minutes);
        require(is_period, "backup.volumes.everyMinutes", "must be between 1 and a year")?;
        let is_period = self.verify_every_minutes.is_none_or(|minutes| minutes <= Self::MAX_MINUTES);
        require(is_period, "backup.volumes.verifyEveryMinutes", "must be at most a year")?;
        require((1..=Self::MAX_KEEP).contains(&self.keep), "backup.volumes.keep", "must be between 1 and 100")?;
        require(self.keep_days <= Self::MAX_KEEP, "backup.volumes.keepDays", "must be at most 100")?;
        require((1..=256).contains(&self.concurrency), "backup.volumes.concurrency", "must be between 1 and 256")?;
        require((1..=256).contains(&self.cpus), "backup.volumes.cpus", "must be between 1 and 256")?;
        require(self.mib_per_second <= 1 << 20, "backup.volumes.mibPerSecond", "must be at most 1048576")
    }
}

/// A bucket of S3-compatible storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct S3Config {
    /// The server's URL, without the bucket.
    pub endpoint: String,
    /// The bucket's name. It must exist.
    pub bucket: String,
    /// The region that requests are signed for.
    pub region: String,
    /// The folder in the bucket.
    pub prefix: String,
    /// A file that sets `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; without it, the environment does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// The CA of the server's certificate (PEM); without it, the machine's CAs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The newest so many are kept; 0 keeps all.
    pub keep: usize,
}

impl Default for S3Config {
    fn default() -> Self {
        Self {
            endpoint: String::new(),
            bucket: String::new(),
            region: "us-east-1".to_owned(),
            prefix: String::new(),
            credentials_file: None,
            ca_file: None,
            keep: DEFAULT_KEEP,
        }
    }
}

impl S3Config {
    /// `s3://BUCKET/PREFIX`
    pub fn location(&self) -> String {
        format!("s3://{}/{}", self.bucket, self.prefix.trim_matches('/')).trim_end_matches('/').to_owned()
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        let is_name = |text: &str| {
            !matches!(text, "" | "." | "..") && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        };
        let host = self.endpoint.strip_prefix("https://").or_else(|| self.endpoint.strip_prefix("http://"));
        require(
            host.is_some_and(|host| !host.is_empty() && !host.contains(['@', '?', '#', ' '])),
            "backup.s3.endpoint",
            "must be a URL such as https://s3.eu-central-1.amazonaws.com, without credentials or a query",
        )?;
        require(is_name(&self.bucket), "backup.s3.bucket", "must be a name of letters, digits and -_.")?;
        require(is_name(&self.region), "backup.s3.region", "must be a name such as us-east-1")?;
        require(
            self.prefix.split('/').filter(|part| !part.is_empty()).all(is_name),
            "backup.s3.prefix",
            "must be names of letters, digits and -_. between slashes",
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unset_options_are_not_written() {
        let config: BackupConfig = serde_json::from_value(json!({"directory": "/b"})).unwrap();
        assert_eq!(json!(config), json!({"directory": "/b", "everyMinutes": 60, "keep": 48, "mibPerSecond": 32}));
    }

    #[test]
    fn a_bad_bucket_option_is_named() {
        let good = json!({"endpoint": "https://s3.example.com:9000/", "bucket": "backups", "prefix": "a/b/"});
        let config: S3Config = serde_json::from_value(good.clone()).unwrap();
        config.check().unwrap();
        assert_eq!(config.location(), "s3://backups/a/b");
        for (option, value) in [
            ("endpoint", "s3.example.com"),
            ("endpoint", "https://id:secret@s3.example.com"),
            ("bucket", ""),
            ("bucket", "s3://backups"),
            ("region", "eu/1"),
            ("prefix", "a/../b"),
        ] {
            let mut bad = good.clone();
            bad[option] = json!(value);
            let error = serde_json::from_value::<S3Config>(bad).unwrap().check().unwrap_err().to_string();
            assert!(error.contains(&format!("backup.s3.{option}")) && !error.contains("secret"), "{error}");
        }
    }
}
