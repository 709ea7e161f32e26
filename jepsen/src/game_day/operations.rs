//! The administrator's commands, as the manual has them. Any of them may be refused or interrupted.

use barque_tests::docker;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::fleet::{BUCKET_HOST, Fleet, NODES, PAUSE};
use super::plan::Operation;
use crate::failure::Harness;
use crate::observed::NODE_PORT;

/// An installation that a power cut interrupts is repeated so often.
const INSTALL_ATTEMPTS: usize = 3;
pub const BACK_UP_VOLUME: &str = "timeout 150 barque volume backup ledger";

fn application() -> Value {
    let (metadata, labels) = (json!({"name": "ledger"}), json!({"app": "ledger"}));
    let pod = json!({
        "terminationGracePeriodSeconds": 1,
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "ledger"}}],
        "containers": [{"name": "main", "image": docker::IMAGE, "command": ["httpd", "-f", "-p", "8080", "-h", "/data"],
                        "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
    });
    json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
         "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata,
         "spec": {"type": "NodePort", "selector": labels,
                  "ports": [{"port": 80, "targetPort": 8080, "nodePort": NODE_PORT}]}},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {"strategy": {"type": "Recreate"},
         "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}},
    ]})
}

/// A script in the application's Pod.
pub fn in_pod(script: &str) -> String {
    format!("kubectl --request-timeout 10s exec deploy/ledger -- timeout 5 sh -c '{script}'")
}

/// Installs the first master, and returns its host.
pub async fn initialize(fleet: &Fleet, flags: &str) -> Harness<&'static str> {
    let (first, name) = fleet.new_machine(&[]).await?.ok_or("no host is free")?;
    fleet.run(first, &format!("barque install --role master --name {name} {flags}")).await?;
    fleet.set_installed(first, true);
    Ok(first)
}

/// Sends the backups of the cluster and its volumes to the bucket, and changes further settings with that.
pub async fn enable_backups(fleet: &Fleet, settings: &str) -> Result<String, String> {
    let bucket = format!("backup.s3.endpoint=http://{}:9000 backup.s3.bucket=vault", fleet.address(BUCKET_HOST));
    let rest = "backup.s3.credentialsFile=./s3.env backup.volumes.enabled=true";
    fleet.insist(None, &format!("barque cluster config set {bucket} {rest} {settings}")).await
}

/// Three masters, two nodes, an application with a volume, and a bucket. The first installation gets the flags.
pub async fn set_up(fleet: &Fleet, flags: &str) -> Harness<()> {
    let first = initialize(fleet, flags).await?;
    let (one, other, masters) =
        tokio::join!(join_node(fleet, NODES[0], first), join_node(fleet, NODES[1], first), async {
            join(fleet, None).await?;
            join(fleet, None).await
        });
    masters?;
    one.and(other)?;
    fleet.insist(None, &format!("echo '{}' | kubectl apply --validate=false -f -", application())).await?;
    fleet.insist(None, &in_pod("touch /data/rounds")).await?;
    enable_backups(fleet, "backup.volumes.keep=2").await?;
    fleet.insist(None, &format!("{BACK_UP_VOLUME}; barque cluster backup now")).await?;
    fleet.insist(None, "barque cluster recovery-key >keys/0").await?;
    Ok(())
}

/// Installs a node on an empty machine.
pub async fn join_node(fleet: &Fleet, node: &str, master: &str) -> Result<String, String> {
    let token = fleet.insist(Some(master), "barque cluster token create --role node").await?;
    fleet.run(node, &format!("barque install --server {} {} --role node", fleet.address(master), token.trim())).await
}

/// `barque cluster status`, from the first master that reaches a quorum.
pub async fn status(fleet: &Fleet) -> Result<(&'static str, Value), String> {
    let mut problem = "no master is up".to_owned();
    for host in fleet.masters() {
        match fleet.run_quietly(host, "barque cluster status -o json").await {
            Ok((json, _)) => {
                let status: Value = serde_json::from_str(&json).map_err(|error| error.to_string())?;
                if status["reachable"].as_u64() >= status["needed"].as_u64() && status["leader"].is_string() {
                    return Ok((host, status));
                }
                problem = status["problems"].to_string();
            }
            Err(error) => problem = error,
        }
    }
    Err(problem)
}

/// Installs a master on an empty machine, perhaps in the place of a dead one.
pub async fn join(fleet: &Fleet, replaced: Option<&str>) -> Harness<()> {
    let flag = replaced.map(|old| format!(" --replace {old}")).unwrap_or_default();
    let confirmed = if replaced.is_some() { " --yes" } else { "" };
    let (admin, status) = status(fleet).await?;
    let token = fleet.run(admin, &format!("barque cluster token create{flag}{confirmed}")).await?;
    let members = status["members"].as_array().into_iter().flatten();
    let taken: Vec<String> =
        members.filter_map(|it| Some(it["address"].as_str()?.split(':').next()?.to_owned())).collect();
    let (host, name) = fleet.new_machine(&taken).await?.ok_or("no host is free")?;
    let mut outcome = Err(String::new());
    for attempt in 0..INSTALL_ATTEMPTS {
        while fleet.state().machines[host].off_since.is_some() {
            sleep(PAUSE).await;
        }
        let server = fleet.address(fleet.admin(attempt).unwrap_or(admin));
        let flags = format!("--role master --name {name} --wait-seconds 60{flag}");
        outcome = fleet.run(host, &format!("barque install --server {server} {} {flags}", token.trim())).await;
        if outcome.is_ok() {
            fleet.set_installed(host, true);
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    fleet.destroy(host);
    Ok(outcome.map(drop)?)
}

async fn resize(fleet: &Fleet) -> Harness<()> {
    let masters = fleet.masters();
    if masters.len() <= 3 {
        join(fleet, None).await?;
        return join(fleet, None).await;
    }
    for host in masters.into_iter().rev().take(2) {
        if fleet.masters().len() > 3 {
            fleet.set_installed(host, false);
            fleet.run(host, "barque reset --yes").await.inspect_err(|_| fleet.set_installed(host, true))?;
            fleet.destroy(host);
        }
    }
    Ok(())
}

async fn replace(fleet: &Fleet, choice: usize) -> Harness<()> {
    let host = fleet.admin(choice).ok_or("no master is up")?;
    let name = fleet.state().machines[host].name.clone().unwrap_or_default();
    fleet.destroy(host);
    // The others take a moment to miss it.
    sleep(5 * PAUSE).await;
    join(fleet, Some(&name)).await
}

/// The binary with this checksum, for a command that says `FILE`.
pub fn binary(sha256: &str) -> String {
    format!("bin/{sha256}")
}

/// Carries an operation out, with its commands on `host`.
pub async fn carry_out(fleet: &Fleet, operation: Operation, host: &str, choice: usize) -> Harness<()> {
    let serial = fleet.state().next_serial();
    let script = match operation {
        Operation::Resize => return resize(fleet).await,
        Operation::Replace => return replace(fleet, choice + 1).await,
        Operation::Settings => format!("barque cluster config set backup.keep={} --timeout 90", 100 + serial),
        Operation::RotateKeys => "timeout 150 barque cluster rotate-keys".to_owned(),
        Operation::RotateCa => "timeout 120 barque cluster rotate-ca --all".to_owned(),
        Operation::RotateRecoveryKey => format!("barque cluster recovery-key --rotate >keys/{serial}"),
        Operation::Upgrade => format!(
            "cp bin/barque new; echo {serial} >>new; sum=$(sha256sum <new | cut -c1-64); mv new {file}
             barque cluster upgrade --binary {file} --sha256 $sum",
            file = binary("$sum")
        ),
        Operation::BackUpVolume => format!("{BACK_UP_VOLUME}; {BACK_UP_VOLUME}; {BACK_UP_VOLUME}"),
        // Each round begins with a backup of all the data.
        Operation::RestoreVolume => "timeout 150 barque volume restore ledger --yes".to_owned(),
        Operation::MoveVolume => format!(
            "to={}; if barque volume list | grep -qw $to; then to={}; fi
             barque volume move ledger --to $to",
            NODES[0], NODES[1]
        ),
    };
    fleet.run(host, &script).await?;
    Ok(())
}
