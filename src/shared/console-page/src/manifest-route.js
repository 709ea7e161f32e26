// Previewing and applying pasted text through /barque/v1/apply, as `barque apply` does.
// An `input` has `text`, `namespace`, `release`, `prune` and `force`.

import { json, request } from "./api.js";
import { describeLosses } from "./deletion-data.js";
import { fingerprintOf, parseExactly } from "./manifest-changes.js";
import { cautionsOf, refusalsOf } from "./manifest-checks.js";
import { mediaType } from "./manifest-text.js";

// The command's, so that a later apply of the same file does not conflict.
const FIELD_MANAGER = "kubectl";
// Longer than the 30 s after which the master gives up.
const TIMEOUT_MS = 45_000;
const MAX_LABEL_LENGTH = 63;
const MAX_NAMED = 10;

async function send({ text, namespace, force }, parameters, headers) {
  const query = new URLSearchParams({ fieldManager: FIELD_MANAGER, fieldValidation: "Strict", namespace, ...(force && { force }), ...parameters });
  const response = await request(`/barque/v1/apply?${query}`, { method: "POST", type: mediaType(text), body: text, headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
  return { pruned: [], kept: [], warnings: [], ...parseExactly(await response.text()) };
}

const dryRun = (input, parameters) => send(input, { ...parameters, dryRun: "All" });

// Without a name the objects decide, so a part of a release stays a part. The prefix keeps a
// workload from naming its own release, which would make that workload the whole of it.
async function releaseParameters(input) {
  if (input.release) {
    const [, releaseNamespace, release] = /^(?:([^/]*)\/)?(.*)$/.exec(input.release);
    return { release, ...(releaseNamespace !== undefined && { releaseNamespace }), ...(input.prune && { prune: true }) };
  }
  if (input.prune) throw new Error("Pruning needs the name of a release.");
  const { items } = await dryRun(input);
  const { name } = items.find((item) => item.object?.spec?.template) || items[0];
  const named = (prefix) => ({
    release: `${prefix}-${name.split("/").at(-1)}`.toLowerCase().replace(/[^a-z0-9]+/g, "-").slice(0, MAX_LABEL_LENGTH).replace(/-$/, ""),
    defaultName: true,
  });
  const [whole, part] = [named("pasted"), named("part-of")];
  // An earlier paste may have named its release after the same object. If this dry run is refused, the next one reports why.
  const found = await dryRun(input, part).then(({ release }) => release?.name, () => undefined);
  return found === whole.release ? part : whole;
}

// A forced dry run does not say whose fields it takes, but the refusal of an unforced one does.
async function takeovers(input, parameters) {
  if (!input.force) return [];
  return dryRun({ ...input, force: false }, parameters).then(() => [], (error) => {
    const conflicts = (error.details?.causes || []).filter((cause) => cause.details?.isFieldConflict);
    if (conflicts.length > 0) return conflicts.map((cause) => `Forced: ${cause.message}`);
    // The master's own warnings name the objects that leave another release.
    return error.status === 409 ? [] : [`Whose fields are taken over cannot be told: ${error.message}`];
  });
}

// An apply under a release's own name is the whole release, even if it prunes nothing.
async function omissions(parameters, { release, items }) {
  if (parameters.prune || !release?.created || release.revision === 1 || release.name !== parameters.release) return [];
  const title = `${release.namespace}/${release.name}`;
  try {
    const { objects } = await json(`/barque/v1/releases/${title}?revision=${release.revision - 1}`);
    const isInText = (member) => items.some(({ name, object }) => name === member.display && (object?.metadata.namespace ?? "") === member.namespace);
    const names = objects.filter((member) => member.applied && !isInText(member)).map((member) => member.display);
    if (names.length === 0) return [];
    const list = names.slice(0, MAX_NAMED).join(", ") + (names.length > MAX_NAMED ? ` and ${names.length - MAX_NAMED} more` : "");
    const advice = parameters.defaultName ? "" : " To change only a part of a release, leave its name empty.";
    return [`The text lacks these objects of the release ${title}: ${list}. They are not deleted, but the new revision does not check their health.${advice}`];
  } catch (error) {
    return [`Whether the text has all objects of the release ${title} cannot be told: ${error.message}`];
  }
}

export const warningsIn = ({ items, warnings = [] }) => [...items.flatMap((item) => (item.warnings || []).map((warning) => `${item.name}: ${warning}`)), ...warnings];

// Resolves to a plan: what the input would do, and all that `commit` needs to do it.
export async function preview(input) {
  // It dates the apply, which is refused if a later one of its release is stored first.
  const { ticket } = await json("/barque/v1/releases/default/-");
  const parameters = await releaseParameters(input);
  const result = await dryRun(input, parameters);
  const [forced, omitted, losses] = await Promise.all([takeovers(input, parameters), omissions(parameters, result), describeLosses(result.items)]);
  return {
    input, parameters, result, losses,
    headers: { "Idempotency-Key": crypto.randomUUID(), ...(ticket && { "Barque-Ticket": ticket }) },
    refusals: refusalsOf(result.items),
    warnings: [...omitted, ...forced, ...cautionsOf(result.items), ...warningsIn(result)],
  };
}

// Whether a plan still says what would happen. The ticket covers only applies of the same release.
export const isCurrent = async ({ input, parameters, result }) => fingerprintOf(await dryRun(input, parameters)) === fingerprintOf(result);

// A repeat returns the first result.
export const commit = ({ input, parameters, headers }) => send(input, parameters, headers);
