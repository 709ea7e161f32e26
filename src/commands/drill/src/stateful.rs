//! The stateful writer: a StatefulSet's Pod that opts in to fencing and appends numbered records
//! to its volume. It serves its last acknowledgement and its file through a node port.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::remote::Remote;
use barque_api::fencing;
use barque_api::validation::Fields as _;
use barque_api::volume_properties::SHARED_PATHS;
use barque_chaos::history::Violation;
use barque_chaos::history::appends::{self, Acknowledgements, Writer};
use barque_chaos::observer::Load;
use barque_process::errln;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::application::{DEFAULT_IMAGE, POLL, START_TIMEOUT, pull_failure, wait_for};
use super::nodes::Node;
use super::traffic::{PERIOD, Prober, TIMEOUT};
use super::{DrillArgs, DrillError};

/// The name of its objects.
pub const NAME: &str = "writer";
const PORT: u16 = 18_081;
/// For reading the whole file.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The running writer, and a client that polls it.
pub struct Stateful {
    load: Arc<Load>,
    prober: Prober,
    namespace: String,
    addresses: Vec<SocketAddr>,
    acknowledgements: Arc<Mutex<Acknowledgements>>,
    _polling: AbortOnDropHandle<()>,
}

impl Stateful {
    /// Starts it if the options ask for it, and waits for its first append.
    pub async fn start(
        args: &DrillArgs,
        entry: &Remote,
        load: &Arc<Load>,
        namespace: &str,
        nodes: &[Node],
    ) -> Result<Option<Self>, DrillError> {
        if args.stateful.is_none() && args.stateful_dir.is_none() {
            return Ok(None);
        }
        if nodes.iter().all(|node| node.addresses.is_empty()) || nodes.iter().any(|node| node.simulated) {
            return Err(DrillError::Unfit("the stateful writer needs a ready node, and no simulated ones".to_owned()));
        }
        let mut claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        if let Some(class) = &args.stateful {
            let classes = entry.json(Method::GET, "/apis/storage.k8s.io/v1/storageclasses", None).await?;
            if !classes.list("items").iter().any(|known| known["metadata"]["name"] == class.as_str()) {
                return Err(DrillError::Unfit(format!("there is no StorageClass {class:?}")));
            }
            claim["storageClassName"] = json!(class);
        }
        if let Some(directory) = &args.stateful_dir {
            entry.json(Method::POST, "/api/v1/persistentvolumes", Some(&volume(namespace, directory))).await?;
            claim["storageClassName"] = json!("");
            claim["volumeName"] = json!(namespace);
        }
        let set = stateful_set(namespace, args.web_image.as_deref().unwrap_or(DEFAULT_IMAGE), &claim);
        entry.json(Method::POST, &format!("/apis/apps/v1/namespaces/{namespace}/statefulsets"), Some(&set)).await?;
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": NAME},
            "spec": {"type": "NodePort", "selector": {"app": NAME}, "ports": [{"port": PORT}]}});
        let path = format!("/api/v1/namespaces/{namespace}/services");
        let created = entry.json(Method::POST, &path, Some(&service)).await?;
        let port = created["spec"]["ports"][0].int("nodePort").unwrap_or_default() as u16;

        let addresses: Vec<SocketAddr> =
            nodes.iter().filter_map(|node| node.addresses.first()).map(|ip| SocketAddr::new(*ip, port)).collect();
        let (prober, acknowledgements) =
            (Prober::new(namespace, TIMEOUT)?, Arc::new(Mutex::new(Acknowledgements::default())));
        let polling = poll(prober.clone(), addresses.clone(), Arc::clone(load), Arc::clone(&acknowledgements));
        let stateful = Self {
            load: Arc::clone(load),
            prober,
            namespace: namespace.to_owned(),
            addresses,
            acknowledgements,
            _polling: AbortOnDropHandle::new(tokio::spawn(polling)),
        };
        stateful.writes().await.map_err(DrillError::Unfit)?;
        Ok(Some(stateful))
    }

    /// The container that began to write last.
    pub fn writer(&self) -> Option<Writer> {
        self.acknowledgements.lock().newest().map(|(writer, _)| writer)
    }

    /// Waits until another container than `old` has acknowledged an append.
    pub async fn replaced(&self, old: &Writer) {
        while self.writer().as_ref() == Some(old) {
            sleep(POLL).await;
        }
    }

    /// Waits for a new acknowledgement, but not for an image that cannot be pulled.
    pub async fn writes(&self) -> Result<(), String> {
        let before = self.acknowledgements.lock().count();
        let path = format!("/api/v1/namespaces/{}/pods?labelSelector=app%3D{NAME}", self.namespace);
        let outcome = async || -> Result<Result<(), String>, String> {
            if self.acknowledgements.lock().count() > before {
                return Ok(Ok(()));
            }
            let pods = self.load.read(&path).await?;
            match pull_failure(&pods) {
                Some(problem) => Ok(Err(format!("{problem} (see --web-image)"))),
                None => Err(format!("the stateful writer acknowledges no append: {}", diagnosis(&pods))),
            }
        };
        wait_for(START_TIMEOUT, outcome).await?
    }

    /// The longest time without an acknowledged append since a moment (ns).
    pub fn longest_gap_since(&self, moment: u64) -> u64 {
        self.acknowledgements.lock().longest_gap(moment, self.load.now())
    }

    /// Reads the file back. Returns the number of acknowledged appends, and the violations.
    pub async fn check(&self) -> Result<(u64, Vec<Violation>), String> {
        let acknowledged = self.acknowledgements.lock().clone();
        let mut problem = String::new();
        for address in &self.addresses {
            match self.prober.fetch(*address, "log", DOWNLOAD_TIMEOUT).await {
                Ok(log) => return Ok((acknowledged.count(), acknowledged.check(&log))),
                Err(why) => problem = why,
            }
        }
        Err(format!("the stateful writer's file cannot be read back: {problem}"))
    }
}

/// Deletes the PersistentVolume of `--stateful-dir`, which is outside the drill's namespace.
pub async fn remove_volume(entry: &Remote, namespace: &str) {
    let path = format!("/api/v1/persistentvolumes/{namespace}");
    if entry.json(Method::GET, &path, None).await.is_ok()
        && let Err(error) = entry.json(Method::DELETE, &path, None).await
    {
        errln!("the PersistentVolume {namespace} is left behind: {error}");
    }
}

/// Asks the nodes in turn for the last acknowledgement, whatever happens to earlier requests.
async fn poll(prober: Prober, addresses: Vec<SocketAddr>, clock: Arc<Load>, seen: Arc<Mutex<Acknowledgements>>) {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut pending = FuturesUnordered::new();
    let mut turn = 0_usize;
    loop {
        turn = (turn + 1) % addresses.len();
        pending.push(prober.fetch(addresses[turn], "acknowledged", TIMEOUT));
        loop {
            tokio::select! {
                _ = ticks.tick() => break,
                Some(fetched) = pending.next() => seen.lock().observe(clock.now(), &fetched.unwrap_or_default()),
            }
        }
    }
}

/// Why the Pod of a list may not be writing.
fn diagnosis(pods: &Value) -> String {
    let Some(pod) = pods.list("items").first() else { return "it has no Pod".to_owned() };
    let status = &pod["status"];
    match status.list("conditions").iter().find(|condition| condition["status"] == "False") {
        Some(failed) => format!("its Pod is {} ({})", status.text("phase"), failed.text("message")),
        None => "its Pod is ready, but this machine may not reach its node port".to_owned(),
    }
}

/// A PersistentVolume on a directory that all nodes share.
fn volume(name: &str, directory: &str) -> Value {
    let metadata = json!({"name": name, "annotations": {SHARED_PATHS: "/"}});
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": {
        "storageClassName": "", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "persistentVolumeReclaimPolicy": "Retain", "hostPath": {"path": directory, "type": "Directory"},
    }})
}

/// The Pod meets the restricted Pod Security Standard. Its file is named after the namespace,
/// because the volume may hold those of earlier drills.
fn stateful_set(namespace: &str, image: &str, claim: &Value) -> Value {
    let script = format!(
        "busybox rm -f \"$ACK\"\nbusybox ln -sf \"$LOG\" /www/log\nbusybox httpd -p {PORT} -h /www\n{}",
        appends::SCRIPT
    );
    let field = |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let env = [
        field("POD_UID", "metadata.uid"),
        field("NODE", "spec.nodeName"),
        json!({"name": "LOG", "value": format!("/data/{namespace}.log")}),
        json!({"name": "ACK", "value": "/www/acknowledged"}),
    ];
    let container = json!({
        "name": NAME, "image": image, "imagePullPolicy": "IfNotPresent",
        "command": ["busybox", "sh", "-c", script], "env": env,
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1, "timeoutSeconds": 3},
        "resources": {"requests": {"cpu": "100m", "memory": "16Mi"}},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "www", "mountPath": "/www"}],
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    let pod = json!({
        "containers": [container],
        "volumes": [{"name": "www", "emptyDir": {}}],
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": 65534, "fsGroup": 65534, "seccompProfile": {"type": "RuntimeDefault"},
        },
        "automountServiceAccountToken": false,
        "terminationGracePeriodSeconds": 3,
    });
    let (labels, annotations) = (json!({"app": NAME}), json!({(fencing::ANNOTATION): fencing::FENCE}));
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": NAME}, "spec": {
        "replicas": 1, "serviceName": NAME, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }})
}
