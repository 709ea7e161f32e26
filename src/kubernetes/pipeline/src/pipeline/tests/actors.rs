//! What admission and audit see of the built-in writers.

use std::sync::Arc;

use barque_api::{Object, Reason, StatusError};
use barque_runtime::{Client, EventSource, Write, WriteKind};
use barque_store::Term;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::audit::{Audit, Policy};
use crate::auth::{Authenticator, Identity, TokenFile};
use crate::pipeline::{Admission, AdmissionRequest, Pipeline, PipelineClient, RequestContext};
use crate::testing::{Cluster, Kept, config_map, deployment, parse, pod};

/// Keeps the user and subresource of the last request.
#[derive(Default)]
struct Observer(Mutex<(Value, String)>);

impl Admission for Observer {
    fn name(&self) -> &'static str {
        "Observer"
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, _: &mut Object) -> Result<(), StatusError> {
        *self.0.lock() = (request.context.user.info(), request.subresource.to_owned());
        Ok(())
    }
}

#[tokio::test]
async fn admission_and_audit_see_the_requests_of_kubernetes() {
    let Cluster { store, pipeline } = Cluster::start().await;
    let (observer, kept) = (Arc::new(Observer::default()), Arc::new(Kept::default()));
    let pipeline: Pipeline = Arc::into_inner(pipeline).unwrap().with_admission(Arc::clone(&observer) as _);
    let policy = Policy::parse("{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Request}]}").unwrap();
    let identity: Arc<dyn Identity> = Arc::new(Authenticator::new(TokenFile::parse("").unwrap()));
    pipeline.serve_users(&identity, Some(Audit::new(policy, Arc::clone(&kept) as _)));
    let cluster = Cluster { store, pipeline: Arc::new(pipeline) };
    cluster
        .put("serviceaccounts", "default", json!({"metadata": {"name": "default", "namespace": "default", "uid": "1"}}))
        .await;
    cluster.create("deployments.apps", deployment("web")).await.unwrap();
    let client = PipelineClient::new(Arc::clone(&cluster.pipeline));

    let account = |name: &str| {
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"];
        json!({"username": format!("system:serviceaccount:kube-system:{name}"), "groups": groups})
    };
    let scheduler = json!({"username": "system:kube-scheduler", "groups": ["system:authenticated"]});
    let node = json!({"username": "system:node:n1", "groups": ["system:nodes", "system:authenticated"]});
    let bind = WriteKind::Bind { uid: String::new(), node: "n1".to_owned() };
    let report = WriteKind::PatchStatus(json!({"status": {"phase": "Running"}}));
    let observe = WriteKind::PatchStatus(json!({"status": {"observedGeneration": 1}}));
    let scale = WriteKind::Patch(json!({"spec": {"replicas": 5}}));
    let (deployments, autoscaler) = ("deployments.apps", "horizontal-pod-autoscaler");
    for (source, resource, kind, user, verb, subresource) in [
        (
            "daemonset-controller",
            "pods",
            WriteKind::Create(parse(pod("web"))),
            account("daemon-set-controller"),
            "create",
            "",
        ),
        ("default-scheduler", "pods", bind, scheduler, "create", "binding"),
        ("kubelet", "pods", report, node, "patch", "status"),
        ("deployment-controller", deployments, observe, account("deployment-controller"), "update", "status"),
        (autoscaler, deployments, scale, account(autoscaler), "update", "scale"),
    ] {
        let write = Write { resource, namespace: "default".to_owned(), name: "web".to_owned(), kind };
        client.write(Term(1), EventSource(source), write).await.unwrap();
        assert_eq!(*observer.0.lock(), (user.clone(), subresource.to_owned()), "{source}");
        let entry = kept.0.lock().pop().unwrap();
        assert_eq!((&entry["user"], &entry["verb"]), (&user, &json!(verb)), "{source}");
        assert_eq!(entry["objectRef"]["subresource"].as_str().unwrap_or_default(), subresource, "{source}");
    }
}

#[tokio::test]
async fn the_name_of_a_controller_grants_nothing() {
    let cluster = Cluster::start().await;
    let (inside, target) = (cluster.pipeline.context_of("acme", None), cluster.target("configmaps", "default", ""));
    let outside = RequestContext::for_user(Arc::clone(&inside.user));
    let refusal = cluster.pipeline.create(&outside, &target, parse(config_map("a"))).await.unwrap_err();
    assert_eq!(refusal.reason, Reason::Forbidden);
    cluster.pipeline.create(&inside, &target, parse(config_map("a"))).await.unwrap();
}
