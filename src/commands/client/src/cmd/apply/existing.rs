//! Reads what a cluster holds of a Compose project, so that applying it again keeps its data and repeats no Job.

use barque_admin::call::Options;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::escape;
use barque_api::validation::Fields as _;
use barque_compose::{Classes, Conversion, Existing, Images, PER_NODE_VOLUMES, holds_data};
use barque_process::errln;
use futures::{StreamExt as _, TryStreamExt as _};
use reqwest::Method;
use serde_json::{Value, json};

use super::containers;
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::hooks::client::Client;
use crate::cmd::release::hooks::inputs::namespace_of;
use crate::cmd::remedy::Remedy;

const CONCURRENCY: usize = 8;

/// What earlier applies have left of a project.
#[derive(Default)]
pub struct Live {
    pub images: Images,
    /// The newest of each service that the project still has.
    pub workloads: Vec<Value>,
    pub pods: Vec<Value>,
    pub claims: Vec<Value>,
}

/// The project's namespace, and the query that selects its objects, for URLs.
fn scope(conversion: &Conversion) -> (String, String) {
    let namespace = url::form_urlencoded::byte_serialize(conversion.namespace.as_bytes()).collect();
    (namespace, format!("labelSelector=app.kubernetes.io%2Fpart-of%3D{}", conversion.project))
}

pub async fn read_live(remote: &Remote, conversion: &Conversion) -> Result<Live, RemoteError> {
    let (namespace, of_project) = scope(conversion);
    // What the user may not list is inspected again.
    let all = async |group: &str, resource: &str| match list(
        remote,
        &format!("/{group}/v1/namespaces/{namespace}/{resource}?{of_project}"),
    )
    .await
    {
        Err(RemoteError::Refused { code: 403, .. }) => Ok(Vec::new()),
        found => found,
    };
    let (deployments, daemon_sets, jobs, pods, claims) = tokio::try_join!(
        all("apis/apps", "deployments"),
        all("apis/apps", "daemonsets"),
        all("apis/batch", "jobs"),
        all("api", "pods"),
        all("api", "persistentvolumeclaims"),
    )?;
    let found = [jobs, daemon_sets, deployments].concat();
    let services = conversion.objects.iter().filter_map(|it| containers::first(it)["name"].as_str());
    let newest = services.filter_map(|name| {
        let own = found.iter().filter(|it| containers::first(it)["name"] == name);
        own.max_by_key(|&it| it["metadata"].text("creationTimestamp")).cloned()
    });
    Ok(Live { images: Images::of(&found, &pods, &claims), workloads: newest.collect(), pods, claims })
}

/// The Deployments and DaemonSets in the project's namespace. `None` if the user may not list its Deployments.
pub async fn read_lasting(remote: &Remote, conversion: &Conversion) -> Result<Option<Vec<Value>>, RemoteError> {
    let (namespace, mut found) = (scope(conversion).0, Vec::new());
    for (kind, resource) in [("Deployment", "deployments"), ("DaemonSet", "daemonsets")] {
        match list_kind(remote, kind, &format!("/apis/apps/v1/namespaces/{namespace}/{resource}")).await? {
            None if kind == "Deployment" => return Ok(None),
            workloads => found.extend(workloads.unwrap_or_default()),
        }
    }
    Ok(Some(found))
}

/// The project's Services and Ingresses, as far as the user may list them.
pub async fn read_exposing(remote: &Remote, conversion: &Conversion) -> Result<Vec<Value>, RemoteError> {
    let (namespace, of_project) = scope(conversion);
    let services = format!("/api/v1/namespaces/{namespace}/services?{of_project}");
    let ingresses = format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses?{of_project}");
    let (services, ingresses) =
        tokio::try_join!(list_kind(remote, "Service", &services), list_kind(remote, "Ingress", &ingresses))?;
    Ok(services.into_iter().chain(ingresses).flatten().collect())
}

/// The objects that are not being deleted, each with its `kind`. `None` if the user may not list them.
async fn list_kind(remote: &Remote, kind: &str, path: &str) -> Result<Option<Vec<Value>>, RemoteError> {
    let mut objects = match list(remote, path).await {
        Err(RemoteError::Refused { code: 403, .. }) => return Ok(None),
        objects => objects?,
    };
    objects.retain(|object| object["metadata"]["deletionTimestamp"].is_null());
    for object in &mut objects {
        object["kind"] = json!(kind);
    }
    Ok(Some(objects))
}

/// Names the services that were scaled to 0 and stay so. An apply must not start them: their data may be under repair.
pub fn warn_of_stopped(cluster: &Cluster, drafts: &[Value], live: &[Value]) {
    for workload in live.iter().filter(|workload| stays_stopped(workload, drafts)) {
        let [namespace, name] = ["namespace", "name"].map(|field| workload["metadata"].text(field));
        let start = Remedy::new("kubectl -n {} scale deployment {} --replicas 1", &[namespace, name]);
        cluster.note(format!(
            "Warning: {name} was scaled to 0 and stays stopped. New Pods that need it healthy wait for `{}`",
            cluster.command(&start)
        ));
    }
}

/// An apply leaves the number of replicas alone unless the file has one.
pub fn stays_stopped(live: &Value, drafts: &[Value]) -> bool {
    let is_own =
        |draft: &&Value| draft["kind"] == "Deployment" && draft["metadata"]["name"] == live["metadata"]["name"];
    // A number that the file had until now goes back to the default.
    let was_applied =
        |entry: &Value| entry["operation"] == "Apply" && entry["fieldsV1"]["f:spec"]["f:replicas"].is_object();
    live["spec"]["replicas"] == 0
        && !live["metadata"].list("managedFields").iter().any(was_applied)
        && drafts.iter().find(is_own).is_some_and(|draft| draft["spec"]["replicas"].is_null())
}

/// For each object, the workload that the cluster has under its name, or null.
pub async fn read_workloads(remote: &Remote, namespace: &str, objects: &[Value]) -> Result<Vec<Value>, RemoteError> {
    let client = Client { remote, namespace, manager: "", force: false };
    let reads = objects.iter().map(|object| async move {
        if containers::first(object).is_null() || object["metadata"].text("name").is_empty() {
            return Ok(Value::Null);
        }
        client.live(object).await.map(Option::unwrap_or_default)
    });
    futures::stream::iter(reads).buffered(CONCURRENCY).try_collect().await
}

/// Also returns the namespace's claims. Makes no request for a project without claims, host paths and Jobs.
pub async fn read(remote: &Remote, conversion: &Conversion) -> Result<(Existing, Classes, Vec<Value>), RemoteError> {
    let (namespace, of_project) = scope(conversion);
    let (mut existing, classes, claims) = read_data(remote, conversion, &namespace, &of_project).await?;
    if conversion.objects.iter().any(|object| object["kind"] == "Job") {
        let jobs = match list(remote, &format!("/apis/batch/v1/namespaces/{namespace}/jobs?{of_project}")).await {
            Err(RemoteError::Refused { code: 403, message }) => {
                errln!("Warning: cannot look for the project's Jobs, which may run again: {message}");
                Vec::new()
            }
            jobs => jobs?,
        };
        let staying = jobs.iter().map(|job| &job["metadata"]).filter(|job| job["deletionTimestamp"].is_null());
        existing.jobs = staying.filter_map(|job| job["name"].as_str()).map(str::to_owned).collect();
    }
    Ok((existing, classes, claims))
}

/// The live Jobs of the same task as `job`, with any name.
pub async fn read_jobs_of_task(remote: &Remote, namespace: &str, job: &Value) -> Result<Vec<Value>, RemoteError> {
    let task = |job: &Value| {
        let labels = &job["spec"]["template"]["metadata"]["labels"];
        ["app.kubernetes.io/part-of", "app.kubernetes.io/name"].map(|key| labels[key].as_str().map(str::to_owned))
    };
    let own = task(job);
    let [Some(project), Some(_)] = &own else { return Ok(Vec::new()) };
    let (namespace, project) = (escape(namespace_of(job, namespace)), escape(project));
    let path =
        format!("/apis/batch/v1/namespaces/{namespace}/jobs?labelSelector=app.kubernetes.io%2Fpart-of%3D{project}");
    Ok(list(remote, &path).await?.into_iter().filter(|other| task(other) == own).collect())
}

/// The Services in the project's namespace, and whether that is a team's. The apply reports a lack of rights.
pub async fn read_namespace(remote: &Remote, conversion: &Conversion) -> Result<(Vec<Value>, bool), RemoteError> {
    let path = format!("/api/v1/namespaces/{}", scope(conversion).0);
    let services = format!("{path}/services");
    match tokio::try_join!(list(remote, &services), remote.json(Method::GET, &path, None)) {
        Err(RemoteError::Refused { code: 403 | 404, .. }) => Ok((Vec::new(), false)),
        found => {
            found.map(|(services, it)| (services, it["metadata"]["labels"][barque_teams::review::LABEL].is_string()))
        }
    }
}

/// Whether the user may not apply a Namespace that exists, as its own administrator may not.
pub async fn is_given(remote: &Remote, namespace: &str) -> Result<bool, RemoteError> {
    let attributes = json!({"verb": "patch", "resource": "namespaces", "name": namespace, "namespace": namespace});
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
                        "spec": {"resourceAttributes": attributes}});
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let review = remote.json_with(Method::POST, path, Some(&review), Options::DEFAULT.repeatable()).await;
    if !review.is_ok_and(|review| review["status"]["allowed"] == false) {
        return Ok(false);
    }
    match remote.json(Method::GET, &format!("/api/v1/namespaces/{namespace}"), None).await {
        Err(RemoteError::Refused { code: 403 | 404, .. }) => Ok(false),
        found => found.map(|_| true),
    }
}

async fn read_data(
    remote: &Remote,
    conversion: &Conversion,
    namespace: &str,
    of_project: &str,
) -> Result<(Existing, Classes, Vec<Value>), RemoteError> {
    let objects = &conversion.objects;
    if !objects.iter().any(|object| holds_data(&object["spec"]["template"])) {
        return Ok((Existing::of(&[], &[], &[]), Classes::default(), Vec::new()));
    }
    let claims = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
    let claims = match list(remote, &claims).await {
        // Without the list, a global service could be given new directories in place of its claim.
        Err(RemoteError::Refused { code: 403, message }) if !objects.iter().any(has_per_node_volume) => {
            errln!("Warning: cannot look for the project's existing data: {message}");
            return Ok((Existing::default(), Classes::default(), Vec::new()));
        }
        claims => claims?,
    };
    let pods = format!("/api/v1/namespaces/{namespace}/pods?{of_project}");
    let pods = match list(remote, &pods).await {
        Err(RemoteError::Refused { code: 403, message }) => {
            errln!("Warning: cannot find the nodes that have the project's data: {message}");
            Vec::new()
        }
        pods => pods?,
    };
    let classes = match list(remote, "/apis/storage.k8s.io/v1/storageclasses").await {
        // The user of one namespace may not list them. The default is then taken to be node-local.
        Err(RemoteError::Refused { code: 403, .. }) => Vec::new(),
        classes => classes?,
    };
    Ok((Existing::of(&claims, &pods, &classes), Classes::of(&claims, &classes), claims))
}

fn has_per_node_volume(workload: &Value) -> bool {
    let mut volumes = workload["spec"]["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.any(|volume| volume["hostPath"]["path"].as_str().is_some_and(|path| path.starts_with(PER_NODE_VOLUMES)))
}

async fn list(remote: &Remote, path: &str) -> Result<Vec<Value>, RemoteError> {
    match remote.json(Method::GET, path, None).await?.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => Ok(items),
        _ => Err(RemoteError::Answer { server: remote.server().to_owned(), problem: format!("{path} is not a list") }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_stays_stopped_unless_its_file_has_or_had_replicas() {
        for (replicas, operation, in_file, expected) in [
            (0, "Update", None, true),
            (1, "Update", None, false),
            (0, "Update", Some(1), false),
            (0, "Apply", None, false),
        ] {
            let managed = json!([{"operation": operation, "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
            let live = json!({"metadata": {"name": "db", "managedFields": managed}, "spec": {"replicas": replicas}});
            let draft = json!({"kind": "Deployment", "metadata": {"name": "db"}, "spec": {"replicas": in_file}});
            assert_eq!(stays_stopped(&live, &[draft]), expected, "{replicas} {operation} {in_file:?}");
        }
    }
}
