// Connects the parts of the page: the list of events, the data that is refreshed regularly, and the controls.

import { journalWithRole, json, onTokenNeeded, request } from './api.js';
import { byId, setText } from './dom.js';
import * as events from './events.js';
import * as followers from './followers.js';
import { JournalStrip } from './journal.js';
import { fromFragment, toFragment } from './link.js';
import { Listing } from './listing.js';
import { samples, value } from './metrics.js';
import * as publish from './publish.js';
import { Rates } from './rates.js';
import * as subscriptions from './subscriptions.js';
import * as verdict from './verdict.js';

const REFRESH_MS = 2_000;
const STATES = {
  connecting: 'Connecting',
  listening: 'Connected',
  waiting: 'Not connected',
  paused: 'Paused',
  refused: 'Refused',
};

const strip = new JournalStrip();
const rates = new Rates();
let listing = null;

function showListing() {
  const { problem, notice, last, isPaused } = listing;
  const state = isPaused && listing.state === 'listening' ? 'paused' : listing.state;
  const detail = state === 'paused' ? `after ${last}` : problem;
  byId('status').dataset.state = state;
  setText(byId('status'), detail === '' ? STATES[state] : `${STATES[state]}: ${detail}`);
  setText(byId('pause'), isPaused ? 'Resume' : 'Pause');
  setText(byId('list-problem'), problem === '' ? notice : `The events cannot be loaded: ${problem}`);
  events.show(listing);
}

// The controls of the list.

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

function begin() {
  const fields = readForm();
  const parameters = ['tag', 'type', 'source', 'domain'].flatMap((name) => fields[name].map((one) => [name, one]));
  // The server also leaves them in if the filter names their type.
  const namesFollower = fields.source.some((source) => source.startsWith('/strandline/follower'));
  const filter = { parameters, hidesCheckpoints: !byId('checkpoints').checked && !namesFollower };
  const start = { mode: fields.begin[0] ?? 'last', sequence: BigInt(fields.sequence[0] ?? 0) };
  listing?.stop();
  listing = new Listing(filter, start, showListing);
  showListing();
  setText(byId('link-problem'), '');
  document.title = [...fields.tag, 'Strandline'].join(' – ');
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

function showNewest() {
  form.elements.begin.value = 'last';
  showBegin();
  applyForm();
}

/** Shows the newest events with a tag. */
function selectTag(tag) {
  setTags([tag]);
  showNewest();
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
form.addEventListener('keydown', (event) => {
  if (event.key !== 'Enter' || event.shiftKey || event.isComposing || !event.target.matches('textarea')) return;
  event.preventDefault();
  form.requestSubmit();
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
byId('checkpoints').addEventListener('change', () => form.requestSubmit());
byId('older').addEventListener('click', () => listing.load('older'));
byId('newer').addEventListener('click', () => listing.load('newer'));
byId('newest').addEventListener('click', showNewest);
byId('pause').addEventListener('click', () => {
  listing.isPaused = !listing.isPaused;
  listing.wake();
  showListing();
});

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
    const judged = subscriptions.show(listed);
    rates.show(journal, all ?? []);
    const named = followers.show(all ?? []);
    verdict.show({ journal, subscriptions: judged, readiness, followers: named, all, rates });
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

onTokenNeeded(() => {
  verdict.showUnknown('The page needs a token to check the server.');
  if (listing.state === 'listening') listing.state = 'connecting';
  showListing();
});
// A hidden page is not refreshed, so its verdict can be hours old when the user returns.
document.addEventListener('visibilitychange', () => verdict.showUnknown('The page is checking the server.'));
publish.listen(() => listing.wake());
subscriptions.listen(refresh);
applyAddress();
keepRefreshing();
