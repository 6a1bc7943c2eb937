// Shows the subscriptions, and removes them.

import { request } from './api.js';
import { byId, count, element, firstFew, plural, reconcile, setText, size } from './dom.js';

const FAR_EVENTS = 1000;
const STALLED_MS = 60_000;
const WATCHED_MS = 5_000; // until the page judges a connected subscriber that was already far behind

const dialog = byId('remove');
let nameToRemove = null; // while the dialog is open
let earlier = new Map(); // the subscriptions of the previous call, by id

/** Shows the subscriptions. Returns the `problems` of the durable ones, and the `doubts` about them. */
export function show(listed) {
  const subscriptions = listed.map(withProgress);
  earlier = new Map(subscriptions.map((subscription) => [subscription.id, subscription]));
  reconcile(byId('subscriptions'), subscriptions, ({ id }) => id, make, update);
  byId('no-subscriptions').hidden = subscriptions.length > 0;

  const durable = subscriptions.filter(({ name }) => name !== null);
  const problems = durable.map(problemOf).filter((problem) => problem !== null);
  const doubts = durable.some(isUnjudged) ? ['A subscriber is far behind. The page watches whether it catches up.'] : [];
  return { problems: firstFew(problems, 'subscription'), doubts };
}

/** Adds when the page first saw the subscription, when its lag last shrank, and since when an event has waited. */
function withProgress(subscription) {
  const before = earlier.get(subscription.id);
  const now = performance.now();
  const isWaiting = before?.lag_events > 0 && before.acknowledged === subscription.acknowledged;
  return {
    ...subscription,
    seenAt: before?.seenAt ?? now,
    shrunkAt: subscription.lag_events < before?.lag_events ? now : (before?.shrunkAt ?? -Infinity),
    waitsSince: isWaiting ? before.waitsSince : now,
  };
}

const msSince = (at) => performance.now() - at;
const isConnected = ({ state }) => state === 'LIVE' || state === 'REPLAYING';
// The subscriber may be connected to another node.
const isCatchingUp = (one) => msSince(one.shrunkAt) < STALLED_MS;
const isFarBehind = (one) => one.lag_events >= FAR_EVENTS && !isCatchingUp(one);
const isUnjudged = (one) => isFarBehind(one) && isConnected(one) && msSince(one.seenAt) < WATCHED_MS;

function problemOf(subscription) {
  const { name, state, gap, lag_events: lag, waitsSince } = subscription;
  const subject = `The subscription “${name}”`;
  const behind = `${plural(lag, 'event')} behind`;
  if (state === 'EXPIRED' || gap) return `${subject} has missed events, and is ${behind}.`;
  const isStalled = lag > 0 && msSince(waitsSince) >= STALLED_MS;
  if (!isStalled && (!isFarBehind(subscription) || isUnjudged(subscription))) return null;
  const cause = isConnected(subscription) ? 'does not catch up' : 'is not connected';
  return `${subject} is ${behind}, and its subscriber ${cause}. Check its program.`;
}

function make({ name }) {
  const row = element('tr');
  const head = element('th');
  head.scope = 'row';
  const cells = ['state', 'number', 'number', 'number', 'needs-admin'].map((classes) => element('td', classes));
  // A narrow table has no head.
  for (const [at, label] of ['Acknowledged', 'Lag', 'Pins'].entries()) cells[at + 1].dataset.label = label;
  row.append(head, ...cells);
  if (name === null) return row;
  const button = element('button', 'quiet', '×');
  button.type = 'button';
  button.title = 'Remove';
  button.setAttribute('aria-label', `Remove ${name}`);
  button.addEventListener('click', () => ask(name));
  row.lastElementChild.append(button);
  return row;
}

function update(row, { name, state, since, acknowledged, lag_events: lag, lag_bytes: bytes, pins, filter }) {
  const [head, stateCell, acknowledgedCell, lagCell, pinsCell] = row.children;
  setText(head, name ?? 'unnamed');
  head.classList.toggle('unnamed', name === null);
  head.title = describe(filter);
  setText(stateCell, state.toLowerCase());
  stateCell.dataset.state = state;
  stateCell.title = since === null ? '' : `since ${since}`;
  setText(acknowledgedCell, String(acknowledged));
  setText(lagCell, count(lag));
  lagCell.title = `${plural(lag, 'event')}, ${size(bytes)}`;
  setText(pinsCell, pins === null ? '–' : String(pins));
}

function describe({ domains = [], sources = [], types = [] }) {
  const parts = [
    domains.length > 0 ? `domains ${domains.join(', ')}` : '',
    sources.length > 0 ? `sources ${sources.join(', ')}` : '',
    types.length > 0 ? `types ${types.join(', ')}` : '',
  ];
  return `matches ${parts.filter((part) => part !== '').join('; ') || 'everything'}`;
}

function ask(name) {
  nameToRemove = name;
  byId('remove-name').textContent = name;
  setText(byId('remove-problem'), '');
  dialog.showModal();
}

/** Handles the dialog. Calls `onRemoved` after a subscription was removed. */
export function listen(onRemoved) {
  byId('remove-no').addEventListener('click', () => dialog.close());
  byId('remove-yes').addEventListener('click', async () => {
    try {
      await request(`v1/subscriptions/${encodeURIComponent(nameToRemove)}`, { method: 'DELETE' });
    } catch (error) {
      setText(byId('remove-problem'), error.message);
      return;
    }
    dialog.close();
    // The button that had the focus is removed with its row.
    byId('subscriptions-title').focus();
    onRemoved();
  });
}
