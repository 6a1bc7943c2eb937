// Turns an event of the store into the CloudEvent that a stream delivers for it. Needs no document.

import { members, string } from './json.js';

const TAGS = 'strandlinetags';
export const ERASED = 'strandlineerased';

const encodeTag = (tag) => tag.replaceAll('~', '~7E').replaceAll(' ', '~20').replaceAll('%', '~25');
export const decodeTag = (tag) => tag.replaceAll('~20', ' ').replaceAll('~25', '%').replaceAll('~7E', '~');

/** Returns the CloudEvent in JSON. Numbers in the payload keep their digits. `idPrefix` is from `v1/journal`. */
export function toCloudEvent(event, idPrefix) {
  const json = isJson(event.text) ? event.text : null;
  const published = members(json ?? '');
  const all = isCloudEvent(published) ? published : wrapped(event, json, idPrefix);
  if (event.erased) all.set(ERASED, 'true');
  else all.delete(ERASED);
  // A payload can name other tags than the stored ones, by which queries find the event.
  if (event.tags.length > 0) all.set(TAGS, JSON.stringify(event.tags.map(encodeTag).join(' ')));
  else all.delete(TAGS);
  const texts = [...all].map(([name, value]) => `${JSON.stringify(name)}:${value}`);
  return `{${texts.join(',')}}`;
}

function isJson(text = '') {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

function isCloudEvent(found) {
  const has = (name) => Boolean(string(found.get(name)));
  return string(found.get('specversion')) === '1.0' && ['id', 'source', 'type'].every(has);
}

/** Returns the members of a CloudEvent around a plain payload. `json` is null if the payload is not JSON. */
function wrapped(event, json, idPrefix) {
  const all = new Map();
  const setString = (name, text) => all.set(name, JSON.stringify(text));
  setString('specversion', '1.0');
  const id = idPrefix ? `${idPrefix}:${event.sequence}:${event.time}` : String(event.sequence);
  setString('id', event.erased_id ?? id);
  setString('source', event.source);
  setString('type', event.type);
  const time = new Date(event.time);
  // The server writes no zeros at the end of a fraction.
  if (!Number.isNaN(time.getTime())) setString('time', time.toISOString().replace(/\.?0*Z$/, 'Z'));
  if (event.erased) return all;
  if (json === null) {
    setString('data_base64', event.base64 ?? toBase64(event.text ?? ''));
  } else {
    setString('datacontenttype', 'application/json');
    all.set('data', json.trim());
  }
  return all;
}

function toBase64(text) {
  const bytes = new TextEncoder().encode(text);
  const step = 8 << 10; // a call takes a limited number of arguments
  let characters = '';
  for (let at = 0; at < bytes.length; at += step) characters += String.fromCharCode(...bytes.subarray(at, at + step));
  return btoa(characters);
}
