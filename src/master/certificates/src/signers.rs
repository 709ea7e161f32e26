//! The signers that a cluster has: what the authority makes of approved
//! CertificateSigningRequests, and which requests of kubelets need nobody's
//! approval.
//!
//! Rules: `pkg/controller/certificates/{signer,approver}`.

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_config::ServerConfig;
use barque_controllers::{CertificateAuthority, Signed};
use barque_master_core::master_names::MasterNames;
use barque_pipeline::auth::{Attributes, User};
use barque_pipeline::pipeline::{Pipeline, RequestContext};
use barque_pki::{Authority, Purpose, Wish, inspect};
use barque_process::errors;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, Pem, X509CertificationRequest};

const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
const KUBELET_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
const KUBELET_SERVING: &str = "kubernetes.io/kubelet-serving";
const NODES: &str = "system:nodes";
const NODE_PREFIX: &str = "system:node:";
/// Longest life of a certificate, and that of requests that name none.
const LONGEST_SECONDS: i64 = 365 * 86_400;

/// What a request asks for.
#[derive(Debug, Default, PartialEq, Eq)]
struct Asked {
    name: String,
    organizations: Vec<String>,
    /// DNS names and IP addresses.
    hosts: usize,
    /// Other alternative names.
    others: usize,
    usages: Vec<String>,
}

impl Asked {
    fn of(request: &Object) -> Result<Self, String> {
        let pem = STANDARD.decode(request.text(&["spec", "request"])).map_err(|error| error.to_string())?;
        let block = Pem::iter_from_buffer(&pem).next().and_then(Result::ok).ok_or("the request is not PEM")?;
        let (_, parsed) = X509CertificationRequest::from_der(&block.contents).map_err(|error| error.to_string())?;
        let subject = &parsed.certification_request_info.subject;
        let text = |part: &x509_parser::x509::AttributeTypeAndValue<'_>| part.as_str().unwrap_or_default().to_owned();
        let mut asked = Self {
            name: subject.iter_common_name().next().map(text).unwrap_or_default(),
            organizations: subject.iter_organization().map(text).collect(),
            usages: barque_api::object::texts(request.get(&["spec", "usages"])),
            ..Self::default()
        };
        for extension in parsed.requested_extensions().into_iter().flatten() {
            let ParsedExtension::SubjectAlternativeName(names) = extension else { continue };
            for name in &names.general_names {
                let host = matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_));
                if host { asked.hosts += 1 } else { asked.others += 1 }
            }
        }
        Ok(asked)
    }

    /// Whether the usages are the required one and none but those that go with
    /// it.
    fn uses(&self, required: &str, what: &str) -> Result<(), String> {
        let allowed = [required, "digital signature", "key encipherment"];
        if let Some(other) = self.usages.iter().find(|usage| !allowed.contains(&usage.as_str())) {
            return Err(format!("invalid usage for {what} certificate: {other}"));
        }
        if self.usages.iter().any(|usage| usage == required) {
            Ok(())
        } else {
            Err(format!("missing required usage for {what} certificate: {required}"))
        }
    }

    fn is_node(&self) -> Result<(), String> {
        if self.organizations != [NODES] {
            return Err("subject organization is not system:nodes".to_owned());
        }
        if !self.name.starts_with(NODE_PREFIX) {
            return Err("subject common name does not begin with system:node:".to_owned());
        }
        Ok(())
    }

    fn is_kubelet_client(&self) -> Result<(), String> {
        self.is_node()?;
        if self.hosts + self.others > 0 {
            return Err("subjectAltNames are not allowed".to_owned());
        }
        self.uses("client auth", "client")
    }

    fn is_kubelet_serving(&self) -> Result<(), String> {
        self.is_node()?;
        if self.others > 0 {
            return Err("only DNS and IP subjectAltNames are allowed".to_owned());
        }
        if self.hosts == 0 {
            return Err("DNS or IP subjectAltName is required".to_owned());
        }
        self.uses("server auth", "serving")
    }
}

/// Signs with the authority's key, where this master has it.
pub struct Signers {
    config: ServerConfig,
    pipeline: Arc<Pipeline>,
}

impl Signers {
    /// With the files that the configuration names.
    pub fn new(config: ServerConfig, pipeline: Arc<Pipeline>) -> Self {
        Self { config, pipeline }
    }

    /// A master's name in a node's certificate (PEM). Reads the result, not the
    /// request, so that two parsers cannot disagree.
    fn reserved_name(&self, certificate: &str) -> Option<String> {
        let issued = inspect::first(certificate).filter(|issued| issued.name.starts_with(NODE_PREFIX))?;
        let reserved = MasterNames::read(&self.config, &self.pipeline.store().view().snapshot());
        // While the masters' names cannot be read, any name may be one.
        issued.names.into_iter().find(|name| reserved.as_ref().ok().is_none_or(|reserved| reserved.contains(name)))
    }

    /// Whether whoever made a request may have the certificate of a node: of
    /// any one, or only their own again.
    fn may(&self, request: &Object, subresource: &str) -> bool {
        let spec = |field: &str| request.text(&["spec", field]).to_owned();
        let extra = request.get(&["spec", "extra"]).and_then(Value::as_object);
        let extra =
            extra.into_iter().flatten().map(|(key, values)| (key.clone(), barque_api::object::texts(Some(values))));
        let user = User {
            name: spec("username"),
            uid: spec("uid"),
            groups: barque_api::object::texts(request.get(&["spec", "groups"])),
            extra: extra.collect(),
        };
        let asked = Attributes {
            verb: "create".to_owned(),
            group: "certificates.k8s.io".to_owned(),
            resource: "certificatesigningrequests".to_owned(),
            subresource: subresource.to_owned(),
            ..Attributes::default()
        };
        self.pipeline.authorize(&RequestContext::for_user(Arc::new(user)), &asked).is_ok()
    }
}

fn wish(request: &Object) -> Result<Option<Wish>, String> {
    let signer = request.text(&["spec", "signerName"]);
    let asked = Asked::of(request)?;
    let purpose = match signer {
        CLIENT => asked.uses("client auth", "client").map(|()| Purpose::Client)?,
        KUBELET_CLIENT => asked.is_kubelet_client().map(|()| Purpose::Client)?,
        KUBELET_SERVING => asked.is_kubelet_serving().map(|()| Purpose::Server)?,
        _ => return Ok(None),
    };
    let seconds = request.integer(&["spec", "expirationSeconds"]).unwrap_or(LONGEST_SECONDS).min(LONGEST_SECONDS);
    Ok(Some(Wish { purpose, encipherment: asked.usages.iter().any(|usage| usage == "key encipherment"), seconds }))
}

impl CertificateAuthority for Signers {
    fn sign(&self, request: &Object, now: Timestamp) -> Signed {
        let wish = match wish(request) {
            Ok(Some(wish)) => wish,
            Ok(None) => return Signed::NotHere,
            Err(why) => return Signed::Refused(why),
        };
        let certificate = &self.config.tls.ca;
        let Some(key) = self.config.authority_key() else { return Signed::NotHere };
        let authority = match Authority::open(certificate, &key) {
            Ok(authority) => authority,
            Err(error) => {
                tracing::warn!(error = errors::chain(&error), "this master cannot sign approved certificate requests");
                return Signed::NotHere;
            }
        };
        let pem = STANDARD.decode(request.text(&["spec", "request"])).unwrap_or_default();
        match authority.sign_as_asked(&String::from_utf8_lossy(&pem), &wish, now) {
            Ok(certificate) => match self.reserved_name(&certificate) {
                Some(name) => Signed::Refused(format!("subjectAltName {name:?} is reserved for masters")),
                None => Signed::Certificate(certificate),
            },
            Err(error) => Signed::Refused(errors::chain(&error)),
        }
    }

    fn approves(&self, request: &Object) -> Option<&'static str> {
        if request.text(&["spec", "signerName"]) != KUBELET_CLIENT {
            return None;
        }
        let asked = Asked::of(request).ok().filter(|asked| asked.is_kubelet_client().is_ok())?;
        if asked.name == request.text(&["spec", "username"]) && self.may(request, "selfnodeclient") {
            return Some("Auto approving self kubelet client certificate after SubjectAccessReview.");
        }
        // A bootstrap token must not take over an existing node without a person's approval.
        let node = asked.name.strip_prefix(NODE_PREFIX)?;
        let is_own = asked.name == request.text(&["spec", "username"]);
        if !is_own && self.pipeline.store().view().snapshot().find("nodes", "", node).is_some() {
            return None;
        }
        self.may(request, "nodeclient")
            .then_some("Auto approving kubelet client certificate after SubjectAccessReview.")
    }

    fn end(&self, certificate: &str) -> Option<Timestamp> {
        inspect::first(certificate).map(|first| first.not_after)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};
    use serde_json::json;
    use x509_parser::prelude::X509Certificate;

    use super::*;

    fn request(signer: &str, name: &str, organization: &str, hosts: &[&str], usages: &[&str]) -> Object {
        let mut params =
            CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>()).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        if !organization.is_empty() {
            params.distinguished_name.push(DnType::OrganizationName, organization);
        }
        let pem = params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        let spec = json!({"signerName": signer, "request": STANDARD.encode(pem), "usages": usages, "expirationSeconds": 3_600});
        Object::from_value(json!({"metadata": {"name": "r"}, "spec": spec})).unwrap()
    }

    #[test]
    fn each_signer_has_its_rules() {
        let client = ["client auth", "digital signature"];
        let server = ["server auth", "key encipherment"];
        let node = "system:node:n";
        for (request, expected) in [
            (request(CLIENT, "alice", "dev", &[], &client), Ok(true)),
            (request(CLIENT, "alice", "dev", &[], &server), Err("invalid usage for client certificate: server auth")),
            (
                request(CLIENT, "a", "", &[], &client[1..]),
                Err("missing required usage for client certificate: client auth"),
            ),
            (request(KUBELET_CLIENT, node, NODES, &[], &client), Ok(true)),
            (request(KUBELET_CLIENT, node, "dev", &[], &client), Err("subject organization is not system:nodes")),
            (request(KUBELET_CLIENT, node, NODES, &["n"], &client), Err("subjectAltNames are not allowed")),
            (request(KUBELET_SERVING, node, NODES, &["n", "10.0.0.1"], &server), Ok(true)),
            (request(KUBELET_SERVING, node, NODES, &[], &server), Err("DNS or IP subjectAltName is required")),
            (request("example.com/mine", "a", "", &[], &client), Ok(false)),
        ] {
            let answer = wish(&request).map(|wish| wish.is_some());
            assert_eq!(answer, expected.map_err(str::to_owned), "{:?}", Asked::of(&request));
        }
    }

    /// Of `alice`, with the organizations `dev` and `ops` beside each other, as
    /// Go's programs write them.
    const OF_TWO_GROUPS: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIIBFTCBuwIBADAqMRgwCgYDVQQKDANkZXYwCgYDVQQKDANvcHMxDjAMBgNVBAMM
BWFsaWNlMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEhSYv3MHG0WDbHHOZm1lE
ORvEmc6OM7/W7yt1dcCF/RCe/Z9/xON804JQ3gE41LTf2Tcwow/LTb3aNmHp2we6
fqAvMC0GCSqGSIb3DQEJDjEgMB4wHAYDVR0RBBUwE4IRYWxpY2UuZXhhbXBsZS5j
b20wCgYIKoZIzj0EAwIDSQAwRgIhAOwliTAJ6I0TaKwQc/oDRNLAYlmnBIv53M2P
dVf3igCxAiEA0PsO+vshgNw6/sXRpwGkI08k2nv6lBfO1Knsbx3E/Io=
-----END CERTIFICATE REQUEST-----
";

    /// Keeps out that a user with several groups gets no certificate, or one of
    /// the first group only.
    #[test]
    fn a_user_may_have_several_groups() {
        let directory = tempfile::tempdir().unwrap();
        let now = Timestamp::now();
        let authority = Authority::open_or_create(directory.path(), now).unwrap();
        let spec = json!({"signerName": CLIENT, "request": STANDARD.encode(OF_TWO_GROUPS), "usages": ["client auth"]});
        let request = Object::from_value(json!({"spec": spec})).unwrap();
        let wish = wish(&request).unwrap().unwrap();
        let signed = authority.sign_as_asked(OF_TWO_GROUPS, &wish, now).unwrap();
        let certificates = inspect::certificates(&signed);
        let (_, certificate) = X509Certificate::from_der(&certificates[0]).unwrap();
        let groups: Vec<_> = certificate.subject().iter_organization().map(|name| name.as_str().unwrap()).collect();
        assert_eq!(groups, ["dev", "ops"]);
        let said = inspect::first(&signed).unwrap();
        assert_eq!((said.name.as_str(), said.names), ("alice", vec!["alice.example.com".to_owned()]));
        let served = authority.sign_as_asked(OF_TWO_GROUPS, &Wish { purpose: Purpose::Server, ..wish }, now).unwrap();
        assert!(inspect::is_signed_by_first(&served, &authority.certificate_pem, now));
        let changed = OF_TWO_GROUPS.replace("ZXhhbXBsZS5j", "ZXhhbXBsZS5k");
        assert!(authority.sign_as_asked(&changed, &wish, now).is_err(), "another one has signed it");
    }

    #[test]
    fn certificates_say_what_was_asked_for() {
        let directory = tempfile::tempdir().unwrap();
        let now = Timestamp::now();
        let authority = Authority::open_or_create(directory.path(), now).unwrap();
        let sign = |request: &Object| {
            let pem = STANDARD.decode(request.text(&["spec", "request"])).unwrap();
            let wish = wish(request).unwrap().unwrap();
            authority.sign_as_asked(&String::from_utf8(pem).unwrap(), &wish, now).unwrap()
        };
        let certificate = inspect::first(&sign(&request(CLIENT, "alice", "dev", &[], &["client auth"]))).unwrap();
        assert_eq!((certificate.name.as_str(), certificate.organization.as_str()), ("alice", "dev"));
        assert_eq!(certificate.not_after.as_second(), now.as_second() + 3_600);
        let mut long = request(CLIENT, "alice", "dev", &[], &["client auth"]);
        long.set(&["spec", "expirationSeconds"], json!(86_400));
        let certificate = inspect::first(&sign(&long)).unwrap();
        assert_eq!(certificate.not_after.as_second() - certificate.not_before.as_second(), 86_400);
        // Who checks a signature checks that the certificate is a server's, too.
        let server = sign(&request(KUBELET_SERVING, "system:node:n", NODES, &["n"], &["server auth"]));
        assert!(inspect::is_signed_by_first(&server, &authority.certificate_pem, now));
    }
}
