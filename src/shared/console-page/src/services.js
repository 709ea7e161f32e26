// Services with their endpoints, and Ingresses with their backends.

import { badge, card, h, table } from "./dom.js";
import { INGRESSES, NODES, PODS, SERVICES, SLICES, qualified } from "./kinds.js";
import { byName, created, filtered, link, objectPage, stacked, statusBadge, unavailable } from "./parts.js";
import { endpointStatus, groupBy } from "./status.js";

const ALL_PORTS = "barque.dev/all-ports";
const ADDRESS_OF = "barque.dev/address-of";

// Compose's `NAME-vip`, which only gives the Service `NAME` an address. Its port 9 is a placeholder.
export const lendsAddress = (service) => service.metadata.annotations?.[ALL_PORTS] !== undefined;

// A link to an application; only text unless `url` is for HTTP or HTTPS.
export const externalLink = (text, url) => (/^https?:\/\//.test(url || "") ? h("a", { href: url, target: "_blank", rel: "noopener noreferrer" }, text) : text);

const bracketed = (host) => (host.includes(":") ? `[${host}]` : host);
const urlOf = (hasTls, rest) => `${hasTls ? "https" : "http"}://${rest}`;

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

const balancers = (object) => object.status?.loadBalancer?.ingress || [];
const hostOf = (balancer) => balancer.ip || balancer.hostname;
const published = (object, show) => (balancers(object).length ? stacked(balancers(object).filter(hostOf).flatMap(show)) : badge("pending", "warn"));

// Nothing says what a TCP port speaks, so it is taken for a web server's.
function portLinks({ spec }, host, statuses = []) {
  const isRefused = ({ port, protocol }) => statuses.some((status) => status.port === port && status.protocol === protocol && status.error);
  const open = (spec.ports || []).filter((port) => port.protocol === "TCP" && !isRefused(port));
  return open.length === 0 ? [host] : open.map(({ port, appProtocol }) => {
    const address = `${bracketed(host)}:${port}`;
    return externalLink(address, urlOf(port === 443 || appProtocol === "https", `${address}/`));
  });
}

const external = (service) => [
  service.spec.type === "LoadBalancer" && published(service, (balancer) => portLinks(service, hostOf(balancer), balancer.ports)),
  stacked((service.spec.externalIPs || []).flatMap((address) => portLinks(service, address))), service.spec.externalName,
];
const ports = (service) => (lendsAddress(service) ? "all"
  : stacked((service.spec.ports || []).map((p) => `${p.port}/${p.protocol} → ${p.targetPort}${p.nodePort ? `, node port ${p.nodePort}` : ""}`)));

// The Service whose cluster IPs a headless one's name resolves to.
function lenderOf(services, { metadata, spec }) {
  const lender = spec.clusterIP === "None" && services.get({ namespace: metadata.namespace, name: metadata.annotations?.[ADDRESS_OF] });
  return lender && lendsAddress(lender) ? lender : undefined;
}

const clusterIps = (services, service) => stacked((lenderOf(services, service) || service).spec.clusterIPs || []);

function addressNote(services, service) {
  const lender = lenderOf(services, service);
  if (lender) return h("p", null, "Its name resolves to the address of ", link(SERVICES, lender.metadata), ", which forwards all ports.");
  return lendsAddress(service) && h("p", null, "This Service gives a Compose service one address for all ports. The port in its YAML is a placeholder.");
}

export function serviceList(state) {
  const [services, backends] = [state.watch(SERVICES), backendsOf(state)];
  const row = (service) => [service.metadata.namespace, link(SERVICES, service.metadata), statusBadge(backends(service)), service.spec.type,
    clusterIps(services, service), external(service), ports(service), created(service)];
  // A lender is listed as the address of its Service.
  const lenders = new Set(services.list().map((service) => lenderOf(services, service)));
  const listed = services.list().filter((service) => !lenders.has(service)).sort(byName);
  const words = (service) => `${qualified(service.metadata)} ${service.spec.type} ${(lenderOf(services, service) || service).spec.clusterIP}`;
  return unavailable(services, "Services") || filtered(state, listed, words,
    (shown) => table(["Namespace", "Name", "Endpoints", "Type", "Cluster IP", "External", "Ports", "Age"], shown.map(row), "No Services."));
}

export const servicePage = (state, namespace, name) => objectPage(state, SERVICES, { namespace, name }, (service) => {
  const [services, backends] = [state.watch(SERVICES), backendsOf(state)(service)];
  const row = ({ addresses, status, targetRef, nodeName, zone }) =>
    [stacked(addresses), statusBadge(status), targetRef?.kind === "Pod" && link(PODS, { namespace, ...targetRef }), link(NODES, { name: nodeName }), zone];
  return [
    statusBadge(backends),
    addressNote(services, service),
    h("div", { class: "cards" }, card(service.spec.type, [["Addresses", [clusterIps(services, service), external(service)]], ["Ports", ports(service)]])),
    h("h2", null, "Endpoints"),
    unavailable(state.watch(SLICES), "Endpoints") || table(["Address", "Status", "Pod", "Node", "Zone"], backends.endpoints.map(row), "No endpoints."),
  ];
});

// Each with its text, its backend and perhaps a URL.
function routes(ingress) {
  const { spec } = ingress;
  const [balancer] = balancers(ingress);
  const byRule = (spec.rules || []).flatMap(({ host, http }) => (http?.paths || []).map(({ path = "", backend }) => {
    const hasTls = (spec.tls || []).some((tls) => tls.hosts?.includes(host));
    const target = host || (balancer && bracketed(hostOf(balancer) || ""));
    const url = target && !target.startsWith("*") && urlOf(hasTls, target + path);
    return [(host || "*") + path, backend, url];
  }));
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
  const row = (ingress) => [ingress.metadata.namespace, link(INGRESSES, ingress.metadata), ingress.spec.ingressClassName, published(ingress, hostOf),
    stacked(routes(ingress).map(([route, backend, url]) => [externalLink(route, url), " → ", target(ingress.metadata.namespace, backend)])),
    stacked((ingress.spec.tls || []).flatMap((tls) => tls.hosts || "*")), created(ingress)];
  const words = (ingress) => `${qualified(ingress.metadata)} ${routes(ingress).map(([route]) => route)}`;
  return unavailable(ingresses, "Ingresses") || filtered(state, ingresses.list().sort(byName), words,
    (shown) => table(["Namespace", "Name", "Class", "Address", "Routes", "TLS", "Age"], shown.map(row), "No Ingresses."));
}
