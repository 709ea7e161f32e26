//! Machines come back with certificates of another time, as in docs/operate/certificates.md.

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::{eventually, process, tools};

/// Gives a stopped daemon a certificate that was issued with the clock off by `offset`.
async fn issue(hosts: &Hosts, host: &str, offset: &str, subject: &str, stem: &str) {
    let (barque, address, dir) = (process::barque(), hosts.ipv4(host), hosts.bed().shared_dir().join(host));
    let (barque, dir) = (barque.display(), dir.display());
    let script = format!(
        "rm -rf {dir}; mkdir {dir}; cp /etc/barque/pki/ca.* {dir}
         faketime -f {offset} '{barque}' certs {subject} --dir {dir} --address {address}"
    );
    let issued = hosts.sh("h1", &script).await.ok();
    let from = issued.trim().trim_end_matches(".crt");
    hosts.sh(host, &format!("cp {from}.crt {stem}.crt; cp {from}.key {stem}.key")).await.ok();
}

async fn restart_agent(hosts: &Hosts, host: &str, offset: &str) {
    hosts.stop(host, Daemon::Agent).await;
    issue(hosts, host, offset, &format!("node --name {host}"), "/etc/barque-agent/agent").await;
    hosts.start(host, Daemon::Agent);
}

async fn logs(hosts: &Hosts, host: &str, text: &str) {
    eventually(text, || async { hosts.log(host, Daemon::Agent).contains(text).then_some(()).ok_or("not yet") }).await;
}

/// The master reaches the agent, and the agent has a session.
async fn works(hosts: &Hosts, host: &str) {
    hosts.until("h1", &format!("kubectl get --raw /api/v1/nodes/{host}/proxy/healthz")).await;
    hosts.node_ready(host).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_expired_key_on_another_machine_needs_approval() {
    if !tools::FAKETIME.available() {
        return;
    }
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::MasterAndNode, Role::Node])).await else { return };
    hosts.stop("h1", Daemon::Master).await;
    issue(&hosts, "h1", "+365d", "master --id 1", "/etc/barque/pki/master").await;
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    for (host, offset) in [("h1", "-400d"), ("h2", "+365d")] {
        restart_agent(&hosts, host, offset).await;
        works(&hosts, host).await;
    }

    restart_agent(&hosts, "h2", "-400d").await;
    let status = format!("'{}' cluster status", process::barque().display());
    let approve = hosts.until("h1", &format!("{status} | grep -o 'kubectl certificate approve [a-z0-9-]*'")).await;
    logs(&hosts, "h2", approve.trim()).await;
    let doctor = hosts.barque("h2", &["doctor"]).await.stdout;
    assert!(doctor.contains(approve.trim()) && !doctor.contains("does not respond"), "{doctor}");
    hosts.until("h1", &format!("{status} | grep 'node h2 runs, but the TLS handshake'")).await;
    let as_node = format!(
        "export KUBECONFIG=/tmp/expired-$$; trap 'rm $KUBECONFIG' EXIT; cd /etc/barque-agent
         kubectl config set-cluster c --server https://{}:6443 --insecure-skip-tls-verify
         kubectl config set-credentials u --client-certificate agent.crt --client-key agent.key --embed-certs
         kubectl config set-context c --cluster c --user u; {status} --context c",
        hosts.ipv4("h1")
    );
    let refusal = hosts.sh("h2", &as_node).await.stderr;
    assert!(refusal.contains("CertificateExpired") && !refusal.contains("cannot reach"), "{refusal}");
    hosts.sh("h1", &approve).await.ok();
    works(&hosts, "h2").await;

    hosts.barque("h1", &["cluster", "revoke", "node", "h2"]).await.ok();
    restart_agent(&hosts, "h2", "+365d").await;
    logs(
        &hosts,
        "h2",
        "the masters do not accept this certificate problem=\"the certificate of system:node:h2 is not valid",
    )
    .await;
    assert_eq!(hosts.log("h2", Daemon::Agent).matches("certificate replaced").count(), 2);
}
