// Helpers for the document. They insert data from the server only as text, never as markup.

export const byId = (id) => document.getElementById(id);

/** Creates an element with classes and text. */
export function element(name, classes = '', text = '') {
  const made = document.createElement(name);
  if (classes !== '') made.className = classes;
  if (text !== '') made.textContent = text;
  return made;
}

/** Sets a text only if it differs. Otherwise, screen readers would repeat it, and selections would be lost. */
export function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

/** Updates the children of `parent` to match `items`. Reuses existing children, so that they keep the focus. */
export function reconcile(parent, items, key, make, update) {
  const wanted = new Map(items.map((item) => [String(key(item)), item]));
  // Remove old children first. Otherwise, the children after them would be moved and lose the focus.
  for (const child of [...parent.children]) if (!wanted.has(child.dataset.key)) child.remove();
  const there = new Map([...parent.children].map((child) => [child.dataset.key, child]));
  let at = parent.firstElementChild;
  for (const [name, item] of wanted) {
    const child = there.get(name) ?? make(item);
    child.dataset.key = name;
    if (child === at) at = at.nextElementSibling;
    else parent.insertBefore(child, at);
    update(child, item);
  }
}

const PROBLEMS_MAX = 3;
const COUNT = new Intl.NumberFormat('en');
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
const TIME_UNITS = [[86_400, 'd'], [3_600, 'h'], [60, 'min']];

/** Formats a quantity. Do not use it for sequence numbers, because users paste those into commands. */
export const count = (number) => COUNT.format(number);

export function size(bytes) {
  let unit = 0;
  let number = bytes;
  for (; number >= 1024 && unit < UNITS.length - 1; unit += 1) number /= 1024;
  return `${number >= 100 || unit === 0 ? Math.round(number) : number.toFixed(1)} ${UNITS[unit]}`;
}

export function duration(seconds) {
  const [length, unit] = TIME_UNITS.find(([one]) => seconds >= 2 * one) ?? [1, 's'];
  return `${count(Math.floor(seconds / length))} ${unit}`;
}

/** Returns a number with its unit, in the singular or the plural. */
export const plural = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

/** Returns the first few problems, and a sentence that counts the others. `kind` is the noun for their subjects. */
export function firstFew(problems, kind) {
  const others = problems.length - PROBLEMS_MAX;
  if (others <= 0) return problems;
  return [...problems.slice(0, PROBLEMS_MAX), `${plural(others, `more ${kind} needs`, `more ${kind}s need`)} attention.`];
}
