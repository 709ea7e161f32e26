//! A cluster loses its master, and is restored onto other machines as in docs/operate/backup-and-restore.md.

use barque_tests::hosts::Role;
use barque_tests::{docker, s3};
use serde_json::{Value, json};
use tokio::time::Instant;

use barque_tests::site::{KUBECTL, Site, assert_has};

/// The bucket is on `h5`, which has no other job until the end.
const BUCKET: &str = "s3://vault/site --s3-endpoint http://10.0.0.5:9000 --s3-credentials-file s3.env";
const CONTAINERS: &str = "docker ps -q --filter label=barque.io/namespace=default";
const FILES: &str = "find /etc/barque /var/lib/barque -mindepth 1";

fn deployment(name: &str, pod: Value) -> Value {
    let labels = json!({"app": name});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}})
}

async fn apply(site: &Site, items: &[Value]) {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    site.until("h1", &format!("echo '{list}' | {KUBECTL} apply --validate=false -f -")).await;
}

/// Waits until a Pod of a Deployment gets the Secret's content from the Service `web`.
async fn serves(site: &Site, host: &str, client: &str) {
    let get = "timeout 3 wget -qO- http://web/password";
    site.until(host, &format!("{KUBECTL} --request-timeout=10s exec deploy/{client} -- {get} | grep hunter2")).await;
}

/// `h1` is the master and runs `web`, which serves a Secret. `h2` is a node and runs `stays`.
async fn build_cluster(site: &Site, vip: &str) {
    site.step("a cluster with applications");
    let printed = site.sh("h1", &format!("barque install --disable ingress --vip {vip}")).await.ok();
    let key = printed.split_whitespace().find(|word| word.starts_with("barque-recovery-")).unwrap();
    std::fs::write(site.hosts.bed().dir().join("recovery.key"), key).unwrap();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "web"},
                        "stringData": {"password": "hunter2"}});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
                         "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}});
    let web = json!({"volumes": [{"name": "www", "secret": {"secretName": "web"}}], "containers": [{
        "name": "main", "image": docker::IMAGE, "command": ["httpd", "-f", "-p", "8080", "-h", "/www"],
        "volumeMounts": [{"name": "www", "mountPath": "/www"}]}]});
    apply(site, &[secret, service, deployment("web", web)]).await;
    site.until("h1", &format!("{KUBECTL} get pods -o wide | grep ' h1 '")).await;
    site.sh("h2", "barque install --server 10.0.0.1 NODE_TOKEN --role node").await.ok();
    let stays = json!({"nodeSelector": {"kubernetes.io/hostname": "h2"},
                       "containers": [{"name": "main", "image": docker::IMAGE, "command": ["sleep", "9999"]}]});
    apply(site, &[deployment("stays", stays)]).await;
    serves(site, "h1", "stays").await;

    site.step("credentials, a setting, and a backup in the bucket");
    let keep = format!(
        "{KUBECTL} create token default >account.jwt
         cp /etc/barque/kubeconfig old.kubeconfig; cp /etc/barque/pki/ca.crt old-ca.crt"
    );
    site.sh("h1", &keep).await.ok();
    let settings = "backup.s3.endpoint=http://10.0.0.5:9000 backup.s3.bucket=vault backup.s3.prefix=site \
                    backup.s3.credentialsFile=./s3.env backup.s3.keep=1";
    site.sh("h1", &format!("until barque cluster config set {settings}; do sleep 0.5; done")).await.ok();
    site.until("h1", "barque cluster backup now | grep 'uploaded and verified'").await;
    site.until("h1", "barque cluster backup --to whole.backup").await;
}

async fn drills_change_nothing(site: &Site) {
    site.step("restore drills");
    let state = "systemctl show -p MainPID barque; ls -R scratch";
    let before = site.sh("h1", &format!("mkdir scratch; {state}")).await.ok();
    let drill = "TMPDIR=$PWD/scratch barque drill --restore";
    let report = site.sh("h1", &format!("{drill} --recovery-key recovery.key")).await.ok();
    assert_has(&report, "deployments.apps: 2");
    let script = format!("BARQUE_RECOVERY_KEY=$(cat recovery.key) {drill} whole.backup -o json");
    let report: Value = serde_json::from_str(&site.sh("h1", &script).await.ok()).unwrap();
    assert!(report["read"]["secrets"].as_u64() >= Some(1) && report["read"]["nodes"] == 2, "{report}");
    assert_eq!(site.sh("h1", state).await.ok(), before);
}

async fn mistakes_write_nothing(site: &Site) {
    site.step("mistakes write nothing");
    let dir = site.hosts.bed().dir();
    std::fs::copy(barque_tests::data("backup-format-2/recovery.key"), dir.join("other.key")).unwrap();
    let whole = std::fs::read(dir.join("whole.backup")).unwrap();
    std::fs::write(dir.join("cut.backup"), &whole[..whole.len() - 1000]).unwrap();
    std::fs::write(dir.join("keyless.backup"), b"BARQUE-BACKUP-1\n").unwrap();
    let closed_port = BUCKET.replace(":9000", ":9001");
    for (source, flags, reason) in [
        ("whole.backup", "--recovery-key other.key", "wrong recovery key"),
        ("whole.backup", "</dev/null", "the recovery key is needed"),
        ("cut.backup", "--recovery-key recovery.key", "truncated"),
        ("keyless.backup", "--recovery-key recovery.key", "`barque restore`"),
        (closed_port.as_str(), "--recovery-key recovery.key", "cannot reach the bucket"),
        ("whole.backup", "--recovery-key recovery.key --vip 203.0.113.9", "--no-vip"),
        ("whole.backup", "--pod-cidr 10.9.0.0/16", "cannot be used with"),
        ("whole.backup", "--recovery-key recovery.key", "the old master h1 still runs"),
    ] {
        site.refused("h3", &format!("barque install --skip-checks --restore {source} {flags}"), reason).await;
    }
    assert_eq!(site.sh("h3", FILES).await.ok(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_its_key_bring_the_cluster_back_on_other_machines() {
    let Some(rclone) = s3::rclone() else { return };
    let Some(site) = Site::boot(&[Role::Spare, Role::Spare, Role::Spare, Role::Spare, Role::Master]).await else {
        return;
    };
    std::fs::write(site.hosts.bed().dir().join("s3.env"), s3::CREDENTIALS).unwrap();
    site.serve_bucket(&rclone, "h5", "vault").await;
    let [a, b, c, _] = site.hosts.ipv4("h1").octets();
    let [old_vip, new_vip] = [200, 201].map(|last| format!("{a}.{b}.{c}.{last}"));
    build_cluster(&site, &old_vip).await;
    drills_change_nothing(&site).await;
    mistakes_write_nothing(&site).await;
    let containers = site.sh("h2", CONTAINERS).await.ok();

    site.power_off("h1");
    let old_backups = "find storage -path '*/epoch-0/*.backup' | sort";
    let stored = site.sh("h5", old_backups).await.ok();
    assert_has(&stored, "barque-h1-");

    site.step("a restore stops after it has written the keys, and the power fails");
    let restore = format!("barque install --restore {BUCKET} --recovery-key recovery.key --vip {new_vip}");
    site.refused("h3", &format!("mkdir /etc/barque/kubeconfig; {restore}"), "cannot write").await;
    site.sh("h3", "rmdir /etc/barque/kubeconfig; test -e /etc/barque/pki/ca.key").await.ok();
    site.power_off("h3");
    site.power_on("h3");
    site.until("h3", "docker info").await;

    site.step("it is repeated, stops while the services start, and is repeated again");
    let start = Instant::now();
    let output = site.sh("h3", &format!("{restore} --wait-seconds 0")).await;
    assert_has(&output.stdout, "Surviving nodes: h2.");
    assert_has(&output.stdout, "Absent nodes: h1.");
    assert_has(&output.fails(), "is not ready");
    let printed = site.sh("h3", &restore).await.ok();
    let token = printed.split_whitespace().find(|word| word.starts_with("barque1.")).unwrap();
    serves(&site, "h3", "web").await;
    let serving = start.elapsed();

    site.step("two more machines join, one under the dead one's name");
    site.sh("h4", &format!("barque install --server 10.0.0.3 {token} --name h1")).await.ok();
    site.sh("h5", &format!("barque install --server 10.0.0.3 {token} --role master")).await.ok();
    site.await_voters("h3", 3).await;
    eprintln!("from the restore command: serving after {serving:.1?}, three voters after {:.1?}", start.elapsed());
    site.until("h3", &format!("{KUBECTL} get node h1 -o wide | grep ' Ready .* 10.0.0.4 '")).await;

    site.step("the surviving node returns with its container");
    site.sh("h2", "until barque install --server 10.0.0.3; do sleep 0.5; done").await.ok();
    serves(&site, "h3", "stays").await;
    assert_eq!(site.sh("h2", CONTAINERS).await.ok(), containers);

    site.step("old credentials and settings work, and old join tokens do not");
    let old_admin = format!("kubectl --kubeconfig old.kubeconfig --server https://{new_vip}:6443");
    site.until("h5", &format!("{old_admin} get secret web -o yaml | grep aHVudGVyMg==")).await;
    let account = "kubectl --kubeconfig /dev/null --server https://10.0.0.5:6443 --certificate-authority old-ca.crt \
                   --token $(cat account.jwt)";
    site.until("h5", &format!("{account} auth whoami | grep system:serviceaccount:default:default")).await;
    site.until("h5", "barque cluster recovery-key | grep -F $(cat recovery.key)").await;
    site.until("h5", "barque cluster backup now | grep 'uploaded and verified s3://vault/site/'").await;
    assert_eq!(site.sh("h5", old_backups).await.ok(), stored, "a backup from before the restore was pruned");
    let join =
        "barque join TOKEN --server 10.0.0.3 --name x --address 10.0.0.2 --dir x --data-dir x/data --skip-checks";
    site.until("h2", &format!("{join} 2>&1 | grep 'token is not valid'")).await;
    site.refused("h3", &restore, "this machine is a master already").await;

    site.step("the old master comes back");
    site.power_on("h1");
    site.until("h3", "barque cluster status | grep '! h1, a master from before the restore, runs at 10.0.0.1'").await;
}
