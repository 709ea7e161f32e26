//! The packages of `make dist`, installed on a test host. With `BARQUE_DIST`, those in
//! that directory are tested instead of new ones.

use barque_tests::hosts::{Hosts, NO_EVICTION, Plan, Role};
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{docker, process, tools, workspace_root};
use tokio::process::Command;

/// A host shares `/usr` with this machine until it has an overlay.
const PRIVATE_USR: &str = "mkdir /run/upper /run/work
    mount -t overlay -o lowerdir=/usr,upperdir=/run/upper,workdir=/run/work overlay /usr";
/// Container images configure dpkg to drop manual pages.
const INSTALL: &str = "dpkg --no-triggers --path-include='*' -i /run/dist/*.deb";
/// The host's libraries are in no RPM database.
const RPM: &str = "rpm --dbpath /run/rpmdb --nodeps --noplugins";

#[tokio::test]
async fn packages_run_a_pod_and_keep_data_on_removal() {
    if !barque_prerequisites::check(process::on_path("dpkg-deb"), "dpkg") || !tools::RPM.available() {
        return;
    }
    let Some(hosts) = Hosts::with_systemd(Plan::new(&[Role::Spare])).await else { return };
    let dist = std::env::var_os("BARQUE_DIST").map_or_else(|| hosts.bed().dir().join("dist"), Into::into);
    if !dist.exists() {
        let mut package = Command::new(workspace_root().join("cluster-configs/packaging/package.sh"));
        package.args(["--native", "--fast"]).arg(process::barque()).arg(&dist);
        let output = process::run(package, b"", 3 * DEADLINE).await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let sh = async |script: &str| hosts.sh("h1", script).await.ok();
    sh(&format!("ln -s '{}' /run/dist; cd /run/dist; sha256sum --check SHA256SUMS", dist.display())).await;
    sh(PRIVATE_USR).await;
    assert!(sh(INSTALL).await.contains("sudo barque install"));
    assert!(sh("dpkg-query -W -f '${Conffiles}' barque").await.contains("/etc/needrestart/conf.d/barque.conf"));
    assert!(!sh("objdump -p /usr/bin/barque").await.contains("libstdc++"), "libstdc++ is linked statically");
    assert!(!sh("objdump -T /usr/bin/barque").await.contains("arc4random"), "RHEL 9 has no arc4random");
    sh("tar -xzOf /run/dist/*.tar.gz --wildcards '*/bin/barque' | cmp - /usr/bin/barque").await;
    assert!(sh("zcat /usr/share/man/man1/barque-cluster-token-create.1.gz").await.contains("ttl"));
    sh("bash -ec '. /usr/share/bash-completion/completions/barque; complete -p barque'").await;

    // The systemd of a test host does not read the distribution's unit directory.
    sh("cp /usr/lib/systemd/system/barque*.service /run/systemd/system").await;
    sh(&format!("echo {} >/etc/barque-agent/environment", NO_EVICTION.replace("--set", "BARQUE_SET"))).await;
    sh("cd /; /usr/bin/barque install; test ! -e /etc/systemd/system/barque.service").await;
    sh("test ! -e /etc/needrestart/conf.d/barque-install.conf").await;
    let run = format!("kubectl run hello --image {} --command -- sh -c 'echo packaged; sleep 3600'", docker::IMAGE);
    for script in [run.as_str(), "kubectl logs hello | grep -x packaged"] {
        eventually_by_command(script, || async {
            let output = hosts.sh("h1", script).await;
            if output.status.success() { Ok(()) } else { Err(output.stderr) }
        })
        .await;
    }

    let pids = "systemctl show --value --property MainPID barque barque-agent | xargs";
    let before = sh(pids).await;
    assert!(sh(INSTALL).await.contains("barque cluster upgrade --restart-only"));
    assert_eq!(sh(pids).await, before, "an upgrade restarts nothing");
    sh("dpkg --no-triggers --purge barque; test ! -e /usr/bin/barque; test -s /var/lib/barque/identity.json").await;
    assert_eq!(sh(pids).await.trim(), "0 0");

    sh(&format!("{RPM} --install /run/dist/*.rpm")).await;
    sh("cmp /usr/lib/systemd/system/barque.service /run/systemd/system/barque.service").await;
    sh("systemctl start barque").await;
    let before = sh(pids).await;
    assert!(sh(&format!("{RPM} --reinstall /run/dist/*.rpm")).await.contains("barque cluster upgrade --restart-only"));
    assert_eq!(sh(pids).await, before, "an upgrade restarts nothing");
    sh(&format!("{RPM} --erase barque; test ! -e /usr/bin/barque; test -s /var/lib/barque/identity.json")).await;
    assert_eq!(sh(pids).await.trim(), "0 0");
}
