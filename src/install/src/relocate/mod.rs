//! `barque install` on an installed machine whose address has changed, or whose masters have moved.
//!
//! Only this machine's files change. Its master then announces the address to its peers, and
//! its agent updates the Node. Every check comes before the first write, and the file that says
//! which address is installed is written last, so an interrupted command can be repeated.

pub(crate) mod edit;
mod master;
mod members;
mod node;

use std::net::IpAddr;
use std::time::Duration;

use barque_admin::remote::Remote;
use barque_config::ServerConfig;
use barque_process::outln;
use barque_raft::MemberRole;
use barque_server::announce;
use futures::future::join_all;

use crate::error::Error;
use crate::installed::Installed;
use crate::invitation::Invitation;
use crate::master::Identity;
use crate::{api, detect, ready};

/// What the command line says.
pub struct Change<'a> {
    pub identity: &'a Identity,
    /// Whether the identity's address comes from `--address`.
    pub is_address_given: bool,
    /// A master's URL.
    pub server: Option<&'a str>,
    pub invitation: Option<&'a Invitation>,
    pub skip_checks: bool,
    pub approval_timeout: Duration,
}

/// What is left to do and to wait for once the services run.
#[derive(Default)]
pub struct Pending {
    /// The cluster ports of members that must learn this master's address.
    peers: Vec<String>,
    /// What the cluster must come to report for this machine.
    address: Option<String>,
}

impl Pending {
    /// As [`ready::master`], and the membership has its address.
    pub async fn master_is_ready(&self, config: &ServerConfig, admin: Option<&Remote>) -> Result<(), String> {
        let introduced = join_all(self.peers.iter().map(|peer| announce::introduce(config, peer))).await;
        ready::master(config, admin).await?;
        let Some(address) = &self.address else { return Ok(()) };
        let is_known = match admin {
            Some(admin) => api::status(admin).await?.members.iter().any(|member| {
                member.id == config.id && detect::is_same_host(detect::host_of(&member.address), address)
            }),
            None => introduced.is_empty() || introduced.contains(&true),
        };
        if is_known { Ok(()) } else { Err(format!("the other masters have not learned of {address} yet")) }
    }

    /// As [`ready::node`], and the Node has its address.
    pub async fn node_is_ready(&self, options: &barque_agent::Options, masters: &[Remote]) -> Result<(), String> {
        let address = self.address.as_ref().and_then(|it| it.parse::<IpAddr>().ok());
        ready::node_at(
            options,
            masters,
            address.filter(|ip| [options.address, options.external_address].contains(&Some(*ip))),
        )
        .await
    }
}

/// Updates this machine's files and `installed`, and restarts the services whose files have changed.
pub async fn apply(change: &Change<'_>, installed: &mut Installed) -> Result<Pending, Error> {
    if installed.is_empty() || !change.is_address_given && change.server.is_none() {
        return Ok(Pending::default());
    }
    let address = change.identity.address.as_str();
    let old = installed.address().or_else(|| installed.node.as_ref()?.address_name.clone());
    let is_moving = change.is_address_given && old.as_deref().is_none_or(|it| !detect::is_same_host(it, address));
    let members = members::find(installed, change.server, change.invitation.is_some()).await?;
    if is_moving && !change.skip_checks {
        members.check_move(&change.identity.name, address)?;
        if detect::own_ip(address).is_none() {
            let own: Vec<String> = detect::candidates().iter().map(ToString::to_string).collect();
            return Err(Error::ForeignAddress { address: address.to_owned(), own: own.join(", ") });
        }
    }
    let moving = installed.master.as_ref().filter(|_| is_moving);
    let master_move = moving.map(|config| master::Move::plan(config, change.identity)).transpose()?;
    if let Some(options) = &installed.node {
        let mut update = node::Update::new(options);
        if let Some(server) = change.server {
            update.find_masters(server, change.invitation, change.identity, change.approval_timeout).await?;
        }
        if is_moving {
            update.set_address(old.as_deref(), address);
        }
        if let Some((from, to)) = master_move.as_ref().and_then(master::Move::agent_endpoints) {
            update.replace_master(from, to);
        }
        update.commit().await?;
    }
    if let Some(master_move) = master_move {
        master_move.commit().await?;
        if members.peers.is_empty() && moving.is_some_and(|it| it.role() != MemberRole::Witness) {
            outln!(
                "No other master was reached. If there is none, or all have moved, run `barque install --server {address}` \
                 on the other machines, with their own --address if that has changed."
            );
        }
    }
    if is_moving {
        outln!("This machine's address is now {address}");
    }
    *installed = Installed::read(None, None)?;
    Ok(Pending { peers: members.peers, address: change.is_address_given.then(|| address.to_owned()) })
}
