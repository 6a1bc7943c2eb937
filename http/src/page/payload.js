// Shows the data of an event, and offers it as a file.

import { element, plural } from './dom.js';
import { indented, string } from './json.js';

const PREVIEW_MAX = 500; // characters; more than fits into the lines of a row
const SHOWN_MAX = 512 << 10; // characters; a browser needs seconds to lay out many more
const CONTROL = /[\0-\x08\x0b\x0c\x0e-\x1f]/;
const FORMS = {
  json: { label: 'JSON', ending: 'json' },
  text: { label: 'Text', ending: 'txt' },
  binary: { label: 'Binary data, shown in Base64', ending: 'bin' },
};

/** Returns the beginning of the data in one line. */
export function preview({ event, isErased }) {
  if (isErased) return 'erased';
  const payload = payloadOf(event);
  if (payload === null) return 'no data';
  const { form, text, whole } = payload;
  if (form === 'binary' || text === '') return plural(whole.length, 'byte of data', 'bytes of data');
  return text.slice(0, PREVIEW_MAX).replace(/\s+/g, ' ') + (text.length > PREVIEW_MAX ? '…' : '');
}

/** Returns the elements that show the data. */
export function content({ event, sequence }) {
  const payload = payloadOf(event);
  if (payload === null) return [];
  const { form, text, whole } = payload;
  const isCut = text.length > SHOWN_MAX;
  const formatted = form === 'json' && !isCut ? indented(text) : text;
  // Deep nesting can make the formatted text many times longer.
  const shown = isCut || formatted.length > 4 * SHOWN_MAX ? text.slice(0, SHOWN_MAX) : formatted;
  const file = new Blob([whole]);
  const rest = isCut ? ' Only the beginning is shown. The download has all of it.' : '';
  const button = element('button', 'download', 'Download');
  button.type = 'button';
  button.addEventListener('click', () => download(file, `event-${sequence}.${FORMS[form].ending}`));
  const head = element('p', 'hint about-data');
  head.append(element('span', '', `${FORMS[form].label}, ${plural(file.size, 'byte')}.${rest}`), button);
  return [head, element('pre', 'data', shown)];
}

/** Returns the `form` of the data, its `text` for the screen, and the `whole` as bytes or text. Null without data. */
function payloadOf(event) {
  const data = event.get('data');
  if (data !== undefined) {
    const isJson = /^[^;]*json\s*(;|$)/i.test(string(event.get('datacontenttype')) ?? 'json');
    const text = isJson ? null : string(data);
    return text === null ? { form: 'json', text: data, whole: data } : { form: 'text', text, whole: text };
  }
  const base64 = string(event.get('data_base64'));
  if (base64 === null) return null;
  const whole = bytesOf(base64);
  if (whole === null) return { form: 'text', text: base64, whole: base64 };
  const text = textOf(whole);
  return text === null ? { form: 'binary', text: base64, whole } : { form: 'text', text, whole };
}

/** Returns null for invalid Base64, which a program can append in its own CloudEvent. */
function bytesOf(base64) {
  try {
    const characters = atob(base64);
    return new Uint8Array(characters.length).map((_, at) => characters.charCodeAt(at));
  } catch {
    return null;
  }
}

/** Returns null unless the bytes are readable UTF-8. */
function textOf(bytes) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true }).decode(bytes);
    return CONTROL.test(text) ? null : text;
  } catch {
    return null;
  }
}

function download(file, name) {
  const link = element('a');
  link.href = URL.createObjectURL(file);
  link.download = name;
  link.click();
  // Some browsers begin the download only later.
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
