//! Adds the next revision of a release to a staged transaction, and finds what to prune.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use barque_api::hooks::{Hooks, Outcome};
use barque_api::manifest::RevisionDetails;
use barque_api::{Object, Reason, StatusError, crd, managed, manifest};
use barque_store::{Key, Op, Precondition, RememberedOutcome, RequestId, Snapshot};
use serde_json::json;

use super::action::Action;
use super::ownership::{Handover, Touched};
use super::resolve::resolve;
use super::stage::Stage;
use super::{Change, Item, MAX_STORED_BYTES, addresses};
use crate::admission::NAMESPACES;
use crate::auth::proof::Proof;
use crate::pipeline::releases::health::{Health, JOBS, health, is_available};
use crate::pipeline::releases::identity::{Asked, Identity, identify, label};
use crate::pipeline::releases::protect::{Protected, against_removing, is_lasting};
use crate::pipeline::releases::{
    self, Applier, Changed, Member, Phase, Policy, RELEASES, Release, Ticket, hooks, order, retention, revert,
};
use crate::pipeline::{Pipeline, RequestContext};

/// Objects that a release remembers, including those that are left for pruning.
const MAX_MEMBERS: usize = 2_000;
/// Entries of [`Release::kept`].
const MAX_KEPT: usize = 200;
/// Nothing is stored under this resource. The store remembers a deletion in it, which tells a request
/// that needed no new revision from one that was not allowed to record any.
const UNCHANGED: &str = barque_store::tables::registry::UNCHANGED_RELEASES.resource;

/// The revision that a request is to record.
#[derive(Debug, Default)]
pub struct Intent {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) field_manager: String,
    pub(super) policy: Policy,
    /// The client waits for a verdict, even if nothing changes.
    pub(super) waits: bool,
    /// The items were derived from this revision, which must still be the newest; 0 for none.
    pub(super) based_on: Option<u64>,
    /// Objects that got no item, each with the reason.
    pub(super) kept: Vec<String>,
    /// The same objects.
    pub(super) held: Vec<Key>,
    pub(super) undoing: Option<Undoing>,
    /// The request has only some objects of the release, and the others stay as they were applied.
    pub(super) is_partial: bool,
    /// Why it is not known which release is meant.
    pub(super) ambiguity: Option<String>,
    /// It prunes all objects.
    pub(super) is_removal: bool,
    /// The revision's first message.
    pub(super) message: String,
    /// Of the request's credential.
    pub(super) proof: Option<Proof>,
    pub(super) hooks: Hooks,
    /// The objects of an apply's hooks. They are no members, even if they were.
    pub(super) hook_keys: HashSet<Key>,
    /// See [`Intent::began_at`].
    pub(super) ticket: Option<Ticket>,
}

/// What only a rollback records.
#[derive(Debug)]
pub(super) struct Undoing {
    /// The revision that it returns to.
    pub to: u64,
    /// The members of that revision.
    pub members: Vec<Member>,
    /// For the message of the revision that is undone.
    pub reason: String,
}

impl Intent {
    /// The same for a request with this credential, which an automatic rollback checks again.
    #[must_use]
    pub fn proven_by(self, proof: Proof) -> Self {
        Self { proof: Some(proof), ..self }
    }

    /// Records hooks with the revision. `items` are their objects, which are not applied.
    pub fn set_hooks(&mut self, hooks: Hooks, items: &[Item]) {
        self.hooks = hooks;
        self.hook_keys = addresses(items).map(|address| address.key.clone()).collect();
    }

    /// Says when the apply's command began. It then replaces no apply that began later.
    pub fn began_at(&mut self, ticket: Ticket) {
        self.ticket = Some(ticket);
    }

    /// Leaves an object alone without an item.
    pub(super) fn keep(&mut self, member: &Member, why: &str) {
        self.kept.push(format!("{}: {why}", member.display));
        self.held.push(member.key());
    }

    pub(super) fn needs_watcher(&self) -> bool {
        self.policy.rollback || self.waits
    }

    /// A plain apply worked before there were releases, so it goes on where it cannot be recorded.
    fn unrecorded(&self, error: StatusError) -> Result<Recorded, StatusError> {
        if self.needs_watcher() || self.based_on.is_some() || !self.hooks.objects.is_empty() {
            return Err(error);
        }
        Ok(Recorded { warnings: vec![format!("not recorded as a release: {}", error.message)], ..Recorded::default() })
    }
}

/// What a request did to its release.
#[derive(Debug, Default)]
pub struct Recorded {
    /// The newest revision; `None` if the request is not recorded.
    pub release: Option<Release>,
    /// Whether this request added it.
    pub created: bool,
    /// Warnings for the client.
    pub warnings: Vec<String>,
}

pub(super) fn forbidden(release: &Release) -> StatusError {
    let Release { name, namespace, .. } = release;
    let why = format!("release {name:?} in namespace {namespace:?} has objects that this user cannot patch");
    StatusError::new(Reason::Forbidden, why)
}

impl Pipeline {
    /// The revision that an apply is to record. The caller has passed a read barrier.
    pub fn intent(
        &self,
        request: &RequestContext,
        items: &[Item],
        asked: Asked<'_>,
        policy: Policy,
        waits: bool,
    ) -> Result<Intent, StatusError> {
        let keys: Vec<Key> = addresses(items).map(|address| address.key.clone()).collect();
        let intent = Intent { field_manager: request.field_manager.to_string(), policy, waits, ..Intent::default() };
        let snapshot = self.store.view().snapshot();
        let mut heads = releases::all_heads(&snapshot)?;
        let identity = identify(asked, &keys, &heads);
        // A part of a release may have some of its hooks, which are no members.
        for head in heads.iter_mut().filter(|_| asked.is_default) {
            let Some(hooks) = head.hooks(&snapshot)? else { continue };
            if head.details.is_removal {
                continue;
            }
            let found = resolve(&hooks.objects, &hooks.namespace, &self.registry(), &snapshot);
            head.objects.extend(found.iter().flatten().map(|address| Member {
                storage: address.key.resource.to_string(),
                namespace: address.key.object.namespace.to_string(),
                name: address.key.object.name.to_string(),
                applied: true,
                ..Member::default()
            }));
        }
        let part = identify(asked, &keys, &heads).ok().filter(|it| it.is_partial);
        Ok(match part.map_or(identity, Ok) {
            Ok(Identity { namespace, name, is_partial }) => Intent { namespace, name, is_partial, ..intent },
            Err(why) => Intent { ambiguity: Some(why), ..intent },
        })
    }

    /// The items that delete all objects of a release but those that hold data, as a revision after `latest`.
    pub async fn prepare_removal(
        &self,
        request: &RequestContext,
        namespace: &str,
        name: &str,
        latest: u64,
    ) -> Result<(Vec<Item>, Intent), StatusError> {
        let snapshot = self.store.view().snapshot();
        let Some(head) = releases::read_head(&snapshot, namespace, name)? else {
            return Err(StatusError::new(Reason::NotFound, format!("namespace {namespace:?} has no release {name:?}")));
        };
        let earlier = head.hooks(&snapshot)?.unwrap_or_default();
        let hooks = if head.details.is_removal {
            hooks::continued(earlier)
        } else {
            hooks::inherited(earlier, "post-delete", latest + 1, Outcome::Pending)
        };
        let Release { namespace, name, field_manager, .. } = head;
        let mut intent = Intent {
            namespace,
            name,
            field_manager,
            hooks,
            is_removal: true,
            message: "removal".to_owned(),
            ..Intent::default()
        };
        let mut items = Vec::new();
        self.prune(request, &mut items, &mut intent).await?;
        intent.based_on = Some(latest);
        Ok((items, intent))
    }

    /// Adds items that delete the release's earlier objects that the request lacks.
    pub async fn prune(
        &self,
        request: &RequestContext,
        items: &mut Vec<Item>,
        intent: &mut Intent,
    ) -> Result<(), StatusError> {
        let snapshot = self.store.view().snapshot();
        let head = releases::read_head(&snapshot, &intent.namespace, &intent.name)?;
        intent.based_on = Some(head.as_ref().map_or(0, |head| head.revision));
        // An object without an address would look as if it were left out.
        let Some(head) = head.filter(|_| items.iter().all(|item| item.address.is_ok())) else { return Ok(()) };
        if !self.may_all(&request.user, "patch", &head).await {
            return Err(forbidden(&head));
        }
        let applied: HashSet<Key> = addresses(items).map(|address| address.key.clone()).collect();
        let mut protected = None;
        for member in &head.objects {
            let key = member.key();
            let live = snapshot.get(&key).filter(|live| live.uid() == member.uid && !applied.contains(&key));
            let Some(live) = live.filter(|_| !intent.hook_keys.contains(&key)) else { continue };
            let protected = match &mut protected {
                Some(protected) => protected,
                none => none.insert(Protected::new(&snapshot, &self.registry(), &head.namespace, &head.name)?),
            };
            let has_run = || against_removing(&key.resource, &live.object_once()).filter(|_| intent.is_removal);
            match protected.reason(live).or_else(has_run) {
                Some(why) => intent.keep(member, why),
                None => items.extend(self.item_for(request, member, Action::Prune { uid: member.uid.clone() })),
            }
        }
        Ok(())
    }

    /// Adds the records of the next revision to a stage that holds all items.
    pub(super) async fn record_release(
        &self,
        request: &RequestContext,
        items: &[Item],
        intent: &Intent,
        stage: &mut Stage,
    ) -> Result<Recorded, StatusError> {
        let head = releases::read_head(&stage.base, &intent.namespace, &intent.name)?;
        let newest = head.as_ref().map_or(0, |head| head.revision);
        if intent.based_on.is_some_and(|expected| expected != newest) {
            let why = format!("the newest revision of release {:?} is now {newest}; nothing was changed", intent.name);
            return Err(StatusError::new(Reason::Conflict, why));
        }
        let contents: Vec<Changed> =
            items.iter().filter_map(|item| changed(item, stage, &intent.field_manager)).collect();
        let handover = handover(items, &contents, intent, head.as_ref(), stage, request.force)?;
        if let Some(why) = &intent.ambiguity {
            return intent.unrecorded(StatusError::new(Reason::Conflict, why.clone()));
        }
        if let Some(head) = &head
            && !self.may_all(&request.user, "patch", head).await
        {
            return intent.unrecorded(forbidden(head));
        }
        if !request.force && !intent.hook_keys.is_empty() {
            self.refuse_foreign_hooks(request, intent, &stage.base).await?;
        }
        let Some(namespace) = stage.preview(&Key::new(NAMESPACES, "", intent.namespace.as_str())).1 else {
            return intent.unrecorded(StatusError::not_found("", NAMESPACES, &intent.namespace));
        };
        let kept = items.iter().filter_map(|item| Some(format!("{}: {}", item.display(), item.report.kept.as_ref()?)));
        let is_deleted = |item: &&Item| item.report.plan.as_ref().is_some_and(|plan| !plan.ops.is_empty());
        let release = Release {
            namespace: intent.namespace.clone(),
            namespace_uid: namespace.uid().to_owned(),
            name: intent.name.clone(),
            field_manager: intent.field_manager.clone(),
            message: intent.message.clone(),
            revision: newest + 1,
            created: self.world.now().as_second(),
            user: Applier::new(&request.user, intent.proof.as_ref().filter(|_| intent.policy.rollback)),
            policy: intent.policy,
            phase: Phase::Progressing,
            undoes: intent.undoing.as_ref().map(|_| newest),
            restorable: true,
            changed: contents.len(),
            objects: members(items, intent, head.as_ref(), stage),
            kept: intent.kept.iter().cloned().chain(kept).take(MAX_KEPT).collect(),
            pruned: items.iter().filter(|item| item.is_pruned()).filter(is_deleted).map(Item::display).collect(),
            details: RevisionDetails {
                is_removal: intent.is_removal,
                returns_to: intent.undoing.as_ref().map(|undoing| undoing.to),
                ..RevisionDetails::default()
            },
        };
        // Hooks alone prove no right to anything.
        let is_checked = self.isolates_namespaces() || items.is_empty();
        if head.is_none() && is_checked && !self.may_begin(&request.user, &release).await {
            let why = format!(
                "none of the objects is in namespace {:?}, where this user cannot create ConfigMaps",
                intent.namespace
            );
            return intent.unrecorded(StatusError::new(Reason::Forbidden, why));
        }
        let turn = intent.ticket.map(|it| order::turn(&stage.base, &release.namespace_uid, &release.name, it));
        let turn = turn.transpose()?;
        // Equal applies may overlap, and so may unrelated ones whose default names clash.
        if turn.as_ref().is_some_and(|turn| turn.put.is_none())
            && !(contents.is_empty() && intent.hooks.runs.is_empty())
            && head.as_ref().is_some_and(|head| shares_objects(head, &release))
        {
            let why = format!(
                "this apply was overtaken: one of release {:?} that began later has already been applied; nothing was \
                 changed. To replace that, repeat the command",
                release.name
            );
            return Err(StatusError::new(Reason::Conflict, why));
        }
        let end = release.created.saturating_add_unsigned(intent.policy.timeout_seconds + intent.policy.stable_seconds);
        let mut recorded = stage_revision(intent, head, release, &contents, stage)?;
        if let Some(turn) = turn.filter(|_| recorded.release.is_some()) {
            stage.preconditions.push(turn.unchanged);
            // One part of a release does not overtake another.
            stage.ops.extend(turn.put.filter(|_| !intent.is_partial));
        }
        if intent.policy.rollback
            && self.isolates_namespaces()
            && intent.proof.as_ref().is_some_and(|it| it.expires_before(end))
        {
            recorded
                .warnings
                .push("your credential expires before the timeout; a failure after that is not rolled back".to_owned());
        }
        if recorded.created {
            handover.stage(stage);
            recorded.warnings.extend(handover.warnings);
        }
        let is_early = |item: &&Item| {
            let is_new = |at: &super::Address| &*at.key.resource == JOBS && stage.base.get(&at.key).is_none();
            !request.dry_run && manifest::runs_first(&item.document) && item.address.as_ref().is_ok_and(is_new)
        };
        let early = items.iter().filter(is_early).map(Item::display);
        recorded
            .warnings
            .extend(early.map(|job| format!("{job} starts with the rest: only `barque apply` runs it first")));
        Ok(recorded)
    }

    /// Running a hook replaces its object, which must not be another release's. A user who could not replace it
    /// learns nothing about it.
    async fn refuse_foreign_hooks(
        &self,
        request: &RequestContext,
        intent: &Intent,
        snapshot: &Snapshot,
    ) -> Result<(), StatusError> {
        for mut other in releases::all_heads(snapshot)? {
            other.objects.retain(|member| member.applied && intent.hook_keys.contains(&member.key()));
            if let Some(member) = other.objects.first()
                && (other.namespace != intent.namespace || other.name != intent.name)
                && self.may_all(&request.user, "patch", &other).await
            {
                let why = format!("{} belongs to the release {}; nothing was changed", member.display, label(&other));
                return Err(StatusError::new(Reason::Conflict, why));
            }
        }
        Ok(())
    }

    /// What a committed request recorded, according to the store: another copy of it may be the one that committed.
    pub(super) fn recorded(&self, id: RequestId, intent: Option<&Intent>) -> Result<Recorded, StatusError> {
        let view = self.store.view();
        let (Some(intent), Some(RememberedOutcome::Committed { results, .. })) = (intent, view.remembered_outcome(id))
        else {
            return Ok(Recorded::default());
        };
        let snapshot = view.snapshot();
        let last = |resource: &str| results.iter().rfind(|result| &*result.key.resource == resource);
        Ok(match last(RELEASES) {
            Some(result) => {
                let release = snapshot.get(&result.key).map(|record| Release::decode(record)).transpose()?;
                Recorded { release, created: true, warnings: Vec::new() }
            }
            None if last(UNCHANGED).is_some() => Recorded {
                release: releases::read_head(&snapshot, &intent.namespace, &intent.name)?,
                ..Recorded::default()
            },
            None => Recorded::default(),
        })
    }
}

fn stage_revision(
    intent: &Intent,
    head: Option<Release>,
    mut release: Release,
    contents: &Vec<Changed>,
    stage: &mut Stage,
) -> Result<Recorded, StatusError> {
    let mut warnings = Vec::new();
    let is_open = |head: &Release| head.phase == Phase::Progressing;
    let is_armed = head.as_ref().is_some_and(|head| is_open(head) && head.policy.rollback);
    if contents.is_empty() && intent.policy.rollback && !is_armed {
        warnings.push("nothing changes, so a failure will roll nothing back".to_owned());
    }
    // Default names clash, and a script that knows nothing of releases must not end another application's watch.
    let is_plain = !intent.needs_watcher() && intent.based_on.is_none();
    if is_armed && is_plain && head.as_ref().is_some_and(|head| !shares_objects(head, &release)) {
        let why = format!("release {:?} is rolling out other objects; choose another name", release.name);
        return intent.unrecorded(StatusError::new(Reason::Conflict, why));
    }
    let mut preconditions = vec![Precondition::Absent(release.key())];
    let mut ops = Vec::new();
    let mut next = intent.hooks.clone();
    if let Some(mut head) = head {
        let previous = head.hooks(&stage.base)?.unwrap_or_default();
        if intent.is_partial {
            next = hooks::merged(previous.clone(), &next);
        }
        // The leader deletes replaced Jobs, which must not cost a revision.
        let remaining = head.objects.iter().filter(|it| it.applied || stage.base.get(&it.key()).is_some());
        let is_repeat = contents.is_empty() && intent.undoing.is_none() && remaining.eq(&release.objects);
        if is_repeat && hooks::is_repeat(&next, &previous) && (is_open(&head) || !intent.waits) {
            // There is no new revision to list them.
            warnings.extend(release.kept.iter().map(|kept| format!("not pruned: {kept}")));
            stage.preconditions.extend(preconditions);
            stage.ops.push(Op::Delete(Key::new(UNCHANGED, "", "release")));
            return Ok(Recorded { release: Some(head), created: false, warnings });
        }
        preconditions.extend(stage.base.get(&head.key()).map(|old| Precondition::Revision(head.key(), old.revision())));
        // The details go with the message.
        if intent.undoing.is_some() || is_open(&head) {
            head.details = RevisionDetails { output: head.details.output.take(), ..RevisionDetails::default() };
        }
        if let Some(undoing) = &intent.undoing {
            head.phase = Phase::RolledBack;
            head.message.clone_from(&undoing.reason);
            head.kept.clone_from(&release.kept);
        } else if is_open(&head) {
            if is_armed && !intent.policy.rollback {
                warnings
                    .push(format!("revision {} was still being watched, and will not be rolled back", head.revision));
            }
            // A failure of the next revision then goes back to this one, and no further.
            head.policy.rollback &= !is_serving(&stage.base, &head, release.created);
            head.phase = Phase::Superseded;
            head.message = format!("superseded by revision {}", release.revision);
        }
        ops.push(head.put());
    }
    next.output = None;
    ops.extend(release.put_hooks(&next));

    release.details.must_keep_running = releases::health::exits::must_keep_running(&stage.base, &release, contents)?;
    let size = |op: &Op| if let Op::Put(_, draft) = op { draft.len() } else { 0 };
    let used = stage.bytes + ops.iter().map(size).sum::<usize>() + size(&release.put());
    let too_large = |what: &str| {
        let why = format!("with {what}, the objects take more than {MAX_STORED_BYTES} bytes; split the release");
        StatusError::new(Reason::RequestEntityTooLarge, why)
    };
    if used > MAX_STORED_BYTES && intent.undoing.is_none() {
        return intent.unrecorded(too_large("the release's records"));
    }
    let make_room = |ops: &[Op], release: &Release, copies: Option<&Op>| {
        let mut after = Snapshot::clone(&stage.base);
        ops.iter().chain(copies).chain([&release.put()]).for_each(|op| after.stage(op));
        retention::make_room(&after, &release.namespace_uid)
    };
    let mut copies = (!contents.is_empty()).then(|| release.put_contents(contents));
    let is_too_large = copies.as_ref().is_some_and(|op| used + size(op) > MAX_STORED_BYTES);
    if is_too_large && intent.policy.rollback {
        return Err(too_large("the copies for a rollback"));
    }
    let mut room = make_room(&ops, &release, copies.as_ref());
    if copies.is_some() && !intent.policy.rollback && (is_too_large || room.is_full) {
        (copies, release.restorable) = (None, false);
        warnings.push(format!("revision {} is too large to be rolled back", release.revision));
        room = make_room(&ops, &release, None);
    }
    // Neither adds a release, and both are the way to get room.
    if room.is_full && intent.undoing.is_none() && !intent.is_removal {
        let (namespace, bounds) = (&release.namespace, retention::bounds());
        let why = format!(
            "the history of namespace {namespace:?} is full ({bounds}); wait for its rollouts to end, or remove releases"
        );
        return intent.unrecorded(StatusError::new(Reason::Forbidden, why));
    }
    ops.extend(copies);
    ops.extend(room.expired.into_iter().map(Op::Delete));
    // Last, where `Pipeline::recorded` looks for it.
    ops.push(release.put());
    stage.preconditions.extend(preconditions);
    stage.ops.extend(ops);
    Ok(Recorded { release: Some(release), created: true, warnings })
}

fn handover(
    items: &[Item],
    contents: &[Changed],
    intent: &Intent,
    head: Option<&Release>,
    stage: &Stage,
    force: bool,
) -> Result<Handover, StatusError> {
    let applied = items.iter().filter(|item| matches!(item.action, Action::Apply));
    let live = applied.filter_map(|item| stage.base.get(&item.address.as_ref().ok()?.key));
    let changed: HashSet<Key> = contents.iter().map(|it| it.member.key()).collect();
    // An apply that is not recorded becomes no owner of what it leaves as it is.
    let live = live.filter(|record| intent.ambiguity.is_none() || changed.contains(record.key()));
    let applied: HashSet<&str> = live.map(|record| record.uid()).collect();
    let mut others = if applied.is_empty() { Vec::new() } else { releases::all_heads(&stage.base)? };
    others.retain(|other| other.namespace != intent.namespace || other.name != intent.name);
    Handover::new(&Touched { applied, changed }, head, others, force)
}

/// Whether a revision's application is up. Only with the first can no available Pod be an earlier one's.
fn is_serving(snapshot: &Snapshot, head: &Release, now: i64) -> bool {
    let members = head.objects.iter().filter(|member| member.applied && is_lasting(&member.storage));
    let serves = |member: &Member| {
        snapshot.get(&member.key()).is_some_and(|workload| {
            matches!(health(snapshot, workload, head.created, now), Health::Healthy { .. })
                || (head.revision == 1 && is_available(workload))
        })
    };
    members.clone().next().is_some() && members.clone().all(serves)
}

/// Whether two revisions applied the same object. Unrelated applications often share a Namespace.
fn shares_objects(one: &Release, other: &Release) -> bool {
    let counts = |member: &&Member| member.applied && member.storage != NAMESPACES;
    let keys: HashSet<Key> = one.objects.iter().filter(counts).map(Member::key).collect();
    other.objects.iter().filter(counts).any(|member| keys.contains(&member.key()))
}

fn member(item: &Item, key: &Key, uid: &str) -> Member {
    Member {
        storage: key.resource.to_string(),
        namespace: key.object.namespace.to_string(),
        name: key.object.name.to_string(),
        uid: uid.to_owned(),
        display: item.display(),
        applied: true,
    }
}

/// What the stage does to an item's object, if it is more than bookkeeping.
fn changed(item: &Item, stage: &Stage, manager: &str) -> Option<Changed> {
    let key = &item.address.as_ref().ok()?.key;
    let (change, record) = stage.preview(key);
    let record = record.filter(|_| change != Change::Unchanged)?;
    let old = stage.base.get(key).map(|old| old.object_once());
    if old.as_ref().is_some_and(|old| old.is_terminating()) {
        return None;
    }
    let new = Some(record.object_once()).filter(|new| change != Change::Deleted && !new.is_terminating());
    let (mut before, mut after) = (old.as_deref().map(revert::content), new.as_deref().map(revert::content));
    if before == after {
        return None;
    }
    let owned = |old: Arc<Object>| {
        let taken = managed::take_over_client_side(&old, manager);
        revert::fields(taken.as_ref().unwrap_or(&old), manager, after.is_none())
    };
    let mut fields = old.map(owned);
    // It is never restored, and may be most of a release.
    if &*key.resource == crd::STORAGE {
        let stub = |_| json!({"metadata": {"name": &*key.object.name}});
        (before, after, fields) = (before.map(stub), after.map(stub), None);
    }
    Some(Changed { member: member(item, key, record.uid()), before, after, manager: manager.to_owned(), fields })
}

/// The objects of the request or of the revision that it returns to, and earlier members that still exist.
fn members(items: &[Item], intent: &Intent, head: Option<&Release>, stage: &Stage) -> Vec<Member> {
    let uid_after = |key: &Key| match stage.preview(key) {
        (Change::Deleted, _) | (_, None) => None,
        (change, Some(record)) => Some((change, record.uid().to_owned())),
    };
    let mut members = BTreeMap::new();
    for item in items.iter().filter(|item| matches!(item.action, Action::Apply)) {
        let Ok(address) = &item.address else { continue };
        if let Some((_, uid)) = uid_after(&address.key) {
            members.insert(address.key.clone(), member(item, &address.key, &uid));
        }
    }
    let restored = intent.undoing.iter().flat_map(|undoing| undoing.members.iter().cloned());
    let earlier = head.into_iter().flat_map(|head| &head.objects);
    let known: HashSet<&str> = earlier.clone().map(|member| member.uid.as_str()).collect();
    for member in
        restored.chain(earlier.map(|member| Member { applied: member.applied && intent.is_partial, ..member.clone() }))
    {
        let Some((change, uid)) = uid_after(&member.key()) else { continue };
        // A rollback, this one or an earlier one, gives a pruned object a new uid.
        let is_ours = uid == member.uid || change == Change::Created || known.contains(uid.as_str());
        if is_ours && !intent.hook_keys.contains(&member.key()) && members.len() < MAX_MEMBERS {
            members.entry(member.key()).or_insert(Member { uid, ..member });
        }
    }
    members.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_namespace_nor_an_inherited_member_relates_two_revisions() {
        let release = |objects: &[(&str, bool)]| {
            let member = |&(storage, applied): &(&str, bool)| Member {
                storage: storage.to_owned(),
                applied,
                ..Member::default()
            };
            Release { objects: objects.iter().map(member).collect(), ..Release::default() }
        };
        let head = release(&[(NAMESPACES, true), ("secrets", true)]);
        assert!(!shares_objects(&head, &release(&[(NAMESPACES, true), ("secrets", false), ("pods", true)])));
        assert!(shares_objects(&head, &release(&[("secrets", true), ("pods", true)])));
    }
}
