//! An ACME CA for tests: Debian's Pebble on a test host.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use barque_chaos::hosts::Host;
use nix::sys::signal::Signal;
use serde_json::json;

use crate::hosts::Hosts;
use crate::wait::eventually_by_command;
use crate::{process, tools};

/// A CA that runs until it is dropped.
pub struct Pebble {
    host: Host,
    pid: u32,
    url: String,
    directory: PathBuf,
}

impl Pebble {
    /// It resolves names only at `dns`, and issues certificates that last for `validity`.
    /// `None` without [`tools::PEBBLE`].
    pub async fn start(hosts: &Hosts, name: &str, dns: SocketAddr, validity: Duration) -> Option<Self> {
        if !(tools::PEBBLE.available() && tools::CURL.available()) {
            return None;
        }
        let (ip, directory) = (hosts.ipv4(name), hosts.bed().shared_dir().join("pebble"));
        let identity = rcgen::generate_simple_self_signed([ip.to_string()]).unwrap();
        let config = json!({"pebble": {
            "listenAddress": format!("{ip}:14000"),
            "managementListenAddress": format!("{ip}:15000"),
            "certificate": directory.join("tls.crt"),
            "privateKey": directory.join("tls.key"),
            "httpPort": 80,
            "tlsPort": 443,
            "certificateValidityPeriod": validity.as_secs(),
        }});
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("tls.crt"), identity.cert.pem()).unwrap();
        std::fs::write(directory.join("tls.key"), identity.signing_key.serialize_pem()).unwrap();
        std::fs::write(directory.join("config.json"), config.to_string()).unwrap();

        let mut command = Command::new(tools::PEBBLE.path());
        command.arg("-config").arg(directory.join("config.json")).arg("-dnsserver").arg(dns.to_string());
        // Without these it delays, rejects and skips validations at random.
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
        let host = hosts.bed().host(name).unwrap();
        let pid = host.spawn(&command, &directory.join("log")).expect("Pebble starts");
        let pebble = Self { host, pid, url: format!("https://{ip}:14000/dir"), directory };
        let fetch = format!(
            "curl -fsS -m 5 --noproxy '*' --cacert '{}' -o '{}' https://{ip}:15000/roots/0",
            pebble.ca_file().display(),
            pebble.root_file().display()
        );
        eventually_by_command("Pebble serves its root", || async {
            assert!(pebble.host.runs(pid), "Pebble has exited");
            let output = hosts.sh(name, &fetch).await;
            if output.status.success() { Ok(()) } else { Err(output.stderr) }
        })
        .await;
        Some(pebble)
    }

    /// The value for `acme.server`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The value for `acme.caFile`. All hosts can read it.
    pub fn ca_file(&self) -> PathBuf {
        self.directory.join("tls.crt")
    }

    /// The root of the certificates that it issues.
    pub fn root_file(&self) -> PathBuf {
        self.directory.join("root.crt")
    }

    /// What it has logged so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        if self.host.runs(self.pid) {
            let _ = process::signal(self.pid, Signal::SIGKILL);
        }
        if std::thread::panicking() {
            eprintln!("----- Pebble\n{}", self.log());
        }
    }
}
