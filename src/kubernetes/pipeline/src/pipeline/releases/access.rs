//! Who may see or continue a release. It has no permissions of its own: those on its objects count.

use super::record::{Member, Release};
use crate::admission::NAMESPACES;
use crate::auth::{Decision, User};
use crate::pipeline::{Pipeline, attributes};

impl Pipeline {
    /// Whether a user may begin a release in its namespace, whose history it then fills.
    pub(in crate::pipeline) async fn may_begin(&self, user: &User, release: &Release) -> bool {
        let is_home = |it: &Member| {
            it.namespace == release.namespace || (it.storage == NAMESPACES && it.name == release.namespace)
        };
        let Ok(target) = self.target("configmaps", &release.namespace, "") else { return false };
        release.objects.iter().any(is_home)
            || self.decide_fully(user, &attributes("create", &target, "")).await == Decision::Allow
    }

    /// Whether a user may see what a revision has kept of a Pod's log. Having applied the revision is not enough.
    /// An empty `pod` stands for all of the namespace.
    pub async fn may_read_log(&self, user: &User, namespace: &str, pod: &str) -> bool {
        let Ok(target) = self.target("pods", namespace, pod) else { return false };
        self.decide_fully(user, &attributes("get", &target, "log")).await == Decision::Allow
    }

    /// Whether a user may do `verb` to every object that a revision applied. Kinds that are no longer
    /// served are left out. A revision without objects counts as a ConfigMap in its namespace, except
    /// for its applier.
    pub async fn may_all(&self, user: &User, verb: &str, release: &Release) -> bool {
        let mut targets = Vec::new();
        for member in &release.objects {
            if member.applied {
                targets.extend(self.target(&member.storage, &member.namespace, &member.name).ok());
            }
        }
        if targets.is_empty() && user.name != release.user.name {
            targets.extend(self.target("configmaps", &release.namespace, "").ok());
        }
        for target in targets {
            if self.decide_fully(user, &attributes(verb, &target, "")).await != Decision::Allow {
                return false;
            }
        }
        true
    }
}
