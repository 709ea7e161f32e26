//! The items that undo revisions of a release, and rollbacks that the leader decides on.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::hooks::Outcome::{Failed, Pending, Skipped};
use barque_api::hooks::{self, accompanies};
use barque_api::{Object, Reason, StatusError};
use barque_store::{Key, Record, Snapshot};
use serde_json::{Value, json};

use super::action::{Action, was_created};
use super::recording::{Intent, Undoing, forbidden};
use super::resolve::resolve;
use super::{Address, Item, MAX_REASON_CHARS, Outcome};
use crate::auth::{Decision, User};
use crate::pipeline::releases::protect::{Protected, is_lasting};
use crate::pipeline::releases::{self, Changed, Health, Member, Phase, Policy, Release, health, settings};
use crate::pipeline::{Pipeline, RequestContext};

/// A hook that is a ConfigMap or Secret, as a revision has recorded it.
struct Setting {
    address: Address,
    manifest: Value,
    /// See [`hooks::Hooks::author`].
    author: String,
}

impl Pipeline {
    /// The items that undo the revisions after `to`, up to `latest`. [`Pipeline::apply_release`]
    /// refuses them unless `latest` is the newest. The caller has passed a read barrier.
    pub async fn prepare_rollback(
        &self,
        request: &RequestContext,
        namespace: &str,
        name: &str,
        latest: u64,
        to: u64,
        reason: &str,
    ) -> Result<(Vec<Item>, Intent), StatusError> {
        if to >= latest {
            return Err(StatusError::bad_request(format!("the revision to return to must be below {latest}")));
        }
        let snapshot = self.store.view().snapshot();
        let mut revisions = releases::read_list(&snapshot, namespace, Some(name))?;
        revisions.retain(|release| (to..=latest).contains(&release.revision));
        let Some(head) = revisions.last().filter(|head| head.revision == latest) else {
            let why = format!("release {name:?} in namespace {namespace:?} has no revision {latest}");
            return Err(StatusError::new(Reason::NotFound, why));
        };
        if !self.may_all(&request.user, "patch", head).await {
            return Err(forbidden(head));
        }
        let target = revisions.first().filter(|first| first.revision == to);
        let undone = &revisions[usize::from(target.is_some())..];
        let unrecorded = |revision: u64| {
            StatusError::expired(format!("revision {revision} cannot be undone: its changes are not in the history"))
        };
        if undone.len() as u64 != latest - to {
            return Err(unrecorded(to + 1));
        }
        let mut changes = releases::changes(&snapshot, undone).map_err(unrecorded)?;
        let members = match target {
            Some(target) => target.objects.clone(),
            None if to == 0 => Vec::new(),
            None => former_members(head, &changes),
        };
        if removes_application(&snapshot, undone, &changes, &members, self.world.now().as_second()) {
            let why = format!(
                "going back to revision {to} would remove an application that has served; \
                 `barque remove {name} -n {namespace}` does that"
            );
            return Err(StatusError::new(Reason::Invalid, why));
        }
        let (own, mut reason) = (head.hooks(&snapshot)?.unwrap_or_default(), reason.to_owned());
        if let Some(run) = own.runs.iter().find(|run| run.outcome == Failed) {
            reason.extend(format!("; the {} hook {} had failed", run.phase, run.name).chars().take(MAX_REASON_CHARS));
        }
        let mut intent = Intent {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            field_manager: head.field_manager.clone(),
            policy: Policy { rollback: false, ..head.policy },
            based_on: Some(latest),
            undoing: Some(Undoing { to, members, reason }),
            message: format!("rollback to revision {to}"),
            ..Intent::default()
        };
        if let Some(hooks) = target.map(|target| target.hooks(&snapshot)).transpose()?.flatten() {
            // The leader runs no hooks.
            let outcome = if request.actor_term.is_some() { Skipped } else { Pending };
            intent.hooks = releases::hooks::inherited(hooks, "post-rollback", latest + 1, outcome);
            // The next apply finishes the install.
            let mut open = releases::hooks::continued(own).runs;
            open.retain(|run| run.phase == "post-install");
            intent.hooks.runs.extend(open);
        }
        if target.is_some() {
            self.add_hook_settings(request, &snapshot, &revisions, &mut changes, &mut intent).await?;
        }
        let items = self.undo_items(request, &snapshot, undone, changes, &mut intent)?;
        Ok((items, intent))
    }

    /// Adds what upgrades did to the hooks that are ConfigMaps or Secrets, which are in no revision's contents.
    /// `revisions` are the one to return to, and those that are undone.
    async fn add_hook_settings(
        &self,
        request: &RequestContext,
        snapshot: &Snapshot,
        revisions: &[Release],
        changes: &mut BTreeMap<Key, Vec<Changed>>,
        intent: &mut Intent,
    ) -> Result<(), StatusError> {
        let Some((target, undone)) = revisions.split_first() else { return Ok(()) };
        let mut newest: BTreeMap<Key, Setting> = BTreeMap::new();
        for release in undone {
            newest.extend(self.hook_settings(snapshot, release)?);
        }
        for (key, earlier) in self.hook_settings(snapshot, target)? {
            // An install hook, as with a random password, is recorded anew but never applied again.
            let Some(later) = newest.get(&key).filter(|it| accompanies(&it.manifest, "upgrade")) else { continue };
            if undone.iter().flat_map(|it| &it.objects).any(|it| it.applied && it.key() == key) {
                continue;
            }
            // Undoing what an earlier rollback did to it would bring back the value that had failed.
            changes.remove(&key);
            if settings::data(&earlier.manifest) == settings::data(&later.manifest) {
                continue;
            }
            let member = Member {
                storage: key.resource.to_string(),
                namespace: key.object.namespace.to_string(),
                name: key.object.name.to_string(),
                display: hooks::name(&later.manifest),
                ..Member::default()
            };
            if !self.may_restore(&request.user, revisions, &earlier, later).await {
                intent.keep(&member, "this user, or the one who applied the hook, may not patch it");
            } else if let Some(live) = snapshot.get(&key) {
                let live = live.object_once();
                let step = settings::step(member, &earlier.manifest, &later.manifest, &live, &intent.field_manager);
                changes.insert(key, vec![step]);
            }
        }
        Ok(())
    }

    fn hook_settings(&self, snapshot: &Snapshot, release: &Release) -> Result<BTreeMap<Key, Setting>, StatusError> {
        let recorded = release.hooks(snapshot)?.unwrap_or_default();
        let addresses = resolve(&recorded.objects, &recorded.namespace, &self.registry(), snapshot);
        let mut found = BTreeMap::new();
        for (manifest, address) in recorded.objects.into_iter().zip(addresses) {
            if let Some(address) = address.ok().filter(|it| matches!(&*it.key.resource, "configmaps" | "secrets")) {
                found.insert(address.key.clone(), Setting { address, manifest, author: recorded.author.clone() });
            }
        }
        Ok(found)
    }

    /// Recording a hook takes no right to its object. So its authors need that right too, or they could have an
    /// administrator's rollback write anything anywhere.
    async fn may_restore(&self, user: &User, revisions: &[Release], earlier: &Setting, later: &Setting) -> bool {
        for name in [&user.name, &earlier.author, &later.author] {
            let applier = || revisions.iter().rfind(|it| it.user.name == *name).map(|it| User::from(&it.user));
            let known = if *name == user.name { Some(user.clone()) } else { applier() };
            let Some(known) = known else { return false };
            if self.decide_fully(&known, &earlier.address.attributes).await != Decision::Allow {
                return false;
            }
        }
        true
    }

    /// An item for each object, except for those that are protected.
    fn undo_items(
        &self,
        request: &RequestContext,
        snapshot: &Snapshot,
        undone: &[Release],
        changes: BTreeMap<Key, Vec<Changed>>,
        intent: &mut Intent,
    ) -> Result<Vec<Item>, StatusError> {
        let protected = Protected::new(snapshot, &self.registry(), &intent.namespace, &intent.name)?;
        let mut items = Vec::new();
        for (key, steps) in changes {
            let Some(member) = steps.first().map(|newest| newest.member.clone()) else { continue };
            let has_it = |release: &Release| release.objects.iter().any(|it| it.applied && it.uid == member.uid);
            let since = undone.first().filter(|_| undone.last().is_some_and(has_it)).map(|first| first.created);
            let why = snapshot.get(&key).and_then(|live| {
                if was_created(&steps) { protected.reason(live) } else { protected.against_changing(live, since) }
            });
            if let Some(why) = why {
                intent.keep(&member, why);
            } else if let Some(item) = self.item_for(request, &member, Action::Undo(steps)) {
                items.push(Item { is_optional: true, ..item });
            } else {
                intent.keep(&member, "its kind is no longer served");
            }
        }
        Ok(items)
    }

    /// Replaces a workload's Pod template and returns the workload; `None` if that would overwrite a change
    /// since this version. Who owns which field stays as it is, so the next apply meets no conflict.
    pub async fn restore_template(
        &self,
        request: &RequestContext,
        workload: &Record,
        template: &Value,
    ) -> Result<Option<Arc<Object>>, StatusError> {
        let key = workload.key();
        let member = Member {
            storage: key.resource.to_string(),
            namespace: key.object.namespace.to_string(),
            name: key.object.name.to_string(),
            uid: workload.uid().to_owned(),
            ..Member::default()
        };
        let step = Changed {
            member: member.clone(),
            before: Some(json!({"spec": {"template": template}})),
            after: Some(json!({"spec": {"template": workload.object_once().get(&["spec", "template"])}})),
            ..Changed::default()
        };
        let mut items: Vec<Item> = self.item_for(request, &member, Action::Undo(vec![step])).into_iter().collect();
        let origin = self.leaders_request(request, String::new());
        let (outcome, _) = self.apply_audited(request, &origin, &mut items, None).await?;
        let Outcome::Applied(results) = outcome else { return Ok(None) };
        Ok(results.into_iter().find_map(|applied| applied.record).map(|record| record.object_once()))
    }
}

/// Whether undoing some revisions leaves no workload of an application that has served. Only one whose every
/// revision was armed, and never healthy, has not. `members` are those of the revision before them.
fn removes_application(
    snapshot: &Snapshot,
    undone: &[Release],
    changes: &BTreeMap<Key, Vec<Changed>>,
    members: &[Member],
    now: i64,
) -> bool {
    let runs = |members: &[Member]| members.iter().any(|it| it.applied && is_lasting(&it.storage));
    let workloads = || changes.iter().filter(|(key, _)| is_lasting(&key.resource));
    if runs(members) || workloads().any(|(_, steps)| !was_created(steps)) {
        return false;
    }
    let doomed: Vec<_> = workloads().filter_map(|(key, _)| snapshot.get(key)).collect();
    let has_served = |it: &Release| runs(&it.objects) && (it.phase == Phase::Healthy || !it.policy.rollback);
    let is_up = |workload: &&Arc<Record>| matches!(health(snapshot, workload, now, now), Health::Healthy { .. });
    !doomed.is_empty() && (undone.iter().any(has_served) || doomed.iter().all(is_up))
}

/// The members before some changes, for when the record of that revision has expired.
fn former_members(head: &Release, changes: &BTreeMap<Key, Vec<Changed>>) -> Vec<Member> {
    let untouched = head.objects.iter().filter(|member| !changes.contains_key(&member.key()));
    let restored = changes.values().filter_map(|steps| steps.last()).filter(|oldest| oldest.before.is_some());
    untouched.chain(restored.map(|oldest| &oldest.member)).cloned().collect()
}
