//! Backups under load, clusters made of them elsewhere, a lost quorum, and
//! objects from the past: as an operator does it, by command line.

use std::path::Path;
use std::process::Output;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use barque_tests::wait::DEADLINE;
use barque_tests::{Client, Cluster, Member, Options, eventually, process};
use serde_json::{Value, json};
use tokio::process::Command;

async fn barque(args: &[&str]) -> Output {
    let mut command = Command::new(process::barque());
    command.args(args).env_remove("KUBECONFIG");
    process::run(command, b"", DEADLINE).await.unwrap_or_else(|error| panic!("{error}"))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Runs a command that must succeed; gives what it printed.
async fn succeed(args: &[&str]) -> String {
    let output = barque(args).await;
    assert!(output.status.success(), "{args:?}: {}\n{}{}", output.status, text(&output.stdout), text(&output.stderr));
    text(&output.stdout)
}

/// Runs a command that must fail; gives its complaint.
async fn fail(args: &[&str]) -> String {
    let output = barque(args).await;
    assert!(!output.status.success(), "{args:?} succeeded: {}", text(&output.stdout));
    text(&output.stderr)
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"of": name}})
}

/// Writes as fast as answers come, and what was acknowledged.
struct Load {
    acknowledged: Arc<Mutex<Vec<String>>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    fn start(clients: &[Client], namespace: &str) -> Self {
        let (acknowledged, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let (noted, end) = (Arc::clone(&acknowledged), Arc::clone(&stop));
        let tasks = clients.iter().cloned().enumerate().map(|(writer, client)| {
            let (acknowledged, stop) = (Arc::clone(&noted), Arc::clone(&end));
            let collection = format!("/api/v1/namespaces/{namespace}/configmaps");
            tokio::spawn(async move {
                for number in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let name = format!("w{writer}-{number}");
                    if client.post(&collection, &config_map(&name)).await.is_ok_and(|answer| answer.status == 201) {
                        acknowledged.lock().unwrap().push(name);
                    }
                }
            })
        });
        Self { acknowledged, tasks: tasks.collect(), stop }
    }

    fn so_far(&self) -> Vec<String> {
        self.acknowledged.lock().unwrap().clone()
    }

    async fn at_least(&self, count: usize) -> Vec<String> {
        eventually("writes are acknowledged", || async {
            let so_far = self.so_far();
            if so_far.len() >= count { Ok(so_far) } else { Err(format!("{} are", so_far.len())) }
        })
        .await
    }

    async fn end(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        self.acknowledged.lock().unwrap().clone()
    }
}

async fn names(client: &Client, namespace: &str) -> Vec<String> {
    let list = eventually("a list", || async {
        let answer = client.get(&format!("/api/v1/namespaces/{namespace}/configmaps")).await;
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.status == 200 { Ok(answer.json()) } else { Err(answer.text()) }
    })
    .await;
    let items = list["items"].as_array().unwrap().iter();
    items.map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

fn missing(wanted: &[String], there: &[String]) -> Vec<String> {
    let there: std::collections::HashSet<_> = there.iter().collect();
    wanted.iter().filter(|name| !there.contains(name)).cloned().collect()
}

/// A watch from a revision of before gets 410, and no silence.
async fn expires(client: &Client, namespace: &str, revision: &str) {
    let uri =
        format!("/api/v1/namespaces/{namespace}/configmaps?watch=true&timeoutSeconds=5&resourceVersion={revision}");
    let answer = client.get(&uri).await.unwrap();
    assert!(answer.status == 410 || answer.text().contains("\"code\":410"), "{}: {}", answer.status, answer.text());
}

async fn write(client: &Client, namespace: &str, name: &str) {
    eventually("a write is acknowledged", || async {
        let answer = client.post(&format!("/api/v1/namespaces/{namespace}/configmaps"), &config_map(name)).await;
        let answer = answer.map_err(|error| error.to_string())?;
        if matches!(answer.status.as_u16(), 201 | 409) { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

fn set_aside(member: &Member) -> bool {
    let mut items = std::fs::read_dir(&member.data_dir).unwrap();
    items.any(|item| item.unwrap().file_name().to_string_lossy().starts_with("before-epoch-"))
}

/// Creates a Pod with a port on its node, if it is given one.
async fn create_pod(client: &Client, namespace: &str, name: &str, port: Option<u16>) {
    let ports: Vec<Value> = port.iter().map(|port| json!({"containerPort": 80, "hostPort": port})).collect();
    let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
                        "spec": {"containers": [{"name": "c", "image": "x", "ports": ports}]}});
    let _ = client.post(&format!("/api/v1/namespaces/{namespace}/pods"), &object).await.unwrap().expect(201);
}

async fn pod(client: &Client, namespace: &str, name: &str) -> Value {
    let uri = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    eventually(&format!("the Pod {name} runs"), || async {
        let answer = client.get(&uri).await.map_err(|error| error.to_string())?;
        let pod = if answer.status == 200 { answer.json() } else { return Err(answer.text()) };
        if pod["status"]["phase"] == "Running" { Ok(pod) } else { Err(pod["status"].to_string()) }
    })
    .await
}

/// Objects from the past, by command line.
async fn look_back(cluster: &Cluster, client: &Client, namespace: &str) {
    let kubeconfig = cluster.kubeconfig();
    let args = ["--kubeconfig", path(&kubeconfig), "-n", namespace];
    let with = |more: &[&'static str]| [more, &args[..]].concat();
    write(client, namespace, "once").await;
    let uri = format!("/api/v1/namespaces/{namespace}/configmaps/once");
    let first = client.get(&uri).await.unwrap().expect(200).json();
    let _ = client.delete(&uri).await.unwrap().expect(200);
    let versions = succeed(&with(&["cluster", "history", "cm", "once"])).await;
    let lines: Vec<_> = versions.lines().collect();
    assert!(lines.len() == 3 && lines[1].contains("Created") && lines[2].contains("Deleted"), "{versions}");
    let revision = lines[1].split_whitespace().next().unwrap();
    assert_eq!(Some(revision), first["metadata"]["resourceVersion"].as_str());
    let shown = [&["cluster", "history", "cm", "once", "--json", "--revision", revision], &args[..]].concat();
    let shown: Value = serde_json::from_str(&succeed(&shown).await).unwrap();
    assert_eq!(shown, first);
    succeed(&with(&["cluster", "undelete", "cm", "once"])).await;
    let back = client.get(&uri).await.unwrap().expect(200).json();
    assert_eq!(back["data"], first["data"]);
    assert_ne!(back["metadata"]["uid"], first["metadata"]["uid"]);
    let refused = fail(&with(&["cluster", "undelete", "cm", "once"])).await;
    assert!(refused.contains("only a deleted object can be restored"), "{refused}");
    let refused = fail(&with(&["cluster", "history", "cm", "never"])).await;
    assert!(refused.contains("configmaps \"never\" not found"), "{refused}");
}

/// Keeps out: backups that miss acknowledged writes or cannot be read,
/// restored clusters that go back in time for their clients, and quorums that
/// come back by editing files.
#[tokio::test(flavor = "multi_thread")]
async fn backup_elsewhere_and_recovery_of_a_lost_quorum() {
    let scheduled = "backup: {directory: backups, everyMinutes: 600, keep: 2}\n";
    let cluster = Cluster::start(Options::simulated(1).config(scheduled)).await;
    let client = cluster.client();
    let namespace = cluster.namespace("kept").await;
    look_back(&cluster, &client, &namespace).await;
    cluster.await_nodes(1).await;
    create_pod(&client, &namespace, "p", None).await;
    let running = pod(&client, &namespace, "p").await;

    // A backup from a master that does not lead, while all are written to.
    let load = Load::start(&cluster.clients(), &namespace);
    let before = load.at_least(50).await;
    let follower = cluster.follower().await;
    let file = cluster.scratch().join("cluster.backup");
    let kubeconfig = cluster.kubeconfig();
    let to = ["cluster", "backup", "--to", path(&file), "--kubeconfig", path(&kubeconfig)];
    succeed(&[&to[..], &["--server", follower.url.as_deref().unwrap(), "--rate", "50MiB"]].concat()).await;
    let all = load.end().await;
    assert!(all.len() > before.len(), "nothing was written meanwhile");
    let keys = cluster.dir().join("pki/encryption.keys");
    let told = succeed(&["cluster", "backup", "verify", path(&file), "--encryption-keys", path(&keys)]).await;
    assert!(told.contains("whole and intact") && told.contains("the key decrypts it"), "{told}");
    assert!(succeed(&["cluster", "backup", "verify", path(&file)]).await.contains("checksums match"));
    let mut damaged = std::fs::read(&file).unwrap();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    let bad = cluster.scratch().join("damaged.backup");
    std::fs::write(&bad, damaged).unwrap();
    assert!(fail(&["cluster", "backup", "verify", path(&bad)]).await.contains("corrupt"));
    // Every master made its own by the clock.
    for master in cluster.masters() {
        let directory = master.data_dir.join("backups");
        let made = eventually("a scheduled backup", || async {
            let items = std::fs::read_dir(&directory).map_err(|error| error.to_string())?;
            let mut files = items.map(|item| item.unwrap().path());
            files.find(|file| file.extension().is_some_and(|e| e == "backup")).ok_or_else(|| "none".to_owned())
        })
        .await;
        succeed(&["cluster", "backup", "verify", path(&made)]).await;
    }

    // Elsewhere: another authority, other keys, other addresses.
    let mut other = Cluster::start(Options { masters: 1, ..Options::default() }).await;
    let master = other.masters().remove(0);
    let config = master.data_dir.join("server.yaml");
    let restore = ["restore", "--from", path(&file), "--config", path(&config), "--backup-keys", path(&keys)];
    assert!(fail(&restore).await.contains("is in use by process"), "a running master was overwritten");
    other.stop().await;
    assert!(fail(&restore).await.contains("holds data of a master already"));
    succeed(&[&restore[..], &["--set-aside"]].concat()).await;
    assert!(set_aside(&master));
    other.launch().await;
    let there = names(&other.client(), &namespace).await;
    assert_eq!(missing(&before, &there), Vec::<String>::new(), "acknowledged before the backup began");
    let uri = format!("/api/v1/namespaces/{namespace}/pods/p");
    let restored = other.client().get(&uri).await.unwrap().expect(200).json();
    assert_eq!(restored["metadata"]["uid"], running["metadata"]["uid"]);
    expires(&other.client(), &namespace, running["metadata"]["resourceVersion"].as_str().unwrap()).await;
    write(&other.client(), &namespace, "after").await;
    drop(other);

    // The quorum is lost; the leader's data survive.
    let survivor = cluster.leader().await;
    let lost: Vec<_> = cluster.masters().into_iter().filter(|master| master.name != survivor.name).collect();
    let config = survivor.data_dir.join("server.yaml");
    let recover = ["recover", "--config", path(&config)];
    cluster.kill(&lost[0]).await;
    cluster.kill(&survivor).await;
    let alive = fail(&recover).await;
    assert!(alive.contains(&format!("master {} of this cluster is running", &lost[1].name[1..])), "{alive}");
    cluster.kill(&lost[1]).await;
    let told = succeed(&[&recover[..], &["--dry-run"]].concat()).await;
    assert!(told.contains("its log ends at") && told.contains("epoch 0"), "{told}");
    let told = succeed(&recover).await;
    assert!(told.contains(&format!("{} is now the only voter", survivor.name)), "{told}");
    let survivor = cluster.restart(&survivor.name).await;
    let alone = cluster.client_of(&survivor);
    write(&alone, &namespace, "alone").await;
    assert_eq!(missing(&all, &names(&alone, &namespace).await), Vec::<String>::new());
    expires(&alone, &namespace, running["metadata"]["resourceVersion"].as_str().unwrap()).await;

    // The old ones come back with their old data, and need no help.
    for master in &lost {
        let master = cluster.restart(&master.name).await;
        cluster.await_ready(&master).await;
        assert!(set_aside(&master), "{} has thrown its old data away", master.name);
        let config = master.data_dir.join("server.yaml");
        let told = succeed(&["recover", "--config", path(&config), "--lost-after", "0"]).await;
        let deleted = format!(" deleted configmaps {namespace}/once\n");
        assert!(told.contains("before-epoch-") && told.contains(&deleted), "{told}");
    }
    for client in cluster.clients() {
        assert_eq!(missing(&["alone".to_owned()], &names(&client, &namespace).await), Vec::<String>::new());
    }
    // The node's agent follows, and its Pod was left alone.
    cluster.await_nodes(1).await;
    let now = pod(&alone, &namespace, "p").await;
    assert_eq!(now["metadata"]["uid"], running["metadata"]["uid"]);
    assert_eq!(now["status"]["containerStatuses"][0]["restartCount"], 0, "{}", now["status"]);
    // They vote again: the group does without the survivor.
    let returned: Vec<_> = lost.iter().map(|master| cluster.client_of(&cluster.member(&master.name))).collect();
    eventually("the others vote again", || async {
        let uri = "/barque/v1/history?kind=namespace&name=default";
        let answer = returned[0].get(uri).await.map_err(|error| error.to_string())?;
        if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    votes(&cluster, &survivor).await;
    cluster.kill(&survivor).await;
    write(&returned[0], &namespace, "without").await;
    write(&returned[1], &namespace, "without-2").await;
}

/// Keeps out nodes that go on with what a restored cluster does not know, leave
/// out what it does know, or restart what is the same in both.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_run_what_a_restored_cluster_says() {
    const PORT: u16 = 8080;
    let cluster = Cluster::start(Options { masters: 1, ..Options::simulated(1) }).await;
    let (client, master) = (cluster.client(), cluster.leader().await);
    let namespace = cluster.namespace("restored").await;
    cluster.await_nodes(1).await;
    for name in ["kept", "deleted"] {
        create_pod(&client, &namespace, name, None).await;
    }
    let (kept, deleted) = (pod(&client, &namespace, "kept").await, pod(&client, &namespace, "deleted").await);
    let file = cluster.scratch().join("cluster.backup");
    let kubeconfig = cluster.kubeconfig();
    succeed(&["cluster", "backup", "--to", path(&file), "--kubeconfig", path(&kubeconfig)]).await;

    // The node knows a later version of one, and another one in place of the other.
    let uri = |name: &str| format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let label = json!({"metadata": {"labels": {"after": "backup"}}});
    let _ = client.patch(&uri("kept"), "merge", &label).await.unwrap().expect(200);
    let _ = client.delete(&uri("deleted")).await.unwrap().expect(200);
    eventually("the Pod is gone", || async {
        let answer = client.get(&uri("deleted")).await.map_err(|error| error.to_string())?;
        if answer.status == 404 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    create_pod(&client, &namespace, "created", Some(PORT)).await;
    pod(&client, &namespace, "created").await;

    let rotated = succeed(&["cluster", "recovery-key", "--rotate", "--kubeconfig", path(&kubeconfig)]).await;

    // The node's agent runs all the time.
    cluster.kill(&master).await;
    let config = master.data_dir.join("server.yaml");
    let restore = ["restore", "--from", path(&file), "--config", path(&config), "--set-aside"];
    let preview = barque(&[&restore[..], &["--dry-run"]].concat()).await;
    let said = text(&preview.stderr) + &text(&preview.stdout);
    assert!(preview.status.success() && said.contains("the recovery key has been rotated, and stays"), "{said}");
    assert!(!set_aside(&master), "a dry run has written");
    succeed(&restore).await;
    let master = cluster.restart(&master.name).await;
    cluster.await_ready(&master).await;
    write(&client, &namespace, "after").await;
    assert_eq!(succeed(&["cluster", "recovery-key", "--kubeconfig", path(&kubeconfig)]).await, rotated);
    // Once it runs something new, it has heard what else there is.
    create_pod(&client, &namespace, "new", None).await;
    pod(&client, &namespace, "new").await;
    // The port is free again.
    create_pod(&client, &namespace, "heir", Some(PORT)).await;
    pod(&client, &namespace, "heir").await;
    let _ = client.get(&uri("created")).await.unwrap().expect(404);
    for before in [kept, deleted] {
        let name = before["metadata"]["name"].as_str().unwrap();
        let now = pod(&client, &namespace, name).await;
        assert_eq!(now["metadata"]["uid"], before["metadata"]["uid"]);
        // The node itself answers for it.
        let log = client.get(&format!("{}/log", uri(name))).await.unwrap().expect(200).text();
        assert!(log.contains(&format!("of pod {name} on ")), "{log}");
        if name == "kept" {
            let container = |pod: &Value| pod["status"]["containerStatuses"][0]["containerID"].clone();
            assert_eq!(container(&now), container(&before), "its container was restarted");
        }
    }
}

/// Waits until all masters have their votes back.
async fn votes(cluster: &Cluster, master: &Member) {
    let client = cluster.client_of(master);
    let masters = cluster.masters().len();
    eventually("all masters vote again", || async {
        let answer = client.get("/barque/v1/cluster").await.map_err(|error| error.to_string())?;
        let status = if answer.status == 200 { answer.json() } else { return Err(answer.text()) };
        if status["voters"] == masters { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}
