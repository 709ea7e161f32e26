//! A DNS server for tests: Debian's Knot on a test host, which takes updates of the zone `example.test`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use barque_chaos::hosts::Host;
use nix::sys::signal::Signal;

use crate::hosts::Hosts;
use crate::wait::{DEADLINE, eventually_by_command};
use crate::{process, tools};

const PORT: u16 = 5353;
const SECRET: &str = "YmFycXVlLXRlc3Qta2V5LTAxMjM0NTY3ODlhYmNkZWY=";

/// A server that runs until it is dropped.
pub struct Knot {
    host: Host,
    pid: u32,
    address: SocketAddr,
    directory: PathBuf,
}

impl Knot {
    /// Serves the zone with `records`, which are lines of a zone file. `None` without [`tools::KNOT`].
    pub async fn start(hosts: &Hosts, host: &str, records: &str) -> Option<Self> {
        if !tools::KNOT.available() {
            return None;
        }
        let (ip, directory) = (hosts.ipv4(host), hosts.bed().shared_dir().join("knot"));
        let path = directory.display();
        let config = format!(
            "server:\n  rundir: {path}\n  listen: {ip}@{PORT}\n  udp-workers: 1\n  tcp-workers: 1\n  background-workers: 1\n\
             control:\n  listen: /run/knot.sock\n\
             log:\n  - target: stderr\n    any: info\n\
             database:\n  storage: {path}\n\
             key:\n  - id: barque\n    algorithm: hmac-sha256\n    secret: {SECRET}\n\
             acl:\n  - id: update\n    key: barque\n    action: update\n\
             zone:\n  - domain: example.test\n    file: {path}/zone\n    acl: update\n"
        );
        let zone =
            format!("$ORIGIN example.test.\n$TTL 30\n@ SOA ns admin 1 60 60 600 5\n@ NS ns\nns A {ip}\n{records}\n");
        std::fs::create_dir_all(&directory).unwrap();
        for (name, text) in [("knot.conf", config), ("zone", zone), ("key", format!("hmac-sha256:barque:{SECRET}\n"))] {
            std::fs::write(directory.join(name), text).unwrap();
        }
        let mut command = Command::new(unpacked("usr/sbin/knotd"));
        command.arg("-c").arg(directory.join("knot.conf")).env("LD_LIBRARY_PATH", libraries());
        let host = hosts.bed().host(host).unwrap();
        let pid = host.spawn(&command, &directory.join("log")).expect("Knot starts");
        let knot = Self { host, pid, address: SocketAddr::from((ip, PORT)), directory };
        eventually_by_command("Knot serves the zone", || async {
            assert!(knot.host.runs(pid), "Knot has exited");
            if knot.lookup("ns.example.test", "A").await.is_empty() { Err("no answer") } else { Ok(()) }
        })
        .await;
        Some(knot)
    }

    /// The value for `publish.dns.server`.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The value for `publish.dns.keyFile`. All hosts can read it.
    pub fn key_file(&self) -> PathBuf {
        self.directory.join("key")
    }

    /// The values of a name's records of a type, sorted, as `kdig +short` prints them.
    pub async fn lookup(&self, name: &str, kind: &str) -> Vec<String> {
        let mut command = self.host.command(unpacked("usr/bin/kdig"));
        command.args(["+short", &format!("@{}", self.address.ip()), "-p", &PORT.to_string(), name, kind]);
        command.env("LD_LIBRARY_PATH", libraries());
        let output = process::run(command.into(), b"", DEADLINE).await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let mut values: Vec<String> = text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
        values.sort();
        values
    }

    /// Changes the zone, with lines for `knsupdate` such as `del NAME TYPE`.
    pub async fn update(&self, lines: &str) {
        let mut command = self.host.command(unpacked("usr/bin/knsupdate"));
        command.arg("-k").arg(self.key_file()).env("LD_LIBRARY_PATH", libraries());
        let script = format!("server {} {PORT}\nzone example.test.\n{lines}\nsend\n", self.address.ip());
        let output = process::run(command.into(), script.as_bytes(), DEADLINE).await.unwrap();
        assert!(output.status.success(), "{script}{}", String::from_utf8_lossy(&output.stderr));
    }
}

impl Drop for Knot {
    fn drop(&mut self) {
        if self.host.runs(self.pid) {
            let _ = process::signal(self.pid, Signal::SIGKILL);
        }
        if std::thread::panicking() {
            eprintln!("----- Knot\n{}", std::fs::read_to_string(self.directory.join("log")).unwrap_or_default());
        }
    }
}

fn unpacked(path: &str) -> PathBuf {
    tools::KNOT.path().join(path)
}

fn libraries() -> PathBuf {
    unpacked(&format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH))
}
