// Receives the stream of events. EventSource cannot send a token, so the page reads the stream itself.

import { Refused, request } from './api.js';
import { SseParser } from './sse.js';

const WAIT_MS_MAX = 30_000;
const SILENCE_MS_MAX = 45_000; // three of the server's heartbeats

/**
 * A stream that reconnects and continues after the last event. Calls `onMessage` for each message. Calls
 * `onState` with `connecting`, `listening`, `waiting`, `paused`, `ended` or `refused`, and a detail.
 */
export class EventStream {
  #onMessage;
  #onState;
  #filter = new URLSearchParams();
  #begin = null;
  #after = null; // the id of the last event; null before the first connection
  #history = null; // the history to which that id belongs; null if the server has reported none
  #retryMs = 1_000;
  #run = null;

  constructor(onMessage, onState) {
    this.#onMessage = onMessage;
    this.#onState = onState;
  }

  /** The id of the last event; null before the first connection. */
  get after() {
    return this.#after === '00' ? '0' : this.#after;
  }

  get isRunning() {
    return this.#run !== null;
  }

  /**
   * Starts a new stream with a filter. `begin` gets an abort signal, and resolves to the last event to skip and
   * its history, as `{ lastSeen, history }`. It is called again after a failure.
   */
  start(filter, begin) {
    this.#filter = filter;
    this.#begin = begin;
    this.#after = null;
    this.#history = null;
    this.resume();
  }

  /** Continues after the last event. */
  resume() {
    this.#run?.abort();
    this.#run = new AbortController();
    this.#connect(this.#run.signal);
  }

  pause() {
    this.#stop('paused', '');
  }

  #stop(state, detail) {
    this.#run?.abort();
    this.#run = null;
    this.#onState(state, detail);
  }

  async #connect(signal) {
    let waitMs = 0;
    while (!signal.aborted) {
      this.#onState('connecting', '');
      let why = 'the connection ended';
      try {
        await this.#read(signal, () => (waitMs = 0));
      } catch (error) {
        if (signal.aborted) return;
        if (error instanceof Refused && !error.isTransient) {
          this.#stop('refused', error.message);
          return;
        }
        why = error.message;
      }
      if (signal.aborted) return;
      waitMs = waitMs === 0 ? this.#retryMs : Math.min(waitMs * 2, WAIT_MS_MAX);
      this.#onState('waiting', `${why}; reconnecting in ${Math.round(waitMs / 1_000)} s`);
      await wait(waitMs * (0.75 + Math.random() / 4), signal);
    }
  }

  /** Reads one connection until it ends. */
  async #read(outer, onBytes) {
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
    this.#onState('listening', '');
    const parser = new SseParser();
    const reader = response.body.getReader();
    for (;;) {
      const silence = setTimeout(() => connection.abort(new Error('the server stopped sending data')), SILENCE_MS_MAX);
      const { done, value } = await reader.read().finally(() => clearTimeout(silence));
      if (done) return;
      onBytes();
      for (const message of parser.push(value)) {
        if (outer.aborted) return;
        // The history changes only with the id, because the connection can end before the gap arrives.
        if (message.id !== null) this.#history = reported;
        this.#handle({ ...message, history: reported });
      }
      this.#retryMs = Math.min(parser.retry ?? this.#retryMs, WAIT_MS_MAX);
    }
  }

  #handle(message) {
    if (message.id !== null) this.#after = message.id;
    if (message.type === 'strandline.live') return; // only names a position
    this.#onMessage(message);
    if (message.type === 'strandline.ended') {
      this.#stop('ended', 'another connection took over the subscription, or it was removed');
    }
  }
}

function wait(ms, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, ms);
    signal.addEventListener('abort', () => resolve(clearTimeout(timer)), { once: true });
  });
}
