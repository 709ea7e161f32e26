//! The administrator's kubeconfig outlives its certificate and its master.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Cluster, Options, process};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, date_time_ymd};
use tokio::process::Command;

/// `barque cluster ...` on a machine that remembers nothing. Returns stdout, then stderr.
async fn operate(kubeconfig: &Path, arguments: &[&str]) -> Result<String, String> {
    let cache = tempfile::tempdir().unwrap();
    let mut command = Command::new(process::barque());
    command.arg("cluster").args(arguments).env("KUBECONFIG", kubeconfig).env("XDG_CACHE_HOME", cache.path());
    let output = process::run(command, b"", DEADLINE).await?;
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() { Ok(said) } else { Err(said) }
}

/// The cluster's kubeconfig as Barque would have written it in 2020, with a comment.
fn expired(cluster: &Cluster) -> String {
    let read = |name: &str| fs::read_to_string(cluster.dir().join("pki").join(name)).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("ca.crt"), KeyPair::from_pem(&read("ca.key")).unwrap()).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "barque-admin");
    params.distinguished_name.push(DnType::OrganizationName, "system:masters");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2021, 1, 1));
    let old = params.signed_by(&KeyPair::from_pem(&read("admin.key")).unwrap(), &issuer).unwrap().pem();
    let text = fs::read_to_string(cluster.kubeconfig()).unwrap();
    format!("# mine\n{}", text.replace(&STANDARD.encode(read("admin.crt")), &STANDARD.encode(old)))
}

/// Keeps out administrators who are locked out after a year, or by the loss of one master.
#[tokio::test(flavor = "multi_thread")]
async fn an_expired_kubeconfig_is_renewed_and_reaches_other_masters() {
    let cluster = Cluster::start(Options::default()).await;
    let (kubeconfig, copy) = (cluster.kubeconfig(), cluster.scratch().join("copy"));
    // So that none replaces the file while the test does.
    for master in cluster.masters() {
        cluster.kill(&master).await;
    }
    let text = expired(&cluster);
    fs::write(&copy, &text).unwrap();
    let refused = operate(&copy, &["token", "list"]).await.unwrap_err();
    assert!(refused.contains("warning: the kubeconfig's client certificate expired at 2021-01-01"), "{refused}");

    // A new file, because `sudo barque dev` gives its own to another user.
    fs::remove_file(&kubeconfig).unwrap();
    fs::write(&kubeconfig, &text).unwrap();
    fs::set_permissions(&kubeconfig, Permissions::from_mode(0o640)).unwrap();
    for name in ["m1", "m2", "m3"] {
        cluster.restart(name).await;
    }
    eventually_by_command("the kubeconfig is renewed", || async {
        let said = operate(&kubeconfig, &["certs"]).await?;
        if said.contains("barque-admin") && !said.contains("warning") { Ok(()) } else { Err(said) }
    })
    .await;
    cluster.kill(&cluster.member("m1")).await;
    eventually_by_command("another master responds", || operate(&kubeconfig, &["--context", "m1", "status"])).await;
    assert!(fs::read_to_string(&kubeconfig).unwrap().starts_with("# mine\n"));
    assert_eq!(fs::metadata(&kubeconfig).unwrap().permissions().mode() & 0o777, 0o640);
    assert_eq!(fs::read_to_string(&copy).unwrap(), text, "Barque did not write this one");
}
