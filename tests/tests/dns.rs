//! Cluster DNS on a real host: the resolv.conf of Pods, and look-ups that do not depend on the agent.

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::wait::{eventually, eventually_by_command};
use barque_tests::{docker, process};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use serde_json::json;
use tokio::sync::watch;

const HOST: &str = "h1";
/// Queries are never repeated, so a lost one fails the test however long this is.
const TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(2);

/// The address of a Service in `default`, over UDP and over TCP.
fn lookup(server: SocketAddr, service: &str) -> Result<[Option<IpAddr>; 2], Box<dyn Error + Send + Sync>> {
    let name = Name::from_ascii(format!("{service}.default.svc.cluster.local."))?;
    let request = Message::query().add_query(Query::query(name, RecordType::A)).to_vec()?;
    let address = |bytes: &[u8]| Message::from_vec(bytes).ok()?.answers.first()?.data.ip_addr();

    let udp = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    udp.set_read_timeout(Some(TIMEOUT))?;
    udp.connect(server)?;
    udp.send(&request)?;
    let mut datagram = [0; 512];
    let received = udp.recv(&mut datagram)?;

    let mut tcp = TcpStream::connect_timeout(&server, TIMEOUT)?;
    tcp.set_read_timeout(Some(TIMEOUT))?;
    let mut length = u16::try_from(request.len())?.to_be_bytes();
    tcp.write_all(&[&length[..], &request[..]].concat())?;
    tcp.read_exact(&mut length)?;
    let mut message = vec![0; u16::from_be_bytes(length).into()];
    tcp.read_exact(&mut message)?;
    Ok([address(&datagram[..received]), address(&message)])
}

/// Waits until the host has exactly `count` DNS processes, and returns their PIDs there.
async fn dns_processes(hosts: &Hosts, count: usize) -> String {
    eventually_by_command("the number of DNS processes", || async {
        let pids = hosts.sh(HOST, "grep -lsxz dns-serve[r] /proc/[0-9]*/cmdline | cut -d/ -f3").await.ok();
        if pids.lines().count() == count { Ok(pids.trim().to_owned()) } else { Err(pids) }
    })
    .await
}

#[tokio::test]
async fn no_lookup_fails_while_the_agent_is_stopped_killed_or_upgraded() {
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::MasterAndNode])).await else { return };
    let kubectl = hosts.kubectl(HOST);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": {
        "dnsConfig": {"searches": ["corp.test"]},
        "initContainers": [{"name": "edit", "image": docker::IMAGE,
            "command": ["sh", "-c", "echo '# edited' >>/etc/resolv.conf"]}],
        "containers": [{"name": "main", "image": docker::IMAGE, "command": ["sleep", "3600"],
            "securityContext": {"runAsUser": 1000}}],
    }});
    kubectl.apply(&pod.to_string()).await;
    let pod = hosts.pod_ready("default", "client").await;
    let conf = kubectl.ok("exec client -c main -- cat /etc/resolv.conf").await;
    let nameserver = conf.lines().find_map(|line| line.strip_prefix("nameserver ")).unwrap();
    let search = "default.svc.cluster.local svc.cluster.local cluster.local corp.test";
    assert_eq!(conf.trim(), format!("search {search}\nnameserver {nameserver}\noptions ndots:5\n# edited"));
    let server = SocketAddr::new(nameserver.parse().unwrap(), 53);

    let network = hosts.pod_network(&pod).await;
    let new_service_resolves = async |name: &str| {
        let created =
            kubectl.ok(&format!("create service clusterip {name} --tcp=80 -o jsonpath={{.spec.clusterIP}}")).await;
        let expected = [Some(created.trim().parse::<IpAddr>().unwrap()); 2];
        eventually(name, || async {
            match network.run(|| lookup(server, name)).unwrap() {
                Ok(found) if found == expected => Ok(expected),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    };
    let expected = new_service_resolves("steady").await;
    let first = dns_processes(&hosts, 1).await;

    let ((running, stopped), (counter, mut count)) = (mpsc::channel::<()>(), watch::channel(0_u64));
    let client_network = hosts.pod_network(&pod).await;
    let client = std::thread::spawn(move || {
        let lookups = move || {
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                assert_eq!(lookup(server, "steady").unwrap(), expected);
                counter.send_modify(|count| *count += 1);
            }
        };
        client_network.run(lookups).unwrap();
    });
    let mut lookups_go_on = async |when: &str| {
        let goal = *count.borrow() + 100;
        assert!(count.wait_for(|count| *count >= goal).await.is_ok(), "a look-up failed {when}");
    };

    hosts.stop(HOST, Daemon::Agent).await;
    lookups_go_on("with the agent stopped").await;
    hosts.start(HOST, Daemon::Agent);
    new_service_resolves("restarted").await;
    assert_eq!(dns_processes(&hosts, 1).await, first, "the process is adopted");
    lookups_go_on("in the restart").await;
    hosts.kill(HOST, Daemon::Agent).await;
    lookups_go_on("with the agent killed").await;

    // Copied by another process: a file that this one has open for writing cannot be run.
    let upgrade = hosts.bed().dir().canonicalize().unwrap().join("barque-upgrade");
    assert!(std::process::Command::new("cp").arg(process::barque()).arg(&upgrade).status().unwrap().success());
    hosts.set_program(HOST, &upgrade);
    hosts.start(HOST, Daemon::Agent);
    new_service_resolves("upgraded").await;
    let second = dns_processes(&hosts, 1).await;
    assert_eq!(hosts.sh(HOST, &format!("readlink /proc/{second}/exe")).await.ok().trim(), upgrade.to_str().unwrap());
    lookups_go_on("in the upgrade").await;
    drop(running);
    client.join().unwrap();

    // The agent restarts a process that died, even when the binary's file is gone.
    std::fs::remove_file(upgrade).unwrap();
    hosts.sh(HOST, &format!("kill -KILL {second}")).await.ok();
    new_service_resolves("recovered").await;

    hosts.stop(HOST, Daemon::Agent).await;
    hosts.sh(HOST, "rm -r /var/lib/barque-agent/dns").await.ok();
    dns_processes(&hosts, 0).await;
}
