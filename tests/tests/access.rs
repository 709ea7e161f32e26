//! `barque cluster access`, as an administrator types it.

use std::os::unix::fs::PermissionsExt;

use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Client, Cluster, Options, eventually, process};
use serde_json::{Value, json};
use tokio::process::Command;

async fn access(cluster: &Cluster, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(process::barque());
    command.args(["cluster", "access"]).args(arguments.split(' ')).current_dir(cluster.scratch());
    command.env("KUBECONFIG", cluster.kubeconfig()).env("XDG_CACHE_HOME", cluster.scratch());
    let output = process::run(command, b"", DEADLINE).await?;
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    if output.status.success() { Ok(out) } else { Err(err) }
}

async fn expect_refusal(cluster: &Cluster, arguments: &str, why: &str) {
    eventually_by_command(arguments, || async {
        let error = access(cluster, arguments).await.expect_err(arguments);
        if error.contains(why) { Ok(()) } else { Err(error) }
    })
    .await;
}

/// Retries until the cluster has its roles and its feature level.
async fn grant(cluster: &Cluster, arguments: &str) -> (Value, Client) {
    let arguments = format!("grant {arguments} -o json");
    let printed = eventually_by_command(&arguments, || access(cluster, &arguments)).await;
    let granted: Value = serde_json::from_str(&printed).unwrap();
    let file = cluster.scratch().join(granted["file"].as_str().unwrap());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    (granted, Client::new(&Kubeconfig::read(&file).unwrap().access(None).unwrap()))
}

async fn await_status(client: &Client, path: &str, status: u16) {
    eventually(&format!("{path} returns {status}"), || async {
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        if response.status == status { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn access_is_granted_listed_and_revoked() {
    let cluster = Cluster::start(Options { masters: 1, ..Options::default() }).await;
    let team = cluster.namespace("team").await;
    let secrets = format!("/api/v1/namespaces/{team}/secrets");
    let (first, editor) = grant(&cluster, &format!("alice --role edit -n {team} --ttl 8h")).await;
    let (_, viewer) = grant(&cluster, "alice --role view --cluster-wide --to viewer").await;
    await_status(&editor, &secrets, 200).await;
    await_status(&viewer, "/api/v1/pods", 200).await;
    // Neither kubeconfig has the other's role.
    await_status(&editor, "/api/v1/pods", 403).await;
    await_status(&viewer, &secrets, 403).await;

    let manual = json!({
        "metadata": {"name": "by-hand"}, "subjects": [{"kind": "User", "name": "carol"}],
        "roleRef": {"kind": "ClusterRole", "name": "view"},
    });
    eventually("carol is bound by hand", || async {
        let response = cluster.client().post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &manual).await;
        response.ok().filter(|response| matches!(response.status.as_u16(), 201 | 409)).map(drop).ok_or("not yet")
    })
    .await;
    for (arguments, why) in [
        ("grant alice --role view -n default", "already exists"),
        ("grant system:node:n --role view -n default", "reserved"),
        ("grant barque-admin --role view -n default", "reserved"),
        ("grant bob --role view", "--cluster-wide"),
        ("grant bob --role view -n default --ttl 366d", "from 10m to 365d"),
        ("grant bob --role view?x -n default", "there is no role"),
        ("grant bob --role view -n missing", "there is no namespace"),
        ("grant bob --role view -n default --to missing/file", "cannot create"),
        ("grant bob --role cluster-admin --cluster-wide --kubeconfig alice.kubeconfig", "forbidden"),
        ("grant carol --role view -n default", "by-hand"),
        ("revoke carol", "no such grant"),
    ] {
        expect_refusal(&cluster, arguments, why).await;
    }
    assert!(!cluster.scratch().join("bob.kubeconfig").exists());
    let list = eventually_by_command("list", || access(&cluster, "list")).await;
    let words = list.split_whitespace().collect::<Vec<_>>().join(" ");
    let row = format!("alice User edit {team} {} active", first["expires"].as_str().unwrap());
    assert!(words.contains(&row) && words.contains("carol User view * - manual by-hand"), "{list}");
    assert!(!words.contains("bob"), "{list}");

    let mut watch = eventually("a watch opens", || editor.watch(&secrets)).await;
    eventually_by_command("alice is revoked", || async {
        match access(&cluster, "revoke alice").await {
            // An earlier run may have lost only its last response.
            Err(error) if !error.contains("no such grant") => Err(error),
            _ => Ok(()),
        }
    })
    .await;
    let end = async { while let Ok(Some(_)) = watch.next().await {} };
    tokio::time::timeout(DEADLINE, end).await.expect("the watch ends");
    let list = eventually_by_command("list", || access(&cluster, "list -o json")).await;
    assert!(list.contains("carol") && !list.contains(first["id"].as_str().unwrap()), "{list}");

    let (_, again) = grant(&cluster, &format!("alice --role edit -n {team} --to again")).await;
    await_status(&again, &secrets, 200).await;
    await_status(&editor, &secrets, 401).await;
    await_status(&viewer, "/api/v1/pods", 401).await;
}
