//! The links to all peers.

use std::collections::HashMap;
use std::sync::Arc;

use barque_store::MasterId;
use parking_lot::RwLock;
use tokio::sync::mpsc;

use crate::options::Options;
use crate::peers::introduction::{Instance, Introduction};
use crate::peers::link::{Link, LinkEvent};
use crate::store::identity;
use crate::types::PeerNode;

/// One link per peer, made when a peer is first heard of.
pub struct Links {
    own: MasterId,
    links: RwLock<HashMap<MasterId, Arc<Link>>>,
    /// Where members last said they listen.
    advertised: RwLock<HashMap<MasterId, String>>,
    introduction: Arc<Introduction>,
    options: Options,
    events: mpsc::UnboundedSender<LinkEvent>,
}

impl Links {
    /// No links yet.
    #[must_use]
    pub fn new(options: Options, events: mpsc::UnboundedSender<LinkEvent>) -> Self {
        let (bootstrap_id, instance) = (identity::bootstrap_id(&options.data_dir), Instance::generate(&options.wiring));
        let introduction = Introduction::new(bootstrap_id, instance, options.address.as_deref());
        Self { own: options.id, links: RwLock::default(), advertised: RwLock::default(), introduction, options, events }
    }

    pub(crate) fn introduction(&self) -> &Introduction {
        &self.introduction
    }

    /// Takes a member's word for its address. One that has moved cannot correct the
    /// membership before a leader reaches it, and there may be no leader without it.
    pub(crate) fn note_address(&self, peer: MasterId, node: &PeerNode, address: Option<&str>) {
        let Some(link) = self.get(peer) else { return };
        match address {
            Some(address) => self.advertised.write().insert(peer, address.to_owned()),
            None => self.advertised.write().remove(&peer),
        };
        link.set_address(&self.address_of(peer, node));
    }

    /// The link to a peer that the membership describes.
    pub fn to_member(&self, peer: MasterId, node: &PeerNode) -> Arc<Link> {
        let address = self.address_of(peer, node);
        if let Some(link) = self.links.read().get(&peer) {
            link.set_address(&address);
            return Arc::clone(link);
        }
        let mut links = self.links.write();
        Arc::clone(links.entry(peer).or_insert_with(|| {
            let (wiring, timings) = (self.options.wiring.clone(), self.options.timings.clone());
            Link::start_with(peer, address, wiring, timings, self.events.clone(), Arc::clone(&self.introduction))
        }))
    }

    /// Configuration knows better than a membership that was written before
    /// the peer moved.
    pub fn address_of(&self, peer: MasterId, node: &PeerNode) -> String {
        let configured = self.options.peers.iter().find(|member| member.id == peer);
        let advertised = self.advertised.read();
        configured.map(|member| &member.address).or_else(|| advertised.get(&peer)).unwrap_or(&node.address).clone()
    }

    /// The options that links are made with.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// An existing link.
    #[must_use]
    pub fn get(&self, peer: MasterId) -> Option<Arc<Link>> {
        self.links.read().get(&peer).cloned()
    }

    /// All links.
    #[must_use]
    pub fn all(&self) -> Vec<(MasterId, Arc<Link>)> {
        self.links.read().iter().map(|(id, link)| (*id, Arc::clone(link))).collect()
    }

    /// Makes links to all members and drops those to former ones.
    pub fn follow<'a>(&self, members: impl Iterator<Item = (MasterId, &'a PeerNode)>) {
        let members: HashMap<MasterId, &PeerNode> = members.filter(|(id, _)| *id != self.own).collect();
        self.advertised.write().retain(|id, _| members.contains_key(id));
        self.links.write().retain(|id, link| {
            let stays = members.contains_key(id);
            if !stays {
                link.stop();
            }
            stays
        });
        for (id, node) in members {
            self.to_member(id, node);
        }
    }

    /// Ends all connections.
    pub fn stop(&self) {
        for (_, link) in self.links.write().drain() {
            link.stop();
        }
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.stop();
    }
}
