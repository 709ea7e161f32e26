//! Who manages which field: server-side apply, and the bookkeeping in
//! `metadata.managedFields` that ordinary writes need so that it works.
//!
//! [`update`] runs on every write, so it is built to do little: the change is
//! found in one walk over both objects, a set of fields *is* the `FieldsV1`
//! JSON (a sorted tree), and entries that a write does not touch are moved,
//! never decoded or encoded.
//!
//! Source of the rules: `sigs.k8s.io/structured-merge-diff` and
//! `k8s.io/apimachinery/pkg/util/managedfields`.

mod compare;
mod entries;
mod merge;
mod prune;
mod replicas;
mod set;
mod takeover;
mod validate;
mod versions;

use std::borrow::Cow;
use std::cell::LazyCell;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::object::Object;
use crate::resource::ALL_METADATA;
use crate::schema::TypeDef;
use crate::status::{Cause, Reason, StatusError};
use crate::world::format_time;

use compare::{Changes, compare, field_set};
use entries::{Entry, Operation, decode, encode};
use prune::prune;
pub use replicas::ReplicasField;
pub use takeover::{drop_duplicates, restore_duplicates, take_over_client_side};
use versions::Other;

/// The most entries of plain updates kept; older ones are merged.
const MAX_UPDATE_MANAGERS: usize = 10;
const ANCIENT: &str = "ancient-changes";
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// The manager for which annotations of client-side apply are honoured.
const KUBECTL: &str = "kubectl";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const MAX_ANNOTATIONS: usize = 256 * 1024;

/// Who writes, when, and through which door.
#[derive(Debug, Clone, Copy)]
pub struct Write<'a> {
    /// Name of the field manager, see [`manager_name`].
    pub manager: &'a str,
    /// "" for the object itself, else `status`, `scale`, ...
    pub subresource: &'a str,
    /// Shape of the object; `None` lets the values speak for themselves.
    pub typedef: Option<&'a TypeDef>,
    /// Whether `status` has a door of its own, so that other doors do not
    /// own it.
    pub has_status: bool,
    /// Fields of `metadata` that the door of `status` leaves as they are.
    pub status_keeps: &'a [&'a str],
    /// The time that goes into changed entries.
    pub now: Timestamp,
}

impl Write<'_> {
    /// Takes out of a set what this door cannot change.
    fn strip(&self, fields: &mut Map<String, Value>) {
        // No update changes the spec of this kind, so it has no manager.
        if self.typedef.is_some_and(|def| def.name == "io.k8s.api.certificates.v1.CertificateSigningRequest") {
            fields.remove("f:spec");
        }
        match self.subresource {
            "" if self.has_status => {
                fields.remove("f:status");
            }
            "status" => {
                fields.remove("f:spec");
                if self.status_keeps == ALL_METADATA {
                    fields.remove("f:metadata");
                } else {
                    set::remove_below(fields, "f:metadata", self.status_keeps);
                }
            }
            _ => {}
        }
    }

    fn entry(&self, operation: Operation, api_version: &str, fields: Map<String, Value>) -> Entry {
        let manager = if self.manager.is_empty() { "unknown" } else { self.manager };
        Entry {
            manager: manager.to_owned(),
            operation,
            api_version: api_version.to_owned(),
            subresource: self.subresource.to_owned(),
            time: None,
            fields,
        }
    }

    /// The time of an entry that is written. Those of `scale` have none, as upstream.
    fn time(&self) -> Option<String> {
        (self.subresource != "scale").then(|| format_time(self.now))
    }

    fn changes(&self, live: Option<&Map<String, Value>>, new: &Map<String, Value>) -> Changes {
        let mut changes = compare(live, new, self.typedef);
        for set in [&mut changes.added, &mut changes.modified, &mut changes.removed] {
            if set.is_empty() {
                continue;
            }
            compare::strip_untracked(set);
            self.strip(set);
        }
        changes
    }
}

/// What managers lose by a write.
struct Loss {
    /// Fields that are new or have another value: they go to the writer.
    taken: Map<String, Value>,
    removed: Map<String, Value>,
}

impl From<Changes> for Loss {
    fn from(Changes { mut added, modified, removed }: Changes) -> Self {
        set::unite(&mut added, modified);
        Self { taken: added, removed }
    }
}

/// The [`Loss`] in every version that entries are in.
struct Losses<'a> {
    own: Loss,
    other: Option<(&'a Other, Loss)>,
}

impl<'a> Losses<'a> {
    /// `changes` are those from `live` to `new`, in the version of the write.
    fn new(changes: Changes, other: Option<&'a Other>, live: Option<&Object>, new: &Object, write: &Write<'_>) -> Self {
        let other = other.map(|other| {
            let live = live.map(|live| other.there(live.0.clone()));
            let write = Write { typedef: other.typedef, ..*write };
            (other, Loss::from(write.changes(live.as_ref(), &other.there(new.0.clone()))))
        });
        Self { own: Loss::from(changes), other }
    }

    fn of(&self, entry: &Entry) -> &Loss {
        match &self.other {
            Some((other, loss)) if other.has(entry) => loss,
            _ => &self.own,
        }
    }

    /// Who is left with nothing is no manager any more.
    fn take_from(&self, entries: &mut Vec<Entry>) {
        entries.retain_mut(|entry| {
            let loss = self.of(entry);
            set::subtract(&mut entry.fields, &loss.taken);
            set::subtract(&mut entry.fields, &loss.removed);
            !entry.fields.is_empty()
        });
    }
}

/// The field manager of a request: what it names, else the first part of the
/// user agent.
#[must_use]
pub fn manager_name<'a>(field_manager: &'a str, user_agent: &'a str) -> Cow<'a, str> {
    if !field_manager.is_empty() {
        return Cow::Borrowed(field_manager);
    }
    let prefix = user_agent.split('/').next().unwrap_or_default();
    if prefix.len() <= 128 && prefix.chars().all(|c| c.is_ascii_graphic() || c == ' ') {
        return Cow::Borrowed(prefix);
    }
    let mut name = String::new();
    for c in prefix.chars().filter(|c| !c.is_control()) {
        if name.len() + c.len_utf8() > 128 {
            break;
        }
        name.push(c);
    }
    Cow::Owned(name)
}

/// Brings `metadata.managedFields` of `new` up to date for a create, update
/// or patch. `live` is the object before the write, `None` on create.
///
/// A client may reset the bookkeeping by sending an empty list or one empty
/// entry; then nothing is tracked until the next apply.
pub fn update(live: Option<&Object>, new: &mut Object, write: &Write<'_>) {
    let given = new.metadata_mut().remove("managedFields");
    let stored = || live.and_then(|live| live.get(&["metadata", "managedFields"]));
    let ignore_given = !write.subresource.is_empty();
    // On create there is nothing to reset.
    if !ignore_given && live.is_some() && given.as_ref().is_some_and(is_reset) {
        return;
    }
    // A status mostly comes with the entries that are stored, which saves a copy.
    let given = given.filter(|given| if ignore_given { Some(given) == stored() } else { !is_reset(given) });
    let untouched = ignore_given || given.as_ref().is_none_or(|given| Some(given) == stored());
    let changes = write.changes(live.map(|live| &live.0), &new.0);
    if changes.is_empty() && untouched {
        if let Some(stored) = given.or_else(|| stored().cloned()) {
            new.metadata_mut().insert("managedFields".to_owned(), stored);
        }
        return;
    }
    // What the client sends counts, if it is in order; else what is stored.
    let from_given = given.and_then(|given| decode(given).ok()).filter(|entries| !entries.is_empty());
    let mut entries = from_given.or_else(|| stored().cloned().and_then(|value| decode(value).ok())).unwrap_or_default();
    if entries.is_empty() && live.is_some() {
        // Tracking was reset, or never begun.
        return;
    }
    if !untouched {
        for entry in &mut entries {
            set::normalize(&mut entry.fields);
        }
    }
    let other = Other::among(&mut entries, new);
    let losses = Losses::new(changes, other.as_ref(), live, new, write);
    track_update(&mut entries, losses, write, new.api_version());
    cap_updaters(&mut entries);
    encode_into(new, entries);
}

fn is_reset(given: &Value) -> bool {
    match given {
        Value::Array(list) => list.is_empty() || matches!(&list[..], [Value::Object(entry)] if entry.is_empty()),
        _ => false,
    }
}

fn encode_into(object: &mut Object, entries: Vec<Entry>) {
    if !entries.is_empty() {
        object.metadata_mut().insert("managedFields".to_owned(), encode(entries));
    }
}

/// Takes changed and removed fields from everybody and gives the changed ones
/// to the writer.
fn track_update(entries: &mut Vec<Entry>, losses: Losses<'_>, write: &Write<'_>, api_version: &str) {
    losses.take_from(entries);
    let own = losses.own.taken;
    if own.is_empty() {
        return;
    }
    let mut fresh = write.entry(Operation::Update, api_version, own);
    fresh.time = write.time();
    match entries.iter_mut().find(|entry| entry.same_manager(&fresh)) {
        Some(entry) => {
            set::unite(&mut entry.fields, fresh.fields);
            entry.time = fresh.time;
        }
        None => entries.push(fresh),
    }
}

/// Merges the oldest update entries of each version into one until at most
/// [`MAX_UPDATE_MANAGERS`] are left.
fn cap_updaters(entries: &mut Vec<Entry>) {
    let updaters = |entries: &[Entry]| entries.iter().filter(|e| e.operation == Operation::Update).count();
    let mut count = updaters(entries);
    if count <= MAX_UPDATE_MANAGERS {
        return;
    }
    entries.sort_by(|a, b| a.time.cmp(&b.time).then_with(|| a.manager.cmp(&b.manager)));
    let mut buckets: Vec<Entry> = Vec::new();
    let mut rest: Vec<Entry> = Vec::new();
    for entry in entries.drain(..) {
        if entry.operation != Operation::Update || count <= MAX_UPDATE_MANAGERS {
            rest.push(entry);
            continue;
        }
        match buckets.iter_mut().find(|bucket| bucket.api_version == entry.api_version) {
            Some(bucket) => {
                set::unite(&mut bucket.fields, entry.fields);
                ANCIENT.clone_into(&mut bucket.manager);
                bucket.subresource.clear();
                bucket.time = entry.time;
                count -= 1;
            }
            None => buckets.push(entry),
        }
    }
    entries.append(&mut buckets);
    entries.append(&mut rest);
}

/// `live` with everything that `config` says, merged as server-side apply
/// merges; nobody comes to own anything.
#[must_use]
pub fn merge_configuration(live: Object, config: &Object, typedef: Option<&TypeDef>) -> Object {
    Object(merge::merge(live.0, &config.0, typedef))
}

/// Whether a configuration has only fields that its kind has, each of the right
/// type: nobody could own any other.
///
/// # Errors
/// 400 with upstream's message.
pub fn check_configuration(config: &Object, typedef: &TypeDef) -> Result<(), StatusError> {
    validate::validate(config, typedef)
}

/// Whether somebody who changed the bookkeeping has left it in order.
///
/// # Errors
/// What is wrong with it.
pub fn check_entries(entries: &Value) -> Result<(), String> {
    decode(entries.clone()).map(drop)
}

/// Whether a configuration that a policy made can be merged into an object: it
/// has to fit the kind, and must not replace a list or map as a whole, since
/// what the policy does not know of would be lost.
///
/// # Errors
/// What is wrong, in upstream's words.
pub fn check_mutation(config: &Object, typedef: &TypeDef) -> Result<(), String> {
    if let Some(problems) = validate::problems(config, typedef) {
        return Err(format!("failed to convert patch object to typed object: {problems}"));
    }
    let atomics = validate::atomics(config, typedef);
    if atomics.is_empty() {
        return Ok(());
    }
    Err(format!("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", atomics.join(", ")))
}

/// Server-side apply: merges `config` into `live` (`None` creates), takes out
/// what the manager applied before and applies no more, and records the
/// ownership. When nothing changes, the result equals `live` to the letter.
///
/// Defaulting, validation and admission are the caller's.
///
/// # Errors
/// 409 with one cause per field when others own what `config` changes (unless
/// `force`); 400 when `config` does not fit the shape.
pub fn apply(live: Option<&Object>, config: &Object, write: &Write<'_>, force: bool) -> Result<Object, StatusError> {
    if config.get(&["metadata", "managedFields"]).is_some_and(|fields| !fields.is_null()) {
        return Err(StatusError::bad_request("metadata.managedFields must be nil"));
    }
    if let Some(live) = live
        && live.api_version() != config.api_version()
    {
        return Err(StatusError::bad_request(format!(
            "Incorrect version specified in apply patch. Specified patch version: {}, expected: {}",
            config.api_version(),
            live.api_version()
        )));
    }
    if let Some(typedef) = write.typedef {
        validate::validate(config, typedef)?;
    }
    let mut result = apply_with(live, config, write, force)?;
    if write.manager == KUBECTL {
        refresh_last_applied(&mut result, config);
    }
    Ok(result)
}

/// A field that somebody else owns.
struct Conflict {
    manager: String,
    path: Vec<String>,
}

/// Refuses to take fields from others, but for those that are free for `kubectl`.
fn check_conflicts(
    entries: &[Entry],
    losses: &Losses<'_>,
    live: &Object,
    write: &Write<'_>,
) -> Result<(), StatusError> {
    // An update owns the nulls that it left unset. Unlike upstream they cause no conflict,
    // because earlier releases accept an apply that sets them.
    let present = LazyCell::new(|| set::with_named(&field_set(&live.0, write.typedef), write.typedef));
    let is_unset =
        |path: &[String]| write.typedef.is_some_and(|def| compare::is_nullable(path, def)) && !set::has(&present, path);
    let mut conflicts = Vec::new();
    for entry in entries {
        let shared = set::intersection(&entry.fields, &losses.of(entry).taken);
        set::paths(&shared, &mut |path| {
            if entry.operation == Operation::Apply || !is_unset(path) {
                conflicts.push(Conflict { manager: entry.describe(), path: path.to_vec() });
            }
        });
    }
    if !conflicts.is_empty()
        && let Some(allowed) = conflicts_of_client_side_apply(live, write)
    {
        conflicts.retain(|conflict| !set::has(&allowed, &conflict.path));
    }
    conflicts.sort_by(|a, b| a.manager.cmp(&b.manager));
    if conflicts.is_empty() { Ok(()) } else { Err(conflict_error(&conflicts)) }
}

fn apply_with(live: Option<&Object>, config: &Object, write: &Write<'_>, force: bool) -> Result<Object, StatusError> {
    let config = &without_system_nulls(config);
    let api_version = config.api_version();
    let mut base = live.cloned().unwrap_or_else(|| {
        Object(Map::from_iter([
            ("apiVersion".to_owned(), json!(api_version)),
            ("kind".to_owned(), json!(config.kind())),
            ("metadata".to_owned(), json!({})),
        ]))
    });
    let mut entries = match base.metadata_mut().remove("managedFields") {
        Some(value) => {
            decode(value).map_err(|why| StatusError::internal(format!("failed to decode managed fields: {why}")))?
        }
        None => Vec::new(),
    };
    if entries.is_empty() && live.is_some() {
        // Whatever is there belongs to nobody known.
        let before = Write { manager: BEFORE_FIRST_APPLY, ..*write };
        let losses = Losses { own: Loss::from(before.changes(None, &base.0)), other: None };
        track_update(&mut entries, losses, &before, api_version);
    }
    let other = Other::among(&mut entries, &base);

    let merged = merge::merge(base.0.clone(), &config.0, write.typedef);
    let mut fields = field_set(&config.0, write.typedef);
    write.strip(&mut fields);
    let mut own = write.entry(Operation::Apply, api_version, fields);
    let previous = entries.iter().position(|entry| entry.same_manager(&own)).map(|index| entries.remove(index));
    let mut new = Object(prune(merged, previous.as_ref(), &own, &entries, write.typedef, other.as_ref()));

    // Others lose what changes; that is a conflict unless forced.
    let losses = Losses::new(write.changes(Some(&base.0), &new.0), other.as_ref(), Some(&base), &new, write);
    if !force {
        check_conflicts(&entries, &losses, live.unwrap_or(&base), write)?;
    }
    let unchanged = new == base;
    if let Some(typedef) = write.typedef.filter(|typedef| !typedef.custom) {
        merge::drop_nulls(&mut new.0, typedef);
    }
    losses.take_from(&mut entries);

    compare::strip_untracked(&mut own.fields);
    let same_set = previous
        .as_ref()
        .is_some_and(|previous| previous.fields == own.fields && previous.api_version == own.api_version);
    if same_set
        && (unchanged || new == base)
        && let Some(live) = live
    {
        return Ok(live.clone());
    }
    // The time is that of the last change: who only comes to share a value has none.
    own.time = if unchanged { previous.and_then(|previous| previous.time) } else { write.time() };
    if !own.fields.is_empty() {
        entries.push(own);
    }
    encode_into(&mut new, entries);
    Ok(new)
}

/// Gives the entries of `new` the times that they have in `old`, if the two
/// differ in nothing else. Whoever writes the same again then changes nothing,
/// also where the server had to fill something in or put something back.
pub fn keep_times(new: &mut Object, old: &Object) {
    const ENTRIES: &str = "managedFields";
    let (Some(now), Some(before)) = (new.metadata(), old.metadata()) else { return };
    let (Some(Value::Array(given)), Some(Value::Array(known))) = (now.get(ENTRIES), before.get(ENTRIES)) else {
        return;
    };
    // Their order depends on the times, too.
    let is_known = |entry: &Value| known.iter().any(|other| is_same_entry(entry, other));
    if given != known
        && given.len() == known.len()
        && is_same_but(now, before, &[ENTRIES, "resourceVersion"])
        && is_same_but(&new.0, &old.0, &["metadata"])
        && given.iter().all(is_known)
    {
        let known = Value::Array(known.clone());
        new.metadata_mut().insert(ENTRIES.to_owned(), known);
    }
}

fn is_same_entry(a: &Value, b: &Value) -> bool {
    a.as_object().zip(b.as_object()).is_some_and(|(a, b)| is_same_but(a, b, &["time"]))
}

/// Whether two maps have the same members, some left aside.
fn is_same_but(a: &Map<String, Value>, b: &Map<String, Value>, aside: &[&str]) -> bool {
    let counts = |(key, _): &(&String, &Value)| !aside.contains(&key.as_str());
    a.iter().filter(counts).eq(b.iter().filter(counts))
}

/// The configuration without nulls for what the system sets: generated
/// manifests are full of `creationTimestamp: null`.
fn without_system_nulls(config: &Object) -> Cow<'_, Object> {
    let is_null = |key: &str| config.metadata().and_then(|metadata| metadata.get(key)).is_some_and(Value::is_null);
    let nulls = || compare::UNTRACKED.iter().filter_map(|key| key.strip_prefix("f:")).filter(|key| is_null(key));
    if nulls().next().is_none() {
        return Cow::Borrowed(config);
    }
    let mut clean = config.clone();
    for key in nulls() {
        clean.metadata_mut().remove(key);
    }
    Cow::Owned(clean)
}

fn conflict_error(conflicts: &[Conflict]) -> StatusError {
    let message = match conflicts {
        [one] => format!("Apply failed with 1 conflict: conflict with {}: {}", one.manager, set::display(&one.path)),
        many => {
            let mut lines = Vec::new();
            let mut manager = None;
            for conflict in many {
                if manager != Some(&conflict.manager) {
                    lines.push(format!("conflicts with {}:", conflict.manager));
                    manager = Some(&conflict.manager);
                }
                lines.push(format!("- {}", set::display(&conflict.path)));
            }
            format!("Apply failed with {} conflicts: {}", many.len(), lines.join("\n"))
        }
    };
    let mut error = StatusError::new(Reason::Conflict, message);
    error.causes = conflicts
        .iter()
        .map(|conflict| Cause {
            reason: "FieldManagerConflict".to_owned(),
            message: format!("conflict with {}", conflict.manager),
            field: set::display(&conflict.path),
        })
        .collect();
    error
}

/// Fields that `kubectl` owns by its annotation of client-side apply and that
/// still have the value it gave them: it may take them over without force.
fn conflicts_of_client_side_apply(live: &Object, write: &Write<'_>) -> Option<Map<String, Value>> {
    if write.manager != KUBECTL {
        return None;
    }
    let text = live.annotation(LAST_APPLIED).filter(|text| !text.is_empty())?;
    let last = Object::from_value(crate::json::from_untrusted(text.as_bytes()).ok()?).ok()?;
    if last.api_version() != live.api_version() {
        return None;
    }
    let mut fields = field_set(&last.0, write.typedef);
    let changes = compare(Some(&last.0), &live.0, write.typedef);
    set::subtract(&mut fields, &changes.modified);
    set::subtract(&mut fields, &changes.added);
    set::subtract(&mut fields, &changes.removed);
    Some(fields)
}

/// Keeps the annotation of client-side apply in step, where there is one.
fn refresh_last_applied(result: &mut Object, config: &Object) {
    if result.annotation(LAST_APPLIED).is_none_or(str::is_empty) {
        return;
    }
    let mut config = config.clone();
    config.remove(&["metadata", "annotations", LAST_APPLIED]);
    // As Go writes JSON.
    let text = format!("{}\n", Value::Object(config.0));
    let text = text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    let Some(Value::Object(annotations)) = result.metadata_mut().get_mut("annotations") else { return };
    let others: usize = annotations
        .iter()
        .filter(|(key, _)| *key != LAST_APPLIED)
        .map(|(key, value)| key.len() + value.as_str().map_or(0, str::len))
        .sum();
    if others + LAST_APPLIED.len() + text.len() > MAX_ANNOTATIONS {
        annotations.remove(LAST_APPLIED);
    } else {
        annotations.insert(LAST_APPLIED.to_owned(), Value::String(text));
    }
}

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;
