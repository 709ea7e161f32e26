//! The arguments of `barque connect`, and the command lines that are made from them.

use std::path::PathBuf;

use barque_admin::address::server_url;
use clap::Args;

use crate::cmd::cluster::access::input;

const MASTER_KUBECONFIG: &str = "/etc/barque/kubeconfig";
const DEFAULT_TTL: &str = "90d";

/// Options of `barque connect`.
#[derive(Debug, Args)]
pub struct ConnectArgs {
    /// A master, as you name it to ssh: USER@HOST, or a Host of ~/.ssh/config. Needs root or sudo there.
    #[arg(value_parser = word)]
    pub destination: String,
    /// Name of the context; default: the host, with a number if that name is taken.
    #[arg(long, value_parser = word)]
    pub name: Option<String>,
    /// Make it the current context, even if there is one.
    #[arg(long = "use")]
    pub make_current: bool,
    /// Your name in the cluster, as audit logs show it; default: your login name on this computer.
    #[arg(long, value_parser = input::user)]
    pub user: Option<String>,
    /// How long the access lasts, from 10m to 365d.
    #[arg(long, default_value = DEFAULT_TTL, value_name = "DURATION", value_parser = input::ttl_seconds)]
    pub ttl: u64,
    /// Address of the API; default: the host that ssh connects to.
    #[arg(long, short = 's', value_parser = https_url)]
    pub server: Option<String>,
    /// The kubeconfig to add the context to; default: that of $KUBECONFIG, or ~/.kube/config.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The administrator's kubeconfig on the master.
    #[arg(long, value_name = "FILE", default_value = MASTER_KUBECONFIG)]
    pub master_kubeconfig: String,
    /// Port of the SSH server.
    #[arg(long, short = 'p', value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub ssh_port: Option<u16>,
    /// Private key for ssh.
    #[arg(long, short = 'i', value_name = "FILE")]
    pub ssh_key: Option<String>,
    /// An option of ssh_config(5), such as ProxyJump=bastion. May be repeated.
    #[arg(long, value_name = "OPTION=VALUE")]
    pub ssh_option: Vec<String>,
}

impl ConnectArgs {
    /// The options that every run of `ssh` gets.
    pub fn ssh_options(&self) -> Vec<String> {
        self.ssh_words(["-p", "-i", "-o"])
    }

    fn ssh_words(&self, [port_flag, key_flag, option_flag]: [&str; 3]) -> Vec<String> {
        let mut words = Vec::new();
        words.extend(self.ssh_port.iter().flat_map(|port| pair(port_flag, port)));
        words.extend(self.ssh_key.iter().flat_map(|key| pair(key_flag, key)));
        words.extend(self.ssh_option.iter().flat_map(|option| pair(option_flag, option)));
        words
    }

    /// The options with which another command uses this context.
    pub fn selecting(&self, context: &str) -> String {
        let mut words = pair("--context", context).to_vec();
        words.extend(self.kubeconfig.iter().flat_map(|path| pair("--kubeconfig", path.display())));
        shell_line(&words)
    }

    /// This command again, for the same context at another address.
    pub fn again(&self, context: &str, server: &str) -> String {
        let mut words = ["barque", "connect", self.destination.as_str(), "--name", context].map(str::to_owned).to_vec();
        words.extend(self.make_current.then(|| "--use".to_owned()));
        words.extend(self.user.iter().flat_map(|user| pair("--user", user)));
        if input::ttl_seconds(DEFAULT_TTL) != Ok(self.ttl) {
            words.extend(pair("--ttl", self.ttl_text()));
        }
        words.extend(self.kubeconfig.iter().flat_map(|path| pair("--kubeconfig", path.display())));
        if self.master_kubeconfig != MASTER_KUBECONFIG {
            words.extend(pair("--master-kubeconfig", &self.master_kubeconfig));
        }
        words.extend(self.ssh_words(["--ssh-port", "--ssh-key", "--ssh-option"]));
        words.extend(pair("--server", server));
        shell_line(&words)
    }

    /// The lifetime as `--ttl` takes it.
    pub fn ttl_text(&self) -> String {
        format!("{}m", self.ttl / 60)
    }
}

fn pair(flag: &str, value: impl std::fmt::Display) -> [String; 2] {
    [flag.to_owned(), value.to_string()]
}

/// Words as one line for a shell.
pub fn shell_line(words: &[impl AsRef<str>]) -> String {
    shlex::try_join(words.iter().map(AsRef::<str>::as_ref)).expect("an argument has no NUL")
}

/// A comma would make a list of contexts.
fn word(text: &str) -> Result<String, &'static str> {
    let is_separator = |character: char| character.is_whitespace() || character.is_control() || character == ',';
    if text.is_empty() || text.starts_with('-') || text.contains(is_separator) {
        return Err("expected one word, without commas or a leading dash");
    }
    Ok(text.to_owned())
}

fn https_url(text: &str) -> Result<String, &'static str> {
    let url = server_url(text).ok().filter(|url| url.starts_with("https://"));
    url.ok_or("expected HOST, HOST:PORT or https://HOST:PORT")
}

#[cfg(test)]
pub fn parse(line: &str) -> Result<ConnectArgs, clap::Error> {
    let words = shlex::split(line).expect("the quotes match");
    let matches = ConnectArgs::augment_args(clap::Command::new("connect")).try_get_matches_from(&words[1..])?;
    <ConnectArgs as clap::FromArgMatches>::from_arg_matches(&matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_repeated_command_keeps_every_option() {
        let line = "barque connect a@m1 --name prod --use --user alice --ttl 8h --kubeconfig 'my config' \
                    --master-kubeconfig /srv/k -p 2222 -i 'my key' --ssh-option 'ProxyCommand=nc %h $PORT' -s m2";
        let args = parse(line).unwrap();
        let again = parse(&args.again("prod", "m2")).unwrap();
        assert_eq!(format!("{again:?}"), format!("{args:?}"));
        assert_eq!(args.ssh_options(), ["-p", "2222", "-i", "my key", "-o", "ProxyCommand=nc %h $PORT"]);
        assert_eq!(args.selecting("prod"), "--context prod --kubeconfig 'my config'");
        let plain = parse("barque connect a@m1").unwrap();
        assert_eq!(plain.again("m1", "m2"), "barque connect a@m1 --name m1 --server m2");
    }

    #[test]
    fn bad_arguments_are_refused() {
        for rest in ["-- -V", "''", "'a b'", "m1 --name a,b", "m1 -s http://m1", "m1 -p 0", "m1 --user system:admin"] {
            assert!(parse(&format!("barque connect {rest}")).is_err(), "{rest}");
        }
    }
}
