//! `barque cluster config` and `barque cluster access` on three masters, as in docs/operate/cluster-settings.md.

use barque_tests::hosts::Role;

use barque_tests::site::{KUBECTL, Site, assert_has};

const CONFIG: &str = "barque cluster config";
const HOSTS: [&str; 3] = ["h1", "h2", "h3"];
/// Bob has no rights, and Carol all. Both have only a token.
const FILES: &str = r#"
printf '%s\n' secret-of-bob,bob,1 secret-of-carol,carol,2,system:masters >tokens.csv
echo '{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, resources: [{group: "", resources: [secrets]}]}]}' >audit.yaml
echo 'users: [{name: u, user: {exec: {command: plugin}}}]' >plugin.yaml
for user in bob carol; do cat >$user.kubeconfig <<END
apiVersion: v1
kind: Config
current-context: c
contexts: [{name: c, context: {cluster: c, user: c}}]
clusters: [{name: c, cluster: {server: 'https://10.0.0.1:6443', certificate-authority: /etc/barque/pki/ca.crt}}]
users: [{name: c, user: {token: secret-of-$user}}]
END
done"#;

fn server(host: &str) -> String {
    format!("--server https://{}:6443", host.replace('h', "10.0.0."))
}

async fn await_agreement(site: &Site) {
    let is_well = "barque cluster status | tee status | grep '3 of 3 voters'";
    site.until("h1", &format!("{is_well} && ! grep -e settings -e 'does not serve' status")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_live_in_the_cluster() {
    let Some(site) = Site::boot(&[Role::Master; 3]).await else { return };
    for host in HOSTS {
        site.sh(host, "echo BARQUE_SET=connections.drainDelayMs=100 >/etc/barque/environment").await.ok();
    }
    site.sh("h1", "barque install --role master --disable ingress").await.ok();
    site.sh("h1", FILES).await.ok();
    site.until("h1", &format!("{CONFIG} set --dry-run backup.keep=9")).await;

    site.step("set tokens, Pod Security and an audit policy");
    let options = "auth.tokenFile=tokens.csv admission.podSecurity.enforce=baseline audit.policyFile=audit.yaml";
    assert_has(&site.sh("h1", &format!("{CONFIG} set {options}")).await.ok(), "version 2 is in effect on h1");
    let shown = site.sh("h1", &format!("{CONFIG} get; {CONFIG} history -o json")).await.ok();
    assert!(shown.contains("enforce: baseline") && !shown.contains("secret-of-bob"), "{shown}");
    assert_has(&site.sh("h1", &format!("{CONFIG} get --show-secrets")).await.ok(), "secret-of-bob");

    bad_changes_are_refused(&site).await;
    a_lockout_is_undone(&site).await;
    masters_that_join_inherit(&site).await;
    a_change_survives_a_power_cut_and_is_undone(&site).await;
    a_file_wins_until_it_is_imported(&site).await;
    a_refused_import_names_one_that_works(&site).await;
    a_master_with_another_service_range_does_not_serve(&site).await;
    access_is_granted_and_revoked_on_any_master(&site).await;
}

async fn bad_changes_are_refused(site: &Site) {
    site.step("bad changes");
    for (assignment, reason) in [
        ("admission.podSecurity.enforce=strictest", "admission.podSecurity.enforce"),
        ("auth.tokenFile=absent.csv", "absent.csv"),
        ("audit.policyFile=tokens.csv", "audit.policyFile"),
        ("failover.replaceAfter=9", "unknown field"),
        ("vip=10.0.0.2 --dry-run", "--skip-checks overrides this"),
        ("'fencing.command=[/bin/true]'", "machine's own file"),
        ("audit.logFile=/var/log/audit.log", "machine's own file"),
        ("auth.tokenWebhook.kubeconfig=plugin.yaml", "a program"),
    ] {
        site.refused("h1", &format!("{CONFIG} set {assignment}"), reason).await;
    }
    let grant = format!(
        "{KUBECTL} create clusterrole urls --verb get,post --non-resource-url '/barque/*'
         {KUBECTL} create clusterrolebinding urls --clusterrole urls --user bob"
    );
    site.sh("h1", &grant).await.ok();
    let as_bob = format!("{CONFIG} set auth.anonymous=true --kubeconfig bob.kubeconfig");
    site.refused("h1", &as_bob, "requires cluster-admin").await;
}

async fn a_lockout_is_undone(site: &Site) {
    site.step("an administrator with a token edits auth, and then locks herself out");
    let editor = "VISUAL=\"sed -i 's/^auth:/&\\n  bootstrapTokens: false/'\"";
    let edited = site.sh("h1", &format!("{editor} {CONFIG} edit --kubeconfig carol.kubeconfig")).await.ok();
    assert_has(&edited, "version 3 changes auth.bootstrapTokens\n");
    site.refused("h1", &format!("{CONFIG} set auth.tokenFile= --kubeconfig carol.kubeconfig"), "did not confirm").await;
    let history = site.sh("h1", &format!("{CONFIG} history --kubeconfig carol.kubeconfig")).await.ok();
    assert_has(&history, "undo of version 4");
    assert_eq!(history.matches("(unconfirmed)").count(), 1, "{history}");
}

async fn await_refusal_of_privileged_pods(site: &Site, host: &str) {
    let run = r#"run p --image none --dry-run=server --overrides '{"spec":{"hostNetwork":true}}'"#;
    site.until(host, &format!("{KUBECTL} {} {run} 2>&1 | grep 'violates PodSecurity'", server(host))).await;
}

async fn masters_that_join_inherit(site: &Site) {
    site.step("two masters join");
    for host in ["h2", "h3"] {
        site.sh(host, "barque install --server 10.0.0.1 TOKEN --role master").await.ok();
        let restarts = site.sh(host, "journalctl --unit=barque | grep -c 'restarting to' || true").await.ok();
        assert_eq!(restarts.trim(), "0", "{host} started without the settings");
        let carol = format!("kubectl --kubeconfig carol.kubeconfig {}", server(host));
        site.until(host, &format!("{carol} get secrets && grep carol /var/lib/barque/audit/audit.log")).await;
        await_refusal_of_privileged_pods(site, host).await;
    }
    await_agreement(site).await;
}

async fn a_change_survives_a_power_cut_and_is_undone(site: &Site) {
    site.step("add a virtual IP, with a power cut half-way");
    let [a, b, c, _] = site.hosts.ipv4("h1").octets();
    let vip = format!("{a}.{b}.{c}.200");
    site.until("h1", &format!("{CONFIG} set vip={vip} --no-wait")).await;
    site.power_off("h3");
    site.await_voters("h1", 2).await;
    site.power_on("h3");
    await_agreement(site).await;
    for host in HOSTS {
        site.until(host, &format!("grep -F {vip} /etc/barque/kubeconfig && {KUBECTL} get namespaces")).await;
    }

    site.step("undo");
    site.sh("h2", &format!("{CONFIG} undo {}", server("h2"))).await.ok();
    for host in HOSTS {
        let is_gone = format!("! grep -F {vip} /etc/barque/kubeconfig && ! ip address | grep -F ' {vip}/'");
        site.until(host, &format!("{is_gone} && {KUBECTL} get namespaces")).await;
    }
}

async fn a_file_wins_until_it_is_imported(site: &Site) {
    site.step("a master's file wins");
    let own = "admission: {podSecurity: {enforce: privileged}}";
    site.sh("h3", &format!("echo '{own}' >>/etc/barque/server.yaml; systemctl restart barque")).await.ok();
    let named = "of h3 differ .* in admission (its file overrides admission.podSecurity.enforce)";
    site.until("h1", &format!("barque cluster status | grep '{named}'")).await;
    let series = r#"barque_settings_differ{master="h3",section="admission"} 1"#;
    site.until("h1", &format!("{KUBECTL} get --raw /metrics | grep -F '{series}'")).await;
    site.until("h3", &format!("{CONFIG} import")).await;
    await_refusal_of_privileged_pods(site, "h3").await;
    await_agreement(site).await;
}

async fn a_refused_import_names_one_that_works(site: &Site) {
    site.step("a file and the cluster differ");
    site.sh("h3", "echo 'admission: {podSecurity: {enforce: restricted}}' >>/etc/barque/server.yaml").await.ok();
    let refusal = site.sh("h3", &format!("{CONFIG} import {}", server("h1"))).await.fails();
    let remedy = refusal.split('`').nth(1).unwrap_or_else(|| panic!("no command in: {refusal}"));
    assert!(remedy.ends_with(&format!("--server {}", site.hosts.url("h1"))), "{refusal}");
    site.until("h3", remedy).await;
    site.sh("h3", "! grep restricted /etc/barque/server.yaml").await.ok();
    assert_has(&site.sh("h3", &format!("{CONFIG} get")).await.ok(), "enforce: baseline");
    await_agreement(site).await;
}

async fn a_master_with_another_service_range_does_not_serve(site: &Site) {
    site.step("a master with another Service range");
    let renumber =
        |from: &str, to: &str| format!("sed -i s/{from}/{to}/ /etc/barque/server.yaml; systemctl restart barque");
    site.sh("h3", &renumber("10.96.0.0", "10.97.0.0")).await.ok();
    site.until("h1", "barque cluster status | grep 'h3 does not serve: its services.clusterIpRange'").await;
    site.refused("h1", &format!("{KUBECTL} {} get namespaces", server("h3")), "refused").await;
    site.sh("h3", &renumber("10.97.0.0", "10.96.0.0")).await.ok();
    await_agreement(site).await;
}

async fn access_is_granted_and_revoked_on_any_master(site: &Site) {
    site.step("grant, list and revoke access");
    site.until("h1", "barque cluster access grant alice --role view --namespace default").await;
    let alice = |host: &str| format!("kubectl --kubeconfig alice.kubeconfig {} get pods", server(host));
    for host in HOSTS {
        site.until(host, &alice(host)).await;
    }
    site.refused("h2", &format!("{} --namespace kube-system", alice("h2")), "orbidden").await;
    site.until("h2", "barque cluster access list | grep 'alice .* view .* default .* active'").await;
    site.until("h3", "barque cluster access revoke alice").await;
    for host in HOSTS {
        site.until(host, &format!("{KUBECTL} {} get pods && ! {}", server(host), alice(host))).await;
    }
}
