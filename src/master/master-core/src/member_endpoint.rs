//! Connections to another master's cluster port, for calls that are not Raft's.

use barque_pki::MASTER_SERVER_NAME;
use barque_pki::certificates::Certificates;
use barque_pki::tls::{TlsError, member_verifier};
use barque_raft_model::options::Member;
use tonic::transport::{ClientTlsConfig, Endpoint, Identity};

/// An endpoint that presents this master's current certificate, and accepts only `member`.
pub fn member_endpoint(certificates: &Certificates, member: &Member) -> Result<Endpoint, TlsError> {
    let pem = certificates.current();
    let tls =
        ClientTlsConfig::new().domain_name(MASTER_SERVER_NAME).identity(Identity::from_pem(&pem.certificate, &pem.key));
    let verifier = member_verifier(&pem.authority, member.id.0)?;
    let endpoint = Endpoint::from_shared(format!("https://{}", member.address))?;
    Ok(endpoint.tls_config_with_verifier(tls, verifier)?)
}
