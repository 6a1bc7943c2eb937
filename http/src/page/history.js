// Fetches pages of past events, from the newest to the oldest.

import { request } from './api.js';
import { elements, members, string } from './json.js';

export const PAGE_EVENTS = 50;

/**
 * Fetches the last events before a number of a history, or the newest ones if it is null. Returns them as
 * messages of a stream, oldest first, with the number and the history after which a stream continues.
 */
export async function fetchLast(filter, before, followed, signal) {
  const query = new URLSearchParams(filter);
  query.set('last', PAGE_EVENTS);
  if (before !== null) query.set('before', before);
  const headers = { Accept: 'application/cloudevents-batch+json' };
  if (followed !== null) headers['Strandline-History'] = followed;
  const response = await request(`v1/events?${query}`, { headers, signal });
  const history = response.headers.get('Strandline-History');
  const messages = elements(await response.text()).map((text) => ({ ...toMessage(text), history }));
  return {
    messages,
    hasOlder: response.headers.has('Link'),
    // A node that cannot reach its cluster leaves out the header.
    lastSeen: response.headers.get('Strandline-Last-Seen') ?? messages.at(-1)?.id ?? '0',
    history,
  };
}

function toMessage(text) {
  const event = members(text);
  const id = string(event.get('strandlineseq'));
  const isGap = string(event.get('type')) === 'strandline.gap' && string(event.get('source')) === '/v1/events';
  return isGap ? { id, type: 'strandline.missing', data: event.get('data') } : { id, type: 'message', data: text };
}
