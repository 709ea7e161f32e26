//! The plan as the user reads it. Pure.

use std::collections::BTreeSet;

use barque_admin::routes::releases::status::bindings;
use barque_api::validation::Fields as _;
use barque_compose::Origin;
use serde_json::Value;

use super::original::Original;
use crate::cmd::apply::containers;
use crate::cmd::apply::data::transfers::{Transfers, origin};
use crate::cmd::apply::data::{Data, name};
use crate::cmd::docker::engine::Container;
use crate::cmd::docker::{Mount, describe};
use crate::cmd::output::bytes;
use crate::cmd::volume::import::Source;

pub struct Plan<'a> {
    pub objects: &'a [Value],
    pub data: &'a Data,
    pub members: &'a [&'a Container],
    pub original: &'a Original,
    pub transfers: &'a Transfers,
    pub images: &'a [String],
    /// The node that Docker's machine is.
    pub home: Option<&'a str>,
    /// The ingress add-on takes ports 80 and 443 from the project.
    pub replaces_proxy: bool,
}

impl Plan<'_> {
    pub fn text(&self) -> String {
        let ports = match self.home {
            Some(_) => "Serve these ports from the cluster",
            None => "Serve these ports at the cluster's addresses, not at those of Docker's machine",
        };
        let stopped = self.original.running().into_iter().map(str::to_owned).collect();
        let sections: [(&str, Vec<String>); 7] = [
            ("Stop in this order, and keep from restarting", stopped),
            ("Copy and verify", self.copies()),
            ("Share with the original, not copy", self.shared()),
            ("Not copied", self.left_out()),
            ("Run these images", self.images.to_vec()),
            (ports, self.ports()),
            ("Also", self.remarks()),
        ];
        let mut text = String::new();
        for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
            text.push_str(&format!("{title}:\n  {}\n", lines.join("\n  ")));
        }
        text
    }

    fn copies(&self) -> Vec<String> {
        let lines = self.transfers.items.iter().map(|transfer| {
            let (origin, size, claim) = (origin(&transfer.source), bytes(transfer.size.bytes), name(&transfer.claim));
            let request = transfer.claim["spec"]["resources"]["requests"].text("storage");
            format!("{origin} ({size}) -> claim {claim} ({request}) on {}", transfer.node)
        });
        lines.collect()
    }

    fn shared(&self) -> Vec<String> {
        let (paths, node) = (self.data.volumes.host_paths.iter(), self.home.unwrap_or_default());
        paths.map(|(service, path)| format!("{path}: {service} stays on {node}, and uses these very files")).collect()
    }

    /// What the containers write to and no claim gets, and the claims that get nothing.
    fn left_out(&self) -> Vec<String> {
        let is_taken = |source: &Mount| {
            let mut copied = self.transfers.items.iter().map(|transfer| &transfer.source);
            copied.any(|copied| matches!(copied, Source::Docker { mount, .. } if mount == source))
                || self.data.volumes.host_paths.iter().any(|(_, path)| describe(source) == path.trim_end_matches('/'))
        };
        let mut lines = Vec::new();
        for member in self.members {
            for mounted in member.mounts.iter().filter(|mounted| mounted.is_writable) {
                if let Some(source) = mounted.source().filter(|source| !is_taken(source)) {
                    lines.push(format!("{}, at {} in {}", describe(&source), mounted.destination, member.name()));
                }
            }
        }
        for (claim, volume) in &self.data.volumes.claims {
            if volume.origin == Origin::Anchor
                || self.transfers.items.iter().any(|it| name(&it.claim) == claim.as_str())
            {
                continue;
            }
            lines.push(if self.data.stored(claim).is_some() {
                format!("the claim {claim} exists, and is used as it is")
            } else {
                format!("the claim {claim} gets no data: Docker has no volume, or no container, to take it from")
            });
        }
        lines.extend(
            (!self.members.is_empty()).then(|| "whatever the containers wrote outside their mounts".to_owned()),
        );
        lines
    }

    fn ports(&self) -> Vec<String> {
        let mut ports = BTreeSet::new();
        for object in self.objects {
            let balanced = object["spec"].list("ports").iter().filter(|_| object["spec"]["type"] == "LoadBalancer");
            let of_host = containers::first(object).list("ports").iter();
            for (port, field) in balanced.map(|port| (port, "port")).chain(of_host.map(|port| (port, "hostPort"))) {
                let protocol = port["protocol"].as_str().unwrap_or("TCP").to_ascii_lowercase();
                ports.extend(port.int(field).map(|number| (number, protocol)));
            }
        }
        let published = ports.iter().map(|(number, protocol)| format!("{number}/{protocol}"));
        let at_loopback = self.objects.iter().flat_map(bindings).map(|binding| binding.to_string());
        let of_ingresses = self.replaces_proxy.then(|| "80/tcp and 443/tcp, by the cluster's Traefik".to_owned());
        published.chain(at_loopback).chain(of_ingresses).collect()
    }

    /// The services that will run although they do not now, and the reverse.
    fn remarks(&self) -> Vec<String> {
        let is_stopped = self.original.running().is_empty();
        let mut lines =
            Vec::from_iter(is_stopped.then(|| "the project is stopped, and stays so if the move fails".to_owned()));
        for member in self.members {
            let service = member.service();
            let workload = self.objects.iter().find(|object| containers::first(object)["name"] == service);
            lines.extend(match (workload, member.state.running) {
                (None, true) => Some(format!("{} stops for good: no active service replaces it", member.name())),
                (Some(_), false) => Some(format!("{service} has ended, and runs again as with `docker compose up`")),
                _ => None,
            });
        }
        lines
    }
}
