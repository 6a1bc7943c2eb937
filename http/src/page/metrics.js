// Computes rates and quantiles from the metrics of the server. Needs no document.

const SAMPLE = /^([a-z_]+)(?:\{(.*)\})? (\S+)/i;

/** Parses the text format of Prometheus into a list of `{ name, labels, value }`. The labels stay text. */
export function samples(text) {
  const found = [];
  for (const line of text.split('\n')) {
    const parts = line.startsWith('#') ? null : SAMPLE.exec(line);
    if (parts !== null) found.push({ name: parts[1], labels: parts[2] ?? '', value: Number(parts[3]) });
  }
  return found;
}

/** Returns the value of a counter or gauge with exactly these labels, or null without one. */
export function value(all, name, labels = '') {
  return all.find((sample) => sample.name === name && sample.labels === labels)?.value ?? null;
}

/** Returns the buckets of a histogram as `{ le, count }`. Each count includes the buckets before it. */
export function buckets(all, name) {
  const found = [];
  for (const sample of all) {
    const bound = sample.name === `${name}_bucket` ? /le="([^"]*)"/.exec(sample.labels) : null;
    if (bound !== null) found.push({ le: bound[1] === '+Inf' ? Infinity : Number(bound[1]), count: sample.value });
  }
  return found.sort((a, b) => a.le - b.le);
}

/** Subtracts two states of a histogram. Returns null if the server restarted in between. */
export function added(before, now) {
  const same = before.length === now.length && before.every((bucket, at) => bucket.le === now[at].le);
  if (!same) return null;
  const counts = now.map(({ le, count }, at) => ({ le, count: count - before[at].count }));
  return counts.some(({ count }) => count < 0) ? null : counts;
}

/**
 * Estimates a quantile by interpolation within its bucket. Returns null without samples, and the last finite
 * bound if the quantile is above it.
 */
export function quantile(counts, share) {
  const total = counts.at(-1)?.count ?? 0;
  if (total <= 0) return null;
  const rank = share * total;
  let low = 0;
  let below = 0;
  for (const { le, count } of counts) {
    if (count >= rank && count > below) {
      return le === Infinity ? low : low + ((le - low) * (rank - below)) / (count - below);
    }
    low = le === Infinity ? low : le;
    below = count;
  }
  return low;
}

/** Returns the rate per second between two values of a counter, or null without an earlier value or after a restart. */
export function rate(before, now, seconds) {
  if (before === null || now === null || now < before || seconds <= 0) return null;
  return (now - before) / seconds;
}
