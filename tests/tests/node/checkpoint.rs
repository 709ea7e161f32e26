//! The agent remembers what Docker forgets: each fault meets one Pod in each phase of life.

use barque_tests::hosts::Daemon;
use futures::future::join_all;

use super::*;

/// A directory that survives reboots; `/host` in Pods.
const DIR: &str = "/var/lib/kubelet/test";
const PASSWORD: &str = "open-sesame!";
const PHASES: [&str; 8] =
    ["waiting", "initializing", "running", "crashing", "job", "succeeded", "failed", "terminating"];
const IDLE: &str = "sleep 3600 & wait";
const PRUNE: &str = "docker container prune --force";

fn main_of(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

/// A Pod in each of [`PHASES`]. Each start of a container `main` adds a line to `DIR/POD`.
struct Pods<'a> {
    node: &'a Node,
    fault: &'static str,
    /// The ended Pods before the fault.
    ended: Vec<Value>,
}

impl<'a> Pods<'a> {
    fn name(&self, phase: &str) -> String {
        format!("{}-{phase}", self.fault)
    }

    fn definition(&self, phase: &str) -> Value {
        let released = format!("[ -e /host/{} ]", self.fault);
        let blocks = format!("until {released}; do sleep 1; done");
        let (policy, init, main) = match phase {
            "initializing" => ("Always", Some(blocks), IDLE.to_owned()),
            "running" => ("OnFailure", Some("true".to_owned()), IDLE.to_owned()),
            "crashing" => ("Always", None, format!("[ $(wc -l </host/$HOSTNAME) -gt 2 ] || exit 3; {IDLE}")),
            "job" => ("Never", Some("true".to_owned()), blocks),
            "succeeded" => ("OnFailure", None, "echo done >/dev/termination-log".to_owned()),
            "failed" => ("Never", None, "exit 3".to_owned()),
            "terminating" => {
                ("Always", None, format!("trap 'trap exit TERM; echo >/host/$HOSTNAME.term' TERM; {blocks}"))
            }
            _ => ("Always", None, IDLE.to_owned()),
        };
        let mounted = |name: &str, script: &str| {
            let mut container = container(name, &format!("trap 'exit 1' TERM; {script}"));
            container["volumeMounts"] = json!([{"name": "host", "mountPath": "/host"}]);
            container
        };
        let record = "echo $password $(cat /var/run/secrets/kubernetes.io/serviceaccount/token) >>/host/$HOSTNAME";
        let mut main = mounted("main", &format!("{record}; {main}"));
        main["envFrom"] = json!([{"secretRef": {"name": "password"}}]);
        if phase == "waiting" {
            main["envFrom"].as_array_mut().unwrap().push(json!({"configMapRef": {"name": self.fault}}));
        }
        let spec = json!({"restartPolicy": policy, "initContainers": init.map(|script| [mounted("init", &script)]),
            "volumes": [{"name": "host", "hostPath": {"path": DIR, "type": "DirectoryOrCreate"}}]});
        pod(&self.name(phase), "", spec, main)
    }

    async fn start(node: &'a Node, fault: &'static str) -> Self {
        let mut pods = Self { node, fault, ended: Vec::new() };
        for phase in PHASES {
            node.create(&pods.definition(phase)).await;
        }
        for phase in ["terminating", "running", "job"] {
            node.wait(&pods.name(phase), "is ready", is_ready).await;
            pods.has_run(phase, 1).await;
        }
        for (name, phase) in [("succeeded", "Succeeded"), ("failed", "Failed")] {
            pods.ended.push(node.phase(&pods.name(name), phase).await);
        }
        let terminating = pods.name("terminating");
        let path = format!("{NAMESPACE}/pods/{terminating}?gracePeriodSeconds=600");
        let _ = node.client().delete(&path).await.unwrap().expect(200);
        node.until(&format!("test -e {DIR}/{terminating}.term")).await;
        let initializes = |pod: &Value| pod["status"]["initContainerStatuses"][0]["state"]["running"].is_object();
        node.wait(&pods.name("initializing"), "initializes", initializes).await;
        node.wait(&pods.name("crashing"), "has crashed", |pod| main_of(pod)["restartCount"].as_u64() > Some(0)).await;
        pods.has_run("crashing", 2).await;
        pods
    }

    /// Waits until a Pod's container has started so often with its Secret and a token.
    async fn has_run(&self, phase: &str, times: u32) {
        self.node.until(&format!("test $(grep -c '^{PASSWORD} eyJ' {DIR}/{}) -ge {times}", self.name(phase))).await;
    }

    /// Lets the Pods go on, checks where they arrive, and deletes them.
    async fn finish(self, job: &str) {
        let node = self.node;
        node.phase(&self.name("job"), job).await;
        node.sh(&format!("touch {DIR}/{}", self.fault)).await.ok();
        node.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": self.fault}})).await;
        for (phase, restarts) in [("waiting", 0..=0), ("initializing", 0..=0), ("running", 1..=1), ("crashing", 2..=3)]
        {
            let counted = |pod: &Value| main_of(pod)["restartCount"].as_u64().is_some_and(|n| restarts.contains(&n));
            let pod = node.wait(&self.name(phase), "recovers", |pod| is_ready(pod) && counted(pod)).await;
            assert_eq!(main_of(&pod)["lastState"]["terminated"].is_object(), !restarts.contains(&0), "{pod}");
        }
        node.wait(&self.name("terminating"), "is gone", |status| status["code"] == 404).await;
        for before in &self.ended {
            let after = node.get(before["metadata"]["name"].as_str().unwrap()).await;
            for field in ["phase", "startTime", "containerStatuses"] {
                assert_eq!(after["status"][field], before["status"][field], "after {}", self.fault);
            }
        }
        for name in ["job", "succeeded", "failed", "terminating"].map(|phase| self.name(phase)) {
            assert_eq!(node.sh(&format!("wc -l <{DIR}/{name}")).await.ok().trim(), "1", "{name} ran again");
        }
        let _ = node.client().delete(&format!("{NAMESPACE}/pods")).await.unwrap().expect(200);
    }
}

/// A shell expression for the ids of a Pod's running containers of that name.
fn ids(pod: &str, container: &str) -> String {
    format!("$(docker ps -q -f label=barque.io/pod={pod} -f label=barque.io/container={container})")
}

async fn start_master(node: &Node) {
    node.hosts.start(HOST, Daemon::Master);
    node.hosts.master_ready(HOST).await;
}

async fn prune_and_agent_restart_without_masters(node: &Node) {
    let pods = Pods::start(node, "prune").await;
    node.sh(PRUNE).await.ok();
    let logs = node.kubectl().run("logs prune-succeeded").await.fails();
    assert!(logs.contains("it was removed"), "{logs}");
    node.hosts.kill(HOST, Daemon::Master).await;
    node.hosts.stop(HOST, Daemon::Agent).await;
    // The job ends and is pruned while nobody watches.
    let (running, job) = (ids("prune-running", "main"), ids("prune-job", "main"));
    node.sh(&format!("docker rm -f {running}; job={job}; touch {DIR}/prune; docker wait $job; {PRUNE}")).await.ok();
    node.hosts.start(HOST, Daemon::Agent);
    pods.has_run("running", 2).await;
    start_master(node).await;
    pods.finish("Succeeded").await;
    let logged = node.warnings("prune-failed", "container failed");
    assert_eq!(logged, ["container=main exit_code=3 reason=Error restarts=0"], "once, by the first agent");
    assert!(node.warnings("prune-succeeded", "container failed").is_empty());
}

async fn sandbox_loss(node: &Node) {
    let pods = Pods::start(node, "sandbox").await;
    let containers = PHASES.map(|phase| ids(&pods.name(phase), "POD")).join(" ");
    node.sh(&format!("echo {containers} | xargs -r docker rm -f; {}", end_namespaces("*"))).await.ok();
    pods.finish("Failed").await;
}

async fn engine_restart(node: &Node) {
    let pods = Pods::start(node, "engine").await;
    node.sh("pid=$(cat /run/docker.pid); kill $pid; while kill -0 $pid; do sleep 0.2; done").await.ok();
    node.wait("engine-running", "is not ready", |pod| !is_ready(pod)).await;
    node.hosts.bed().start_docker(HOST).unwrap();
    pods.finish("Failed").await;
}

async fn reboot_without_masters(node: &Node) {
    let pods = Pods::start(node, "reboot").await;
    node.hosts.bed().power_off(HOST).unwrap();
    node.hosts.bed().boot(HOST).unwrap();
    let token = format!("$(cut -d' ' -f2 {DIR}/reboot-running)");
    let patterns = format!("-e {PASSWORD} -e $(printf {PASSWORD} | base64) -e {token}");
    node.sh(&format!("{PRUNE}; ! grep -rlF {patterns} /var/lib/barque-agent")).await.ok();
    node.hosts.start(HOST, Daemon::Agent);
    pods.has_run("running", 2).await;
    start_master(node).await;
    pods.finish("Failed").await;
}

#[tokio::test]
async fn pods_in_every_phase_survive_prune_sandbox_loss_engine_restart_and_reboot() {
    let Some(node) = Node::launch("").await else { return };
    let data = json!({"password": PASSWORD});
    node.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "password"}, "stringData": data}))
        .await;
    prune_and_agent_restart_without_masters(&node).await;
    sandbox_loss(&node).await;
    engine_restart(&node).await;
    reboot_without_masters(&node).await;
}

#[tokio::test]
async fn readiness_follows_processes_probes_and_gates_while_the_engine_hangs() {
    let Some(node) = Node::launch("").await else { return };
    let gate = "example.com/gate";
    node.create(&pod("gated", IDLE, json!({"readinessGates": [{"conditionType": gate}]}), json!({}))).await;
    let probe = json!({"readinessProbe": {"httpGet": {"path": "/group", "port": 80}, "periodSeconds": 1, "timeoutSeconds": 30}});
    let exec = json!({"livenessProbe": {"exec": {"command": ["true"]}, "periodSeconds": 2, "timeoutSeconds": 5}});
    let pods = [("dying", json!({})), ("probed", probe), ("healthy", exec)]
        .map(|(name, patch)| pod(name, "exec httpd -f -h /etc", json!({}), patch));
    join_all(pods.iter().map(|pod| node.run(pod))).await;
    node.phase("gated", "Running").await;

    let set_gate = async |status: &str| {
        let patch = json!({"status": {"conditions": [{"type": gate, "status": status}]}});
        let path = format!("{NAMESPACE}/pods/gated/status");
        let _ = node.client().patch(&path, "strategic-merge", &patch).await.unwrap().expect(200);
    };
    for status in ["True", "False"].repeat(20) {
        set_gate(status).await;
        assert_eq!(condition(&node.get("gated").await, gate)["status"], status);
    }
    node.wait("gated", "is not ready", |pod| !is_ready(pod)).await;

    let [dying, probed] =
        ["dying", "probed"].map(|pod| format!("$(docker inspect -f '{{{{.State.Pid}}}}' {})", ids(pod, "main")));
    node.sh(&format!("pid={dying}; echo {probed} >/run/probed; kill -STOP $(cat /run/docker.pid); kill -KILL $pid"))
        .await
        .ok();
    node.wait("dying", "is not ready", |pod| !is_ready(pod)).await;
    node.sh("rm /proc/$(cat /run/probed)/root/etc/group").await.ok();
    node.wait("probed", "is not ready", |pod| !is_ready(pod)).await;
    set_gate("True").await;
    node.wait("gated", "is ready", is_ready).await;
    let is_down = |node: &Value| condition(node, "Ready")["message"] == "container runtime is down";
    node.wait_at(&format!("/api/v1/nodes/{HOST}"), "reports its engine", is_down).await;

    node.sh("kill -CONT $(cat /run/docker.pid)").await.ok();
    node.wait("dying", "has restarted", |pod| is_ready(pod) && main_of(pod)["restartCount"] == 1).await;
    node.hosts.node_ready(HOST).await;
    let healthy = node.get("healthy").await;
    assert!(is_ready(&healthy) && main_of(&healthy)["restartCount"] == 0, "{healthy}");
}
