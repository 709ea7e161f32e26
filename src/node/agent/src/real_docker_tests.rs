//! Pods on a real Docker engine. Skipped, with a word, where there is none or
//! where Debian's static busybox is missing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::ConfigMap;
use barque_api::world::World;
use barque_proto::v1::{
    AgentEvent, ExecInput, ExecStart, LogsRequest, PortInput, PortStart, StatusReceipt, exec_input, exec_output,
    port_input,
};
use bollard::query_parameters::{CreateImageOptionsBuilder, InspectImageOptions};
use bollard::{Docker, body_full};
use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::assignments::PodChange;
use crate::containers::Containers;
use crate::docker::create::Site;
use crate::docker::engine::{self, Engine};
use crate::docker::{DockerRuntime, labels};
use crate::options::{DEFAULT_DOCKER_SOCKET, DockerOptions};
use crate::outbox::Outbox;
use crate::pods::env::Runtime;
use crate::pods::model::{Desired, ephemeral};
use crate::runtime::{LogStream, PodRuntime, Update};
use crate::{docker_available, remove_cluster_containers};

const IMAGE: &str = "barque-test-busybox:1";
const BUSYBOX: &str = "/bin/busybox";
/// Longest wait for anything; a slow disk under load takes its time.
const PATIENCE: Duration = Duration::from_secs(90);

static NUMBER: AtomicU32 = AtomicU32::new(0);

struct Bench {
    cluster: String,
    dir: tempfile::TempDir,
    node: Option<Node>,
    history: Vec<Value>,
    events: Vec<AgentEvent>,
}

struct Node {
    runtime: Arc<DockerRuntime>,
    outbox: Arc<Outbox>,
    shutdown: CancellationToken,
}

/// What is needed for a test, or none where Docker is missing.
async fn bench() -> Option<Bench> {
    if !docker_available(DEFAULT_DOCKER_SOCKET).await || !std::path::Path::new(BUSYBOX).exists() {
        barque_prerequisites::missing("Docker and busybox-static");
        return None;
    }
    let docker = engine::connect(DEFAULT_DOCKER_SOCKET).await.expect("connects");
    // Concurrent imports of one name fail in the containerd image store.
    let lock = std::fs::File::open(BUSYBOX).expect("opens");
    lock.lock().expect("locks");
    if docker.inspect_image(IMAGE, None::<InspectImageOptions>).await.is_err() {
        #[expect(clippy::disallowed_methods, reason = "the output is binary, and the test has a timeout")]
        let tar = std::process::Command::new("tar").args(["-c", "-C", "/", "bin/busybox"]).output().expect("tar runs");
        assert!(tar.status.success(), "{tar:?}");
        let (repository, tag) = IMAGE.split_once(':').expect("has a tag");
        let options = CreateImageOptionsBuilder::new().from_src("-").repo(repository).tag(tag).build();
        let mut answers = Box::pin(docker.create_image(Some(options), Some(body_full(tar.stdout.into())), None));
        while let Some(answer) = answers.next().await {
            answer.expect("imports");
        }
    }
    drop(lock);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let cluster = format!("barque-test-{}-{number}", std::process::id());
    let dir = tempfile::tempdir().expect("a directory");
    let mut bench = Bench { cluster, dir, node: None, history: Vec::new(), events: Vec::new() };
    bench.start().await;
    Some(bench)
}

impl Bench {
    /// An agent's runtime, as after a start of its process.
    async fn start(&mut self) {
        let docker = engine::connect(DEFAULT_DOCKER_SOCKET).await.expect("connects");
        let site = Site {
            cluster: self.cluster.clone(),
            node: format!("{}-node", self.cluster),
            docker: DockerOptions::default(),
            cluster_dns: vec![],
            cluster_domain: "cluster.local".into(),
            memory: 1 << 33,
        };
        let facts = Runtime { host_ip: "192.0.2.1".into(), ..Runtime::default() };
        let (outbox, shutdown) = (Arc::new(Outbox::default()), CancellationToken::new());
        let engine = Engine { docker, data_dir: self.dir.path().to_owned(), world: World::system() };
        let architecture = std::env::consts::ARCH.to_owned();
        let supply = crate::docker::supply::Supply::without_masters(&engine);
        let runtime =
            DockerRuntime::new(engine, site, facts, architecture, supply, Arc::clone(&outbox), shutdown.clone());
        self.node = Some(Node { runtime, outbox, shutdown });
    }

    /// The agent's process ends; containers go on.
    async fn stop(&mut self) {
        let node = self.node.take().expect("was started");
        node.shutdown.cancel();
        tokio::time::timeout(PATIENCE, node.runtime.stopped()).await.expect("stops in time");
    }

    fn node(&self) -> &Node {
        self.node.as_ref().expect("is started")
    }

    fn uid(&self) -> String {
        format!("{}-uid", self.cluster)
    }

    fn pod(&self, mut spec: Value) -> Desired {
        for list in ["initContainers", "containers"] {
            for container in spec[list].as_array_mut().into_iter().flatten() {
                if container["image"].is_null() {
                    container["image"] = json!(IMAGE);
                }
            }
        }
        let pod = json!({"metadata": {"name": "p", "namespace": "ns", "uid": self.uid()}, "spec": spec});
        let pod = serde_json::from_value(pod).expect("a pod");
        Desired {
            ephemeral: ephemeral(&pod),
            pod: Arc::new(pod),
            config_maps: BTreeMap::new(),
            secrets: BTreeMap::new(),
            volumes: BTreeMap::new(),
            runtime_handler: None,
            key: 1,
            removed: false,
            fenced: false,
            unconfirmed: false,
            resize_pending: None,
            refused: None,
        }
    }

    fn set(&self, pod: &Desired) {
        let changes = vec![PodChange::Upsert(Arc::new(pod.clone()))];
        Arc::clone(&self.node().runtime).update("n", Update { changes, assigned: None });
    }

    /// Takes what is reported, as a leader would, until `enough`.
    async fn listen(&mut self, what: &str, mut enough: impl FnMut(&[(Value, bool)], &[AgentEvent]) -> bool) {
        let outbox = Arc::clone(&self.node().outbox);
        let wait = async {
            loop {
                let Some(batch) = outbox.next_batch() else {
                    outbox.changed().await;
                    continue;
                };
                outbox.receipt(&StatusReceipt { sequence: batch.sequence, term: 1, refused: vec![] });
                self.events.extend(batch.events);
                let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("JSON");
                let fresh: Vec<_> = batch.pods.iter().map(|pod| (json(&pod.status), pod.terminated)).collect();
                self.history.extend(fresh.iter().map(|(status, _)| status.clone()));
                if enough(&fresh, &self.events) {
                    return;
                }
            }
        };
        let found = tokio::time::timeout(PATIENCE, wait).await;
        assert!(found.is_ok(), "not {what}; last: {:#?}, events: {:#?}", self.history.last(), self.events);
    }

    /// The first status that fits.
    async fn until(&mut self, what: &str, fits: impl Fn(&Value, bool) -> bool) -> Value {
        let mut found = None;
        let enough = |fresh: &[(Value, bool)], _: &[AgentEvent]| {
            found = fresh.iter().find(|(status, terminated)| fits(status, *terminated)).map(|(s, _)| s.clone());
            found.is_some()
        };
        self.listen(what, enough).await;
        found.expect("found just now")
    }

    /// Waits until this was told as an event.
    async fn told(&mut self, reason: &str, message: &str) {
        let is = |event: &AgentEvent| event.reason == reason && event.message.contains(message);
        if !self.events.iter().any(is) {
            self.listen(message, |_, events| events.iter().any(is)).await;
        }
    }

    async fn running(&mut self) -> Value {
        self.until("running", |status, _| {
            let containers = status["containerStatuses"].as_array().expect("a list");
            containers.iter().all(|container| container["ready"] == true)
        })
        .await
    }

    async fn logs(&self, container: &str, edit: impl FnOnce(&mut LogsRequest)) -> Result<String, tonic::Status> {
        let mut request = LogsRequest {
            namespace: "ns".into(),
            pod: "p".into(),
            uid: self.uid(),
            container: container.into(),
            ..LogsRequest::default()
        };
        edit(&mut request);
        text(Arc::clone(&self.node().runtime).logs(request).await?).await
    }

    /// What a web server at a port of the Pod says to a request for nothing.
    async fn ask(&self, port: u32) -> Result<String, tonic::Status> {
        let start = PortStart { uid: self.uid(), port, ..PortStart::default() };
        let request = PortInput { kind: Some(port_input::Kind::Data("GET /nothing HTTP/1.0\r\n\r\n".into())) };
        // The client stays for the answer.
        let input = futures::stream::iter([Ok(request)]).chain(futures::stream::pending());
        text(Arc::clone(&self.node().runtime).port_forward(start, Box::pin(input)).await?).await
    }

    async fn log_line(&self, container: &str, wanted: &str) {
        let wait = async {
            while !self.logs(container, |_| {}).await.unwrap_or_default().lines().any(|line| line == wanted) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let found = tokio::time::timeout(PATIENCE, wait).await;
        assert!(found.is_ok(), "no {wanted:?} in {:?}", self.logs(container, |_| {}).await);
    }

    async fn containers(&self) -> usize {
        let docker = engine::connect(DEFAULT_DOCKER_SOCKET).await.expect("connects");
        let engine = Engine { docker, data_dir: self.dir.path().to_owned(), world: World::system() };
        engine.find(&[(labels::CLUSTER, &self.cluster)]).await.expect("answers").len()
    }

    async fn no_containers(&self) {
        let wait = async {
            while self.containers().await > 0 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(PATIENCE, wait).await.expect("containers are removed");
    }
}

impl Drop for Bench {
    /// A test that fails leaves no container behind either.
    fn drop(&mut self) {
        if let Some(node) = &self.node {
            node.shutdown.cancel();
        }
        let cluster = self.cluster.clone();
        let removal = std::thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new()?;
            runtime.block_on(remove_cluster_containers(DEFAULT_DOCKER_SOCKET, &cluster)).map_err(std::io::Error::other)
        });
        if !matches!(removal.join(), Ok(Ok(()))) {
            eprintln!("containers of cluster {} may be left", self.cluster);
        }
        // `TempDir` would empty what is still mounted.
        self.dir.disable_cleanup(true);
        if let Err(error) = barque_mounts::unmount_and_remove(self.dir.path()) {
            eprintln!("cannot remove {}: {error}", self.dir.path().display());
        }
    }
}

async fn text(mut chunks: LogStream) -> Result<String, tonic::Status> {
    let mut text = Vec::new();
    while let Some(chunk) = chunks.next().await {
        text.extend_from_slice(&chunk?);
    }
    Ok(String::from_utf8(text).expect("text"))
}

fn shell(name: &str, script: &str) -> Value {
    json!({"name": name, "command": [BUSYBOX, "sh", "-c", script], "imagePullPolicy": "IfNotPresent"})
}

/// Ends at once on SIGTERM.
const WAIT: &str = "trap 'exit 0' TERM; while true; do /bin/busybox sleep 0.2; done";

fn id(status: &Value, index: usize) -> String {
    status["containerStatuses"][index]["containerID"].as_str().expect("an id").to_owned()
}

#[tokio::test]
async fn a_pod_lives_survives_its_agent_and_dies() {
    let Some(mut bench) = bench().await else { return };
    let mut main = shell(
        "a",
        "echo \"$GREETING from $POD_IP\"; /bin/busybox cat /etc/config/k; trap '' TERM; \
         while true; do /bin/busybox cat /etc/config/k; echo; /bin/busybox sleep 0.2; done",
    );
    main["env"] = json!([
        {"name": "GREETING", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "greeting"}}},
        {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}]);
    main["volumeMounts"] =
        json!([{"name": "config", "mountPath": "/etc/config"}, {"name": "shared", "mountPath": "/shared"}]);
    let mut helper = shell("b", &format!("echo x > /shared/x; {WAIT}"));
    helper["volumeMounts"] =
        json!([{"name": "shared", "mountPath": "/shared"}, {"name": "fast", "mountPath": "/fast"}]);
    helper["resources"] = json!({"limits": {"cpu": "500m", "memory": "64Mi"}});
    let mut pod = bench.pod(json!({
        "terminationGracePeriodSeconds": 5,
        "initContainers": [shell("i", "echo ready > /dev/termination-log")],
        "containers": [main, helper],
        "volumes": [{"name": "config", "configMap": {"name": "cm"}}, {"name": "shared", "emptyDir": {}},
                    {"name": "fast", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}]}));
    bench.set(&pod);
    bench.told("FailedMount", r#"MountVolume.SetUp failed for volume "config" : configmap "cm" not found"#).await;
    let map = |value: &str| {
        let data = BTreeMap::from([("greeting".to_owned(), "hello".to_owned()), ("k".to_owned(), value.to_owned())]);
        Arc::new(ConfigMap { data: Some(data), ..ConfigMap::default() })
    };
    pod.config_maps.insert("cm".to_owned(), map("one"));
    pod.key = 2;
    bench.set(&pod);
    let up = bench.running().await;
    let ip = up["podIP"].as_str().expect("an address").to_owned();
    assert_eq!(up["initContainerStatuses"][0]["state"]["terminated"]["message"], "ready\n");
    assert_eq!(up["phase"], "Running");
    bench.log_line("a", &format!("hello from {ip}")).await;
    bench.told("Pulled", &format!("Container image \"{IMAGE}\" already present on machine")).await;
    bench.told("Started", "Container started").await;
    let stamped = bench.logs("a", |request| {
        request.timestamps = true;
        request.follow = true;
        request.limit_bytes = Some(300);
    });
    let stamped = stamped.await.expect("opens");
    assert!(stamped.len() == 300 && stamped.starts_with("20") && stamped.contains("Z hello from"), "{stamped}");

    // The agent dies and comes back: the same containers, not one restarted.
    bench.stop().await;
    assert_eq!(bench.containers().await, 4);
    bench.start().await;
    bench.set(&pod);
    let adopted = bench.running().await;
    assert_eq!((id(&adopted, 0), id(&adopted, 1)), (id(&up, 0), id(&up, 1)));
    assert_eq!(adopted["startTime"], up["startTime"]);
    assert_eq!(adopted["podIP"], up["podIP"]);
    assert_eq!(adopted["containerStatuses"][0]["restartCount"], 0);

    pod.config_maps.insert("cm".to_owned(), map("two"));
    pod.key = 3;
    bench.set(&pod);
    bench.log_line("a", "two").await;

    // SIGTERM is ignored by one of them: the grace passes, then SIGKILL.
    let metadata = &mut Arc::make_mut(&mut pod.pod).metadata;
    metadata.deletion_timestamp =
        Some(barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(World::system().now()));
    metadata.deletion_grace_period_seconds = Some(5);
    let begun = tokio::time::Instant::now();
    bench.set(&pod);
    let end = bench.until("terminated", |_, terminated| terminated).await;
    assert!(begun.elapsed() >= Duration::from_secs(5));
    assert_eq!(end["containerStatuses"][0]["state"]["terminated"]["exitCode"], 137);
    assert_eq!(end["containerStatuses"][1]["state"]["terminated"]["exitCode"], 0);
    assert_eq!(end["phase"], "Failed");
    bench.told("Killing", "Stopping container a").await;
    let changes = vec![PodChange::Remove(bench.uid())];
    Arc::clone(&bench.node().runtime).update("n", Update { changes, assigned: None });
    bench.no_containers().await;
    // The directory goes after the containers.
    let directory = bench.dir.path().join("pods").join(bench.uid());
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while directory.exists() {
        assert!(tokio::time::Instant::now() < deadline, "the Pod's directory stays");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn crashes_are_counted_backed_off_and_remembered() {
    let Some(mut bench) = bench().await else { return };
    let script = "echo attempt; echo -n because > /dev/termination-log; exit 3";
    bench.set(&bench.pod(json!({"containers": [shell("a", script)]})));
    let is_looping =
        |status: &Value| status["containerStatuses"][0]["state"]["waiting"]["reason"] == "CrashLoopBackOff";
    let looping = bench.until("in a crash loop", |status, _| is_looping(status)).await;
    let container = &looping["containerStatuses"][0];
    assert_eq!(container["restartCount"], 1);
    assert_eq!(container["lastState"]["terminated"]["exitCode"], 3);
    assert_eq!(container["lastState"]["terminated"]["message"], "because");
    let message = format!("back-off 10s restarting failed container=a pod=p_ns({})", bench.uid());
    assert_eq!(container["state"]["waiting"]["message"], message.as_str());
    assert_eq!(bench.logs("a", |request| request.previous = true).await.expect("opens"), "attempt\n");
    // A new agent neither forgets the count nor the wait.
    bench.stop().await;
    bench.start().await;
    bench.set(&bench.pod(json!({"containers": [shell("a", script)]})));
    let looping = bench.until("in a crash loop", |status, _| is_looping(status)).await;
    let count = looping["containerStatuses"][0]["restartCount"].as_i64().expect("a number");
    assert!((1..=2).contains(&count), "{count}");
}

#[tokio::test]
async fn a_job_ends_as_its_containers_do() {
    let Some(mut bench) = bench().await else { return };
    let pod = json!({"restartPolicy": "Never", "containers": [shell("a", "exit 0"), shell("b", "exit 7")]});
    bench.set(&bench.pod(pod));
    let end = bench.until("ended", |status, terminated| status["phase"] == "Failed" && terminated).await;
    assert_eq!(end["containerStatuses"][0]["state"]["terminated"]["reason"], "Completed");
    assert_eq!(end["containerStatuses"][1]["state"]["terminated"]["exitCode"], 7);
    assert_eq!(end["containerStatuses"][1]["state"]["terminated"]["reason"], "Error");
    let nothing = bench.logs("a", |request| request.previous = true).await.expect_err("there was none");
    assert!(nothing.message().contains("previous terminated container"), "{nothing:?}");
}

#[tokio::test]
async fn what_cannot_start_says_why() {
    let Some(mut bench) = bench().await else { return };
    let never = json!({"name": "never", "image": "barque-test-none:1", "imagePullPolicy": "Never"});
    let pull = json!({"name": "pull", "image": "127.0.0.1:1/barque-test-none:1", "imagePullPolicy": "IfNotPresent"});
    let mut config = shell("config", "true");
    config["envFrom"] = json!([{"configMapRef": {"name": "gone"}}]);
    let start = json!({"name": "start", "command": ["/nothing/here"], "imagePullPolicy": "IfNotPresent"});
    bench.set(&bench.pod(json!({"containers": [never, pull, config, start]})));
    let reason = |status: &Value, index: usize| {
        status["containerStatuses"][index]["state"]["waiting"]["reason"].as_str().unwrap_or_default().to_owned()
    };
    let all = bench.until("all refused", |status, _| {
        reason(status, 0) == "ErrImageNeverPull"
            && reason(status, 1) == "ImagePullBackOff"
            && reason(status, 2) == "CreateContainerConfigError"
            && reason(status, 3) == "CrashLoopBackOff"
    });
    let status = all.await;
    let message = |index: usize| status["containerStatuses"][index]["state"]["waiting"]["message"].clone();
    assert_eq!(message(0), "Container image \"barque-test-none:1\" is not present with pull policy of Never");
    assert_eq!(message(2), r#"configmap "gone" not found"#);
    let last = &status["containerStatuses"][3]["lastState"]["terminated"];
    assert_eq!((&last["reason"], &last["exitCode"]), (&json!("StartError"), &json!(128)));
    bench.told("Failed", "Error: ErrImagePull").await;
}

#[tokio::test]
async fn an_image_can_be_a_volume() {
    let Some(mut bench) = bench().await else { return };
    let script = format!("test -x /image{BUSYBOX} && ! /bin/busybox touch /image/x && echo mounted; {WAIT}");
    let mut main = shell("a", &script);
    main["volumeMounts"] = json!([{"name": "i", "mountPath": "/image"}]);
    let volume = json!({"name": "i", "image": {"reference": IMAGE, "pullPolicy": "IfNotPresent"}});
    bench.set(&bench.pod(json!({"terminationGracePeriodSeconds": 1, "containers": [main], "volumes": [volume]})));
    bench.running().await;
    bench.log_line("a", "mounted").await;
}

#[tokio::test]
async fn parts_of_volumes_in_memory_belong_to_the_group() {
    if !nix::unistd::geteuid().is_root() {
        return barque_prerequisites::missing("root, to apply fsGroup");
    }
    let Some(mut bench) = bench().await else { return };
    let look = "/bin/busybox touch new && /bin/busybox stat -c '%n %a %g' . new && /bin/busybox stat -f -c %T .";
    let mut main = shell("a", &format!("cd /part && {look}; {WAIT}"));
    main["volumeMounts"] = json!([{"name": "m", "mountPath": "/part", "subPath": "a/b"}]);
    let context = json!({"runAsUser": 1001, "fsGroup": 123});
    let volumes = json!([{"name": "m", "emptyDir": {"medium": "Memory"}}]);
    let mut spec = json!({"terminationGracePeriodSeconds": 1, "containers": [main], "volumes": volumes});
    spec["securityContext"] = context;
    bench.set(&bench.pod(spec));
    bench.running().await;
    for line in [". 3777 123", "new 644 123", "tmpfs"] {
        bench.log_line("a", line).await;
    }
}

#[tokio::test]
async fn containers_leave_variables_and_wait_for_hooks() {
    let Some(mut bench) = bench().await else { return };
    let mut init = shell("i", "echo \"LEFT='here'\" > /v/env");
    let mut first = shell("a", WAIT);
    let hook = "/bin/busybox sleep 1; echo hooked > /v/state";
    first["lifecycle"] = json!({"postStart": {"exec": {"command": [BUSYBOX, "sh", "-c", hook]}}});
    let mut second = shell("b", &format!("read state < /v/state; echo \"$LEFT $state\"; {WAIT}"));
    let file = json!({"volumeName": "v", "path": "env", "key": "LEFT"});
    second["env"] = json!([{"name": "LEFT", "valueFrom": {"fileKeyRef": file}}]);
    for container in [&mut init, &mut first, &mut second] {
        container["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    }
    bench.set(&bench.pod(json!({"terminationGracePeriodSeconds": 1, "initContainers": [init],
        "containers": [first, second], "volumes": [{"name": "v", "emptyDir": {}}]})));
    bench.running().await;
    bench.log_line("b", "here hooked").await;
}

#[tokio::test]
async fn a_pod_that_keeps_too_much_is_evicted() {
    let Some(mut bench) = bench().await else { return };
    let mut greedy = shell("a", &format!("/bin/busybox dd if=/dev/zero of=/file bs=1M count=10; {WAIT}"));
    greedy["resources"] = json!({"limits": {"ephemeral-storage": "5Mi"}});
    bench.set(&bench.pod(json!({"terminationGracePeriodSeconds": 1, "containers": [greedy]})));
    let end = bench.until("evicted", |status, terminated| status["reason"] == "Evicted" && terminated).await;
    assert_eq!(end["phase"], "Failed");
    bench.told("Evicted", "Pod ephemeral local storage usage exceeds the total limit of containers 5Mi").await;
}

#[tokio::test]
async fn a_pod_waits_for_its_runtime() {
    let Some(mut bench) = bench().await else { return };
    let mut pod = bench.pod(json!({"runtimeClassName": "vm", "containers": [shell("a", WAIT)]}));
    bench.set(&pod);
    bench.told("FailedCreatePodSandBox", "RuntimeClass \"vm\" not found").await;
    pod.runtime_handler = Some("barque-test-none".to_owned());
    bench.set(&pod);
    bench.told("FailedCreatePodSandBox", "barque-test-none").await;
    assert!(bench.history.iter().all(|status| status["phase"] == "Pending"), "{:#?}", bench.history);
}

#[tokio::test]
async fn probes_decide_readiness_and_life() {
    let Some(mut bench) = bench().await else { return };
    let mut web = shell("web", "/bin/busybox httpd -f -p 8080 -h /");
    web["ports"] = json!([{"name": "http", "containerPort": 8080}]);
    web["readinessProbe"] = json!({"httpGet": {"path": "/bin/busybox", "port": "http"}, "periodSeconds": 1});
    web["startupProbe"] = json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1});
    let mut sick = shell("sick", WAIT);
    sick["livenessProbe"] = json!({"exec": {"command": [BUSYBOX, "false"]}, "periodSeconds": 1, "failureThreshold": 1});
    bench.set(&bench.pod(json!({"terminationGracePeriodSeconds": 1, "containers": [web, sick]})));
    bench
        .until("ready and restarted", |status, _| {
            let restarts = status["containerStatuses"][1]["restartCount"].as_i64();
            status["containerStatuses"][0]["ready"] == true && restarts >= Some(1)
        })
        .await;
    bench.told("Killing", "Container sick failed liveness probe, will be restarted").await;
    bench.told("Unhealthy", "Liveness probe failed: ").await;
}

/// Keeps out connections that miss servers which listen on localhost only.
#[tokio::test]
async fn ports_are_forwarded_from_within_the_pod() {
    if !nix::unistd::geteuid().is_root() {
        return barque_prerequisites::missing("root, to enter a Pod's network namespace");
    }
    let Some(mut bench) = bench().await else { return };
    let mut web = shell("web", "/bin/busybox httpd -f -p 127.0.0.1:8080 -h /");
    let look = [BUSYBOX, "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8080/bin/busybox"];
    web["readinessProbe"] = json!({"exec": {"command": look}, "periodSeconds": 1});
    bench.set(&bench.pod(json!({"terminationGracePeriodSeconds": 1, "containers": [web]})));
    bench.running().await;
    let answer = tokio::time::timeout(PATIENCE, bench.ask(8080)).await.expect("in time").expect("connects");
    assert!(answer.contains("404 Not Found"), "{answer}");
    let refused = bench.ask(8081).await.expect_err("nobody listens there");
    assert!(refused.message().contains("127.0.0.1:8081: "), "{refused}");
}

/// Keeps out exit codes that `kubectl run -i` takes for a failure to attach.
#[tokio::test]
async fn being_attached_ends_well_whatever_the_container_does() {
    let Some(mut bench) = bench().await else { return };
    let mut main = shell("a", "read line; echo got $line; exit 7");
    main["stdin"] = json!(true);
    bench.set(&bench.pod(json!({"restartPolicy": "Never", "containers": [main]})));
    bench.running().await;
    let start = ExecStart { uid: bench.uid(), container: "a".into(), attach: true, ..ExecStart::default() };
    let start = ExecStart { stdin: true, stdout: true, stderr: true, ..start };
    let typed = ExecInput { kind: Some(exec_input::Kind::Stdin("this\n".into())) };
    let input = futures::stream::iter([Ok(typed)]).chain(futures::stream::pending());
    let output = Arc::clone(&bench.node().runtime).exec(start, Box::pin(input)).await.expect("attaches");
    let said = output.map(|message| message.expect("no failure").kind.expect("a kind")).collect::<Vec<_>>();
    let said = tokio::time::timeout(PATIENCE, said).await.expect("ends");
    assert_eq!(said, [exec_output::Kind::Stdout("got this\n".into()), exec_output::Kind::ExitCode(0)]);
    let end = bench.until("ended", |status, terminated| status["phase"] == "Failed" && terminated).await;
    assert_eq!(end["containerStatuses"][0]["state"]["terminated"]["exitCode"], 7);
}

/// Keeps out a success that is reported when the input ends, while the process still runs.
#[tokio::test]
async fn an_exec_ends_with_its_process_and_not_with_its_input() {
    let Some(mut bench) = bench().await else { return };
    bench.set(&bench.pod(json!({"terminationGracePeriodSeconds": 1, "containers": [shell("a", WAIT)]})));
    bench.running().await;
    for (tty, stdout) in [(true, true), (false, false)] {
        let command = [BUSYBOX, "sh", "-c", "read code; /bin/busybox sleep 0.3; exit $code"].map(str::to_owned).into();
        let start = ExecStart { uid: bench.uid(), container: "a".into(), command, ..ExecStart::default() };
        let start = ExecStart { stdin: true, stdout, tty, ..start };
        let input = futures::stream::iter([Ok(ExecInput { kind: Some(exec_input::Kind::Stdin("3\n".into())) })]);
        let output = Arc::clone(&bench.node().runtime).exec(start, Box::pin(input)).await.expect("starts");
        let all = output.map(|message| message.expect("no failure").kind.expect("a kind")).collect::<Vec<_>>();
        let all = tokio::time::timeout(PATIENCE, all).await.expect("ends");
        assert_eq!(all.last(), Some(&exec_output::Kind::ExitCode(3)), "tty: {tty}");
    }
}

#[tokio::test]
async fn containers_that_nobody_assigned_go_only_after_a_complete_order() {
    let Some(mut bench) = bench().await else { return };
    bench.set(&bench.pod(json!({"terminationGracePeriodSeconds": 2, "containers": [shell("a", WAIT)]})));
    bench.running().await;
    bench.stop().await;
    bench.start().await;
    assert_eq!(bench.containers().await, 2, "a start alone removes nothing");
    Arc::clone(&bench.node().runtime).update("n", Update { changes: vec![], assigned: Some([].into()) });
    bench.no_containers().await;
}

/// Keeps out Pods that are started again, and lose their files, because a removal
/// of what was there before is still under way.
#[tokio::test]
async fn a_pod_that_is_assigned_again_begins_when_its_old_containers_are_gone() {
    let Some(mut bench) = bench().await else { return };
    let stubborn = "trap 'echo told' TERM; echo trapped; while true; do /bin/busybox sleep 0.2; done";
    let pod = bench.pod(json!({"terminationGracePeriodSeconds": 15, "containers": [shell("a", stubborn)]}));
    bench.set(&pod);
    let before = bench.running().await;
    bench.log_line("a", "trapped").await;
    bench.stop().await;
    bench.start().await;
    Arc::clone(&bench.node().runtime).update("n", Update { changes: vec![], assigned: Some([].into()) });
    bench.log_line("a", "told").await;
    bench.set(&pod);
    let after = bench.running().await;
    assert_ne!(id(&after, 0), id(&before, 0));
    assert_eq!(after["containerStatuses"][0]["restartCount"], 0);
}

/// What a drill does to masters in containers, and undoes. Keeps out masters that
/// come back with another address than the others know.
#[tokio::test]
async fn containers_are_hit_and_come_back_as_they_were() {
    let Some(bench) = bench().await else { return };
    let docker = engine::connect(DEFAULT_DOCKER_SOCKET).await.expect("connects");
    let engine = Engine { docker: docker.clone(), data_dir: bench.dir.path().to_owned(), world: World::system() };
    let (name, subnet) = (bench.cluster.clone(), format!("10.214.{}", std::process::id() % 250));
    let network = json!({"Name": name, "IPAM": {"Config": [{"Subnet": format!("{subnet}.0/24")}]}});
    docker.create_network(serde_json::from_value(network).expect("a network")).await.expect("is made");
    let address = format!("{subnet}.77");
    let body = json!({
        "Image": IMAGE, "Cmd": [BUSYBOX, "sleep", "600"],
        "Labels": {(labels::CLUSTER): name, (labels::UID): bench.uid()},
        "HostConfig": {"NetworkMode": name},
        "NetworkingConfig": {"EndpointsConfig": {(name.clone()): {"IPAMConfig": {"IPv4Address": address}}}},
    });
    let made = engine.create(&name, serde_json::from_value(body).expect("a container")).await;
    // In a task of its own, so that the network goes whatever happens.
    let outcome = tokio::spawn(hit_and_heal(docker.clone(), name.clone(), address)).await;
    engine.remove(&name).await.expect("is removed");
    docker.remove_network(&name).await.expect("is removed");
    made.expect("is made");
    outcome.expect("comes back");
}

async fn hit_and_heal(docker: Docker, name: String, address: String) {
    let look = || async {
        let inspect = docker.inspect_container(&name, None).await.expect("is there");
        let state = inspect.state.and_then(|state| state.status).expect("has a state").to_string();
        let networks = inspect.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
        (state, networks.get(&name).and_then(|endpoint| endpoint.ip_address.clone()))
    };
    let whole = ("running".to_owned(), Some(address));
    let containers = Containers::open(DEFAULT_DOCKER_SOCKET).await.expect("connects");
    containers.start(&name).await.expect("starts");
    assert_eq!(look().await, whole);
    let found = containers.running().await.expect("answers");
    assert!(found.iter().any(|container| container.name == name), "{found:?}");

    let settings = containers.settings(&name).await.expect("answers");
    assert!(settings.has_cable() && !settings.vanishes, "{settings:?}");
    containers.disconnect(&name, &settings).await.expect("is cut off");
    assert_eq!(look().await, ("running".to_owned(), None));
    containers.connect(&name, &settings).await.expect("is connected");
    containers.connect(&name, &settings).await.expect("is connected already");
    assert_eq!(look().await, whole);

    containers.pause(&name).await.expect("stands still");
    assert_eq!(look().await.0, "paused");
    containers.unpause(&name).await.expect("goes on");

    containers.signal(&name, "SIGKILL").await.expect("is killed");
    assert_eq!(look().await.0, "exited");
    let ago = containers.ended_ago(&name).await.expect("answers");
    assert!(ago > Duration::ZERO && ago < PATIENCE, "{ago:?}");
    containers.start(&name).await.expect("starts again");
    assert_eq!(look().await, whole);
}
