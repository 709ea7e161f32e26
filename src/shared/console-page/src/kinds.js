// The kinds that views know, and their paths in the API and in the page.

const define = (kind, group, plural, more) => ({ kind, group, version: "v1", plural, namespaced: true, ...more });

export const NAMESPACES = define("Namespace", "", "namespaces", { namespaced: false });
export const NODES = define("Node", "", "nodes", { namespaced: false, page: ["nodes"] });
export const PODS = define("Pod", "", "pods", { page: ["pods"] });
export const EVENTS = define("Event", "", "events");
export const SERVICES = define("Service", "", "services", { page: ["services"] });
export const SLICES = define("EndpointSlice", "discovery.k8s.io", "endpointslices");
export const INGRESSES = define("Ingress", "networking.k8s.io", "ingresses");
export const CLAIMS = define("PersistentVolumeClaim", "", "persistentvolumeclaims");
export const VOLUMES = define("PersistentVolume", "", "persistentvolumes", { namespaced: false });
export const REPLICA_SETS = define("ReplicaSet", "apps", "replicasets");
export const REVISIONS = define("ControllerRevision", "apps", "controllerrevisions");

const workload = (kind, group, plural, more) => define(kind, group, plural, { page: ["workloads", plural], ...more });

export const DEPLOYMENTS = workload("Deployment", "apps", "deployments", { scales: true, history: REPLICA_SETS });
export const WORKLOADS = [
  DEPLOYMENTS,
  workload("StatefulSet", "apps", "statefulsets", { scales: true, history: REVISIONS }),
  workload("DaemonSet", "apps", "daemonsets", { history: REVISIONS }),
  workload("Job", "batch", "jobs"),
  workload("CronJob", "batch", "cronjobs"),
];

const join = (...parts) => parts.flat().filter(Boolean).map(encodeURIComponent).join("/");

export function apiPath({ group, version, plural, namespaced }, { namespace, name } = {}) {
  return `/${join(group ? ["apis", group] : "api", version, namespaced && namespace && ["namespaces", namespace], plural, name)}`;
}

export const resourceName = ({ group, plural }) => (group ? `${plural}.${group}` : plural);
// The page's own definition of a discovered kind, which may have a view of its own.
export const knownKind = (kind) =>
  [NAMESPACES, NODES, PODS, EVENTS, SERVICES, INGRESSES, ...WORKLOADS].find((known) => resourceName(known) === resourceName(kind)) || kind;
export const pagePath = (kind, { namespace, name } = {}) => `#/${join(kind.page || ["resources", resourceName(kind)], namespace, name)}`;
export const qualified = ({ namespace, name }) => (namespace ? `${namespace}/${name}` : name);
