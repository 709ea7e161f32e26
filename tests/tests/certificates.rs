//! Certificates that are due: masters and agents get new ones while they run,
//! and no client notices.

use std::path::Path;
use std::process::Stdio;

use barque_tests::load::Load;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Cluster, Member, Options, eventually, process, tools, workspace_root};
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::process::{Child, Command};
use tokio::time::Instant;

const WRITERS: usize = 4;

async fn succeeds(command: Command) -> Result<(), String> {
    let output = process::run(command, b"", DEADLINE).await?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Waits until strict verifiers and an RFC 5280 linter accept the certificates of the CAs, the members, the
/// administrator and a new user. Then `program`, a version of Barque, must work with both kubeconfigs.
pub async fn await_strict_verification(cluster: &Cluster, program: &Path) {
    barque_tests::skip_unless!(tools::OPENSSL.available() && tools::PKILINT.available(), "OpenSSL and pkilint");
    let user = barque_tests::unique("strict");
    let kubeconfigs = [cluster.kubeconfig(), cluster.scratch().join(&user)];
    let operate = |program: &Path, kubeconfig: &Path| {
        let mut command = Command::new(program);
        command.arg("cluster").env("KUBECONFIG", kubeconfig).env("XDG_CACHE_HOME", cluster.scratch());
        command
    };
    eventually_by_command("a user is granted access", || {
        let mut command = operate(&process::barque(), &kubeconfigs[0]);
        command
            .args(["access", "grant", &user, "--role", "cluster-admin", "--cluster-wide", "--to"])
            .arg(&kubeconfigs[1]);
        succeeds(command)
    })
    .await;
    eventually_by_command("all certificates pass strict verification", || {
        let mut command = Command::new(tools::PKILINT.path());
        command.arg(workspace_root().join("tests/tools/certificates.py")).arg(cluster.dir()).args(&kubeconfigs);
        succeeds(command)
    })
    .await;
    for kubeconfig in &kubeconfigs {
        eventually_by_command("the command reads the kubeconfig", || {
            let mut command = operate(program, kubeconfig);
            command.arg("certs");
            succeeds(command)
        })
        .await;
    }
}

/// Puts a certificate of the cluster's authority and its key in place. Two thirds
/// of its life were over in 2023. Gives it as text.
fn put_due(cluster: &Cluster, directory: &Path, stem: &str, [group, name]: [&str; 2], host: &str) -> String {
    let read = |name: &str| std::fs::read_to_string(cluster.dir().join("pki").join(name)).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("ca.crt"), KeyPair::from_pem(&read("ca.key")).unwrap()).unwrap();
    let names = ["barque-master", "localhost", "127.0.0.1", host].map(ToOwned::to_owned);
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, group);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    params.not_before = date_time_ymd(1971, 1, 1);
    params.not_after = date_time_ymd(2049, 12, 31);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap().pem();
    std::fs::create_dir_all(directory).unwrap();
    std::fs::write(directory.join(format!("{stem}.key")), key.serialize_pem()).unwrap();
    std::fs::write(directory.join(format!("{stem}.crt")), &certificate).unwrap();
    certificate
}

/// An agent with a node of its own, which asks each second whether its
/// certificate is due.
fn start_agent(cluster: &Cluster, place: &Path) -> Child {
    let log = std::fs::File::options().create(true).append(true).open(place.join("output.log")).unwrap();
    let place = place.display();
    let own = format!("nodeName=late,dataDir={place},tls.cert={place}/agent.crt,tls.key={place}/agent.key");
    let mut command = Command::new(process::barque());
    command.args(["agent", "--config"]).arg(cluster.dir().join("sim/agent.yaml"));
    command.args(["--set", &own, "--set", "certificateCheckSeconds=1"]);
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    command.kill_on_drop(true).spawn().unwrap()
}

/// Keeps out clusters that end with their first certificates, and renewals that
/// cost a request.
#[tokio::test(flavor = "multi_thread")]
async fn masters_and_agents_renew_their_certificates_under_load() {
    let cluster = Cluster::start(Options::simulated(1)).await;
    let namespace = cluster.namespace("renewed").await;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps?limit=1");
    let load = Load::paced(&cluster.clients(), &namespace, WRITERS);
    load.progress(20).await;

    let masters = cluster.masters();
    let replace = |master: &Member| {
        let address = cluster.client_of(master).address();
        let (host, _) = address.rsplit_once(':').unwrap();
        let name = format!("barque:master:{}", master.name.trim_start_matches('m'));
        put_due(&cluster, &master.data_dir.join("pki"), "master", ["system:masters", &name], host)
    };
    let due: Vec<String> = masters.iter().map(replace).collect();
    for (master, due) in masters.iter().zip(&due) {
        eventually(&format!("{} shows a new certificate", master.name), || async {
            // Over a connection of its own each time, and none may fail.
            let client = cluster.client_of(master);
            let _ = client.get(&path).await.unwrap().expect(200);
            let held = std::fs::read_to_string(master.data_dir.join("pki/master.crt")).unwrap();
            let shown = client.certificate_names().await.unwrap();
            let is_shown = shown == String::from_utf8_lossy(&CertificateDer::from_pem_slice(held.as_bytes()).unwrap());
            if held != *due && is_shown { Ok(()) } else { Err(format!("renewed: {}, shown: {is_shown}", held != *due)) }
        })
        .await;
    }

    let place = cluster.dir().join("late");
    let due = put_due(&cluster, &place, "agent", ["system:nodes", "system:node-group:late"], "late");
    let mut agent = start_agent(&cluster, &place);
    eventually("the agent has a new certificate", || async {
        let held = std::fs::read_to_string(place.join("agent.crt")).unwrap();
        if held == due { Err("it has the old one") } else { Ok(()) }
    })
    .await;
    agent.kill().await.unwrap();
    let (_agent, started) = (start_agent(&cluster, &place), Instant::now());
    eventually("it comes back with that", || async {
        let runs_for = started.elapsed().as_secs();
        let leader = cluster.client_of(&cluster.leader().await);
        let told = leader.get("/barque/v1/certificates").await.map_err(|error| error.to_string())?.json();
        let mut agents = told["agents"].as_array().into_iter().flatten();
        let is_back = agents.any(|agent| {
            agent["subject"] == "system:node-group:late"
                && agent["daysLeft"].as_i64().is_some_and(|days| days < 366)
                && agent["secondsAgo"].as_u64().is_some_and(|ago| ago < runs_for)
        });
        if is_back { Ok(()) } else { Err(told.to_string()) }
    })
    .await;

    load.progress(20).await;
    let ledger = load.stop().await;
    ledger.expect_flawless();
    await_strict_verification(&cluster, &process::barque()).await;
}
