//! Certificates towards others: agents and witnesses get new ones for old, and
//! operators see what expires when (`/barque/v1/certificates`).

use async_trait::async_trait;
use barque_admin::messages::CertificateReport;
use barque_admin::routes::GetCertificates;
use barque_api::StatusError;
use barque_api::world::{World, format_time};
use barque_config::ServerConfig;
use barque_master_core::access;
use barque_master_core::master_names::MasterNames;
use barque_pipeline::auth::User;
use barque_pki::certificates::{self, Certificates, authority_key};
use barque_pki::inspect::{self, Inspected};
use barque_pki::{Authority, Subject};
use barque_process::errors;
use barque_proto::v1::{RenewReply, RenewRequest};
use barque_sessions::{CertificateIssuer, Identity, SessionServer, ShownCertificate};
use barque_store::MasterId;
use barque_store::tables::DecodeError;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use tonic::Status;
use tracing::info;

/// Whether a master belongs to the group now.
pub type IsMember = Box<dyn Fn(MasterId) -> bool + Send + Sync>;

/// The names that are reserved for masters now.
pub type ReservedNames = Box<dyn Fn(&ServerConfig) -> Result<MasterNames, DecodeError> + Send + Sync>;

/// Renews the certificates of agents and witnesses.
pub struct Issuer {
    certificates: Certificates,
    config: ServerConfig,
    is_member: IsMember,
    reserved: ReservedNames,
    world: World,
}

impl Issuer {
    /// With the certificates of this master.
    pub fn new(
        certificates: Certificates,
        config: ServerConfig,
        is_member: IsMember,
        reserved: ReservedNames,
        world: World,
    ) -> Self {
        Self { certificates, config, is_member, reserved, world }
    }

    fn answer(&self, shown: &[u8], request: &str) -> Result<RenewReply, Status> {
        let now = self.world.now();
        let authorities_pem = self.certificates.authorities();
        let der = CertificateDer::from(shown.to_vec());
        let old = Inspected::of(&der).ok_or_else(|| Status::invalid_argument("the certificate cannot be read"))?;
        // Administrators' end when they end, and so do those of former members.
        let member = || barque_raft_model::tls::master_of(Some(std::slice::from_ref(&der))).is_ok_and(&self.is_member);
        if Identity::from_certificate(&der).is_none() && !member() {
            return Err(Status::permission_denied(format!("{:?} is neither an agent nor a member", old.name)));
        }
        // Masters renew their own certificates, so no caller needs their names.
        let reserved = (self.reserved)(&self.config).map_err(|error| Status::internal(error.to_string()))?;
        let is_too_broad =
            old.names.iter().any(|name| reserved.is_service_name(name)) && authority_key(&self.config.tls.ca).is_some();
        let due = is_too_broad || old.is_due(now) || !inspect::is_signed(&der, &authorities_pem, now);
        if request.is_empty() {
            return Ok(RenewReply { authorities_pem, due, certificate_pem: String::new() });
        }
        let authority = &self.config.tls.ca;
        let key = authority_key(authority)
            .ok_or_else(|| Status::failed_precondition("this master does not have the CA key"))?;
        let subject = Subject::again(&old)
            .map(|subject| reserved.strip(subject))
            .ok_or_else(|| Status::permission_denied(format!("{:?} has no certificate from this cluster", old.name)))?;
        let signed = Authority::open(authority, &key).and_then(|authority| authority.sign(request, &subject, now));
        let certificate_pem = signed.map_err(|error| Status::invalid_argument(errors::chain(&error)))?;
        info!(subject = old.name, "a certificate was renewed");
        Ok(RenewReply { authorities_pem, due, certificate_pem })
    }
}

#[async_trait]
impl CertificateIssuer for Issuer {
    async fn renew(&self, shown: &[u8], request: RenewRequest) -> Result<RenewReply, Status> {
        self.answer(shown, &request.request_pem)
    }

    fn offers_reissue(&self, shown: &[u8]) -> bool {
        barque_pki::is_outdated(&CertificateDer::from(shown)) && authority_key(&self.config.tls.ca).is_some()
    }
}

/// Serves `/barque/v1/certificates`.
pub struct CertificatesPage {
    config: ServerConfig,
    agents: SessionServer,
    world: World,
}

impl CertificatesPage {
    /// Of this master, and of the agents that have sessions with it.
    pub fn new(config: ServerConfig, agents: SessionServer, world: World) -> Self {
        Self { config, agents, world }
    }

    /// The handler.
    pub async fn report(&self, _: &User, _: GetCertificates) -> Result<CertificateReport, StatusError> {
        Ok(self.describe())
    }

    /// What expires when.
    pub fn describe(&self) -> CertificateReport {
        let now = self.world.now();
        let own = certificates::shown(&self.config);
        let authority = own.iter().find(|shown| shown.role == "authority").map(|shown| shown.certificate.name.clone());
        let own: Vec<Value> = own
            .into_iter()
            .chain(crate::kubeconfigs::shown())
            .map(|shown| {
                let certificate = shown.certificate;
                json!({
                    "role": shown.role, "subject": certificate.name, "path": shown.path.display().to_string(),
                    "notBefore": format_time(certificate.not_before), "notAfter": format_time(certificate.not_after),
                    "daysLeft": certificate.days_left(now), "due": shown.former || certificate.is_due(now),
                    "fingerprint": certificate.fingerprint,
                })
            })
            .collect();
        let others = |role: &str, shown: Vec<ShownCertificate>| -> Vec<Value> {
            let show = |shown: ShownCertificate| {
                let end = barque_api::k8s_openapi::jiff::Timestamp::from_second(shown.not_after).unwrap_or_default();
                let left = (end.as_second() - now.as_second()).div_euclid(86_400);
                json!({
                    "role": role, "subject": shown.subject, "issuer": shown.issuer, "notAfter": format_time(end),
                    "daysLeft": left, "due": authority.as_ref() != Some(&shown.issuer),
                    "secondsAgo": shown.seen.elapsed().as_secs(),
                })
            };
            shown.into_iter().map(show).collect()
        };
        let accounts = &self.config.auth.service_accounts;
        let keys = access::signing_key(&self.config)
            .map(|path| ("service-accounts, signs", path))
            .into_iter()
            .chain(accounts.verification_keys.iter().map(|path| ("service-accounts, verifies", path.clone())))
            .map(|(role, path)| json!({"role": role, "path": path.display().to_string()}));
        CertificateReport {
            answered_by: self.config.name.clone(),
            certificates: own,
            agents: others("agent", self.agents.agents_certificates()),
            witnesses: others("witness", self.agents.witnesses_certificates()),
            keys: keys.collect(),
            signs: authority_key(&self.config.tls.ca).is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use barque_api::k8s_openapi::jiff::ToSpan;
    use barque_config::TlsConfig;
    use barque_pki::CertificatePaths;

    use super::*;

    fn issuer(directory: &std::path::Path) -> Issuer {
        barque_pki::tls::install_provider();
        let world = World::system();
        let authority = Authority::open_or_create(directory, world.now()).unwrap();
        let paths = CertificatePaths::new(directory, "m1");
        authority.ensure(&paths, &Subject::master(1, &[]), world.now()).unwrap();
        let agent = CertificatePaths::new(directory, "agent");
        authority.ensure(&agent, &Subject::node("n", &["10.0.0.9".into()]), world.now()).unwrap();
        let tls =
            TlsConfig { ca: directory.join("ca.crt"), ca_key: None, certificate: paths.certificate, key: paths.key };
        let mut config: ServerConfig = serde_json::from_value(json!({
            "id": 1, "name": "m1", "dataDir": directory, "api": {"listen": "127.0.0.1:1"},
            "cluster": {"listen": "127.0.0.1:2"}, "members": [{"id": 1, "name": "m1", "address": "a:1"}],
            "tls": {"ca": "", "certificate": "", "key": ""},
        }))
        .unwrap();
        config.tls = tls;
        let is_member = Box::new(|id| id == MasterId(4));
        let reserved: ReservedNames =
            Box::new(|_| Ok(MasterNames::new(&[], &["10.0.0.1".into()], barque_raft_model::FEATURE_LEVEL)));
        Issuer::new(Certificates::read(&config.tls, None).unwrap(), config, is_member, reserved, world)
    }

    #[test]
    fn an_agent_gets_a_new_certificate_that_says_the_same() {
        let directory = tempfile::tempdir().unwrap();
        let issuer = issuer(directory.path());
        let old =
            inspect::certificates(&std::fs::read_to_string(directory.path().join("agent.crt")).unwrap()).remove(0);
        let asked = issuer.answer(&old, "").unwrap();
        assert!(!asked.due && asked.certificate_pem.is_empty());
        assert!(asked.authorities_pem.contains("BEGIN CERTIFICATE"));
        let (_, request) = barque_pki::new_request().unwrap();
        let new = inspect::first(&issuer.answer(&old, &request).unwrap().certificate_pem).unwrap();
        let old_says = Inspected::of(&old).unwrap();
        assert_eq!(
            (&new.name, &new.organization, &new.names),
            (&old_says.name, &old_says.organization, &old_says.names)
        );
        assert_ne!(new.serial, old_says.serial);
        assert_eq!(issuer.answer(&old, "nonsense").unwrap_err().code(), tonic::Code::InvalidArgument);
        // One of a former authority is due at once.
        let other = tempfile::tempdir().unwrap();
        let foreign = Authority::open_or_create(other.path(), issuer.world.now()).unwrap();
        let paths = CertificatePaths::new(other.path(), "agent");
        foreign.ensure(&paths, &Subject::node("n", &[]), issuer.world.now()).unwrap();
        let foreign = inspect::certificates(&std::fs::read_to_string(&paths.certificate).unwrap()).remove(0);
        assert!(issuer.answer(&foreign, "").unwrap().due);
        std::fs::remove_file(directory.path().join("ca.key")).unwrap();
        assert_eq!(issuer.answer(&old, &request).unwrap_err().code(), tonic::Code::FailedPrecondition);
        let late = issuer.world.now() + (24 * 300).hours();
        assert!(old_says.is_due(late));
    }

    /// Keeps out agents that renew without end at a master that cannot reissue it.
    #[test]
    fn an_outdated_certificate_is_not_due_but_a_signer_offers_to_reissue_it() {
        let directory = tempfile::tempdir().unwrap();
        let issuer = issuer(directory.path());
        let read = |name: &str| std::fs::read_to_string(directory.path().join(name)).unwrap();
        let key = |name: &str| rcgen::KeyPair::from_pem(&read(name)).unwrap();
        let ca = rcgen::Issuer::from_ca_cert_pem(&read("ca.crt"), key("ca.key")).unwrap();
        let time = |at: barque_api::k8s_openapi::jiff::Timestamp| {
            rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(at.as_second().unsigned_abs())
        };
        let held = inspect::first(&read("agent.crt")).unwrap();
        let mut params = rcgen::CertificateParams::default();
        (params.not_before, params.not_after) = (time(held.not_before), time(held.not_after));
        params.distinguished_name.push(rcgen::DnType::CommonName, held.name);
        params.distinguished_name.push(rcgen::DnType::OrganizationName, held.organization);
        let old = params.signed_by(&key("agent.key"), &ca).unwrap();

        assert!(issuer.offers_reissue(old.der()));
        let reply = issuer.answer(old.der(), &barque_pki::new_request().unwrap().1).unwrap();
        assert!(!reply.due && !issuer.offers_reissue(&inspect::certificates(&reply.certificate_pem)[0]));
        std::fs::remove_file(directory.path().join("ca.key")).unwrap();
        assert!(!issuer.offers_reissue(old.der()));
    }

    #[test]
    fn certificates_with_masters_names_are_due_and_renewed_without_them() {
        let directory = tempfile::tempdir().unwrap();
        let issuer = issuer(directory.path());
        let authority = Authority::open_or_create(directory.path(), issuer.world.now()).unwrap();
        let names = ["barque-master", "10.0.0.1", "10.0.0.4"].map(String::from);
        let (_, request) = barque_pki::new_request().unwrap();
        let answer = |pem: &str| issuer.answer(&inspect::certificates(pem)[0], &request).unwrap();
        for subject in [Subject::node("kubernetes", &names), Subject::master(4, &names)] {
            let reply = answer(&authority.sign(&request, &subject, issuer.world.now()).unwrap());
            assert!(reply.due);
            assert_eq!(inspect::first(&reply.certificate_pem).unwrap().names, ["10.0.0.4"]);
            assert!(!answer(&reply.certificate_pem).due);
        }
    }

    /// Keeps out: an agent of the same machine that undoes the replacement of the
    /// authority, because the master has not taken the file yet.
    #[test]
    fn whom_to_trust_is_what_the_file_says_now() {
        let directory = tempfile::tempdir().unwrap();
        let issuer = issuer(directory.path());
        let shown = std::fs::read_to_string(directory.path().join("agent.crt")).unwrap();
        let shown = inspect::certificates(&shown).remove(0);
        let told = || issuer.answer(&shown, "").unwrap().authorities_pem;
        let ca = directory.path().join("ca.crt");
        let old = std::fs::read_to_string(&ca).unwrap();
        assert_eq!(told(), old);
        barque_pki::prepare_next(directory.path(), issuer.world.now()).unwrap();
        let both = std::fs::read_to_string(&ca).unwrap();
        assert!(told() == both && both != old);
        // What this master would not take itself it does not tell others.
        let other = tempfile::tempdir().unwrap();
        let stranger = Authority::open_or_create(other.path(), issuer.world.now()).unwrap();
        std::fs::write(&ca, stranger.certificate_pem).unwrap();
        assert_eq!(told(), old);
    }

    /// Keeps out: an administrator, or a member that was removed, whose
    /// certificate lives for ever.
    #[test]
    fn members_get_new_certificates_and_others_do_not() {
        let directory = tempfile::tempdir().unwrap();
        let issuer = issuer(directory.path());
        let authority = Authority::open(&directory.path().join("ca.crt"), &directory.path().join("ca.key")).unwrap();
        let ask = |file: &str, subject: &Subject| {
            let paths = CertificatePaths::new(directory.path(), file);
            authority.ensure(&paths, subject, issuer.world.now()).unwrap();
            let shown = inspect::certificates(&std::fs::read_to_string(&paths.certificate).unwrap()).remove(0);
            let (_, request) = barque_pki::new_request().unwrap();
            issuer.answer(&shown, &request).map_err(|refused| refused.code())
        };
        let new = ask("witness", &Subject::master(4, &["10.0.0.4".into()])).unwrap();
        let new = inspect::first(&new.certificate_pem).unwrap();
        assert_eq!(new.name, "barque:master:4");
        assert!(new.names.contains(&"10.0.0.4".into()), "{:?}", new.names);
        for (file, subject) in [("former", Subject::master(5, &[])), ("admin", Subject::administrator())] {
            assert_eq!(ask(file, &subject).unwrap_err(), tonic::Code::PermissionDenied, "{file}");
        }
    }
}
