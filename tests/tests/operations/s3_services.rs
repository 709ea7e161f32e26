//! Backups go to MinIO and SeaweedFS: by virtual-hosted URLs, into buckets with Object Lock.

use std::process::Command;

use barque_tests::hosts::{Hosts, Plan, Role};
use barque_tests::{process, s3, tools};

const CURL: &str = "curl -sSfk -m 20 --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u barque-test:barque-test-secret \
                    -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
const RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                         <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";

#[tokio::test(flavor = "multi_thread")]
async fn backups_reach_locked_buckets_and_refusals_are_explained() {
    if ![tools::MINIO, tools::SEAWEEDFS, tools::CURL, tools::OPENSSL].into_iter().all(tools::Tool::available) {
        return;
    }
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::Master])).await else { return };
    // The name without the bucket does not resolve.
    let prepare = format!(
        "mkdir -p /run/s3/certs /run/s3/weed; cd /run/s3; printf '{}' >env; sed s/secret/wrong/ env >wrong
         echo 127.0.0.1 vault.s3.test >>/etc/hosts
         openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=minio -addext subjectAltName=DNS:vault.s3.test \
           -keyout certs/private.key -out certs/public.crt",
        s3::CREDENTIALS
    );
    hosts.sh("h1", &prepare).await.ok();
    let minio = format!(
        "MINIO_ROOT_USER=barque-test MINIO_ROOT_PASSWORD=barque-test-secret MINIO_BROWSER=off MINIO_UPDATE=off \
         MINIO_DOMAIN=s3.test '{}' server --address 127.0.0.1:9000 --certs-dir certs minio",
        tools::MINIO.path().display()
    );
    let weed = format!(
        "$(cat env) '{}' -logtostderr mini -dir=weed -ip=127.0.0.1 -master.telemetry=false -admin.ui=false -webdav=false \
         -s3.port=8333 -s3.port.iceberg=0 -s3.domainName=s3.test",
        tools::SEAWEEDFS.path().display()
    );
    let cluster = format!("cd /run/s3; '{}' cluster", process::barque().display());
    for (server, scheme, port) in [(minio, "https", 9000), (weed, "http", 8333)] {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("cd /run/s3; exec env HOME=/run/s3 {server}")]);
        hosts.bed().host("h1").unwrap().spawn(&command, &hosts.bed().dir().join(format!("{port}.log"))).unwrap();
        let bucket = format!("{scheme}://127.0.0.1:{port}/vault");
        hosts.until("h1", &format!("{CURL} -X PUT -H x-amz-bucket-object-lock-enabled:true {bucket}")).await;
        hosts
            .until(
                "h1",
                &format!("{CURL} -X PUT -H content-type:application/xml -d '{RETENTION}' '{bucket}?object-lock='"),
            )
            .await;

        let set = format!(
            "{cluster} config set 'backup.s3.endpoint={scheme}://{{bucket}}.s3.test:{port}' backup.s3.bucket=vault \
             backup.s3.keep=1 backup.s3.caFile=./certs/public.crt backup.s3.credentialsFile="
        );
        hosts.until("h1", &format!("{set}./wrong 2>&1 | grep 'SignatureDoesNotMatch: The request signature'")).await;
        hosts.until("h1", &format!("{set}./env")).await;
        for _ in 0..2 {
            hosts.until("h1", &format!("{cluster} backup now | grep '^uploaded and verified'")).await;
        }
        hosts.until("h1", &format!("{CURL} {bucket} | grep -o 'backup</Key>' | wc -l | grep -x 1")).await;
    }
}
