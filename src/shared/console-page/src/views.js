// From the address to its view.

import { backupPage } from "./backups.js";
import { claimList } from "./claims.js";
import { applyPage } from "./manifests.js";
import { nodeList, nodePage } from "./nodes.js";
import { overview } from "./overview.js";
import { eventSubject, eventTable, filtered, latestEvents } from "./parts.js";
import { podList, podPage } from "./pods.js";
import { releaseList, releasePage } from "./releases.js";
import { resourceView } from "./resources.js";
import { ingressList, serviceList, servicePage } from "./services.js";
import { timelinePage } from "./timeline.js";
import { workloadList, workloadPage } from "./workloads.js";

const eventList = (state) =>
  filtered(state, latestEvents(state), (event) => `${event.type} ${event.reason} ${eventSubject(event)} ${event.message}`, (shown) => eventTable(state, shown));

export function view(state, [section, ...rest]) {
  switch (section) {
    case "timeline": return timelinePage(state);
    case "nodes": return rest.length === 1 ? nodePage(state, ...rest) : nodeList(state);
    case "releases": return rest.length >= 2 ? releasePage(state, ...rest) : releaseList(state);
    case "workloads": return rest.length === 3 ? workloadPage(state, ...rest) : workloadList(state);
    case "pods": return rest.length === 2 ? podPage(state, ...rest) : podList(state);
    case "services": return rest.length === 2 ? servicePage(state, ...rest) : serviceList(state);
    case "ingresses": return ingressList(state);
    case "claims": return claimList(state);
    case "events": return eventList(state);
    case "backups": return backupPage(state);
    case "apply": return applyPage(state);
    // kubectl's columns would show the Pods of a dead node as running.
    case "resources": return rest.join("/") === "pods" ? podList(state) : resourceView(state, ...rest);
    default: return overview(state);
  }
}
