// Connects the parts of the page: the stream of events, the data that is refreshed regularly, and the controls.

import { json, request } from './api.js';
import { byId, setText } from './dom.js';
import { EntitySource } from './entity.js';
import { EventList } from './events.js';
import { FilteredSource } from './filtered.js';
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
const stream = new EventStream(showState);

function showState(state, detail) {
  byId('status').dataset.state = state;
  const after = state === 'paused' && stream.after !== null ? `after ${stream.after}` : '';
  setText(byId('status'), [STATES[state], detail || after].filter((part) => part !== '').join(': '));
  setText(byId('pause'), stream.isRunning ? 'Pause' : 'Resume');
}

// The controls of the stream.

const form = byId('wanted');
const lines = (text) => text.split('\n').map((line) => line.trim()).filter((line) => line !== '');

let clickedTag = null; // it can begin or end with a space, which a typed tag loses

function tags() {
  const text = form.elements.tag.value;
  return text === clickedTag ? [text] : lines(text);
}

/** Returns the source of the events that the form selects. Only the store can follow tags. */
function source() {
  const filter = {
    tags: tags(),
    types: lines(form.elements.type.value),
    sources: lines(form.elements.source.value),
    domains: form.elements.domain.value.split(/[\s,]+/).filter((domain) => domain !== ''),
  };
  const mode = form.elements.begin.value;
  const sequence = mode === 'sequence' ? BigInt(form.elements.sequence.value || 1) : 0n;
  const start = { mode, after: sequence > 0n ? sequence - 1n : 0n };
  return filter.tags.length > 0 ? new EntitySource(filter, start, events) : new FilteredSource(filter, start, events);
}

let shown = null; // the source of the list, and the controller that aborts its requests

function begin() {
  shown?.requests.abort();
  shown = { source: source(), requests: new AbortController() };
  events.clear();
  setText(byId('older-problem'), '');
  stream.start(shown.source);
}

async function loadOlder() {
  const { signal } = shown.requests;
  const before = events.oldest;
  try {
    const page = await shown.source.fetchBefore(before, signal);
    if (!signal.aborted) events.addOlder(page, before);
    setText(byId('older-problem'), '');
  } catch (error) {
    if (!signal.aborted) setText(byId('older-problem'), `The older events could not be loaded: ${error.message}`);
  }
}

/** Shows the newest events with a tag. */
function selectTag(tag) {
  clickedTag = tag;
  form.elements.tag.value = tag;
  form.elements.begin.value = 'last';
  showBegin();
  begin();
  // The button that had the focus is gone.
  form.elements.tag.focus();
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
byId('events').addEventListener('click', ({ target }) => {
  if (target.matches('.tag')) selectTag(target.textContent);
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
