// The state of backups: each master's schedule and files, and the bucket's.

import { button, confirm, runTask } from "./actions.js";
import { json, mayCall } from "./api.js";
import { MAX_ROWS, badge, h, table } from "./dom.js";
import { notice, unavailable } from "./parts.js";
import { clusterStatus, findingList } from "./problems.js";
import { UNKNOWN, age, bytes } from "./units.js";

const PATH = "/barque/v1/backups";
const PERIOD_MS = 10_000;
// Listing a bucket may cost money.
const BUCKET_PERIOD_MS = 300_000;
const TAKE_TIMEOUT_MS = 600_000;

const ago = (time) => (time ? `${age(time)} ago` : "never");
const newestFirst = (backups) => backups.sort((a, b) => Date.parse(b.takenAt) - Date.parse(a.takenAt));
const onMasters = ({ masters }) => newestFirst(masters.flatMap((master) => master.backups || []));
const backupState = (state) => state.poll(PATH, () => json(PATH), PERIOD_MS);

// The areas of `barque cluster status`, each with what it means that the status has no summary of it.
const AREAS = [
  ["backups", "Backups", "none are scheduled"],
  ["off-site", "Off-site", "no scheduled backup goes to a bucket"],
  ["volume-backups", "Volumes", "their contents are in no backup"],
];
const backupFindings = ({ findings = [] }) => findings.filter(({ area }) => AREAS.some(([name]) => name === area));

function summary(state, { value, error }) {
  const [newest] = onMasters(value);
  const status = clusterStatus(state);
  const isKnown = !error && status.loaded && !status.error;
  const isWell = isKnown && value.problems.length === 0 && value.masters.some((master) => master.everyMinutes)
    && Boolean(status.value.summary?.["volume-backups"])
    && backupFindings(status.value).every(({ severity, code }) => severity === "info" && code !== "VolumeBackupProblem");
  const tone = error ? "faint" : !newest ? "bad" : !isKnown ? "faint" : isWell ? "good" : "warn";
  return badge(newest ? `newest ${ago(newest.takenAt)}` : "none on the masters", tone);
}

// The overview lists the findings among its problems already.
function statusLines(state, withFindings) {
  const status = clusterStatus(state);
  if (!status.loaded) return unavailable(status, "The status of backups");
  const { summary: lines = {}, checkedAt } = status.value;
  return h("div", { id: "backup-status" },
    AREAS.map(([area, label, absent]) => h("p", { class: !lines[area] && "warn" }, `${label}: ${lines[area] || absent}`)),
    withFindings && findingList(backupFindings(status.value), MAX_ROWS, checkedAt));
}

const problems = ({ value, error }) => h("div", null, Boolean(error) && notice(`Not current: ${error}`), value.problems.map((text) => notice(text)));

// For the overview; nothing for users who may not see backups.
export function backupSummary(state) {
  const backups = backupState(state);
  return backups.loaded && [h("h2", null, h("a", { href: "#/backups" }, "Backups"), " ", summary(state, backups)), statusLines(state, false), problems(backups)];
}

async function takeNow(state) {
  const title = "Back up now";
  if (!await confirm(title)) return;
  await runTask(state, title, async () => {
    const { master, file, uploaded, uploadError } = await json(PATH, { method: "POST", signal: AbortSignal.timeout(TAKE_TIMEOUT_MS) });
    const wrote = `${master} wrote ${file}`;
    if (uploadError) return { text: `${wrote}, but the upload failed: ${uploadError}`, tone: "bad" };
    return { text: uploaded ? `${wrote} and uploaded it to ${uploaded}` : wrote };
  });
}

function masterRow({ name, error, everyMinutes, directory, bucket, newestUpload, backups }) {
  if (error) return [name, h("span", { class: "bad" }, error), UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN];
  return [name, everyMinutes ? `every ${everyMinutes} min` : badge("off", "warn"), ago(backups[0]?.takenAt), directory, bucket || "none", bucket && ago(newestUpload)];
}

const fileTable = (place, backups) => table(["Taken", "Master", "Revision", "Size", "Name"],
  backups.map((backup) => [ago(backup.takenAt), backup.master, backup.revision, bytes(backup.bytes), backup.name]), "No backups.", place);

function bucketSection(state) {
  if (!state.revealed) return h("button", { type: "button", id: "reveal", onclick: () => state.set({ revealed: true }) }, "List the bucket");
  const path = `${PATH}?bucket=true`;
  const listing = state.poll(path, () => json(path), BUCKET_PERIOD_MS);
  if (!listing.loaded) return unavailable(listing, "The bucket");
  const { bucket } = listing.value;
  const error = listing.error || (bucket ? bucket.error : "the responding master has no bucket");
  return error ? notice(`The bucket cannot be listed: ${error}`) : fileTable("bucket", newestFirst(bucket.backups));
}

export function backupPage(state) {
  const backups = backupState(state);
  if (!backups.loaded) return unavailable(backups, "Backups");
  const { masters, recoveryKeyId } = backups.value;
  return [
    h("h2", null, "Backups ", summary(state, backups)),
    statusLines(state, true),
    problems(backups),
    h("div", { class: "actions" },
      mayCall("post", PATH) && button(state, "Back up now", () => takeNow(state)),
      recoveryKeyId ? h("span", { class: "faint" }, `Recovery key ID: ${recoveryKeyId}`) : badge("no recovery key", "warn")),
    table(["Master", "Schedule", "Newest backup", "Directory", "Bucket", "Newest upload"], masters.map(masterRow)),
    masters.some((master) => master.bucket) && [h("h2", null, "In the bucket"), bucketSection(state)],
    h("h2", null, "On the masters"),
    fileTable("masters", onMasters(backups.value)),
  ];
}
