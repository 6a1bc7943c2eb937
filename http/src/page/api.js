// Sends requests to the server, with a token if the server needs one.

const KEY = 'strandline-token';
const form = document.getElementById('token');
const field = document.getElementById('token-value');
const problem = document.getElementById('token-problem');
const signOut = document.getElementById('sign-out');

let token = storedToken();
let asking = null; // resolves when the user enters a token; all requests share it
let roleResets = 0;
let hasSecret = false; // the server has no tokens, and asks for a secret when a request needs the role `admin`

function storedToken() {
  try {
    return sessionStorage.getItem(KEY);
  } catch {
    return null; // without storage, the token is lost when the page is closed
  }
}

function store(given) {
  token = given;
  signOut.hidden = false;
  try {
    sessionStorage.setItem(KEY, given);
  } catch {
    // see above
  }
}

/** A refused request. If `isTransient`, the same request can succeed later. */
export class Refused extends Error {
  constructor(status, { detail, kind = null }) {
    super(detail);
    this.status = status;
    this.isTransient = status === 408 || status === 429 || (status >= 500 && kind !== 'refused');
  }
}

/**
 * Sends a request and returns the answer. If the server needs a token, waits until the user enters one.
 * Paths are relative, so that the page can be mounted anywhere.
 * Throws `Refused` with the server's explanation, or the error of `fetch`.
 */
export async function request(path, { timeoutMs, ...options } = {}) {
  for (;;) {
    const sentToken = token;
    const headers = new Headers(options.headers);
    // The server then leaves a failure out of the metrics, on which the verdict and the alerts depend.
    headers.set('Strandline-Page', '1');
    if (sentToken !== null) headers.set('Authorization', `Bearer ${sentToken}`);
    // The timeout starts again after the user has entered a token.
    const timeout = timeoutMs === undefined ? undefined : AbortSignal.timeout(timeoutMs);
    const signal = AbortSignal.any([options.signal, timeout].filter((one) => one !== undefined));
    const response = await fetch(path, { ...options, headers, signal, cache: 'no-store' });
    if (response.status === 401) {
      // Another request may have received a new token in the meantime.
      if (sentToken === token) await askForToken(sentToken !== null, options.signal);
    } else if (response.ok) {
      return response;
    } else {
      throw new Refused(response.status, await explanation(response));
    }
  }
}

/** Sends a GET request and returns the JSON of the answer. */
export async function json(path, signal) {
  const response = await request(path, { signal, timeoutMs: 10_000 });
  return response.json();
}

/** Calls `listener` whenever the requests begin to wait for a token. */
export function onTokenNeeded(listener) {
  form.addEventListener('needed', listener);
}

/** Returns the state of the journal, and shows the controls for the role that it names. */
export async function journalWithRole() {
  for (;;) {
    const resets = roleResets;
    const journal = await json('v1/journal');
    // The answer may be about a token that was refused or replaced in the meantime.
    if (resets !== roleResets) continue;
    hasSecret = journal.has_secret;
    showRole(hasSecret ? 'admin' : journal.role);
    return journal;
  }
}

/** The style sheet hides the controls that the role cannot use. */
function showRole(role) {
  document.body.dataset.role = role;
  // An open dialog blocks the rest of the page, even if it is hidden.
  if (role !== 'admin') document.querySelector('dialog.needs-admin').close();
}

function resetRole() {
  roleResets += 1;
  showRole('unknown');
}

async function explanation(response) {
  const text = await response.text();
  try {
    const { detail, title, kind } = JSON.parse(text);
    return { detail: String(detail ?? title), kind };
  } catch {
    // A proxy sends a whole web page.
    const quoted = text.includes('<') ? '' : text.slice(0, 300);
    return { detail: quoted || `the server answered ${response.status}` };
  }
}

function askForToken(wasRefused, signal) {
  if (asking === null) {
    asking = Promise.withResolvers();
    resetRole();
    form.hidden = false;
    form.dispatchEvent(new Event('needed'));
    const refusal = wasRefused ? 'The server refused this token. ' : '';
    const advice = hasSecret ? 'Enter the secret from the file server.secret in the directory of the server.' : '';
    problem.textContent = (refusal + advice).trim();
    // Keep the focus if the user is typing in another field.
    if (document.activeElement === document.body) field.focus();
  }
  const aborted = new Promise((_, reject) => {
    signal?.addEventListener('abort', () => reject(signal.reason), { once: true });
  });
  return Promise.race([asking.promise, aborted]);
}

signOut.hidden = token === null;
signOut.addEventListener('click', () => {
  try {
    sessionStorage.removeItem(KEY);
  } finally {
    // This also removes all data that the token has read.
    location.reload();
  }
});

form.addEventListener('submit', (event) => {
  event.preventDefault();
  const given = field.value.trim();
  if (!/^[\x20-\x7e]+$/.test(given)) {
    problem.textContent = 'A token can only contain printable ASCII characters.';
    return;
  }
  store(given);
  resetRole();
  field.value = '';
  form.hidden = true;
  asking.resolve();
  asking = null;
  document.getElementById('status').focus();
});
