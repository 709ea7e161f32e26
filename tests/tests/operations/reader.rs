//! Types the commands of a guide on test hosts, as its reader would, and finds the output that it shows.

use std::path::PathBuf;
use std::time::Duration;

use barque_tests::markdown::Command;
use barque_tests::site::Site;
use barque_tests::wait::eventually_by_command;
use barque_tests::{process, tools};
use futures::future::join_all;
use regex::Regex;

/// Longer than the page's own timeouts, so that a command can say why it gave up.
const COMMAND_DEADLINE: Duration = Duration::from_mins(10);

/// Commands that only look, which the page says to repeat. All others must work the first time, but see [`ELECTION`].
const QUERIES: [&str; 7] = [
    "barque cluster status",
    "barque status",
    "barque ps",
    "cluster survive",
    "curl -sS ",
    "kubectl get ",
    "patronictl list",
];
/// Errors after which any command is repeated: a busy machine can cause an election at any time.
const ELECTION: [&str; 2] = ["no leader is known", "does not lead"];
/// Placeholders for what a reader copies from a command's output, and the patterns of their values.
const COPIED: [(&str, &str); 2] = [("TOKEN", r"barque1\.\S+"), ("barque-recovery-YOUR_KEY", r"barque-recovery-\S+")];

fn squeeze(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The first shown line that is no printed line. `...` stands for anything; order and spacing do not count.
fn missing_line<'a>(shown: &'a str, printed: &str) -> Option<&'a str> {
    shown.lines().filter(|line| !["", "..."].contains(&line.trim())).find(|line| {
        let parts: Vec<String> = squeeze(line).split("...").map(regex::escape).collect();
        let pattern = Regex::new(&format!("^{}$", parts.join(".*"))).unwrap();
        !printed.lines().any(|line| pattern.is_match(&squeeze(line)))
    })
}

fn home(site: &Site, host: &str) -> PathBuf {
    site.hosts.bed().disk(host).unwrap().join("root")
}

/// The reader's shells.
pub struct Reader<'a> {
    site: &'a Site,
    /// What `laptop$` stands for.
    laptop: &'a str,
    /// What `each$` stands for.
    machines: &'a [&'a str],
    /// The stand-ins, and the latest values of [`COPIED`] before them.
    replacements: Vec<(&'static str, String)>,
    /// Earlier commands that change the directory, set a variable or define a function.
    definitions: Vec<Command>,
}

impl<'a> Reader<'a> {
    /// `stand_ins` are parts of the guide's `text`, and what replaces them. Earlier ones apply first.
    pub fn new(
        site: &'a Site,
        laptop: &'a str,
        machines: &'a [&'a str],
        text: &str,
        stand_ins: Vec<(&'static str, String)>,
    ) -> Self {
        for (from, _) in &stand_ins {
            assert!(text.contains(*from), "the guide lacks {from:?}, which has a stand-in");
        }
        Self { site, laptop, machines, replacements: stand_ins, definitions: Vec::new() }
    }

    /// Goes on with new machines. Only the laptop keeps its shell.
    pub fn replace_machines(&mut self, machines: &'a [&'a str]) {
        self.machines = machines;
        self.definitions.retain(|command| command.host == "laptop");
    }

    fn fill(&self, text: &str) -> String {
        self.replacements.iter().fold(format!("{text}\n"), |text, (from, to)| text.replace(*from, to))
    }

    /// Runs a command once. Returns how it ended, and what a terminal would have shown.
    async fn execute(&self, host: &str, command: &Command) -> (Result<(), String>, String) {
        let earlier = self.definitions.iter().filter(|earlier| earlier.host == command.host);
        let definitions: String = earlier.map(|earlier| self.fill(&earlier.text)).collect();
        let (text, home) = (self.fill(&command.text), home(self.site, host));
        // A file keeps both streams in order, and outlasts a command that hangs.
        let script = format!("cd; exec >terminal 2>&1; sudo() {{ \"$@\"; }}\n{definitions}{text}");
        let path = format!("/usr/local/bin:{}:{}", tools::directory().display(), std::env::var("PATH").unwrap());
        let mut shell = self.site.hosts.bed().host(host).unwrap().command("bash");
        shell.args(["-e", "-o", "pipefail", "-c", &script]);
        shell.env("HOME", &home).env("USER", "root").env("PATH", path).env_remove("KUBECONFIG");
        self.site.step(&format!("{host}$ {}", text.trim_end()));
        let ended = match process::run(shell.into(), b"", COMMAND_DEADLINE).await {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(format!("{} {}", output.status, String::from_utf8_lossy(&output.stderr))),
            Err(error) => Err(error),
        };
        let printed = std::fs::read_to_string(home.join("terminal")).unwrap_or_default();
        eprint!("{printed}");
        (ended, printed)
    }

    /// Runs a command, again if a reader would, and returns what it printed.
    async fn run(&self, host: &str, command: &Command) -> String {
        let title = format!("{host}$ {}", command.text);
        let is_query = QUERIES.iter().any(|query| command.text.contains(*query));
        // Values that are copied from this very output are not known yet.
        let shown = COPIED.iter().fold(command.output.join("\n"), |text, (name, _)| text.replace(*name, "..."));
        let shown = self.fill(&shown);
        let shows_failure = shown.lines().any(|line| line.starts_with("barque: "));
        eventually_by_command(&title, || async {
            let (ended, printed) = self.execute(host, command).await;
            let ended = ended.or_else(|error| if shows_failure { Ok(()) } else { Err(error) });
            let problem = match (ended, missing_line(&shown, &printed)) {
                (Ok(()), None) => return Ok(printed),
                (Ok(()), Some(line)) => format!("the page shows {line:?}, but it printed:\n{printed}"),
                (Err(error), _) => format!("{error}\n{printed}"),
            };
            assert!(is_query || ELECTION.iter().any(|error| printed.contains(*error)), "{title}\n{problem}");
            Err(problem)
        })
        .await
    }

    /// Runs a command on the hosts of its prompt.
    pub async fn follow(&mut self, command: Command) {
        let hosts = match command.host.as_str() {
            "each" => self.machines.to_vec(),
            "laptop" => vec![self.laptop],
            host => vec![host],
        };
        let printed = join_all(hosts.iter().map(|host| self.run(host, &command))).await.concat();
        for (name, pattern) in COPIED {
            if command.output.iter().any(|line| line.contains(name)) {
                let found = Regex::new(pattern).unwrap().find(&printed).map(|found| found.as_str().to_owned());
                let value = found.unwrap_or_else(|| panic!("`{}` printed no {name}:\n{printed}", command.text));
                self.replacements.insert(0, (name, value));
            }
        }
        if matches!(command.text.split(' ').next(), Some("cd" | "export")) || command.text.contains("() {") {
            self.definitions.push(command);
        }
    }
}

/// After a failure, shows the workloads. [`Site`] adds the journals.
impl Drop for Reader<'_> {
    fn drop(&mut self) {
        let Ok(host) = self.site.hosts.bed().host("h1") else { return };
        if std::thread::panicking() {
            let script = r#"exec >&2; k() { "$0" --kubeconfig /etc/barque/kubeconfig --request-timeout 10s "$@"; }
                k get nodes,pods,pvc,jobs,ingresses,endpoints --all-namespaces -o wide
                k get events --all-namespaces --sort-by .lastTimestamp | tail -n 60
                for pod in $(k get pods -o name); do echo "----- $pod"; k logs --tail 40 "$pod"; done
                k -n kube-system logs --tail 20 --prefix -l app.kubernetes.io/name=traefik
                echo ----- rclone; tail -n 20 "$1""#;
            let (program, log) = (tools::KUBECTL.path(), self.site.hosts.bed().dir().join("rclone.log"));
            let _ = host.command("timeout").args(["120", "sh", "-c", script]).arg(program).arg(log).status();
        }
    }
}

#[test]
fn shown_output_matches_whole_lines() {
    let printed = "NAME   STATUS   AGE\nh1     NotReady 5s\nh2     Ready    4s\n";
    assert_eq!(missing_line("h2 Ready ...\n...\n\nNAME ... AGE", printed), None);
    assert_eq!(missing_line("h2 Ready ...\nh1 Ready ...", printed), Some("h1 Ready ..."));
    assert_eq!(missing_line("h2 Ready", printed), Some("h2 Ready"));
}
