//! Certificates for Ingresses from Pebble, through the real Traefik and Knot, as in docs/applications/ingress.md.

use std::time::Duration;

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::knot::Knot;
use barque_tests::pebble::Pebble;
use barque_tests::wait::eventually_by_command;
use serde_json::json;
use tokio::time::Instant;

use crate::ingress::traefik_image;

const MASTERS: [&str; 3] = ["h1", "h2", "h3"];
const NODES: [&str; 2] = ["h1", "h2"];
/// Runs Knot, Pebble and the user's commands.
const OUTSIDE: &str = "h4";
const VALIDITY: Duration = Duration::from_secs(90);
/// A little less than two thirds of that.
const RENEWAL_SECONDS: u64 = 55;
const EXPIRY: &str = "barque_acme_certificate_expiration_timestamp_seconds{namespace=\"default\",secret=\"shop\"} ";

struct User<'a> {
    hosts: &'a Hosts,
    pebble: &'a Pebble,
    started: Instant,
}

impl User<'_> {
    fn step(&self, title: &str) {
        eprintln!("[{:5.1}s] === {title}", self.started.elapsed().as_secs_f64());
    }

    /// Repeats a script until it succeeds, with `kubectl` for a running master. Returns its output.
    async fn until(&self, script: &str) -> String {
        let master = MASTERS.into_iter().find(|host| self.hosts.pid(host, Daemon::Master).is_some()).unwrap();
        let kubectl = format!("command kubectl --server {} --request-timeout 20s", self.hosts.url(master));
        let whole = format!("kubectl() {{ {kubectl} \"$@\"; }}\n{script}");
        eventually_by_command(script, || async {
            let output = self.hosts.sh(OUTSIDE, &whole).await;
            if output.status.success() { Ok(output.stdout) } else { Err(format!("{output:?}")) }
        })
        .await
    }

    /// `kubectl create`, in a form that can be repeated after an election.
    async fn create(&self, arguments: &str) {
        self.until(&format!("kubectl create {arguments} --dry-run=client -o yaml | kubectl apply -f -")).await;
    }

    async fn create_ingress(&self, namespace: &str, name: &str, host: &str, method: &str) {
        let rule = format!("--rule '{host}/*=web:80,tls={name}'");
        self.create(&format!("ingress {name} -n {namespace} {rule} --annotation barque.dev/acme={method}")).await;
    }

    async fn await_event(&self, ingress: &str, reason: &str, text: &str) {
        let selector = format!("involvedObject.name={ingress},reason={reason}");
        self.until(&format!("kubectl get events --field-selector {selector} | grep '{text}'")).await;
    }

    /// A request to a node for a host name.
    fn curl(&self, node: &str, url: &str) -> String {
        let (root, address) = (self.pebble.root_file(), self.hosts.ipv4(node));
        format!("curl -sS -m 5 --noproxy '*' --cacert '{}' --connect-to ::{address}: {url}", root.display())
    }

    /// Waits until both nodes serve the same valid certificate, which is not `old`. Returns curl's line about its expiry.
    async fn await_certificate(&self, host: &str, old: &str) -> String {
        let [one, two] = NODES.map(|node| self.curl(node, &format!("-v https://{host}/ 2>&1")));
        self.until(&format!(
            r#"one=$({one}); two=$({two})
            one=$(echo "$one" | grep 'expire date'); two=$(echo "$two" | grep 'expire date')
            [ "$one" = "$two" ]; [ "$one" != '{old}' ]; printf %s "$one""#
        ))
        .await
    }

    /// Waits until the leader's metric shows another expiry than `old`.
    async fn await_expiry(&self, old: u64) -> u64 {
        eventually_by_command("the leader exports the expiry", || async {
            let client = self.hosts.client(&self.hosts.leader().await);
            let page = client.get("/metrics").await.map_err(|error| error.to_string())?.text();
            let expiry = page.lines().find_map(|line| line.strip_prefix(EXPIRY)?.parse::<u64>().ok());
            expiry.filter(|expiry| *expiry != old).ok_or_else(|| format!("it is {expiry:?}"))
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ingresses_get_certificates_that_the_next_leader_renews() {
    let Some(image) = traefik_image().await else { return };
    let plan = Plan {
        ingress: true,
        init_arguments: vec!["--ingress-image", image],
        ..Plan::new(&[Role::MasterAndNode, Role::MasterAndNode, Role::Master, Role::Outside])
    };
    let Some(hosts) = Hosts::bare(plan).await else { return };
    let Some(knot) = Knot::start(&hosts, OUTSIDE, &format!("shop A {}", hosts.ipv4("h1"))).await else { return };
    let Some(pebble) = Pebble::start(&hosts, OUTSIDE, knot.address(), VALIDITY).await else { return };
    let user = User { hosts: &hosts, pebble: &pebble, started: Instant::now() };

    user.step("install three masters and two nodes");
    hosts.bed().load_images(&[image]).unwrap();
    let settings = json!({
        "acme": {"server": pebble.url(), "caFile": pebble.ca_file(), "email": "ops@example.test", "dnsPropagationSeconds": 0},
        "publish": {"dns": {"server": knot.address().to_string(), "zone": "example.test", "keyFile": knot.key_file()}},
    });
    for master in MASTERS {
        hosts.install(master, Daemon::Master).await;
        hosts.configure(master, Daemon::Master, &settings.to_string());
        hosts.start(master, Daemon::Master);
        hosts.master_ready(master).await;
    }
    for node in NODES {
        hosts.install(node, Daemon::Agent).await;
        hosts.start(node, Daemon::Agent);
    }
    user.until("kubectl -n kube-system get deploy traefik -o 'jsonpath={.status.readyReplicas}' | grep -x 2").await;
    for node in NODES {
        user.until(&user.curl(node, "http://shop.example.test/")).await;
    }

    user.step("request certificates");
    let requested = Instant::now();
    user.create_ingress("default", "shop", "shop.example.test", "http-01").await;
    user.create("namespace other").await;
    for namespace in ["default", "other"] {
        user.create_ingress(namespace, "wildcard", "*.w.example.test", "dns-01").await;
    }
    let first = user.await_certificate("shop.example.test", "").await;
    let first_expiry = user.await_expiry(0).await;
    user.await_event("shop", "CertificateIssued", "is valid until").await;
    user.until(&user.curl("h2", "https://any.w.example.test/")).await;

    user.step("two namespaces with the same hosts have different keys");
    let key = |namespace: &str| format!(r"kubectl -n {namespace} get secret wildcard -o 'jsonpath={{.data.tls\.key}}'");
    let keys = [user.until(&key("default")).await, user.until(&key("other")).await];
    assert!(!keys[0].is_empty() && keys[0] != keys[1]);

    user.step("a failed validation and a user's own Secret are reported");
    user.create_ingress("default", "lost", "lost.example.test", "http-01").await;
    user.create("secret generic mine --from-literal a=b").await;
    user.create_ingress("default", "mine", "mine.example.test", "dns-01").await;
    user.await_event("lost", "CertificateFailed", "validation of lost.example.test failed").await;
    user.await_event("mine", "InvalidCertificateRequest", "is left alone").await;
    assert_eq!(user.until("kubectl get secret mine -o 'jsonpath={.data}'").await, r#"{"a":"Yg=="}"#);

    user.step("kill the leader, and delete the Secret");
    hosts.kill(&hosts.leader().await, Daemon::Master).await;
    user.until("kubectl delete secret shop --ignore-not-found --wait=false").await;
    user.until("kubectl get secret shop").await;

    user.step("the next leader renews when it is time");
    let next_expiry = user.await_expiry(first_expiry).await;
    assert!(next_expiry >= first_expiry + RENEWAL_SECONDS, "{first_expiry} was replaced by {next_expiry}");
    user.await_certificate("shop.example.test", &first).await;
    eventually_by_command("the challenge's TXT records are removed", || async {
        let values = knot.lookup("_acme-challenge.w.example.test", "TXT").await;
        if values.is_empty() { Ok(()) } else { Err(values.join(" ")) }
    })
    .await;

    let log = pebble.log();
    assert!(log.contains("now 1 accounts in memory") && !log.contains("now 2 accounts in memory"));
    let issued = log.matches("Issued certificate serial").count() as u64;
    let rounds = 1 + requested.elapsed().as_secs() / RENEWAL_SECONDS;
    assert!((4..=3 * rounds).contains(&issued), "{issued} certificates in {rounds} rounds of three");
    user.step("done");
}

#[tokio::test(flavor = "multi_thread")]
async fn challenges_follow_cnames_hide_no_wildcard_and_leave_nothing() {
    let Some(hosts) = Hosts::launch(Plan::new(&[Role::Master, Role::Outside, Role::Outside, Role::Outside])).await
    else {
        return;
    };
    let zone = "*.apps A 192.0.2.1\n*.mail A 192.0.2.1\n*.mail MX 1 ns\n*.alias CNAME elsewhere.test.\n_acme-challenge.shop CNAME shop.challenges\n\
                _acme-challenge.away CNAME elsewhere.test.";
    let Some(knot) = Knot::start(&hosts, OUTSIDE, zone).await else { return };
    let Some(pebble) = Pebble::start(&hosts, OUTSIDE, knot.address(), Duration::from_hours(9)).await else { return };
    let user = User { hosts: &hosts, pebble: &pebble, started: Instant::now() };
    hosts.sh("h1", "echo nameserver 127.0.0.1 >/etc/resolv.conf").await.ok();
    let restart = async |propagation: u32| {
        let settings = json!({
            "acme": {"server": pebble.url(), "caFile": pebble.ca_file(), "dnsPropagationSeconds": propagation},
            "publish": {"dns": {"server": knot.address().to_string(), "zone": "example.test", "keyFile": knot.key_file()}},
        });
        hosts.kill("h1", Daemon::Master).await;
        hosts.configure("h1", Daemon::Master, &settings.to_string());
        hosts.start("h1", Daemon::Master);
    };
    let has = async |name: &str, kind: &str, count: usize| {
        eventually_by_command(&format!("{name} has {count} {kind}"), || async {
            let values = knot.lookup(&format!("{name}.example.test"), kind).await;
            if values.len() == count { Ok(()) } else { Err(values.join(" ")) }
        })
        .await;
    };

    restart(180).await;
    for (name, host) in [("deleted", "a.b.apps"), ("resumed", "c.mail")] {
        user.create_ingress("default", name, &format!("{host}.example.test"), "dns-01").await;
        has(&format!("_acme-challenge.{host}"), "TXT", 1).await;
    }
    for name in ["a.b.apps", "b.apps", "x.b.apps", "x.a.b.apps", "c.mail"] {
        assert!(knot.lookup(&format!("{name}.example.test"), "A").await.contains(&"192.0.2.1".to_owned()), "{name}");
    }
    user.until("kubectl delete ingress deleted --ignore-not-found").await;
    has("_acme-challenge.a.b.apps", "TXT", 0).await;

    restart(0).await;
    user.await_event("resumed", "CertificateIssued", "valid").await;
    for (name, host, reason, text) in [
        ("shop", "shop", "CertificateIssued", "valid"),
        ("alias", "*.alias", "CertificateIssued", "valid"),
        ("away", "away", "CertificateFailed", "CNAME at .* leads to elsewhere.test"),
    ] {
        user.create_ingress("default", name, &format!("{host}.example.test"), "dns-01").await;
        user.await_event(name, reason, text).await;
    }
    for (name, kind) in [("c.mail", "CNAME"), ("shop.challenges", "TXT")] {
        has(name, kind, 0).await;
    }
    has("c.mail", "A", 1).await;
    // A copy that was left would hide this.
    knot.update("add *.apps.example.test. 30 A 192.0.2.2").await;
    has("x.a.b.apps", "A", 2).await;
}
