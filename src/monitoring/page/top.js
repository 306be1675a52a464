// Shows the report of kiwi-ctl top. The cluster samples only while it is polled, so the page polls
// only while the section is open and visible. The ACL login stays in this tab's memory.
'use strict';

let topLogin = null;

const nameOf = name => name ?? badge('hidden', 'none');
const keyOf = ({db, name}) =>
  element('span', [name === '""' ? badge('none', 'none') : nameOf(name), element('small', db ? [`db ${db}`] : [])]);
const callCells = row => [count(row.calls_per_second), `${row.cpu_percent.toFixed(1)} %`, bytes(row.bytes_per_second)];

function showTop(report) {
  const {memory, missing} = report;
  setTexts({'top-summary': `${count(memory.keys)} keys take ${bytes(memory.bytes)}, of which ` +
    `${bytes(memory.persistent_bytes)} never expire; ${report.scanned_percent} % scanned. ` +
    `${count(report.calls.calls_per_second)} calls per second.` + (missing.length ? ` No figures from ${missing.join(', ')}.` : '')});
  setRows('top-users', report.users.map(row => [
    nameOf(row.name), `${row.share_percent.toFixed(0)} %`, ...callCells(row), count(row.connections), count(row.refusals_per_second),
    count(row.refused), row.heavy_nodes ? badge(`on ${row.heavy_nodes} node${row.heavy_nodes > 1 ? 's' : ''}`, 'warn') : 'no']));
  setRows('top-prefixes', report.prefixes.map(row => [keyOf(row), count(row.keys), bytes(row.bytes), bytes(row.persistent_bytes)]));
  setRows('top-large', report.large_keys.map(row => [keyOf(row), row.type, bytes(row.bytes), row.persistent_bytes ? 'never' : 'yes']));
  setRows('top-hot', report.hot_keys.map(row => [keyOf(row), ...callCells(row)]));
  setRows('top-commands', report.commands.map(row => [row.name, ...callCells(row)]));
  setRows('top-clients', report.clients.map(row => [nameOf(row.name), ...callCells(row)]));
  setRows('top-slow', report.slow.map(row => [row.command, seconds(row.us / 1e6), row.node, clock(row.unix_s * 1000),
    nameOf(row.user), nameOf(row.client)]));
}

async function refreshTop() {
  if (!byId('top-details').open || document.hidden) return;
  const answer = await fetchText('page/top', topLogin ? {'Kiwi-Login': topLogin} : {});
  if (answer?.status === 200) return showTop(JSON.parse(answer.text));
  if (answer?.status !== 403) return setTexts({'top-summary': `The figures below are stale: ${answer?.text ?? 'no answer'}`});
  topLogin = null;
  setTexts({'top-refusal': answer.text});
}

byId('top-login').addEventListener('submit', event => {
  event.preventDefault();
  topLogin = btoa(String.fromCharCode(...new TextEncoder().encode(`${byId('top-user').value}:${byId('top-password').value}`)));
  setTexts({'top-refusal': ''});
  refreshTop();
});
byId('top-details').addEventListener('toggle', refreshTop);
setInterval(refreshTop, POLL_MS);
