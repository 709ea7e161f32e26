// Whether the page can be believed. A silent watch proves nothing: a master without
// a quorum, or a hung one, keeps it open.

import { isLocal, json, request } from "./api.js";
import { Poll } from "./sources.js";
import { duration } from "./units.js";

const PERIOD_MS = 1_000;
const TIMEOUT_MS = 3_000;

const deadline = () => ({ signal: AbortSignal.timeout(TIMEOUT_MS) });

export class Health {
  // "ready", "unready", "unreachable", or "offline" if `barque console` itself is gone.
  #state = "ready";
  #readyAt = 0;
  #probe;

  constructor(changed, recovered) {
    this.leadership = new Poll(async () => ({ ...await json("/barque/v1/leadership", deadline()), at: Date.now() }), PERIOD_MS, changed);
    // Every user may read /readyz.
    this.#probe = new Poll(async () => {
      const before = this.#state;
      this.#state = await request("/readyz", deadline()).then(() => "ready", (error) => {
        if (isLocal && error instanceof TypeError) return "offline";
        return !error.status || error.status === 502 ? "unreachable" : "unready";
      });
      if (this.#state === "ready") this.#readyAt = Date.now();
      if (before === "unreachable" && this.#state !== before) recovered();
    }, PERIOD_MS, changed);
  }

  close() {
    this.leadership.close();
    this.#probe.close();
  }

  // Why the data is stale, as a title and an explanation; nothing if it is current.
  problem() {
    const group = this.leadership.value;
    const lag = group?.quorum?.confirmedAgoMs;
    const currentAt = Number.isFinite(lag) ? group.at - lag : this.#readyAt;
    const since = currentAt ? ` as of ${new Date(currentAt).toLocaleTimeString()}, ${duration(Date.now() - currentAt)} ago` : "";
    const stale = `Showing stale data${since}.`;
    if (this.#state === "offline") return ["Disconnected", `Is barque console still running? ${stale}`];
    if (this.#state === "unreachable") return ["No master responds", stale];
    if (group?.quorum?.confirmed === false) {
      return ["No quorum", `${group.answeredBy} is not in sync with a majority of masters: writes fail, and node and Pod failures go unnoticed. ${stale}`];
    }
    if (this.#state === "unready") return ["The master is not ready", `It may have lost its leader or quorum. ${stale}`];
    return null;
  }
}
