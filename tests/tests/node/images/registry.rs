//! Debian's `docker-registry` on the test host, and a proxy to it in which downloads stall.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use barque_tests::{docker, eventually, process, tools};
use nix::sys::signal::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, copy};
use tokio::net::{TcpListener, TcpStream};

use super::{HOST, Node};

/// The password of `user`. At any offset, its standard base64 has both `+` and `/`.
pub const PASSWORD: &str = "a~~~b???c:d";
const HTPASSWD: &str = "user:$2b$04$I.NVzWDxw/Pd4SwSmjzMnuivjbeDrdsPm9dioLRRwcYIlvUFzcnM6\n";
/// The files of the test image, on the host.
pub const ROOTFS: &str = "/run/registry/rootfs.tar";
/// What the proxy forwards of each connection's responses.
const STALL_AFTER_BYTES: u64 = 200_000;

/// It ends with its host.
pub struct Registry {
    /// Not on loopback, where Docker would not verify the certificate.
    pub address: String,
    pub proxy: String,
    pid: u32,
    stalled: Arc<AtomicUsize>,
}

impl Registry {
    /// Starts it with a distinct image in each repository. The host's engine keeps none of them.
    pub async fn start(node: &Node, repositories: &[&str]) -> Self {
        let (host, ip) = (node.hosts.bed().host(HOST).unwrap(), node.hosts.ipv4(HOST));
        let (address, proxy) = (format!("{ip}:5000"), format!("{ip}:5001"));
        let write = |name: &str, path: &str, text: &str| {
            let path = node.hosts.bed().host(name).unwrap().path(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        let identity = rcgen::generate_simple_self_signed([ip.to_string()]).unwrap();
        let config = json!({"version": "0.1", "storage": {"filesystem": {"rootdirectory": "/run/registry/data"}},
            "auth": {"htpasswd": {"realm": "test", "path": "/run/registry/htpasswd"}},
            "http": {"addr": address, "tls": {"certificate": "/run/registry/crt", "key": "/run/registry/key"}}});
        write(HOST, "/run/registry/config.yml", &config.to_string());
        write(HOST, "/run/registry/htpasswd", HTPASSWD);
        write(HOST, "/run/registry/crt", &identity.cert.pem());
        write(HOST, "/run/registry/key", &identity.signing_key.serialize_pem());
        for server in [&address, &proxy] {
            for name in node.hosts.bed().names() {
                write(name, &format!("/etc/docker/certs.d/{server}/ca.crt"), &identity.cert.pem());
            }
        }
        let log = node.hosts.bed().dir().join("registry.log");
        let mut command = Command::new(tools::REGISTRY.path());
        let pid = host.spawn(command.args(["serve", "/run/registry/config.yml"]), &log).unwrap();
        node.until(&format!(
            "echo '{PASSWORD}' | docker --config /run/registry login -u user --password-stdin {address}"
        ))
        .await;
        let script = format!(
            r#"cd /run/registry
push() {{
  docker import --change "ENV NAME=$2" "$1" "{address}/$2:1"
  docker --config . push "{address}/$2:1"
  docker rmi "{address}/$2:1"
}}
docker export "$(docker create {image} true)" >{ROOTFS}
for name in {names}; do push {ROOTFS} "$name"; done
head -c {size} /dev/urandom >noise
tar -cf noise.tar noise
push noise.tar noise"#,
            image = docker::IMAGE,
            names = repositories.join(" "),
            size = 5 * STALL_AFTER_BYTES,
        );
        node.sh(&script).await.ok();
        let listener = host.network().run(|| std::net::TcpListener::bind(&proxy)).unwrap().unwrap();
        listener.set_nonblocking(true).unwrap();
        let stalled = Arc::default();
        tokio::spawn(serve_proxy(TcpListener::from_std(listener).unwrap(), address.clone(), Arc::clone(&stalled)));
        Self { address, proxy, pid, stalled }
    }

    pub async fn stop(self) {
        let pid = self.pid;
        assert!(process::signal(pid, Signal::SIGKILL));
        eventually("the registry ends", || async { if process::alive(pid) { Err(pid) } else { Ok(()) } }).await;
    }

    pub fn image(&self, repository: &str) -> String {
        format!("{}/{repository}:1", self.address)
    }

    /// An image whose layer never arrives in full.
    pub fn stalling_image(&self) -> String {
        format!("{}/noise:1", self.proxy)
    }

    /// Waits until that many downloads have stalled in all. Docker 20.10 leaves cancelled ones connected.
    pub async fn wait_for_stalled_downloads(&self, count: usize) {
        eventually(&format!("{count} downloads have stalled"), || async {
            let stalled = self.stalled.load(Ordering::SeqCst);
            if stalled >= count { Ok(()) } else { Err(stalled) }
        })
        .await;
    }
}

async fn serve_proxy(listener: TcpListener, registry: String, stalled: Arc<AtomicUsize>) {
    while let Ok((client, _)) = listener.accept().await {
        let (responses, mut to_registry) = TcpStream::connect(&registry).await.unwrap().into_split();
        let (mut requests, mut to_client) = client.into_split();
        let client_gone = tokio::spawn(async move { copy(&mut requests, &mut to_registry).await });
        let stalled = Arc::clone(&stalled);
        tokio::spawn(async move {
            let mut responses = responses.take(STALL_AFTER_BYTES);
            if copy(&mut responses, &mut to_client).await.is_ok_and(|bytes| bytes == STALL_AFTER_BYTES) {
                stalled.fetch_add(1, Ordering::SeqCst);
                let _ = client_gone.await;
            }
        });
    }
}
