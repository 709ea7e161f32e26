//! `barque connect`, with a stand-in for `ssh` that runs the remote command on this machine.

use std::os::unix::fs::PermissionsExt;

use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Client, Cluster, Options, eventually, process};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::Command;

/// It prints a banner, and ends lines as a terminal does.
const SSH: &str = r#"#!/bin/sh
while [ "$1" != -- ]; do
    if [ "$1" = -G ]; then echo "hostname 127.0.0.1"; exit; fi
    shift
done
echo "Welcome to $2"
sh -c "$3" | sed 's/$/\r/'
"#;

/// Returns both outputs, as an error if the command failed.
async fn barque(cluster: &Cluster, arguments: &str) -> Result<String, String> {
    let home = cluster.scratch();
    let mut command = Command::new(process::barque());
    command.args(arguments.split(' ')).env("HOME", home).env("USER", "alice").env("XDG_CACHE_HOME", home);
    command.env_remove("KUBECONFIG").env("PATH", format!("{}/bin:/usr/bin:/bin", home.display()));
    let output = process::run(command, b"", DEADLINE).await?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_laptop_connects_renews_and_gets_past_a_closed_port() {
    let cluster = Cluster::start(Options { masters: 1, ..Options::default() }).await;
    let (bin, file) = (cluster.scratch().join("bin"), cluster.scratch().join(".kube/config"));
    std::fs::create_dir_all(&bin).unwrap();
    std::os::unix::fs::symlink(process::barque().canonicalize().unwrap(), bin.join("barque")).unwrap();
    std::fs::write(bin.join("ssh"), SSH).unwrap();
    std::fs::set_permissions(bin.join("ssh"), std::fs::Permissions::from_mode(0o755)).unwrap();
    let connect = format!("connect root@prod --master-kubeconfig {}", cluster.kubeconfig().display());

    // Retried until the cluster has its roles and its feature level.
    let said = eventually_by_command("connect", || barque(&cluster, &connect)).await;
    for expected in ["Welcome to root@prod", "the context prod in", "It is the current context", "revoke alice --id"] {
        assert!(said.contains(expected), "{said}");
    }
    assert!(!said.contains("client-key-data"), "{said}");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let first = Client::new(&Kubeconfig::read(&file).unwrap().access(None).unwrap());

    let said = barque(&cluster, &connect).await.unwrap();
    assert!(said.contains("Renewed the context prod") && said.contains("Revoked the certificate"), "{said}");
    assert_eq!(Kubeconfig::read(&file).unwrap().contexts(), ["prod"]);
    eventually("the replaced certificate is refused", || async {
        let response = first.get("/api/v1/pods").await.map_err(|error| error.to_string())?;
        if response.status == 401 { Ok(()) } else { Err(response.text()) }
    })
    .await;

    // An address that no certificate has. It refuses connections until it listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.77:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    let said = barque(&cluster, &format!("{connect} --name public --server {address}")).await.unwrap_err();
    for expected in ["still prod", "sudo ufw allow from", "ssh -N -L", "is saved, but does not work yet"] {
        assert!(said.contains(expected), "{said}");
    }
    let (listener, api) = (socket.listen(16).unwrap(), cluster.access().server.replace("https://", ""));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut master = TcpStream::connect(api.as_str()).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut master).await });
        }
    });
    // With --server, no other address can respond in its place.
    barque(&cluster, &format!("cluster access list --context public --server {address}")).await.unwrap();
    let said = barque(&cluster, &format!("{connect} --name public --use")).await.unwrap();
    for expected in [format!("for https://{address}.").as_str(), "tls-server-name", "It is the current context"] {
        assert!(said.contains(expected), "{said}");
    }
}
