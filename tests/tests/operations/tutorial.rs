//! Runs the commands of docs/start/tutorial.md from its own text, and finds the output that it shows.
//!
//! [`stand_ins`] lists all that differs from what a reader types. What the page asks for in prose,
//! such as copying files and cutting the power, is done by the test itself.

use std::path::PathBuf;
use std::time::Duration;

use barque_tests::hosts::Role;
use barque_tests::knot::Knot;
use barque_tests::markdown::{Command, Page};
use barque_tests::pebble::Pebble;
use barque_tests::wait::eventually_by_command;
use barque_tests::{docker, process, s3, tools, workspace_root};
use futures::future::join_all;
use regex::Regex;

use crate::ingress::traefik_image;
use barque_tests::site::Site;

const PAGE: &str = "docs/start/tutorial.md";
const POSTGRESQL: &str = "localhost/barque/postgresql:17";
const MACHINES: [&str; 4] = ["h1", "h2", "h3", "h4"];
/// The reader's computer, which also runs DNS, the CA and the bucket.
const LAPTOP: &str = "h5";
/// Longer than the page's own timeouts, so that a command can say why it gave up.
const COMMAND_DEADLINE: Duration = Duration::from_mins(10);

/// Commands that only look, which the page says to repeat. All others must work the first time, but see [`ELECTION`].
const QUERIES: [&str; 3] = ["barque cluster status", "kubectl get ", "patronictl list"];
/// Errors after which any command is repeated: a busy machine can cause an election at any time.
const ELECTION: [&str; 2] = ["no leader is known", "does not lead"];
/// Placeholders for what a reader copies from a command's output, and the patterns of their values.
const COPIED: [(&str, &str); 2] = [("TOKEN", r"barque1\.\S+"), ("barque-recovery-YOUR_KEY", r"barque-recovery-\S+")];

/// Text of the page, and what replaces it. Earlier rows apply first.
fn stand_ins(site: &Site, pebble: &Pebble, traefik: &str) -> Vec<(&'static str, String)> {
    let [h1, h2, h3, laptop] = ["h1", "h2", "h3", LAPTOP].map(|host| site.hosts.ipv4(host));
    let (ca, root) = (pebble.ca_file(), pebble.root_file());
    let [dir, ca, root] = [site.dir(), &ca, &root].map(|path| path.display());
    vec![
        // Addresses. The machine that dies comes first, so that curl has to try another.
        ("10.0.0.1", h1.to_string()),
        (
            "https://notes.example.com/",
            format!("--cacert {root} --resolve notes.example.test:443:{h3},{h1},{h2} https://notes.example.test/"),
        ),
        ("notes.example.com", "notes.example.test".to_owned()),
        // Packages and images: test hosts have this machine's programs, and reach no mirror or registry.
        (
            "apt-get update && apt-get install --yes docker.io nftables openssl restic",
            format!("which nft openssl restic && docker load --quiet --input {dir}/traefik.tar"),
        ),
        (
            "docker build --tag localhost/barque/postgresql:17 cluster-configs/postgresql",
            format!("docker load --quiet --input {dir}/postgresql.tar"),
        ),
        ("barque install\n", format!("barque install --ingress-image {traefik}\n")),
        // Pebble for Let's Encrypt, and rclone for S3.
        ("acme.server=letsencrypt", format!("acme.server={} acme.caFile={ca}", pebble.url())),
        ("https://s3.example.com", format!("http://{laptop}:9000")),
        ("AWS_ACCESS_KEY_ID=your-key-id\nAWS_SECRET_ACCESS_KEY=your-secret-key\n", s3::CREDENTIALS.to_owned()),
    ]
}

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
struct Reader<'a> {
    site: &'a Site,
    /// What `each$` stands for.
    machines: &'a [&'a str],
    /// [`stand_ins`], and the latest values of [`COPIED`] before them.
    replacements: Vec<(&'static str, String)>,
    /// Earlier commands that set a variable or define a function.
    definitions: Vec<Command>,
}

impl Reader<'_> {
    fn fill(&self, text: &str) -> String {
        self.replacements.iter().fold(format!("{text}\n"), |text, (from, to)| text.replace(*from, to))
    }

    /// Runs a command once. Returns how it ended, and what a terminal would have shown.
    async fn execute(&self, host: &str, command: &Command) -> (Result<(), String>, String) {
        let earlier = self.definitions.iter().filter(|earlier| earlier.host == command.host);
        let definitions: String = earlier.map(|earlier| self.fill(&earlier.text)).collect();
        let (text, home) = (self.fill(&command.text), home(self.site, host));
        // A file keeps both streams in order, and outlasts a command that hangs.
        let script = format!("cd; exec >terminal 2>&1\n{definitions}{text}");
        let path = format!("/usr/local/bin:{}:{}", tools::directory().display(), std::env::var("PATH").unwrap());
        let mut shell = self.site.hosts.bed().host(host).unwrap().command("bash");
        shell.args(["-e", "-o", "pipefail", "-c", &script]);
        shell.env("HOME", &home).env("PATH", path).env_remove("KUBECONFIG");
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
        let title = format!("{PAGE}: {host}$ {}", command.text);
        let is_query = QUERIES.iter().any(|query| command.text.contains(*query));
        // Values that are copied from this very output are not known yet.
        let shown = COPIED.iter().fold(command.output.join("\n"), |text, (name, _)| text.replace(*name, "..."));
        let shown = self.fill(&shown);
        eventually_by_command(&title, || async {
            let (ended, printed) = self.execute(host, command).await;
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

    async fn follow(&mut self, command: Command) {
        let hosts = match command.host.as_str() {
            "each" => self.machines.to_vec(),
            "laptop" => vec![LAPTOP],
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
        if command.text.starts_with("export ") || command.text.contains("() {") {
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

/// Puts the files that the page asks for into the home directories.
///
/// The next release is this binary with a line appended. The tarballs are stripped like a release's,
/// which shortens the upgrade's uploads, but not compressed.
async fn copy_files(site: &Site) {
    let configs = workspace_root().join("cluster-configs");
    let script = format!(
        r#"mkdir -p release/bin h1/root/new {LAPTOP}/root
        strip -o release/bin/barque "$(readlink barque)"
        tar -cf barque-1.tar.gz release
        for host in {machines}; do
          mkdir -p $host/root; ln barque-1.tar.gz $host/root
        done
        cp -r '{configs}' h1/root
        echo next >>release/bin/barque
        tar -cf barque-2.tar.gz release; ln barque-2.tar.gz h1/root/new
        cd h1/root/new; sha256sum barque-2.tar.gz >SHA256SUMS"#,
        machines = MACHINES.join(" "),
        configs = configs.display(),
    );
    site.sh(LAPTOP, &script).await.ok();
}

/// Leaves three empty machines, with the files that step 1 asks for.
async fn lose_all_machines(site: &Site) {
    for host in ["h1", "h2", "h4"] {
        site.sh(host, "cmp release/bin/barque /usr/local/bin/barque").await.ok();
        site.power_off(host);
    }
    for host in &MACHINES[..3] {
        site.erase_and_boot(host).await;
        let script = format!("mkdir -p {host}/root; ln barque-2.tar.gz {host}/root");
        site.sh(LAPTOP, &script).await.ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tutorial_works_as_written() {
    let Some(traefik) = traefik_image().await else { return };
    let Some(rclone) = s3::rclone() else { return };
    if !(tools::KUBECTL.available() && tools::OPENSSL.available() && tools::RESTIC.available()) {
        return;
    }
    tools::fetch("postgresql");
    let has_image = docker::docker(&["image", "inspect", POSTGRESQL]).await.is_ok();
    barque_tests::skip_unless!(has_image, "PostgreSQL's image (make test-long)");
    let Some(site) = Site::boot(&[Role::Spare, Role::Spare, Role::Spare, Role::Spare, Role::Outside]).await else {
        return;
    };
    let records = ["h1", "h2", "h3"].map(|host| format!("notes A {}", site.hosts.ipv4(host))).join("\n");
    let Some(knot) = Knot::start(&site.hosts, LAPTOP, &records).await else { return };
    let Some(pebble) = Pebble::start(&site.hosts, LAPTOP, knot.address(), Duration::from_hours(24)).await else {
        return;
    };
    site.serve_bucket(&rclone, LAPTOP, "my-backups").await;
    for (file, image) in [("postgresql.tar", POSTGRESQL), ("traefik.tar", traefik)] {
        docker::docker(&["save", "--output", site.dir().join(file).to_str().unwrap(), image]).await.unwrap();
    }
    copy_files(&site).await;

    let text = std::fs::read_to_string(workspace_root().join(PAGE)).unwrap();
    let replacements = stand_ins(&site, &pebble, traefik);
    for (from, _) in &replacements {
        assert!(text.contains(*from), "{PAGE} lacks {from:?}, which has a stand-in");
    }
    let mut reader = Reader { site: &site, machines: &MACHINES, replacements, definitions: Vec::new() };
    let page = Page::read(PAGE);
    let headings = text.lines().filter(|line| line.starts_with("##")).map(|line| line.trim_start_matches('#').trim());
    for heading in headings.filter(|heading| *heading != "Next") {
        if heading.ends_with("Lose a machine") {
            site.power_off("h3");
        }
        let mut commands = page.commands(heading).into_iter();
        if heading.ends_with("Lose all machines") {
            reader.follow(commands.next().unwrap()).await;
            lose_all_machines(&site).await;
            reader.machines = &MACHINES[..3];
            reader.definitions.retain(|command| command.host == "laptop");
            commands =
                page.commands("1. Prepare the machines").into_iter().chain(commands).collect::<Vec<_>>().into_iter();
        }
        for command in commands {
            reader.follow(command).await;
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
