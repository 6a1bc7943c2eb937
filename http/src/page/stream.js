// Keeps a source of events connected, and lets the user pause it.

import { Refused } from './api.js';

const WAIT_MS_MAX = 30_000;

/**
 * Reads a source, and reads it again after a failure. Calls `onState` with `connecting`, `listening`, `waiting`,
 * `paused`, `ended` or `refused`, and a detail.
 *
 * A source has the number of its last event in `after`, and the first pause before a reconnect in `retryMs`. Its
 * method `read(signal, { onOpen, onData, onEnd })` continues after that event until the connection ends.
 */
export class EventStream {
  #onState;
  #source = null;
  #run = null;

  constructor(onState) {
    this.#onState = onState;
  }

  /** The number of the last event; null before the first connection. */
  get after() {
    return this.#source.after;
  }

  get isRunning() {
    return this.#run !== null;
  }

  /** Replaces the source. */
  start(source) {
    this.#source = source;
    this.resume();
  }

  /** Continues after the last event. */
  resume() {
    this.#run?.abort();
    this.#run = new AbortController();
    this.#connect(this.#source, this.#run.signal);
  }

  pause() {
    this.#stop('paused', '');
  }

  #stop(state, detail) {
    this.#run?.abort();
    this.#run = null;
    this.#onState(state, detail);
  }

  async #connect(source, signal) {
    let waitMs = 0;
    const reports = {
      onOpen: () => this.#onState('listening', ''),
      onData: () => (waitMs = 0),
      onEnd: (detail) => this.#stop('ended', detail),
    };
    while (!signal.aborted) {
      this.#onState('connecting', '');
      let why = 'the connection ended';
      try {
        await source.read(signal, reports);
      } catch (error) {
        if (signal.aborted) return;
        if (error instanceof Refused && !error.isTransient) {
          this.#stop('refused', error.message);
          return;
        }
        why = error.message;
      }
      if (signal.aborted) return;
      waitMs = Math.min(waitMs === 0 ? source.retryMs : waitMs * 2, WAIT_MS_MAX);
      this.#onState('waiting', `${why}; reconnecting in ${Math.round(waitMs / 1_000)} s`);
      await wait(waitMs * (0.75 + Math.random() / 4), signal);
    }
  }
}

function wait(ms, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, ms);
    signal.addEventListener('abort', () => resolve(clearTimeout(timer)), { once: true });
  });
}
