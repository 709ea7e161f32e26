//! Takes back the deletions of a prune or rollback whose objects others still need.

use std::collections::{BTreeSet, HashSet};

use barque_store::{Key, Record};

use super::stage::Stage;
use super::{Intent, Item};
use crate::pipeline::releases::needs::{self, CALLERS, Fate, Outlook, SERVICES, STORAGE_CLASSES, TEMPLATED};
use crate::pipeline::releases::protect::CLAIMS;
use crate::pipeline::releases::{Member, Release};

fn fate(item: &Item) -> Fate {
    if item.report.kept.is_some() {
        Fate::Kept
    } else if item.deletes() {
        Fate::Deleted
    } else {
        Fate::Stays
    }
}

/// The request's objects, the release's, and whatever else may need one that is deleted.
fn outlook(items: &[Item], intent: &Intent, head: Option<&Release>, stage: &Stage) -> Outlook {
    let mut all = Outlook::new();
    for item in items {
        let Ok(address) = &item.address else { continue };
        if let (_, Some(record)) = stage.preview(&address.key) {
            all.insert(address.key.clone(), (fate(item), record.object_once()));
        }
    }
    let deleted = || all.iter().filter(|(_, (fate, _))| *fate == Fate::Deleted);
    let doomed: HashSet<String> = deleted().map(|(_, (_, object))| object.uid().to_owned()).collect();
    let namespaces: BTreeSet<String> = deleted().map(|(key, _)| key.object.namespace.to_string()).collect();
    let loses_service = deleted().any(|(key, _)| &*key.resource == SERVICES);
    let loses_class = deleted().any(|(key, _)| &*key.resource == STORAGE_CLASSES);
    let base = &stage.base;
    let mut add = |record: &Record, fate: Fate| {
        if !all.contains_key(record.key()) {
            let object = record.object_once();
            if !object.is_terminating() && !object.controller().is_some_and(|owner| doomed.contains(&owner.uid)) {
                all.insert(record.key().clone(), (fate, object));
            }
        }
    };
    intent.held.iter().filter_map(|key| base.get(key)).for_each(|record| add(record, Fate::Kept));
    let members = head.into_iter().flat_map(|head| &head.objects).map(Member::key);
    let workloads = namespaces.iter().filter(|name| !name.is_empty()).flat_map(|namespace| {
        TEMPLATED.into_iter().flat_map(move |resource| base.list(resource, Some(namespace.as_str())))
    });
    let callers = CALLERS
        .into_iter()
        .filter(|_| loses_service)
        .chain(loses_class.then_some(CLAIMS))
        .flat_map(|resource| base.list(resource, None));
    members
        .filter_map(|key| base.get(&key))
        .chain(workloads)
        .chain(callers)
        .for_each(|record| add(record, Fate::Stays));
    all
}

/// Returns whether the items have to be planned again.
pub(super) fn spare(items: &mut [Item], intent: &Intent, head: Option<&Release>, stage: &Stage) -> bool {
    if items.iter().all(|item| fate(item) != Fate::Deleted) {
        return false;
    }
    let spared = needs::spared(&outlook(items, intent, head, stage));
    // The user may have no right to learn the names of others.
    let members = || head.into_iter().flat_map(|head| &head.objects);
    let name = |key: &Key| members().find(|it| it.key() == *key).map_or("another object", |it| it.display.as_str());
    for item in items.iter_mut() {
        if let Some(user) = item.address.as_ref().ok().and_then(|address| spared.get(&address.key)) {
            item.spared = Some(format!("{} needs it", name(user)));
            item.report.plan = None;
        }
    }
    !spared.is_empty()
}
