// Converts between the fields of the filter and the fragment of the page's address, such as `#tag=course:c1`.
// A fragment survives redirects, and reaches neither a proxy nor the server.

const BEGINS = ['last', 'live', 'sequence', 'start'];
const isLine = (value) => /^[^\r\n]+$/.test(value);

/** The test for the values of each field. The server checks the rest. */
const FIELDS = new Map([
  ['tag', isLine],
  ['type', isLine],
  ['source', isLine],
  ['domain', isLine],
  ['begin', (value) => BEGINS.includes(value)],
  ['sequence', (value) => /^\d{1,20}$/.test(value)],
]);

/** Returns the fragment, without `#`, for a list of values by the name of each field. */
export function toFragment(fields) {
  const parts = Object.entries(fields).flatMap(([name, values]) => values.map((value) => `${name}=${encode(value)}`));
  return parts.join('&');
}

function encode(value) {
  const readable = encodeURIComponent(value.toWellFormed()).replaceAll('%3A', ':');
  // Chat programs take these characters for the punctuation after a link.
  return readable.replace(/[!'()*]|[.:]$/g, (found) => `%${found.charCodeAt(0).toString(16).toUpperCase()}`);
}

/** Returns a list of values for every field. Throws if a part is not valid, because the rest would select more. */
export function fromFragment(fragment) {
  const fields = Object.fromEntries([...FIELDS.keys()].map((name) => [name, []]));
  for (const part of fragment.split('&').filter((part) => part !== '')) {
    const [name, ...rest] = part.split('=');
    const value = decode(rest.join('='));
    if (!FIELDS.get(name)?.(value)) throw new Error(`"${part.slice(0, 100)}" is not valid`);
    fields[name].push(value);
  }
  return fields;
}

/** Returns an empty text for a broken escape. `URLSearchParams` would guess, and read `+` as a space. */
function decode(encoded) {
  try {
    return decodeURIComponent(encoded);
  } catch {
    return '';
  }
}
