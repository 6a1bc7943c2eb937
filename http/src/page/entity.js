// Receives the events with certain tags from `v1/store`, because a stream cannot select by tags.

import { json, request } from './api.js';
import { toCloudEvent } from './envelope.js';
import { PAGE_EVENTS } from './history.js';

const WAIT_MS = 15_000; // of the server, for a new event
const TIMEOUT_MS = 45_000;
const PAGE_CHARACTERS = 1 << 20; // a page ends early if its events are longer

const RESTORED =
  'the position of the list does not fit the journal, which has fewer events, or was emptied or restored from a ' +
  'backup. The list now shows the newest events that the journal has.';

/** A source for an `EventStream`, which adds the events of an entity to a list. */
export class EntitySource {
  #query;
  #start;
  #list;
  #idPrefix = null; // of the ids that the server generates
  #cursor = null; // a cursor of the server, or a number; null before the first answer

  retryMs = 1_000;

  /** `start` has the `mode` of the form, and the last event to skip in `after`. */
  constructor({ tags, types, sources, domains }, start, list) {
    // The server explains why a text is not a domain.
    const numbers = domains.map((domain) => (/^\d+$/.test(domain) ? Number(domain) : domain));
    this.#query = [{ tags, types, sources, domains: numbers }];
    this.#start = start;
    this.#list = list;
  }

  get after() {
    return this.#cursor === null ? null : sequenceOf(this.#cursor);
  }

  /** Fetches the page before the oldest row of the list, which has the number `before`. */
  fetchBefore(before, signal) {
    return this.#fetchLast(Number(before), this.#cursor, signal);
  }

  /** Follows the query until a request fails. */
  async read(signal, { onOpen, onData }) {
    this.#idPrefix = (await json('v1/journal')).id_prefix;
    // The first request does not wait, so that the page knows at once that it is connected.
    for (let waitMs = 0; ; waitMs = WAIT_MS) {
      try {
        if (this.#cursor === null) await this.#begin(signal);
        await this.#readNext(waitMs, signal);
      } catch (error) {
        if (error.kind === 'stale_position') await this.#beginAfterRestore(signal);
        else await this.#passTrimmed(error, signal);
      }
      onOpen();
      onData();
    }
  }

  async #begin(signal) {
    switch (this.#start.mode) {
      case 'start':
      case 'sequence':
        this.#cursor = Number(this.#start.after);
        break;
      case 'live':
        this.#cursor = (await exchange({}, signal)).cursor;
        break;
      default:
        await this.#showNewest(signal);
    }
  }

  /** Replaces the list with the newest events. New events follow exactly where these end. */
  async #showNewest(signal) {
    const { cursor } = await exchange({}, signal);
    const page = await this.#fetchLast(sequenceOf(cursor) + 1, cursor, signal);
    this.#list.clear();
    this.#list.addOlder(page, null);
    this.#cursor = cursor;
  }

  /** The rows may show events that the entity no longer has, and whose numbers belong to other events now. */
  async #beginAfterRestore(signal) {
    await this.#showNewest(signal);
    this.#list.add(incomplete(RESTORED));
  }

  async #readNext(waitMs, signal) {
    const read = { query: this.#query, after: this.#cursor };
    const [result] = (await exchange({ reads: [read], wait_ms: waitMs }, signal)).reads;
    for (const event of result.events) this.#list.add(toMessage(event, this.#idPrefix));
    this.#cursor = result.cursor;
  }

  /** Reports a gap and continues after it, if a trim has caused the error. Otherwise, throws the error. */
  async #passTrimmed(error, signal) {
    if (error.kind !== 'missing_events' || this.#cursor === null) throw error;
    const trimmed = await lastTrimmed(signal);
    if (trimmed <= this.after) throw error;
    this.#list.add(expired(this.after + 1, trimmed));
    this.#cursor = trimmed;
  }

  /**
   * Fetches the last events before a number, as messages, oldest first. Fails if `cursor` no longer fits, because
   * the number may then name another event.
   */
  async #fetchLast(before, cursor, signal) {
    const check = { query: [{}], after: cursor, before: sequenceOf(cursor) + 1 };
    const read = { query: this.#query, backwards: true, after: 0, before };
    const newestFirst = [];
    let characters = 0;
    for (;;) {
      // One more event shows whether there is an earlier page.
      read.limit = PAGE_EVENTS + 1 - newestFirst.length;
      let result;
      try {
        [result] = (await exchange({ reads: [read, check] }, signal)).reads;
      } catch (error) {
        if (error.kind !== 'missing_events') throw error;
        // If the retained events can be read, the trim was the only cause.
        const trimmed = await lastTrimmed(signal);
        if (trimmed <= read.after) return toPage([...newestFirst, incomplete(error.message)], false);
        read.after = trimmed;
        continue;
      }
      for (const event of result.events) {
        const message = toMessage(event, this.#idPrefix);
        newestFirst.push(message);
        characters += message.data.length;
        read.before = event.sequence;
      }
      if (newestFirst.length > PAGE_EVENTS) return toPage(newestFirst.slice(0, PAGE_EVENTS), true);
      if (!result.more) break;
      if (characters > PAGE_CHARACTERS) return toPage(newestFirst, true);
    }
    const lastMissing = Math.min(read.after, read.before - 1);
    if (lastMissing > 0) newestFirst.push(expired(1, lastMissing));
    return toPage(newestFirst, false);
  }
}

/** Sends a request to the store, and returns its answer. Throws after an abort, even if the answer has arrived. */
async function exchange(body, signal) {
  const headers = { 'Content-Type': 'application/json' };
  const options = { method: 'POST', headers, body: JSON.stringify(body), signal, timeoutMs: TIMEOUT_MS };
  const response = await request('v1/store', options);
  const answer = await response.json();
  signal.throwIfAborted();
  return answer;
}

async function lastTrimmed(signal) {
  const { first } = await json('v1/journal');
  signal.throwIfAborted();
  return first - 1;
}

const sequenceOf = (cursor) => Number.parseInt(cursor, 10);
const toPage = (newestFirst, hasOlder) => ({ messages: newestFirst.toReversed(), hasOlder });
const incomplete = (text) => ({ id: null, type: 'strandline.incomplete', data: text });

function toMessage(event, idPrefix) {
  return { id: String(event.sequence), type: 'message', data: toCloudEvent(event, idPrefix), storedMs: event.time };
}

function expired(from, to) {
  return { id: null, type: 'strandline.missing', data: JSON.stringify({ from, to, reason: 'expired' }) };
}
