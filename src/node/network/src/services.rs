//! The cluster's Services with their EndpointSlices, as every node holds them.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use barque_model::k8s_openapi::api::core::v1::{Service, ServiceSpec};
use barque_model::k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};

/// Label of an EndpointSlice that names its Service.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Label of Services and EndpointSlices that no proxy handles.
const HEADLESS: &str = "service.kubernetes.io/headless";
/// Label of Services that another proxy handles.
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";

/// Namespace and name of a Service.
pub type ServiceName = Arc<(String, String)>;

/// A Service and its endpoints.
#[derive(Debug, Clone)]
pub struct Offer {
    /// The Service.
    pub service: Arc<Service>,
    /// Its slices, by name.
    pub slices: Vec<Arc<EndpointSlice>>,
}

/// All Services of the cluster. Copies share their entries, so copying and
/// comparing them touches only pointers.
#[derive(Debug, Clone, Default)]
pub struct Services(BTreeMap<ServiceName, Arc<Offer>>);

impl Services {
    /// Joins Services and slices; slices without a Service are left out.
    pub fn new(services: impl Iterator<Item = Arc<Service>>, slices: impl Iterator<Item = Arc<EndpointSlice>>) -> Self {
        let entry = |service| {
            let offer = Offer { service, slices: Vec::new() };
            (Arc::new((offer.namespace().to_owned(), offer.name().to_owned())), Arc::new(offer))
        };
        let mut all = Self(services.map(entry).collect());
        for slice in slices {
            all.add_slice(slice);
        }
        all
    }

    /// The Services in the order of namespace and name.
    pub fn iter(&self) -> impl Iterator<Item = &Offer> {
        self.0.values().map(|offer| &**offer)
    }

    /// A Service.
    pub fn get(&self, namespace: &str, name: &str) -> Option<&Offer> {
        self.0.get(&(namespace.to_owned(), name.to_owned())).map(|offer| &**offer)
    }

    pub(crate) fn shared(&self, name: &ServiceName) -> Option<&Arc<Offer>> {
        self.0.get(name)
    }

    /// The masters that the Service `default/kubernetes` lists.
    pub fn api_endpoints(&self) -> Vec<SocketAddr> {
        let mut found = Vec::new();
        for slice in self.get("default", "kubernetes").into_iter().flat_map(|offer| &offer.slices) {
            for port in slice.ports.iter().flatten().filter_map(|port| u16::try_from(port.port?).ok()) {
                let addresses = slice.endpoints.iter().flatten().flat_map(|endpoint| &endpoint.addresses);
                found.extend(addresses.filter_map(|address| Some(SocketAddr::new(address.parse().ok()?, port))));
            }
        }
        found
    }

    /// Adds, replaces or removes a Service.
    pub fn set(&mut self, name: &ServiceName, offer: Option<Arc<Offer>>) {
        match offer {
            Some(offer) => self.0.insert(Arc::clone(name), offer),
            None => self.0.remove(name),
        };
    }

    /// Adds a slice to its Service, if that exists.
    pub fn add_slice(&mut self, slice: Arc<EndpointSlice>) {
        if let Some(slices) = self.siblings(&slice) {
            slices.insert(slices.partition_point(|other| other.metadata.name < slice.metadata.name), slice);
        }
    }

    /// Removes a slice from its Service.
    pub fn remove_slice(&mut self, slice: &EndpointSlice) {
        if let Some(slices) = self.siblings(slice) {
            slices.retain(|other| other.metadata.name != slice.metadata.name);
        }
    }

    fn siblings(&mut self, slice: &EndpointSlice) -> Option<&mut Vec<Arc<EndpointSlice>>> {
        let service = slice.metadata.labels.as_ref()?.get(SERVICE_NAME)?.clone();
        let offer = self.0.get_mut(&(slice.metadata.namespace.clone().unwrap_or_default(), service))?;
        Some(&mut Arc::make_mut(offer).slices)
    }

    /// The Services that differ from an earlier table; `None` for those removed.
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> Vec<(&'a ServiceName, Option<&'a Arc<Offer>>)> {
        let mut changes = Vec::new();
        let mut earlier = earlier.0.iter();
        let mut next = earlier.next();
        for (name, offer) in &self.0 {
            let mut same = false;
            while let Some((old_name, old)) = next {
                let order = if Arc::ptr_eq(old_name, name) { Ordering::Equal } else { old_name.cmp(name) };
                if order == Ordering::Greater {
                    break;
                }
                next = earlier.next();
                if order == Ordering::Equal {
                    same = Arc::ptr_eq(old, offer) || old.shares_objects_with(offer);
                    break;
                }
                changes.push((old_name, None));
            }
            if !same {
                changes.push((name, Some(offer)));
            }
        }
        changes.extend(next.into_iter().chain(earlier).map(|(name, _)| (name, None)));
        changes
    }
}

impl Offer {
    /// `metadata.namespace`.
    pub fn namespace(&self) -> &str {
        self.service.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// `metadata.name`.
    pub fn name(&self) -> &str {
        self.service.metadata.name.as_deref().unwrap_or_default()
    }

    /// One of `metadata.annotations`.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.service.metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// `spec`, if there is one.
    pub fn spec(&self) -> Option<&ServiceSpec> {
        self.service.spec.as_ref()
    }

    /// The primary cluster IP; headless Services have none.
    pub fn cluster_ip(&self) -> Option<&str> {
        self.spec()?.cluster_ip.as_deref().filter(|ip| !ip.is_empty() && *ip != "None")
    }

    /// The endpoints of all slices.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.slices.iter().flat_map(|slice| slice.endpoints.iter().flatten())
    }

    /// Whether nodes forward its traffic and answer its health checks.
    pub fn is_proxied(&self) -> bool {
        let labels = self.service.metadata.labels.as_ref();
        labels.is_none_or(|labels| !labels.contains_key(PROXY_NAME) && !labels.contains_key(HEADLESS))
    }

    /// The endpoints of the slices that [get traffic](gets_traffic).
    pub fn proxied_endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.slices.iter().filter(|slice| gets_traffic(slice)).flat_map(|slice| slice.endpoints.iter().flatten())
    }

    fn shares_objects_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.service, &other.service)
            && self.slices.iter().map(Arc::as_ptr).eq(other.slices.iter().map(Arc::as_ptr))
    }
}

/// Whether a slice gets traffic from its Service's addresses. As with kube-proxy,
/// one that is labelled headless does not; DNS still uses it.
pub fn gets_traffic(slice: &EndpointSlice) -> bool {
    slice.metadata.labels.as_ref().is_none_or(|labels| !labels.contains_key(HEADLESS))
}

/// Whether an endpoint takes new connections; one that does not say so does.
pub fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().is_none_or(|conditions| conditions.ready != Some(false))
}
