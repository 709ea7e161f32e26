//! The add-on's flags, and the Middlewares and TLSOptions that Traefik can build with them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use barque_api::traefik::{self, MIDDLEWARES, RESOURCES, TLS_OPTIONS};
use barque_api::validation::Fields as _;
use barque_api::{Object, crd};
use barque_store::{Record, Snapshot};
use serde_json::Value;

use super::gap::Gap;
use super::route::qualified;

pub(super) struct Provider<'a> {
    snapshot: &'a Snapshot,
    pub is_strict: bool,
    pub has_guard_file: bool,
    /// In lower case.
    flags: Vec<String>,
    /// By storage name and [`traefik::id`].
    objects: BTreeMap<(&'static str, String), &'a Record>,
}

impl<'a> Provider<'a> {
    pub fn new(snapshot: &'a Snapshot, container: &Value, is_strict: bool, has_guard_file: bool) -> Self {
        let mut objects = BTreeMap::new();
        for storage in [MIDDLEWARES, TLS_OPTIONS] {
            for record in snapshot.list(storage, None) {
                let name = &record.key().object;
                let id = match (storage, &*name.name) {
                    // It replaces the built-in options, and has no other name.
                    (TLS_OPTIONS, "default") => continue,
                    (TLS_OPTIONS, own) => format!("{}-{own}", name.namespace),
                    (_, own) => traefik::id(&name.namespace, own),
                };
                objects.insert((storage, id), &**record);
            }
        }
        let flags = container.texts("args").map(str::to_ascii_lowercase).collect();
        Self { snapshot, is_strict, has_guard_file, flags, objects }
    }

    /// Whether a flag begins like this, and is not turned off.
    pub fn has_flag(&self, prefix: &str) -> bool {
        let prefix = prefix.to_ascii_lowercase();
        self.flags.iter().any(|it| it.starts_with(prefix.as_str()) && !it.ends_with("=false"))
    }

    pub fn check_definitions(&self) -> Result<(), Gap> {
        if !self.is_strict && !self.has_flag("--providers.kubernetescrd") {
            return Err(Gap::Outdated);
        }
        let missing = RESOURCES.into_iter().find(|name| self.snapshot.find(crd::STORAGE, "", name).is_none());
        missing.map_or(Ok(()), |name| Err(Gap::NoDefinition(name)))
    }

    /// As [`qualified`], if Traefik allows the reference.
    pub fn resolve(&self, namespace: &str, reference: &Value) -> Result<String, Gap> {
        let crosses = match reference.text("name").split_once('@') {
            Some((_, provider)) => provider == "kubernetescrd",
            None => !["", namespace].contains(&reference.text("namespace")),
        };
        if crosses && !self.has_flag("--providers.kubernetescrd.allowcrossnamespace") {
            return Err(Gap::CrossNamespace(reference.text("name").to_owned()));
        }
        Ok(qualified(namespace, reference))
    }

    /// `None` if it comes from a provider that cannot be inspected.
    fn find(&self, storage: &'static str, kind: &'static str, reference: &str) -> Result<Option<&'a Object>, Gap> {
        let missing = || Gap::Missing { kind, reference: reference.to_owned() };
        let may_exist = match reference.split_once('@').ok_or_else(missing)? {
            (id, "kubernetescrd") => {
                self.check_definitions()?;
                let record: &'a Record = self.objects.get(&(storage, id.to_owned())).copied().ok_or_else(missing)?;
                return Ok(Some(&**record.object()));
            }
            ("retry", "file") | (_, "internal") => true,
            (_, "file") if self.has_guard_file => false,
            (_, "file") => {
                self.has_flag("--providers.file.directory")
                    || !self.has_flag("--providers.file.filename=/config/middlewares.yaml")
            }
            (_, provider) => provider != "kubernetes" && self.has_flag(&format!("--providers.{provider}")),
        };
        if may_exist { Ok(None) } else { Err(missing()) }
    }

    fn check_secret(&self, reference: &str, user: &Object, name: &str, fits: fn(&Object) -> bool) -> Result<(), Gap> {
        if self.snapshot.find("secrets", user.namespace(), name).is_some_and(|it| fits(it.object())) {
            return Ok(());
        }
        Err(Gap::Secret { reference: reference.to_owned(), secret: name.to_owned() })
    }

    pub fn check_tls_options(&self, reference: &str) -> Result<(), Gap> {
        let Some(options) = self.find(TLS_OPTIONS, "TLSOption", reference)? else { return Ok(()) };
        let names = options.at("spec").at("clientAuth").texts("secretNames");
        // Traefik does without a CA as long as it has another.
        names.map(|name| self.check_secret(reference, options, name, has_ca)).reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Follows chains.
    pub fn check_middlewares(&self, mut references: Vec<String>) -> Result<(), Gap> {
        let mut seen = BTreeSet::new();
        while let Some(reference) = references.pop() {
            if seen.insert(reference.clone())
                && let Some(middleware) = self.find(MIDDLEWARES, "Middleware", &reference)?
            {
                self.check_middleware(&reference, middleware)?;
                for next in middleware.at("spec").at("chain").list("middlewares") {
                    references.push(self.resolve(middleware.namespace(), next)?);
                }
            }
        }
        Ok(())
    }

    fn check_middleware(&self, reference: &str, middleware: &Object) -> Result<(), Gap> {
        let invalid = |field: &str| Gap::Invalid { reference: reference.to_owned(), field: field.to_owned() };
        let fields: Vec<_> = middleware.entries("spec").collect();
        let [(field, value)] = fields[..] else { return Err(invalid("spec")) };
        let is_valid = match field {
            "basicAuth" | "digestAuth" => {
                return self.check_secret(reference, middleware, value.text("secret"), has_users);
            }
            "forwardAuth" => {
                let names = ["caSecret", "certSecret"].map(|key| value.at("tls").text(key));
                for name in names.into_iter().filter(|it| !it.is_empty()) {
                    self.check_secret(reference, middleware, name, |_| true)?;
                }
                !value.text("address").is_empty()
            }
            "ipAllowList" | "ipWhiteList" => {
                !value.list("sourceRange").is_empty() && value.texts("sourceRange").all(is_range)
            }
            "plugin" => self.has_flag("--experimental.plugins") || self.has_flag("--experimental.localplugins"),
            _ => true,
        };
        if is_valid { Ok(()) } else { Err(invalid(field)) }
    }
}

fn has_users(secret: &Object) -> bool {
    if secret.text(&["type"]) == "kubernetes.io/basic-auth" {
        return ["username", "password"].into_iter().all(|key| secret.at("data").given(key).is_some());
    }
    secret.entries("data").map(|(_, users)| users.as_str().is_some_and(|it| !it.is_empty())).eq([true])
}

fn has_ca(secret: &Object) -> bool {
    ["ca.crt", "tls.ca"].into_iter().any(|key| !secret.at("data").text(key).is_empty())
}

fn is_range(text: &str) -> bool {
    let (address, prefix) = text.split_once('/').unwrap_or((text, "0"));
    let (Ok(address), Ok(prefix)) = (address.parse::<IpAddr>(), prefix.parse::<u8>()) else { return false };
    prefix <= if address.is_ipv4() { 32 } else { 128 }
}
