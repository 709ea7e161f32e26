//! Tells [`barque_admin::reissue`] who can replace an agent's certificate.

use std::path::Path;

use barque_admin::paths::MASTER_DIR;
use barque_admin::reissue::{self, Signer};
use barque_pki::{Authority, CertificatePaths, inspect};

use crate::installed::Installed;

/// Replaces an agent's certificate whenever it is not valid. Runs until it is dropped.
pub async fn keep_certificate_valid(options: barque_agent::Options) {
    let own = CertificatePaths { certificate: options.tls.cert.clone(), key: options.tls.key.clone() };
    let signer = |pem: &str| {
        let master = Installed::read(Some(Path::new(MASTER_DIR)), None).ok().and_then(|it| it.master);
        let authority = master.as_ref().and_then(|it| Authority::open(&it.tls.ca, &it.authority_key()?).ok());
        let is_ours = |authority: &Authority| {
            inspect::certificates(pem).first().is_some_and(|der| inspect::is_issued_by(der, &authority.certificate_pem))
        };
        match authority.filter(is_ours) {
            Some(authority) => Signer::Local(Box::new(authority)),
            None => {
                Signer::Masters(Installed { master, node: Some(options.clone()), ..Installed::default() }.api_urls())
            }
        }
    };
    reissue::keep_valid(options.tls.ca.clone(), own, signer).await;
}
