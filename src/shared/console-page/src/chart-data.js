// What a chart shows, from the samples of /barque/v1/usage and from revisions. No DOM; times are Unix seconds.

// A sample that is later than this many periods follows a gap.
const LATE = 1.5;
// A request or limit above this multiple of the peak would flatten the use.
const MAX_HEADROOM = 4;
const MARGIN = 1.15;
const MAX_DEPLOYS = 20;
const REVISION = "deployment.kubernetes.io/revision";

const isLate = (time, previous) => time - previous.time > previous.periodSeconds * LATE;

// The measured samples of a period, in runs without a gap.
export function runsOf(samples, from) {
  const runs = [];
  let previous;
  for (const sample of samples.filter(({ time }) => time >= from)) {
    if (sample.memory) {
      if (!previous?.memory || isLate(sample.time, previous)) runs.push([]);
      runs.at(-1).push(sample);
    }
    previous = sample;
  }
  return runs;
}

// Whether the last run reaches the present.
export const isCurrent = ({ samples, now }) => Boolean(samples.at(-1)?.memory) && !isLate(now, samples.at(-1));

// The points of one resource. Between two runs is a point without values, at which lines break.
export function pointsOf(runs, { field, unit }, isPartial) {
  const point = (sample) => {
    const { used, requests, limit } = sample[field];
    return {
      time: sample.time,
      used: used * unit,
      requests: requests ? requests * unit : null,
      limit: limit ? limit * unit : null,
      share: isPartial(sample) ? `${sample.measured} of ${sample.running} Pods` : "",
    };
  };
  return runs.flatMap((run, index) => [...(index > 0 ? [{ time: (runs[index - 1].at(-1).time + run[0].time) / 2 }] : []), ...run.map(point)]);
}

// The top of the scale, at least `floor`.
export function scaleTop(points, floor, showsAll) {
  const peak = Math.max(floor, ...points.map(({ used }) => used ?? 0));
  const references = points.flatMap(({ requests, limit }) => [requests ?? 0, limit ?? 0]);
  return Math.max(peak, ...references.filter((value) => showsAll || value <= peak * MAX_HEADROOM)) * MARGIN;
}

// The indices of values that no line reaches.
export const isolated = (values) => [...values.keys()].filter((at) => values[at] !== null && (values[at - 1] ?? values[at + 1] ?? null) === null);

const createdAt = (object) => Date.parse(object.metadata.creationTimestamp) / 1_000;
const numberOf = (object) => object.revision ?? Number(object.metadata.annotations?.[REVISION]);

// The number that a ReplicaSet or ControllerRevision had when it was created: a rollback renumbers
// it. A ControllerRevision does not remember that, so it has none if it is older than a predecessor.
function firstNumber(object, siblings) {
  const history = object.metadata.annotations?.[`${REVISION}-history`];
  if (history) return Number.parseInt(history, 10);
  return siblings.some((other) => numberOf(other) < numberOf(object) && createdAt(other) > createdAt(object)) ? undefined : numberOf(object);
}

// One workload's deploys. A new template dates from the creation of its ReplicaSet or ControllerRevision.
// A rollback creates neither, so it dates from the first sample with its revision.
export function deploysOf(objects, samples = []) {
  const deploys = objects.map((object) => ({ time: createdAt(object), revision: firstNumber(object, objects) }));
  const numbered = samples.filter(({ revision }) => revision);
  numbered.forEach(({ time, revision }, index) => {
    const previous = numbered[index - 1];
    if (!previous || previous.revision === revision) return;
    const created = deploys.find((deploy) => deploy.revision === revision);
    if (created?.time >= previous.time - previous.periodSeconds) return;
    if (created) created.revision = undefined;
    deploys.push({ time, revision, isLatestTime: isLate(time, previous) });
  });
  return deploys.map(({ time, revision, isLatestTime }) => ({ time, label: revision ? `revision ${revision}` : "deploy", isLatestTime }));
}

// The newest deploys since a time, oldest first, and the number of those left out.
export function latestDeploys(deploys, from) {
  const all = deploys.filter(({ time }) => time >= from).sort((a, b) => a.time - b.time);
  return { shown: all.slice(-MAX_DEPLOYS), omitted: Math.max(0, all.length - MAX_DEPLOYS) };
}
