//! Who may see or continue a release. It has no permissions of its own: those on its objects count.

use super::record::Release;
use crate::auth::{Decision, User};
use crate::pipeline::{Pipeline, attributes};

impl Pipeline {
    /// Whether a user may do `verb` to every object that a revision applied. Kinds that are no longer
    /// served are left out.
    pub async fn may_all(&self, user: &User, verb: &str, release: &Release) -> bool {
        for member in &release.objects {
            let Ok(target) = self.target(&member.storage, &member.namespace, &member.name) else { continue };
            if member.applied && self.decide_fully(user, &attributes(verb, &target, "")).await != Decision::Allow {
                return false;
            }
        }
        true
    }
}
