//! Deleting objects: at once, after a grace period, or when the last
//! finalizer is gone.
//!
//! Rules: `k8s.io/apiserver/pkg/registry/{rest/delete.go,generic/registry/store.go}`.

use std::sync::Arc;

use barque_api::k8s_openapi::jiff::{SignedDuration, Timestamp};
use barque_api::object::{FOREGROUND, ORPHAN};
use barque_api::world::format_time;
use barque_api::{Object, Reason, StatusError, crd};
use barque_store::{Draft, Op, Precondition, Record, Snapshot};
use futures::StreamExt;
use serde_json::json;

use super::execute::{Plan, Planned};
use super::{
    AdmissionRequest, Admitted, DeleteOptions, Notes, Operation, Pipeline, Propagation, RequestContext, Target,
    Written, services,
};

/// Kinds whose dependents stay unless somebody says otherwise: as it was before
/// there was a choice.
const ORPHANING: &[&str] = &[JOBS, "replicationcontrollers"];
/// Said about the Jobs among them to who does not say what becomes of their Pods.
const JOBS: &str = "jobs.batch";
const PODS_STAY: &str = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to \
                         remove them or set propagationPolicy=Orphan to suppress this warning";
/// Kinds that never have dependents, whatever somebody says.
const CHILDLESS: &[&str] = &["events"];
/// Longest grace period, in seconds: what fits in a time that can be written.
const MAX_GRACE: i64 = i32::MAX as i64;
/// Deletions of one deletecollection that run at once.
const COLLECTION_WORKERS: usize = 16;

impl Pipeline {
    /// Deletes an object, or begins to.
    ///
    /// # Errors
    /// 403, 404, 409 when a precondition does not hold, and the store's own.
    pub async fn delete(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<Written, StatusError> {
        let context = &context.for_one_operation();
        self.authorize_target(context, "delete", target, "")?;
        let written = self.delete_authorized(context, &self.storage_target(target), options).await?;
        self.shown_written(target, written).await
    }

    async fn delete_authorized(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<Written, StatusError> {
        let is_warned = &*target.resource.storage == JOBS && options.propagation.is_none();
        let warnings = if is_warned { vec![PODS_STAY.to_owned()] } else { Vec::new() };
        let written = self
            .execute(context, target, &mut |snapshot, notes| {
                let record = snapshot.get(&target.key()).ok_or_else(|| target.not_found())?;
                self.plan_delete(context, target, snapshot, notes, record, options)
            })
            .await;
        let mut written = written.map_err(|error| error.after_warnings(&warnings))?;
        written.warnings.splice(0..0, warnings);
        Ok(written)
    }

    /// Deletes the objects of a collection that a filter keeps; those that
    /// vanish meanwhile are fine. Gives the warnings back.
    ///
    /// # Errors
    /// The first failure of a deletion; others may have happened.
    pub async fn delete_collection(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
        records: Vec<Arc<Record>>,
    ) -> Result<Vec<String>, StatusError> {
        self.authorize_target(context, "deletecollection", target, "")?;
        let collection = self.storage_target(target);
        let options = &DeleteOptions { of_collection: true, ..options.clone() };
        let context = &RequestContext { request_id: None, ..context.clone() };
        let mut running = futures::stream::iter(records.into_iter().map(|record| {
            let name = &record.key().object;
            let target = Target::new(&collection.resource, &*name.namespace, &*name.name);
            // Each deletion asks for itself.
            let context = context.for_one_operation();
            async move { self.delete_authorized(&context, &target, options).await }
        }))
        .buffered(COLLECTION_WORKERS);
        let mut warnings = Vec::new();
        while let Some(result) = running.next().await {
            match result {
                Ok(written) => warnings.extend(written.warnings),
                Err(error) if error.reason == Reason::NotFound => {}
                Err(error) => return Err(error.after_warnings(&warnings)),
            }
        }
        Ok(warnings)
    }

    /// The transaction that deletes a record, or marks it.
    pub(super) fn plan_delete(
        &self,
        context: &RequestContext,
        target: &Target,
        snapshot: &Snapshot,
        notes: &Notes,
        record: &Arc<Record>,
        options: &DeleteOptions,
    ) -> Result<Planned, StatusError> {
        check_preconditions(target, record, options)?;
        let old = &*Self::current(context, &target.resource, record)?;
        let request = AdmissionRequest {
            operation: Operation::Delete,
            target,
            subresource: "",
            old: Some(old),
            context,
            snapshot,
            deletion: Some(options),
            notes,
        };
        self.mutate(&request, &mut Object::clone(old))?;
        let admitted = self.admit(&request, old)?;
        self.plan_deletion(context, target, snapshot, record, options, admitted)
    }

    /// The transaction of a deletion that has been admitted.
    pub(super) fn plan_deletion(
        &self,
        context: &RequestContext,
        target: &Target,
        snapshot: &Snapshot,
        record: &Arc<Record>,
        options: &DeleteOptions,
        admitted: Admitted,
    ) -> Result<Planned, StatusError> {
        check_preconditions(target, record, options)?;
        let old = &record.object_cached();
        let mut plan = Plan::default();
        plan.preconditions.push(Precondition::Revision(record.key().clone(), record.revision()));
        match decide(&target.resource.storage, old, options, self.world.now()) {
            Deletion::Remove => {
                // A Pod above the size limit cannot be written, but must still be removable.
                if &*target.resource.storage == "pods"
                    && record.bytes().len() <= self.options.max_object_bytes
                    && let Some(last) = last_version(context, old, self.world.now())
                {
                    plan.put(record.key().clone(), &last);
                }
                plan_removal(target, snapshot, record, &mut plan);
                plan.take_along(admitted);
                Ok(Planned::Write(plan))
            }
            Deletion::Mark(marked) => {
                plan.put(record.key().clone(), &marked);
                plan.take_along(admitted);
                Ok(Planned::Write(plan))
            }
            Deletion::Pending => Ok(Planned::Unchanged(Arc::clone(record))),
        }
    }
}

/// The last version of a Pod that goes at once, which upstream writes before it removes the Pod.
/// `None` if the current version will do.
fn last_version(context: &RequestContext, pod: &Object, now: Timestamp) -> Option<Object> {
    // The usual end of a Pod, once its node has stopped it, costs no extra version.
    if pod.is_terminating() && (context.trusted || pod.integer(&["metadata", "deletionGracePeriodSeconds"]) == Some(0))
    {
        return None;
    }
    let mut last = pod.clone();
    if !pod.is_terminating() && pod.generation() > 0 {
        last.set(&["metadata", "generation"], json!(pod.generation().saturating_add(1)));
    }
    last.set(&["metadata", "deletionTimestamp"], json!(format_time(now)));
    last.set(&["metadata", "deletionGracePeriodSeconds"], json!(0));
    Some(last)
}

/// Adds the removal of a record and of what it holds.
fn plan_removal(target: &Target, snapshot: &Snapshot, record: &Record, plan: &mut Plan) {
    plan.removed = true;
    plan.ops.push(Op::Delete(record.key().clone()));
    if &*target.resource.storage == services::SERVICES {
        services::releases(snapshot, &record.object_cached()).join(plan);
    }
    if &*target.resource.storage == "nodes" {
        plan.ops.extend(barque_pki::revocation::records::on_node_deletion(snapshot, record));
    }
}

/// Adds the removal of a record that a change has set free: whoever made the
/// change is answered with what became of it.
pub(super) fn plan_end(target: &Target, snapshot: &Snapshot, record: &Record, new: &Object, plan: &mut Plan) {
    plan_removal(target, snapshot, record, plan);
    plan.answer = Some(Arc::new(Record::seal(record.key().clone(), &Draft::encode(new), record.revision())));
}

fn check_preconditions(target: &Target, record: &Record, options: &DeleteOptions) -> Result<(), StatusError> {
    let row = &target.resource;
    if &*row.storage == "namespaces" {
        // These have words of their own.
        let (uid, version) = (record.uid().to_owned(), record.revision().to_string());
        for (field, asked, found) in
            [("UID", &options.uid, uid), ("ResourceVersion", &options.resource_version, version)]
        {
            if let Some(asked) = asked.as_ref().filter(|asked| **asked != found) {
                let why = format!("{field} in precondition: {asked}, {field} in object meta: {found}");
                return Err(target.conflict(&format!("Precondition failed: {why}")));
            }
        }
    }
    // Named after the kind, not the collection.
    let conflict = |why: String| Err(StatusError::conflict(&row.group, &row.kind, &target.name, &why));
    if let Some(uid) = &options.uid
        && uid != record.uid()
    {
        return conflict(format!(
            "the UID in the precondition ({uid}) does not match the UID in record ({}). The object might have been \
             deleted and then recreated",
            record.uid()
        ));
    }
    if let Some(version) = &options.resource_version
        && *version != record.revision().to_string()
    {
        return conflict(format!(
            "the ResourceVersion in the precondition ({version}) does not match the ResourceVersion in record ({}). \
             The object might have been modified",
            record.revision()
        ));
    }
    Ok(())
}

#[derive(Debug, PartialEq)]
enum Deletion {
    /// Gone at once.
    Remove,
    /// Going: the object as it is now to be.
    Mark(Object),
    /// Already going; nothing to change.
    Pending,
}

/// What becomes of an object that is to be deleted.
fn decide(storage: &str, old: &Object, options: &DeleteOptions, now: Timestamp) -> Deletion {
    let mut new = old.clone();
    if old.is_terminating() {
        return decide_again(storage, new, options);
    }
    let mut finalizers = wanted_finalizers(storage, &new, options);
    if storage == crd::STORAGE && !finalizers.iter().any(|name| name == crd::CLEANUP_FINALIZER) {
        // A definition stays until its objects are gone.
        finalizers.push(crd::CLEANUP_FINALIZER.to_owned());
        crd::naming::mark_terminating(&mut new, now);
    }
    if finalizers.is_empty() {
        new.remove(&["metadata", "finalizers"]);
    } else {
        new.set(&["metadata", "finalizers"], json!(finalizers));
    }
    let held_in_spec = storage == "namespaces"
        && old.get(&["spec", "finalizers"]).and_then(|f| f.as_array()).is_some_and(|f| !f.is_empty());
    let grace = if storage == "pods" { pod_grace(old, options) } else { 0 };
    if finalizers.is_empty() && !held_in_spec && grace == 0 {
        return Deletion::Remove;
    }
    let end = now.checked_add(SignedDuration::from_secs(grace)).unwrap_or(now);
    new.set(&["metadata", "deletionTimestamp"], json!(format_time(end)));
    if storage == crd::STORAGE {
        // As upstream, a definition gets neither a grace period nor a new generation.
        return Deletion::Mark(new);
    }
    if !held_in_spec {
        new.set(&["metadata", "deletionGracePeriodSeconds"], json!(grace));
    }
    if old.generation() > 0 {
        new.set(&["metadata", "generation"], json!(old.generation().saturating_add(1)));
    }
    if storage == "namespaces" {
        new.set(&["status", "phase"], json!("Terminating"));
    }
    Deletion::Mark(new)
}

/// A second deletion may shorten the grace period of the first, and change
/// what happens to the dependents once that period is over.
fn decide_again(storage: &str, old: Object, options: &DeleteOptions) -> Deletion {
    let held_in_spec = storage == "namespaces"
        && old.get(&["spec", "finalizers"]).and_then(|f| f.as_array()).is_some_and(|f| !f.is_empty());
    let current = old.integer(&["metadata", "deletionGracePeriodSeconds"]).unwrap_or(0);
    let asked = options.grace_period_seconds.map(|seconds| if seconds < 0 { 1 } else { seconds });
    let shortened = asked.filter(|asked| *asked < current);
    if held_in_spec || (current > 0 && shortened.is_none()) {
        return Deletion::Pending;
    }
    let wanted = wanted_finalizers(storage, &old, options);
    if wanted.is_empty() && shortened.unwrap_or(current) <= 0 {
        return Deletion::Remove;
    }
    let had = old.finalizers();
    let same = had.len() == wanted.len() && wanted.iter().all(|finalizer| had.contains(&finalizer.as_str()));
    // As upstream, a Namespace that its spec no longer holds gets a grace period now.
    let lacks_grace = storage == "namespaces" && old.get(&["metadata", "deletionGracePeriodSeconds"]).is_none();
    let shortened = shortened.or(lacks_grace.then_some(0));
    if same && shortened.is_none() {
        return Deletion::Pending;
    }
    let mut new = old.clone();
    if wanted.is_empty() {
        new.remove(&["metadata", "finalizers"]);
    } else if !same {
        new.set(&["metadata", "finalizers"], json!(wanted));
    }
    if let Some(asked) = shortened {
        let end = new
            .text(&["metadata", "deletionTimestamp"])
            .parse::<Timestamp>()
            .ok()
            .and_then(|end| end.checked_add(SignedDuration::from_secs(asked.saturating_sub(current))).ok());
        if let Some(end) = end {
            new.set(&["metadata", "deletionTimestamp"], json!(format_time(end)));
        }
        new.set(&["metadata", "deletionGracePeriodSeconds"], json!(asked));
    }
    Deletion::Mark(new)
}

/// Whether a Pod must be unique, if its claims have a single writer.
pub(super) fn may_be_unique(pod: &Object) -> bool {
    let pod = barque_api::typed::from_value(serde_json::Value::Object(pod.0.clone()));
    !pod.is_ok_and(|pod| barque_api::uniqueness::exclusives(&pod, |_| None).is_empty())
}

/// Seconds that a Pod gets to stop: none when nothing of it can run.
fn pod_grace(pod: &Object, options: &DeleteOptions) -> i64 {
    let unbound = pod.text(&["spec", "nodeName"]).is_empty();
    let over = matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed");
    if unbound || over {
        return 0;
    }
    let seconds =
        options.grace_period_seconds.or_else(|| pod.integer(&["spec", "terminationGracePeriodSeconds"])).unwrap_or(30);
    // Removing a unique Pod lets its twin start. Unless the request forces that, its node must first confirm
    // that it has stopped. Kubernetes removes it at once, and so runs it twice across a partition.
    let needs_confirmation = seconds == 0 && options.grace_period_seconds.is_none() && may_be_unique(pod);
    if seconds < 0 || needs_confirmation { 1 } else { seconds.min(MAX_GRACE) }
}

/// The object's finalizers with those that the propagation asks for.
fn wanted_finalizers(storage: &str, object: &Object, options: &DeleteOptions) -> Vec<String> {
    let current: Vec<String> = object.finalizers().into_iter().map(ToOwned::to_owned).collect();
    if CHILDLESS.contains(&storage) {
        return current;
    }
    let undecided = !current.iter().any(|finalizer| finalizer == FOREGROUND || finalizer == ORPHAN);
    let by_kind = (undecided && ORPHANING.contains(&storage)).then_some(Propagation::Orphan);
    let Some(propagation) = options.propagation.or(by_kind) else { return current };
    let asked = match propagation {
        Propagation::Background => None,
        Propagation::Foreground => Some(FOREGROUND),
        Propagation::Orphan => Some(ORPHAN),
    };
    let mut wanted = current;
    wanted.retain(|name| Some(name.as_str()) == asked || (name != FOREGROUND && name != ORPHAN));
    if let Some(asked) = asked
        && !wanted.iter().any(|name| name == asked)
    {
        wanted.push(asked.to_owned());
    }
    wanted
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn object(value: Value) -> Object {
        Object::from_value(value).expect("an object")
    }

    fn now() -> Timestamp {
        "2026-11-01T00:00:00Z".parse().expect("valid")
    }

    fn bound_pod() -> Object {
        object(json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "terminationGracePeriodSeconds": 20}}))
    }

    fn grace(seconds: i64) -> DeleteOptions {
        DeleteOptions { grace_period_seconds: Some(seconds), ..DeleteOptions::default() }
    }

    fn marked(deletion: Deletion) -> Object {
        match deletion {
            Deletion::Mark(object) => object,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_running_pod_gets_its_grace_and_a_second_delete_only_shortens_it() {
        let pod = marked(decide("pods", &bound_pod(), &DeleteOptions::default(), now()));
        assert_eq!(pod.text(&["metadata", "deletionTimestamp"]), "2026-11-01T00:00:20Z");
        assert_eq!(pod.integer(&["metadata", "deletionGracePeriodSeconds"]), Some(20));
        assert_eq!(decide("pods", &pod, &grace(60), now()), Deletion::Pending);
        assert_eq!(decide("pods", &pod, &DeleteOptions::default(), now()), Deletion::Pending);
        let sooner = marked(decide("pods", &pod, &grace(5), now()));
        assert_eq!(sooner.text(&["metadata", "deletionTimestamp"]), "2026-11-01T00:00:05Z");
        assert_eq!(decide("pods", &sooner, &grace(0), now()), Deletion::Remove);
    }

    #[test]
    fn a_huge_grace_period_ends_in_a_time_that_can_be_written() {
        let greedy = object(json!({"spec": {"nodeName": "n", "terminationGracePeriodSeconds": i64::MAX}}));
        for (pod, options) in [(&bound_pod(), grace(i64::MAX)), (&greedy, DeleteOptions::default())] {
            let pod = marked(decide("pods", pod, &options, now()));
            assert_eq!(pod.integer(&["metadata", "deletionGracePeriodSeconds"]), Some(MAX_GRACE));
            assert_eq!(pod.text(&["metadata", "deletionTimestamp"]), "2094-11-19T03:14:07Z");
        }
    }

    #[test]
    fn pods_that_cannot_run_go_at_once() {
        assert_eq!(decide("pods", &bound_pod(), &grace(0), now()), Deletion::Remove);
        let unbound = object(json!({"metadata": {}, "spec": {}}));
        assert_eq!(decide("pods", &unbound, &grace(30), now()), Deletion::Remove);
        let over = object(json!({"metadata": {}, "spec": {"nodeName": "n"}, "status": {"phase": "Failed"}}));
        assert_eq!(decide("pods", &over, &DeleteOptions::default(), now()), Deletion::Remove);
    }

    /// Keeps out two Pods of one identity after an eviction from a partitioned node.
    #[test]
    fn a_statefulset_pod_without_grace_waits_for_its_node_unless_forced() {
        let pod = |kind: &str| {
            let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "o", "controller": true});
            let spec = json!({"nodeName": "n", "terminationGracePeriodSeconds": 0});
            object(json!({"metadata": {"ownerReferences": [owner]}, "spec": spec}))
        };
        let waiting = marked(decide("pods", &pod("StatefulSet"), &DeleteOptions::default(), now()));
        assert_eq!(waiting.integer(&["metadata", "deletionGracePeriodSeconds"]), Some(1));
        assert_eq!(decide("pods", &waiting, &DeleteOptions::default(), now()), Deletion::Pending);
        assert_eq!(decide("pods", &waiting, &grace(0), now()), Deletion::Remove);
        assert_eq!(decide("pods", &pod("StatefulSet"), &grace(0), now()), Deletion::Remove);
        assert_eq!(decide("pods", &pod("ReplicaSet"), &DeleteOptions::default(), now()), Deletion::Remove);
        let mut writer = pod("ReplicaSet");
        writer.set(&["metadata", "annotations"], json!({barque_api::uniqueness::ANNOTATION: "db"}));
        assert_ne!(decide("pods", &writer, &DeleteOptions::default(), now()), Deletion::Remove);
    }

    #[test]
    fn finalizers_hold_an_object_and_propagation_adds_them() {
        let plain = object(json!({"metadata": {"generation": 3}}));
        assert_eq!(decide("deployments.apps", &plain, &DeleteOptions::default(), now()), Deletion::Remove);
        let with = |propagation| DeleteOptions { propagation: Some(propagation), ..DeleteOptions::default() };
        let held = marked(decide("deployments.apps", &plain, &with(Propagation::Foreground), now()));
        assert_eq!(held.finalizers(), ["foregroundDeletion"]);
        assert_eq!(held.generation(), 4);
        assert_eq!(held.integer(&["metadata", "deletionGracePeriodSeconds"]), Some(0));
        assert_eq!(decide("deployments.apps", &held, &with(Propagation::Foreground), now()), Deletion::Pending);
        assert_eq!(decide("deployments.apps", &held, &DeleteOptions::default(), now()), Deletion::Pending);
        let orphaning = marked(decide("deployments.apps", &held, &with(Propagation::Orphan), now()));
        assert_eq!(orphaning.finalizers(), ["orphan"]);
        assert_eq!(orphaning.generation(), 4);
        assert_eq!(decide("deployments.apps", &held, &with(Propagation::Background), now()), Deletion::Remove);
        let own = object(json!({"metadata": {"finalizers": ["orphan", "x/y"]}}));
        let held = marked(decide("deployments.apps", &own, &with(Propagation::Background), now()));
        assert_eq!(held.finalizers(), ["x/y"]);
        let held = marked(decide("deployments.apps", &own, &with(Propagation::Orphan), now()));
        assert_eq!(held.finalizers(), ["orphan", "x/y"]);
    }

    #[test]
    fn old_kinds_orphan_unless_told_otherwise() {
        let plain = object(json!({"metadata": {}}));
        for storage in ORPHANING {
            let held = marked(decide(storage, &plain, &DeleteOptions::default(), now()));
            assert_eq!(held.finalizers(), ["orphan"]);
            let background = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
            assert_eq!(decide(storage, &plain, &background, now()), Deletion::Remove);
        }
        let foreground = object(json!({"metadata": {"finalizers": ["foregroundDeletion"]}}));
        let held = marked(decide("jobs.batch", &foreground, &DeleteOptions::default(), now()));
        assert_eq!(held.finalizers(), ["foregroundDeletion"]);
    }

    #[test]
    fn a_namespace_is_held_by_its_spec() {
        let namespace = object(json!({"metadata": {}, "spec": {"finalizers": ["kubernetes"]}}));
        let held = marked(decide("namespaces", &namespace, &DeleteOptions::default(), now()));
        assert_eq!(held.text(&["status", "phase"]), "Terminating");
        assert_eq!(decide("namespaces", &held, &DeleteOptions::default(), now()), Deletion::Pending);
        let foreground = DeleteOptions { propagation: Some(Propagation::Foreground), ..DeleteOptions::default() };
        assert_eq!(decide("namespaces", &held, &foreground, now()), Deletion::Pending);
        let emptied = object(json!({"metadata": {"deletionTimestamp": "2026-11-01T00:00:00Z", "finalizers": ["x/y"]}}));
        let again = marked(decide("namespaces", &emptied, &DeleteOptions::default(), now()));
        assert_eq!(again.integer(&["metadata", "deletionGracePeriodSeconds"]), Some(0));
        assert_eq!(decide("namespaces", &again, &DeleteOptions::default(), now()), Deletion::Pending);
    }

    #[test]
    fn a_deleted_definition_keeps_its_generation() {
        let definition = object(json!({"metadata": {"generation": 1}}));
        let held = marked(decide(crd::STORAGE, &definition, &DeleteOptions::default(), now()));
        assert!(held.is_terminating());
        assert_eq!((held.generation(), held.integer(&["metadata", "deletionGracePeriodSeconds"])), (1, None));
        assert_eq!(decide(crd::STORAGE, &held, &DeleteOptions::default(), now()), Deletion::Pending);
    }
}
