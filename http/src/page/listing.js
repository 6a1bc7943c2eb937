// Keeps the list of events up to date. In every view, the list has all matches in one range of numbers. Pages extend
// that range at either end, so every retained event stays reachable. One loop makes all requests, in order.

import { Refused, json } from './api.js';
import { fetchPage } from './history.js';

const POLL_MS = 1_000;
const PAGE_EVENTS = 50;
const ROWS_MAX = 200;
const CHARACTERS_MAX = 16 << 20; // in all rows, because one event can have 16 MiB
const ERASURES = { parameters: [['type', 'strandline-erasure']], hidesCheckpoints: false };

const RESTORED =
  'The journal has lost its newest events, or was emptied or restored from a backup. The list has begun again with the ' +
  'newest events.';

export class Listing {
  /** The events and gaps, oldest first. */
  items = [];
  /** Whether the journal may have matches before the items. */
  hasOlder = false;
  /** Whether newer matches wait until the user asks for them. */
  hasNewer = false;
  /** The last number of the range; null before the first page. */
  last = null;
  /** Count how often the items may have been erased, and how often their numbers were reused. */
  erasures = 0;
  restores = 0;
  /** `connecting`, `listening`, `waiting` or `refused`, and the reason for the last two. */
  state = 'connecting';
  problem = '';
  /** Explains why the list does not begin where the user has asked. */
  notice = '';
  /** Whether the user has chosen the items, so that new events must not displace them. */
  isBrowsing = false;
  /** `older` or `newer` if the last round has loaded a page that the user has requested. */
  loaded = null;
  isPaused = false;

  #filter;
  #start;
  #onChange;
  #first = 1; // of the range
  #checked = 0; // the last number up to which the journal was checked for erasures and restores
  #history = null; // to which all these numbers belong
  #rowsMax = ROWS_MAX;
  #wanted = null; // `older` or `newer`, after a click
  #requests = new AbortController();
  #woken = Promise.withResolvers();

  /** `start` has the `mode` and the `sequence` of the form. `onChange` gets the listing after each round of requests. */
  constructor(filter, start, onChange) {
    this.#filter = filter;
    this.#start = start;
    this.#onChange = onChange;
    this.#run(this.#requests.signal);
  }

  /** Loads the next page of `older` or `newer` events. */
  load(side) {
    this.#wanted = side;
    this.wake();
  }

  /** Looks for new events at once. */
  wake() {
    this.#woken.resolve();
  }

  stop() {
    this.#requests.abort();
  }

  async #run(signal) {
    while (!signal.aborted && this.state !== 'refused') {
      this.#woken = Promise.withResolvers();
      this.loaded = null;
      try {
        await this.#update();
        this.state = 'listening';
        this.problem = '';
      } catch (error) {
        // A proxy can send any other status while its server restarts.
        const isInvalid = error instanceof Refused && [400, 414, 431].includes(error.status);
        this.state = isInvalid ? 'refused' : 'waiting';
        this.problem = error.message;
      }
      if (!signal.aborted) this.#onChange(this);
      setTimeout(this.#woken.resolve, POLL_MS);
      await this.#woken.promise;
    }
  }

  /** All pages end before `next`, because a node would have to ask its cluster for a page without an end. */
  async #update() {
    const { next } = await json('v1/journal', this.#requests.signal);
    if (this.last !== null) await this.#check(next);
    if (this.last === null) await this.#begin(next);
    else if (this.#wanted !== null) await this.#browse(next);
    else if (!this.isPaused && !this.hasNewer && this.last + 1 < next) await this.#follow(next);
  }

  async #fetch(range) {
    const page = await fetchPage(this.#filter, range, this.#history, this.#requests.signal);
    if (this.last !== null && page.history !== this.#history) throw new Error('the journal has just been replaced');
    return page;
  }

  async #begin(next) {
    const { mode, sequence } = this.#start;
    const isAhead = mode === 'sequence' && sequence > next;
    if (isAhead) this.notice = `There is no event ${sequence} yet. The list shows the newest events.`;
    this.isBrowsing = mode === 'start' || (mode === 'sequence' && !isAhead);
    if (this.isBrowsing) {
      const after = mode === 'start' ? null : Math.max(Number(sequence) - 1, 0);
      const page = await this.#fetch({ after, before: next, limit: PAGE_EVENTS });
      this.#first = (after ?? 0) + 1;
      this.hasOlder = after > 0;
      this.loaded = 'newer';
      this.#append(page, next);
      this.#history = page.history;
    } else {
      // Even a list of future events needs the history, and the server's check of its filter.
      const after = mode === 'live' ? next - 1 : null;
      const page = await this.#fetch({ after, before: next, last: PAGE_EVENTS });
      this.#replace(page, mode === 'live' ? next : 1, next);
      this.#history = page.history;
    }
    this.#checked = next - 1;
  }

  /** Notices a restore, and an erasure. The latter appends a notice, unless a gap has taken its place since. */
  async #check(next) {
    const range = { after: this.#checked, before: Math.max(next, this.#checked + 1), limit: 1 };
    const { items, history } = await fetchPage(ERASURES, range, this.#history, this.#requests.signal);
    const isPastEnd = items.some(({ gap }) => gap?.get('reason') === '"past_end"');
    this.#history = history;
    if (isPastEnd) {
      this.#forget();
    } else {
      if (items.length > 0) await this.#readAgain();
      this.#checked = range.before - 1;
    }
  }

  /** The numbers of the items may belong to other events now. */
  #forget() {
    this.items = [];
    this.last = null;
    this.restores += 1;
    this.notice = RESTORED;
    this.#start = { mode: 'last' };
    this.#history = null;
    this.#wanted = null;
  }

  async #readAgain() {
    const items = [];
    for (let after = this.#first - 1; after !== null && this.items.length > 0; ) {
      const page = await this.#fetch({ after, before: this.last + 1, limit: ROWS_MAX });
      items.push(...page.items);
      after = page.rest;
    }
    this.items = items;
    this.erasures += 1;
  }

  async #browse(next) {
    const side = this.#wanted;
    if (side === 'newer') await this.#loadNewer(next);
    else await this.#loadOlder();
    this.#wanted = null;
    this.loaded = side;
    this.isBrowsing = true;
    this.#rowsMax = this.items.length + ROWS_MAX;
    if (side === 'newer') this.#dropOldest();
    else this.#dropNewest();
  }

  async #loadOlder() {
    const page = await this.#fetch({ before: this.#first, last: PAGE_EVENTS });
    this.items = [...page.items, ...this.items];
    this.#first = page.rest ?? 1;
    this.hasOlder = page.rest !== null;
  }

  async #loadNewer(next, limit = PAGE_EVENTS) {
    this.#append(await this.#fetch({ after: this.last, before: Math.max(next, this.last + 1), limit }), next);
  }

  async #follow(next) {
    if (this.isBrowsing) {
      await this.#loadNewer(next, ROWS_MAX);
      this.#dropNewest();
      return;
    }
    const page = await this.#fetch({ after: this.last, before: next, last: ROWS_MAX });
    if (page.rest === null) this.#append(page, next);
    else this.#replace(page, page.rest, next);
    this.#dropOldest();
  }

  /** Adds a page that begins where the range ends. */
  #append({ items, rest }, next) {
    this.items = [...this.items, ...items];
    this.last = rest ?? Math.max(next - 1, this.last);
    this.hasNewer = rest !== null;
  }

  /** Shows only a page of the newest events. Unless it has left some out, it begins at `first`. */
  #replace({ items, rest }, first, next) {
    this.items = items;
    this.#first = rest ?? first;
    this.last = next - 1;
    this.hasOlder = this.#first > 1;
    this.hasNewer = false;
  }

  #dropOldest() {
    while (this.#isTooLong()) {
      this.#first = this.items.shift().sequence + 1;
      this.hasOlder = true;
    }
  }

  #dropNewest() {
    while (this.#isTooLong()) {
      this.items.pop();
      this.last = this.items.at(-1).sequence;
      this.hasNewer = true;
    }
  }

  #isTooLong() {
    const characters = this.items.reduce((sum, item) => sum + item.characters, 0);
    return this.items.length > this.#rowsMax || (this.items.length > 1 && characters > CHARACTERS_MAX);
  }
}
