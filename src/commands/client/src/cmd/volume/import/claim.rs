//! What an import does with its claim. All of it uses the user's own rights.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::CheckVolumeImport;
use barque_admin::volumes::{ImportPlan, PlannedClaim};
use barque_api::Object;
use barque_api::volume_import::Import;
use barque_operations::volume::api::{self, claim_path, full_name};
use barque_scheduler::storage::SELECTED_NODE;
use reqwest::Method;
use serde_json::{Value, json};

use super::error::ImportError;
use super::{Placement, Wanted};

/// For the leader to bind a claim, or to let go of it.
const LEADER_TIMEOUT: Duration = Duration::from_mins(1);

/// A stored claim that records an attempt of this command.
pub(super) struct Held {
    pub claim: Object,
    pub import: Import,
}

/// Whether an import has begun on this stored claim and not ended. It has no data, and no Pod starts on it.
pub(crate) fn is_unfinished(claim: &Object) -> bool {
    Import::of(claim).is_some_and(|import| import.filled.is_none())
}

fn path_of(claim: &Object) -> String {
    claim_path(claim.namespace(), claim.name())
}

fn collection_of(claim: &Object) -> String {
    claim_path(claim.namespace(), "").trim_end_matches('/').to_owned()
}

/// The stored claim of a manifest's name, unless that may have data.
pub(super) async fn find_empty(remote: &Remote, manifest: &Object) -> Result<Option<Object>, ImportError> {
    let Some(claim) = api::get(remote, &path_of(manifest)).await? else { return Ok(None) };
    if !claim.text(&["spec", "volumeName"]).is_empty() || Import::of(&claim).is_some_and(|it| it.filled.is_some()) {
        return Err(ImportError::HasVolume(full_name(&claim)));
    }
    Ok(Some(claim))
}

/// The claim as it is stored afterwards, or `None` after a conflict.
async fn write(remote: &Remote, method: Method, path: &str, claim: Object) -> Result<Option<Object>, ImportError> {
    match remote.json(method, path, Some(&Value::Object(claim.0))).await {
        Err(RemoteError::Refused { code: 409, .. }) => Ok(None),
        stored => Ok(Some(Object(serde_json::from_value(stored?)?))),
    }
}

/// The claim as admission would store it, within the namespace's quota.
async fn preview(remote: &Remote, manifest: &Object) -> Result<Object, ImportError> {
    match write(remote, Method::POST, &format!("{}?dryRun=All", collection_of(manifest)), manifest.clone()).await {
        // Its namespace is still to be created.
        Err(ImportError::Remote(RemoteError::Refused { code: 404, .. })) => Ok(manifest.clone()),
        created => created?.ok_or_else(|| ImportError::Superseded(full_name(manifest))),
    }
}

/// Changes nothing, and returns the node on which all these claims of one namespace can be filled. The namespace need
/// not exist yet. Fails with [`ImportError::HasVolume`] for a claim that may have data.
pub(crate) async fn check(remote: &Remote, claims: &[Wanted], placement: &Placement) -> Result<String, ImportError> {
    let selected = claims.iter().find_map(|wanted| wanted.claim.annotation(SELECTED_NODE));
    let node = placement.node.as_deref().or(selected).map(str::to_owned);
    let mut plan = ImportPlan { claims: Vec::new(), node, allowed: placement.allowed.clone() };
    for wanted in claims {
        let claim = match find_empty(remote, &wanted.claim).await? {
            Some(stored) => stored,
            None => preview(remote, &wanted.claim).await?,
        };
        plan.claims.push(PlannedClaim { claim: claim.0, bytes: wanted.bytes });
    }
    let namespace = claims.first().map_or(remote.namespace(), |wanted| wanted.claim.namespace());
    Ok(remote.call(CheckVolumeImport { namespace: namespace.to_owned(), body: plan }).await?.body.node)
}

/// Records the next attempt in the claim, or creates it with the first. Also says whether an import has created it.
pub(super) async fn hold(remote: &Remote, manifest: &Object, node: &str) -> Result<(Held, bool), ImportError> {
    for _ in 0..=Pace::MAX_CONFLICTS {
        let stored = find_empty(remote, manifest).await?;
        let is_created = stored.as_ref().is_none_or(is_unfinished);
        let mut import = stored.as_ref().and_then(Import::of).unwrap_or_default();
        (import.attempt, import.node) = (import.attempt + 1, node.to_owned());
        let (method, path, mut claim) = match stored {
            Some(stored) => (Method::PUT, path_of(manifest), stored),
            None => (Method::POST, collection_of(manifest), manifest.clone()),
        };
        import.apply_to(&mut claim);
        if let Some(claim) = write(remote, method, &path, claim).await? {
            return Ok((Held { claim, import }, is_created));
        }
    }
    Err(ImportError::Superseded(full_name(manifest)))
}

/// Records that the claim is filled, unless a later attempt may be replacing the files. Returns it once it is bound.
pub(super) async fn release(remote: &Remote, held: &Held) -> Result<Object, ImportError> {
    let (path, mut filled, mut pace) = (path_of(&held.claim), held.import.clone(), Pace::quick());
    filled.filled = Some(held.claim.uid().to_owned());
    while pace.paused() < LEADER_TIMEOUT {
        let found = api::get(remote, &path).await?.filter(|claim| claim.uid() == held.claim.uid());
        match found.map(|claim| (Import::of(&claim), claim)) {
            Some((Some(import), claim)) if import == filled => {
                if claim.text(&["status", "phase"]) == "Bound" {
                    return Ok(claim);
                }
            }
            Some((Some(import), mut claim))
                if import == held.import && claim.text(&["spec", "volumeName"]).is_empty() =>
            {
                filled.apply_to(&mut claim);
                claim.set(&["metadata", "annotations", SELECTED_NODE], json!(filled.node));
                write(remote, Method::PUT, &path, claim).await?;
            }
            _ => return Err(ImportError::Superseded(full_name(&held.claim))),
        }
        pace.pause().await;
    }
    Err(ImportError::Unbound { namespace: held.claim.namespace().to_owned(), claim: held.claim.name().to_owned() })
}

/// Deletes a claim with its data, and waits until it is gone. `claim` is the stored one, and no other of its name is
/// deleted: pass [`Copied::claim`](super::Copied::claim), or one that [`is_unfinished`].
pub(crate) async fn delete(remote: &Remote, claim: &Object) -> Result<(), ImportError> {
    let (path, options) = (path_of(claim), json!({"preconditions": {"uid": claim.uid()}}));
    match remote.json(Method::DELETE, &path, Some(&options)).await {
        Ok(_) | Err(RemoteError::Refused { code: 404 | 409, .. }) => {}
        Err(error) => return Err(error.into()),
    }
    let mut pace = Pace::quick();
    while api::get(remote, &path).await?.is_some_and(|found| found.uid() == claim.uid()) {
        if pace.paused() > LEADER_TIMEOUT {
            return Err(ImportError::NotDeleted(full_name(claim)));
        }
        pace.pause().await;
    }
    Ok(())
}
