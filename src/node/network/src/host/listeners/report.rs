//! The Node condition by which an agent tells the leader its machine's listeners. Pure.

use std::net::Ipv6Addr;

use barque_model::k8s_openapi::api::core::v1::{Node, NodeCondition};
use barque_model::published::LOOPBACK;

use super::{Container, Listener, Owner};
use crate::records::Protocol;

/// Type of the condition. Its status is `True` if the agent cannot tell, as with other conditions of faults.
pub const CONDITION: &str = "ListenersUnknown";
/// Bounds the size of its message.
const MAX_LISTENERS: usize = 128;
/// How long a listener that is gone stays in the report: enough for a restart, or for its start after a boot.
const GRACE_SECONDS: u64 = 60;
// A condition's message is a stored format: `tcp 0.0.0.0 80 container web-1 shop; udp :: 5000-5009 unknown`.
// One that is gone ends in ` @` and its time.
const SEPARATOR: &str = "; ";
const GONE: &str = " @";
const PROCESS: &str = "process";
const CONTAINER: &str = "container";

/// What a node says about the listeners that a Service could shadow.
#[derive(Debug, Clone, PartialEq, Eq)]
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
                gone_since: None,
            }));
        }
        Self::Known(kept)
    }

    /// Adds those of `listeners` that are at `localhost`. Only the node's own proxy needs to remember them.
    pub fn with_localhost(mut self, listeners: &[Listener]) -> Self {
        if let Self::Known(all) = &mut self {
            all.extend(listeners.iter().filter(|it| LOOPBACK.contains(&it.address)).take(MAX_LISTENERS).cloned());
        }
        self
    }

    /// What the leader needs of it.
    pub fn without_localhost(mut self) -> Self {
        if let Self::Known(all) = &mut self {
            all.retain(|it| !it.address.is_loopback());
        }
        self
    }

    /// Adds the listeners of an earlier report that went a moment ago. Otherwise a restart of the program, or of
    /// the machine, would hand its port for good to a Service that waits for it. `now` is in Unix seconds.
    ///
    /// A Compose project's stay while it has its `containers`: it is stopped for as long as its data is copied,
    /// and must be able to run again if it fails to move in.
    pub fn after(mut self, earlier: &Self, containers: &[Container], now: i64) -> Self {
        let Self::Known(all) = &mut self else { return self };
        let is_back = |old: &Listener| {
            let ends = [*old.ports.start(), *old.ports.end()];
            all.iter().any(|it| it.address == old.address && ends.iter().all(|end| it.has((old.protocol, *end))))
        };
        let is_recent = |old: &Listener| old.gone_since.is_none_or(|gone| gone.abs_diff(now) < GRACE_SECONDS);
        let is_stopped = |old: &Listener| {
            let is_owner = |container: &Container| container.owner().as_ref() == Some(&old.owner);
            old.owner.project().is_some() && containers.iter().any(|it| it.is_stopped && is_owner(it))
        };
        let gone = earlier.listeners().iter().filter(|old| !is_back(old) && (is_recent(old) || is_stopped(old)));
        let gone: Vec<_> = gone
            .take(MAX_LISTENERS)
            .map(|old| Listener { gone_since: old.gone_since.or(Some(now)), ..old.clone() })
            .collect();
        all.extend(gone);
        self
    }

    /// Those that are known, the present ones first.
    pub fn listeners(&self) -> &[Listener] {
        match self {
            Self::Known(all) => all,
            Self::Unknown(_) => &[],
        }
    }

    /// From the message of a condition that lists them.
    pub fn from_message(message: &str) -> Self {
        Self::Known(message.split(SEPARATOR).filter_map(parse).collect())
    }

    /// What a node reported; `None` if it has reported nothing.
    pub fn of(node: &Node) -> Option<Self> {
        let condition = node.status.as_ref()?.conditions.as_ref()?.iter().find(|it| it.type_ == CONDITION)?;
        let message = condition.message.as_deref().unwrap_or_default();
        Some(if condition.status == "True" { Self::Unknown(message.to_owned()) } else { Self::from_message(message) })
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

fn text(Listener { protocol, address, ports, owner, gone_since }: &Listener) -> String {
    let (first, last) = (ports.start(), ports.end());
    let ports = if first == last { first.to_string() } else { format!("{first}-{last}") };
    let owner = match owner {
        Owner::Process(name) => format!("{PROCESS} {name}"),
        Owner::Container { name, project: None } => format!("{CONTAINER} {name}"),
        Owner::Container { name, project: Some(project) } => format!("{CONTAINER} {name} {project}"),
        Owner::Unknown => "unknown".to_owned(),
    };
    let gone = gone_since.map(|time| format!("{GONE}{time}")).unwrap_or_default();
    format!("{protocol} {address} {ports} {owner}{gone}")
}

fn parse(text: &str) -> Option<Listener> {
    let (text, gone_since) = text.split_once(GONE).map_or((text, None), |(text, time)| (text, time.parse().ok()));
    let mut words = text.split(' ');
    let protocol = Protocol::parse(Some(&words.next()?.to_uppercase()))?;
    let (address, ports) = (words.next()?.parse().ok()?, words.next()?);
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let owner = match (words.next(), words.next().map(super::plain)) {
        (Some(PROCESS), Some(name)) => Owner::Process(name),
        (Some(CONTAINER), Some(name)) => Owner::Container { name, project: words.next().map(super::plain) },
        _ => Owner::Unknown,
    };
    Some(Listener { protocol, address, ports: first.parse().ok()?..=last.parse().ok()?, owner, gone_since })
}

#[cfg(test)]
mod tests {
    use barque_model::k8s_openapi::api::core::v1::NodeStatus;

    use super::*;

    #[test]
    fn the_condition_is_read_back() {
        let message = "tcp 0.0.0.0 22 process sshd; tcp :: 80 container web-1 shop; udp 10.0.0.1 5000-5009 unknown @9";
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
    fn a_listener_that_restarts_keeps_its_port_from_those_that_wait() {
        let present = Report::from_message("tcp :: 80 process nginx");
        let gone = Report::new(&[]).after(&present, &[], 1_000);
        assert_eq!(gone, Report::from_message("tcp :: 80 process nginx @1000"));
        assert_eq!([900, 999].map(|created| gone.listeners()[0].excludes(created)), [true, false]);
        assert_eq!(Report::new(&[]).after(&gone, &[], 1_059), gone);
        assert_eq!(Report::new(&[]).after(&gone, &[], 1_060), Report::new(&[]));
        assert_eq!(present.clone().after(&gone, &[], 1_001), present);
    }

    #[test]
    fn the_report_is_bounded_and_hides_no_port() {
        let all: Vec<_> = (1..1_000).filter_map(|n| parse(&format!("tcp 0.0.0.0 {} unknown", 2 * n))).collect();
        let report = Report::new(&all);
        assert!(matches!(&report, Report::Known(kept) if kept.len() == MAX_LISTENERS + 1));
        assert!(report.listeners().iter().any(|it| it.has((Protocol::Tcp, 1_998))));
        assert_eq!(Report::new(&[parse("tcp 127.0.0.1 80 unknown").unwrap()]), Report::Known(Vec::new()));
    }

    #[test]
    fn a_stopped_compose_project_keeps_its_ports_until_it_is_removed() {
        for (project, is_kept) in [(Some("shop"), true), (None, false)] {
            let published = vec![(Protocol::Tcp, [0, 0, 0, 0].into(), 80)];
            let project = project.map(str::to_owned);
            let running = Container { name: "web".to_owned(), project, published, ..Container::default() };
            let present = Report::new(&super::super::foreign(&[], std::slice::from_ref(&running)));
            let stopped = [Container { is_stopped: true, published: Vec::new(), ..running }];
            let gone = Report::new(&[]).after(&present, &stopped, 1_000);
            assert_eq!(Report::new(&[]).after(&gone, &stopped, 90_000) == gone, is_kept);
            assert_eq!(Report::new(&[]).after(&gone, &[], 90_000), Report::new(&[]));
        }
    }
}
