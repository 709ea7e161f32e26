// The kinds that the API can list, custom ones included, by their resource names.

import { json } from "./api.js";
import { resourceName } from "./kinds.js";

const DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

export async function discover() {
  const lists = await Promise.all(["/api", "/apis"].map((path) => json(path, { accept: DISCOVERY })));
  const kinds = new Map();
  for (const { metadata, versions } of lists.flatMap((list) => list.items)) {
    // The preferred version comes first.
    for (const { version, resources = [] } of versions) {
      for (const { resource, responseKind, scope, verbs } of resources) {
        const kind = { kind: responseKind?.kind, group: metadata?.name || "", version, plural: resource, namespaced: scope === "Namespaced", isReadOnly: !verbs?.includes("update") };
        if (verbs?.includes("list") && !kinds.has(resourceName(kind))) kinds.set(resourceName(kind), kind);
      }
    }
  }
  return kinds;
}
