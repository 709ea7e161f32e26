//! Storage version migration: writes every object of a resource again as it
//! is, so that it is stored in the version that is stored now.
//!
//! Source: `pkg/controller/storageversionmigrator`.

use std::sync::Arc;
use std::time::Duration;

use barque_api::resource::Verb;
use barque_api::validation::Fields as _;
use barque_api::world::format_time;
use barque_api::{Reason, Resource, StatusError};
use barque_model::clock;
use barque_runtime::{
    Aftermath, Batch, Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Record, Write,
    WriteKind, resource_name,
};
use serde_json::{Value, json};

use crate::{RegistrySource, patch};

const MIGRATIONS: &str = "storageversionmigrations.storagemigration.k8s.io";
/// A definition may be made after the migration that is about it.
const DISCOVERY_GRACE: Duration = Duration::from_mins(1);
/// Pause before another look for a resource.
const RETRY: Duration = Duration::from_secs(1);
/// What a resource must be capable of.
const VERBS: [Verb; 3] = [Verb::Update, Verb::Patch, Verb::List];

/// See the module's documentation.
pub struct StorageMigrationController {
    registry: RegistrySource,
}

impl StorageMigrationController {
    /// A controller that knows these kinds.
    pub fn new(registry: RegistrySource) -> Self {
        Self { registry }
    }
}

impl Controller for StorageMigrationController {
    fn name(&self) -> &'static str {
        "storage-version-migrator-controller"
    }

    fn source(&self) -> EventSource {
        EventSource("storage-version-migrator-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[MIGRATIONS]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        vec![event.record.key().object.clone()]
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(MIGRATIONS, "", &key.name) else { return Reconcile::done() };
        let migration = record.object();
        let is_over = ["Succeeded", "Failed"].iter().any(|kind| migration.has_condition(kind, "True"));
        if migration.is_terminating() || is_over {
            return Reconcile::done();
        }
        let step = Step { record: Arc::clone(record), now: format_time(context.now) };
        let target = migration.at("spec").at("resource");
        let registry = (self.registry)();
        let is_target =
            |row: &&Arc<Resource>| row.group == target.text("group") && row.plural == target.text("resource");
        let Some(row) = registry.rows().iter().find(is_target) else {
            let created = migration.text(&["metadata", "creationTimestamp"]).parse().unwrap_or(context.now);
            if !clock::pause_left(context.now, created, DISCOVERY_GRACE).is_zero() {
                return Reconcile { requeue_after: Some(RETRY), ..Reconcile::default() };
            }
            return Reconcile::write(step.fail("resource does not exist in discovery"));
        };
        let storage = resource_name(&row.storage).filter(|_| VERBS.iter().all(|verb| row.verbs.contains(verb)));
        let Some(storage) = storage else {
            let verbs = VERBS.map(Verb::as_str).join(" ");
            let name = format!("{}, Resource={}", row.api_version(), row.plural);
            return Reconcile::write(
                step.fail(&format!("resource {name:?} does not support discovery operations: [{verbs}]")),
            );
        };
        match migration.at("status").text("resourceVersion").parse() {
            Ok(version) => rewrite(context, step, storage, version),
            // What is written from now on is in the right version already.
            Err(_) => Reconcile::write(step.begin(context.snapshot.revision().0)),
        }
    }
}

/// Writes the objects that nobody has written since a revision. Without a
/// version in the patches there are no conflicts; what is gone or was made
/// anew ends the pass, and the next one does not see it.
fn rewrite(context: &ReconcileContext, step: Step, resource: &'static str, version: u64) -> Reconcile {
    let old = context.snapshot.list(resource, None).filter(|record| record.revision().0 <= version);
    let writes = old.map(|record| {
        let patch = json!({"metadata": {"uid": record.uid()}});
        patch::write_to(resource, record, WriteKind::Patch(patch))
    });
    let mut batch = Batch::of(writes);
    let done = step.succeed();
    batch.on_failure = Some(Box::new(move |error| {
        let failed = (!may_pass(error)).then(|| step.fail(&format!("migration encountered unhandled error: {error}")));
        Aftermath { writes: failed.into_iter().collect(), ..Aftermath::default() }
    }));
    Reconcile { batches: vec![batch], writes: vec![done], ..Reconcile::default() }
}

/// Whether another attempt may succeed.
fn may_pass(error: &StatusError) -> bool {
    matches!(
        error.reason,
        Reason::NotFound
            | Reason::Conflict
            | Reason::TooManyRequests
            | Reason::InternalError
            | Reason::ServiceUnavailable
            | Reason::Timeout
    )
}

/// A change of a migration's status.
struct Step {
    record: Arc<Record>,
    now: String,
}

impl Step {
    fn begin(&self, version: u64) -> Write {
        let conditions = self.with("Running", "StorageVersionMigrationInProgress", "");
        self.write(json!({"resourceVersion": version.to_string(), "conditions": conditions}))
    }

    fn succeed(&self) -> Write {
        self.write(json!({"conditions": self.with("Succeeded", "StorageVersionMigrationSucceeded", "")}))
    }

    fn fail(&self, message: &str) -> Write {
        self.write(json!({"conditions": self.with("Failed", "StorageVersionMigrationFailed", message)}))
    }

    /// The conditions with a new one, which is the only one that is true.
    fn with(&self, kind: &str, reason: &str, message: &str) -> Vec<Value> {
        let mut conditions = self.record.object().at("status").list("conditions").to_vec();
        conditions.retain(|condition| condition.text("type") != kind);
        for condition in conditions.iter_mut().filter(|condition| condition.text("status") == "True") {
            condition["status"] = json!("False");
            condition["lastTransitionTime"] = json!(self.now);
        }
        conditions.push(json!({
            "type": kind, "status": "True", "reason": reason, "message": message, "lastTransitionTime": self.now,
        }));
        conditions
    }

    fn write(&self, status: Value) -> Write {
        let metadata = json!({"uid": self.record.uid(), "resourceVersion": self.record.revision().to_string()});
        let patch = json!({"metadata": metadata, "status": status});
        patch::write_to(MIGRATIONS, &self.record, WriteKind::PatchStatus(patch))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::testing::Cluster;

    const CONFIG_MAPS: &str = "configmaps";

    fn cluster() -> Cluster {
        let registry = Arc::new(barque_api::kinds::builtin());
        let source: RegistrySource = Arc::new(move || Arc::clone(&registry));
        let mut cluster =
            Cluster::with(move |_| vec![Arc::new(StorageMigrationController::new(Arc::clone(&source))) as _]);
        for name in ["a", "b"] {
            cluster.create(CONFIG_MAPS, json!({"metadata": {"name": name, "namespace": "default"}}));
        }
        cluster
    }

    fn migrate(cluster: &mut Cluster, group: &str, resource: &str) {
        let spec = json!({"resource": {"group": group, "resource": resource}});
        cluster.create(MIGRATIONS, json!({"metadata": {"name": "m"}, "spec": spec}));
        cluster.settle();
    }

    fn conditions(cluster: &Cluster) -> Vec<(String, String, String)> {
        let migration = cluster.object(MIGRATIONS, "", "m").unwrap();
        let text = |condition: &Value, field: &str| condition.text(field).to_owned();
        let conditions = migration.at("status").list("conditions").iter();
        conditions.map(|c| (text(c, "type"), text(c, "status"), text(c, "message"))).collect()
    }

    fn condition(kind: &str, status: &str, message: &str) -> (String, String, String) {
        (kind.to_owned(), status.to_owned(), message.to_owned())
    }

    #[test]
    fn all_objects_are_written_once() {
        let mut cluster = cluster();
        migrate(&mut cluster, "", CONFIG_MAPS);
        assert_eq!(conditions(&cluster), [condition("Running", "False", ""), condition("Succeeded", "True", "")]);
        assert_eq!(cluster.writes(), 4, "two for the status, one for each object");
        cluster.new_leader();
        cluster.settle();
        assert_eq!(cluster.writes(), 4);
    }

    #[test]
    fn objects_that_were_written_since_the_beginning_are_left_out() {
        let mut cluster = cluster();
        let begun = cluster.snapshot().revision();
        cluster.create(CONFIG_MAPS, json!({"metadata": {"name": "new", "namespace": "default"}}));
        let status = json!({"resourceVersion": begun.0.to_string()});
        let spec = json!({"resource": {"resource": CONFIG_MAPS}});
        cluster.create(MIGRATIONS, json!({"metadata": {"name": "m"}, "spec": spec, "status": status}));
        let controller = StorageMigrationController::new(Arc::new(|| Arc::new(barque_api::kinds::builtin())));
        let reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("", "m"));
        let written: BTreeSet<&str> = reconcile.batches[0].writes.iter().map(|planned| &*planned.write.name).collect();
        assert_eq!(written, BTreeSet::from(["a", "b"]));
    }

    #[test]
    fn a_resource_is_waited_for_and_then_given_up() {
        let mut cluster = cluster();
        migrate(&mut cluster, "example.com", "widgets");
        assert!(conditions(&cluster).is_empty());
        cluster.advance(DISCOVERY_GRACE);
        cluster.settle();
        assert_eq!(conditions(&cluster), [condition("Failed", "True", "resource does not exist in discovery")]);
    }

    #[test]
    fn what_is_not_stored_cannot_be_migrated() {
        let mut cluster = cluster();
        migrate(&mut cluster, "authentication.k8s.io", "tokenreviews");
        let text = "resource \"authentication.k8s.io/v1, Resource=tokenreviews\" does not support discovery operations: \
                    [update patch list]";
        assert_eq!(conditions(&cluster), [condition("Failed", "True", text)]);
    }

    #[test]
    fn an_object_that_is_refused_ends_the_migration() {
        let mut cluster = cluster();
        let spec = json!({"resource": {"resource": CONFIG_MAPS}});
        let status = json!({"resourceVersion": "1000"});
        cluster.create(MIGRATIONS, json!({"metadata": {"name": "m"}, "spec": spec, "status": status}));
        let controller = StorageMigrationController::new(Arc::new(|| Arc::new(barque_api::kinds::builtin())));
        let aftermath = |reason: Reason| {
            let mut reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("", "m"));
            let on_failure = reconcile.batches.remove(0).on_failure.unwrap();
            on_failure(&StatusError::new(reason, "no")).writes
        };
        assert!(aftermath(Reason::Conflict).is_empty(), "the next pass tries again");
        let writes = aftermath(Reason::Invalid);
        let WriteKind::PatchStatus(patch) = &writes[0].kind else { panic!("{writes:?}") };
        let condition = &patch["status"]["conditions"][0];
        assert_eq!(condition["type"], "Failed");
        assert_eq!(condition["message"], "migration encountered unhandled error: no");
    }

    #[test]
    fn leaders_may_die_after_any_write() {
        let mut reference = cluster();
        migrate(&mut reference, "", CONFIG_MAPS);
        for after in 0..reference.writes() {
            let mut cluster = cluster();
            cluster.die_after(after);
            migrate(&mut cluster, "", CONFIG_MAPS);
            assert_eq!(conditions(&cluster), conditions(&reference), "the leader died after {after} writes");
        }
    }
}
