// Fetches pages of events. Unlike a stream, a page skips no retained event and needs no subscription.

import { request } from './api.js';
import { elements, members, string } from './json.js';

const TIMEOUT_MS = 120_000; // one event can have 16 MiB

/**
 * Fetches a page of the events that `filter` selects. `range` has the parameters `after`, `before`, and `limit` or
 * `last`. `followed` is the history to which these numbers belong, or null.
 *
 * Returns the `items`, oldest first, and the `history` of the server. If the range has more events, `rest` is the
 * number beyond which they are.
 */
export async function fetchPage({ parameters, hidesCheckpoints }, range, followed, signal) {
  const query = new URLSearchParams([...parameters, ...Object.entries(range).filter(([, value]) => value !== null)]);
  const headers = { Accept: 'application/cloudevents-batch+json' };
  if (followed !== null) headers['Strandline-History'] = followed;
  if (hidesCheckpoints) headers['Strandline-Hide'] = 'bookkeeping';
  const response = await request(`v1/events?${query}`, { headers, signal, timeoutMs: TIMEOUT_MS });
  const items = elements(await response.text()).map(toItem);
  signal.throwIfAborted();
  const link = new URLSearchParams(/<(.*)>/.exec(response.headers.get('Link') ?? '')?.[1]);
  const rest = link.get('last' in range ? 'before' : 'after');
  return { items, rest: rest === null ? null : Number(rest), history: response.headers.get('Strandline-History') };
}

/** Returns an event or a gap. `sequence` is the last number that it stands for. A row stays while its `key` does. */
function toItem(text) {
  const event = members(text);
  const sequence = Number(string(event.get('strandlineseq')));
  const isGap = string(event.get('type')) === 'strandline.gap' && string(event.get('source')) === '/v1/events';
  const gap = isGap ? members(event.get('data') ?? '') : null;
  const isErased = event.has('strandlineerased');
  const key = isGap ? `${sequence} ${event.get('data')}` : `${sequence} ${isErased}`;
  // A substring keeps the text of its whole page in memory.
  return { key, sequence, event: structuredClone(event), gap, isErased, characters: text.length };
}
