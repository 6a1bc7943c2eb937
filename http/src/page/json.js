// Reads JSON without parsing its numbers, so that they keep all digits. Needs no document.

const SPACE = /\s*/y;
const SIGN = /[{}[\],:]/y;
const WORD = /[^\s"{}[\],:]+/y; // a number, true, false, null

function* tokens(text) {
  let at = end(SPACE, text, 0);
  while (at < text.length) {
    const after = text[at] === '"' ? endOfString(text, at) : end(SIGN, text, at) || end(WORD, text, at);
    if (after <= at) return;
    yield { text: text.slice(at, after), at };
    at = end(SPACE, text, after);
  }
}

/** Returns the end of a match that starts at `at`, or 0 without a match. */
function end(pattern, text, at) {
  pattern.lastIndex = at;
  return pattern.test(text) ? pattern.lastIndex : 0;
}

// A regular expression would overflow the stack on strings of several megabytes.
function endOfString(text, from) {
  for (let quote = text.indexOf('"', from + 1); quote >= 0; quote = text.indexOf('"', quote + 1)) {
    let first = quote;
    while (text[first - 1] === '\\') first -= 1;
    if ((quote - first) % 2 === 0) return quote + 1;
  }
  return 0;
}

/** Maps the names in a JSON object to the text of their values. The map is empty if the text is not an object. */
export function members(text) {
  const found = new Map();
  let depth = 0;
  let name = null;
  let from = -1; // the start of the value
  for (const token of tokens(text)) {
    const closes = token.text === '}' || token.text === ']';
    if (depth === 0 && token.text !== '{') return found;
    if (depth === 1 && (closes || token.text === ',')) {
      if (name !== null && from >= 0) found.set(name, text.slice(from, token.at).trimEnd());
      name = null;
      from = -1;
    } else if (depth === 1 && name === null) {
      name = string(token.text);
    } else if (depth === 1 && from < 0 && token.text !== ':') {
      from = token.at;
    }
    if (closes) depth -= 1;
    else if (token.text === '{' || token.text === '[') depth += 1;
    if (depth === 0) break;
  }
  return found;
}

/** Returns the texts of the objects in a JSON array of objects. */
export function elements(text) {
  const found = [];
  let depth = 0;
  let from = 0;
  for (const token of tokens(text)) {
    if (token.text === '{' && depth++ === 0) from = token.at;
    if (token.text === '}' && --depth === 0) found.push(text.slice(from, token.at + 1));
  }
  return found;
}

/** Returns the value of a JSON string, or null if the text is not a string. */
export function string(text) {
  if (text === undefined || text[0] !== '"') return null;
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/** Formats JSON with one line for each member and element. */
export function indented(text) {
  let out = '';
  let depth = 0;
  let before = '';
  const newLine = () => `\n${'  '.repeat(Math.min(depth, 40))}`;
  for (const { text: token } of tokens(text)) {
    const closes = token === '}' || token === ']';
    const opened = before === '{' || before === '[';
    if (closes) depth -= 1;
    if (closes ? !opened : opened) out += newLine();
    out += token;
    if (token === ',') out += newLine();
    if (token === ':') out += ' ';
    if (token === '{' || token === '[') depth += 1;
    before = token;
  }
  return out;
}
