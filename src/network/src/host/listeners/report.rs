//! The Node condition by which an agent tells the leader its machine's listeners. Pure.

use std::net::{IpAddr, Ipv6Addr};

use barque_model::k8s_openapi::api::core::v1::{Node, NodeCondition};

use super::{Listener, Owner};
use crate::records::Protocol;

/// Type of the condition. Its status is `True` if the agent cannot tell, as with other conditions of faults.
const CONDITION: &str = "ListenersUnknown";
/// Bounds the size of its message.
const MAX_LISTENERS: usize = 128;
// A condition's message is a released format: `tcp 0.0.0.0 80 container web-1 shop; udp :: 5000-5009 unknown`.
const SEPARATOR: &str = "; ";
const PROCESS: &str = "process";
const CONTAINER: &str = "container";

/// What a node says about the listeners that a Service could shadow.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Report {
    /// They are these.
    Known(Vec<Listener>),
    /// Why the agent cannot tell.
    Unknown(String),
}

impl Report {
    /// From the result of [`foreign`](super::foreign). Loopback is left out, since it is no node's address.
    /// What exceeds the bound is reported as one range for each protocol, so that no used port looks free.
    pub fn new(listeners: &[Listener]) -> Self {
        let mut kept: Vec<Listener> = listeners.iter().filter(|it| !it.address.is_loopback()).cloned().collect();
        let rest = kept.split_off(kept.len().min(MAX_LISTENERS));
        for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
            let ranges = rest.iter().filter(|it| it.protocol == protocol).map(|it| &it.ports);
            let ends = ranges.clone().map(|it| *it.start()).min().zip(ranges.map(|it| *it.end()).max());
            let address = Ipv6Addr::UNSPECIFIED.into();
            kept.extend(ends.map(|(first, last)| Listener {
                protocol,
                address,
                ports: first..=last,
                owner: Owner::Unknown,
            }));
        }
        Self::Known(kept)
    }

    /// What a node reported; `None` for older agents.
    pub fn of(node: &Node) -> Option<Self> {
        let condition = node.status.as_ref()?.conditions.as_ref()?.iter().find(|it| it.type_ == CONDITION)?;
        let message = condition.message.as_deref().unwrap_or_default();
        Some(if condition.status == "True" {
            Self::Unknown(message.to_owned())
        } else {
            Self::Known(message.split(SEPARATOR).filter_map(parse).collect())
        })
    }

    /// The listener that has a port at one of the node's addresses.
    pub fn listener(&self, address: IpAddr, port: (Protocol, u16)) -> Option<&Listener> {
        let Self::Known(listeners) = self else { return None };
        listeners.iter().find(|it| it.has(port) && it.answers_at(address))
    }

    /// The condition, without its times.
    pub fn condition(&self) -> NodeCondition {
        let (status, reason, message) = match self {
            Self::Known(all) if all.is_empty() => ("False", "ListenersRead", "none".to_owned()),
            Self::Known(all) => ("False", "ListenersRead", all.iter().map(text).collect::<Vec<_>>().join(SEPARATOR)),
            Self::Unknown(cause) => ("True", "ReadFailed", cause.clone()),
        };
        NodeCondition {
            type_: CONDITION.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            ..NodeCondition::default()
        }
    }
}

fn text(Listener { protocol, address, ports, owner }: &Listener) -> String {
    let (first, last) = (ports.start(), ports.end());
    let ports = if first == last { first.to_string() } else { format!("{first}-{last}") };
    let owner = match owner {
        Owner::Process(name) => format!("{PROCESS} {name}"),
        Owner::Container { name, project: None } => format!("{CONTAINER} {name}"),
        Owner::Container { name, project: Some(project) } => format!("{CONTAINER} {name} {project}"),
        Owner::Unknown => "unknown".to_owned(),
    };
    format!("{protocol} {address} {ports} {owner}")
}

fn parse(text: &str) -> Option<Listener> {
    let mut words = text.split(' ');
    let protocol = Protocol::parse(Some(&words.next()?.to_uppercase()))?;
    let (address, ports) = (words.next()?.parse().ok()?, words.next()?);
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let owner = match (words.next(), words.next().map(super::plain)) {
        (Some(PROCESS), Some(name)) => Owner::Process(name),
        (Some(CONTAINER), Some(name)) => Owner::Container { name, project: words.next().map(super::plain) },
        _ => Owner::Unknown,
    };
    Some(Listener { protocol, address, ports: first.parse().ok()?..=last.parse().ok()?, owner })
}

#[cfg(test)]
mod tests {
    use barque_model::k8s_openapi::api::core::v1::NodeStatus;

    use super::*;

    #[test]
    fn the_condition_is_read_back() {
        let message = "tcp 0.0.0.0 22 process sshd; tcp :: 80 container web-1 shop; udp 10.0.0.1 5000-5009 unknown";
        let known = Report::new(&message.split(SEPARATOR).filter_map(parse).collect::<Vec<_>>());
        assert_eq!(known.condition().message.as_deref(), Some(message));
        for report in [known, Report::new(&[]), Report::Unknown("denied".to_owned())] {
            let conditions = Some(vec![report.condition()]);
            let node = Node { status: Some(NodeStatus { conditions, ..NodeStatus::default() }), ..Node::default() };
            assert_eq!(Report::of(&node), Some(report));
        }
        assert_eq!(Report::of(&Node::default()), None);
    }

    #[test]
    fn the_report_is_bounded_and_hides_no_port() {
        let all: Vec<_> = (1..1_000).filter_map(|n| parse(&format!("tcp 0.0.0.0 {} unknown", 2 * n))).collect();
        let report = Report::new(&all);
        assert!(matches!(&report, Report::Known(kept) if kept.len() == MAX_LISTENERS + 1));
        assert!(report.listener([10, 0, 0, 1].into(), (Protocol::Tcp, 1_998)).is_some());
        assert_eq!(Report::new(&[parse("tcp 127.0.0.1 80 unknown").unwrap()]), Report::Known(Vec::new()));
    }
}
