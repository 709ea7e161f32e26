//! A master on the files that a release left behind: its data directory, a backup and its `server.yaml`.

use std::fs;
use std::path::Path;

use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::ports::PortRange;
use barque_tests::{Client, eventually};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{barque, command, read};

pub struct Master {
    dir: TempDir,
    ports: PortRange,
    /// An administrator's.
    pub client: Client,
}

impl Master {
    pub async fn unpack(archive: &Path) -> Self {
        println!("{}", archive.display());
        let (dir, ports) = (tempfile::tempdir().unwrap(), PortRange::reserve());
        let home = dir.path();
        assert!(Command::new("tar").arg("-xzmf").arg(archive).current_dir(home).status().await.unwrap().success());
        fs::write(home.join("server.yaml"), read(home, "server.yaml").replace("/srv/barque/", "")).unwrap();

        // The data is bound to its CA, which is trusted beside a new one as during a
        // rotation. It verifies no certificate, so it may have expired.
        let old_ca = read(home, "pki/ca.crt");
        fs::remove_file(home.join("pki/ca.crt")).unwrap();
        let kubeconfig = format!("kubeconfig --server https://127.0.0.1:{}", ports.base());
        for what in ["init", "master --id 1 --address 127.0.0.1", &kubeconfig] {
            barque(home, &format!("certs {what} --dir pki")).await.unwrap();
        }
        fs::write(home.join("pki/ca.crt"), read(home, "pki/ca.crt") + &old_ca).unwrap();

        let client = Client::new(&Kubeconfig::read(&home.join("kubeconfig")).unwrap().access(None).unwrap());
        Self { dir, ports, client }
    }

    pub fn home(&self) -> &Path {
        self.dir.path()
    }

    pub fn cluster_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports.base() + 1)
    }

    /// Those that `barque server` and `barque restore` share.
    pub fn arguments(&self) -> String {
        let (api, cluster) = (self.client.address(), self.cluster_address());
        format!(
            "--config server.yaml --tls-certificate pki/master-1.crt --tls-key pki/master-1.key --log-level warn \
             --api-listen {api} --cluster-listen {cluster} --cluster-advertise {cluster} --set frontProxy=null"
        )
    }

    /// Starts it with further arguments, and waits until it is ready.
    pub async fn start(&self, more: &str) -> Child {
        let mut process = command(self.home(), &format!("server {} {more}", self.arguments())).spawn().unwrap();
        let ready = eventually("the master is ready", || async {
            let response = self.client.get("/readyz").await.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
        tokio::select! {
            () = ready => {}
            status = process.wait() => panic!("the master ended: {status:?}"),
        }
        process
    }
}
