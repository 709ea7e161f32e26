//! Clients that others wrote, unmodified and at their default settings:
//! the newest `kubectl`, Helm, Kubernetes' Python client, an operator on Kopf,
//! one on controller-runtime, Terraform's provider, and the Java client fabric8.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use barque_tests::kubectl::{self, Kubectl};
use barque_tests::wait::eventually_by_command;
use barque_tests::{Client, Cluster, Member, Options, Suite, eventually, process, skip_unless, tools};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use crate::balancer::Balancer;

/// How long one call of a client may take.
const CALL_DEADLINE: Duration = Duration::from_mins(4);

struct Called {
    success: bool,
    text: String,
}

async fn call(cluster: &Cluster, program: &Path, arguments: &[&str]) -> Called {
    let home = cluster.scratch().join("clients-home");
    std::fs::create_dir_all(&home).unwrap();
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("KUBECONFIG", cluster.kubeconfig())
        .env("HOME", &home)
        .env("HELM_CACHE_HOME", home.join("helm"));
    let output = process::run(command, b"", CALL_DEADLINE).await.unwrap_or_else(|error| panic!("{error}"));
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    Called { success: output.status.success(), text }
}

async fn ok(cluster: &Cluster, program: &Path, arguments: &[&str]) -> String {
    let called = call(cluster, program, arguments).await;
    assert!(called.success, "{} {}:\n{}", program.display(), arguments.join(" "), called.text);
    called.text
}

/// HAProxy, with every connection routed to the leader, so that its death breaks them all.
struct Failover {
    balancer: Balancer,
    leader: Member,
    /// Barque's kubeconfig, in which only the server's address differs.
    kubeconfig: PathBuf,
}

impl Failover {
    async fn prepare(cluster: &Cluster) -> Self {
        let leader = cluster.leader().await;
        let mut followers = cluster.masters();
        followers.retain(|master| master.name != leader.name);
        let balancer = Balancer::start(&tools::HAPROXY.path(), "haproxy.cfg", cluster, &followers).await;
        let original = std::fs::read_to_string(cluster.kubeconfig()).unwrap();
        let kubeconfig = cluster.scratch().join("balanced-kubeconfig");
        std::fs::write(&kubeconfig, original.replace(&cluster.access().server, &balancer.url)).unwrap();
        Self { balancer, leader, kubeconfig }
    }

    /// Returns once a linearizable read succeeds through the balancer again.
    async fn kill_leader(&self, cluster: &Cluster) {
        cluster.kill(&self.leader).await;
        let client = Client::at(cluster.access(), &self.balancer.url);
        eventually("another master serves", || async {
            let response = client.get("/api/v1/namespaces/default").await.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }

    async fn heal(self, cluster: &Cluster) {
        let restarted = cluster.restart(&self.leader.name).await;
        cluster.await_ready(&restarted).await;
    }
}

/// Runs a script of `tests/clients`, and kills the leader when the script asks for it.
async fn scenario(cluster: &Cluster, mut interpreter: Command, script: &str) {
    let namespace = cluster.namespace("scenario").await;
    let failover = Failover::prepare(cluster).await;
    interpreter.arg(barque_tests::workspace_root().join("tests/clients").join(script)).arg(&namespace);
    interpreter.env("KUBECONFIG", &failover.kubeconfig).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = interpreter.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next_line = async || tokio::time::timeout(CALL_DEADLINE, lines.next_line()).await.unwrap().unwrap();
    assert_eq!(next_line().await.as_deref(), Some("kill the leader"), "{script}");
    failover.kill_leader(cluster).await;
    child.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
    let verdict = next_line().await;
    failover.heal(cluster).await;
    assert_eq!(verdict.as_deref(), Some("all good"), "{script}");
}

/// One cluster for all of them: each works in namespaces of its own.
#[tokio::test(flavor = "multi_thread")]
async fn foreign_clients() {
    // Before the cluster starts, because a download can take minutes.
    let [has_python, has_haproxy, has_helm, has_newest, has_tofu, has_argocd] =
        [tools::PYTHON_CURRENT, tools::HAPROXY, tools::HELM, tools::KUBECTL, tools::TOFU, tools::ARGOCD]
            .map(|tool| tool.available());
    let cluster = Cluster::start(Options::simulated(3)).await;
    cluster.await_nodes(3).await;
    let mut suite = Suite::new();
    crate::kube_rs::cases(&mut suite, &cluster).await;
    if has_helm {
        suite.case("helm: install, upgrade, rollback, uninstall", helm(&cluster)).await;
    }
    if has_newest {
        suite.case("the newest kubectl", newest_kubectl(&cluster)).await;
    }
    if has_tofu {
        suite.case("Terraform's provider", terraforms_provider(&cluster)).await;
    }
    if has_argocd {
        suite.case("an operator on controller-runtime", an_operator_on_controller_runtime(&cluster)).await;
    }
    // Last, because a failure can leave a master dead.
    if has_python && has_haproxy {
        suite.case("Kubernetes' Python client", python(&cluster)).await;
        suite.case("an operator written with Kopf", operator(&cluster)).await;
    }
    suite.finish();
}

#[tokio::test(flavor = "multi_thread")]
async fn fabric8_survives_the_leaders_death() {
    if !(tools::FABRIC8.available() && tools::HAPROXY.available()) {
        return;
    }
    let cluster = Cluster::start(Options::simulated(1)).await;
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp"]).arg(tools::FABRIC8.path().join("*"));
    scenario(&cluster, java, "Scenario.java").await;
}

/// OpenTofu runs the provider. A plan after each step has to be empty: the
/// server gives back what it was given, with the defaults that the provider
/// expects.
async fn terraforms_provider(cluster: &Cluster) {
    skip_unless!(kubectl::available(), "kubectl");
    let namespace = barque_tests::unique("yard");
    let k = Kubectl::new(cluster).namespace(&namespace);
    k.apply(SHIPS).await;
    k.ok("wait --for=condition=Established crd/ships.fleet.example.com --timeout=60s").await;
    let module = cluster.scratch().join("terraform");
    std::fs::create_dir(&module).unwrap();
    std::fs::copy(barque_tests::workspace_root().join("tests/clients/terraform/main.tf"), module.join("main.tf"))
        .unwrap();
    let tofu = async |line: &str| {
        let directory = format!("-chdir={}", module.display());
        let words: Vec<&str> = [directory.as_str()].into_iter().chain(line.split(' ')).chain(["-no-color"]).collect();
        ok(cluster, &tools::TOFU.path(), &words).await
    };
    tofu(&format!("init -plugin-dir={}", tools::directory().join("tofu/plugins").display())).await;
    for replicas in [2, 3] {
        let variables = json!({"kubeconfig": cluster.kubeconfig(), "namespace": namespace, "replicas": replicas});
        std::fs::write(module.join("terraform.tfvars.json"), variables.to_string()).unwrap();
        tofu("apply -auto-approve").await;
        tofu("plan -detailed-exitcode").await;
        assert_eq!(k.ok("get deployment crane -o jsonpath={.status.updatedReplicas}").await, replicas.to_string());
        assert_eq!(k.ok("get ship docked -o jsonpath={.spec.cargo}").await, format!("{replicas} cranes"));
    }
    tofu("destroy -auto-approve").await;
    assert_eq!(k.ok(&format!("get namespace {namespace} --ignore-not-found")).await, "");
}

/// Argo CD's controller of `ApplicationSet`s is built on controller-runtime:
/// informers, a cached client, owner references, status and events.
async fn an_operator_on_controller_runtime(cluster: &Cluster) {
    skip_unless!(kubectl::available(), "kubectl");
    let namespace = cluster.namespace("argocd").await;
    let k = Kubectl::new(cluster).namespace(&namespace);
    k.apply(include_str!("../clients/argocd/definitions.yaml")).await;
    let definitions = "applicationsets.argoproj.io applications.argoproj.io appprojects.argoproj.io";
    k.ok(&format!("wait --for=condition=Established crd {definitions} --timeout=60s")).await;
    k.apply(include_str!("../clients/argocd/objects.yaml")).await;
    let mut operator = Command::new(tools::ARGOCD.path())
        .args(["--namespace", &namespace, "--loglevel", "warn"])
        .args(["metrics", "probe", "webhook"].map(|port| format!("--{port}-addr=127.0.0.1:0")))
        .env("ARGOCD_BINARY_NAME", "argocd-applicationset-controller")
        .env("KUBECONFIG", cluster.kubeconfig())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let shows = async |what: &str, line: &str, wanted: &str| {
        eventually_by_command(what, || async {
            let found = k.ok(line).await;
            if found == wanted { Ok(()) } else { Err(found) }
        })
        .await;
    };
    let paths = "get applications -o jsonpath={.items[*].spec.source.path}";
    shows("each harbour has an application", paths, "kiel riga").await;
    k.ok("wait --for=condition=ResourcesUpToDate applicationset/harbours --timeout=60s").await;
    let events = "get events --field-selector reason=created -o jsonpath={.items[*].involvedObject.name}";
    shows("the operator tells what it does", events, "harbours harbours").await;
    k.ok(r#"patch application kiel --type=merge -p {"spec":{"source":{"path":"elsewhere"}}}"#).await;
    shows("what others change is put back", paths, "kiel riga").await;
    let change = r#"[{"op":"replace","path":"/spec/generators/0/list/elements/1/harbour","value":"oslo"}]"#;
    k.ok(&format!("patch applicationset harbours --type=json -p {change}")).await;
    shows("applications follow their set", paths, "kiel oslo").await;
    assert!(operator.try_wait().unwrap().is_none(), "the operator has given up");
    operator.kill().await.unwrap();
    k.ok("delete applicationset harbours --timeout=60s").await;
    shows("applications go with their owner", paths, "").await;
}

async fn python(cluster: &Cluster) {
    let mut python = Command::new(tools::PYTHON_CURRENT.path());
    // Otherwise `operator.py` beside the script would hide the standard module.
    python.arg("-I");
    scenario(cluster, python, "scenario.py").await;
}

/// What its users expect of an operator: objects follow a custom resource, its
/// status is told, and nothing is left when it goes.
async fn operator(cluster: &Cluster) {
    skip_unless!(kubectl::available(), "kubectl");
    let namespace = cluster.namespace("fleet").await;
    let failover = Failover::prepare(cluster).await;
    let k = Kubectl::with_kubeconfig(&failover.kubeconfig, cluster.scratch()).namespace(&namespace);
    k.apply(SHIPS).await;
    k.ok("wait --for=condition=Established crd/ships.fleet.example.com --timeout=60s").await;
    k.ok("create configmap register").await;
    k.apply("apiVersion: fleet.example.com/v1\nkind: Ship\nmetadata: {name: early}\nspec: {cargo: salt}\n").await;
    let script = barque_tests::workspace_root().join("tests/clients/operator.py");
    let mut command = Command::new(tools::PYTHON_CURRENT.path());
    command
        .args(["-m", "kopf", "run", "--standalone", "--quiet", "-n", &namespace])
        .arg(&script)
        .env("KUBECONFIG", &failover.kubeconfig)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .kill_on_drop(true);
    let mut operator = command.spawn().unwrap();
    let data = async |name: &str, field: &str| {
        k.run(&format!("get configmap {name} -o jsonpath={{.data.{field}}}")).await.stdout
    };
    let holds = async |what: &str, name: &str, field: &str, wanted: &str| {
        eventually_by_command(what, || async {
            let found = data(name, field).await;
            if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    };
    // One that was there before the operator, and one that comes later.
    holds("the first ship has its manifest", "early-manifest", "cargo", "salt").await;
    k.apply("apiVersion: fleet.example.com/v1\nkind: Ship\nmetadata: {name: late}\nspec: {cargo: tar}\n").await;
    holds("the second ship is registered", "register", "late", "at sea").await;
    k.ok("wait --for=jsonpath={.status.created.manifest}=late-manifest ship/late --timeout=60s").await;
    eventually_by_command("the operator tells what it does", || async {
        let events = k.ok("get events --field-selector involvedObject.kind=Ship,reason=Registered -o name").await;
        if events.lines().count() == 2 { Ok(()) } else { Err(events) }
    })
    .await;
    failover.kill_leader(cluster).await;
    k.args(&["patch", "ship", "late", "--type=merge", "-p", r#"{"spec":{"cargo":"tea"}}"#]).await.ok();
    holds("the manifest follows the cargo", "late-manifest", "cargo", "tea").await;
    k.ok("wait --for=jsonpath={.status.cargo}=tea ship/late --timeout=60s").await;
    let finalizers = k.ok("get ship late -o jsonpath={.metadata.finalizers[0]}").await;
    assert_eq!(finalizers, "fleet.example.com/operator");
    k.ok("delete ship late --timeout=60s").await;
    holds("the ship is struck off", "register", "late", "").await;
    k.ok("wait --for=delete configmap/late-manifest --timeout=60s").await;
    assert!(operator.try_wait().unwrap().is_none(), "the operator has given up");
    operator.kill().await.unwrap();
    // Without it nobody takes the finalizer away.
    k.ok("delete ship early --wait=false").await;
    assert_ne!(k.ok("get ship early -o jsonpath={.metadata.deletionTimestamp}").await, "");
    k.args(&["patch", "ship", "early", "--type=merge", "-p", r#"{"metadata":{"finalizers":null}}"#]).await.ok();
    k.ok("wait --for=delete ship/early --timeout=60s").await;
    failover.heal(cluster).await;
}

const SHIPS: &str = r"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ships.fleet.example.com}
spec:
  group: fleet.example.com
  scope: Namespaced
  names: {plural: ships, singular: ship, kind: Ship, listKind: ShipList}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, properties: {cargo: {type: string}}}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
";

async fn helm(cluster: &Cluster) {
    let helm = tools::HELM.path();
    let namespace = cluster.namespace("helm").await;
    let chart = barque_tests::data("chart").display().to_string();
    let run = async |line: &str| {
        let mut arguments: Vec<&str> = line.split_whitespace().collect();
        arguments.extend(["--namespace", &namespace]);
        ok(cluster, &helm, &arguments).await
    };
    let kubectl = Kubectl::new(cluster).namespace(&namespace);
    let installed = run(&format!("install bay {chart} --wait --timeout 3m")).await;
    assert!(installed.contains("STATUS: deployed") && installed.contains("lies in the harbour"), "{installed}");
    assert_eq!(kubectl.ok("get berth bay -o jsonpath={.spec.length}/{.spec.side}").await, "20/port");
    let upgraded = run(&format!("upgrade bay {chart} --set replicas=3 --set greeting=moin --wait --timeout 3m")).await;
    assert!(upgraded.contains("REVISION: 2"), "{upgraded}");
    assert_eq!(kubectl.ok("get deployment bay -o jsonpath={.status.readyReplicas}").await, "3");
    assert_eq!(kubectl.ok("get configmap bay -o jsonpath={.data.greeting}").await, "moin");
    run("rollback bay 1 --wait --timeout 3m").await;
    assert_eq!(kubectl.ok("get configmap bay -o jsonpath={.data.greeting}").await, "hello");
    assert_eq!(kubectl.ok("get berth bay -o jsonpath={.spec.length}").await, "20");
    let history: Value = serde_json::from_str(&run("history bay -o json").await).unwrap();
    assert_eq!(history.as_array().unwrap().len(), 3, "{history}");
    run("uninstall bay --wait --timeout 3m").await;
    let left = kubectl.ok("get deploy,svc,ingress,hpa,pdb,cronjob,netpol,role,rolebinding -o name").await;
    assert_eq!(left, "");
}

/// What the stock `kubectl` of another release does is tested at length
/// elsewhere; this is about commands and kinds that only newer ones know, and
/// about one call of each command.
async fn newest_kubectl(cluster: &Cluster) {
    let namespace = cluster.namespace("newest").await;
    let k = Kubectl::new(cluster).program(&tools::KUBECTL.path()).namespace(&namespace);
    for line in [
        "create deployment web --image=barque-test/none:1 --replicas=2 --port=8080",
        "expose deployment web --port=80 --target-port=8080",
        "autoscale deployment web --min=1 --max=4 --cpu=80%",
        "create configmap c --from-literal=a=b",
        "create secret generic s --from-literal=a=b",
        "create serviceaccount robot",
        "create role reader --verb=get,list --resource=pods",
        "create rolebinding reads --role=reader --serviceaccount=NS:robot",
        "create quota few --hard=configmaps=10",
        "create job once --image=barque-test/none:1",
        "create cronjob nightly --image=barque-test/none:1 --schedule=0_3_*_*_*",
        "create ingress web --rule=example.com/*=web:80",
        "create poddisruptionbudget web --selector=app=web --min-available=1",
        "create token robot --duration=20m",
        "rollout status deployment/web --timeout=120s",
        "rollout history deployment/web",
        "set image deployment/web none=barque-test/none:1",
        "set env deployment/web A=B",
        "set resources deployment/web --requests=cpu=10m",
        "set serviceaccount deployment/web robot",
        "rollout restart deployment/web",
        "rollout status deployment/web --timeout=120s",
        "rollout undo deployment/web",
        "scale deployment/web --replicas=3",
        "wait --for=condition=Available deployment/web --timeout=120s",
        "get all,cm,secret,sa,role,rolebinding,quota,ingress,pdb,hpa,endpointslices",
        "describe deployment/web service/web quota/few role/reader ingress/web hpa/web pdb/web cronjob/nightly",
        "explain pods.spec.containers.resources",
        "explain horizontalpodautoscaler --api-version=autoscaling/v2 --recursive",
        "api-resources --verbs=list -o name",
        "api-versions",
        "cluster-info",
        "auth can-i create pods",
        "auth can-i --list",
        "auth whoami",
        "get events",
        "label deployment web tier=front",
        "annotate deployment web note=x",
        "get deployments.v1.apps -l tier=front -o wide",
        "patch deployment web --type=merge -p {\"spec\":{\"paused\":false}}",
        "get --raw /readyz",
        "get --raw /apis/apps/v1",
        "get pods --chunk-size=1",
        "delete cronjob/nightly job/once ingress/web hpa/web pdb/web quota/few",
    ] {
        let line = line.replace("NS", &namespace);
        let arguments: Vec<String> =
            line.split_whitespace().map(|word| word.replace("0_3_*_*_*", "0 3 * * *")).collect();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let printed = k.args(&arguments).await;
        assert!(!printed.stderr.contains("error"), "{line}: {}", printed.stderr);
        printed.ok();
    }
    let as_robot = format!("--as=system:serviceaccount:{namespace}:robot");
    assert_eq!(k.args(&["auth", "can-i", "list", "pods", &as_robot]).await.ok().trim(), "yes");
    assert_eq!(k.args(&["auth", "can-i", "delete", "pods", &as_robot]).await.fails(), "");
    let refused = k.args(&["get", "secrets", &as_robot]).await.fails();
    assert!(refused.contains("is forbidden: User \"system:serviceaccount"), "{refused}");
    let explained = k.ok("explain pods.spec.containers.image").await;
    assert!(explained.contains("FIELD: image <string>") && !explained.contains("<empty>"), "{explained}");
}
