// Receives the events of a filter without tags. EventSource cannot send a token, so the page reads the stream itself.

import { json, request } from './api.js';
import { fetchLast } from './history.js';
import { SseParser } from './sse.js';

const SILENCE_MS_MAX = 45_000; // three of the server's heartbeats

/** A source for an `EventStream`, which adds the messages of `v1/events` to a list. */
export class FilteredSource {
  #filter = new URLSearchParams();
  #start;
  #list;
  #after = null; // the id of the last event; null before the first connection
  #history = null; // the history to which that id belongs; null if the server has reported none

  retryMs = 1_000;

  /** `start` has the `mode` of the form, and for the mode `sequence` the last event to skip in `after`. */
  constructor({ types, sources, domains }, start, list) {
    for (const type of types) this.#filter.append('type', type);
    for (const source of sources) this.#filter.append('source', source);
    for (const domain of domains) this.#filter.append('domain', domain);
    this.#start = start;
    this.#list = list;
  }

  get after() {
    return this.#after === '00' ? '0' : this.#after;
  }

  /** Fetches the page before the oldest row of the list, which has the number `before`. */
  fetchBefore(before, signal) {
    return fetchLast(this.#filter, before, this.#list.oldestHistory, signal);
  }

  /** Reads one connection until it ends. */
  async read(outer, { onOpen, onData, onEnd }) {
    // Fix the start position first. The stream then includes the events that are published before it is open.
    if (this.#after === null) {
      const { lastSeen, history = null, isAll = false } = await this.#begin(outer);
      outer.throwIfAborted();
      // A plain 0 asks for all retained events, and would hide a gap.
      this.#after = String(lastSeen) === '0' && !isAll ? '00' : String(lastSeen);
      this.#history = history;
    }
    const connection = new AbortController();
    const signal = AbortSignal.any([outer, connection.signal]);
    const headers = { Accept: 'text/event-stream', 'Last-Event-ID': this.#after };
    if (this.#history !== null) headers['Strandline-History'] = this.#history;
    const response = await request(`v1/events?${this.#filter}`, { headers, signal });
    const reported = response.headers.get('Strandline-History');
    this.#history ??= reported;
    onOpen();
    const parser = new SseParser();
    const reader = response.body.getReader();
    for (;;) {
      const silence = setTimeout(() => connection.abort(new Error('the server stopped sending data')), SILENCE_MS_MAX);
      const { done, value } = await reader.read().finally(() => clearTimeout(silence));
      if (done) return;
      onData();
      for (const message of parser.push(value)) {
        if (outer.aborted) return;
        // The history changes only with the id, because the connection can end before the gap arrives.
        if (message.id !== null) this.#history = reported;
        this.#handle({ ...message, history: reported }, onEnd);
      }
      this.retryMs = parser.retry ?? this.retryMs;
    }
  }

  /** Returns the last event to skip, and its history. */
  async #begin(signal) {
    switch (this.#start.mode) {
      case 'start':
        return { lastSeen: Math.max((await json('v1/journal')).first - 1, 0) };
      case 'sequence':
        return { lastSeen: this.#start.after, isAll: this.#start.after === 0n };
      case 'live':
        return { lastSeen: (await json('v1/journal')).next - 1 };
      default: {
        // The stream continues exactly where the page ends.
        const page = await fetchLast(this.#filter, null, null, signal);
        signal.throwIfAborted();
        this.#list.addOlder(page, null);
        return page;
      }
    }
  }

  #handle(message, onEnd) {
    if (message.id !== null) this.#after = message.id;
    if (message.type === 'strandline.live') return; // only names a position
    this.#list.add(message);
    if (message.type === 'strandline.ended') onEnd('another connection took over the subscription, or it was removed');
  }
}
