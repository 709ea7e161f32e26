//! Which bucket and credentials a restored cluster uses: those that the restore was given, wherever the backup's own
//! are elsewhere or no longer work.

use std::path::Path;

use barque_backup::{Bucket, S3Error};
use barque_config::{BackupConfig, S3Config};
use barque_process::files;
use serde_json::{Value, json};

use super::source::{Credentials, Opened, split, variable};
use crate::error::Error;

const NODE_CREDENTIALS: &str = "backup.volumes.credentialsFile";

/// The bucket that the backup came from. For a file, the flags replace options of the cluster's.
fn given(location: &str, cluster_id: &str, flags: &Credentials, own: &S3Config) -> Result<S3Config, Error> {
    let in_bucket =
        split(location).and_then(|(name, key)| Some((name, key.rsplit_once(&format!("{cluster_id}/epoch-"))?.0)));
    if let Some((name, prefix)) = in_bucket {
        return Ok(S3Config { keep: own.keep, ..flags.s3_config(name, prefix.trim_end_matches('/'))? });
    }
    let own = own.clone();
    Ok(S3Config {
        endpoint: flags.s3_endpoint.clone().unwrap_or(own.endpoint),
        region: flags.s3_region.clone().unwrap_or(own.region),
        credentials_file: flags.s3_credentials_file.clone().or(own.credentials_file),
        ca_file: flags.s3_ca_file.clone().or(own.ca_file),
        ..own
    })
}

async fn has_volumes(s3: &S3Config, cluster_id: &str) -> Result<bool, S3Error> {
    Bucket::open(s3)?.has_volumes(cluster_id).await
}

fn as_settings(s3: &S3Config) -> Result<Vec<(&'static str, Value)>, Error> {
    let read = |path: Option<&Path>| path.map(files::read_text).transpose();
    // A service does not have this command's environment.
    let credentials = read(s3.credentials_file.as_deref())?.unwrap_or_else(|| {
        let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
        names.iter().filter_map(|name| Some(format!("{name}={}\n", variable(name)?))).collect()
    });
    Ok(vec![
        ("backup.s3.endpoint", json!(s3.endpoint)),
        ("backup.s3.bucket", json!(s3.bucket)),
        ("backup.s3.prefix", json!(s3.prefix)),
        ("backup.s3.region", json!(s3.region)),
        ("backup.s3.credentialsFile", json!({"content": credentials})),
        ("backup.s3.caFile", json!(read(s3.ca_file.as_deref())?.map(|content| json!({"content": content})))),
    ])
}

/// The settings to change. A bucket that fails here fails the plan too, which reports it for each claim.
pub(super) async fn settings(
    backup: &Opened,
    flags: &Credentials,
    config: &BackupConfig,
    is_copy: bool,
) -> Result<Vec<(&'static str, Value)>, Error> {
    let Some(own) = &config.s3 else { return Ok(Vec::new()) };
    let cluster = &backup.objects.header().cluster_id;
    let given = given(&backup.location, cluster, flags, own)?;
    let place = |s3: &S3Config| (s3.endpoint.trim_end_matches('/').to_owned(), s3.location());
    let is_elsewhere = place(&given) != place(own);
    let is_keeping = !is_copy && !is_elsewhere && own.credentials_file.is_some();
    let is_replaced = if given == *own || (is_keeping && has_volumes(own, cluster).await.is_ok()) {
        // The key of a restore may only read, and the cluster has to write.
        false
    } else {
        // Somebody may have copied only the cluster's own backups there.
        (is_copy && !is_elsewhere) || has_volumes(&given, cluster).await.is_ok_and(|has| has)
    };
    let mut changes = if is_replaced { as_settings(&given)? } else { Vec::new() };
    if let Some(file) = config.volumes.credentials_file.clone() {
        let of_nodes = S3Config { credentials_file: Some(file), ..if is_replaced { given } else { own.clone() } };
        if (is_replaced && (is_elsewhere || is_copy))
            || matches!(has_volumes(&of_nodes, cluster).await, Err(S3Error::Refused { status: 401 | 403, .. }))
        {
            changes.push((NODE_CREDENTIALS, Value::Null));
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_the_one_that_the_backup_came_from() {
        let own = S3Config {
            endpoint: "http://dead".into(),
            bucket: "first".into(),
            prefix: "prod".into(),
            ..S3Config::default()
        };
        let flags = Credentials { s3_endpoint: Some("http://mirror".into()), ..Credentials::default() };
        for (location, expected) in [
            ("s3://second/a/b/c1/epoch-0/x.backup", "s3://second/a/b"),
            ("s3://second/c1/epoch-7/x.backup", "s3://second"),
            ("cluster.backup", "s3://first/prod"),
        ] {
            let found = given(location, "c1", &flags, &own).unwrap();
            assert_eq!((found.endpoint.as_str(), found.location().as_str()), ("http://mirror", expected));
        }
        assert_eq!(given("cluster.backup", "c1", &Credentials::default(), &own).unwrap(), own);
    }
}
