//! The data of claims goes to a bucket and comes back, as in docs/operate/volume-backups.md: in place, into a new
//! claim, after the loss of its node, into a copy of the cluster, and after the loss of all machines and the bucket.

use barque_tests::hosts::Role;
use barque_tests::markdown::Page;
use barque_tests::{docker, s3, tools};
use serde_json::{Value, json};

use barque_tests::site::{KUBECTL, Site, assert_has};

/// What is left of the bucket on `h4` in the end.
const BUCKET: &str = "s3://vault/mirror --s3-endpoint http://10.0.0.4:9000 --s3-credentials-file s3.env";

/// Nothing listens at its registry's port.
const LOCAL_IMAGE: &str = "10.0.0.4:1/local:1";

/// A Deployment with a claim of the same name at `/data`.
fn application(name: &str, annotations: Value) -> [Value; 2] {
    let labels = json!({"app": name});
    let mounts =
        json!([{"name": "data", "mountPath": "/data"}, {"name": "gate", "mountPath": "/gate", "readOnly": true}]);
    // What it finds at its start shows that no Pod ran before the data was there.
    let command = ["sh", "-c", "cat /data/rows >/tmp/at-start; exec sleep 9999"];
    let gate = json!({"name": "gate", "hostPath": {"path": "/run/gate", "type": "DirectoryOrCreate"}});
    let pod = json!({
        "terminationGracePeriodSeconds": 1, "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}, gate],
        "containers": [{"name": "main", "image": docker::IMAGE, "command": command, "volumeMounts": mounts}],
    });
    let template = json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": pod});
    let spec = json!({"selector": {"matchLabels": labels}, "strategy": {"type": "Recreate"}, "template": template});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    [
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}),
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": claim}),
    ]
}

fn exec(name: &str, script: &str) -> String {
    format!("{KUBECTL} --request-timeout=10s exec --pod-running-timeout=2s deploy/{name} -- sh -ec '{script}'")
}

async fn build_cluster(site: &Site) {
    site.step("a master, and a node with three applications");
    let settings = "backup.s3.endpoint=http://10.0.0.4:9000 backup.s3.bucket=vault backup.s3.prefix=site \
                    backup.s3.credentialsFile=./s3.env backup.volumes.enabled=true backup.volumes.keep=1";
    site.sh("h1", "barque install --disable ingress").await.ok();
    site.sh("h1", &format!("until barque cluster config set {settings}; do sleep 0.5; done")).await.ok();
    site.until("h1", &format!("{KUBECTL} cordon h1")).await;
    site.sh("h2", "barque install --server 10.0.0.1 NODE_TOKEN --role node").await.ok();
    let hooks = json!({"barque.dev/backup-before": "touch /data/locked", "barque.dev/backup-after": "rm /data/locked"});
    let dump = json!({"barque.dev/backup-command": "cat /data/rows && test ! -e /tmp/broken", "barque.dev/backup-file": "rows"});
    let piped = json!({
        "barque.dev/backup-command": "cat /data/rows | gzip",
        "barque.dev/restore-command": "test -z \"$(ls /data)\" && while test -e /gate/closed; do sleep 0.2; done && gunzip >/data/rows",
    });
    let items = [application("files", hooks), application("db", dump), application("loader", piped)].concat();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    site.until("h1", &format!("echo '{list}' | {KUBECTL} apply --validate=false -f -")).await;
    site.until("h1", &exec("files", "echo first >/data/rows; chown 1234 /data /data/rows; ln -sf /etc /data/link"))
        .await;
    site.until("h1", &exec("db", "echo dumped >/data/rows")).await;
    site.until("h1", &exec("loader", "seq 50000 >/data/rows")).await;
    site.sh("h1", &format!("{KUBECTL} uncordon h1")).await.ok();
}

async fn backups_say_how_they_were_taken(site: &Site) {
    site.step("backups, of which one fails");
    site.until("h1", &format!("! {KUBECTL} get pv -o yaml | grep barque.dev/unused")).await;
    let printed = site.sh("h1", "barque volume backup").await.ok();
    assert_has(&printed, "the files, between the Pod's commands");
    assert_has(&printed, "the output of the Pod's command");
    assert_has(&site.sh("h1", "barque volume dump files | tar -t").await.ok(), "data/locked");
    site.sh("h1", &exec("files", "test ! -e /data/locked")).await.ok();

    site.sh("h1", &exec("db", "echo half >/data/rows; touch /tmp/broken")).await.ok();
    site.refused("h1", "barque volume backup db", "barque.dev/backup-command exited with 1").await;
    assert_eq!(site.sh("h1", "barque volume dump db").await.ok(), "dumped\n");
    for command in ["volume list", "cluster status", "cluster survive --production"] {
        assert_has(&site.sh("h1", &format!("barque {command} 2>&1 || true")).await.ok(), "the last attempt failed");
    }
    site.sh("h1", &exec("db", "echo whole >/data/rows; rm /tmp/broken")).await.ok();
}

async fn a_bad_backup_does_not_replace_a_good_one(site: &Site) {
    site.step("a pipeline that fails, data that is lost, and a dump that loads itself");
    site.sh("h1", &exec("loader", "rm /data/rows")).await.ok();
    site.refused("h1", "barque volume backup loader", "barque.dev/backup-command exited with 1").await;
    site.sh("h1", &format!("{}; barque volume backup loader", exec("loader", "touch /data/rows"))).await.ok();
    assert_has(&site.sh("h1", "barque cluster status").await.ok(), "has shrunk to 20 B");
    site.refused("h1", "barque volume restore loader --yes", "Name one with --backup").await;
    let listed: Value =
        serde_json::from_str(&site.sh("h1", "barque volume backups loader -o json").await.ok()).unwrap();
    let earlier = listed["items"][0]["lineage"]["choice"]["earlier"]["id"].as_str().unwrap();
    let restore = format!("barque volume restore loader --backup {earlier} --yes");
    site.sh("h2", "touch /run/gate/closed").await.ok();
    site.sh("h1", &format!("{KUBECTL} expose deployment loader --port 1")).await.ok();
    let slices = format!("{KUBECTL} get endpointslices -l kubernetes.io/service-name=loader -o yaml");
    let meanwhile = async {
        site.until("h1", "barque volume backups loader | grep 'is being loaded'").await;
        assert_has(&site.sh("h1", &format!("{KUBECTL} get pods -l app=loader -o yaml")).await.ok(), "LoadingDump");
        site.until("h1", &format!("! {slices} | grep targetRef")).await;
        site.refused("h1", "barque volume backup loader", "is not loaded yet").await;
        site.sh("h2", "rm /run/gate/closed").await.ok();
    };
    tokio::join!(site.sh("h1", &restore), meanwhile).0.ok();
    site.until("h1", &format!("{slices} | grep 'ready: true'")).await;
    site.sh("h1", &exec("loader", "grep -x 50000 /data/rows")).await.ok();

    site.step("the bucket loses an object");
    site.sh("h4", "rm $(ls -S storage/vault/site/*/*/default/loader/*/data/*/* | head -n 1)").await.ok();
    site.until("h1", "barque volume backup loader 2>&1 | grep 'is corrupt, .* does not exist'").await;
    site.sh("h1", "barque volume forget loader --corrupt --yes; barque volume verify loader").await.ok();
    site.sh("h1", "barque volume backups loader | grep 'current  *[0-9]* min ago'").await.ok();
}

/// The guide's command, on a machine that reaches only the bucket.
async fn a_copy_gets_the_data_and_writes_nothing(site: &Site) {
    site.step("a copy for staging");
    let command = Page::read("docs/operate/staging-copy.md").commands("Restore").remove(0).text;
    let command = command.replace("backups/prod", "vault/site");
    let command = command.replace("https://s3.eu-central-1.amazonaws.com", "http://10.0.0.4:9000");
    let printed = site.sh("h5", &format!("ip route add unreachable 10.0.0.1; {command}")).await.ok();
    assert_has(&printed, "default/files gets backup");
    has_its_data(site, "h5").await;
    for command in ["cluster backup now", "volume forget files --inherited --yes"] {
        site.refused("h5", &format!("barque {command}"), "this cluster is a copy").await;
    }
    site.power_off("h5");
    assert_eq!(site.sh("h4", "find storage -name 'epoch-[1-9]*' -o -name '*-[1-9]*.json'").await.ok(), "");
}

async fn a_claim_goes_back_only_on_request(site: &Site) {
    site.step("restores into a new claim and in place");
    site.sh("h1", &exec("files", "echo second >/data/rows")).await.ok();
    site.refused("h1", "barque volume restore files", "pass --yes").await;
    site.sh("h1", "barque volume restore files --to copy --node h1").await.ok();
    assert_eq!(site.sh("h1", "cat /var/lib/barque-agent/volumes/*/rows").await.ok(), "first\n");
    site.sh("h1", &format!("{KUBECTL} delete pvc copy; {}", exec("files", "grep second /data/rows"))).await.ok();
    site.sh("h1", "barque volume restore files --yes").await.ok();
    site.until("h1", &exec("files", "grep first /tmp/at-start")).await;
    site.until("h1", "barque volume list | grep 'default/files .*Superseded .*in no backup'").await;
    site.refused("h1", "barque volume restore files --undo", "pass --yes").await;
    for rows in ["second", "first"] {
        site.sh("h1", "barque volume restore files --undo --yes").await.ok();
        site.until("h1", &exec("files", &format!("grep {rows} /tmp/at-start"))).await;
    }
    let advised =
        "barque cluster status | grep -A1 'default/files has a copy' | grep -o 'barque volume delete-copy [^`]*'";
    site.sh("h1", &format!("$({advised}); ! {advised}")).await.ok();
    site.until("h2", "! grep -r second /var/lib/barque-agent/volumes").await;
    site.sh("h1", &exec("files", "echo third >/data/rows")).await.ok();
    let script = "stat -c %u /data /data/rows; readlink /data/link";
    assert_eq!(site.sh("h1", &exec("files", script)).await.ok(), "1234\n1234\n/etc\n");

    site.step("another team sees nothing");
    let grant = format!(
        "{KUBECTL} create namespace team; {KUBECTL} -n team create rolebinding edit --clusterrole edit --serviceaccount team:default"
    );
    site.sh("h1", &grant).await.ok();
    let as_team = format!(
        "cp /etc/barque/kubeconfig team; k='{} --kubeconfig team'
         $k config set-credentials team --token \"$({KUBECTL} -n team create token default)\"; $k config set-context --current --user team",
        tools::KUBECTL.path().display()
    );
    site.until("h1", &format!("{KUBECTL} -n team get serviceaccount default")).await;
    site.sh("h1", &format!("{as_team}; barque volume backups --kubeconfig team -n team")).await.ok();
    for command in ["backups", "dump files", "restore files --yes"] {
        site.refused("h1", &format!("barque volume {command} --kubeconfig team -n default"), "forbidden").await;
    }
}

/// The manual's commands, with the key in `recovery.key`.
async fn restic_alone_reads_the_dump(site: &Site) {
    let listed: Value = serde_json::from_str(&site.sh("h1", "barque volume backups db -o json").await.ok()).unwrap();
    assert_eq!(listed["items"][0]["backups"].as_array().unwrap().len(), 1, "older ones are removed: {listed}");
    let commands = Page::read("docs/operate/volume-backups.md").commands("Restore with restic alone");
    let script = commands.iter().map(|command| command.text.as_str()).collect::<Vec<_>>().join("\n");
    let script = script
        .replace("shop/data/3f9c01d7b2e4", listed["items"][0]["repository"].as_str().unwrap())
        .replace("https://s3.eu-central-1.amazonaws.com/backups/prod", "http://10.0.0.4:9000/vault/site")
        .replace("c38e1d93c5cbc466", "$(ls storage/vault/site/barque-volumes)");
    site.sh("h4", &format!("export RESTIC_CACHE_DIR=$PWD/cache\n{script}\ngrep whole restored/rows; rm -r restored"))
        .await
        .ok();
}

async fn passwords_follow_the_key_in_the_bucket(site: &Site) {
    site.step("a new recovery key, at first without a cluster backup");
    let directory = "/var/lib/barque/backups";
    site.sh(
        "h1",
        &format!("barque cluster recovery-key >recovery.key; mv {directory} {directory}.away; touch {directory}"),
    )
    .await
    .ok();
    site.sh("h1", "! barque cluster recovery-key --rotate >new.key; barque volume backup db").await.ok();
    restic_alone_reads_the_dump(site).await;
    site.sh("h1", &format!("rm {directory}; mv {directory}.away {directory}; mv new.key recovery.key")).await.ok();
    site.sh("h1", "barque cluster backup now; barque volume backup").await.ok();
    restic_alone_reads_the_dump(site).await;
    let drill = site.sh("h1", "barque drill --restore --recovery-key recovery.key").await.ok();
    assert_has(&drill, "default/files: ");
    assert_has(&drill, "run the restore drill with --load-dumps");
    the_drill_loads_dumps(site).await;
}

async fn the_drill_loads_dumps(site: &Site) {
    site.step("a drill loads the dump that has a restore command, and deletes what a killed one has left");
    let metadata = json!({"name": "dump-trial-old", "labels": {"barque.dev/dump-trial": "dump-trial-old"}});
    let leftover = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata,
        "spec": {"podSelector": {"matchLabels": metadata["labels"]}},
    });
    site.sh("h1", &format!("echo '{leftover}' | {KUBECTL} create --validate=false -f -")).await.ok();
    let production = format!("{KUBECTL} get pods,pvc,pv,networkpolicies -o name | grep -v dump-trial-old");
    let before = site.sh("h1", &production).await.ok();

    let drill = site.sh("h1", "barque drill --restore --load-dumps --recovery-key recovery.key").await;
    let printed = drill.stdout.clone();
    assert_has(&drill.fails(), "these dumps were not loaded: default/db\n");
    assert_has(&printed, "default/loader: loaded ");
    assert_has(&printed, "no Pod of the claim names a barque.dev/restore-command");
    assert!(!printed.contains("drill passed"), "{printed}");

    site.until("h1", &format!("! {KUBECTL} get pods,pvc,pv,networkpolicies | grep dump-trial")).await;
    let after = site.sh("h1", &production).await.ok();
    assert!(after.lines().all(|name| before.contains(name)), "{before}\n{after}");
}

/// No other machine has these images, and no registry.
async fn images_go_to_the_bucket(site: &Site) {
    site.step("an image that is pinned by id, and a shipped one");
    let service = json!({"image": LOCAL_IMAGE, "command": ["sleep", "9999"], "stop_grace_period": "1s"});
    let project = json!({"name": "local", "services": {"pinned": service}});
    let commit = format!("docker commit $(docker create {} true) {LOCAL_IMAGE}", docker::IMAGE);
    site.sh("h1", &format!("{commit}; echo '{project}' >compose.yaml; barque apply -f compose.yaml")).await.ok();
    site.until("h4", "find storage -path '*/_images/*' -name '*-end-*' | grep .").await;
    let create = format!("{KUBECTL} -n local create deployment shipped --image \"$image\" -- sleep 9999");
    site.sh("h1", &format!("image=$(barque image ship {LOCAL_IMAGE} -n local); {create}")).await.ok();
}

async fn has_its_data(site: &Site, host: &str) {
    site.until(host, &exec("files", "grep third /tmp/at-start")).await;
    site.until(host, &exec("db", "grep whole /tmp/at-start")).await;
    site.until(host, &exec("loader", "grep -x 50000 /data/rows")).await;
    site.until(host, &format!("{KUBECTL} wait --timeout=5s --for=condition=Ready pod -l app=loader")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_and_a_bucket_bring_the_data_back() {
    let Some(rclone) = s3::rclone() else { return };
    if !(tools::RESTIC.available() && tools::OPENSSL.available() && tools::KUBECTL.available()) {
        return;
    }
    let Some(site) = Site::boot(&[Role::Spare, Role::Spare, Role::Spare, Role::Outside, Role::Spare]).await else {
        return;
    };
    std::fs::write(site.hosts.bed().dir().join("s3.env"), s3::CREDENTIALS).unwrap();
    site.serve_bucket(&rclone, "h4", "vault").await;
    build_cluster(&site).await;
    backups_say_how_they_were_taken(&site).await;
    a_bad_backup_does_not_replace_a_good_one(&site).await;
    a_claim_goes_back_only_on_request(&site).await;
    passwords_follow_the_key_in_the_bucket(&site).await;

    site.power_off("h2");
    site.until("h1", &format!("{KUBECTL} get node h2 | grep NotReady")).await;
    site.refused("h1", "barque volume abandon --node h2", " min old").await;
    site.sh("h1", &format!("{KUBECTL} delete node h2")).await.ok();
    site.sh("h1", "barque cluster status | grep 'default/db is not on its node h2, which is deleted'").await.ok();
    site.sh("h1", "barque volume abandon --node h2 --restore --yes").await.ok();
    has_its_data(&site, "h1").await;
    images_go_to_the_bucket(&site).await;
    site.until("h1", "barque cluster backup now").await;
    let status = "barque cluster status | grep 'default/db: the restored file rows may not have been loaded'";
    site.sh("h1", status).await.ok();
    site.sh("h1", &format!("{}; barque volume backup db; ! {status}", exec("db", "touch /data/rows"))).await.ok();
    site.sh("h1", &format!("{}; barque volume backup files", exec("files", "echo later >>/data/rows"))).await.ok();

    a_copy_gets_the_data_and_writes_nothing(&site).await;

    site.power_off("h1");
    site.sh("h4", "mv storage/vault/site storage/vault/mirror").await.ok();
    site.until("h3", &format!("barque drill --restore {BUCKET} --recovery-key recovery.key")).await;
    site.sh("h3", &format!("barque install --restore {BUCKET} --recovery-key recovery.key --delete-absent-nodes"))
        .await
        .ok();
    has_its_data(&site, "h3").await;
    site.sh("h3", &exec("files", "grep later /tmp/at-start")).await.ok();
    for name in ["pinned", "shipped"] {
        site.until("h3", &format!("{KUBECTL} -n local exec --pod-running-timeout=2s deploy/{name} -- true")).await;
    }

    site.step("backups are deleted on request");
    site.refused("h3", "barque volume forget db", "pass --yes").await;
    site.sh("h3", &format!("{KUBECTL} annotate pvc db barque.dev/backup=false")).await.ok();
    site.until("h3", "barque volume forget db --yes").await;
    assert_eq!(site.sh("h3", "barque volume dump db").await.ok(), "whole\n", "the original might still need it");
    site.refused("h3", "barque volume forget db --inherited --yes", "too soon to tell").await;
    site.sh("h3", "barque volume forget db --inherited --force --yes; barque volume forget db --yes").await.ok();
    assert_eq!(site.sh("h4", "find storage -path '*/default/db/*' -type f").await.ok(), "");
}
