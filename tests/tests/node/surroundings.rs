//! The agent under a strict umask, a short `PATH`, a blocked signal, a VPN and a share that hangs.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use barque_tests::hosts::Daemon;
use barque_tests::process;

use super::*;

fn with_host_path(name: &str, path: &str) -> Value {
    let volume = json!({"name": "h", "hostPath": {"path": path, "type": "DirectoryOrCreate"}});
    let spec = json!({"securityContext": {"runAsUser": 999, "runAsGroup": 999}, "volumes": [volume]});
    pod(name, "exec httpd -f -p 8080 -h /etc", spec, json!({"volumeMounts": [{"name": "h", "mountPath": "/h"}]}))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_agent_does_not_depend_on_its_surroundings() {
    let Some(node) = Node::launch("").await else { return };
    let hosts = &node.hosts;
    let wrapper = hosts.bed().disk(HOST).unwrap().join("barque");
    let start = "umask 077; exec env --block-signal=TERM PATH=/usr/bin:/bin";
    std::fs::write(&wrapper, format!("#!/bin/sh\n{start} '{}' \"$@\"\n", process::barque().display())).unwrap();
    std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).unwrap();
    hosts.stop(HOST, Daemon::Agent).await;
    hosts.set_program(HOST, &wrapper);
    hosts.start(HOST, Daemon::Agent);
    let web = node.run(&with_host_path("web", "/run/made")).await;
    assert_eq!(node.exec("web", "stat -c %a /etc/hosts /h").await.ok(), "644\n755\n");
    assert_eq!(node.sh("stat -c %a /var/lib/barque").await.ok(), "750\n", "other users must not read the store");

    let vpn = "ip link add vpn0 up type veth peer name vpn1; ip link set vpn1 up
        ip route add 10.244.0.0/14 dev vpn0 table 52; ip rule add pref 5270 lookup 52";
    node.sh(vpn).await.ok();
    node.until(&format!("timeout 5 busybox wget -Y off -qO- {}:8080/hosts", web["status"]["podIP"].as_str().unwrap()))
        .await;
    node.sh("ip rule add pref 100 lookup 52").await.ok();
    let doctor = hosts.barque(HOST, &["doctor"]).await.stdout;
    assert!(doctor.contains("to table 52, and so to vpn0"), "{doctor}");
    node.sh("ip link delete vpn0").await.ok();

    let mut share = Command::new("sh");
    let mount = "mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 dead /run/share";
    share.args(["-ec", &format!("mkdir /run/share; exec 3<>/dev/fuse; {mount}; exec sleep 9999")]);
    hosts.bed().host(HOST).unwrap().spawn(&share, &hosts.bed().dir().join("share.log")).unwrap();
    node.until("grep /run/share /proc/mounts").await;
    node.create(&with_host_path("hung", "/run/share")).await;
    assert!(node.event("hung", "FailedMount").await.contains("the file system of /run/share does not respond"));
    node.delete("hung").await;
    hosts.stop(HOST, Daemon::Agent).await;
}
