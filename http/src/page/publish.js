// Handles the form that publishes an event.

import { Refused, request } from './api.js';
import { byId } from './dom.js';

const form = byId('publish');
const outcome = byId('publish-outcome');

/** Returns the event in JSON. Inserts the data as text, so that numbers keep all digits. */
function cloudEvent(id, tags, data) {
  const attributes = {
    specversion: '1.0',
    id,
    source: form.elements.source.value,
    type: form.elements.type.value,
    time: new Date().toISOString(),
    strandlinetags: tags || undefined,
  };
  if (data === '') return JSON.stringify(attributes);
  const head = JSON.stringify({ ...attributes, datacontenttype: 'application/json' });
  return `${head.slice(0, -1)},"data":${data}}`;
}

/** Returns the attribute for the tags in the form. */
function joinedTags() {
  const tags = form.elements.tags.value.split('\n').map((tag) => tag.trim()).filter((tag) => tag !== '');
  return tags.map((tag) => tag.replaceAll('~', '~7E').replaceAll('%', '~25').replaceAll(' ', '~20')).join(' ');
}

function newId() {
  // Browsers only offer `randomUUID` to pages that came over TLS or from this machine.
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
}

/** Returns the error in the data, or an empty text if it is valid. */
function problemOf(data) {
  if (data === '') return '';
  try {
    JSON.parse(data);
    return '';
  } catch (error) {
    return `The data is not valid JSON: ${error.message}`;
  }
}

function report(text, isProblem) {
  outcome.textContent = text;
  outcome.classList.toggle('problem', isProblem);
}

async function publish(id, data) {
  const headers = { 'Content-Type': 'application/cloudevents+json' };
  const tags = joinedTags();
  const response = await request('v1/events', { method: 'POST', headers, body: cloudEvent(id, tags, data) });
  const { sequence } = await response.json();
  const words = response.status === 201 ? 'Published as' : 'Already published as';
  report(`${words} ${sequence}.`, false);
}

async function submit(event) {
  event.preventDefault();
  const { data, id } = form.elements;
  const text = data.value.trim();
  const problem = problemOf(text);
  data.setAttribute('aria-invalid', String(problem !== ''));
  if (problem !== '') {
    report(problem, true);
    data.focus();
    return;
  }
  const button = byId('publish-button');
  if (button.getAttribute('aria-disabled') === 'true') return;
  button.setAttribute('aria-disabled', 'true'); // `disabled` would lose the focus
  report('Publishing …', false);
  const chosen = id.value || newId();
  try {
    await publish(chosen, text);
    if (id.dataset.made === chosen) id.value = '';
  } catch (error) {
    const isKnown = error instanceof Refused && !error.isTransient;
    // The event may have been published. Keep its id, so that another attempt does not publish it twice.
    if (!isKnown) id.dataset.made = id.value = chosen;
    const hint = isKnown ? '' : '. You can publish it again: the id prevents a second copy.';
    report(`${error.message}${hint}`, true);
  } finally {
    button.setAttribute('aria-disabled', 'false');
  }
}

export function listen() {
  form.addEventListener('submit', submit);
}
