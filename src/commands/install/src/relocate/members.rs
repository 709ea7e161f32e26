//! What a machine can find out about the other members before it moves.

use barque_admin::kubeconfig;
use barque_admin::remote::RemoteError;
use barque_admin::status::ClusterStatus;
use barque_config::ServerConfig;
use barque_process::errors::chain;
use futures::future::join_all;

use crate::error::Error;
use crate::installed::Installed;
use crate::{api, detect};

/// The members as a master reports them, or else as this machine's files list them.
#[derive(Debug, Default)]
pub struct Members {
    /// What to call each other member, and its `host:port`.
    others: Vec<(String, String)>,
    /// Where this master's member responds, if it does.
    responds_at: Option<String>,
    /// The cluster ports of the other members that are thought to run.
    pub peers: Vec<String>,
}

impl Members {
    /// `server` is the host that responded. The membership may still have its old address.
    fn of(status: &ClusterStatus, id: u64, name: &str, server: &str) -> Result<Self, Error> {
        let own = status.members.iter().find(|it| it.id == id && it.name == name);
        let own = own.ok_or_else(|| Error::FormerMember(name.to_owned()))?;
        let others = || status.members.iter().filter(|it| it.id != id);
        let mut peers: Vec<String> = others().filter(|it| it.reachable).map(|it| it.address.clone()).collect();
        let responder = others().find(|it| it.name == status.answered_by);
        let port = responder.and_then(|it| it.address.rsplit_once(':')).map(|it| it.1);
        let actual = port.map(|port| format!("{server}:{port}")).filter(|it| !peers.contains(it));
        peers.extend(actual);
        let responds = if responder.is_some() { own.reachable } else { !detect::is_here(server) };
        Ok(Self {
            others: others().map(|it| (it.name.clone(), it.address.clone())).collect(),
            responds_at: responds.then(|| own.address.clone()),
            peers,
        })
    }

    fn unnamed(addresses: Vec<String>) -> Self {
        Self { others: addresses.into_iter().map(|it| ("a master".to_owned(), it)).collect(), ..Self::default() }
    }

    /// Refuses another member's address, and a machine whose member runs elsewhere.
    pub fn check_move(&self, name: &str, address: &str) -> Result<(), Error> {
        let is_new = |known: &str| detect::is_same_host(detect::host_of(known), address);
        if let Some((member, _)) = self.others.iter().find(|(_, known)| is_new(known)) {
            return Err(Error::AddressTaken { address: address.to_owned(), member: member.clone() });
        }
        match &self.responds_at {
            Some(old) if !is_new(old) && !detect::is_here(detect::host_of(old)) => {
                Err(Error::RespondsElsewhere { name: name.to_owned(), address: old.clone() })
            }
            _ => Ok(()),
        }
    }
}

/// The host of a URL, with brackets if it is an IPv6 address.
fn host(url: &str) -> String {
    reqwest::Url::parse(url).ok().and_then(|it| it.host_str().map(str::to_owned)).unwrap_or_default()
}

/// Asks `server`, or else the masters that this machine knows. A `server` that comes with a token
/// may be down: the command that installed the machine can be repeated at any time.
pub async fn find(installed: &Installed, server: Option<&str>, has_token: bool) -> Result<Members, Error> {
    let Some(config) = &installed.master else { return Ok(Members::unnamed(installed.known_masters())) };
    let urls = server.map_or_else(|| other_masters(installed, config), |url| vec![url.to_owned()]);
    for outcome in join_all(urls.iter().map(|url| ask(config, url))).await {
        match outcome {
            Ok(members) => return Ok(members),
            Err(error) if matches!(error, Error::FormerMember(_)) || server.is_some() && !has_token => {
                return Err(error);
            }
            Err(_) => {}
        }
    }
    let listed = config.members.iter().filter(|it| it.id != config.id);
    Ok(Members { others: listed.map(|it| (it.name.clone(), it.address.clone())).collect(), ..Members::default() })
}

fn other_masters(installed: &Installed, config: &ServerConfig) -> Vec<String> {
    let mut urls = installed.api_urls();
    if let (Some(directory), Some(ca)) = (config.tls.ca.parent(), installed.ca()) {
        urls.extend(kubeconfig::masters(&kubeconfig::beside(directory), &ca));
    }
    let own = barque_master_core::announce::client_url(config);
    // A machine that responds at the former address may be the original of this one.
    urls.retain(|url| Some(url) != own.as_ref() || !detect::is_here(&host(url)));
    urls.sort();
    urls.dedup();
    urls
}

async fn ask(config: &ServerConfig, url: &str) -> Result<Members, Error> {
    let failed = |reason: String| Error::NoMasters { server: url.to_owned(), reason };
    if let Some(admin) = api::as_admin(config, url)? {
        let status = api::status(&admin).await.map_err(failed)?;
        if status.voters == 0 {
            return Err(failed("it has not joined its cluster yet".to_owned()));
        }
        return Members::of(&status, config.id, &config.name, &host(url));
    }
    // A witness may not read the status.
    let mut masters = match api::masters(&api::as_member(config, url)?).await {
        Ok(masters) => masters,
        Err(Error::Remote(RemoteError::Refused { code: 401, .. })) => {
            return Err(Error::FormerMember(config.name.clone()));
        }
        Err(error) => return Err(failed(chain(&error))),
    };
    masters.retain(|it| Some(it) != config.cluster.advertise.as_ref());
    let mut peers = masters.clone();
    peers.push(format!("{}:{}", host(url), config.cluster.listen.port()));
    Ok(Members { peers, ..Members::unnamed(masters) })
}

#[cfg(test)]
mod tests {
    use barque_admin::status::MemberView;

    use super::*;

    /// As `m1` sees it.
    fn status(reachable: [bool; 3]) -> ClusterStatus {
        let member = |(id, reachable): (u64, bool)| MemberView {
            id,
            name: format!("m{id}"),
            address: format!("203.0.113.{id}:7000"),
            reachable,
            ..MemberView::default()
        };
        ClusterStatus {
            answered_by: "m1".to_owned(),
            term: 1,
            feature_level: 3,
            voters: 3,
            needed: 2,
            reachable: 1,
            members: (1..).zip(reachable).map(member).collect(),
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn a_responder_that_has_moved_is_found_where_it_responded() {
        let members = Members::of(&status([true, false, false]), 3, "m3", "203.0.113.11").unwrap();
        assert_eq!(members.peers, ["203.0.113.1:7000", "203.0.113.11:7000"]);
        members.check_move("m3", "203.0.113.13").unwrap();
    }

    #[test]
    fn a_copy_is_refused_when_its_original_responds() {
        let ask = |server| Members::of(&status([true, false, false]), 1, "m1", server).unwrap();
        assert!(matches!(ask("203.0.113.1").check_move("m1", "203.0.113.11"), Err(Error::RespondsElsewhere { .. })));
        ask("127.0.0.1").check_move("m1", "203.0.113.11").unwrap();
        ask("[::1]").check_move("m1", "203.0.113.11").unwrap();
    }

    #[test]
    fn strangers_copies_and_taken_addresses_are_refused() {
        let of = |id, name| Members::of(&status([true; 3]), id, name, "203.0.113.1");
        assert!(matches!(of(4, "m3"), Err(Error::FormerMember(_))));
        assert!(matches!(of(3, "other"), Err(Error::FormerMember(_))));
        let members = of(3, "m3").unwrap();
        assert!(matches!(members.check_move("m3", "203.0.113.2"), Err(Error::AddressTaken { .. })));
        assert!(matches!(members.check_move("m3", "203.0.113.13"), Err(Error::RespondsElsewhere { .. })));
    }
}
