//! Runs the commands of the first day's pages from their own text, and finds the output that they show.
//!
//! [`stand_ins`] and [`prepare`] have all that differs from a reader's machines. The test itself cuts the power.

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use barque_tests::hosts::Role;
use barque_tests::knot::Knot;
use barque_tests::markdown::Page;
use barque_tests::pebble::Pebble;
use barque_tests::site::Site;
use barque_tests::{docker, s3, tools, workspace_root};

use super::reader::Reader;
use crate::ingress::traefik_image;

const PAGES: [&str; 7] = [
    "start/one-server.md",
    "start/laptop.md",
    "start/https-and-backups.md",
    "start/three-machines.md",
    "start/how-it-works.md",
    "start/limits.md",
    "operate/production-checklist.md",
];
/// The reader's computer, which also runs DNS, the CA and the bucket.
const LAPTOP: &str = "h4";
/// Of all pages together, with their commands.
const MAX_WORDS: usize = 5_500;

/// Test hosts have no SSH server, so this runs the remote command on the laptop, with the server's kubeconfig.
const SSH: &str = r#"#!/bin/sh
while [ "$1" != -- ]; do
    [ "$1" != -G ] || is_query=1
    shift
done
[ -z "$is_query" ] || exec echo "hostname ${2#*@}"
exec sh -c "$(printf %s "$3" | sed 's|/etc/barque/kubeconfig|SERVER_KUBECONFIG|')"
"#;

/// `barque console` runs until Ctrl-C. This loads its page, and then ends it.
const CONSOLE: &str = "barque console --no-browser >link 2>&1 &
    until grep -qs key= link; do kill -0 $!; sleep 0.2; done
    cat link; curl -fsS \"$(grep -o 'http://[^#]*' link)\" | grep '<title>'; kill $!; rm link
";

fn read(page: &str) -> String {
    std::fs::read_to_string(workspace_root().join("docs").join(page)).unwrap()
}

/// Text of the pages, and what replaces it.
fn stand_ins(site: &Site, pebble: &Pebble, traefik: &str) -> Vec<(&'static str, String)> {
    let [h1, h2, h3, laptop] = ["h1", "h2", "h3", LAPTOP].map(|host| site.hosts.ipv4(host));
    let (ca, root, kubectl) = (pebble.ca_file(), pebble.root_file(), tools::KUBECTL.path());
    let [dir, ca, root, kubectl] = [site.dir(), &ca, &root, &kubectl].map(|path| path.display());
    vec![
        // Addresses. The machine that dies comes first, so that curl has to try another.
        ("10.0.0.1", h1.to_string()),
        ("10.0.0.2", h2.to_string()),
        (
            "https://shop.example.com/",
            format!("--cacert {root} --resolve shop.example.test:443:{h1},{h2},{h3} https://shop.example.test/"),
        ),
        ("shop.example.com", "shop.example.test".to_owned()),
        // Packages and images: test hosts have this machine's programs, and reach no mirror or registry.
        (
            "apt-get update && apt-get install --yes docker.io nftables restic curl",
            format!("which nft restic curl && docker load -qi {dir}/traefik.tar && docker load -qi {dir}/nginx.tar"),
        ),
        ("curl -fsSLO https://dl.k8s.io/release/v1.36.3/bin/darwin/arm64/kubectl", format!("cp {kubectl} kubectl")),
        ("barque install\n", format!("barque install --ingress-image {traefik}\n")),
        ("barque console\n", CONSOLE.to_owned()),
        // Pebble for Let's Encrypt, and rclone for S3.
        ("acme.server=letsencrypt", format!("acme.server={} acme.caFile={ca}", pebble.url())),
        ("https://s3.example.com", format!("http://{laptop}:9000")),
        ("AWS_ACCESS_KEY_ID=your-key-id\nAWS_SECRET_ACCESS_KEY=your-secret-key\n", s3::CREDENTIALS.to_owned()),
    ]
}

/// Puts the package into each home directory, makes busybox stand in for nginx, and gives the laptop its `ssh`.
async fn prepare(site: &Site) {
    let ssh = site.dir().join("ssh");
    let kubeconfig = site.file("h1", "etc/barque/kubeconfig");
    std::fs::write(&ssh, SSH.replace("SERVER_KUBECONFIG", kubeconfig.to_str().unwrap())).unwrap();
    std::fs::set_permissions(&ssh, std::fs::Permissions::from_mode(0o755)).unwrap();
    let script = format!(
        r#"mkdir -p release/bin /usr/local/bin; cp ssh /usr/local/bin
        strip -o release/bin/barque "$(readlink barque)"
        tar -cf barque-1.tar.gz release
        for host in h1 h2 h3 {LAPTOP}; do mkdir -p $host/root; ln barque-1.tar.gz $host/root; done
        html=/usr/share/nginx/html
        docker run --name page --network none {image} \
            sh -c "mkdir -p $html; echo '<h1>Welcome to nginx!</h1>' >$html/index.html"
        docker commit --change "CMD trap exit TERM; httpd -f -h $html & wait" page nginx:1.27
        docker save --output nginx.tar nginx:1.27"#,
        image = docker::IMAGE,
    );
    site.sh(LAPTOP, &script).await.ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_day_works_as_written() {
    let Some(traefik) = traefik_image().await else { return };
    let Some(rclone) = s3::rclone() else { return };
    if !(tools::KUBECTL.available() && tools::RESTIC.available()) {
        return;
    }
    let Some(site) = Site::boot(&[Role::Spare; 4]).await else { return };
    let record = format!("shop A {}", site.hosts.ipv4("h1"));
    let Some(knot) = Knot::start(&site.hosts, LAPTOP, &record).await else { return };
    let Some(pebble) = Pebble::start(&site.hosts, LAPTOP, knot.address(), Duration::from_hours(24)).await else {
        return;
    };
    site.serve_bucket(&rclone, LAPTOP, "my-backups").await;
    docker::docker(&["save", "--output", site.dir().join("traefik.tar").to_str().unwrap(), traefik]).await.unwrap();
    prepare(&site).await;

    let text = PAGES.map(read).concat();
    let mut reader = Reader::new(&site, LAPTOP, &["h2", "h3"], &text, stand_ins(&site, &pebble, traefik));
    for page in PAGES {
        for (heading, commands) in Page::read(&format!("docs/{page}")).sections() {
            match heading.as_str() {
                "Pull the plug" => site.power_off("h1"),
                "Plug it back in" => site.power_on("h1"),
                _ => {}
            }
            for command in commands {
                reader.follow(command).await;
            }
        }
    }
}

/// Keeps out a first day that grows, or has a page that no test follows.
#[test]
fn the_first_day_is_short_and_has_only_these_pages() {
    let summary = read("SUMMARY.md");
    let part = summary.split("\n# ").find(|part| part.starts_with("The first day")).unwrap();
    let listed: Vec<&str> = part.lines().filter_map(|line| line.rsplit_once('(')?.1.strip_suffix(')')).collect();
    assert_eq!(listed, PAGES);
    let words = PAGES.map(read).concat().split_whitespace().count();
    assert!(words <= MAX_WORDS, "{words} words");
}
