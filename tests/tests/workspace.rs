//! Rules about the repository itself: who may depend on whom, what lies
//! where, and sample configurations that work.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use barque_tests::{process, workspace_root};
use serde_json::Value;

/// Dependencies that only certain members may name.
const ONLY: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("rocksdb", &["raft"]),
    ("bollard", &["agent"]),
    ("axum", &["apiserver"]),
    ("clap", &["admin", "client", "drill", "host-commands"]),
];

/// Crates whose modules still import each other in a cycle. Take one off when it is untangled, and add none.
const TANGLED: &[&str] = &[
    "benches",
    "src/commands/compose",
    "src/datastore/raft",
    "src/datastore/store",
    "src/kubernetes/api",
    "src/kubernetes/apiserver",
    "src/kubernetes/cel",
    "src/node/network",
    "src/node/node-plugins",
    "src/workloads/controllers",
    "src/workloads/scheduler",
    "src/workloads/sessions",
    "tests",
    "tests/simulation",
];

/// What may lie at the top of the repository.
const TOP_LEVEL: &[&str] = &[
    ".cargo",
    ".ci",
    ".config",
    ".github",
    ".gitignore",
    "CHANGELOG.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "Makefile",
    "README.md",
    "benches",
    "cluster-configs",
    "clippy.toml",
    "deny.toml",
    "docs",
    "jepsen",
    "proto",
    "rust-toolchain.toml",
    "rustfmt.toml",
    "src",
    "tests",
];

/// A source file with more lines needs splitting.
const MAX_LINES: usize = 1_000;
/// What fits on one screen, generously.
const README_LINES: usize = 80;
/// Duties that scenarios do not show: the first objects are there before they
/// begin, there are neither extension API servers nor elections, and without
/// sessions there are no nodes.
/// Simulated nodes serve no load balancers, run no Traefik and hold no fencing leases or images.
/// There is no DNS server to update, no ACME server, no Ceph and no bucket. Releases are recorded by the HTTP server.
const NOT_IN_SCENARIOS: &[&str] = &[
    "volume-backups",
    "ceph-volumes",
    "shipped-images",
    "acme",
    "bootstrap",
    "apiservice",
    "fencing",
    "ingress",
    "leader-events",
    "timeline",
    "monitor",
    "publish",
    "releases",
    "service-lb-controller",
    "sessions",
];

fn metadata() -> Value {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--format-version", "1", "--no-deps", "--offline"])
        .current_dir(workspace_root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn short(package: &str) -> &str {
    package.strip_prefix("barque-").unwrap_or(package)
}

/// Names of a package's dependencies; `dev` ones only when asked for.
fn dependencies(package: &Value, dev: bool) -> BTreeSet<String> {
    let all = package["dependencies"].as_array().unwrap();
    all.iter()
        .filter(|dependency| dev || dependency["kind"] != "dev")
        .map(|dependency| dependency["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Keeps out dependencies that would turn the layers into a knot.
#[test]
fn dependencies_follow_the_table() {
    let metadata = metadata();
    let architecture = std::fs::read_to_string(workspace_root().join("docs/ARCHITECTURE.md")).unwrap();
    let rows = architecture.lines().filter_map(|line| match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
        ["", _, package, _, allowed, ""] => Some((short(package), allowed.split(", ").collect())),
        _ => None,
    });
    let table: BTreeMap<&str, BTreeSet<&str>> = rows.collect();
    let packages = metadata["packages"].as_array().unwrap();
    let members: BTreeSet<_> = packages.iter().map(|package| package["name"].as_str().unwrap()).collect();
    let mut problems = Vec::new();
    for package in packages {
        let name = package["name"].as_str().unwrap();
        let Some(allowed) = table.get(short(name)) else {
            problems.push(format!("{name} is not in the table of docs/ARCHITECTURE.md"));
            continue;
        };
        for dependency in dependencies(package, false) {
            if members.contains(dependency.as_str()) && !allowed.contains(short(&dependency)) {
                problems.push(format!("{name} must not depend on {dependency}"));
            }
        }
        for dependency in dependencies(package, true) {
            for (crate_name, owners) in ONLY {
                let named = dependency == *crate_name || dependency.starts_with(&format!("{crate_name}-"));
                if named && !owners.contains(&short(name)) && !["bench", "jepsen", "simulation"].contains(&short(name))
                {
                    problems.push(format!("only {owners:?} may name {crate_name}, {name} names {dependency}"));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Keeps out what would stop the client from building on macOS, or make it as large as a master.
#[test]
fn the_client_needs_no_database_raft_netlink_or_agent() {
    let below = |package: &str, flags: &str| {
        let mut tree = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        tree.args(["tree", "--offline", "--edges=normal,build", "--prefix=none", "--package", package]);
        let output = tree.env("RUSTFLAGS", flags).current_dir(workspace_root()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout).unwrap();
        let is_below = |name: &&str| text.lines().any(|line| line.split(' ').next().unwrap().contains(name));
        ["rocksdb", "openraft", "netlink", "barque-agent", "jemalloc"].into_iter().filter(is_below).collect::<Vec<_>>()
    };
    assert_eq!(below("barque-client", ""), [""; 0]);
    assert_eq!(below("barque", "--cfg barque_client"), [""; 0]);
    assert_eq!(below("barque", "").len(), 5);
}

/// What a module's top-level `use` items import from its own crate, as paths that
/// begin with the crate's directory.
fn imports<'a>(module: &[&'a str], text: &'a str) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    for item in text.split("\nuse ").skip(1).filter_map(|rest| rest.split(';').next()) {
        let (base, rest) = match item.split_once("::") {
            Some(("crate", rest)) => (&module[..1], rest),
            Some(("super", rest)) => (&module[..module.len() - 1], rest),
            _ => continue,
        };
        let (prefix, leaves) = rest.split_once('{').unwrap_or(("", rest));
        for leaf in leaves.split([',', '}']) {
            let steps = prefix.split("::").chain(leaf.trim().split("::")).filter(|step| !step.is_empty());
            found.push(base.iter().copied().chain(steps).collect());
        }
    }
    found
}

/// Keeps out import cycles, which cargo rejects only between crates.
#[test]
fn sibling_modules_form_no_cycles() {
    let mut edges = BTreeSet::new();
    for path in files() {
        let Some((package, name)) = path.to_str().unwrap().strip_suffix(".rs").and_then(|it| it.split_once("/src/"))
        else {
            continue;
        };
        let module: Vec<_> = [package].into_iter().chain(name.split('/').filter(|step| *step != "mod")).collect();
        // Tests and their helpers import whatever they test.
        if name.ends_with("tests") || module[1..].iter().any(|step| ["tests", "testing"].contains(step)) {
            continue;
        }
        let text = std::fs::read_to_string(workspace_root().join(&path)).unwrap();
        for target in imports(&module, &text) {
            if let Some(fork) = module.iter().zip(&target).position(|(own, other)| own != other) {
                edges.insert((module[..=fork].join("::"), target[..=fork].join("::")));
            }
        }
    }
    assert!(edges.len() > 50, "only {} imports were found", edges.len());
    // Peel off both ends of every chain; only cycles remain.
    loop {
        let before = edges.len();
        let (importers, imported): (BTreeSet<_>, BTreeSet<_>) = edges.iter().cloned().unzip();
        edges.retain(|(from, to)| imported.contains(from) && importers.contains(to));
        if edges.len() == before {
            break;
        }
    }
    let package = |module: &str| module.split("::").next().unwrap().to_owned();
    let tangled: BTreeSet<String> = edges.iter().map(|(from, _)| package(from)).collect();
    edges.retain(|(from, _)| !TANGLED.contains(&package(from).as_str()));
    assert!(edges.is_empty(), "imports in a cycle: {edges:?}");
    assert_eq!(Vec::from_iter(tangled), TANGLED, "take the crates that have no cycle off the list");
}

/// Keeps out internal records that a restore knows nothing about.
#[test]
fn only_the_registry_names_internal_tables() {
    let table = regex::Regex::new(r#""[a-z]+\.barque""#).unwrap();
    let sources = files().into_iter().filter(|path| path.starts_with("src") && path.extension() == Some("rs".as_ref()));
    let naming: Vec<PathBuf> = sources
        .filter(|path| {
            let text = std::fs::read_to_string(workspace_root().join(path)).unwrap();
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            !path.to_string_lossy().ends_with("tests.rs") && table.is_match(product)
        })
        .collect();
    assert_eq!(naming, [Path::new("src/datastore/store/src/tables/registry.rs")]);
}

/// The targets that a `make` goal lists, sorted.
fn listed_by(goal: &str) -> Vec<String> {
    let mut make = std::process::Command::new("make");
    let output = make.args(["--no-print-directory", goal]).current_dir(workspace_root()).output().unwrap();
    let help = String::from_utf8(output.stdout).unwrap();
    assert!(help.starts_with("Everyday:\n  dev "), "{help}{}", String::from_utf8_lossy(&output.stderr));
    let names = help.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut listed: Vec<String> = names.map(str::to_owned).collect();
    listed.sort_unstable();
    listed
}

/// Keeps out a suite's makefile that the root does not include, and a root that fills up.
#[test]
fn make_help_lists_the_everyday_targets_and_help_all_the_rest() {
    let is_makefile = |path: &PathBuf| path.ends_with("Makefile") || path.extension().is_some_and(|end| end == "mk");
    let mut described = Vec::new();
    for path in files().into_iter().filter(is_makefile) {
        let text = std::fs::read_to_string(workspace_root().join(path)).unwrap();
        let rules = text.lines().filter(|line| line.contains(" ## "));
        described.extend(rules.filter_map(|line| line.split(':').next()).map(str::to_owned));
    }
    described.sort_unstable();
    assert_eq!(listed_by("help-all"), described);
    assert!(listed_by("help").len() <= 10, "put the target into the makefile of its suite");
}

/// Keeps out versions given twice and members that go their own way.
#[test]
fn members_share_versions_and_lints() {
    let mut problems = Vec::new();
    for package in metadata()["packages"].as_array().unwrap() {
        let manifest = PathBuf::from(package["manifest_path"].as_str().unwrap());
        let text = std::fs::read_to_string(&manifest).unwrap();
        if !text.contains("[lints]\nworkspace = true") {
            problems.push(format!("{}: no `[lints] workspace = true`", manifest.display()));
        }
        let mut inside = false;
        for line in text.lines() {
            if line.starts_with('[') {
                inside = line.contains("dependencies");
            } else if inside && line.contains('=') && !line.contains("workspace") {
                problems.push(format!("{}: version outside the workspace's table: {line}", manifest.display()));
            }
        }
        let directory = manifest.parent().unwrap();
        let within = directory.strip_prefix(workspace_root()).unwrap();
        let name = package["name"].as_str().unwrap();
        if within.starts_with("src") {
            assert_eq!(within.iter().nth(2), Some(short(name).as_ref()), "{name} lies in src/ROLE/NAME");
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Files as git knows them; everything on disk when this is no checkout.
pub(super) fn files() -> Vec<PathBuf> {
    if let Some(text) = git(&["ls-files"]).filter(|text| !text.is_empty()) {
        return text.lines().map(PathBuf::from).filter(|path| workspace_root().join(path).exists()).collect();
    }
    let mut found = Vec::new();
    let mut pending = vec![workspace_root()];
    while let Some(directory) = pending.pop() {
        for entry in std::fs::read_dir(directory).unwrap().flatten() {
            let path = entry.path();
            let name = entry.file_name();
            if path.is_dir() {
                if name != "target" && name != ".git" && name != ".barque" {
                    pending.push(path);
                }
            } else {
                found.push(path.strip_prefix(workspace_root()).unwrap().to_path_buf());
            }
        }
    }
    found
}

/// Keeps out root directories full of odds and ends.
#[test]
fn the_top_level_is_tidy() {
    let top: BTreeSet<_> =
        files().iter().map(|path| path.iter().next().unwrap().to_string_lossy().into_owned()).collect();
    let odd: Vec<_> = top.iter().filter(|name| !TOP_LEVEL.contains(&name.as_str())).collect();
    assert!(odd.is_empty(), "does not belong at the top level: {odd:?}");
    for needed in ["README.md", "LICENSE", "CHANGELOG.md", "Makefile", "deny.toml", "docs", "proto", "cluster-configs"]
    {
        assert!(top.contains(needed), "{needed} is missing");
    }
    for needed in ["docs/ARCHITECTURE.md", "docs/README.md", "docs/glossary.md", "docs/performance.md"] {
        assert!(workspace_root().join(needed).is_file(), "{needed} is missing");
    }
}

/// Keeps out unexplained modules and endless files.
#[test]
fn source_files_explain_themselves_and_stay_readable() {
    let mut problems = Vec::new();
    for path in files().into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "rs")) {
        let text = std::fs::read_to_string(workspace_root().join(&path)).unwrap();
        // A file of nothing but tests is explained by its name.
        if !text.starts_with("//!") && path.file_name().is_none_or(|name| name != "tests.rs") {
            problems.push(format!("{} does not begin with //!", path.display()));
        }
        let lines = text.lines().count();
        if lines > MAX_LINES {
            problems.push(format!("{} has {lines} lines", path.display()));
        }
        if path.file_name().is_some_and(|name| name == "main.rs") && path.starts_with("src") && lines > 150 {
            problems.push(format!("{} composes in {lines} lines, 150 are allowed", path.display()));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Keeps out a README nobody finishes and links that lead nowhere.
#[test]
fn documents_are_short_and_linked() {
    let readme = std::fs::read_to_string(workspace_root().join("README.md")).expect("there is a README.md");
    let lines = readme.lines().count();
    assert!(lines <= README_LINES, "README.md has {lines} lines; one screen is {README_LINES}");
    let mut problems = Vec::new();
    for path in files().into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "md")) {
        let text = std::fs::read_to_string(workspace_root().join(&path)).unwrap();
        for target in links(&text) {
            let (file, anchor) = target.split_once('#').unwrap_or((target.as_str(), ""));
            if file.contains("://") || file.starts_with("mailto:") {
                continue;
            }
            let linked = if file.is_empty() { path.clone() } else { path.parent().unwrap().join(file) };
            if !resolves(&linked, anchor) {
                problems.push(format!("{}: {target}", path.display()));
            }
        }
    }
    assert!(problems.is_empty(), "links that lead nowhere:\n{}", problems.join("\n"));
}

/// Keeps out messages, alerts and samples that name a page which has moved.
#[test]
fn pages_named_outside_the_manual_exist() {
    let mention = regex::Regex::new(r"[ `(](docs/[\w/-]+\.md)#?([\w-]*)").unwrap();
    let mut problems = Vec::new();
    let is_todays = |path: &PathBuf| !path.starts_with("tests/data/releases");
    for path in files().into_iter().filter(is_todays).filter(|path| path.extension() != Some("md".as_ref())) {
        let Ok(text) = std::fs::read_to_string(workspace_root().join(&path)) else { continue };
        let broken = mention.captures_iter(&text).filter(|found| !resolves(Path::new(&found[1]), &found[2]));
        problems.extend(broken.map(|found| format!("{}: {}", path.display(), &found[0])));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// The Markdown files under `docs`, relative to it.
fn pages() -> Vec<String> {
    let pages = files().into_iter().filter_map(|path| Some(path.strip_prefix("docs").ok()?.to_str()?.to_owned()));
    pages.filter(|page| Path::new(page).extension().is_some_and(|extension| extension == "md")).collect()
}

fn read_in_docs(name: &str) -> String {
    std::fs::read_to_string(workspace_root().join("docs").join(name)).expect(name)
}

/// Keeps out pages that no reader finds, and pages that are listed twice.
#[test]
fn the_summary_lists_every_page_once() {
    let mut listed = links(&read_in_docs("SUMMARY.md"));
    listed.push("SUMMARY.md".to_owned());
    let times = |page: &String| listed.iter().filter(|entry| *entry == page).count();
    let wrong: Vec<_> = pages().into_iter().filter(|page| times(page) != 1).collect();
    assert!(wrong.is_empty(), "docs/SUMMARY.md must list these once: {wrong:?}");
}

/// What a git command prints, unless it fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).current_dir(workspace_root()).output().ok()?;
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// The text under a page's second-level heading.
fn section<'a>(page: &'a str, anchor: &str) -> &'a str {
    page.split("\n## ").find(|text| anchors(&format!("## {text}"))[0] == anchor).expect(anchor)
}

/// Keeps out a figure of the README that its source no longer has. A row of its table has the medians of the same row
/// there, and any other figure is the text of a link to the section that has those very words.
#[test]
fn the_readme_repeats_its_figures_from_their_source() {
    let (readme, performance) = (read_in_docs("../README.md"), read_in_docs("performance.md"));
    let (table, prose): (Vec<&str>, Vec<&str>) =
        section(&readme, "figures").lines().partition(|line| line.starts_with('|'));
    let medians = |row: &str| -> Vec<String> {
        row.trim_matches('|').split('|').map(|cell| cell.split('(').next().unwrap().trim().to_owned()).collect()
    };
    let source =
        section(&performance, "against-kubernetes-swarm-and-nomad").lines().filter(|line| line.starts_with('|'));
    let source: Vec<_> = source.map(medians).collect();
    assert!(table.len() > 2);
    for row in table[2..].iter().map(|row| medians(row)) {
        let original = source.iter().find(|it| it[0] == row[0]).expect(&row[0]);
        for (system, figure) in medians(table[0]).iter().zip(&row).skip(1) {
            let column = source[0].iter().position(|it| it == system).expect(system);
            assert_eq!(*figure, original[column], "{}: {system}", row[0]);
        }
    }
    let (prose, link) = (prose.join("\n"), regex::Regex::new(r"\[([^]]*\d[^]]*)]\(docs/([^#)]+)#([^)]+)\)").unwrap());
    for (_, [figure, page, anchor]) in link.captures_iter(&prose).map(|found| found.extract()) {
        assert!(section(&read_in_docs(page), anchor).contains(&format!(" {figure}")), "{page}#{anchor} lacks {figure}");
    }
    let rest = link.replace_all(&prose, "");
    assert!(!rest.contains(|it: char| it.is_ascii_digit()), "a figure has no link to its source:\n{rest}");
}

/// Keeps out pictures that nobody gets to see.
#[test]
fn pictures_are_linked() {
    let links: Vec<_> = pages().iter().flat_map(|page| links(&read_in_docs(page))).collect();
    for picture in std::fs::read_dir(workspace_root().join("docs/images")).unwrap().flatten() {
        let link = format!("images/{}", picture.file_name().to_string_lossy());
        assert!(links.iter().any(|found| found.ends_with(&link)), "no page of docs/ shows {link}");
    }
}

/// Keeps out unoptimized code on the path of a request: crates that are optimized for size call a
/// dependency's copy of a generic or async function, whatever its level.
#[test]
fn installed_builds_optimize_every_crate() {
    let manifest = std::fs::read_to_string(workspace_root().join("Cargo.toml")).unwrap();
    let is_installed = |table: &&str| table.starts_with("profile.release") || table.starts_with("profile.dist");
    let lines = manifest.split("\n[").filter(is_installed).flat_map(str::lines);
    let levels: Vec<&str> = lines.filter(|line| line.contains("opt-level = ")).collect();
    let unoptimized: Vec<_> = levels.iter().filter(|line| line.contains("opt-level = 0")).collect();
    assert!(!levels.is_empty() && unoptimized.is_empty(), "{unoptimized:?}");
}

/// Keeps out services whose program is elsewhere.
#[test]
fn services_run_what_is_installed() {
    let output = Command::new("make").args(["--dry-run", "install"]).current_dir(workspace_root()).output().unwrap();
    let steps = String::from_utf8_lossy(&output.stdout).into_owned();
    for unit in ["barque.service", "barque-agent.service"] {
        let text = std::fs::read_to_string(workspace_root().join("cluster-configs").join(unit)).unwrap();
        let start = text.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
        let program = start.split(' ').next().unwrap();
        assert!(steps.lines().any(|step| step.ends_with(&format!(" {program}"))), "{unit}: {program}\n{steps}");
    }
}

/// Keeps out a first `make install DESTDIR=…` that fails, because jemalloc's build has installed its library there.
#[test]
fn the_destination_of_an_install_does_not_reach_the_build() {
    let directory = tempfile::tempdir().unwrap();
    let fake = directory.path().display();
    std::fs::write(directory.path().join("librocksdb.a"), "").unwrap();
    std::fs::write(directory.path().join("cargo"), "#!/bin/sh\nenv | sed 's/^/cargo has /'\n").unwrap();
    std::fs::set_permissions(directory.path().join("cargo"), std::fs::Permissions::from_mode(0o755)).unwrap();
    let mut make = Command::new("make");
    make.args(["--assume-old=packages", "install", "DESTDIR=/staged", "SUDO=true", &format!("ROCKSDB_LIB_DIR={fake}")]);
    make.env("PATH", format!("{fake}:{}", std::env::var("PATH").unwrap()));
    let printed = String::from_utf8(make.current_dir(workspace_root()).output().unwrap().stdout).unwrap();

    assert!(printed.contains("cargo has PATH=") && printed.contains(" /staged/usr/local/bin/barque"));
    let leaked: Vec<_> =
        printed.lines().filter(|line| line.starts_with("cargo has") && line.contains("/staged")).collect();
    assert!(leaked.is_empty(), "{leaked:?}");
}

/// Keeps out a release build with the unoptimized RocksDB, which a shell or an outer make has named.
#[test]
fn the_profile_chooses_among_makes_builds_of_rocksdb() {
    for (inherited, chosen) in [("/cache/rocksdb-1-portable-Og", "-portable-O2"), ("/opt/rocksdb", "/opt/rocksdb")] {
        let mut make = Command::new("make");
        make.args(["--dry-run", "install"]).env("ROCKSDB_LIB_DIR", inherited).env_remove("MAKEFLAGS");
        let steps = String::from_utf8(make.current_dir(workspace_root()).output().unwrap().stdout).unwrap();
        assert!(steps.contains(&format!("{chosen}/librocksdb.a ]")), "{inherited}\n{steps}");
    }
}

/// Whether a file of the workspace exists, and has the anchor unless that is empty.
fn resolves(path: &Path, anchor: &str) -> bool {
    let path = workspace_root().join(path);
    if anchor.is_empty() {
        return path.exists();
    }
    std::fs::read_to_string(path).is_ok_and(|text| anchors(&text).iter().any(|found| found == anchor))
}

/// The lines of Markdown outside code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    text.lines().filter(move |line| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

/// The anchors of a page's headings, as GitHub spells them.
fn anchors(text: &str) -> Vec<String> {
    let titles = prose(text).filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    let is_dropped = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    titles.map(|title| title.trim().to_lowercase().replace(' ', "-").replace(is_dropped, "")).collect()
}

#[test]
fn anchors_are_checked() {
    let text = "# A node's disk\n```sh\n# comment\n```\n### `dev --config FILE`\n#hashtag";
    assert_eq!(anchors(text), ["a-nodes-disk", "dev---config-file"]);
    assert!(resolves(Path::new("README.md"), "barque"));
    assert!(!resolves(Path::new("README.md"), "no-such-heading"));
    assert!(!resolves(Path::new("no-such-page.md"), ""));
}

/// Targets of Markdown links outside code blocks.
fn links(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for line in prose(text) {
        let mut rest = line;
        while let Some(at) = rest.find("](") {
            rest = &rest[at + 2..];
            if let Some(end) = rest.find(')') {
                found.push(rest[..end].split_whitespace().next().unwrap_or_default().to_owned());
            }
        }
    }
    found
}

#[test]
fn links_are_found() {
    let text = "a [b](c.md) and [d](e.md#f \"t\")\n```\n[x](y)\n```\n![p](q.svg)";
    assert_eq!(links(text), ["c.md", "e.md#f", "q.svg"]);
}

/// Keeps out samples that rotted: each is parsed by the binary itself, with
/// certificates as `barque certs` makes them.
#[test]
fn sample_configurations_are_valid() {
    let directory = workspace_root().join("cluster-configs");
    let mut checked = 0;
    for entry in std::fs::read_dir(&directory).unwrap().flatten() {
        let path = entry.path();
        if path.extension().is_none_or(|extension| extension != "yaml") {
            continue;
        }
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        // These are no master's; the unit tests of `overrides` read them.
        if name == "agent.yaml" || name == "dev-overlay.yaml" {
            continue;
        }
        let output =
            Command::new(process::barque()).args(["server", "--check", "--config"]).arg(&path).output().unwrap();
        let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success() && text.contains("ok"), "{name}: {}\n{text}", output.status);
        checked += 1;
    }
    assert!(checked >= 2, "samples for three and five masters, {checked} found");
}

/// Keeps out controllers that nobody has seen at work, and under leaders that die,
/// see things late, in another order or not at all. That a scenario goes otherwise
/// without each duty that it names is checked when it is played.
#[test]
fn every_duty_has_a_scenario() {
    let sample = workspace_root().join("cluster-configs/single-node.yaml");
    let mut check = Command::new(process::barque());
    let output = check.args(["server", "--check", "--duties", "none", "--config"]).arg(sample).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    let (_, known) = text.split_once("expected one of: ").unwrap_or_else(|| panic!("duties are not told: {text}"));
    let known: BTreeSet<&str> = known.trim().split(", ").collect();

    let mut shown: BTreeSet<String> = NOT_IN_SCENARIOS.iter().map(|duty| (*duty).to_owned()).collect();
    for entry in std::fs::read_dir(workspace_root().join("tests/data/scenarios")).unwrap().flatten() {
        if entry.path().extension().is_some_and(|extension| extension == "yaml") {
            let text = std::fs::read_to_string(entry.path()).unwrap();
            let scenario: Value = serde_yaml::from_str(&text).unwrap();
            if scenario["dependsOnTime"] == true || scenario["dependsOnSight"] == true {
                continue;
            }
            let duties = scenario["duties"].as_array().into_iter().flatten();
            shown.extend(duties.map(|duty| duty.as_str().unwrap().to_owned()));
        }
    }
    let shown: BTreeSet<&str> = shown.iter().map(String::as_str).collect();
    assert_eq!(shown, known, "duties in the scenarios, and all that there are");
}

/// Keeps out a check that accepts everything.
#[test]
fn a_wrong_configuration_is_refused_with_its_reason() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("wrong.yaml");
    std::fs::write(&path, "id: 1\nname: m1\nnonsense: true\n").unwrap();
    let output = Command::new(process::barque()).args(["server", "--check", "--config"]).arg(&path).output().unwrap();
    assert!(!output.status.success());
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("nonsense") || text.contains("wrong.yaml"), "{text}");
}
