//! Moves a master or witness to another address or zone: its configuration, certificate and kubeconfigs.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use barque_admin::document::Document;
use barque_admin::paths::{MASTER_CONFIG, MASTER_DIR};
use barque_api::world::World;
use barque_certificates::kubeconfigs;
use barque_config::{ConfigError, ServerConfig};
use barque_master_core::announce;
use barque_model::member::MemberRole;
use barque_pki::{Authority, PkiError, Subject, inspect};
use barque_process::{errln, files, outln};
use serde_json::json;

use super::edit;
use crate::error::Error;
use crate::master::Identity;
use crate::{detect, systemd};

/// A move that has passed all checks.
pub struct Move {
    old: ServerConfig,
    new: ServerConfig,
    text: String,
    /// For the same key, so that one write replaces it.
    certificate: Option<String>,
}

impl Move {
    /// To the address of `identity`, to `zone`, or to both. Changes nothing.
    pub fn plan(old: &ServerConfig, identity: Option<&Identity>, zone: Option<&str>) -> Result<Self, Error> {
        let mut document = edit::open(&Path::new(MASTER_DIR).join(MASTER_CONFIG))?;
        let (new, certificate) = match identity {
            Some(identity) => {
                let ip = identity.address.parse().ok().or_else(|| detect::own_ip(&identity.address));
                (readdress(old, &mut document, &identity.address, ip)?, certificate(old, identity)?)
            }
            None => (old.clone(), None),
        };
        if let Some(zone) = zone {
            rezone(old, &mut document, zone);
        }
        Ok(Self { certificate, old: old.clone(), new, text: document.text })
    }

    /// Where agents reached it, and where they will. A witness serves none.
    pub fn agent_endpoints(&self) -> Option<(&str, &str)> {
        let endpoints = self.old.cluster.advertise.as_deref().zip(self.new.cluster.advertise.as_deref());
        endpoints.filter(|_| self.old.role() != MemberRole::Witness)
    }

    /// Writes the files, and restarts the master.
    pub async fn commit(self) -> Result<(), Error> {
        let write = || {
            if let Some(certificate) = &self.certificate {
                edit::save(&self.new.tls.certificate, certificate)?;
            }
            if let (Some(from), Some(to)) = (announce::client_url(&self.old), announce::client_url(&self.new))
                && from != to
            {
                for (path, error) in kubeconfigs::replace_server(&self.new, &from, &to) {
                    errln!("warning: replace {from} by {to} in {} yourself: {error}", path.display());
                }
            }
            edit::save(&Path::new(MASTER_DIR).join(MASTER_CONFIG), &self.text)
        };
        systemd::MASTER.while_stopped(write).await?;
        if self.new.members.len() > 1 && self.new.cluster.advertise != self.old.cluster.advertise {
            outln!(
                "If the other masters' files list `members` too, change the address of {} there, and restart them one at a time.",
                self.new.name
            );
        }
        Ok(())
    }
}

/// Replaces the old address wherever the file has it, and returns the new configuration. `ip` is what `host` stands for.
fn readdress(
    old: &ServerConfig,
    document: &mut Document,
    host: &str,
    ip: Option<IpAddr>,
) -> Result<ServerConfig, Error> {
    let from = old.cluster.advertise.as_deref().unwrap_or_default();
    let port = from.rsplit_once(':').and_then(|it| it.1.parse().ok()).unwrap_or(old.cluster.listen.port());
    let to = barque_config::advertised(host, port)?;
    let mut new = old.clone();
    // In a file that masters share, it may be another's.
    if document.value["cluster"]["advertise"] == from {
        document.set("/cluster/advertise", &to);
    }
    if let Some((index, own)) = new.members.iter_mut().enumerate().find(|(_, it)| it.id == old.id) {
        document.set(&format!("/members/{index}/address"), &to);
        own.address.clone_from(&to);
    }
    let old_ip = detect::host_of(from).parse::<IpAddr>().ok();
    let sockets = [
        ("cluster.listen", Some(&mut new.cluster.listen)),
        ("api.listen", Some(&mut new.api.listen)),
        ("api.advertise", new.api.advertise.as_mut()),
    ];
    for (option, socket) in sockets {
        if let (Some(socket), Some(ip)) = (socket.filter(|it| Some(it.ip()) == old_ip), ip) {
            *socket = SocketAddr::new(ip, socket.port());
            document.set(&format!("/{}", option.replace('.', "/")), &socket.to_string());
        }
    }
    for (option, listen) in [("cluster.listen", new.cluster.listen), ("api.listen", new.api.listen)] {
        if listen.ip().is_unspecified() && listen.is_ipv4() && ip.is_some_and(|it| it.is_ipv6()) {
            let problem = format!("must be [::]:{} for an IPv6 address", listen.port());
            return Err(ConfigError::Option { option, problem }.into());
        }
    }
    new.cluster.advertise = Some(to);
    new.check()?;
    Ok(new)
}

/// Sets the zone wherever the file says it of this master.
fn rezone(config: &ServerConfig, document: &mut Document, zone: &str) {
    let listed = config.members.iter().position(|member| member.id == config.id);
    if let Some(index) = listed {
        document.set(&format!("/members/{index}/zone"), zone);
        // `set` adds no key, and `put` leaves a list alone that has not changed.
        let mut members = document.value["members"].clone();
        if let Some(own) = members.get_mut(index).filter(|own| own.is_object()) {
            own["zone"] = json!(zone);
        }
        document.put("members", members);
    }
    // In a file that masters share, it may be another's.
    if listed.is_none() || (document.value["id"] == config.id && !document.value["zone"].is_null()) {
        document.put("zone", json!(zone));
    }
}

/// The certificate with further names, for the same key. `None` if it has them all, or serves no clients.
pub fn certificate_with(config: &ServerConfig, names: &[String], skip_checks: bool) -> Result<Option<String>, Error> {
    if names.is_empty() || config.role() == MemberRole::Witness {
        return Ok(None);
    }
    let foreign = || PkiError::Foreign(config.name.clone());
    let held = inspect::first(&files::read_text(&config.tls.certificate)?).ok_or_else(foreign)?;
    let lacks = |known: &[String], name: &str| !known.iter().any(|known| detect::is_same_host(known, name));
    let Some(missing) = names.iter().find(|name| lacks(&held.names, name)) else { return Ok(None) };
    let Some(ca_key) = config.authority_key() else {
        let error = Error::NeedsCertificate(missing.clone());
        if !skip_checks {
            return Err(error);
        }
        errln!("warning: {error}");
        return Ok(None);
    };
    let mut subject = Subject::again(&held).ok_or_else(foreign)?;
    for name in names {
        if lacks(&subject.alternative_names, name) {
            subject.alternative_names.push(name.clone());
        }
    }
    reissue(config, &ca_key, &subject).map(Some)
}

fn reissue(config: &ServerConfig, ca_key: &Path, subject: &Subject) -> Result<String, Error> {
    let (authority, key) = (Authority::open(&config.tls.ca, ca_key)?, files::read_text(&config.tls.key)?);
    Ok(authority.reissue(Some(&key), subject, World::system().now())?.0)
}

/// The certificate with the new address instead of the old one. `None` if the present one will do.
fn certificate(config: &ServerConfig, identity: &Identity) -> Result<Option<String>, Error> {
    // Peers verify it by its subject, and it has no clients.
    if config.role() == MemberRole::Witness {
        return Ok(None);
    }
    let held = inspect::first(&files::read_text(&config.tls.certificate)?);
    let subject = held.as_ref().and_then(Subject::again);
    let mut subject = subject.ok_or_else(|| PkiError::Foreign(config.name.clone()))?;
    let names = &mut subject.alternative_names;
    let Some(ca_key) = config.authority_key() else {
        let has_address = names.iter().any(|name| detect::is_same_host(name, &identity.address));
        return if has_address { Ok(None) } else { Err(Error::NeedsCertificate(identity.address.clone())) };
    };
    let old = detect::host_of(config.cluster.advertise.as_deref().unwrap_or_default());
    names.retain(|name| *name == config.name || !detect::is_same_host(name, old));
    for added in std::iter::once(&identity.address).chain(&identity.also) {
        if !names.iter().any(|name| detect::is_same_host(name, added)) {
            names.push(added.clone());
        }
    }
    reissue(config, &ca_key, &subject).map(Some)
}

#[cfg(test)]
mod tests {
    use barque_pki::CertificatePaths;

    use super::*;

    const FILE: &str = "# was 203.0.113.1:6444\nid: 1\nname: m1\ndataDir: /d\ntls: {ca: a, certificate: b, key: c}\n\
        api:\n  listen: 203.0.113.1:6443 # not all\ncluster:\n  listen: 0.0.0.0:6444\nmembers:\n\
        - {id: 2, name: m2, address: '203.0.113.11:6444'}\n- {id: 1, name: m1, address: '203.0.113.1:6444'}\n";

    fn parse(text: &str) -> ServerConfig {
        let mut config: ServerConfig = serde_yaml::from_str(text).unwrap();
        config.settle();
        config
    }

    #[test]
    fn only_the_own_address_changes_in_the_file() {
        let mut document = Document::parse(FILE).unwrap();
        let new = readdress(&parse(FILE), &mut document, "203.0.113.9", "203.0.113.9".parse().ok()).unwrap();
        assert_eq!(document.text, FILE.replace(".1:6443", ".9:6443").replace(".1:6444'", ".9:6444'"));
        assert_eq!(parse(&document.text), new);
        let error = readdress(&new, &mut document, "2001:db8::9", "2001:db8::9".parse().ok()).unwrap_err();
        assert!(error.to_string().contains("[::]:6444"), "{error}");
    }

    #[test]
    fn the_zone_changes_wherever_the_file_has_it() {
        let listed = format!("zone: a\n{}", FILE.replace("name: m1,", "name: m1, zone: a,"));
        let alone = format!("{}members: []\n", FILE.split("members:").next().unwrap());
        for text in [FILE, listed.as_str(), alone.as_str()] {
            let mut document = Document::parse(text).unwrap();
            rezone(&parse(text), &mut document, "b");
            let new = parse(&document.text);
            assert_eq!(new.zone, "b", "{}", document.text);
            assert!(new.members.iter().all(|member| member.zone == if member.id == 1 { "b" } else { "" }));
            assert!(document.text.contains("# not all"));
        }
    }

    #[test]
    fn the_certificate_keeps_its_key_and_other_names() {
        let (dir, now) = (tempfile::tempdir().unwrap(), World::system().now());
        let paths = CertificatePaths::new(dir.path(), "master");
        let subject = |address: &str| Subject::master(1, &["lb.example.com".to_owned(), address.to_owned()]);
        Authority::open_or_create(dir.path(), now).unwrap().ensure(&paths, &subject("203.0.113.1"), now).unwrap();
        let mut config = parse(FILE);
        (config.tls.ca, config.tls.certificate, config.tls.key) =
            (dir.path().join("ca.crt"), paths.certificate, paths.key);
        let identity = Identity {
            name: "m1".to_owned(),
            address: "203.0.113.9".to_owned(),
            also: Vec::new(),
            zone: String::new(),
        };
        let issued = certificate(&config, &identity).unwrap().unwrap();
        assert_eq!(inspect::first(&issued).unwrap().names, subject("203.0.113.9").alternative_names);
        assert!(inspect::is_pair(issued.as_bytes(), &std::fs::read(&config.tls.key).unwrap()));
        let with = |name: &str| certificate_with(&config, &[name.to_owned()], false).unwrap();
        assert_eq!(with("LB.example.com"), None);
        let names = inspect::first(&with("api.example.com").unwrap()).unwrap().names;
        assert_eq!(names[names.len() - 3..], ["lb.example.com", "203.0.113.1", "api.example.com"]);
        files::remove(&dir.path().join("ca.key")).unwrap();
        assert!(matches!(certificate(&config, &identity), Err(Error::NeedsCertificate(_))));
        config.role = Some(MemberRole::Witness);
        assert_eq!(certificate(&config, &identity).unwrap(), None);
    }
}
