//! What `barque connect` tells the user to do next.

use std::net::IpAddr;

use super::args::{ConnectArgs, shell_line};
use super::credential::{Credential, Grant};
use super::ssh;

/// Not 6443, which a local cluster may have.
const TUNNEL: &str = "127.0.0.1:16443";

/// For a master. With the context itself, the command would lock itself out halfway.
pub fn revoke(args: &ConnectArgs, grant: &Grant) -> String {
    let (kubeconfig, user, id) = (args.master_kubeconfig.as_str(), grant.user.as_str(), grant.id.as_str());
    shell_line(&["sudo", "barque", "cluster", "--kubeconfig", kubeconfig, "access", "revoke", user, "--id", id])
}

/// The ways to an API that did not respond. `client` is this computer's address as the master sees it.
pub fn unreachable(args: &ConnectArgs, context: &str, credential: &Credential, client: Option<IpAddr>) -> String {
    let (port, host) = (credential.port(), credential.internal_server.host_str().unwrap_or_default());
    let client = client.map_or_else(|| "YOUR_ADDRESS".to_owned(), |address| address.to_canonical().to_string());
    let tunnel = ssh::command_line(args, &["-N", "-L", format!("{TUNNEL}:{host}:{port}").as_str()]);
    [
        "Do one of these:".to_owned(),
        format!("- Open TCP port {port} to this computer, in your provider's firewall and on the master. With ufw:"),
        format!("    sudo ufw allow from {client} to any port {port} proto tcp"),
        "  Then check it here:".to_owned(),
        format!("    barque status {}", args.selecting(context)),
        "- Leave the port closed, and keep an SSH tunnel open while you work:".to_owned(),
        format!("    {tunnel}"),
        "  Then, once, in another terminal:".to_owned(),
        format!("    {}", args.again(context, TUNNEL)),
        "- If the API has another address, such as a load balancer's:".to_owned(),
        format!("    {}", args.again(context, "HOST:PORT")),
    ]
    .join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cmd::connect::args::parse;
    use crate::cmd::connect::credential::issue;

    type Cli = crate::cli::Cli<crate::linux_only::LinuxOnly>;

    #[test]
    fn the_printed_commands_can_be_typed_as_they_stand() {
        let ca = tempfile::tempdir().unwrap();
        let (args, credential) = (parse("barque connect a@m1 -p 2222").unwrap(), issue(ca.path(), "a"));
        let text = unreachable(&args, "m1", &credential, "192.0.2.7".parse().ok());
        assert!(text.contains("sudo ufw allow from 192.0.2.7 to any port 6443 proto tcp\n"), "{text}");
        assert!(text.contains("ssh -p 2222 -N -L 127.0.0.1:16443:10.0.0.1:6443 a@m1\n"), "{text}");
        let text = format!("{}\n{}", text.replace("HOST:PORT", "lb:443"), revoke(&args, &credential.grant));
        let lines = text.lines().map(|line| line.trim().trim_start_matches("sudo "));
        let commands: Vec<&str> = lines.filter(|line| line.starts_with("barque ")).collect();
        assert_eq!(commands.len(), 4);
        for command in commands {
            Cli::read(shlex::split(command).unwrap()).expect(command);
        }
    }
}
