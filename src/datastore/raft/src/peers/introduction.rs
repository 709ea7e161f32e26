//! Headers that a master adds to every request to a peer: its bootstrap id, instance id and
//! advertised address.

use std::fmt;
use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};

use barque_raft_model::epoch::Epoch;
use futures::future::BoxFuture;
use http::HeaderValue;
use serde::{Deserialize, Serialize};
use tonic::body::Body;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use crate::peers::wire::{Wire, WireError, Wiring};

const BOOTSTRAP_ID: &str = "barque-bootstrap-id";
const INSTANCE: &str = "barque-instance";
/// The header in which Raft peers give their own address.
pub const ADDRESS_HEADER: &str = "barque-address";

/// Tells apart clusters that were bootstrapped separately under the same CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BootstrapId {
    pub epoch: Epoch,
    pub random: u64,
}

impl BootstrapId {
    /// Ids count within an epoch: a later one is an operator's decision to replace
    /// whatever data the members have.
    pub fn conflicts_with(self, other: Self) -> bool {
        self.epoch == other.epoch && self.random != other.random
    }

    /// The id of a request's sender, if it has one.
    pub fn of_sender(headers: &MetadataMap) -> Option<Self> {
        let (epoch, random) = headers.get(BOOTSTRAP_ID)?.to_str().ok()?.split_once('-')?;
        Some(Self { epoch: Epoch(epoch.parse().ok()?), random: u64::from_str_radix(random, 16).ok()? })
    }
}

impl fmt::Display for BootstrapId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.epoch, self.random)
    }
}

/// Tells apart processes that have the identity of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Instance(NonZeroU64);

impl Instance {
    /// A new one; none on another network, which vouches for who is who.
    pub fn generate(wiring: &Wiring) -> Option<Self> {
        match wiring {
            Wiring::Tls(_) => Self::from_bits(rand::random::<u64>().max(1)),
            Wiring::Other(_) => None,
        }
    }

    pub fn from_bits(bits: u64) -> Option<Self> {
        NonZeroU64::new(bits).map(Self)
    }

    pub fn bits(self) -> u64 {
        self.0.get()
    }

    /// That of the sender of a request or a description, if it has one.
    pub fn of_sender(headers: &MetadataMap) -> Option<Self> {
        headers.get(INSTANCE)?.to_str().ok()?.parse().ok().map(Self)
    }

    pub fn put(self, headers: &mut MetadataMap) {
        headers.insert(INSTANCE, AsciiMetadataValue::from(self.bits()));
    }
}

/// The address that a request's sender advertises.
pub(crate) fn address_of_sender(headers: &MetadataMap) -> Option<&str> {
    headers.get(ADDRESS_HEADER)?.to_str().ok()
}

/// What this master says about itself, shared by all its links.
#[derive(Default)]
pub(crate) struct Introduction {
    pub bootstrap_id: OnceLock<BootstrapId>,
    pub instance: Option<Instance>,
    address: Option<HeaderValue>,
}

impl Introduction {
    pub fn new(bootstrap_id: Option<BootstrapId>, instance: Option<Instance>, address: Option<&str>) -> Arc<Self> {
        Arc::new(Self {
            bootstrap_id: bootstrap_id.map(OnceLock::from).unwrap_or_default(),
            instance,
            address: address.and_then(|address| address.parse().ok()),
        })
    }

    /// Makes a connection add the headers.
    pub fn attach(self: &Arc<Self>, wire: Arc<dyn Wire>) -> Arc<dyn Wire> {
        Arc::new(Introduced { wire, introduction: Arc::clone(self) })
    }
}

struct Introduced {
    wire: Arc<dyn Wire>,
    introduction: Arc<Introduction>,
}

impl Wire for Introduced {
    fn call(&self, mut request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, WireError>> {
        if let Some(id) = self.introduction.bootstrap_id.get() {
            request.headers_mut().insert(BOOTSTRAP_ID, id.to_string().parse().expect("digits and a dash"));
        }
        if let Some(instance) = self.introduction.instance {
            request.headers_mut().insert(INSTANCE, HeaderValue::from(instance.bits()));
        }
        if let Some(address) = &self.introduction.address {
            request.headers_mut().insert(ADDRESS_HEADER, address.clone());
        }
        self.wire.call(request)
    }

    fn is_closed(&self) -> bool {
        self.wire.is_closed()
    }
}
