//! `barque install` on an installed machine that gets another address, zone or name in its certificate,
//! or whose masters have moved.
//!
//! Only this machine's files change. Its master then announces the address and the zone to its peers, and
//! its agent updates the Node. Every check comes before the first write, and the file that says
//! which address is installed is written last, so an interrupted command can be repeated.

pub(crate) mod edit;
mod master;
mod members;
mod node;
mod zone;

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use barque_admin::paths::NODE_DIR;
use barque_admin::remote::Remote;
use barque_config::ServerConfig;
use barque_master_core::announce;
use barque_model::member::MemberRole;
use barque_network::addresses::is_public;
use barque_process::outln;
use futures::future::join_all;

use crate::addresses::{Reach, add_name};
use crate::error::Error;
use crate::installed::Installed;
use crate::invitation::Invitation;
use crate::master::Identity;
use crate::{api, detect, ready, systemd};

/// What the command line says.
pub struct Change<'a> {
    pub identity: &'a Identity,
    /// Whether the identity's address comes from `--address`.
    pub is_address_given: bool,
    /// `--zone`.
    pub zone: Option<&'a str>,
    /// A master's URL.
    pub server: Option<&'a str>,
    pub invitation: Option<&'a Invitation>,
    pub skip_checks: bool,
    pub approval_timeout: Duration,
    /// How long the master may take to become ready.
    pub timeout: Duration,
}

/// What is left to do and to wait for once the services run.
#[derive(Default)]
pub struct Pending {
    /// The cluster ports of members that must learn this master's address.
    peers: Vec<String>,
    /// What the cluster must come to report for this machine.
    address: Option<String>,
    /// The same for its zone, if that has changed.
    zone: Option<String>,
}

impl Pending {
    /// As [`ready::master`], and the membership has its address and zone.
    pub async fn master_is_ready(&self, config: &ServerConfig, admin: Option<&Remote>) -> Result<(), String> {
        let introduced = join_all(self.peers.iter().map(|peer| announce::introduce(config, peer))).await;
        ready::master(config, admin).await?;
        if let Some((zone, admin)) = self.zone.as_ref().zip(admin)
            && !api::status(admin).await?.members.iter().any(|member| member.id == config.id && member.zone == *zone)
        {
            return Err(format!("the member is not in the zone {zone} yet; BARQUE_ZONE would override its file"));
        }
        let Some(address) = &self.address else { return Ok(()) };
        let is_known = match admin {
            Some(admin) => api::status(admin).await?.members.iter().any(|member| {
                member.id == config.id && detect::is_same_host(detect::host_of(&member.address), address)
            }),
            None => introduced.is_empty() || introduced.contains(&true),
        };
        if is_known { Ok(()) } else { Err(format!("the other masters have not learned of {address} yet")) }
    }

    /// As [`ready::node`], and the Node has its address and zone.
    pub async fn node_is_ready(&self, options: &barque_agent::Options, masters: &[Remote]) -> Result<(), String> {
        let address = self.address.as_ref().and_then(|it| it.parse::<IpAddr>().ok());
        ready::node_at(
            options,
            masters,
            address.filter(|ip| [options.address, options.external_address].contains(&Some(*ip))),
            self.zone.as_deref(),
        )
        .await
    }
}

/// Updates this machine's files and `installed`, and restarts the services whose configuration has changed.
pub async fn apply(change: &Change<'_>, installed: &mut Installed) -> Result<Pending, Error> {
    if installed.is_empty() {
        return Ok(Pending::default());
    }
    let mut identity = change.identity.clone();
    let address = change.identity.address.as_str();
    let old = installed.address().or_else(|| installed.node.as_ref()?.address_name.clone());
    let is_moving = change.is_address_given && old.as_deref().is_none_or(|it| !detect::is_same_host(it, address));
    let members = if change.is_address_given || change.server.is_some() {
        members::find(installed, change.server, change.invitation.is_some()).await?
    } else {
        members::Members::default()
    };
    if is_moving && !change.skip_checks {
        members.check_move(&change.identity.name, address)?;
        if detect::own_ip(address).is_none() {
            let own: Vec<String> = detect::candidates().iter().map(ToString::to_string).collect();
            return Err(Error::ForeignAddress { address: address.to_owned(), own: own.join(", ") });
        }
    }
    let public = is_moving.then(|| kept_public_address(installed, old.as_deref(), address)).flatten();
    if let Some(public) = public {
        add_name(&mut identity, public);
    }

    let master = installed.master.as_ref();
    let master_zone = change.zone.filter(|zone| master.is_some_and(|config| config.zone != *zone));
    let node_zone = change.zone.filter(|zone| installed.node.as_ref().is_some_and(|node| zone::of_node(node) != *zone));
    let restarting = master.filter(|_| is_moving || master_zone.is_some());
    let master_move = restarting.map(|config| master::Move::plan(config, is_moving.then_some(&identity), master_zone));
    let master_move = master_move.transpose()?;
    // A move's certificate has the names too.
    let certificate = match master.filter(|_| !is_moving) {
        Some(config) => master::certificate_with(config, &identity.also, change.skip_checks)?,
        None => None,
    };
    let mut update = installed.node.as_ref().map(node::Update::new);
    if let Some(update) = &mut update {
        if let Some(zone) = master_zone.or(node_zone).filter(|_| !change.skip_checks) {
            zone::check_node(installed, change.server, zone).await?;
        }
        if let Some(zone) = node_zone {
            update.set_zone(zone);
        }
        if let Some(server) = change.server {
            update.find_masters(server, change.invitation, change.identity, change.approval_timeout).await?;
        }
        if is_moving {
            update.set_address(old.as_deref(), address);
            update.keep_external(public);
            if let Some((from, to)) = master_move.as_ref().and_then(master::Move::agent_endpoints) {
                update.replace_master(from, to);
            }
        }
    }
    // A master that moves may have lost its peers, and so cannot ask them.
    let lock = match restarting.filter(|_| !is_moving && !change.skip_checks) {
        Some(config) => zone::RestartLock::take(config).await?,
        None => None,
    };

    if let Some((config, certificate)) = master.zip(certificate) {
        edit::save(&config.tls.certificate, &certificate)?;
        outln!("The API's certificate now names {}; the master loads it within seconds", identity.also.join(", "));
    }
    if let Some(update) = update {
        update.commit().await?;
    }
    if let Some(master_move) = master_move {
        master_move.commit().await?;
        if is_moving && members.peers.is_empty() && master.is_some_and(|it| it.role() != MemberRole::Witness) {
            outln!(
                "No other master was reached. If there is none, or all have moved, run `barque install --server {address}` \
                 on the other machines, with their own --address if that has changed."
            );
        }
    }
    if is_moving {
        outln!("This machine's address is now {address}");
    }
    let zone = master_zone.or(node_zone).map(str::to_owned);
    if let Some(zone) = &zone {
        outln!("This machine's zone is now {zone}");
    }
    let pending = Pending { peers: members.peers, address: change.is_address_given.then(|| address.to_owned()), zone };
    if let Some((lock, config)) = lock.zip(master) {
        let is_ready = async || pending.master_is_ready(config, Some(&lock.admin)).await;
        ready::wait(&systemd::MASTER, change.timeout, is_ready).await?;
        lock.release().await;
    }
    *installed = Installed::read(None, None)?;
    Ok(pending)
}

/// The public address that a machine still has when it moves from there to a private one. Its clients
/// go on using it, so it becomes the external address, as it would in a new installation.
fn kept_public_address(installed: &Installed, old: Option<&str>, new: &str) -> Option<IpAddr> {
    let reach = Reach { external: None, dial_out: installed.node.as_ref().is_some_and(|node| node.dial_out) };
    let split = reach.split(new, Path::new(NODE_DIR));
    let external = split.external.filter(|external| !split.is_translated && is_public(*external))?;
    old.is_none_or(|old| detect::own_ip(old) == Some(external)).then_some(external)
}
