// A release's claims, each with the backup that `barque volume backups` lists for it.

import { json } from "./api.js";
import { claimBadge, claimSize } from "./claims.js";
import { badge, h, table } from "./dom.js";
import { CLAIMS } from "./kinds.js";
import { link, stacked } from "./parts.js";
import { UNKNOWN, age, dateTime } from "./units.js";

const PERIOD_MS = 15_000;

function lastBackup(state, { namespace, name }) {
  const path = `/barque/v1/volume-backups?namespace=${encodeURIComponent(namespace)}`;
  const { loaded, error, value } = state.poll(path, () => json(path), PERIOD_MS);
  if (!loaded || error) return error ? [badge("unknown", "faint"), " ", h("span", { class: "faint prose" }, error)] : "Loading…";
  const { lineage, problem, everyMinutes } = value.items.find((item) => item.claim === name) || {};
  if (lineage?.isAnchor) return h("span", { class: "faint" }, "holds no data");
  const taken = lineage?.current && new Date(lineage.current.time * 1000);
  const schedule = !value.enabled ? "the cluster does not back up volumes" : !everyMinutes && "not scheduled";
  return [
    taken ? h("time", { title: dateTime(taken) }, `${age(taken)} ago`) : badge("none", "warn"), schedule && h("span", { class: "faint" }, ` ${schedule}`),
    h("div", { class: "prose warn" }, stacked([...lineage?.current?.lineage?.notes || [], problem].filter(Boolean))),
  ];
}

export function volumeSection(state, claims) {
  if (claims.length === 0) return null;
  const live = state.watch(CLAIMS);
  const row = (metadata) => {
    const claim = live.get(metadata);
    const isKnown = live.loaded && (!state.namespace || state.namespace === metadata.namespace);
    const status = claim ? claimBadge(claim) : isKnown ? badge("does not exist", "bad") : badge("unknown", "faint");
    return [link(CLAIMS, metadata), status, claim ? claimSize(claim) : UNKNOWN, lastBackup(state, metadata)];
  };
  return [h("h2", null, "Volumes"), table(["Claim", "Status", "Size", "Last backup"], claims.map(row))];
}
