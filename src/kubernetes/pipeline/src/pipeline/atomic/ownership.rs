//! Keeps an apply away from the objects of another release.

use std::collections::HashSet;

use barque_api::{Reason, StatusError};
use barque_store::{Key, Op, Precondition};

use super::stage::Stage;
use crate::admission::NAMESPACES;
use crate::pipeline::releases::identity::label;
use crate::pipeline::releases::protect::{CLAIMS, is_lasting};
use crate::pipeline::releases::{Member, Release, WORKLOADS};

/// A claim that a prune has left still has its release's data.
fn is_owned(member: &Member) -> bool {
    (member.applied || member.storage == CLAIMS) && member.storage != NAMESPACES
}

/// What a request does to the objects that exist.
pub(super) struct Touched<'a> {
    /// The uids of all that it applies.
    pub applied: HashSet<&'a str>,
    pub changed: HashSet<Key>,
}

/// What that means for other releases.
#[derive(Default)]
pub(super) struct Handover {
    /// Their newest revisions, without the objects that are taken over.
    losers: Vec<Release>,
    pub warnings: Vec<String>,
}

impl Handover {
    /// A request that has all of another application succeeds its release, as under a new name. Of a part, only
    /// what is no workload and stays unchanged becomes shared; the rest is taken over only with `force`.
    pub fn new(
        touched: &Touched<'_>,
        own: Option<&Release>,
        others: Vec<Release>,
        force: bool,
    ) -> Result<Self, StatusError> {
        let mut handover = Self::default();
        let own: HashSet<&str> =
            own.iter().flat_map(|it| &it.objects).filter(|it| is_owned(it)).map(|it| &*it.uid).collect();
        let is_applied = |member: &Member| is_owned(member) && touched.applied.contains(&*member.uid);
        for mut other in others {
            let (count, name) = (other.objects.len(), label(&other));
            let present = || other.objects.iter().filter(|it| it.applied && is_owned(it));
            if present().all(is_applied) && present().any(|it| is_lasting(&it.storage)) {
                other.objects.retain(|it| !is_applied(it));
                handover.warnings.push(format!("all objects of the release {name} move to this one"));
            }
            for member in other.objects.clone().iter().filter(|it| is_applied(it)) {
                let (object, changes) = (&member.display, touched.changed.contains(&member.key()));
                if own.contains(&*member.uid) || !(changes || WORKLOADS.contains(&&*member.storage)) {
                    handover.warnings.extend(changes.then(|| format!("{object} changes for the release {name} too")));
                } else if force {
                    other.objects.retain(|it| it.uid != member.uid);
                    handover.warnings.push(format!("{object} no longer belongs to the release {name}"));
                } else {
                    let why = format!(
                        "{object} belongs to the release {name}; nothing was changed. If this is another \
                         application, use another name or namespace. If it is the same, pass --release {name}. \
                         --force-conflicts takes the object over"
                    );
                    return Err(StatusError::new(Reason::Conflict, why));
                }
            }
            handover.losers.extend((other.objects.len() < count).then_some(other));
        }
        Ok(handover)
    }

    /// Adds the changed records before the last operation, which is the new revision.
    pub fn stage(&self, stage: &mut Stage) {
        let last = stage.ops.pop();
        for loser in &self.losers {
            let old = stage.base.get(&loser.key()).map(|old| Precondition::Revision(loser.key(), old.revision()));
            stage.preconditions.extend(old);
            stage.ops.push(loser.put());
        }
        stage.ops.extend::<Option<Op>>(last);
    }
}
