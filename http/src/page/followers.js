// Shows the named followers, if the metrics have any.

import { byId, count, element, reconcile, setText } from './dom.js';
import { samples, value } from './metrics.js';

const PREFIX = 'strandline_follower_';
const PENDING_MAX = 1000; // the server counts no further
const OUTDATED_SECONDS = 10;
const UNITS = [[86_400, 'd'], [3_600, 'h'], [60, 'min']];

/** Shows the followers in the text of the metrics. */
export function show(text) {
  const all = samples(text);
  const followers = followersIn(all);
  const age = value(all, 'strandline_followers_read_age_seconds') ?? 0;
  const isOutdated = age >= OUTDATED_SECONDS;
  const hints = [
    isOutdated ? `These values are ${duration(age)} old.` : '',
    isOutdated || followers.some(isTroubled) ? 'The command “strandline followers” shows the cause.' : '',
  ];
  reconcile(byId('followers'), followers, ({ name }) => name, make, update);
  setText(byId('followers-hint'), hints.join(' ').trim());
  byId('followers-card').hidden = followers.length === 0 && !isOutdated;
}

/** Returns an object for each name, with a member for each of its gauges. */
function followersIn(all) {
  const found = new Map();
  for (const sample of all) {
    const name = sample.name.startsWith(PREFIX) ? /follower="([^"]*)"/.exec(sample.labels)?.[1] : undefined;
    if (name === undefined) continue;
    found.set(name, { name, ...found.get(name), [sample.name.slice(PREFIX.length)]: sample.value });
  }
  return [...found.keys()].sort().map((name) => found.get(name));
}

const isTroubled = (follower) => follower.needs_operator === 1 || follower.handler_failing === 1;

function stateOf(follower) {
  if (follower.needs_operator === 1) return 'needs an operator';
  if (follower.handler_failing === 1) return 'handler fails';
  return follower.lag_events > 0 ? 'behind' : 'caught up';
}

function duration(seconds) {
  const [length, unit] = UNITS.find(([one]) => seconds >= 2 * one) ?? [1, 's'];
  return `${count(Math.floor(seconds / length))} ${unit}`;
}

function make({ name }) {
  const row = element('tr');
  const head = element('th', '', name);
  head.scope = 'row';
  row.append(head, element('td'), element('td', 'number'), element('td', 'number'));
  return row;
}

function update(row, follower) {
  const [, stateCell, pendingCell, lagCell] = row.children;
  const { lag_events: pending, lag_seconds: lag } = follower;
  setText(stateCell, stateOf(follower));
  stateCell.classList.toggle('troubled', isTroubled(follower));
  setText(pendingCell, pending === undefined ? '–' : `${count(pending)}${pending >= PENDING_MAX ? '+' : ''}`);
  setText(lagCell, lag === undefined ? '–' : duration(lag));
}
