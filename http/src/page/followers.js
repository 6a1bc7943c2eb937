// Shows the named followers, if the metrics have any.

import { byId, count, duration, element, firstFew, reconcile, setText } from './dom.js';
import { value } from './metrics.js';

const PREFIX = 'strandline_follower_';
const PENDING_MAX = 1000; // the server counts no further
const OUTDATED_SECONDS = 10;
const STALLED_SECONDS = 60; // twice the default patience, after which another instance takes over
const WATCHED_SECONDS = 5; // until the page judges a follower that was already behind

let earlier = new Map(); // the followers of the previous call, by name

/** Shows the followers in the samples of the metrics. Returns their `count`, `problems` and `doubts`. */
export function show(all) {
  const followers = followersIn(all).map(withProgress);
  earlier = new Map(followers.map((follower) => [follower.name, follower]));
  const age = value(all, 'strandline_followers_read_age_seconds') ?? 0;
  // The list is also empty until the server has read the names for the first time.
  const isOutdated = age >= (followers.length === 0 ? 1 : OUTDATED_SECONDS);
  const troubled = followers.filter(isTroubled);
  const hints = [
    isOutdated ? `These values are ${duration(age)} old.` : '',
    isOutdated || troubled.length > 0 ? 'The command “strandline followers” shows more.' : '',
  ];
  reconcile(byId('followers'), followers, ({ name }) => name, make, update);
  setText(byId('followers-hint'), hints.join(' ').trim());
  byId('followers-card').hidden = followers.length === 0 && !isOutdated;

  const problems = firstFew(troubled.map(problemOf), 'follower');
  const doubts = isOutdated ? [`The server has not read its followers for ${duration(age)}.`] : [];
  if (followers.some(isUnjudged)) doubts.push('A follower is far behind. The page watches whether it catches up.');
  return { count: followers.length, problems, doubts };
}

/** Adds the time at which the page last saw the lag shrink. A follower with old events may be catching up. */
function withProgress(follower) {
  const before = earlier.get(follower.name);
  const hasShrunk = follower.lag_seconds < before?.lag_seconds || follower.lag_events < before?.lag_events;
  const progressAt = hasShrunk ? performance.now() : (before?.progressAt ?? -Infinity);
  return { ...follower, progressAt, seenAt: before?.seenAt ?? performance.now() };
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

const isTroubled = (follower) => follower.needs_operator === 1 || follower.handler_failing === 1 || isStalled(follower);

const isStalled = (follower) => seemsStalled(follower) && !isUnjudged(follower);
const isUnjudged = (follower) => seemsStalled(follower) && performance.now() - follower.seenAt < WATCHED_SECONDS * 1_000;

function seemsStalled({ lag_seconds: lag, progressAt }) {
  return lag >= STALLED_SECONDS && performance.now() - progressAt >= STALLED_SECONDS * 1_000;
}

function stateOf(follower) {
  if (follower.needs_operator === 1) return 'needs an operator';
  if (follower.handler_failing === 1) return 'handler fails';
  if (isStalled(follower)) return 'stalled';
  return follower.lag_events > 0 ? 'behind' : 'caught up';
}

function problemOf(follower) {
  const subject = `The follower “${follower.name}”`;
  if (follower.needs_operator === 1) return `${subject} cannot continue without an operator.`;
  if (follower.handler_failing === 1) return `${subject} fails on an event. See the log of its program.`;
  const age = duration(follower.lag_seconds);
  return `${subject} is stalled: its next event is ${age} old. Check that its program runs.`;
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
