// Handles the form that publishes an event.

import { Refused, request } from './api.js';
import { byId } from './dom.js';

const form = byId('publish');
const outcome = byId('publish-outcome');
const copyButton = byId('publish-copy');

let generated = { fields: null, id: null }; // the last generated id, and the event that it belongs to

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

/** Returns the same id for the same event, so that neither a second click nor a retry publishes it twice. */
function generatedId() {
  const fields = JSON.stringify([...new FormData(form)]);
  if (generated.fields !== fields) generated = { fields, id: newId() };
  return generated.id;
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
  copyButton.hidden = response.status === 201 || id !== generated.id;
}

async function submit() {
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
  copyButton.hidden = true;
  try {
    await publish(id.value || generatedId(), text);
  } catch (error) {
    const isKnown = error instanceof Refused && !error.isTransient;
    const hint = isKnown ? '' : '. You can publish it again, because the same event is stored only once.';
    report(`${error.message}${hint}`, true);
  } finally {
    button.setAttribute('aria-disabled', 'false');
  }
}

/** Handles the form. Calls `onSent` after each attempt. */
export function listen(onSent) {
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    submit().then(onSent);
  });
  copyButton.addEventListener('click', () => {
    generated = { fields: null, id: null };
    byId('publish-button').focus();
    form.requestSubmit();
  });
}
