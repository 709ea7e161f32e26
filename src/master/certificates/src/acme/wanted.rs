//! Which certificates the Ingresses ask for, and which of their requests cannot be served. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use barque_api::Object;
use barque_api::object::texts;
use barque_pki::inspect::{self, Inspected};
use barque_runtime::{EventNote, EventType};
use barque_store::{ObjectName, Snapshot};
use serde_json::{Value, json};

use super::secrets;

/// The storage name of Ingresses.
pub const INGRESSES: &str = "ingresses.networking.k8s.io";
/// The beginning of a state Secret's name.
pub const STATE_PREFIX: &str = "acme-certificate-";
const ANNOTATION: &str = barque_teams::hosts::ACME;
/// Let's Encrypt's limit.
const MAX_HOSTS: usize = 100;

/// How control of a name is proved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Http01,
    Dns01,
}

/// An Ingress, as the subject of Events.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ingress {
    pub name: ObjectName,
    pub uid: String,
}

impl Ingress {
    pub fn event(&self, kind: EventType, reason: &'static str, message: String) -> EventNote {
        let (object, uid) = (self.name.clone(), self.uid.clone());
        EventNote { resource: INGRESSES, object, uid, kind, reason, message, field_path: String::new() }
    }
}

/// One certificate and its key, shared by the Ingresses of one namespace that list the same hosts.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// The name of its state Secret, derived from the server, the hosts and the namespace's UID. So no other
    /// namespace gets its key, not even a later one of the same name.
    pub state: String,
    /// The URL of the CA's directory.
    pub server: String,
    pub namespace: String,
    pub namespace_uid: String,
    /// Sorted, each once.
    pub hosts: Vec<String>,
    /// That of the oldest Ingress.
    pub method: Method,
    /// The Secrets in the namespace that get a copy.
    pub secrets: BTreeSet<String>,
    pub ingresses: BTreeSet<Ingress>,
}

impl Wanted {
    /// An Event for each of its Ingresses.
    pub fn events(&self, kind: EventType, reason: &'static str, message: &str) -> Vec<EventNote> {
        self.ingresses.iter().map(|ingress| ingress.event(kind, reason, message.to_owned())).collect()
    }

    /// How Events name it.
    pub fn title(&self) -> String {
        format!("Secret {}", self.secrets.first().map_or("", String::as_str))
    }
}

/// The certificate that an Ingress serves now, which may be for earlier hosts or from an earlier CA.
#[derive(Debug)]
pub struct Served {
    pub ingress: Ingress,
    pub secret: String,
    pub certificate: Inspected,
}

/// Why a request is not served.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    #[error("the annotation {ANNOTATION} must be http-01 or dns-01")]
    Method,
    #[error("spec.tls needs entries, each with hosts and a secretName")]
    Incomplete,
    #[error("Secret {0} has more than {MAX_HOSTS} hosts; split them among several entries of spec.tls")]
    TooManyHosts(String),
    #[error("{0:?} is not a DNS name; remove it from spec.tls")]
    NotAName(String),
    #[error("the wildcard {0} needs the annotation {ANNOTATION}=dns-01")]
    Wildcard(String),
    #[error("{0} covers publish.apiName, for which only Ingresses in kube-system get a certificate; use another host")]
    ApiName(String),
    #[error("no CA is configured; run `barque cluster config set acme.server=letsencrypt`")]
    NoServer,
    #[error("dns-01 cannot be used: {0}")]
    Dns(String),
    #[error("Ingress {ingress} already uses Secret {secret} for other hosts; choose another secretName")]
    Claimed { secret: String, ingress: String },
    #[error("Secret {0} was not created by ACME and is left alone; delete it, or choose another secretName")]
    Foreign(String),
}

/// Checks that `publish.dns` is usable.
pub type CheckDns<'a> = &'a dyn Fn() -> Result<(), String>;

/// What all annotated Ingresses ask for.
#[derive(Debug, Default)]
pub struct Requests {
    /// By [`Wanted::state`].
    pub wanted: BTreeMap<String, Wanted>,
    pub served: Vec<Served>,
    pub invalid: Vec<(Ingress, Invalid)>,
    /// The hosts of each Secret, and the Ingress that named it first.
    claims: BTreeMap<ObjectName, (Vec<String>, String)>,
}

impl Requests {
    /// `server` is the URL of the CA's directory, if there is one.
    pub fn read(snapshot: &Snapshot, server: Option<&str>, api_name: Option<&str>, check_dns: CheckDns<'_>) -> Self {
        let mut annotated: Vec<_> = snapshot
            .list(INGRESSES, None)
            .filter(|record| std::str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(ANNOTATION)))
            .map(|record| record.object_cached())
            .filter(|object| object.annotation(ANNOTATION).is_some())
            .collect();
        annotated.sort_by_cached_key(|object| object.text(&["metadata", "creationTimestamp"]).to_owned());
        let mut requests = Self::default();
        for object in &annotated {
            let Some(namespace) = snapshot.find("namespaces", "", object.namespace()) else { continue };
            if namespace.object_cached().is_terminating() {
                continue;
            }
            let ingress =
                Ingress { name: ObjectName::new(object.namespace(), object.name()), uid: object.uid().to_owned() };
            let entries = object.get(&["spec", "tls"]).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
            if entries.is_empty() {
                requests.invalid.push((ingress.clone(), Invalid::Incomplete));
            }
            for entry in entries {
                let secret = entry["secretName"].as_str().unwrap_or_default();
                let request = Request { ingress: &ingress, object, namespace_uid: namespace.uid(), secret, entry };
                if let Err(problem) = requests.add(&request, snapshot, server, api_name, check_dns) {
                    requests.invalid.push((ingress.clone(), problem));
                }
            }
        }
        requests
    }

    fn add(
        &mut self,
        request: &Request<'_>,
        snapshot: &Snapshot,
        server: Option<&str>,
        api_name: Option<&str>,
        check_dns: CheckDns<'_>,
    ) -> Result<(), Invalid> {
        let (namespace, secret) = (request.object.namespace(), request.secret);
        if let Some(record) = snapshot.find("secrets", namespace, secret) {
            let existing = record.object_once();
            if !secrets::is_managed(&existing) {
                return Err(Invalid::Foreign(secret.to_owned()));
            }
            // Before the other checks: a certificate that is no longer renewed is the one that will expire.
            if let Some(certificate) = secrets::text(&existing, "tls.crt").and_then(|pem| inspect::first(&pem)) {
                self.served.push(Served { ingress: request.ingress.clone(), secret: secret.to_owned(), certificate });
            }
        }
        let (method, hosts) = request.parse()?;
        let reserved = api_name.filter(|_| namespace != secrets::SYSTEM);
        if let Some(host) = hosts.iter().find(|host| reserved.is_some_and(|name| covers(host, name))) {
            return Err(Invalid::ApiName(host.clone()));
        }
        let claim = self.claims.entry(ObjectName::new(namespace, secret));
        let (claimed, ingress) = claim.or_insert_with(|| (hosts.clone(), request.object.name().to_owned()));
        if *claimed != hosts {
            return Err(Invalid::Claimed { secret: secret.to_owned(), ingress: ingress.clone() });
        }
        let server = server.ok_or(Invalid::NoServer)?;
        if method == Method::Dns01 {
            check_dns().map_err(Invalid::Dns)?;
        }
        let state = secrets::name(STATE_PREFIX, &json!([server, request.namespace_uid, hosts]));
        let wanted = self.wanted.entry(state.clone()).or_insert_with(|| Wanted {
            state,
            server: server.to_owned(),
            namespace: namespace.to_owned(),
            namespace_uid: request.namespace_uid.to_owned(),
            hosts,
            method,
            secrets: BTreeSet::new(),
            ingresses: BTreeSet::new(),
        });
        wanted.secrets.insert(secret.to_owned());
        wanted.ingresses.insert(request.ingress.clone());
        Ok(())
    }
}

/// The domain that is validated for a host: a wildcard's parent, or the host itself.
pub fn domain(host: &str) -> &str {
    host.strip_prefix("*.").unwrap_or(host)
}

/// Whether a certificate for a host is valid for a name.
fn covers(host: &str, name: &str) -> bool {
    host == name || name.split_once('.').is_some_and(|(_, parent)| host.strip_prefix("*.") == Some(parent))
}

/// One entry of `spec.tls`.
struct Request<'a> {
    ingress: &'a Ingress,
    object: &'a Object,
    namespace_uid: &'a str,
    secret: &'a str,
    entry: &'a Value,
}

impl Request<'_> {
    fn parse(&self) -> Result<(Method, Vec<String>), Invalid> {
        let method = match self.object.annotation(ANNOTATION) {
            Some("http-01") => Method::Http01,
            Some("dns-01") => Method::Dns01,
            _ => return Err(Invalid::Method),
        };
        let mut hosts = texts(self.entry.get("hosts"));
        hosts.sort();
        hosts.dedup();
        if hosts.is_empty() || self.secret.is_empty() {
            return Err(Invalid::Incomplete);
        }
        if hosts.len() > MAX_HOSTS {
            return Err(Invalid::TooManyHosts(self.secret.to_owned()));
        }
        for host in &hosts {
            if host.is_empty() || host.parse::<IpAddr>().is_ok() {
                return Err(Invalid::NotAName(host.clone()));
            }
            if method == Method::Http01 && host.starts_with("*.") {
                return Err(Invalid::Wildcard(host.clone()));
            }
        }
        Ok((method, hosts))
    }
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Op};

    use super::*;

    const SERVER: Option<&str> = Some("https://ca.test/dir");

    fn put(snapshot: &mut Snapshot, resource: &str, namespace: &str, name: &str, uid: &str, mut object: Value) {
        for (field, text) in [("namespace", namespace), ("name", name), ("uid", uid)] {
            object["metadata"][field] = json!(text);
        }
        let draft = Draft::encode(&Object::from_value(object).unwrap());
        snapshot.stage(&Op::Put(Key::new(resource, namespace, name), draft));
    }

    /// Ingresses as (namespace, annotation, hosts, Secret), from the oldest, whose names sort the other way.
    fn cluster(ingresses: &[(&str, &str, &[&str], &str)]) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (age, (namespace, method, hosts, secret)) in ingresses.iter().enumerate() {
            put(&mut snapshot, "namespaces", "", namespace, namespace, json!({}));
            let name = format!("i{}", 9 - age);
            let ingress = json!({
                "metadata": {"annotations": {ANNOTATION: method}, "creationTimestamp": format!("2030-01-01T00:00:0{age}Z")},
                "spec": {"tls": [{"hosts": hosts, "secretName": secret}]},
            });
            put(&mut snapshot, INGRESSES, namespace, &name, &name, ingress);
        }
        snapshot
    }

    fn read(snapshot: &Snapshot, server: Option<&str>) -> Requests {
        Requests::read(snapshot, server, None, &|| Err("no key".to_owned()))
    }

    fn problems(snapshot: &Snapshot, server: Option<&str>) -> Vec<Invalid> {
        read(snapshot, server).invalid.into_iter().map(|(_, problem)| problem).collect()
    }

    #[test]
    fn a_key_is_shared_within_a_namespace_only() {
        let mut snapshot = cluster(&[
            ("a", "http-01", &["a.test", "b.test"], "one"),
            ("a", "http-01", &["b.test", "a.test", "a.test"], "two"),
            ("b", "http-01", &["a.test", "b.test"], "one"),
        ]);
        let before = read(&snapshot, SERVER).wanted;
        let mut copies: Vec<_> = before.values().map(|it| (it.namespace.as_str(), it.secrets.len())).collect();
        copies.sort_unstable();
        assert_eq!(copies, [("a", 2), ("b", 1)]);

        put(&mut snapshot, "namespaces", "", "a", "created-again", json!({}));
        for (state, wanted) in read(&snapshot, SERVER).wanted {
            assert_eq!(before.contains_key(&state), wanted.namespace == "b");
        }
        assert!(read(&snapshot, Some("https://other.test")).wanted.keys().all(|state| !before.contains_key(state)));
    }

    #[test]
    fn requests_that_cannot_work_are_refused() {
        let check = |method: &str, hosts: &[&str], secret: &str, expected: Invalid| {
            let snapshot = cluster(&[("a", method, hosts, secret)]);
            assert_eq!(problems(&snapshot, SERVER), [expected]);
            assert!(read(&snapshot, SERVER).wanted.is_empty());
        };
        check("true", &["a.test"], "s", Invalid::Method);
        check("http-01", &[], "s", Invalid::Incomplete);
        check("http-01", &["a.test"], "", Invalid::Incomplete);
        check("http-01", &["10.0.0.1"], "s", Invalid::NotAName("10.0.0.1".to_owned()));
        check("http-01", &["*.a.test"], "s", Invalid::Wildcard("*.a.test".to_owned()));
        check("dns-01", &["*.a.test", "b.test"], "s", Invalid::Dns("no key".to_owned()));
        let many: Vec<String> = (0..=MAX_HOSTS).map(|number| format!("h{number}.test")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        check("http-01", &many, "s", Invalid::TooManyHosts("s".to_owned()));
        assert_eq!(problems(&cluster(&[("a", "http-01", &["a.test"], "s")]), None), [Invalid::NoServer]);
    }

    #[test]
    fn only_the_system_namespace_gets_a_certificate_for_the_api() {
        for (namespace, host, expected) in [
            ("a", "api.a.test", 0),
            ("a", "*.a.test", 0),
            ("a", "a.test", 1),
            ("a", "*.apps.a.test", 1),
            ("kube-system", "*.a.test", 1),
        ] {
            let snapshot = cluster(&[(namespace, "dns-01", &[host], "s")]);
            let requests = Requests::read(&snapshot, SERVER, Some("api.a.test"), &|| Ok(()));
            assert_eq!(requests.wanted.len(), expected, "{host} in {namespace}");
        }
    }

    #[test]
    fn the_oldest_ingress_keeps_its_secret() {
        let snapshot = cluster(&[("a", "http-01", &["a.test"], "s"), ("a", "http-01", &["b.test"], "s")]);
        assert_eq!(
            problems(&snapshot, SERVER),
            [Invalid::Claimed { secret: "s".to_owned(), ingress: "i9".to_owned() }]
        );
    }

    #[test]
    fn only_managed_secrets_are_replaced_and_their_expiry_is_watched_without_a_ca() {
        let mut snapshot = cluster(&[("a", "http-01", &["a.test"], "s")]);
        for foreign in [json!({"type": "kubernetes.io/tls"}), secrets::own(&"a state")] {
            put(&mut snapshot, "secrets", "a", "s", "s", foreign);
            assert_eq!(problems(&snapshot, SERVER), [Invalid::Foreign("s".to_owned())]);
        }
        let issued = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        put(&mut snapshot, "secrets", "a", "s", "s", secrets::tls(&issued.cert.pem(), "key"));
        assert_eq!(read(&snapshot, SERVER).wanted.len(), 1);
        assert_eq!(read(&snapshot, None).served[0].certificate.names, ["a.test"]);
    }
}
