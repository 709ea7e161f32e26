//! The flags that say how a machine is reached from outside its site.

use std::net::IpAddr;

use barque_install::addresses::{Reach, parse_external};
use clap::Args;

/// Of every machine.
#[derive(Debug, Args)]
pub struct ExternalFlag {
    /// IP address at which clients and other sites reach this machine, as behind one-to-one NAT.
    #[arg(long, value_name = "IP", value_parser = parse_external)]
    external_address: Option<IpAddr>,
}

impl ExternalFlag {
    pub fn reach(&self) -> Reach {
        Reach { external: self.external_address, dial_out: false }
    }
}

/// Of a machine that may be only a node.
#[derive(Debug, Args)]
pub struct ReachFlags {
    #[command(flatten)]
    external: ExternalFlag,
    /// Nobody can connect to this node, so it opens all connections itself. Its Pods need a cluster with WireGuard.
    #[arg(long, conflicts_with = "external_address")]
    dial_out: bool,
}

impl ReachFlags {
    pub fn reach(&self) -> Reach {
        Reach { dial_out: self.dial_out, ..self.external.reach() }
    }
}
