// Answers whether the server is well. Its limits for the disk and the certificate are those of the shipped alerts.

import { byId, duration, element, plural, reconcile, setText, size } from './dom.js';
import { value } from './metrics.js';

const FREE_SHARE_MIN = 0.1;
const SYNC_SECONDS_MAX = 0.25; // on average
const RUNNING_SYNC_SECONDS_MAX = 10;
const CERTIFICATE_SECONDS_MIN = 14 * 86_400;
const TITLES = { well: 'Well', attention: 'Needs attention', unknown: 'State unknown' };

/**
 * Shows the verdict. `readiness`, `followers` and `subscriptions` each have a list of `problems`, and a list of `doubts`
 * about what the page cannot see. `all` has the samples of the metrics, or is null.
 */
export function show({ journal, subscriptions, readiness, followers, all, rates }) {
  const problems = [
    ...(readiness.problems.length > 0 ? readiness.problems : ofJournal(journal)),
    ...ofCorruption(all ?? []),
    ...ofRequests(rates.failures),
    ...ofDisk(all ?? [], rates.syncSeconds),
    ...followers.problems,
    ...subscriptions.problems,
    ...ofCluster(all ?? []),
    ...ofSecrets(all ?? []),
  ];
  const doubts = [...readiness.doubts, ...followers.doubts, ...subscriptions.doubts];
  if (all === null) doubts.push('The page gets no metrics, so it cannot check the disk and the followers.');

  if (problems.length > 0) draw('attention', [...problems, ...doubts]);
  else if (doubts.length > 0) draw('unknown', doubts);
  else draw('well', [checked(all, followers)]);
}

/** Withdraws the verdict. */
export function showUnknown(reason) {
  draw('unknown', [reason]);
}

function draw(state, reasons) {
  byId('verdict').dataset.state = state;
  setText(byId('verdict-title'), TITLES[state]);
  reconcile(byId('reasons'), reasons, (reason) => reason, () => element('li'), setText);
}

function checked(all, followers) {
  const isMeasured = value(all, 'strandline_disk_free_bytes') !== null;
  const disk = isMeasured ? 'The disk has space.' : 'Its free space cannot be measured.';
  return `The server is ready for events. ${disk}${followers.count > 0 ? ' No follower is stalled.' : ''}`;
}

function ofJournal({ stopped, shortage }) {
  if (stopped) return [`The journal stopped: ${stopped}`];
  return shortage ? [`The last append was refused, and none has succeeded since: ${shortage}`] : [];
}

function ofCorruption(all) {
  const event = value(all, 'strandline_journal_corrupt_sequence');
  return event > 0 ? [`Event ${event} is corrupt or lost. Run “strandline doctor” on the directory to find all such events.`] : [];
}

function ofRequests(failures) {
  return failures > 0 ? [`The server has just failed ${plural(failures, 'request')}. Its clients got the reason.`] : [];
}

function ofDisk(all, syncSeconds) {
  const found = [];
  const free = value(all, 'strandline_disk_free_bytes');
  const total = value(all, 'strandline_disk_size_bytes');
  if (free < total * FREE_SHARE_MIN) found.push(`The disk has only ${size(free)} of ${size(total)} free.`);
  const running = value(all, 'strandline_sync_running_seconds');
  if (running > RUNNING_SYNC_SECONDS_MAX) found.push(`The disk has not finished a sync for ${duration(running)}.`);
  if (syncSeconds > SYNC_SECONDS_MAX) found.push(`The disk is slow: a sync takes ${syncSeconds.toFixed(1)} s on average.`);
  return found;
}

function ofCluster(all) {
  const found = [];
  const missing = value(all, 'strandline_cluster_nodes_missing');
  if (missing > 0) found.push(`${plural(missing, 'other node is', 'other nodes are')} silent.`);
  if (value(all, 'strandline_cluster_log_warning') === 1) found.push('The log of the cluster has a warning.');
  return found.map((problem) => `${problem} Run “strandline cluster status”.`);
}

function ofSecrets(all) {
  const found = [];
  for (const file of ['certificate', 'access']) {
    const hasFailed = value(all, 'strandline_reload_failed', `file="${file}"`) === 1;
    if (hasFailed) found.push(`The server has refused its new ${file} file, and uses the old one. See its log.`);
  }
  const left = (value(all, 'strandline_certificate_expiry_timestamp_seconds') ?? Infinity) - Date.now() / 1_000;
  if (left <= 0) found.push('The certificate has expired.');
  else if (left < CERTIFICATE_SECONDS_MIN) found.push(`The certificate expires in ${duration(left)}.`);
  return found;
}
