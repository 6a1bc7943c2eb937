// Shows the figures of the journal. If it drops events, also shows its segments as a strip, oldest first.

import { byId, element, plural, reconcile, setText, size } from './dom.js';
import { value } from './metrics.js';

const BLOCKS_MAX = 120; // with more segments, several share a block
const EXPIRED_MAX = 12;

export class JournalStrip {
  #expired = []; // segments that were removed while the page was open, oldest first
  #before = [];

  /** Shows the journal, and which segments the subscriptions pin. `all` has the samples of the metrics. */
  show(journal, subscriptions, all) {
    const { segments } = journal;
    this.#noteExpired(journal);
    const pins = subscriptions.map((subscription) => subscription.pins).filter((pin) => pin !== null);
    const pin = pins.length === 0 ? Infinity : Math.min(...pins);
    const kept = segments.map((segment) => ({ ...segment, state: segment.end > pin ? 'pinned' : 'retained' }));
    const gone = this.#expired.map((segment) => ({ ...segment, state: 'expired' }));
    const blocks = [...gone, ...grouped(kept)];
    reconcile(byId('strip'), blocks, key, () => element('span'), drawBlock);
    reconcile(byId('segment-list'), blocks, key, () => element('li'), (item, block) => setText(item, words(block)));
    const events = journal.next - journal.first;
    setText(byId('first'), events === 0 ? '–' : String(journal.first));
    setText(byId('next'), String(journal.next));
    setText(byId('kept'), plural(events, 'event'));
    setText(byId('bytes'), `${size(journal.bytes)} in ${plural(segments.length, 'segment')}`);
    setText(byId('pinned'), pin === Infinity ? 'nothing' : `from event ${pin}`);
    setText(byId('store-id'), journal.store_id ?? '–');
    showSpace(all);
    showRetention(journal);
  }

  #noteExpired({ segments, next }) {
    const first = segments[0]?.first ?? next;
    const isGone = (segment) => segment.first < first; // compare the start, because the last segment still grows
    this.#expired = [...this.#expired, ...this.#before].filter(isGone).slice(-EXPIRED_MAX);
    this.#before = segments;
  }
}

function showSpace(all) {
  const free = value(all, 'strandline_disk_free_bytes');
  const total = value(all, 'strandline_disk_size_bytes');
  setText(byId('free'), free === null ? 'unknown' : `${size(free)} of ${size(total)}`);
}

/** `limit` is null if the journal keeps all events, and undefined if the backend does not report it. */
function showRetention({ drops_above: limit, bytes }) {
  byId('journal').classList.toggle('keeps-all', limit === null);
  byId('strip').style.width = limit ? `${Math.min(bytes / limit, 1) * 100}%` : '';
  const policy = limit === null ? 'keeps all events' : `drops old events above ${size(limit)}`;
  setText(byId('retention'), limit === undefined ? '' : policy);
}

const key = (block) => block.first;

/** Joins neighbours with the same state if there are too many segments. */
function grouped(segments) {
  const each = Math.ceil(segments.length / BLOCKS_MAX);
  const blocks = [];
  for (const segment of segments) {
    const last = blocks.at(-1);
    if (last !== undefined && last.segments < each && last.state === segment.state) {
      last.end = segment.end;
      last.bytes += segment.bytes;
      last.segments += 1;
    } else {
      blocks.push({ ...segment, segments: 1 });
    }
  }
  return blocks;
}

function drawBlock(block, described) {
  block.className = `block ${described.state}`;
  block.style.flexGrow = Math.max(described.bytes, 1);
  block.title = words(described);
}

function words({ first, end, bytes, state, segments = 1 }) {
  const range = end - 1 === first ? `event ${first}` : `events ${first} to ${end - 1}`;
  const events = end > first ? range : 'no events yet';
  const many = segments > 1 ? `, ${plural(segments, 'segment')}` : '';
  return `${events}, ${size(bytes)}${many}, ${state}`;
}
