// Services with their endpoints, and Ingresses with their backends.

import { badge, card, h, table } from "./dom.js";
import { INGRESSES, NODES, PODS, SERVICES, SLICES, qualified } from "./kinds.js";
import { byName, created, filtered, link, objectPage, stacked, statusBadge, unavailable } from "./parts.js";
import { endpointStatus, groupBy } from "./status.js";

// A function from a Service to its endpoints and their summary.
export function backendsOf(state) {
  const [slices, nodes] = [state.watch(SLICES), state.watch(NODES)];
  const byService = groupBy(slices.list(), ({ metadata }) => `${metadata.namespace}/${metadata.labels?.["kubernetes.io/service-name"]}`);
  return (service) => {
    if (service.spec.type === "ExternalName") return { endpoints: [], text: "DNS alias", tone: "faint" };
    if (!slices.loaded) return { endpoints: [], text: "unknown", tone: "faint" };
    const listed = (byService.get(qualified(service.metadata)) || []).flatMap((slice) => slice.endpoints || []);
    // A Pod is listed once for each address family.
    const endpoints = [...groupBy(listed, (endpoint) => endpoint.targetRef?.uid || endpoint.addresses[0]).values()]
      .map((same) => ({ ...same[0], addresses: [...new Set(same.flatMap((e) => e.addresses))], status: endpointStatus(same[0], nodes) }));
    const ready = endpoints.filter(({ status }) => status.tone === "good").length;
    const tone = ready === 0 ? "bad" : ready < endpoints.length ? "warn" : "good";
    return { endpoints, text: endpoints.length ? `${ready}/${endpoints.length} ready` : "no endpoints", tone };
  };
}

function published(object) {
  const addresses = (object.status?.loadBalancer?.ingress || []).map((entry) => entry.ip || entry.hostname);
  return addresses.length ? stacked(addresses) : badge("pending", "warn");
}

const external = (service) => [service.spec.type === "LoadBalancer" && published(service), stacked(service.spec.externalIPs || []), service.spec.externalName];
const ports = ({ spec }) => stacked((spec.ports || []).map((p) => `${p.port}/${p.protocol} → ${p.targetPort}${p.nodePort ? `, node port ${p.nodePort}` : ""}`));

export function serviceList(state) {
  const [services, backends] = [state.watch(SERVICES), backendsOf(state)];
  const row = (service) => [service.metadata.namespace, link(SERVICES, service.metadata), statusBadge(backends(service)), service.spec.type,
    stacked(service.spec.clusterIPs || []), external(service), ports(service), created(service)];
  return unavailable(services, "Services") || filtered(state, services.list().sort(byName), ({ metadata, spec }) => `${qualified(metadata)} ${spec.type} ${spec.clusterIP}`,
    (shown) => table(["Namespace", "Name", "Endpoints", "Type", "Cluster IP", "External", "Ports", "Age"], shown.map(row), "No Services."));
}

export const servicePage = (state, namespace, name) => objectPage(state, SERVICES, { namespace, name }, (service) => {
  const backends = backendsOf(state)(service);
  const row = ({ addresses, status, targetRef, nodeName, zone }) =>
    [stacked(addresses), statusBadge(status), targetRef?.kind === "Pod" && link(PODS, { namespace, ...targetRef }), link(NODES, { name: nodeName }), zone];
  return [
    statusBadge(backends),
    h("div", { class: "cards" }, card(service.spec.type, [["Addresses", [stacked(service.spec.clusterIPs || []), external(service)]], ["Ports", ports(service)]])),
    h("h2", null, "Endpoints"),
    unavailable(state.watch(SLICES), "Endpoints") || table(["Address", "Status", "Pod", "Node", "Zone"], backends.endpoints.map(row), "No endpoints."),
  ];
});

function routes({ spec }) {
  const byRule = (spec.rules || []).flatMap(({ host = "*", http }) => (http?.paths || []).map(({ path = "", backend }) => [host + path, backend]));
  return spec.defaultBackend ? [...byRule, ["default", spec.defaultBackend]] : byRule;
}

export function ingressList(state) {
  const [ingresses, services, backends] = [state.watch(INGRESSES), state.watch(SERVICES), backendsOf(state)];
  const health = (service, port) => {
    if (!service) return services.loaded && badge("no such Service", "bad");
    const hasPort = service.spec.ports?.some((p) => (port.name ? p.name === port.name : p.port === port.number));
    return hasPort === false ? badge("no such port", "bad") : statusBadge(backends(service));
  };
  const target = (namespace, { service, resource }) => {
    if (!service) return `${resource.kind} ${resource.name}`;
    const { name, port } = service;
    return [link(SERVICES, { namespace, name }), `:${port.name || port.number} `, health(services.get({ namespace, name }), port)];
  };
  const row = (ingress) => [ingress.metadata.namespace, link(INGRESSES, ingress.metadata), ingress.spec.ingressClassName, published(ingress),
    stacked(routes(ingress).map(([route, backend]) => [`${route} → `, target(ingress.metadata.namespace, backend)])),
    stacked((ingress.spec.tls || []).flatMap((tls) => tls.hosts || "*")), created(ingress)];
  const words = (ingress) => `${qualified(ingress.metadata)} ${routes(ingress).map(([route]) => route)}`;
  return unavailable(ingresses, "Ingresses") || filtered(state, ingresses.list().sort(byName), words,
    (shown) => table(["Namespace", "Name", "Class", "Address", "Routes", "TLS", "Age"], shown.map(row), "No Ingresses."));
}
