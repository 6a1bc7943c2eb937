// Connects the parts of the page: the stream of events, the data that is refreshed regularly, and the controls.

import { json, request } from './api.js';
import { byId, setText } from './dom.js';
import { EventList } from './events.js';
import { fetchLast } from './history.js';
import { JournalStrip } from './journal.js';
import * as publish from './publish.js';
import { Rates } from './rates.js';
import { EventStream } from './stream.js';
import * as subscriptions from './subscriptions.js';

const REFRESH_MS = 2_000;
const STATES = {
  connecting: 'Connecting',
  listening: 'Connected',
  waiting: 'Not connected',
  paused: 'Paused',
  ended: 'Ended',
  refused: 'Refused',
};

const events = new EventList();
const strip = new JournalStrip();
const rates = new Rates();
const stream = new EventStream((message) => events.add(message), showState);

function showState(state, detail) {
  byId('status').dataset.state = state;
  const after = state === 'paused' && stream.after !== null ? `after ${stream.after}` : '';
  setText(byId('status'), [STATES[state], detail || after].filter((part) => part !== '').join(': '));
  setText(byId('pause'), stream.isRunning ? 'Pause' : 'Resume');
}

// The controls of the stream.

const form = byId('wanted');
const lines = (text) => text.split('\n').map((line) => line.trim()).filter((line) => line !== '');

/** Returns the filter as query parameters. */
function filter() {
  const wanted = new URLSearchParams();
  for (const type of lines(form.elements.type.value)) wanted.append('type', type);
  for (const source of lines(form.elements.source.value)) wanted.append('source', source);
  for (const domain of form.elements.domain.value.split(/[\s,]+/)) if (domain !== '') wanted.append('domain', domain);
  return wanted;
}

let shown = null; // the filter of the list, and the controller that aborts its requests

/** Returns a function that finds the event after which the stream begins. */
function start(wanted) {
  switch (form.elements.begin.value) {
    case 'start':
      return async () => ({ lastSeen: Math.max((await json('v1/journal')).first - 1, 0) });
    case 'sequence': {
      const sequence = BigInt(form.elements.sequence.value || 1);
      return () => ({ lastSeen: sequence > 0n ? sequence - 1n : 0n, isAll: sequence <= 1n });
    }
    case 'live':
      return async () => ({ lastSeen: (await json('v1/journal')).next - 1 });
    default:
      // The stream continues exactly where the page ends.
      return async (signal) => {
        const page = await fetchLast(wanted, null, null, signal);
        signal.throwIfAborted();
        events.addOlder(page, null);
        return page;
      };
  }
}

function begin() {
  shown?.requests.abort();
  shown = { filter: filter(), requests: new AbortController() };
  events.clear();
  setText(byId('older-problem'), '');
  stream.start(shown.filter, start(shown.filter));
}

async function loadOlder() {
  const { signal } = shown.requests;
  const before = events.oldest;
  try {
    const page = await fetchLast(shown.filter, before, events.oldestHistory, signal);
    if (!signal.aborted) events.addOlder(page, before);
    setText(byId('older-problem'), '');
  } catch (error) {
    if (!signal.aborted) setText(byId('older-problem'), `The older events could not be loaded: ${error.message}`);
  }
}

function showBegin() {
  const isSequence = form.elements.begin.value === 'sequence';
  byId('sequence-field').hidden = !isSequence;
  form.elements.sequence.required = isSequence;
}

form.addEventListener('change', showBegin);
form.addEventListener('submit', (event) => {
  event.preventDefault();
  begin();
});
byId('older').addEventListener('click', loadOlder);
byId('pause').addEventListener('click', () => (stream.isRunning ? stream.pause() : stream.resume()));

// The data that is refreshed regularly.

async function metrics() {
  try {
    const response = await request('metrics', { timeoutMs: 10_000 });
    return await response.text();
  } catch {
    return null; // the page also works without metrics
  }
}

async function refresh() {
  try {
    const requests = [json('v1/journal'), json('v1/subscriptions'), metrics()];
    const [journal, { subscriptions: all }, text] = await Promise.all(requests);
    strip.show(journal, all);
    subscriptions.show(all);
    rates.show(journal, text);
    setText(byId('look-problem'), '');
  } catch (error) {
    setText(byId('look-problem'), `The data below may be outdated: ${error.message}`);
  }
}

async function keepRefreshing() {
  for (;;) {
    if (!document.hidden) await refresh();
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  }
}

publish.listen();
subscriptions.listen(refresh);
showBegin();
begin();
keepRefreshing();
