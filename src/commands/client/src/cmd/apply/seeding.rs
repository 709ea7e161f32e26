//! Sends an apply whose new claims get the files of a `./directory`.

use super::data::error::DataError;
use super::data::transfers::{create_namespace, discard};
use super::error::ApplyError;
use super::first::{First, Plan};
use super::request::{Request, Response};
use crate::cmd::release::prepull::cleanup::Deferral;

/// As [`First::send`], after the claims of new directories are filled. If nothing is applied, they are deleted again.
pub async fn send(first: &First<'_>) -> Result<(Plan, Response), ApplyError> {
    let (cluster, manifests, client) = (first.cluster, first.manifests, first.client());
    if first.request.dry_run || manifests.transfers.items.is_empty() {
        return first.send().await;
    }
    let plan = first.checkable().await?;
    let trial = Request { dry_run: true, ..first.request }.send(cluster, &plan.manifests()).await?;
    if trial.is_err() {
        return Ok((plan, trial));
    }
    create_namespace(client, &manifests.objects).await?;
    let (deferral, mut created) = (Deferral::begin(), Vec::new());
    let filled = deferral.run(manifests.transfers.fill(cluster, client, &mut created)).await;
    let sent = match filled.unwrap_or(Err(DataError::Interrupted)) {
        Ok(()) => {
            drop(deferral);
            first.send().await
        }
        Err(error) => Err(error.into()),
    };
    if !matches!(sent, Ok((_, Ok(_))) | Err(ApplyError::UnknownOutcome { .. })) {
        discard(cluster, client.namespace, &created).await;
    }
    sent
}
