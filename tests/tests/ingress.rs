//! The ingress add-on with the real Traefik, and the drill's requests through it.

use std::error::Error;
use std::net::Ipv4Addr;
use std::process::Output;
use std::time::Duration;

use barque_tests::hosts::{self, Daemon, Hosts, Plan, Role};
use barque_tests::kubectl::Kubectl;
use barque_tests::wait::{DEADLINE, eventually_by_command};
use barque_tests::{Cluster, Options, docker, eventually, process, tools};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;

/// Makes the image as `make ingress-image` does; `None` if a prerequisite is missing.
pub(crate) async fn traefik_image() -> Option<&'static str> {
    if !(hosts::available().await && tools::CURL.available()) {
        return None;
    }
    let mut make = Command::new("sh");
    make.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tools/traefik-image.sh")).arg(tools::directory());
    let output = process::run(make, b"", Duration::from_mins(10)).await.unwrap();
    let needed = format!("Traefik's image (make ingress-image): {}", String::from_utf8_lossy(&output.stderr));
    barque_prerequisites::check(output.status.success(), &needed)
        .then(|| String::from_utf8(output.stdout).unwrap().leak().trim())
}

/// Waits until kubectl prints these words, in any order.
async fn shows(kubectl: &Kubectl, arguments: &str, expected: &[&str]) {
    eventually_by_command(arguments, || async {
        let output = kubectl.run(arguments).await;
        let mut words: Vec<&str> = output.stdout.split_whitespace().collect();
        words.sort_unstable();
        if output.status.success() && words == expected { Ok(()) } else { Err(format!("{output:?}")) }
    })
    .await;
}

/// Waits until a client outside the cluster gets a body from a node. Options of curl may precede the URL.
async fn serves(hosts: &Hosts, node: &str, url: &str, expected: &str) {
    let (ca, address) = (hosts.bed().dir().join("shop.crt"), hosts.ipv4(node));
    let request = format!("curl -sS -m 5 --cacert {} --connect-to ::{address}: {url}", ca.display());
    eventually_by_command(&request, || async {
        let output = hosts.sh("h4", &request).await;
        if output.stdout.trim() == expected { Ok(()) } else { Err(format!("{output:?}")) }
    })
    .await;
}

/// Connects to the endpoint of `ingress.yaml`. The key, like the frame below, is the example of RFC 6455.
pub(crate) async fn open_websocket(address: Ipv4Addr) -> Result<BufReader<TcpStream>, Box<dyn Error>> {
    let mut stream = BufReader::new(TcpStream::connect((address, 80)).await?);
    let upgrade = "GET /websocket HTTP/1.1\r\nHost: shop.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    stream.write_all(upgrade.as_bytes()).await?;
    let mut head = String::new();
    while stream.read_line(&mut head).await? > "\r\n".len() {}
    if !head.starts_with("HTTP/1.1 101") || !head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo=") {
        return Err(head.into());
    }
    Ok(stream)
}

pub(crate) async fn echo_frame(stream: &mut BufReader<TcpStream>) -> Result<(), Box<dyn Error>> {
    let (frame, mut echo) = (*b"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58", [0; 11]);
    stream.write_all(&frame).await?;
    stream.read_exact(&mut echo).await?;
    assert_eq!(echo, frame);
    Ok(())
}

/// The kinds of the Gateway API's standard channel, without their schemas.
fn gateway_definitions() -> Value {
    let group = "gateway.networking.k8s.io";
    let versions = ["v1", "v1beta1"].map(|name| {
        json!({"name": name, "served": true, "storage": name == "v1", "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}})
    });
    let items = [
        ("BackendTLSPolicy", "backendtlspolicies"),
        ("GRPCRoute", "grpcroutes"),
        ("Gateway", "gateways"),
        ("GatewayClass", "gatewayclasses"),
        ("HTTPRoute", "httproutes"),
        ("ReferenceGrant", "referencegrants"),
        ("TLSRoute", "tlsroutes"),
    ]
    .map(|(kind, plural)| {
        let scope = if kind == "GatewayClass" { "Cluster" } else { "Namespaced" };
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}},
            "spec": {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": versions}})
    });
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

/// Traefik's own kinds, without their schemas. It serves none of them until it can list them all.
fn traefik_definitions() -> Value {
    let version = json!({"name": "v1alpha1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}});
    let items = [
        "IngressRoute",
        "IngressRouteTCP",
        "IngressRouteUDP",
        "Middleware",
        "MiddlewareTCP",
        "ServersTransport",
        "ServersTransportTCP",
        "TLSOption",
        "TLSStore",
        "TraefikService",
    ]
    .map(|kind| {
        let plural = format!("{}s", kind.to_lowercase());
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.traefik.io")},
            "spec": {"group": "traefik.io", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [version]}})
    });
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

/// Installs Traefik's CRDs, and checks that a login is asked for or the route refused, whatever else would serve it.
async fn a_login_is_enforced(hosts: &Hosts, kubectl: &Kubectl) {
    kubectl.apply(&traefik_definitions().to_string()).await;
    eventually_by_command("Traefik's Pods are replaced", || async {
        let pods =
            kubectl.ok("-n kube-system get pods --no-headers -o custom-columns=A:.spec.containers[0].args").await;
        if !pods.is_empty() && pods.lines().all(|it| it.contains("kubernetescrd")) { Ok(()) } else { Err(pods) }
    })
    .await;
    let credentials = "--from-literal username=admin --from-literal password=secret";
    kubectl.ok(&format!("create secret generic users --type kubernetes.io/basic-auth {credentials}")).await;
    let object = |kind: &str, name: &str, spec: Value| {
        json!({"apiVersion": "traefik.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string()
    };
    kubectl.apply(&object("Middleware", "login", json!({"basicAuth": {"secret": "users"}}))).await;

    let login = "traefik.ingress.kubernetes.io/router.middlewares=default-login@kubernetescrd";
    kubectl.ok(&format!("create ingress admin --rule shop.test/apiary*=sites:shop --annotation {login}")).await;
    serves(hosts, "h1", "-o /dev/null -w %{http_code} http://shop.test/apiary/", "401").await;
    serves(hosts, "h1", "--fail -u admin:secret http://shop.test/apiary/", "shop").await;

    // Traefik drops the Ingress, and leaves its addresses in the status.
    eventually_by_command("the Ingress has an address", || async {
        let found = kubectl.ok("get ingress admin -o jsonpath={.status.loadBalancer.ingress[*].ip}").await;
        if found.trim().is_empty() { Err("it has none") } else { Ok(()) }
    })
    .await;
    let patched = kubectl.run(r#"patch ingress admin --type merge -p {"spec":{"ingressClassName":"typo"}}"#).await;
    assert!(patched.stderr.contains("requests are refused"), "{patched:?}");
    serves(hosts, "h1", "http://shop.test/apiary/", "no available server").await;
    let own = kubectl.ok("get ingresses,services -A -l app.kubernetes.io/name=traefik-guard -o name").await;
    assert_eq!(own.trim(), "");
    kubectl.ok("delete ingress admin").await;

    // By default it ranks below the public `/api`, whose rule is longer.
    let route = |priority: u16| {
        let rule = json!({"kind": "Rule", "match": "Host(`shop.test`) && PathPrefix(`/api/index.html`)",
            "priority": priority, "middlewares": [{"name": "login"}], "services": [{"name": "headless", "port": 8002}]});
        object("IngressRoute", "admin", json!({"routes": [rule]}))
    };
    let applied = kubectl.with_input(&["apply", "-f", "-"], &route(0)).await;
    assert!(applied.stderr.contains("requests are refused"), "{applied:?}");
    serves(hosts, "h1", "http://shop.test/api/index.html", "no available server").await;
    serves(hosts, "h1", "http://shop.test/api/", "api").await;
    kubectl.apply(&route(1000)).await;
    serves(hosts, "h1", "-o /dev/null -w %{http_code} http://shop.test/api/index.html", "401").await;
    serves(hosts, "h1", "--fail -u admin:secret http://shop.test/api/index.html", "api").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_serves_ingresses_and_gateways_until_the_add_on_is_disabled() {
    let Some(image) = traefik_image().await else { return };
    let plan = Plan {
        ingress: true,
        routed: true,
        init_arguments: vec!["--ingress-image", image, "--gateway-api"],
        ..Plan::new(&[Role::MasterAndNode, Role::Node, Role::Node, Role::Outside])
    };
    let Some(hosts) = Hosts::bare(plan).await else { return };
    hosts.bed().load_images(&[image]).unwrap();
    hosts.install("h1", Daemon::Master).await;
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    let (kubectl, nodes) = (hosts.kubectl("h1"), ["h1", "h2", "h3"]);
    for node in nodes {
        hosts.install(node, Daemon::Agent).await;
        hosts.start(node, Daemon::Agent);
    }
    shows(&kubectl, "get ingressclasses -o jsonpath={.items[*].metadata.name}", &["traefik"]).await;
    kubectl.apply(&gateway_definitions().to_string()).await;

    let mut trusted = String::new();
    for name in ["shop", "gateway"] {
        // OpenSSL trusts only the first of two roots with one subject.
        let mut params = rcgen::CertificateParams::new([format!("{name}.test")]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        trusted += &certificate;
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": "kubernetes.io/tls",
            "stringData": {"tls.crt": certificate, "tls.key": key.serialize_pem()}});
        kubectl.apply(&secret.to_string()).await;
    }
    std::fs::write(hosts.bed().dir().join("shop.crt"), trusted).unwrap();
    shows(&kubectl, "get serviceaccounts -o name", &["serviceaccount/default"]).await;
    kubectl.apply(include_str!("../data/ingress.yaml")).await;

    // Each node is a zone.
    shows(&kubectl, "-n kube-system get pods -o jsonpath={.items[*].spec.nodeName}", &nodes).await;
    assert_eq!(kubectl.ok("get ingress sites -o jsonpath={.spec.ingressClassName}").await, "traefik");
    let mut addresses = nodes.map(|node| hosts.ipv4(node).to_string());
    addresses.sort();
    let addresses = addresses.each_ref().map(String::as_str);
    shows(&kubectl, "get ingress sites -o jsonpath={.status.loadBalancer.ingress[*].ip}", &addresses).await;
    for node in nodes {
        for (url, expected) in [
            ("http://shop.test/", "shop"),
            ("http://shop.test/api/", "api"),
            ("http://shop.test/apiary/", "shop"),
            ("https://shop.test/api/", "api"),
            ("http://v1.api.test/", "api"),
            ("http://v1.api.test/api/", "404 page not found"),
            ("http://other.test/", "404 page not found"),
        ] {
            serves(&hosts, node, url, expected).await;
        }
    }
    eventually("a WebSocket frame comes back", || async {
        let echo = async { echo_frame(&mut open_websocket(hosts.ipv4("h2")).await?).await };
        tokio::time::timeout(DEADLINE / 4, echo).await?
    })
    .await;

    // Traefik would serve the first without a login, and leave the second to the route of `/`.
    let uses = "traefik.ingress.kubernetes.io/router.middlewares";
    let missing = format!("{uses}=default-login@kubernetescrd");
    for annotation in ["nginx.ingress.kubernetes.io/auth-type=basic", missing.as_str()] {
        let create = format!("create ingress admin --rule shop.test/apiary*=sites:shop --annotation {annotation}");
        let created = kubectl.run(&create).await;
        assert!(created.stderr.contains("requests are refused"), "{created:?}");
        serves(&hosts, "h1", "http://shop.test/apiary/", "no available server").await;
        let repair =
            format!("annotate ingress admin --overwrite nginx.ingress.kubernetes.io/auth-type- {uses}=retry@file");
        kubectl.ok(&repair).await;
        serves(&hosts, "h1", "http://shop.test/apiary/", "shop").await;
        kubectl.ok("delete ingress admin").await;
    }
    a_login_is_enforced(&hosts, &kubectl).await;

    shows(&kubectl, "get gatewayclass traefik -o jsonpath={.status.conditions[0].status}", &["True"]).await;
    kubectl.apply(include_str!("../data/gateway.yaml")).await;
    serves(&hosts, "h3", "http://gateway.test/", "shop").await;
    serves(&hosts, "h3", "https://gateway.test/", "shop").await;
    shows(&kubectl, "get gateway public -o jsonpath={.status.addresses[*].value}", &addresses).await;

    // kubectl compares the UID only once, and then waits by name: for ever, if the Service has just come back.
    let uid = "-n kube-system get service traefik --ignore-not-found -o jsonpath={.metadata.uid}";
    let deleted = kubectl.ok(uid).await;
    kubectl.ok("-n kube-system delete service traefik --wait=false").await;
    eventually_by_command("the Service is replaced", || async {
        let found = kubectl.ok(uid).await;
        if found.is_empty() || found == deleted { Err(format!("its UID is {found:?}")) } else { Ok(()) }
    })
    .await;
    shows(&kubectl, "-n kube-system get service traefik -o jsonpath={.spec.type}", &["LoadBalancer"]).await;
    serves(&hosts, "h1", "http://shop.test/", "shop").await;

    hosts.stop("h1", Daemon::Master).await;
    hosts.configure("h1", Daemon::Master, "ingress: {enabled: false}");
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    let kinds = "deploy,svc,cm,sa,pdb,clusterroles,clusterrolebindings,ingressclasses,gatewayclasses";
    shows(&kubectl, &format!("get {kinds} -A -l app.kubernetes.io/name=traefik -o name"), &[]).await;

    hosts.install("h2", Daemon::Master).await;
    let inherited: Value = serde_yaml::from_str(&hosts.sh("h2", "cat /etc/barque/server.yaml").await.ok()).unwrap();
    assert_eq!(inherited["ingress"], json!({"enabled": false, "image": image, "gatewayApi": true}));
}

async fn barque(cluster: &Cluster, arguments: &str) -> Output {
    let mut command = Command::new(process::barque());
    command.args(arguments.split(' ')).arg("--dir").arg(cluster.dir());
    command.env("KUBECONFIG", cluster.kubeconfig()).env("HOME", cluster.scratch()).current_dir(cluster.scratch());
    process::run(command, b"", Duration::from_mins(15)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_measures_requests_while_a_host_is_powered_off() {
    let Some(image) = traefik_image().await else { return };
    let arguments = ["--hosts", "3", "--virtual-ips", "--ingress-image", image];
    // It becomes ready although no host has the image.
    let cluster =
        Cluster::start(Options { agents: 3, ingress: true, ..Options::default() }.arguments(&arguments)).await;
    let loaded = barque(&cluster, &format!("dev load {image} {}", docker::IMAGE)).await;
    assert!(loaded.status.success(), "{loaded:?}");
    for (arguments, why) in
        [("dev power-off h9", "there are: h1, h2, h3"), ("drill --html no/such.html", "cannot write")]
    {
        let output = barque(&cluster, arguments).await;
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
    }
    // New Pods do not wait for the back-off of the failed pulls.
    let kubectl = Kubectl::new(&cluster);
    kubectl.ok("-n kube-system delete pods --field-selector status.phase=Pending --wait=false").await;
    shows(&kubectl, "-n kube-system get deploy traefik -o jsonpath={.status.readyReplicas}", &["2"]).await;

    let drill = "drill --faults power-off-leader --rounds 1 --clients 2 --json --html drill.html --web-image";
    let output = barque(&cluster, &format!("{drill} {}", docker::IMAGE)).await;
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let fault = &report["faults"][0];
    assert!(fault["fullStrength"]["medianMs"].as_f64() > Some(0.0), "a replica is lost and replaced: {report:#}");
    let page = std::fs::read_to_string(cluster.scratch().join("drill.html")).unwrap();
    if let Some(directory) = std::env::var_os("BARQUE_SCREENSHOTS") {
        std::fs::write(std::path::Path::new(&directory).join("drill.html"), &page).unwrap();
    }
    for (index, route) in ["service", "ingress", "virtualIp"].into_iter().enumerate() {
        let traffic = &fault["traffic"][index];
        assert_eq!(traffic["through"], route, "{report:#}");
        assert!(traffic["failed"].as_u64() < traffic["requests"].as_u64(), "{report:#}");
        assert!(page.contains(&format!("{} of {} failed", traffic["failed"], traffic["requests"])), "{page}");
    }
}
