//! Gives an installed node another address or zone, other masters or another certificate.
//! Its containers and volumes stay.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use barque_admin::bootstrap::RequestError;
use barque_admin::join::NodeAdmitted;
use barque_admin::paths::{NODE_CONFIG, NODE_DIR};
use barque_admin::remote::RemoteError;
use barque_agent::Options;
use barque_agent::node::ZONE;
use barque_network::addresses::can_be_external;
use barque_node_client::masters::{SAVED_MASTERS, last_known};
use barque_process::errors::chain;
use barque_process::{errln, files, outln};
use serde_json::json;

use super::edit;
use crate::error::Error;
use crate::invitation::Invitation;
use crate::master::Identity;
use crate::{api, detect, systemd};

/// Changes to a node's files, collected so that its agent restarts once.
pub struct Update<'a> {
    old: &'a Options,
    new: Options,
    /// The saved masters may still run, as a cluster that has been replaced.
    forgets_masters: bool,
    /// A new key, and its certificate.
    credentials: Option<(String, NodeAdmitted)>,
}

impl<'a> Update<'a> {
    pub fn new(old: &'a Options) -> Self {
        Self { old, new: old.clone(), forgets_masters: false, credentials: None }
    }

    /// Takes the list of masters from `server`. The token is used only if the node's certificate does not work there.
    pub async fn find_masters(
        &mut self,
        server: &str,
        invitation: Option<&Invitation>,
        identity: &Identity,
        approval_timeout: Duration,
    ) -> Result<(), Error> {
        let listed = match api::as_node(self.old, server) {
            Ok(remote) => api::masters(&remote).await,
            Err(error) => Err(error),
        };
        let masters = match (listed, invitation) {
            (Ok(masters), _) => masters,
            (Err(error), None) => return Err(Error::NoMasters { server: server.to_owned(), reason: chain(&error) }),
            (Err(error), Some(invitation)) if invitation.replaces.is_none() && may_be_the_certificate(&error) => {
                let (name, names) = (&self.old.node_name, std::slice::from_ref(&identity.address));
                match crate::node::request_certificate(name, names, invitation, approval_timeout).await {
                    Ok((key, admitted)) => self.credentials.insert((key, admitted)).1.masters.clone(),
                    Err(
                        error @ (Error::Request(RequestError::Http { .. }) | Error::Remote(RemoteError::Http { .. })),
                    ) => return keep_masters(&error),
                    Err(error) => return Err(error),
                }
            }
            (Err(error), Some(_)) => return keep_masters(&error),
        };
        let known = last_known(&self.old.data_dir, &self.old.masters);
        if masters.iter().collect::<BTreeSet<_>>() != known.iter().collect::<BTreeSet<_>>() {
            outln!("The masters are at {}", masters.join(", "));
            (self.new.masters, self.forgets_masters) = (masters, true);
        }
        Ok(())
    }

    /// `from` is the machine's installed address.
    pub fn set_address(&mut self, from: Option<&str>, to: &str) {
        // Behind NAT, the machine is known by its external address, and keeps its internal one.
        let is_external =
            |host: &str| self.old.external_address.is_some_and(|ip| detect::is_same_host(&ip.to_string(), host));
        let translated = to.parse::<IpAddr>().ok().filter(|ip| can_be_external(*ip) && detect::own_ip(to).is_none());
        if translated.is_some() && (from.is_some_and(is_external) || is_external(to)) {
            self.new.external_address = translated;
            return;
        }
        // Beside a master, a node may have been given another of the machine's addresses.
        let is_separate =
            |own: &str| from.is_some_and(|from| !detect::is_same_host(own, from)) && detect::own_ip(own).is_some();
        if self.old.address.is_none_or(|ip| !is_separate(&ip.to_string())) {
            self.new.address = to.parse::<IpAddr>().ok();
            self.new.address_name = self.new.address.is_none().then(|| to.to_owned());
        }
        if let Some(ip) = self.new.address.filter(|_| from == Some(self.old.logs_listen.ip().to_string().as_str())) {
            self.new.logs_listen.set_ip(ip);
        }
    }

    /// Gives the node this external address, unless it has one.
    pub fn keep_external(&mut self, address: Option<IpAddr>) {
        self.new.external_address = self.new.external_address.or(address);
    }

    pub fn set_zone(&mut self, zone: &str) {
        self.new.zones = vec![zone.to_owned()];
        // It would override the option.
        self.new.labels.remove(ZONE);
    }

    /// Follows the move of this machine's master, which may be the only one that it can reach.
    pub fn replace_master(&mut self, from: &str, to: &str) {
        self.new.masters.retain(|it| it != from && it != to);
        self.new.masters.push(to.to_owned());
    }

    /// Writes the files and restarts the agent, unless nothing has changed.
    pub async fn commit(self) -> Result<(), Error> {
        let Self { old, new, forgets_masters, credentials } = self;
        if new == *old && !forgets_masters && credentials.is_none() {
            return Ok(());
        }
        let path = Path::new(NODE_DIR).join(NODE_CONFIG);
        let mut document = edit::open(&path)?;
        document.put("masters", json!(new.masters));
        document.put("address", json!(new.address));
        document.put("addressName", json!(new.address_name));
        document.put("externalAddress", json!(new.external_address));
        if new.zones != old.zones {
            document.put("zones", json!(new.zones));
        }
        if new.labels != old.labels {
            document.put("labels", json!(new.labels));
        }
        if new.logs_listen != old.logs_listen {
            document.put("logsListen", json!(new.logs_listen));
        }
        let write = || -> Result<(), Error> {
            if let Some((key, admitted)) = &credentials {
                files::write_secret(&new.tls.key, key.as_bytes())?;
                files::write(&new.tls.cert, admitted.certificate.as_bytes())?;
                files::write(&new.tls.ca, admitted.authority.as_bytes())?;
                outln!("Node {} has a new certificate", new.node_name);
            }
            edit::save(&path, &document.text)?;
            // Last: while it is there, a repeated command sees that the masters differ.
            let saved = new.data_dir.join(SAVED_MASTERS);
            if forgets_masters && saved.exists() {
                files::remove(&saved)?;
            }
            Ok(())
        };
        systemd::NODE.while_stopped(write).await
    }
}

/// False if the server has accepted the certificate. An expired one fails in the handshake.
fn may_be_the_certificate(error: &Error) -> bool {
    !matches!(error, Error::Remote(RemoteError::Refused { code: 402.., .. } | RemoteError::Answer { .. }))
}

/// The command that installed a node can be repeated, also when its `--server` is down or older.
fn keep_masters(error: &(dyn std::error::Error + 'static)) -> Result<(), Error> {
    errln!("warning: this node keeps its list of masters: {}", chain(error));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_and_a_name_replace_each_other() {
        let old = Options {
            address_name: Some("n.example.com".to_owned()),
            masters: vec!["a:1".to_owned(), "b:1".to_owned()],
            ..Options::default()
        };
        let mut update = Update::new(&old);
        update.set_address(Some("n.example.com"), "203.0.113.9");
        update.replace_master("a:1", "c:1");
        update.replace_master("a:1", "c:1");
        let masters = vec!["b:1".to_owned(), "c:1".to_owned()];
        let moved = Options { address: "203.0.113.9".parse().ok(), masters, ..Options::default() };
        assert_eq!(update.new, moved);
        let mut update = Update::new(&moved);
        update.set_address(Some("203.0.113.9"), "n.example.com");
        assert_eq!((update.new.address, update.new.address_name), (None, old.address_name));
    }

    #[test]
    fn behind_nat_the_external_address_moves() {
        let old = Options { external_address: "203.0.113.1".parse().ok(), ..Options::default() };
        let mut update = Update::new(&old);
        update.set_address(Some("203.0.113.1"), "203.0.113.9");
        assert_eq!(update.new, Options { external_address: "203.0.113.9".parse().ok(), ..Options::default() });
    }
}
