//! HAProxy before the masters, as operators are told to configure it. Some
//! clients know nothing but its address.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_tests::{Client, process, workspace_root};

use super::{API_PORT, Cluster};
use crate::failure::Harness;
use crate::readiness::serves;

const PROGRAM: &str = "haproxy";
/// For the first answer: masters are there already.
const PATIENCE: Duration = Duration::from_secs(5);

/// The sample configuration of a balancer that listens there, before these
/// masters: names and addresses.
fn adapted(listen: &str, authority: &Path, masters: &[(String, String)]) -> Harness<String> {
    let mut text = std::fs::read_to_string(workspace_root().join("cluster-configs/haproxy.cfg"))?;
    let own = [("bind :6443", format!("bind {listen}")), ("/etc/barque/pki/ca.crt", authority.display().to_string())];
    for (theirs, ours) in own {
        if !text.contains(theirs) {
            return Err(format!("haproxy.cfg no longer contains {theirs:?}").into());
        }
        text = text.replace(theirs, &ours);
    }
    let others = text.lines().filter(|line| !line.starts_with("    server "));
    let servers = masters.iter().map(|(name, address)| format!("    server {name} {address}"));
    Ok(others.map(ToOwned::to_owned).chain(servers).map(|line| line + "\n").collect())
}

impl Cluster {
    fn balanced_at(&self) -> String {
        format!("{}:{API_PORT}", self.network.host())
    }

    /// Puts a load balancer before the masters if there is one on this machine. One
    /// that does not answer is left out.
    ///
    /// # Errors
    /// When it cannot be started.
    pub async fn balance(&mut self) -> Harness<()> {
        if process::installed(PROGRAM).is_none() {
            println!("there is no HAProxy: no client goes through a load balancer");
            return Ok(());
        }
        self.restart_balancer()?;
        if let Some(client) = self.balancer()
            && let Err(why) = barque_tests::wait_for(PATIENCE, || serves(&client)).await
        {
            println!("no client goes through a load balancer, which does not answer: {why}");
            self.stop_balancer();
        }
        Ok(())
    }

    /// Starts it, or starts it again: it reads whom to trust only then.
    pub(super) fn restart_balancer(&mut self) -> Harness<()> {
        self.stop_balancer();
        let address = |name: String| {
            let address = format!("{}:{API_PORT}", self.network.address(&name));
            (name, address)
        };
        let masters: Vec<_> = self.servers().into_iter().map(address).collect();
        let config = self.directory.join("haproxy.cfg");
        std::fs::write(&config, adapted(&self.balanced_at(), &self.directory.join("pki/ca.crt"), &masters)?)?;
        let log = File::options().create(true).append(true).open(self.directory.join("haproxy.out"))?;
        let program = process::installed(PROGRAM).ok_or("HAProxy is gone from this machine")?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).arg(program).args(["-db", "-f"]).arg(config);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.balancer = Some(command.spawn()?);
        Ok(())
    }

    pub(super) fn stop_balancer(&mut self) {
        if let Some(mut process) = self.balancer.take() {
            // One that has ended by itself cannot be killed.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// A client that knows the load balancer only, if there is one.
    pub fn balancer(&self) -> Option<Client> {
        self.balancer.as_ref()?;
        Some(Client::at(&self.access, &format!("https://{}", self.balanced_at())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_is_for_these_masters() {
        let masters = ["a", "b"].map(|name| (name.to_owned(), format!("{name}:1")));
        let text = adapted("10.0.0.254:6443", Path::new("/pki/ca.crt"), &masters).unwrap();
        assert!(text.contains("bind 10.0.0.254:6443\n") && text.contains("ca-file /pki/ca.crt\n"), "{text}");
        assert!(text.ends_with("\n    server a a:1\n    server b b:1\n") && text.matches("    server ").count() == 2);
    }
}
