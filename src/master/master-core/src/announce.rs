//! A master tells the cluster that it exists and where clients reach it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_config::ServerConfig;
use barque_pipeline::pipeline::{MasterIdentity, Pipeline};
use barque_pki::CertificatePaths;
use barque_process::files;
use barque_proto::v1::DescribeRequest;
use barque_proto::v1::peers_client::PeersClient;
use barque_raft::ADDRESS_HEADER;
use tokio_util::sync::CancellationToken;
use tracing::debug;

/// Pause before another attempt.
const RETRY: Duration = Duration::from_secs(2);
/// Where Linux tells the host's name.
const HOSTNAME: &str = "/proc/sys/kernel/hostname";
/// An address outside (of the block for documentation): nothing is sent there,
/// it only tells which way out the system would take.
const OUTSIDE: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Who this master is.
pub fn identity(config: &ServerConfig) -> MasterIdentity {
    MasterIdentity { name: config.name.clone(), hostname: hostname(), address: advertised(config) }
}

fn hostname() -> String {
    let name = files::read_text(Path::new(HOSTNAME)).unwrap_or_default().trim().to_lowercase();
    if name.is_empty() { "localhost".to_owned() } else { name }
}

/// The API's port on the host by which other masters know this one, if the API
/// listens on all addresses. That host is what the certificate names; the address
/// with which the machine goes out may be another.
fn on_cluster_host(config: &ServerConfig) -> Option<String> {
    let listen = config.api.listen;
    let (host, _) = config.cluster.advertise.as_deref()?.rsplit_once(':')?;
    // `[::]` takes both families, `0.0.0.0` only its own.
    let is_heard = listen.ip().is_unspecified() && (listen.is_ipv6() || !host.starts_with('['));
    is_heard.then(|| format!("{host}:{}", listen.port()))
}

/// Where Pods reach this master: as configured, else where it listens; if that
/// names no address, the one that other masters know, or else the one with which
/// this host goes out. An endpoint can be neither a name nor a loopback address.
fn advertised(config: &ServerConfig) -> Option<SocketAddr> {
    if let Some(address) = config.api.advertise {
        return Some(address);
    }
    let listen = config.api.listen;
    let known = on_cluster_host(config).and_then(|address| address.parse::<SocketAddr>().ok());
    // The Service leads only to endpoints of its own family.
    let service_is_ipv6 = config.services.api_address().is_some_and(|address| address.contains(':'));
    let address = known.filter(|known| known.is_ipv6() == service_is_ipv6).unwrap_or(listen);
    if is_endpoint(address.ip()) {
        return Some(address);
    }
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(OUTSIDE).ok()?;
    let own: IpAddr = socket.local_addr().ok()?.ip();
    is_endpoint(own).then(|| SocketAddr::new(own, listen.port()))
}

fn is_endpoint(address: IpAddr) -> bool {
    !address.is_loopback() && !address.is_unspecified()
}

/// Where clients reach this master, as the membership says it: unlike an
/// endpoint of a Service it may be a name or a loopback address.
pub fn client_url(config: &ServerConfig) -> Option<String> {
    let listen = config.api.listen;
    let own = (!listen.ip().is_unspecified()).then_some(listen);
    let address = match config.api.advertise.or(own) {
        Some(address) => address.to_string(),
        None => on_cluster_host(config).or_else(|| advertised(config).map(|address| address.to_string()))?,
    };
    Some(format!("https://{address}"))
}

/// Tells the member at `peer` (`host:port`) this master's address, so that it connects and gives its own.
/// A running master does that too, but only at the addresses that it has stored. False without a response.
pub async fn introduce(config: &ServerConfig, peer: &str) -> bool {
    let own = CertificatePaths { certificate: config.tls.certificate.clone(), key: config.tls.key.clone() };
    let Ok(channel) = barque_pki::tls::lazy_channel(peer, &config.tls.ca, &own) else { return false };
    let Some(address) = &config.cluster.advertise else { return false };
    let Ok(address) = address.parse::<tonic::metadata::AsciiMetadataValue>() else { return false };
    let mut request = tonic::Request::new(DescribeRequest {});
    request.metadata_mut().insert(ADDRESS_HEADER, address);
    let mut client = PeersClient::new(channel);
    matches!(tokio::time::timeout(INTRODUCTION_TIMEOUT, client.describe(request)).await, Ok(Ok(_)))
}

/// Announces the master, again and again, until `shutdown`.
pub async fn run(pipeline: Arc<Pipeline>, master: MasterIdentity, shutdown: CancellationToken) {
    let context = pipeline.context_of("apiserver", None);
    loop {
        let pause = match pipeline.announce(&context, &master).await {
            Ok(_) => MasterIdentity::RENEWAL,
            Err(error) => {
                // In the first moments there is no leader, or no namespace.
                debug!(%error, "cannot publish this master's endpoint yet");
                RETRY
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = shutdown.cancelled() => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn master(listen: &str, known_as: &str) -> ServerConfig {
        let yaml = "{id: 1, name: m1, dataDir: /d, api: {listen: '0.0.0.0:1'}, cluster: {listen: '[::]:6444'}, \
                    tls: {ca: a, certificate: b, key: c}}";
        let mut config: ServerConfig = serde_yaml::from_str(yaml).unwrap();
        config.api.listen = listen.parse().unwrap();
        config.cluster.advertise = Some(format!("{known_as}:6444"));
        config
    }

    fn check(config: &ServerConfig, expected: &str) {
        assert_eq!(client_url(config), Some(format!("https://{expected}")));
        assert_eq!(advertised(config), Some(expected.parse::<SocketAddr>().unwrap()));
    }

    /// Keeps out the address of the default route, which no certificate names.
    #[test]
    fn who_listens_everywhere_is_reached_where_other_masters_reach_it() {
        check(&master("0.0.0.0:6443", "203.0.113.1"), "203.0.113.1:6443");
        check(&master("[::]:443", "203.0.113.1"), "203.0.113.1:443");
    }

    #[test]
    fn an_endpoint_is_of_the_family_of_its_service() {
        let mut config = master("[::]:6443", "[2001:db8::1]");
        assert!(advertised(&config).is_none_or(|address| address.is_ipv4()));
        "fd00::/108".clone_into(&mut config.services.cluster_ip_range);
        check(&config, "[2001:db8::1]:6443");
    }

    #[test]
    fn what_is_said_of_the_api_comes_first() {
        let mut config = master("203.0.113.2:6443", "203.0.113.1");
        check(&config, "203.0.113.2:6443");
        config.api.advertise = Some("203.0.113.3:443".parse().unwrap());
        check(&config, "203.0.113.3:443");
    }

    #[test]
    fn names_and_loopback_addresses_are_for_clients_and_no_endpoints() {
        for host in ["m1.example.com", "127.0.0.1"] {
            let config = master("0.0.0.0:6443", host);
            assert_eq!(client_url(&config), Some(format!("https://{host}:6443")));
            assert!(advertised(&config).is_none_or(|address| is_endpoint(address.ip())), "{host}");
        }
    }

    #[test]
    fn nobody_is_sent_where_the_api_does_not_listen() {
        assert_eq!(on_cluster_host(&master("0.0.0.0:6443", "[2001:db8::1]")), None);
        assert_eq!(on_cluster_host(&master("127.0.0.1:6443", "203.0.113.1")), None);
    }
}
