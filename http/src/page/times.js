// Shows the times in the rows. A page of events does not report when an event was stored, so the page asks the store for that.

import { request } from './api.js';
import { byId, element } from './dom.js';

const READS_MAX = 200;
const PAUSE_MS = 250; // between two requests, so that the rows of a page share one

let isAsking = false;

/** Shows the event's own time, or else the time when it was stored. Until that is known, shows when it arrived. */
export function eventTime(own, sequence) {
  if (own !== null) return time(new Date(own), '', own);
  const made = time(new Date(), 'arrived', 'The event has no time of its own.');
  made.dataset.unknown = sequence;
  askSoon();
  return made;
}

/** Shows a time in UTC, so that everyone who opens a link sees the same day. */
function time(date, kind, title) {
  const made = element('time', `time ${kind}`, '?');
  made.title = title;
  if (Number.isNaN(date.getTime())) return made;
  made.dateTime = date.toISOString();
  made.textContent = made.dateTime.replace('T', ' ').replace('Z', '');
  return made;
}

const storedTime = (ms) => time(new Date(ms), 'stored', 'The event has no time of its own.');

async function askSoon() {
  if (isAsking) return;
  isAsking = true;
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    const unknown = [...byId('events').querySelectorAll('[data-unknown]')].slice(0, READS_MAX);
    if (unknown.length === 0) break;
    await replaceTimes(unknown);
  }
  isAsking = false;
}

async function replaceTimes(unknown) {
  const results = await readEvents(unknown.map((made) => Number(made.dataset.unknown)));
  for (const [index, made] of unknown.entries()) {
    const { events = [], more = false } = results[index] ?? {};
    if (events.length > 0) made.replaceWith(storedTime(events[0].time));
    // After `more`, the answer was full, and the next request asks again.
    else if (!more) delete made.dataset.unknown;
  }
}

/** Returns a result for each number, or none if the store cannot answer, for example after a trim. */
async function readEvents(numbers) {
  const reads = numbers.map((number) => ({ query: [{}], after: number - 1, before: number + 1 }));
  const body = JSON.stringify({ reads, fresh: false });
  const headers = { 'Content-Type': 'application/json' };
  try {
    const response = await request('v1/store', { method: 'POST', headers, body, timeoutMs: 10_000 });
    return (await response.json()).reads;
  } catch {
    return [];
  }
}
