//! Revocation through an operator's commands, on real masters and agents.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Client, Cluster, Member, Options, Watch, eventually, process};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};
use serde_json::json;
use tokio::process::{Child, Command};

const WATCH: &str = "/api/v1/services?watch=true";
const NODE: &str = "/api/v1/nodes/worker-0";

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

async fn barque(cluster: &Cluster, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(process::barque());
    command.args(arguments).env("KUBECONFIG", cluster.kubeconfig()).env("XDG_CACHE_HOME", cluster.scratch());
    let output = process::run(command, b"", DEADLINE).await?;
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    if output.status.success() { Ok(out) } else { Err(err) }
}

async fn revoke(cluster: &Cluster, kind: &str, what: &str) -> Result<String, String> {
    barque(cluster, &["cluster", "revoke", kind, what]).await
}

async fn expect_refusal(cluster: &Cluster, kind: &str, what: &str, why: &str) {
    let error = revoke(cluster, kind, what).await.unwrap_err();
    assert!(error.contains(why), "{error}");
}

async fn await_listed(cluster: &Cluster, row: &str) {
    eventually_by_command(row, || async {
        let list = barque(cluster, &["cluster", "revocations"]).await?;
        let words = list.split_whitespace().collect::<Vec<_>>().join(" ");
        if words.contains(row) && !words.contains("cannot enforce") { Ok(()) } else { Err(list) }
    })
    .await;
}

/// Issues a certificate that is due for renewal, in a directory of its own, with its key beside it.
fn issue(cluster: &Cluster, directory: &str, name: &str, group: &str) -> PathBuf {
    let read = |file: &str| std::fs::read_to_string(cluster.dir().join("pki").join(file)).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("ca.crt"), KeyPair::from_pem(&read("ca.key")).unwrap()).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, group);
    (params.not_before, params.not_after) = (date_time_ymd(1971, 1, 1), date_time_ymd(2049, 12, 31));
    let (key, path) = (
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        cluster.scratch().join(directory).join("own.crt"),
    );
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    std::fs::write(path.with_extension("key"), key.serialize_pem()).unwrap();
    std::fs::write(&path, params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
    path
}

/// A client with a certificate; its kubeconfig is written beside that.
fn client(cluster: &Cluster, master: &Member, certificate: &Path) -> Client {
    let server = json!({"server": master.url, "certificate-authority": cluster.dir().join("pki/ca.crt")});
    let user = json!({"client-certificate": certificate, "client-key": certificate.with_extension("key")});
    let config = json!({
        "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": server}], "users": [{"name": "u", "user": user}],
    });
    let path = certificate.with_extension("kubeconfig");
    std::fs::write(&path, config.to_string()).unwrap();
    Client::new(&Kubeconfig::read(&path).unwrap().access(None).unwrap())
}

async fn await_status(client: &Client, path: &str, status: u16) {
    eventually(&format!("{path} returns {status}"), || async {
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        if response.status == status { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

async fn await_text(path: &Path, wanted: &str) {
    eventually(&format!("{} contains {wanted}", path.display()), || async {
        let found = std::fs::read_to_string(path).unwrap_or_default();
        if found.contains(wanted) { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn await_end(mut watch: Watch) {
    let end = async { while let Ok(Some(_)) = watch.next().await {} };
    tokio::time::timeout(DEADLINE, end).await.expect("the watch ends");
}

/// Runs the node `worker-0`, with a new log beside the certificate.
fn start_agent(cluster: &Cluster, certificate: &Path) -> Child {
    let log = std::fs::File::create(certificate.with_extension("log")).unwrap();
    let (dir, key) = (certificate.parent().unwrap(), certificate.with_extension("key"));
    let files = format!("dataDir={},tls.cert={},tls.key={}", text(dir), text(certificate), text(&key));
    let mut command = Command::new(process::barque());
    command.args(["agent", "--config"]).arg(cluster.dir().join("sim/agent.yaml"));
    command.args(["--set", &files, "--set", "nodeName=worker,certificateCheckSeconds=1"]);
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    command.kill_on_drop(true).spawn().unwrap()
}

async fn join(cluster: &Cluster, directory: &str) -> PathBuf {
    let token = barque(cluster, &["cluster", "token", "create", "--role", "node"]).await.unwrap();
    let dir = cluster.scratch().join(directory);
    let join = ["join-node", token.trim(), "--server", &cluster.access().server, "--name", "worker-0"];
    let place = ["--address", "127.0.0.1", "--dir", text(&dir), "--data-dir", text(&dir)];
    barque(cluster, &[join, place].concat()).await.unwrap();
    dir.join("agent.crt")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_or_revoked_node_stays_out_until_it_joins_again() {
    let mut cluster = Cluster::start(Options { masters: 1, ..Options::simulated(1) }).await;
    await_listed(&cluster, "KIND").await;
    let (admin, master) = (cluster.client(), cluster.leader().await);
    expect_refusal(&cluster, "node", "worker-0", "there is no node").await;
    let first = join(&cluster, "first").await;
    let agent = start_agent(&cluster, &first);
    cluster.await_nodes(2).await;
    let old = client(&cluster, &master, &first);
    let watch = old.watch(WATCH).await.unwrap();
    expect_refusal(&cluster, "certificate", text(&first), "revoke node worker-0").await;

    let _ = admin.delete(NODE).await.unwrap().expect(200);
    await_end(watch).await;
    await_text(&first.with_extension("log"), "the Node was deleted; removing its Pods").await;
    let _ = admin.get(NODE).await.unwrap().expect(404);
    await_listed(&cluster, "node worker-0 deleted").await;
    drop(agent);

    let second = join(&cluster, "second").await;
    let agent = start_agent(&cluster, &second);
    let new = client(&cluster, &master, &second);
    await_status(&new, NODE, 200).await;
    await_status(&old, NODE, 401).await;
    revoke(&cluster, "node", "worker-0").await.unwrap();
    await_status(&new, NODE, 401).await;
    await_text(&second.with_extension("log"), "master refused the node").await;
    drop(agent);

    // A certificate is renewed only once it is admitted, and then its successor is admitted too.
    let due = issue(&cluster, "third", "system:node:worker-0", "system:nodes");
    let agent = start_agent(&cluster, &due);
    await_text(&due.with_extension("log"), "no master responded").await;
    barque(&cluster, &["cluster", "readmit", "worker-0", "--certificate", text(&due)]).await.unwrap();
    await_text(&due.with_extension("log"), "certificate renewed").await;
    drop(agent);
    await_status(&client(&cluster, &master, &due), NODE, 200).await;
    await_status(&new, NODE, 401).await;

    // `barque dev` starts without a deleted node of its own.
    let _ = admin.delete("/api/v1/nodes/sim-0").await.unwrap().expect(200);
    cluster.stop().await;
    cluster.launch().await;
    await_text(&cluster.dir().join("sim/output.log"), "was revoked or deleted").await;
    await_status(&cluster.client(), "/api/v1/nodes/sim-0", 404).await;
    barque(&cluster, &["cluster", "readmit", "sim-0", "--all-certificates"]).await.unwrap();
    await_status(&cluster.client(), "/api/v1/nodes/sim-0", 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_replaces_the_certificates_of_a_readmitted_name() {
    let cluster = Cluster::start(Options { masters: 1, ..Options::simulated(1) }).await;
    await_listed(&cluster, "KIND").await;
    let master = cluster.leader().await;
    // As after pruning, the name has no join record.
    let old = issue(&cluster, "old", "system:node:worker-0", "system:nodes");
    barque(&cluster, &["cluster", "revoke", "node", "worker-0", "--force"]).await.unwrap();
    barque(&cluster, &["cluster", "readmit", "worker-0", "--all-certificates"]).await.unwrap();
    await_status(&client(&cluster, &master, &old), "/api/v1/services", 200).await;
    let new = join(&cluster, "new").await;
    await_status(&client(&cluster, &master, &new), "/api/v1/services", 200).await;
    await_status(&client(&cluster, &master, &old), "/api/v1/services", 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_certificate_stays_revoked_after_restart_recover_and_restore() {
    let cluster = Cluster::start(Options { masters: 1, ..Options::default() }).await;
    await_listed(&cluster, "KIND").await;
    let master = cluster.leader().await;
    expect_refusal(&cluster, "certificate", text(&cluster.kubeconfig()), "that you are using").await;
    expect_refusal(&cluster, "certificate", text(&cluster.dir().join("pki/ca.crt")), "rotate-ca").await;
    expect_refusal(&cluster, "certificate", text(&cluster.dir().join("pki/ca.key")), "neither a PEM").await;
    expect_refusal(&cluster, "member", &master.name, "the only voter").await;

    let [lost, kept] = ["lost", "kept"].map(|directory| issue(&cluster, directory, "ci", "system:masters"));
    let [revoked, other] = [&lost, &kept].map(|certificate| client(&cluster, &master, certificate));
    let own = json!({"kind": "certificate", "certificate": std::fs::read_to_string(&kept).unwrap()});
    let _ = other.post("/barque/v1/revocations", &own).await.unwrap().expect(409);
    let watch = revoked.watch(WATCH).await.unwrap();
    revoke(&cluster, "certificate", text(&lost.with_extension("kubeconfig"))).await.unwrap();
    await_end(watch).await;
    await_listed(&cluster, "certificate ci revoked").await;

    let (backup, config) = (cluster.scratch().join("backup"), master.data_dir.join("server.yaml"));
    barque(&cluster, &["cluster", "backup", "--to", text(&backup)]).await.unwrap();
    let recover = ["recover", "--config", text(&config)];
    let restore = ["restore", "--from", text(&backup), "--config", text(&config), "--set-aside"];
    let mut master = master;
    for command in [None, Some(&recover[..]), Some(&restore[..])] {
        cluster.kill(&master).await;
        if let Some(command) = command {
            barque(&cluster, command).await.unwrap();
        }
        master = cluster.restart(&master.name).await;
        await_status(&other, "/api/v1/secrets", 200).await;
        let _ = client(&cluster, &master, &lost).get("/api/v1/secrets").await.unwrap().expect(401);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_revoked_everywhere_unless_that_breaks_the_quorum() {
    let cluster = Cluster::start(Options::simulated(1)).await;
    await_listed(&cluster, "KIND").await;
    let ids = cluster.dir().join("sim/master-ids.json");
    await_text(&ids, "[1,2,3]").await;
    let certificate = cluster.member("m3").data_dir.join("pki/master.crt");
    let clients = ["m1", "m2"].map(|name| client(&cluster, &cluster.member(name), &certificate));
    cluster.kill(&cluster.member("m3")).await;
    eventually("the leader misses m3", || async {
        let leader = cluster.client_of(&cluster.leader().await);
        let status = leader.get("/barque/v1/cluster").await.map_err(|error| error.to_string())?.json();
        if status["reachable"] == 2 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    await_listed(&cluster, "KIND").await;
    expect_refusal(&cluster, "member", "m2", "the cluster would stop").await;

    let watches = [clients[0].watch(WATCH).await.unwrap(), clients[1].watch(WATCH).await.unwrap()];
    eventually_by_command("m3 is revoked", || revoke(&cluster, "member", "m3")).await;
    for (client, watch) in clients.iter().zip(watches) {
        await_end(watch).await;
        await_status(client, "/api/v1/secrets", 403).await;
    }
    await_text(&ids, "[1,2]").await;
    await_listed(&cluster, "member m3 removed 3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_is_refused_while_older_masters_may_run() {
    let options = Options { masters: 1, ..Options::simulated(1) }.config("storage: {maxFeatureLevel: 2}");
    let cluster = Cluster::start(options).await;
    expect_refusal(&cluster, "node", "sim-0", "cannot enforce").await;
    let _ = cluster.client().delete("/api/v1/nodes/sim-0").await.unwrap().expect(200);
    let list = barque(&cluster, &["cluster", "revocations"]).await.unwrap();
    assert!(list.contains("revocations are not enforced") && !list.contains("sim-0"), "{list}");
}
