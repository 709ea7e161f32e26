//! The place of the volumes' restic repositories in the bucket.

use barque_config::{S3Config, VolumeBackupsConfig};

use super::http::RESPONSE_TIMEOUT;
use super::{Bucket, S3Error, credentials};
use crate::format::Backup;
use crate::key::RecoveryKey;
use crate::restic::Repository;

const FOLDER: &str = "barque-volumes";
/// Objects that one call deletes.
const BATCH: usize = 100;
/// Of a backup: more than the section with its keys takes.
const START_BYTES: usize = 4 << 20;

/// If a key is of a repository, a text that sorts after all of those. There can be millions of them.
pub(super) fn end_of_folder(key: &str) -> Option<String> {
    let start = format!("/{key}").find(&format!("/{FOLDER}/"))?;
    Some(format!("{}{FOLDER}0", &key[..start]))
}

impl Bucket {
    pub(super) fn folder(&self, cluster_id: &str, repository: &str) -> String {
        format!("{}{FOLDER}/{cluster_id}/{repository}", self.prefix)
    }

    /// All that restic needs to open a repository. It reads files, and sends no request.
    pub fn repository(
        s3: &S3Config,
        options: &VolumeBackupsConfig,
        cluster_id: &str,
        name: &str,
        keys: &[RecoveryKey],
    ) -> Result<Repository, S3Error> {
        let bucket = Self::open(s3)?;
        let own = options.credentials_file.as_deref();
        let own = own.map(|file| credentials::load_as("backup.volumes.credentialsFile", Some(file))).transpose()?;
        let credentials = own.as_ref().unwrap_or(&bucket.credentials);
        let mut repository = Repository::default();
        let endpoint = s3.endpoint.trim_end_matches('/');
        repository.url = format!("s3:{endpoint}/{}/{}", s3.bucket, bucket.folder(cluster_id, name));
        repository.region.clone_from(&s3.region);
        credentials.key().clone_into(&mut repository.access_key_id);
        credentials.secret().clone_into(&mut repository.secret_access_key);
        credentials.token().unwrap_or_default().clone_into(&mut repository.session_token);
        repository.ca_pem =
            s3.ca_file.as_deref().map(barque_process::files::read_text).transpose()?.unwrap_or_default();
        repository.passwords = keys.iter().map(|key| key.volume_password(name)).collect();
        (repository.cpus, repository.mib_per_second) = (options.cpus, options.mib_per_second);
        Ok(repository)
    }

    /// The id of the recovery key that seals the cluster's newest backup; `None` if the bucket has none.
    /// Only the epochs that `counts` accepts are looked at, because others may be those of a copy.
    pub async fn newest_key_id_of(
        &self,
        cluster_id: &str,
        counts: impl Fn(u32) -> bool,
    ) -> Result<Option<String>, S3Error> {
        let listed = self.list(Some(cluster_id)).await?;
        let Some(newest) = listed.into_iter().find(|stored| counts(stored.epoch.0)) else { return Ok(None) };
        let start = self.read_start(&newest.key, START_BYTES).await?;
        let backup = Backup::open(start.as_slice()).map_err(|_| S3Error::Invalid("its newest backup is damaged"))?;
        Ok(backup.key_id())
    }

    /// A small object beside the repositories; `None` if there is none.
    pub async fn read_catalog(&self, cluster_id: &str, name: &str) -> Result<Option<Vec<u8>>, S3Error> {
        match self.read_start(&self.folder(cluster_id, name), START_BYTES).await {
            Err(S3Error::Refused { status: 404, code, .. }) if code.starts_with("NoSuchKey") => Ok(None),
            read => read.map(Some),
        }
    }

    /// Replaces such an object, or deletes it.
    pub async fn write_catalog(&self, cluster_id: &str, name: &str, content: Option<Vec<u8>>) -> Result<(), S3Error> {
        let key = self.folder(cluster_id, name);
        let Some(content) = content else { return self.delete(&key).await };
        let request = self.put(self.urls.put_object(Some(&self.credentials), &key), content);
        self.send("store a catalog", request, RESPONSE_TIMEOUT).await.map(drop)
    }

    /// Whether it has anything of the cluster's volumes.
    pub async fn has_volumes(&self, cluster_id: &str) -> Result<bool, S3Error> {
        let mut action = self.urls.list_objects_v2(Some(&self.credentials));
        action.with_prefix(self.folder(cluster_id, ""));
        action.with_max_keys(1);
        Ok(!self.page(&action).await?.contents.is_empty())
    }

    /// The full ids of a repository's snapshots; none if there is no such repository. It needs no password.
    pub async fn snapshot_ids(&self, cluster_id: &str, name: &str) -> Result<Vec<String>, S3Error> {
        let prefix = format!("{}/snapshots/", self.folder(cluster_id, name));
        let keys = self.keys_below(&prefix).await?;
        Ok(keys.iter().filter_map(|key| key.strip_prefix(&prefix)).map(str::to_owned).collect())
    }

    /// Deletes some objects of a repository. Returns whether it had none left.
    pub async fn delete_from_repository(&self, cluster_id: &str, name: &str) -> Result<bool, S3Error> {
        let prefix = format!("{}/", self.folder(cluster_id, name));
        let mut action = self.urls.list_objects_v2(Some(&self.credentials));
        action.with_prefix(prefix.as_str());
        action.with_max_keys(BATCH);
        let mut objects = self.page(&action).await?.contents;
        objects.retain(|object| object.key.starts_with(&prefix));
        for object in &objects {
            self.delete(&object.key).await?;
        }
        Ok(objects.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_skips_the_repositories() {
        let keys = ["prod/barque-volumes/c/ns/data/1/config", "barque-volumes/c", "my-barque-volumes/c/epoch-0/x"];
        let ends = keys.map(end_of_folder);
        assert_eq!(
            ends.each_ref().map(Option::as_deref),
            [Some("prod/barque-volumes0"), Some("barque-volumes0"), None]
        );
    }
}
