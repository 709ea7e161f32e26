//! Released functions, as adapters to [`install`], [`write_master`] and [`run_drill`].

use barque_admin::remote::RemoteArgs;
use barque_config::ServerConfig;
use barque_volume_backups::RestorePlan;

use crate::error::Error;
use crate::install::{Request, install};
use crate::master::{Identity, Place};
use crate::restore::{Credentials, PlanOptions, ReadVolume, Rehearsal, Restore, run_drill, write_master};

/// As [`install`], from a backup.
pub async fn run_restore(request: &Request, backup: &Restore) -> Result<(), Error> {
    run_restore_with_plan(request, backup, PlanOptions::default()).await
}

/// As [`run_restore`], with options for the plan.
pub async fn run_restore_with_plan(request: &Request, backup: &Restore, plan: PlanOptions) -> Result<(), Error> {
    install(request, Some(backup), plan).await
}

/// As [`write_master`], with the default plan.
pub async fn write(
    restore: &Restore,
    identity: &Identity,
    place: &Place,
    server: Option<String>,
    node_ca: Option<&str>,
) -> Result<ServerConfig, Error> {
    write_master(restore, PlanOptions::default(), identity, place, server, node_ca, false).await
}

/// As [`write()`], with options for the plan, on a machine that has no node.
pub async fn write_with_plan(
    restore: &Restore,
    plan: PlanOptions,
    identity: &Identity,
    place: &Place,
    server: Option<String>,
) -> Result<ServerConfig, Error> {
    write_master(restore, plan, identity, place, server, None, false).await
}

/// As [`run_drill`], with the default plan and only the report.
pub async fn rehearse(
    source: Option<&str>,
    credentials: &Credentials,
    cluster: &RemoteArgs,
) -> Result<Rehearsal, Error> {
    Ok(rehearse_with_volumes(source, credentials, cluster).await?.0)
}

/// As [`rehearse`], which also reads the current backup of each claim. This returns those too.
pub async fn rehearse_with_volumes(
    source: Option<&str>,
    credentials: &Credentials,
    cluster: &RemoteArgs,
) -> Result<(Rehearsal, Vec<ReadVolume>), Error> {
    let (rehearsal, volumes, _) = rehearse_with_plan(source, credentials, cluster, PlanOptions::default()).await?;
    Ok((rehearsal, volumes))
}

/// As [`rehearse_with_volumes`]. This also returns what a restore does with the volumes if no node survives.
pub async fn rehearse_with_plan(
    source: Option<&str>,
    credentials: &Credentials,
    cluster: &RemoteArgs,
    options: PlanOptions,
) -> Result<(Rehearsal, Vec<ReadVolume>, RestorePlan), Error> {
    let outcome = run_drill(source, credentials, cluster, options).await?;
    Ok((outcome.report, outcome.volumes, outcome.plan))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn released_restores_reach_their_source() {
        let dir = tempfile::tempdir().unwrap();
        let place = Place { dir: dir.path().to_owned(), data_dir: dir.path().join("data"), ..Place::default() };
        let identity =
            Identity { name: "m1".to_owned(), address: "127.0.0.1".to_owned(), also: Vec::new(), zone: String::new() };
        let restore = Restore { source: dir.path().join("no-backup").display().to_string(), ..Restore::default() };
        let plain = Box::pin(write(&restore, &identity, &place, None, None)).await;
        let planned = Box::pin(write_with_plan(&restore, PlanOptions::default(), &identity, &place, None)).await;
        for error in [plain.unwrap_err(), planned.unwrap_err()] {
            assert!(format!("{error:?}").contains("no-backup"), "{error:?}");
        }
    }

    #[tokio::test]
    async fn released_rehearsals_reach_their_source_or_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let (backup, credentials) = (dir.path().join("no-backup"), Credentials::default());
        let cluster = RemoteArgs { kubeconfig: Some(dir.path().join("no-cluster")), ..RemoteArgs::default() };
        for (source, expected) in [(backup.to_str(), "no-backup"), (None, "no-cluster")] {
            // It calls the other two.
            let error = Box::pin(rehearse(source, &credentials, &cluster)).await.err();
            assert!(format!("{error:?}").contains(expected), "{error:?}");
        }
    }
}
