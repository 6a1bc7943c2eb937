// Shows rates and latencies in small charts.

import { byId, duration, setText } from './dom.js';
import { added, buckets, quantile, rate, value } from './metrics.js';

const POINTS = 60;
const SYNCS_MIN = 3;
const WIDTH = 240;
const HEIGHT = 48;

/** A line through the last values. A null interrupts it. */
class Chart {
  #points = [];

  constructor(id, words) {
    this.path = byId(`${id}-line`);
    this.figure = byId(`${id}-figure`);
    this.words = words;
  }

  push(point) {
    this.#points = [...this.#points, point].slice(-POINTS);
    const most = Math.max(...this.#points.map((point) => point ?? 0));
    this.path.setAttribute('d', line(this.#points, most));
    setText(this.figure, this.words(point, most));
  }
}

function line(points, most) {
  const step = WIDTH / (POINTS - 1);
  const start = WIDTH - (points.length - 1) * step;
  let pen = 'M';
  let path = '';
  points.forEach((point, at) => {
    if (point === null) {
      pen = 'M';
      return;
    }
    const y = HEIGHT - 2 - (most > 0 ? (point / most) * (HEIGHT - 4) : 0);
    const x = start + at * step;
    // Draw a short stroke, which stays visible if the point has no neighbours.
    path += pen === 'M' ? `M${(x - 1).toFixed(1)} ${y.toFixed(1)}h1` : `L${x.toFixed(1)} ${y.toFixed(1)}`;
    pen = 'L';
  });
  return path;
}

const perSecond = (number) => (number >= 100 ? Math.round(number).toLocaleString('en') : number.toFixed(1));
const rateWords = (now, most) => (now === null ? '–' : `${perSecond(now)}/s, at most ${perSecond(most)}/s`);

function latency(seconds) {
  const ms = seconds * 1_000;
  return ms < 1 ? `${Math.round(ms * 1_000)} µs` : `${ms < 100 ? ms.toFixed(1) : Math.round(ms)} ms`;
}

function syncWords(now, most) {
  if (most === 0) return 'none seen';
  const words = now === null ? 'none just now' : `99 % within ${latency(now)}`;
  return `${words}, at most ${latency(most)}`;
}

/** Counts the refusals for which the alerts fire too: missing events, overload and errors of the server. */
function failuresIn(all) {
  const refusals = all.filter(({ name }) => name === 'strandline_requests_refused_total');
  if (refusals.length === 0) return null;
  const failures = refusals.filter(({ labels }) => /^status="(410|429|5..)"$/.test(labels));
  return failures.reduce((sum, sample) => sum + sample.value, 0);
}

export class Rates {
  #published = new Chart('published', rateWords);
  #delivered = new Chart('delivered', rateWords);
  #sync = new Chart('sync', syncWords);
  #looks = []; // the values at both ends of each point, oldest first

  /** Adds the current values to the charts. `all` has the samples of the metrics. */
  show(journal, all) {
    const now = {
      at: performance.now(),
      // This includes events that the process of the server publishes itself, without a request.
      published: journal.next,
      delivered: value(all, 'strandline_events_delivered_total'),
      syncs: buckets(all, 'strandline_sync_seconds'),
      failures: failuresIn(all),
      syncCount: value(all, 'strandline_sync_seconds_count'),
      syncSum: value(all, 'strandline_sync_seconds_sum'),
    };
    byId('delivered').hidden = now.delivered === null;
    byId('sync').hidden = now.syncs.length === 0;
    this.#looks = [...this.#looks.slice(-POINTS), now];
    if (this.#looks.length === 1) return;
    this.#push(this.#looks.at(-2), now);
    const seen = duration((now.at - this.#looks[0].at) / 1_000);
    setText(byId('rates-hint'), `The last ${seen}. The charts begin when you open the page.`);
  }

  /** The average time of the syncs in the chart, in seconds; null if they are too few to judge the disk. */
  get syncSeconds() {
    const syncs = this.#growth('syncCount');
    return syncs >= SYNCS_MIN ? this.#growth('syncSum') / syncs : null;
  }

  /** The number of requests that have failed during the time of the charts. */
  get failures() {
    return this.#growth('failures');
  }

  #growth(counter) {
    const values = this.#looks.map((look) => look[counter]).filter((found) => found !== null);
    return values.length === 0 ? 0 : Math.max(values.at(-1) - values[0], 0);
  }

  #push(before, now) {
    const seconds = (now.at - before.at) / 1_000;
    this.#published.push(rate(before.published, now.published, seconds));
    this.#delivered.push(rate(before.delivered, now.delivered, seconds));
    const counts = added(before.syncs, now.syncs);
    this.#sync.push(counts === null ? null : quantile(counts, 0.99));
  }
}
