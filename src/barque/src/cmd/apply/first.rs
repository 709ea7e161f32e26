//! Jobs that complete before the rest of their release is applied, such as migrations.
//!
//! They are applied outside the release's history, so that no rollback touches them. The release's own transaction
//! then finds them unchanged. A Job that has completed stays, as the record that it has run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_admin::routes::releases::Applied;
use barque_api::Object;
use barque_api::manifest::{describe, runs_first};
use barque_process::err;
use barque_server::references;
use barque_store::Key;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::error::ApplyError;
use super::request::Request;
use super::sources::{Manifests, is_first_job};
use crate::cmd::release::cluster::Cluster;

const POLL: Duration = Duration::from_millis(500);
/// Only in dry runs, where it shows in the diff.
const REPLACED: &str = "barque.dev/will-be-replaced";
const WEIGHT: &str = "helm.sh/hook-weight";

fn name(object: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    describe(&text(&object["apiVersion"]), &text(&object["kind"]), &text(&object["metadata"]["name"]))
}

fn condition<'a>(job: &'a Value, kind: &str) -> Option<&'a Value> {
    job["status"]["conditions"].as_array()?.iter().find(|it| it["type"] == kind && it["status"] == "True")
}

/// As [`references`] names it. A cluster-scoped object has a namespace here.
fn key(object: &Value, namespace: &str) -> Key {
    let plural = format!("{}s", object["kind"].as_str().unwrap_or_default().to_lowercase()).replace("sss", "sses");
    let resource = match object["apiVersion"].as_str().and_then(|it| it.split_once('/')) {
        Some((group, _)) => format!("{plural}.{group}"),
        None => plural,
    };
    let [own, name] = ["namespace", "name"].map(|field| object["metadata"][field].as_str());
    Key::new(resource, own.unwrap_or(namespace), name.unwrap_or_default())
}

/// The positions of the objects that some others need: what they name, and the rights of their ServiceAccounts.
fn needed_by(users: impl Iterator<Item = usize>, objects: &[Value], namespace: &str) -> BTreeSet<usize> {
    let keys: Vec<Key> = objects.iter().map(|object| key(object, namespace)).collect();
    let (mut queue, mut found): (Vec<usize>, BTreeSet<usize>) = (users.collect(), BTreeSet::new());
    while let Some(user) = queue.pop() {
        let (own, object) = (&keys[user], &objects[user]);
        let mut named = references(own, &Object::from_value(object.clone()).unwrap_or_default());
        let volumes = object["spec"]["template"]["spec"]["volumes"].as_array().into_iter().flatten();
        let claims = volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        named.extend(claims.map(|claim| Key::new("persistentvolumeclaims", &*own.object.namespace, claim)));
        let is_user = |subject: &Value| {
            subject["kind"] == "ServiceAccount"
                && object["kind"] == "ServiceAccount"
                && subject["name"] == *own.object.name
        };
        for (index, other) in keys.iter().enumerate() {
            let is_named =
                named.contains(other) || named.contains(&Key::new(&*other.resource, "", &*other.object.name));
            let is_binding = objects[index]["subjects"].as_array().is_some_and(|subjects| subjects.iter().any(is_user));
            if (is_named || is_binding) && found.insert(index) {
                queue.push(index);
            }
        }
    }
    found
}

/// The marked objects by their weight. The first group also has what they need, unless a running workload uses that.
fn groups(
    manifests: &Manifests,
    namespace: &str,
    is_new: impl Fn(usize) -> bool,
) -> Result<Vec<Vec<usize>>, ApplyError> {
    let (objects, mut groups) = (&manifests.objects, BTreeMap::<i64, Vec<usize>>::new());
    let (marked, rest): (Vec<usize>, Vec<usize>) = (0..objects.len()).partition(|at| runs_first(&objects[*at]));
    for &index in &marked {
        let weight = objects[index]["metadata"]["annotations"][WEIGHT].as_str().unwrap_or("0").trim().parse();
        let problem = format!("{}: {WEIGHT} must be a whole number", name(&objects[index]));
        let weight = weight.map_err(|_| ApplyError::File { path: manifests.origins[index].clone(), problem })?;
        groups.entry(weight).or_default().push(index);
    }
    let is_running = |at: &usize| {
        let spec = &objects[*at]["spec"];
        !is_new(*at) && (spec["template"].is_object() || spec["jobTemplate"].is_object())
    };
    let needed = needed_by(marked.into_iter(), objects, namespace);
    let in_use = needed_by(rest.iter().copied().filter(is_running), objects, namespace);
    let comes_along = |at: &usize| match objects[*at]["kind"].as_str() {
        Some("Namespace" | "CustomResourceDefinition") => is_new(*at),
        _ => needed.contains(at) && (is_new(*at) || !in_use.contains(at)),
    };
    let mut groups: Vec<Vec<usize>> = groups.into_values().collect();
    if let Some(first) = groups.first_mut() {
        first.extend(rest.iter().copied().filter(comes_along));
    }
    Ok(groups)
}

/// The Jobs of one apply to one cluster.
pub struct First<'a> {
    pub cluster: &'a Cluster,
    pub manifests: &'a Manifests,
    pub request: Request<'a>,
}

impl First<'_> {
    fn namespace(&self) -> &str {
        self.manifests.namespace.as_deref().unwrap_or(self.cluster.remote.namespace())
    }

    fn namespace_of<'a>(&'a self, job: &'a Value) -> &'a str {
        job["metadata"]["namespace"].as_str().unwrap_or(self.namespace())
    }

    fn path(&self, job: &Value) -> String {
        let [namespace, name] = [self.namespace_of(job), job["metadata"]["name"].as_str().unwrap_or_default()]
            .map(|text| url::form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>());
        format!("/apis/batch/v1/namespaces/{namespace}/jobs/{name}")
    }

    async fn live(&self, job: &Value) -> Result<Option<Value>, RemoteError> {
        match self.cluster.remote.json(Method::GET, &self.path(job), None).await {
            Err(RemoteError::Refused { code: 404, .. }) => Ok(None),
            live => live.map(Some),
        }
    }

    /// The live Jobs that have failed or do another task, by position. A Job cannot be changed, so they are replaced.
    async fn outdated(&self) -> Result<BTreeMap<usize, Value>, ApplyError> {
        let mut found = BTreeMap::new();
        for (index, job) in self.manifests.objects.iter().enumerate().filter(|(_, it)| is_first_job(it)) {
            let Some(live) = self.live(job).await? else { continue };
            let alone = self.manifests.only(|at| at == index);
            let response = Request { dry_run: true, ..self.request }.post(self.cluster, &alone, &[]).await?;
            let differs = matches!(&response, Err(CallError::Refused { code: 422, message, .. }) if message.contains("immutable"));
            found.extend((differs || condition(&live, "Failed").is_some()).then_some((index, live)));
        }
        Ok(found)
    }

    /// The manifests for a dry run, which cannot replace a Job. So an outdated one keeps its spec.
    pub async fn checkable(&self) -> Result<Manifests, ApplyError> {
        Ok(self.with_specs_of(&self.outdated().await?))
    }

    fn with_specs_of(&self, outdated: &BTreeMap<usize, Value>) -> Manifests {
        let mut manifests = self.manifests.clone();
        for (&index, live) in outdated {
            let job = &mut manifests.objects[index];
            job["spec"] = live["spec"].clone();
            job["metadata"]["annotations"][REPLACED] = json!("it has changed or failed, and runs again first");
        }
        manifests
    }

    /// Waits until a Job has finished or is gone, and returns it.
    async fn finished(&self, job: &Value, deadline: Instant) -> Result<Option<Value>, ApplyError> {
        loop {
            match self.live(job).await {
                Ok(Some(live)) if condition(&live, "Complete").or(condition(&live, "Failed")).is_none() => {}
                Err(RemoteError::Http { .. } | RemoteError::Refused { code: 429 | 500.., .. }) => {}
                live => return Ok(live?),
            }
            if Instant::now() >= deadline {
                return Err(self.stopped(job, "is still running; repeat the command to wait for it"));
            }
            sleep(POLL).await;
        }
    }

    fn stopped(&self, job: &Value, outcome: &str) -> ApplyError {
        let logs = format!("kubectl -n {} logs {}", self.namespace_of(job), name(job));
        ApplyError::FirstJob { job: name(job), outcome: outcome.to_owned(), logs }
    }

    /// Deletes a Job once it has finished: two migrations must not overlap.
    async fn retire(&self, job: &Value, deadline: Instant) -> Result<(), ApplyError> {
        let Some(live) = self.finished(job, deadline).await? else { return Ok(()) };
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
                             "preconditions": {"uid": live["metadata"]["uid"]}});
        match self.cluster.remote.json(Method::DELETE, &self.path(job), Some(&options)).await {
            Ok(_) | Err(RemoteError::Refused { code: 404, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks the whole release, and then runs the Jobs that have not run yet.
    pub async fn run(&self) -> Result<(), ApplyError> {
        if !self.manifests.has_first_jobs() {
            return Ok(());
        }
        let (cluster, objects) = (self.cluster, &self.manifests.objects);
        let outdated = self.outdated().await?;
        let check = Request { dry_run: true, ..self.request };
        let preview: Applied = match check.send(cluster, &self.with_specs_of(&outdated)).await? {
            Ok(reply) => reply.body,
            refusal => return super::request::read(refusal, cluster, self.manifests).map(drop),
        };
        let is_new = |index: usize| preview.items.get(index).is_some_and(|item| item.result == "created");
        let deadline = Instant::now() + self.request.watch.timeout();
        for group in groups(self.manifests, self.namespace(), is_new)? {
            for index in group.iter().filter(|index| outdated.contains_key(index)) {
                self.retire(&objects[*index], deadline).await?;
            }
            let (part, key) =
                (self.manifests.only(|at| group.contains(&at)), barque_api::world::World::system().new_uid());
            let response = Request { key: &key, ..self.request }.post(cluster, &part, &[]).await?;
            let mut applied = super::request::read(response, cluster, &part)?;
            applied.items.retain(|item| item.result != "unchanged");
            err!("{}", applied.lines(&cluster.prefix));
            for item in applied.items.iter().filter(|item| item.result == "configured") {
                cluster.note(format!("Warning: {} has changed before the rest, so no rollback restores it", item.name));
            }
            for job in part.objects.iter().filter(|object| is_first_job(object)) {
                let Some(live) = self.finished(job, deadline).await? else {
                    return Err(self.stopped(job, "was deleted"));
                };
                if let Some(failed) = condition(&live, "Failed") {
                    return Err(
                        self.stopped(job, &format!("has failed: {}", failed["message"].as_str().unwrap_or_default()))
                    );
                }
                cluster.note(format!("{} is complete.", name(job)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_job_needs_comes_along_unless_a_running_workload_uses_it() {
        let object = |kind: &str, name: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
        let job = |annotations: Value| {
            let from = json!([{"configMapRef": {"name": "old"}}, {"secretRef": {"name": "new"}}]);
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"annotations": annotations},
                   "spec": {"template": {"spec": {"serviceAccountName": "robot", "containers": [{"envFrom": from}]}}}})
        };
        let objects = vec![
            job(json!({"barque.dev/run-first": "true"})),
            job(json!({"helm.sh/hook": "post-install, pre-upgrade", WEIGHT: "-5"})),
            job(json!({"helm.sh/hook": "post-install"})),
            object("ConfigMap", "old"),
            object("Secret", "new"),
            object("ConfigMap", "new"),
            object("Namespace", "shop"),
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": job(json!({}))["spec"]}),
            object("ServiceAccount", "robot"),
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "subjects": [{"kind": "ServiceAccount", "name": "robot"}]}),
        ];
        let manifests = Manifests { origins: vec![String::new(); objects.len()], objects, ..Manifests::default() };
        let with_old = |old: &[usize]| groups(&manifests, "shop", |index| !old.contains(&index)).unwrap();
        assert_eq!(with_old(&[3, 7]), [vec![1, 4, 6, 8, 9], vec![0]]);
        assert_eq!(with_old(&[3, 4, 6, 8, 9]), [vec![1, 3, 4, 8, 9], vec![0]]);
    }
}
