//! Members come and go, leadership is handed over, zones and witnesses do
//! what they are for: through the commands of an operator, on processes.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use barque_tests::cluster::is_ready;
use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::load::Load;
use barque_tests::ports::PortRange;
use barque_tests::wait::eventually_by_command;
use barque_tests::{Client, Cluster, Member, Options, docker, eventually, process, skip_unless, wait, workspace_root};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::Instant;

const WRITERS: usize = 8;
/// Hand-overs under load.
const HAND_OVERS: usize = 12;
/// How long a command may take: some wait for all masters, one after another.
const PATIENCE: Duration = Duration::from_mins(10);

/// Runs the binary to its end.
async fn barque(arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(process::barque());
    // Where it remembers masters.
    command.args(arguments).env("XDG_CACHE_HOME", env!("CARGO_TARGET_TMPDIR"));
    let output = process::run(command, b"", PATIENCE).await?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() { Ok(out.into_owned()) } else { Err(err.into_owned()) }
}

/// `barque cluster ...` with a kubeconfig.
async fn operate(kubeconfig: &Path, arguments: &[&str]) -> Result<String, String> {
    let kubeconfig = kubeconfig.display().to_string();
    let mut all = vec!["cluster", "--kubeconfig", &kubeconfig];
    all.extend_from_slice(arguments);
    barque(&all).await
}

async fn status(kubeconfig: &Path) -> Result<Value, String> {
    let text = operate(kubeconfig, &["status", "-o", "json"]).await?;
    serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
}

fn member(status: &Value, name: &str) -> Value {
    let members = status["members"].as_array().unwrap();
    members.iter().find(|member| member["name"] == name).cloned().unwrap_or_default()
}

/// Removes a member as soon as that is possible: connections to others may be
/// lost for a moment.
async fn remove(kubeconfig: &Path, arguments: &[&str]) {
    eventually_by_command("a member is removed", || async {
        match operate(kubeconfig, &[&["remove"][..], arguments].concat()).await {
            // An earlier attempt got no answer, and had its effect.
            Err(error) if !error.contains("there is no member") => Err(error),
            _ => Ok(()),
        }
    })
    .await;
}

/// Waits until the status says what it should.
async fn await_status(kubeconfig: &Path, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually_by_command(what, || async {
        let status = status(kubeconfig).await?;
        if holds(&status) { Ok(status) } else { Err(format!("{status:#}")) }
    })
    .await
}

/// A master or an agent that the test starts itself.
struct Server {
    child: Child,
    log: PathBuf,
}

impl Server {
    fn start(arguments: &[&str], log: PathBuf) -> Self {
        Self::start_as("server", arguments, log)
    }

    fn start_as(what: &str, arguments: &[&str], log: PathBuf) -> Self {
        let file = std::fs::File::create(&log).unwrap();
        let child = std::process::Command::new(process::barque())
            .arg(what)
            .args(arguments)
            .args((what == "agent").then_some(barque_tests::hosts::NO_EVICTION))
            .stdin(Stdio::null())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap();
        Self { child, log }
    }

    /// Waits until it has ended by itself; gives what it printed.
    async fn ended(&mut self) -> String {
        let child = tokio::sync::Mutex::new(&mut self.child);
        eventually("a master ends", || async {
            let ended = child.lock().await.try_wait().unwrap();
            ended.map(drop).ok_or("it still runs")
        })
        .await;
        std::fs::read_to_string(&self.log).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let text = std::fs::read_to_string(&self.log).unwrap_or_default();
            eprintln!("----- {}\n{}", self.log.display(), &text[text.len().saturating_sub(6_000)..]);
        }
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = process::signal(self.child.id(), Signal::SIGKILL);
            let _ = self.child.wait();
        }
    }
}

fn configmap(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
}

/// Makes a Pod, and waits until it runs on a node that is Ready.
async fn run_pod(client: &Client, namespace: &str, name: &str) {
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
                     "spec": {"containers": [{"name": "c", "image": "i"}]}});
    eventually(&format!("Pod {name} runs"), || async {
        let made = client.post(&pods, &pod).await.map_err(|error| error.to_string())?;
        let found = client.get(&format!("{pods}/{name}")).await.map_err(|error| error.to_string())?.json();
        let Some(node) = found["spec"]["nodeName"].as_str() else { return Err(format!("{}: {found}", made.text())) };
        let node = client.get(&format!("/api/v1/nodes/{node}")).await.map_err(|error| error.to_string())?.json();
        if is_ready(&found) && is_ready(&node) { Ok(()) } else { Err(format!("{found} on {node}")) }
    })
    .await;
}

/// Planned hand-overs under load, to a named master and to anybody. Keeps out:
/// requests that fail or are left without an answer, acknowledged writes that
/// are lost, long gaps.
#[tokio::test(flavor = "multi_thread")]
async fn a_planned_hand_over_fails_no_request() {
    let cluster = Cluster::start(Options::simulated(2)).await;
    let kubeconfig = cluster.kubeconfig();
    let namespace = cluster.namespace("handover").await;
    let clients = cluster.clients();
    let load = Load::start(&clients, &namespace, WRITERS);
    load.progress(100).await;
    let mut gaps = Vec::new();
    for round in 0..HAND_OVERS {
        let before = cluster.leader().await;
        let _ = load.ledger.take_longest_gap();
        let heir = cluster.masters().into_iter().find(|master| master.name != before.name).unwrap();
        let order = if round % 3 == 2 { vec!["step-down"] } else { vec!["transfer-leader", &heir.name] };
        // On a busy machine the heir may not keep up for a moment, which is refused;
        // or there was an election, and somebody else steps down.
        eventually("leadership is handed over", || async {
            let leader = status(&kubeconfig).await?["leader"].as_str().ok_or("nobody leads")?.to_owned();
            let said = operate(&kubeconfig, &order).await?;
            let right = if round % 3 == 2 {
                said.trim() != format!("{leader} leads")
            } else {
                said.trim() == format!("{} leads", heir.name)
            };
            if right { Ok(()) } else { Err(format!("{leader} led; {said}")) }
        })
        .await;
        load.progress(60).await;
        gaps.push(load.ledger.take_longest_gap().as_millis());
        eventually("cluster.json knows the leader", || async {
            let (known, leader) = (cluster.leader().await.name, status(&kubeconfig).await?["leader"].clone());
            if leader == known.as_str() { Ok(()) } else { Err(format!("it is {leader}, not {known}")) }
        })
        .await;
    }
    // Nobody hands over to himself, nor to somebody who is not there.
    let leader = cluster.leader().await;
    let order = ["transfer-leader", &leader.name];
    eventually("the leader leads on", || operate(&kubeconfig, &order)).await;
    let refused = operate(&kubeconfig, &["transfer-leader", "m7"]).await.unwrap_err();
    assert!(refused.contains("there is no member \"m7\"; there are: m1, m2, m3"), "{refused}");
    let ledger = load.stop().await;
    gaps.sort_unstable();
    println!("{} writes, longest gaps by hand-over (ms): {gaps:?}", ledger.total());
    ledger.expect_flawless();
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let list = clients[0].get(&path).await.unwrap().expect(200).json();
    let present: std::collections::BTreeSet<_> =
        list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect();
    let acknowledged = ledger.acknowledged.lock().unwrap().clone();
    let lost: Vec<_> = acknowledged.values().filter(|name| !present.contains(name.as_str())).collect();
    assert!(lost.is_empty(), "lost: {lost:?}");

    // What an operator's own drill says. It fails if an answer was wrong, a Pod was
    // disturbed, or a round did not end.
    let (kubeconfig, dir) = (kubeconfig.display().to_string(), cluster.dir().display().to_string());
    let place = ["drill", "--kubeconfig", &kubeconfig, "--dir", &dir];
    let faults = ["--faults", "kill-leader,pause-follower,transfer", "--rounds", "1", "--lasts", "1000"];
    let load = ["--clients", "2", "--pods", "2", "--json"];
    let drill = [&place[..], &faults[..], &load[..]].concat();
    let mut report = barque(&drill).await;
    // As above, a hand-over may be refused on a busy machine.
    if report.as_ref().is_err_and(|said| said.contains("does not keep up") || said.contains("has caught up")) {
        eventually("the Pods of the first drill are gone", || async {
            let pods = clients[0].get("/api/v1/pods").await.map_err(|error| error.to_string())?.json();
            if pods["items"] == json!([]) { Ok(()) } else { Err(pods.to_string()) }
        })
        .await;
        report = barque(&drill).await;
    }
    let report: Value = serde_json::from_str(&report.unwrap()).unwrap();
    let expected = [("kill-leader", true), ("pause-follower", false), ("transfer", true)];
    for (index, (name, another_leads)) in expected.into_iter().enumerate() {
        let fault = &report["faults"][index];
        assert_eq!((&fault["fault"], &fault["unfinished"]), (&json!(name), &json!(0)), "{report:#}");
        assert_eq!(fault["detection"]["medianMs"].is_number(), another_leads, "{name}: {report:#}");
    }
}

/// The containers are stand-ins, so that the cluster feels nothing of it. Keeps
/// out masters that the drill leaves paused.
#[tokio::test(flavor = "multi_thread")]
async fn a_drill_slows_containers_down() {
    skip_unless!(docker::available().await, "Docker and busybox-static");
    let cluster = Cluster::start(Options::default()).await;
    let label = format!("barque-drill-{:08x}", rand::random::<u32>());
    let mut ids = Vec::new();
    for master in cluster.masters() {
        let mark = format!("{label}={}", master.name);
        let run = ["run", "--rm", "--detach", "--label", &mark, docker::IMAGE, "sleep", "600"];
        ids.push(docker::docker(&run).await.unwrap().trim().to_owned());
    }
    let kubeconfig = cluster.kubeconfig().display().to_string();
    let place = ["drill", "--kubeconfig", &kubeconfig, "--docker", &label];
    let what = ["--faults", "slow-leader", "--rounds", "1", "--clients", "2", "--json"];
    let report = barque(&[&place[..], &what[..]].concat()).await;
    let filter = format!("label={label}");
    let times = ["events", "--since", "30m", "--until", "0s", "--filter", &filter, "--filter", "event=pause"];
    let pauses = docker::docker(&times).await.unwrap();
    let containers = docker::inspect(ids.iter().map(String::as_str)).await;
    let all: Vec<&str> = ["rm", "--force"].into_iter().chain(ids.iter().map(String::as_str)).collect();
    docker::docker(&all).await.unwrap();
    report.unwrap();
    assert!(pauses.lines().count() > 1, "{pauses}");
    assert!(containers.len() == 3 && containers.values().all(|one| one.state == "running"), "{containers:?}");
}

/// One command for a new key; all masters restart meanwhile. Keeps out: data that
/// cannot be read afterwards, a former key that is still needed or is lost, and
/// keys that are told to whoever asks.
#[tokio::test(flavor = "multi_thread")]
async fn keys_are_rotated_by_one_command() {
    let cluster = Cluster::start(Options::default()).await;
    let kubeconfig = cluster.kubeconfig();
    let namespace = cluster.namespace("keys").await;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let _ = cluster.client().post(&path, &configmap("before")).await.unwrap().expect(201);
    let _ = cluster.client().post("/barque/v1/cluster/keys/own", &json!({})).await.unwrap().expect(403);
    let file = cluster.dir().join("pki/encryption.keys");
    let former = std::fs::read_to_string(&file).unwrap();

    let away = cluster.follower().await;
    cluster.kill(&away).await;
    let hint = format!("leave it out (--skip {})", away.name);
    eventually_by_command("only the dead one stands in the way", || async {
        let refused = operate(&kubeconfig, &["rotate-keys"]).await.unwrap_err();
        if refused.contains(&hint) { Ok(()) } else { Err(refused) }
    })
    .await;
    assert_eq!(std::fs::read_to_string(&file).unwrap(), former, "it was begun nevertheless");
    cluster.restart(&away.name).await;
    cluster.await_ready(&away).await;

    // The one that was away may lack something for a moment.
    let said = eventually_by_command("the keys are rotated", || operate(&kubeconfig, &["rotate-keys"])).await;
    assert!(said.contains("everything is encrypted with the new key"), "{said}");
    let new = std::fs::read_to_string(&file).unwrap();
    assert!(new.lines().count() == 1 && new != former, "{said}");
    assert_eq!(std::fs::read_to_string(file.with_extension("keys.former")).unwrap(), former);
    let master = cluster.follower().await;
    cluster.kill(&master).await;
    cluster.restart(&master.name).await;
    cluster.await_ready(&master).await;
    let _ = cluster.client_of(&master).get(&format!("{path}/before")).await.unwrap().expect(200);
}

/// Three runs of one command for another certificate authority; people make new
/// kubeconfigs in between, and their clients write. Keeps out: requests that fail,
/// agents that are waited for in vain, operators who lock themselves out, and keys
/// that are told to whoever asks.
#[tokio::test(flavor = "multi_thread")]
async fn the_authority_is_replaced_by_one_command() {
    let cluster = Cluster::start(Options::simulated(1)).await;
    let _ = cluster.client().post("/barque/v1/cluster/authority/own", &json!({})).await.unwrap().expect(403);
    // An agent that asks about its certificate each second.
    let agent = cluster.agents().remove(0);
    cluster.kill(&agent).await;
    let config = agent.data_dir.join("agent.yaml").display().to_string();
    let often = ["--config", &config, "--set", "certificateCheckSeconds=1"];
    let _agent = Server::start_as("agent", &often, cluster.scratch().join("agent.log"));

    let mut rounds = Vec::new();
    for end in [
        "masters, agents and witnesses trust the new CA",
        "masters, agents and witnesses have certificates from the new CA",
        "only the new CA is trusted",
    ] {
        rounds.push((cluster.namespace("authority").await, end));
    }
    // A copy: masters update the original.
    let former = cluster.scratch().join("former");
    std::fs::copy(cluster.kubeconfig(), &former).unwrap();
    let current = cluster.scratch().join("kubeconfig");
    let (pki, output) = (cluster.dir().join("pki"), current.display().to_string());
    let (dir, server) = (pki.display().to_string(), cluster.access().server.clone());
    let followed = cluster.scratch().join("followed");
    let path = followed.display().to_string();
    barque(&["certs", "kubeconfig", "--dir", &dir, "--server", &server, "--output", &path]).await.unwrap();
    for (round, (namespace, end)) in rounds.iter().enumerate() {
        barque(&["certs", "kubeconfig", "--dir", &dir, "--server", &server, "--output", &output]).await.unwrap();
        let access = Kubeconfig::read(&current).unwrap().access(None).unwrap();
        let masters = cluster.masters();
        let clients: Vec<_> =
            masters.iter().map(|master| Client::at(&access, master.url.as_deref().unwrap())).collect();
        let load = Load::paced(&clients, namespace, WRITERS);
        load.progress(20).await;
        if round == 1 {
            let refused = operate(&former, &["replace-authority"]).await.unwrap_err();
            assert!(refused.contains("your kubeconfig uses only the old CA"), "{refused}");
        }
        let said = operate(&current, &["replace-authority"]).await.unwrap();
        assert!(said.contains(*end), "{said}");
        load.progress(20).await;
        let ledger = load.stop().await;
        ledger.expect_flawless();
        crate::certificates::await_strict_verification(&cluster, &process::barque()).await;
    }
    assert_eq!(std::fs::read_to_string(pki.join("ca.crt")).unwrap().matches("BEGIN CERTIFICATE").count(), 1);
    assert!(operate(&former, &["status"]).await.is_err(), "masters show certificates of the former authority");
    await_status(&followed, "a kubeconfig on the masters has followed", |s| s["voters"] == 3).await;
}

/// A master and a learner join by token, another learner by hand; they serve,
/// get a vote, and leave; what would cost the quorum is refused unless forced.
/// In the end none of the first masters is left. Keeps out: ids used twice, former
/// members that come back, tokens that let anybody in, agents and commands that
/// know only the masters of their files.
#[tokio::test(flavor = "multi_thread")]
async fn masters_join_by_token_and_leave_for_good() {
    let cluster = Cluster::start(Options::simulated(1)).await;
    let agent = cluster.agents().remove(0);
    let kubeconfig = cluster.kubeconfig();
    let namespace = cluster.namespace("members").await;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let server = cluster.access().server.clone();
    let ports = PortRange::reserve();
    let told = await_status(&kubeconfig, "three voters", |s| s["voters"] == 3 && s["problems"] == json!([])).await;
    assert!(told["members"].as_array().unwrap().iter().all(|m| m["diskFreeBytes"].as_u64().unwrap() > 0), "{told:#}");

    // A stranger, and a token with another secret or another authority.
    let join = |name: &str, token: String, port: u16| {
        let dir = cluster.scratch().join(name);
        let (server, name) = (server.clone(), name.to_owned());
        let listen = move |offset: u16| SocketAddr::from(([127, 0, 0, 1], port + offset)).to_string();
        async move {
            let (etc, data) = (dir.join("etc").display().to_string(), dir.join("data").display().to_string());
            let (api, peers) = (listen(0), listen(1));
            barque(&[
                "join",
                &token,
                "--server",
                &server,
                "--name",
                &name,
                "--address",
                "127.0.0.1",
                "--also",
                "localhost",
                "--zone",
                "z",
                "--dir",
                &etc,
                "--data-dir",
                &data,
                "--api-listen",
                &api,
                "--cluster-listen",
                &peers,
            ])
            .await
            .map(|said| (said, format!("{etc}/server.yaml")))
        }
    };
    let create = |role: &'static str| {
        let kubeconfig = kubeconfig.clone();
        async move { operate(&kubeconfig, &["token", "create", "--role", role]).await.unwrap().trim().to_owned() }
    };
    let token = create("voter").await;
    let parts: Vec<&str> = token.split('.').collect();
    let forged = [parts[0], parts[1], &"0".repeat(32), parts[3]].join(".");
    let refused = join("m4", forged, ports.base()).await.unwrap_err();
    assert!(refused.contains("the token is not valid, or has expired"), "{refused}");
    let elsewhere = [parts[0], parts[1], parts[2], &"0".repeat(64)].join(".");
    let refused = join("m4", elsewhere, ports.base()).await.unwrap_err();
    assert!(refused.contains("does not belong to the cluster that made the token"), "{refused}");
    let listed = operate(&kubeconfig, &["token", "list"]).await.unwrap();
    assert!(listed.contains(parts[1]) && !listed.contains(parts[2]), "{listed}");

    // A voter.
    let (said, config) = join("m4", token.clone(), ports.base()).await.unwrap();
    assert!(said.contains("m4 joins as voter with the id 4"), "{said}");
    let key = cluster.scratch().join("m4/etc/pki/front-proxy/ca.key");
    assert!(key.exists(), "m4 could not renew the front proxy's certificate");
    let mut m4 = Server::start(&["--config", &config], cluster.scratch().join("m4.log"));
    let told =
        await_status(&kubeconfig, "m4 votes", |s| s["voters"] == 4 && member(s, "m4")["reachable"] == true).await;
    assert_eq!(member(&told, "m4")["zone"], "z");
    let through = Client::at(cluster.access(), &format!("https://127.0.0.1:{}", ports.base()));
    eventually("the new master serves", || async {
        let answer = through.post(&path, &configmap("through-m4")).await.map_err(|error| error.to_string())?;
        if answer.status == 201 || answer.status == 409 { Ok(()) } else { Err(answer.text()) }
    })
    .await;

    // A learner: reads and watches, no vote.
    let (_, config) = join("m5", create("learner").await, ports.base() + 10).await.unwrap();
    let mut m5 = Server::start(&["--config", &config], cluster.scratch().join("m5.log"));
    let told = await_status(&kubeconfig, "m5 learns", |s| member(s, "m5")["reachable"] == true).await;
    assert_eq!((&member(&told, "m5")["role"], &told["voters"]), (&json!("learner"), &json!(4)));
    let learner = Client::at(cluster.access(), &format!("https://127.0.0.1:{}", ports.base() + 10));
    let found = eventually("the learner serves reads", || async {
        let answer = learner.get(&format!("{path}/through-m4")).await.map_err(|error| error.to_string())?;
        if answer.status == 200 { Ok(answer.json()) } else { Err(answer.text()) }
    })
    .await;
    let from = found["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    let mut watch = learner.watch(&format!("{path}?resourceVersion={from}")).await.unwrap();
    let _ = cluster.client().post(&path, &configmap("seen")).await.unwrap().expect(201);
    assert_eq!(watch.expect(wait::DEADLINE).await.name(), "seen");

    // Leaving: the learner, which ends with a message, and cannot come back.
    let said = operate(&kubeconfig, &["remove", "m5"]).await.unwrap();
    assert!(said.contains("m5 (id 5) is removed"), "{said}");
    let log = m5.ended().await;
    assert!(log.contains("was removed from the cluster"), "{log}");
    let mut again = Server::start(&["--config", &config], cluster.scratch().join("m5-again.log"));
    assert!(again.ended().await.contains("was removed from the cluster"));
    let (said, _) = join("m6", token.clone(), ports.base() + 20).await.unwrap();
    assert!(said.contains("with the id 6"), "an id was used again: {said}");
    operate(&kubeconfig, &["remove", "m6"]).await.unwrap();
    operate(&kubeconfig, &["token", "delete", parts[1]]).await.unwrap();
    let refused = join("late", token, ports.base() + 20).await.unwrap_err();
    assert!(refused.contains("the token is not valid, or has expired"), "{refused}");

    // The dead may go. The living may not while another one is dead.
    assert!(process::signal(m4.child.id(), Signal::SIGKILL));
    m4.ended().await;
    remove(&kubeconfig, &["m4"]).await;

    // A learner without a token: announced, with a certificate made by hand.
    let (api, peers) = (format!("127.0.0.1:{}", ports.base() + 30), format!("127.0.0.1:{}", ports.base() + 31));
    let said = operate(&kubeconfig, &["add", "m7", "--role", "learner", "--address", &peers]).await.unwrap();
    assert!(said.contains("m7 is a member with the id 7"), "{said}");
    let text = |path: PathBuf| path.display().to_string();
    let pki = cluster.dir().join("pki");
    let certificate = ["certs", "master", "--dir", &text(pki.clone()), "--id", "7", "--address", "127.0.0.1,m7"];
    barque(&certificate).await.unwrap();
    let _m7 = Server::start(
        &[
            "--config",
            &text(cluster.member("m1").data_dir.join("server.yaml")),
            "--set",
            "id=7,name=m7,role=learner,members=[]",
            "--data-dir",
            &text(cluster.scratch().join("m7")),
            "--api-listen",
            &api,
            "--cluster-listen",
            &peers,
            "--cluster-advertise",
            &peers,
            "--tls-certificate",
            &text(pki.join("master-7.crt")),
            "--tls-key",
            &text(pki.join("master-7.key")),
        ],
        cluster.scratch().join("m7.log"),
    );
    await_status(&kubeconfig, "m7 learns", |s| member(s, "m7")["reachable"] == true && s["voters"] == 3).await;
    // It was announced without that, and commands will need it when the others are gone.
    let url = format!("https://{api}");
    await_status(&kubeconfig, "m7 has said where it serves clients", |s| member(s, "m7")["url"] == url.as_str()).await;

    let follower = cluster.follower().await;
    cluster.kill(&follower).await;
    await_status(&kubeconfig, "two of three answer", |s| s["voters"] == 3 && s["reachable"] == 2).await;
    // Another one answers for the dead master that is asked.
    let asked = operate(&kubeconfig, &["--context", &follower.name, "status"]).await.unwrap();
    assert!(asked.contains(&format!("! {} does not respond", follower.name)), "{asked}");
    // Also where the kubeconfig names nobody else.
    let mut alone: Value = serde_yaml::from_str(&std::fs::read_to_string(&kubeconfig).unwrap()).unwrap();
    alone["contexts"].as_array_mut().unwrap().retain(|context| context["name"] == follower.name.as_str());
    alone["current-context"] = json!(follower.name);
    let file = cluster.scratch().join("alone");
    std::fs::write(&file, alone.to_string()).unwrap();
    eventually_by_command("another one tells of certificates", || async {
        // Who has asked for this remembers where the others are.
        status(&kubeconfig).await?;
        operate(&file, &["certs"]).await
    })
    .await;
    let leader = cluster.leader().await;
    let silent = format!("{} cannot", follower.name);
    // The other one may be out of reach for a moment, too, which is another refusal.
    eventually_by_command("only the dead one stands in the way", || async {
        let refused = operate(&kubeconfig, &["remove", &leader.name]).await.unwrap_err();
        let stops = refused.contains("the cluster would stop (it can be forced)") && refused.contains(&silent);
        if stops { Ok(()) } else { Err(refused) }
    })
    .await;

    // Forced, it is begun, and done as soon as the rest can decide.
    let other = cluster.masters().into_iter().find(|m| m.name != leader.name && m.name != follower.name).unwrap();
    let arguments = [other.name.as_str(), "--force"];
    let removal = remove(&kubeconfig, &arguments);
    let return_of_the_dead = async {
        eventually("the removal is forced", || async {
            let log = |master: &Member| std::fs::read_to_string(master.data_dir.join("output.log")).unwrap();
            let forced = cluster.masters().iter().any(|master| log(master).contains("a removal was forced"));
            if forced { Ok(()) } else { Err("nobody says so") }
        })
        .await;
        cluster.restart(&follower.name).await
    };
    let ((), _) = tokio::join!(removal, return_of_the_dead);
    await_status(&kubeconfig, "two voters are left", |s| s["voters"] == 2 && s["reachable"] == 2).await;
    eventually_by_command("the learner gets a vote", || operate(&kubeconfig, &["promote", "m7"])).await;
    let told = await_status(&kubeconfig, "all is well", |s| s["reachable"] == 3 && s["problems"] == json!([])).await;
    assert_eq!((&told["voters"], &told["tolerates"]), (&json!(3), &json!(1)), "{told:#}");

    // The agent's file does not name m7, nor does the kubeconfig.
    let last = Client::at(cluster.access(), &url);
    eventually_by_command("m7 leads", || operate(&file, &["transfer-leader", "m7"])).await;
    run_pod(&last, &namespace, "under-m7").await;
    for name in [&leader.name, &follower.name] {
        remove(&file, &[name.as_str()]).await;
    }
    // They are about to end by themselves.
    for master in cluster.masters().into_iter().filter(Member::alive) {
        let _ = process::signal(master.pid(), Signal::SIGKILL);
    }
    await_status(&file, "m7 is all that is left", |s| s["voters"] == 1 && s["leader"] == "m7").await;
    run_pod(&last, &namespace, "alone").await;
    cluster.kill(&agent).await;
    let config = text(agent.data_dir.join("agent.yaml"));
    let _agent = Server::start_as("agent", &["--config", &config], cluster.scratch().join("agent.log"));
    run_pod(&last, &namespace, "after-a-restart").await;
}

/// Keeps out a member that is admitted although the masters cannot call it, and a dead master that blocks a join.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_with_a_closed_port_names_it_and_changes_nothing() {
    let cluster = Cluster::start(Options::default()).await;
    let kubeconfig = cluster.kubeconfig();
    await_status(&kubeconfig, "three voters", |s| s["voters"] == 3 && s["reachable"] == 3).await;
    let token = operate(&kubeconfig, &["token", "create", "--role", "voter"]).await.unwrap();
    let server = cluster.leader().await.url.unwrap();
    let ports = PortRange::reserve();
    let (api, port) = (ports.base(), ports.base() + 1);
    let join = async |command: &str, name: &str, flags: &str| {
        let dir = cluster.scratch().join(name);
        let (etc, data) = (dir.join("etc").display().to_string(), dir.join("data").display().to_string());
        let mut line = vec![command, token.trim(), "--server", &server, "--name", name, "--address", "127.0.0.1"];
        line.extend(["--dir", etc.as_str(), "--data-dir", data.as_str()]);
        line.extend(flags.split(' '));
        barque(&line).await
    };

    // A listener on another address is as closed to the masters as one behind a firewall.
    let master = |host: &str| format!("--api-listen 127.0.0.1:{api} --cluster-listen {host}:{port}");
    let node = format!("--logs-listen 127.0.0.2:{port}");
    for (command, name, flags) in [("join", "m4", master("127.0.0.2")), ("join-node", "n1", node.clone())] {
        // A master that is slow to respond is left out of one attempt.
        let error = eventually_by_command("each master names the closed port", || async {
            let refused = join(command, name, &flags).await.unwrap_err();
            let error =
                refused.lines().find(|line| line.contains("nothing was changed")).unwrap_or_default().to_owned();
            let closed = |caller: &str| format!("{caller} cannot connect to this machine at 127.0.0.1:{port}");
            if ["m1", "m2", "m3"].into_iter().all(|caller| error.contains(&closed(caller))) {
                Ok(error)
            } else {
                Err(refused)
            }
        })
        .await;
        assert!(!error.contains(&format!(":{api}")), "{error}");
        assert!(!cluster.scratch().join(name).join("etc").exists());
    }
    assert_eq!(member(&status(&kubeconfig).await.unwrap(), "m4"), Value::Null);
    join("join-node", "n1", &format!("{node} --dial-out")).await.unwrap();

    let dead = cluster.masters().into_iter().find(|master| master.url.as_ref() != Some(&server)).unwrap();
    cluster.kill(&dead).await;
    let said = join("join", "m4", &master("127.0.0.1")).await.unwrap();
    assert!(said.contains("with the id 4"), "the failed join used an id: {said}");
}

/// Nodes join by token, at once or when somebody has approved them. Keeps out:
/// machines that nobody let in, and tokens that are good for more than they say.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_join_by_token_or_by_approval() {
    skip_unless!(docker::available().await, "Docker and busybox-static");
    let cluster = Cluster::start(Options::default()).await;
    let kubeconfig = cluster.kubeconfig();
    let server = cluster.access().server.clone();
    let join = |name: &'static str, token: String| {
        let (dir, server) = (cluster.scratch().join(name), server.clone());
        async move {
            let (etc, data) = (dir.join("etc").display().to_string(), dir.join("data").display().to_string());
            let place = ["--address", "127.0.0.1", "--zone", "z", "--dir", &etc, "--data-dir", &data];
            // Several of them share this machine.
            let mut line = vec!["join-node", &token, "--server", &server, "--name", name, "--logs-listen", "0.0.0.0:0"];
            line.extend_from_slice(&place);
            barque(&line).await.map(|said| (said, format!("{etc}/agent.yaml")))
        }
    };
    let token = operate(&kubeconfig, &["token", "create", "--role", "node"]).await.unwrap().trim().to_owned();
    let dir = cluster.scratch().join("no-master").display().to_string();
    let as_master =
        ["join", &token, "--server", &server, "--name", "m9", "--address", "a", "--dir", &dir, "--data-dir", &dir];
    let refused = barque(&as_master).await.unwrap_err();
    assert!(refused.contains("the token is for a node"), "{refused}");
    let (said, config) = join("worker-1.example.com", token).await.unwrap();
    assert!(said.contains("worker-1.example.com joins as a node"), "{said}");
    // It would be installed in this machine's /usr/local.
    let no_shim = "--set=mountNamespaces=false";
    let _first = Server::start_as("agent", &["--config", &config, no_shim], cluster.scratch().join("worker-1.log"));
    cluster.await_nodes(1).await;
    let node = cluster.client().get("/api/v1/nodes/worker-1.example.com").await.unwrap().expect(200).json();
    assert_eq!(node["metadata"]["labels"]["topology.kubernetes.io/zone"], "z", "{node:#}");

    let create = ["token", "create", "--role", "node", "--approval"];
    let token = operate(&kubeconfig, &create).await.unwrap().trim().to_owned();
    let answer = |kind: &'static str, node: &'static str| {
        let client = cluster.client();
        async move {
            let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
            let mut request = eventually("an operator sees who wants to join", || async {
                let list = client.get(path).await.map_err(|error| error.to_string())?.json();
                let items = list["items"].as_array().cloned().unwrap_or_default();
                let name = format!("node-{node}-");
                let found =
                    items.into_iter().find(|item| item["metadata"]["name"].as_str().unwrap().starts_with(&name));
                found.ok_or_else(|| list.to_string())
            })
            .await;
            assert_eq!(request["status"]["certificate"], Value::Null, "it was signed before it was approved");
            request["status"]["conditions"] =
                json!([{"type": kind, "status": "True", "reason": "Tested", "message": "so be it"}]);
            let path = format!("{path}/{}/approval", request["metadata"]["name"].as_str().unwrap());
            let _ = client.put(&path, &request).await.unwrap().expect(200);
        }
    };
    let (joined, ()) = tokio::join!(join("worker-2", token.clone()), answer("Approved", "worker-2"));
    let (said, config) = joined.unwrap();
    assert!(said.contains("is waiting for approval: kubectl certificate approve node-worker-2-"), "{said}");
    let _second = Server::start_as("agent", &["--config", &config, no_shim], cluster.scratch().join("worker-2.log"));
    cluster.await_nodes(2).await;
    let (refused, ()) = tokio::join!(join("worker-3", token), answer("Denied", "worker-3"));
    let refused = refused.unwrap_err();
    assert!(refused.contains("worker-3 was not approved: so be it"), "{refused}");
}

/// Two data zones, a witness and a learner. Keeps out: leadership outside of
/// the preferred zone, a witness that serves or leads, a zone whose loss stops
/// the cluster although `survive` says that it does not.
#[tokio::test(flavor = "multi_thread")]
async fn two_data_zones_and_a_witness_survive_the_loss_of_either() {
    let options = Options::simulated(4)
        .arguments(&["--learners", "1", "--witnesses", "1", "--zones", "east,west,west,south"])
        .config("leadership:\n  preferredZones: [west]\n  settleMs: 500\n  pauseMs: 500\n");
    let cluster = Cluster::start(Options { masters: 2, ..options }).await;
    let kubeconfig = cluster.kubeconfig();
    let namespace = cluster.namespace("zones").await;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    await_status(&kubeconfig, "zone west leads, and all have their roles", |s| {
        let roles = ["m1", "m2", "m3", "m4"].map(|name| member(s, name)["role"].clone());
        roles == ["follower", "leader", "learner", "witness"] && s["leader"] == "m2" && s["voters"] == 3
    })
    .await;
    eventually("cluster.json knows them", || async {
        let roles: Vec<_> = ["m3", "m4"].iter().map(|name| cluster.member(name).role.unwrap_or_default()).collect();
        if roles == ["learner", "witness"] { Ok(()) } else { Err(format!("{roles:?}")) }
    })
    .await;
    eventually_by_command("the masters survive the loss of any of three zones", || async {
        let text = operate(&kubeconfig, &["survive", "-o", "json"]).await?;
        let report: Value = serde_json::from_str(&text).unwrap();
        let zones = report["zones"].as_array().unwrap();
        let survived = zones.iter().filter(|zone| zone["quorum"]["survives"] == true).count();
        if (survived, zones.len()) == (3, 3) { Ok(()) } else { Err(text) }
    })
    .await;
    let refused = operate(&kubeconfig, &["transfer-leader", "m4"]).await.unwrap_err();
    assert!(refused.contains("m4 is a witness"), "{refused}");
    // It has no authority's key: masters renew its certificate, and know when it ends.
    eventually_by_command("the witness has asked for its certificate", || async {
        let text = operate(&kubeconfig, &["certs", "--json"]).await?;
        let masters: Value = serde_json::from_str(&text).unwrap();
        let told = masters.as_object().unwrap().values().flat_map(|master| master["witnesses"].as_array().unwrap());
        let named: Vec<&Value> = told.filter(|witness| witness["subject"] == "barque:master:4").collect();
        if named.iter().any(|witness| witness["daysLeft"].as_i64() > Some(300)) { Ok(()) } else { Err(text) }
    })
    .await;

    // The leading zone is lost (the learner with it), then comes back; then
    // the other one.
    let write = |name: &'static str| {
        let client = cluster.client();
        let path = path.clone();
        async move {
            let began = Instant::now();
            eventually("a write is acknowledged", || async {
                let answer = client.post(&path, &configmap(name)).await.map_err(|error| error.to_string())?;
                if answer.status == 201 || answer.status == 409 { Ok(()) } else { Err(answer.text()) }
            })
            .await;
            println!("{name}: acknowledged after {} ms", began.elapsed().as_millis());
        }
    };
    write("before").await;
    for name in ["m2", "m3"] {
        cluster.kill(&cluster.member(name)).await;
    }
    write("without-west").await;
    let east_leads = |s: &Value| s["leader"] == "m1" && member(s, "m2")["reachable"] == false;
    await_status(&kubeconfig, "zone east leads", east_leads).await;
    for name in ["m2", "m3"] {
        let _ = cluster.restart(name).await;
    }
    await_status(&kubeconfig, "zone west leads again", |s| s["leader"] == "m2" && s["reachable"] == 3).await;
    cluster.kill(&cluster.member("m1")).await;
    write("without-east").await;
    for name in ["before", "without-west", "without-east"] {
        let answer = cluster.client_of(&cluster.member("m2")).get(&format!("{path}/{name}")).await.unwrap();
        assert_eq!(answer.status, 200, "{name}: {}", answer.text());
    }
    let _ = cluster.restart("m1").await;
    await_status(&kubeconfig, "all answer again", |s| s["reachable"] == 3).await;
}

/// `barque init`, and all samples of masters' configurations. Keeps out: samples
/// that only look right.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_founded_by_hand_and_samples_start() {
    let root = tempfile::Builder::new().prefix("barque-test-").tempdir().unwrap();
    let ports = PortRange::reserve();
    let text = |path: PathBuf| path.display().to_string();
    let (etc, data) = (text(root.path().join("etc")), text(root.path().join("data")));
    let at = |offset: u16| format!("127.0.0.1:{}", ports.base() + offset);
    let init = [
        "init",
        "--address",
        "127.0.0.1",
        "--also",
        "localhost",
        "--zone",
        "a",
        "--dir",
        &etc,
        "--data-dir",
        &data,
        "--api-listen",
        &at(0),
        "--cluster-listen",
        &at(1),
    ];
    let said = barque(&init).await.unwrap();
    assert!(said.contains("barque server --config"), "{said}");
    let kubeconfig = root.path().join("etc/kubeconfig");
    {
        let _server = Server::start(&["--config", &format!("{etc}/server.yaml")], root.path().join("m1.log"));
        let told = await_status(&kubeconfig, "the first master leads", |s| s["leader"] == "m1").await;
        assert_eq!((&told["voters"], &member(&told, "m1")["zone"]), (&json!(1), &json!("a")));
        let refused = operate(&kubeconfig, &["remove", "m1"]).await.unwrap_err();
        assert!(refused.contains("m1 is the only voter"), "{refused}");
        let shown = operate(&kubeconfig, &["status"]).await.unwrap();
        assert!(shown.contains("m1 leads") && shown.contains("ROLE"), "{shown}");
    }
    // Whoever loses the disk does not begin another cluster of that name.
    std::fs::remove_dir_all(&data).unwrap();
    let log = root.path().join("m1-again.log");
    let _server = Server::start(&["--config", &format!("{etc}/server.yaml")], log.clone());
    eventually("it waits for the others", || async {
        let said = std::fs::read_to_string(&log).unwrap_or_default();
        if said.contains("no data yet") { Ok(()) } else { Err(said) }
    })
    .await;
    let told = operate(&kubeconfig, &["status"]).await.unwrap_or_else(|refused| refused);
    assert!(!told.contains("m1 leads"), "{told}");

    // Samples, with this machine's addresses and certificates.
    let pki = root.path().join("pki");
    let dir = text(pki.clone());
    barque(&["certs", "init", "--dir", &dir]).await.unwrap();
    let admin = root.path().join("admin.yaml");
    let samples = [
        ("single-node.yaml", 10, 1_u16, 0),
        ("two-zones-and-a-witness.yaml", 20, 3, 3),
        ("three-masters.yaml", 30, 3, 0),
        ("five-masters.yaml", 40, 5, 3),
    ];
    for (sample, base, members, zones) in samples {
        let config = text(workspace_root().join("cluster-configs").join(sample));
        let addresses: Vec<String> = (1..=members).map(|id| format!("m{id}={}", at(base + 2 * id + 1))).collect();
        let mut servers = Vec::new();
        for id in 1..=members {
            let (id_text, name) = (id.to_string(), format!("m{id}"));
            barque(&["certs", "master", "--dir", &dir, "--id", &id_text, "--address", "127.0.0.1,localhost"])
                .await
                .unwrap();
            let (certificate, key) =
                (text(pki.join(format!("master-{id}.crt"))), text(pki.join(format!("master-{id}.key"))));
            let (ca, data) = (text(pki.join("ca.crt")), text(root.path().join(sample).join(&name)));
            servers.push(Server::start(
                &[
                    "--config",
                    &config,
                    "--member",
                    &name,
                    "--data-dir",
                    &data,
                    "--api-listen",
                    &at(base + 2 * id),
                    "--cluster-listen",
                    &at(base + 2 * id + 1),
                    "--member-address",
                    &addresses.join(","),
                    "--tls-ca",
                    &ca,
                    "--tls-certificate",
                    &certificate,
                    "--tls-key",
                    &key,
                ],
                root.path().join(format!("{sample}-{name}.log")),
            ));
        }
        let url = format!("https://{}", at(base + 2));
        barque(&["certs", "kubeconfig", "--dir", &dir, "--server", &url, "--output", &text(admin.clone())])
            .await
            .unwrap();
        let wanted = json!(members);
        let told = await_status(&admin, "the sample's masters run", |s| {
            s["leader"].is_string() && s["voters"] == wanted && s["reachable"] == wanted
        })
        .await;
        let all = told["members"].as_array().unwrap();
        let witnesses = all.iter().filter(|member| member["role"] == "witness").count();
        assert_eq!(witnesses, usize::from(sample.contains("witness")), "{told:#}");
        let named = all.iter().filter_map(|member| member["zone"].as_str().filter(|zone| !zone.is_empty()));
        assert_eq!(named.collect::<std::collections::BTreeSet<_>>().len(), zones, "{told:#}");
        drop(servers);
    }
    let config = Kubeconfig::read(&kubeconfig).unwrap();
    assert_eq!(config.contexts(), ["barque"]);
}
