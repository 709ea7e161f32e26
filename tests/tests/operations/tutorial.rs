//! Runs the commands of docs/start/tutorial.md from its own text, and finds the output that it shows.
//!
//! [`stand_ins`] lists all that differs from what a reader types. What the page asks for in prose,
//! such as copying files and cutting the power, is done by the test itself.

use std::time::Duration;

use barque_tests::hosts::Role;
use barque_tests::knot::Knot;
use barque_tests::markdown::Page;
use barque_tests::pebble::Pebble;
use barque_tests::site::Site;
use barque_tests::{docker, s3, tools, workspace_root};

use super::reader::Reader;
use crate::ingress::traefik_image;

const PAGE: &str = "docs/start/tutorial.md";
const POSTGRESQL: &str = "localhost/barque/postgresql:17";
const MACHINES: [&str; 4] = ["h1", "h2", "h3", "h4"];
/// The reader's computer, which also runs DNS, the CA and the bucket.
const LAPTOP: &str = "h5";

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
    let mut reader = Reader::new(&site, LAPTOP, &MACHINES, &text, stand_ins(&site, &pebble, traefik));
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
            reader.replace_machines(&MACHINES[..3]);
            commands =
                page.commands("1. Prepare the machines").into_iter().chain(commands).collect::<Vec<_>>().into_iter();
        }
        for command in commands {
            reader.follow(command).await;
        }
    }
}
