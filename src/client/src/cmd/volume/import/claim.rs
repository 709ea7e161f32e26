//! INTERFACE ONLY: the bodies follow in the next commit.

/// Whether an import has begun on this stored claim and not ended. It has no data, and no Pod starts on it.
pub(crate) fn is_unfinished(claim: &Object) -> bool

/// Changes nothing, and returns the node on which all these claims of one namespace can be filled. That need not exist yet.
/// Fails with `ImportError::HasVolume` for a claim that is bound already.
pub(crate) async fn check(remote: &Remote, claims: &[Wanted], placement: &Placement) -> Result<String, ImportError>

/// Deletes a claim with its data, and waits until it is gone. `claim` is the stored one, and no other of its name is deleted:
/// `Copied::claim`, or one that `is_unfinished`.
pub(crate) async fn delete(remote: &Remote, claim: &Object) -> Result<(), ImportError>
