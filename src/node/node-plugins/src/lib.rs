//! The node's side of the kubelet's plugin interfaces: storage drivers and device plugins.

pub mod csi;
pub mod devices;
