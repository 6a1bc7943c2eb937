// Connects the parts of the page: the stream of events, the data that is refreshed regularly, and the controls.

import { journalWithRole, json, onTokenNeeded, request } from './api.js';
import { byId, setText } from './dom.js';
import { EntitySource } from './entity.js';
import { EventList } from './events.js';
import { FilteredSource } from './filtered.js';
import * as followers from './followers.js';
import { JournalStrip } from './journal.js';
import { fromFragment, toFragment } from './link.js';
import { samples, value } from './metrics.js';
import * as publish from './publish.js';
import { Rates } from './rates.js';
import { EventStream } from './stream.js';
import * as subscriptions from './subscriptions.js';
import * as verdict from './verdict.js';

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

let exactTags = []; // from a click or a link; they can begin or end with a space, which a typed tag loses

function setTags(tags) {
  exactTags = tags;
  form.elements.tag.value = tags.join('\n');
}

/** Returns a list of values for each field of the form. The list is empty for the default. */
function readForm() {
  const { tag, type, source, domain, begin, sequence } = form.elements;
  return {
    tag: tag.value === exactTags.join('\n') ? exactTags : lines(tag.value),
    type: lines(type.value),
    source: lines(source.value),
    domain: domain.value.split(/[\s,]+/).filter((one) => one !== ''),
    begin: begin.value === 'last' ? [] : [begin.value],
    sequence: begin.value === 'sequence' ? lines(sequence.value) : [],
  };
}

function fillForm(fields) {
  const { type, source, domain, begin, sequence } = form.elements;
  setTags(fields.tag);
  type.value = fields.type.join('\n');
  source.value = fields.source.join('\n');
  domain.value = fields.domain.join(', ');
  begin.value = fields.begin[0] ?? 'last';
  sequence.value = fields.sequence[0] ?? '';
  showBegin();
}

/** Returns the source of the events that the fields select. Only the store can follow tags. */
function source(fields) {
  const filter = { tags: fields.tag, types: fields.type, sources: fields.source, domains: fields.domain };
  const sequence = BigInt(fields.sequence[0] ?? 0);
  const start = { mode: fields.begin[0] ?? 'last', after: sequence > 0n ? sequence - 1n : 0n };
  return filter.tags.length > 0 ? new EntitySource(filter, start, events) : new FilteredSource(filter, start, events);
}

let shown = null; // the source of the list, and the controller that aborts its requests

function begin() {
  const fields = readForm();
  shown?.requests.abort();
  shown = { source: source(fields), requests: new AbortController() };
  events.clear();
  // A filter by type or source has checkpoints only if the user asks for them.
  byId('checkpoints').checked = fields.type.length + fields.source.length > 0;
  events.showCheckpoints(byId('checkpoints').checked);
  setText(byId('older-problem'), '');
  setText(byId('link-problem'), '');
  document.title = [...fields.tag, 'Strandline'].join(' – ');
  stream.start(shown.source);
}

/** Shows what the form selects, and puts that into the address. */
function applyForm() {
  const address = new URL(location.href);
  address.hash = toFragment(readForm());
  if (address.href !== location.href) history.pushState(null, '', address);
  begin();
}

/** Shows what the address selects. */
function applyAddress() {
  let problem = '';
  try {
    fillForm(fromFragment(location.hash.slice(1)));
  } catch (error) {
    fillForm(fromFragment(''));
    problem = `The link is ignored, because ${error.message}. The list shows all events.`;
  }
  begin();
  setText(byId('link-problem'), problem);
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
  setTags([tag]);
  form.elements.begin.value = 'last';
  showBegin();
  applyForm();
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
  applyForm();
});
window.addEventListener('hashchange', applyAddress);
byId('skip').addEventListener('click', (event) => {
  // The browser would replace the selection in the address.
  event.preventDefault();
  byId('side').focus();
});
byId('events').addEventListener('click', ({ target }) => {
  if (target.matches('.tag')) selectTag(target.textContent);
});
byId('checkpoints').addEventListener('change', ({ target }) => events.showCheckpoints(target.checked));
byId('older').addEventListener('click', loadOlder);
byId('pause').addEventListener('click', () => (stream.isRunning ? stream.pause() : stream.resume()));

// The data that is refreshed regularly.

/** Returns the samples of the metrics, or null. The page also works without them. */
async function metrics() {
  try {
    const response = await request('metrics', { timeoutMs: 10_000 });
    const all = samples(await response.text());
    // A proxy can answer with its own metrics, or with a web page.
    return value(all, 'strandline_journal_bytes') === null ? null : all;
  } catch {
    return null;
  }
}

async function askReadiness() {
  try {
    await request('readyz', { timeoutMs: 10_000 });
    return { problems: [], doubts: [] };
  } catch (error) {
    if (error.status === 503) return { problems: [`The server is not ready: ${error.message}`], doubts: [] };
    return { problems: [], doubts: [`The page cannot ask whether the server is ready: ${error.message}`] };
  }
}

async function refresh() {
  try {
    const requests = [journalWithRole(), json('v1/subscriptions'), metrics(), askReadiness()];
    const [journal, { subscriptions: listed }, all, readiness] = await Promise.all(requests);
    strip.show(journal, listed, all ?? []);
    subscriptions.show(listed);
    rates.show(journal, all ?? []);
    const named = followers.show(all ?? []);
    verdict.show({ journal, subscriptions: listed, readiness, followers: named, all, rates });
  } catch (error) {
    verdict.showUnknown(`The page cannot read the server's state, so the data below may be outdated: ${error.message}`);
  }
}

async function keepRefreshing() {
  for (;;) {
    if (!document.hidden) await refresh();
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  }
}

onTokenNeeded(() => verdict.showUnknown('The page needs a token to check the server.'));
// A hidden page is not refreshed, so its verdict can be hours old when the user returns.
document.addEventListener('visibilitychange', () => verdict.showUnknown('The page is checking the server.'));
publish.listen();
subscriptions.listen(refresh);
applyAddress();
keepRefreshing();
