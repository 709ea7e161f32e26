//! Addresses and ports of Services. Each is an object of its own, written in
//! the Service's transaction under the condition that it is absent: two
//! Services can never get the same one, on whatever masters they are made.

use std::collections::BTreeSet;
use std::net::IpAddr;

use barque_api::service_addresses::{
    Block, NODE_PORTS, addresses, family, node_port, node_ports, port_holder, port_record,
};
use barque_api::validation::Fields as _;
use barque_api::world::{World, format_time};
use barque_api::{FieldError, Object, Reason, StatusError, service_addresses};
use barque_faults::Bug;
use barque_runtime::WriteKind;
use barque_store::{Draft, Key, Op, Precondition, Snapshot};
use serde_json::{Value, json};

use super::execute::{Plan, Planned};
use super::{Memo, Pipeline, RequestContext, Target, Written, families};

/// Storage name of Services.
pub(super) const SERVICES: &str = "services";
/// Storage name of addresses in use: each is an `IPAddress` that refers to its
/// Service.
pub const ADDRESSES: &str = "ipaddresses.networking.k8s.io";
/// Storage name of the blocks from which addresses are taken, besides the one
/// that is configured.
pub(super) const BLOCKS: &str = "servicecidrs.networking.k8s.io";
const PORT_TAKEN: &str = "provided port is already allocated";

/// What a Service adds to its transaction.
#[derive(Default)]
pub(super) struct Allocations {
    preconditions: Vec<Precondition>,
    ops: Vec<Op>,
}

impl Allocations {
    pub(super) fn join(self, plan: &mut Plan) {
        plan.preconditions.extend(self.preconditions);
        plan.ops.extend(self.ops);
    }
}

/// Where the searches for free addresses and ports begin. Every plan of a request
/// throws the same numbers, and so comes to what validating webhooks were asked
/// about, unless somebody has taken that since.
struct Dice<'a> {
    memo: &'a Memo,
    world: &'a World,
    thrown: usize,
}

impl Dice<'_> {
    fn below(&mut self, limit: u128) -> u128 {
        if barque_faults::bug(Bug::AllocatedTwice) {
            return 0;
        }
        let number = self.memo.number(self.world, self.thrown);
        self.thrown += 1;
        u128::from(number) % limit.max(1)
    }
}

fn service_type(service: &Object) -> &str {
    match service.text(&["spec", "type"]) {
        "" => "ClusterIP",
        other => other,
    }
}

fn needs_address(service: &Object) -> bool {
    matches!(service_type(service), "ClusterIP" | "NodePort" | "LoadBalancer")
}

fn needs_ports(service: &Object) -> bool {
    match service_type(service) {
        "NodePort" => true,
        "LoadBalancer" => service.get(&["spec", "allocateLoadBalancerNodePorts"]) != Some(&Value::Bool(false)),
        _ => false,
    }
}

fn may_have_ports(service: &Object) -> bool {
    matches!(service_type(service), "NodePort" | "LoadBalancer")
}

fn needs_health_port(service: &Object) -> bool {
    service_type(service) == "LoadBalancer" && service.text(&["spec", "externalTrafficPolicy"]) == "Local"
}

fn ports(service: &Object) -> &[Value] {
    service.get(&["spec", "ports"]).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn address_key(address: IpAddr) -> Key {
    Key::new(ADDRESSES, "", address.to_string())
}

fn port_key(port: u16) -> Key {
    Key::new(NODE_PORTS, "", port.to_string())
}

/// The `IPAddress` of a Service, without what the server adds.
pub(super) fn address_object(address: IpAddr, service: &Object) -> Value {
    service_addresses::object(address, service.namespace(), service.name())
}

/// The addresses that a stored Service holds while nothing says so.
pub(super) fn unrecorded_addresses(snapshot: &Snapshot, service: &Object) -> Vec<IpAddr> {
    let mut held = addresses(service);
    held.retain(|address| snapshot.get(&address_key(*address)).is_none());
    held
}

/// Gives everything back that a Service holds.
pub(super) fn releases(snapshot: &Snapshot, service: &Object) -> Allocations {
    let mut allocations = Allocations::default();
    for address in addresses(service) {
        allocations.release(snapshot, address, service);
    }
    allocations.ops.extend(node_ports(service).into_iter().map(port_key).map(Op::Delete));
    allocations
}

/// Fills in what an update left out because it does not know it: the address
/// and the node ports; and drops what another type has no use for.
pub(super) fn inherit(new: &mut Object, old: &Object) {
    if needs_address(new) && needs_address(old) {
        for field in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
            let absent = new.get(&["spec", field]).is_none_or(|v| v == "" || v.as_array().is_some_and(Vec::is_empty));
            if absent && let Some(value) = old.get(&["spec", field]) {
                new.set(&["spec", field], value.clone());
            }
        }
    } else if needs_address(old) {
        let address = new.text(&["spec", "clusterIP"]);
        if address.is_empty() || address == old.text(&["spec", "clusterIP"]) {
            new.remove(&["spec", "clusterIP"]);
            drop_unchanged(new, old, "clusterIPs");
        }
        drop_unchanged(new, old, "ipFamilies");
        drop_unchanged(new, old, "ipFamilyPolicy");
    }
    if service_type(old) == "LoadBalancer" && service_type(new) != "LoadBalancer" {
        drop_unchanged(new, old, "allocateLoadBalancerNodePorts");
        drop_unchanged(new, old, "loadBalancerClass");
    }
    let before: BTreeSet<u16> = ports(old).iter().filter_map(node_port).collect();
    let kept: BTreeSet<u16> = ports(new).iter().filter_map(node_port).filter(|port| before.contains(port)).collect();
    let inherits = needs_ports(new) && needs_ports(old);
    // A load balancer that needs no node ports keeps those it has until somebody removes them.
    let drops = may_have_ports(old) && !may_have_ports(new);
    // Who names a new one has not just forgotten them.
    let drops = drops && ports(new).iter().filter_map(node_port).all(|number| before.contains(&number));
    let inherit_health = needs_health_port(new) && needs_health_port(old);
    if let Some(Value::Array(list)) = new.0.get_mut("spec").and_then(|spec| spec.get_mut("ports")) {
        for port in list {
            match node_port(port) {
                None if inherits && port.int("nodePort").unwrap_or_default() == 0 => {
                    // A port is known by its name: its number may change.
                    let same = |other: &&Value| other.text("name") == port.text("name");
                    let number = ports(old).iter().find(same).and_then(node_port);
                    if let Some(number) = number.filter(|number| !kept.contains(number)) {
                        port["nodePort"] = json!(number);
                    }
                }
                Some(_) if drops => {
                    if let Some(map) = port.as_object_mut() {
                        map.remove("nodePort");
                    }
                }
                _ => {}
            }
        }
    }
    let health = new.integer(&["spec", "healthCheckNodePort"]).unwrap_or(0);
    if inherit_health && health == 0 {
        if let Some(value) = old.get(&["spec", "healthCheckNodePort"]) {
            new.set(&["spec", "healthCheckNodePort"], value.clone());
        }
    } else if !needs_health_port(new) && old.integer(&["spec", "healthCheckNodePort"]) == Some(health) {
        new.remove(&["spec", "healthCheckNodePort"]);
    }
}

fn drop_unchanged(new: &mut Object, old: &Object, field: &str) {
    if new.get(&["spec", field]) == old.get(&["spec", field]) {
        new.remove(&["spec", field]);
    }
}

impl Pipeline {
    /// Allocates what a new or changed Service needs and releases what it no
    /// longer holds. Nothing for other kinds.
    pub(super) fn service_hook(
        &self,
        context: &RequestContext,
        target: &Target,
        snapshot: &Snapshot,
        old: Option<&Object>,
        service: &mut Object,
    ) -> Result<Allocations, StatusError> {
        let mut allocations = Allocations::default();
        if &*target.resource.storage != SERVICES {
            return Ok(allocations);
        }
        let mut dice = Dice { memo: &context.memo, world: &self.world, thrown: 0 };
        let held = old.map(addresses).unwrap_or_default();
        let held_before = old.map(node_ports).unwrap_or_default();
        if needs_address(service) {
            let served: Vec<&str> = self.options().service_blocks().map(|block| block.family()).collect();
            families::settle(target, &served, old, service)?;
            self.allocate_addresses(target, snapshot, &held, service, &mut dice, &mut allocations)?;
        }
        self.allocate_ports(target, snapshot, &held_before, service, &mut dice, &mut allocations)?;
        let kept = addresses(service);
        for address in held.into_iter().filter(|address| !kept.contains(address)) {
            allocations.release(snapshot, address, service);
        }
        let holds = node_ports(service);
        allocations.ops.extend(held_before.difference(&holds).map(|port| Op::Delete(port_key(*port))));
        Ok(allocations)
    }

    /// A controller's write to the record of a node port: it is taken for a
    /// Service that says that it has it, or given back.
    pub(super) async fn write_port(
        &self,
        context: &RequestContext,
        port: &str,
        kind: WriteKind,
    ) -> Result<Written, StatusError> {
        let key = Key::new(NODE_PORTS, "", port);
        let not_found = || StatusError::not_found("", NODE_PORTS, port);
        let (namespace, name) = match &kind {
            WriteKind::Create(record) => port_holder(record),
            _ => ("", ""),
        };
        let target = self.target(SERVICES, namespace, name)?;
        self.execute(context, &target, &mut |snapshot, _| {
            let current = snapshot.get(&key);
            let mut plan = Plan::default();
            match &kind {
                WriteKind::Create(_) => {
                    if current.is_some() {
                        return Err(StatusError::already_exists("", NODE_PORTS, port));
                    }
                    let service = snapshot.get(&target.key()).ok_or_else(|| target.not_found())?;
                    let held = node_ports(service.object()).into_iter().find(|number| number.to_string() == port);
                    let number = held.ok_or_else(not_found)?;
                    plan.preconditions.push(Precondition::Absent(key.clone()));
                    plan.preconditions.push(Precondition::Revision(target.key(), service.revision()));
                    plan.put(key.clone(), &port_record(number, service.object()));
                    plan.created = true;
                }
                WriteKind::Delete(options) => {
                    let is_meant = |uid: &str| options.uid.as_deref().is_none_or(|wanted| wanted == uid);
                    let record = current.filter(|record| is_meant(record.uid())).ok_or_else(not_found)?;
                    plan.preconditions.push(Precondition::Revision(key.clone(), record.revision()));
                    plan.ops.push(Op::Delete(key.clone()));
                    plan.removed = true;
                }
                _ => return Err(StatusError::new(Reason::MethodNotAllowed, "node ports are taken or given back")),
            }
            Ok(Planned::Write(plan))
        })
        .await
    }

    /// Gives a Service an address of each of its families.
    fn allocate_addresses(
        &self,
        target: &Target,
        snapshot: &Snapshot,
        held: &[IpAddr],
        service: &mut Object,
        dice: &mut Dice<'_>,
        allocations: &mut Allocations,
    ) -> Result<(), StatusError> {
        let mut given = families::texts(service, families::ADDRESSES);
        if given.first().is_some_and(|first| first == "None") {
            return Ok(());
        }
        for (at, family) in families::texts(service, families::FAMILIES).iter().enumerate() {
            let address = if let Some(text) = given.get(at) {
                let fail = |why: &str| {
                    let why = format!("failed to allocate IP {text}: {why}");
                    target.invalid(&target.name, &[FieldError::invalid("spec.clusterIPs", &json!(given), &why)])
                };
                let address: IpAddr = text.parse().map_err(|_| fail("it is not an IP address"))?;
                if held.contains(&address) {
                    continue;
                }
                self.check_address(snapshot, address).map_err(|why| fail(&why))?;
                address
            } else {
                let free = self.free_address(snapshot, family, dice);
                free.ok_or_else(|| StatusError::internal("failed to allocate a serviceIP: range is full"))?
            };
            if at == given.len() {
                given.push(address.to_string());
            }
            let mut record = Object::from_value(address_object(address, service)).unwrap_or_default();
            record.set(&["metadata", "uid"], json!(self.world().new_uid()));
            record.set(&["metadata", "creationTimestamp"], json!(format_time(self.world().now())));
            allocations.take(address_key(address), &record);
        }
        service.set(&["spec", "clusterIP"], json!(given.first()));
        service.set(families::ADDRESSES, json!(given));
        Ok(())
    }

    /// Whether a Service can have an address that it names; if not, why.
    fn check_address(&self, snapshot: &Snapshot, address: IpAddr) -> Result<(), String> {
        let blocks = self.blocks(snapshot, family(address));
        if !blocks.iter().any(|block| block.allows(address)) {
            let blocks: Vec<String> = blocks.iter().map(ToString::to_string).collect();
            let range = blocks.join(", ");
            return Err(format!(
                "the provided IP ({address}) is not in the valid range. The range of valid IPs is {range}"
            ));
        }
        match snapshot.get(&address_key(address)) {
            Some(_) => Err("provided IP is already allocated".to_owned()),
            None => Ok(()),
        }
    }

    /// The blocks from which addresses of a family are taken: the configured one,
    /// and those of ServiceCIDRs.
    fn blocks(&self, snapshot: &Snapshot, family: &str) -> Vec<Block> {
        let mut blocks: Vec<Block> = self.options().service_blocks().collect();
        for record in snapshot.list(BLOCKS, None).filter(|record| !record.object().is_terminating()) {
            let cidrs = record.object().get(&["spec", "cidrs"]).and_then(Value::as_array).into_iter().flatten();
            for block in cidrs.filter_map(|cidr| cidr.as_str()?.parse().ok()) {
                if !blocks.contains(&block) {
                    blocks.push(block);
                }
            }
        }
        blocks.retain(|block| block.family() == family);
        blocks
    }

    fn free_address(&self, snapshot: &Snapshot, family: &str, dice: &mut Dice<'_>) -> Option<IpAddr> {
        self.blocks(snapshot, family).into_iter().find_map(|block| Self::free_address_of(block, snapshot, dice))
    }

    /// A free address, from the upper part of the block first: the lower one
    /// is kept for addresses that people choose.
    fn free_address_of(block: Block, snapshot: &Snapshot, dice: &mut Dice<'_>) -> Option<IpAddr> {
        let size = block.size();
        let reserved = (size / 16).clamp(16.min(size / 4), 256);
        let upper = size - 1 - reserved;
        let start = dice.below(upper);
        let candidates = (0..upper).map(|i| reserved + (start + i) % upper).chain(2..reserved);
        candidates
            .map(|offset| block.nth(offset))
            .find(|address| block.allows(*address) && snapshot.get(&address_key(*address)).is_none())
    }

    fn allocate_ports(
        &self,
        target: &Target,
        snapshot: &Snapshot,
        held: &BTreeSet<u16>,
        service: &mut Object,
        dice: &mut Dice<'_>,
        allocations: &mut Allocations,
    ) -> Result<(), StatusError> {
        let mut taken = node_ports(service);
        let health = service.integer(&["spec", "healthCheckNodePort"]).unwrap_or(0);
        for (index, port) in ports(service).iter().enumerate() {
            let Some(number) = node_port(port) else { continue };
            let field = format!("spec.ports[{index}].nodePort");
            self.check_port(target, snapshot, held, number, &field)?;
            if i64::from(number) == health {
                return Err(target.invalid(&target.name, &[FieldError::invalid(field, &json!(number), PORT_TAKEN)]));
            }
        }
        if let Ok(number @ 1..) = u16::try_from(health) {
            self.check_port(target, snapshot, held, number, "spec.healthCheckNodePort")?;
        }
        let full = || StatusError::internal("failed to allocate a nodePort: range is full");
        if needs_ports(service) {
            let mut list = ports(service).to_vec();
            for index in 0..list.len() {
                if node_port(&list[index]).is_some() {
                    continue;
                }
                // The same port under another protocol shares its number.
                let sibling = list.iter().enumerate().find_map(|(other, port)| {
                    let same = other != index
                        && port.get("port") == list[index].get("port")
                        && port.get("protocol") != list[index].get("protocol");
                    node_port(port).filter(|_| same)
                });
                let number = match sibling {
                    Some(number) => number,
                    None => self.free_port(snapshot, &taken, dice).ok_or_else(full)?,
                };
                taken.insert(number);
                list[index]["nodePort"] = json!(number);
            }
            service.set(&["spec", "ports"], Value::Array(list));
        }
        if needs_health_port(service) && health == 0 {
            let number = self.free_port(snapshot, &taken, dice).ok_or_else(full)?;
            service.set(&["spec", "healthCheckNodePort"], json!(number));
        }
        for number in node_ports(service).difference(held) {
            allocations.take(port_key(*number), &port_record(*number, service));
        }
        Ok(())
    }

    fn check_port(
        &self,
        target: &Target,
        snapshot: &Snapshot,
        held: &BTreeSet<u16>,
        number: u16,
        field: &str,
    ) -> Result<(), StatusError> {
        if held.contains(&number) {
            return Ok(());
        }
        let range = &self.options().node_ports;
        let why = if !range.contains(&number) {
            format!(
                "provided port is not in the valid range. The range of valid ports is {}-{}",
                range.start(),
                range.end()
            )
        } else if snapshot.get(&port_key(number)).is_some() {
            PORT_TAKEN.to_owned()
        } else {
            return Ok(());
        };
        Err(target.invalid(&target.name, &[FieldError::invalid(field, &json!(number), &why)]))
    }

    /// A free port, from the upper part of the range first, as with addresses.
    fn free_port(&self, snapshot: &Snapshot, taken: &BTreeSet<u16>, dice: &mut Dice<'_>) -> Option<u16> {
        let range = &self.options().node_ports;
        let size = u32::from(range.end().checked_sub(*range.start())?) + 1;
        let reserved = if size <= 16 { 0 } else { (size / 32).clamp(16, 128) };
        let upper = size - reserved;
        let start = dice.below(upper.into()) as u32;
        let candidates = (0..upper).map(|i| reserved + (start + i) % upper).chain(0..reserved);
        candidates
            .map(|offset| (u32::from(*range.start()) + offset) as u16)
            .find(|number| !taken.contains(number) && snapshot.get(&port_key(*number)).is_none())
    }
}

impl Allocations {
    fn take(&mut self, key: Key, record: &Object) {
        if !barque_faults::bug(Bug::AllocatedTwice) {
            self.preconditions.push(Precondition::Absent(key.clone()));
        }
        self.ops.push(Op::Put(key, Draft::encode(record)));
    }

    /// Gives an address back. Once somebody has deleted its `IPAddress`, another
    /// Service may have got it: the `IPAddress` of that one stays.
    fn release(&mut self, snapshot: &Snapshot, address: IpAddr, service: &Object) {
        let holder = Some((service.namespace(), service.name()));
        let record = snapshot.get(&address_key(address));
        if let Some(record) = record.filter(|record| service_addresses::service(record.object()) == holder) {
            self.preconditions.push(Precondition::Revision(record.key().clone(), record.revision()));
            self.ops.push(Op::Delete(record.key().clone()));
        }
    }
}
