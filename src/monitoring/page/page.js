// Polls the metrics and displays them. Text is inserted only as text nodes, because some of it
// comes from peers.
'use strict';

const POLL_MS = 2000;
const TIMEOUT_MS = 5000;
const LATENCY_SCRAPES = 6;  // Six scrapes span ten seconds.
const CHART_MS = 5 * 60 * 1000;
const PRIORITIES = ['high', 'normal', 'low'];
const BREAKER_STATES = [['closed', 'good'], ['open', 'bad'], ['half open', 'warn']];
const STATE_CLASSES = {ok: 'good', leader: 'good', draining: 'warn', failed: 'bad'};
const SEVERITY_CLASSES = {unavailable: 'bad', degraded: 'warn', warning: 'note'};
const RANGES_SHOWN = 3;
const COLOURS = ['#e08a1e', '#5ba32b', '#3b86d1', '#a465c9', '#d4527c', '#25a5a0', '#8a8f3c'];

// --- Formats ---

function withUnit(value, units) {
  if (!Number.isFinite(value)) return '–';
  if (value === 0) return '0';
  const [size, name] = units.findLast(([least]) => value >= least) ?? units[0];
  return Number((value / size).toPrecision(3)) + name;
}
const count = value => withUnit(value, [[1, ''], [1e3, 'k'], [1e6, 'M'], [1e9, 'G']]);
const bytes = value => withUnit(value, [[1, ' B'], [1e3, ' kB'], [1e6, ' MB'], [1e9, ' GB'], [1e12, ' TB']]);
const seconds = value => withUnit(value, [[1e-6, ' µs'], [1e-3, ' ms'], [1, ' s'], [60, ' min'], [3600, ' h'], [86400, ' d']]);

// Formats the time since `unixS` by the node's clock, because the browser's may differ.
function age(now, unixS) {
  const elapsed = Math.max(1, now.unixS - unixS);
  const [size, name] = [[86400, 'd'], [3600, 'h'], [60, 'min']].find(([unit]) => elapsed >= 2 * unit) ?? [1, 's'];
  return `${Math.floor(elapsed / size)} ${name}`;
}
const clock = ms => new Date(ms).toLocaleTimeString([], {hourCycle: 'h23'});

// --- The document ---

const byId = id => document.getElementById(id);

function element(tag, children, className = '') {
  const made = Object.assign(document.createElement(tag), {className});
  made.append(...children);
  return made;
}
const badge = (text, className) => element('span', [text], className);

function setTexts(texts) {
  for (const [id, text] of Object.entries(texts)) byId(id).textContent = text;
}

function setRows(id, rows) {
  byId(id).replaceChildren(...rows.map(cells => element('tr', cells.map(cell => element('td', [cell])))));
}

class TimeChart {
  constructor(id, format) {
    if (!window.Chart) {
      byId(id).parentElement.replaceWith(element('p', ['No chart: this server was built without Chart.js.'], 'none'));
      return;
    }
    const grid = {color: '#8882', drawBorder: false};
    this.chart = new Chart(byId(id), {
      type: 'line',
      options: {
        animation: false,
        maintainAspectRatio: false,
        interaction: {mode: 'nearest', axis: 'x', intersect: false},
        elements: {point: {radius: 0}, line: {borderWidth: 2, fill: true}},
        scales: {
          x: {type: 'linear', grid, ticks: {callback: clock, maxTicksLimit: 6, maxRotation: 0, includeBounds: false}},
          y: {min: 0, grid, ticks: {callback: format, maxTicksLimit: 5}},
        },
        plugins: {
          legend: {position: 'right', labels: {boxWidth: 10, boxHeight: 10}},
          tooltip: {callbacks: {
            title: ([item]) => clock(item.parsed.x),
            label: item => `${item.dataset.label}: ${format(item.parsed.y)}`,
          }},
        },
      },
    });
  }

  // Adds a point to each line. `values` holds pairs of label and value; other lines get a gap.
  add(values) {
    this.append(values, Date.now());
    this.chart?.update();
  }

  append(values, now) {
    if (!this.chart) return;
    const byLabel = new Map(values);
    const lines = this.chart.data.datasets;
    for (const label of byLabel.keys()) {
      if (lines.some(line => line.label === label)) continue;
      const colour = COLOURS[lines.length % COLOURS.length];
      lines.push({label, data: [], borderColor: colour, backgroundColor: `${colour}18`});
    }
    for (const line of lines) {
      line.data = [...line.data.filter(({x}) => x > now - CHART_MS), {x: now, y: byLabel.get(line.label) ?? NaN}];
    }
    const min = Math.min(now - 30000, ...lines.map(line => line.data[0].x));
    Object.assign(this.chart.options.scales.x, {min, max: now});
  }
}

if (window.Chart) Chart.defaults.color = getComputedStyle(byId('about')).color;
const charts = {
  throughput: new TimeChart('throughput', count),
  latency: new TimeChart('latency', seconds),
  lag: new TimeChart('lag', seconds),
  memory: new TimeChart('memory', bytes),
};

// --- The parts of the page ---

// `verdict` is healthy, degraded, unavailable or unknown.
function setHealth(verdict, headline, conditions) {
  byId('health').className = verdict;
  // Screen readers announce every assignment.
  if (byId('verdict').textContent !== headline) setTexts({verdict: headline});
  document.title = `${verdict} – Kiwi ${byId('node').textContent}`;
  setRows('conditions', conditions.map(({severity, name, lasted, message, remedy}) => [
    badge(severity, SEVERITY_CLASSES[severity]),
    element('b', [name]),
    badge(lasted ? `for ${lasted}` : '', 'age'),
    element('div', [element('div', [message]), element('div', remedy ? [`Remedy: ${remedy}`] : [], 'remedy')]),
  ]));
}

// The node lists its conditions with the most severe first. A warning leaves it healthy.
function showConditions(conditions) {
  const worst = conditions[0]?.severity;
  const verdict = !worst || worst === 'warning' ? 'healthy' : worst;
  setHealth(verdict, `This node is ${verdict}${worst === 'warning' ? ', with warnings' : ''}`, conditions);
}

function conditionsOf(now) {
  return now.all('kiwi_overview_condition').map(({labels, value}) => ({...labels, lasted: age(now, value)}));
}

function showNode(now) {
  const {node, role} = now.all('kiwi_raft_role').find(({value}) => value === 1).labels;
  const leader = now.sum('kiwi_raft_leader');
  const started = new Date(now.sum('kiwi_start_time_seconds') * 1000);
  const shard = now.all('kiwi_shard_info')[0]?.labels.shard;
  setTexts({
    'node': `${shard ? `shard ${shard}, ` : ''}node ${node}, ${role}`,
    'about': `version ${now.all('kiwi_info')[0].labels.version}, started ${started.toLocaleString()}`,
    'leader': leader ? `node ${leader}` : 'none',
    'term': now.sum('kiwi_raft_term'),
    'resident': bytes(now.sum('kiwi_memory_bytes', {kind: 'resident'})),
    'clients': now.sum('kiwi_clients'),
    'lag-note': leader && role !== 'leader' ? `the page of node ${leader} shows their lag` : '',
  });
  charts.memory.add(['resident', 'keyspace'].map(kind => [kind, now.sum('kiwi_memory_bytes', {kind})]));
}

// Returns the badge for the link to a peer. It also shows how long the peer has been silent,
// because a link stays connected for a while after the peer has stopped answering.
function linkOf(now, peer) {
  const silence = now.sum('kiwi_raft_link_silence_seconds', {peer});
  if (now.sum('kiwi_raft_link_up', {peer}) !== 1) return badge('down', 'bad');
  return silence > 3 ? badge(`silent for ${seconds(Math.round(silence))}`, 'warn') : badge('up', 'good');
}

function showMembers(now) {
  const leader = String(now.sum('kiwi_raft_leader'));
  setRows('members', now.all('kiwi_raft_member').map(({labels: {node, member: peer, role, address}}) => [
    peer,
    peer === leader ? badge('leader', 'good') : role,
    address || '–',
    peer === node ? 'this node' : linkOf(now, peer),
    now.sum('kiwi_raft_link_up', {peer}) === 1 ? seconds(now.sum('kiwi_raft_link_rtt_seconds', {peer})) : '–',
    count(now.sum('kiwi_raft_peer_lag_entries', {peer})),
    seconds(now.sum('kiwi_raft_peer_lag_seconds', {peer})),
  ]));
  charts.lag.add(now.all('kiwi_raft_peer_lag_seconds').map(({labels, value}) => [`node ${labels.peer}`, value]));
}

function showStorage(now) {
  const disks = now.all('kiwi_disk_free_bytes').map(({labels: {folder}, value}) =>
    [`Free for ${folder === 'log' ? 'the log' : folder}`, `${bytes(value)} of ${bytes(now.sum('kiwi_disk_size_bytes', {folder}))}`]);
  const ago = (name, otherwise) => (now.sum(name) ? `${age(now, now.sum(name))} ago` : otherwise);
  setRows('storage', [
    ...disks,
    ['Last backup', ago('kiwi_last_backup_timestamp_seconds', 'none')],
    ['Archive restores until', ago('kiwi_archive_restores_until_timestamp_seconds', '–')],
    ['Archive verified', ago('kiwi_archive_verified_timestamp_seconds', 'never')],
  ]);
}

function slotsOf(slots, ranges) {
  const all = ranges.split(' ');
  const shown = all.slice(0, RANGES_SHOWN).join(' ') + (all.length > RANGES_SHOWN ? ' …' : '');
  return element('span', [String(slots), element('small', [shown])]);
}

function nodesOf(now, shard) {
  return now.all('kiwi_overview_node', {shard}).map(({labels: {node, role, address}}) => {
    const parts = [`node ${node}`, element('small', [address]), ' ', badge(role, STATE_CLASSES[role])];
    const [health] = now.all('kiwi_overview_health_score', {shard, node});
    if (health) {
      const {value, labels: {reason}} = health;
      parts.push(' ', badge(String(value), value > 80 ? 'good' : value < 50 ? 'bad' : 'warn'));
      if (value < 100) parts.push(element('small', [reason]));
    }
    return element('div', parts);
  });
}

// A node knows the details of a migration only if its own shard takes part.
function migrationsOf(now, shard) {
  const known = now.all('kiwi_overview_migration_slots')
    .filter(({labels: {source, target}}) => shard === source || shard === target)
    .map(({labels: {source, target, phase}, value}) =>
      element('div', [`${value} slots ${shard === source ? `to shard ${target}` : `from shard ${source}`} `, badge(phase, 'warn')]));
  return known.length ? known : [now.sum('kiwi_overview_migrating', {shard}) ? badge('running', 'warn') : '–'];
}

function showShards(now) {
  const shards = now.all('kiwi_overview_slots');
  byId('sharded').hidden = shards.length === 0;
  setTexts({'shards-note': `as this node sees them; the balancer is ${now.sum('kiwi_shard_balancer_enabled') ? 'on' : 'off'}`});
  setRows('shards', shards.map(({labels: {shard, state, ranges}, value}) => [
    shard,
    badge(state, STATE_CLASSES[state]),
    slotsOf(value, ranges),
    count(now.sum('kiwi_overview_keys', {shard})),
    bytes(now.sum('kiwi_overview_bytes', {shard})),
    element('div', nodesOf(now, shard)),
    element('div', migrationsOf(now, shard)),
  ]));
}

function showRequests(now, previous, oldest) {
  const rate = labels => now.rate(previous, 'kiwi_requests_total', labels);
  const latency = (share, labels) => now.quantile(oldest, share, 'kiwi_batch_seconds', labels);
  setTexts({rate: count(rate()), p99: seconds(latency(0.99))});
  charts.throughput.add([['all', rate()]]);
  charts.latency.add([['99 %', latency(0.99)], ['median', latency(0.5)]]);
  setRows('priorities', PRIORITIES.map(priority => [
    priority,
    count(rate({priority})),
    count(now.sum('kiwi_queue_batches', {priority})),
    seconds(latency(0.99, {priority})),
    badge(...BREAKER_STATES[now.sum('kiwi_breaker_state', {priority})]),
    count(now.sum('kiwi_breaker_refused_total', {priority})),
  ]));
}

function showCache(now, oldest) {
  const rate = (name, labels) => now.rate(oldest, name, labels);
  const hits = rate('kiwi_keyspace_lookups_total', {result: 'hit'}) / rate('kiwi_keyspace_lookups_total');
  const limit = now.sum('kiwi_maxmemory_bytes');
  setRows('cache', [[
    count(now.sum('kiwi_keys')),
    bytes(now.sum('kiwi_memory_bytes', {kind: 'keyspace'})),
    limit ? bytes(limit) : 'none',
    Number.isFinite(hits) ? `${(100 * hits).toFixed(1)} %` : '–',
    count(rate('kiwi_evicted_keys_total')),
    count(rate('kiwi_expired_keys_total')),
  ]]);
}

function showTiering(now, oldest) {
  const limit = now.sum('kiwi_tier_limit_bytes');
  byId('tiered').hidden = !limit;
  if (!limit) return;
  const size = kind => now.sum('kiwi_tier_bytes', {kind});
  const loads = kind => count(now.rate(oldest, 'kiwi_tier_loads_total', {kind}));
  setRows('tiering', [[
    `${(100 * size('resident') / (size('resident') + size('cold'))).toFixed(1)} %`,
    bytes(size('used')),
    bytes(limit),
    bytes(size('disk')),
    loads('fetch'),
    loads('blocking'),
    count(now.rate(oldest, 'kiwi_tier_spills_total')),
  ]]);
}

function showPools(now) {
  setRows('pools', ['network', 'storage'].map(runtime => {
    const figure = name => now.sum(`kiwi_runtime_${name}`, {runtime});
    return [runtime, count(figure('threads')), `${figure('threads_min')} to ${figure('threads_max')}`,
      seconds(figure('pressure_seconds')), count(figure('growths_total')), count(figure('shrinks_total'))];
  }));
}

function showFaults(now) {
  const end = id => (id === '0' ? 'any' : `node ${id}`);
  const faults = now.all('kiwi_faults_active').map(({labels: {kind, from, to}}) => [badge(kind, 'bad'), end(from), end(to)]);
  byId('injection').hidden = now.sum('kiwi_overview_faults_enabled') !== 1;
  setRows('faults', faults.length ? faults : [[badge('none', 'none'), '', '']]);
}

// --- Polling ---

let scrapes = [];  // The last scrapes since the server started, oldest first.
let answeredMs = null;

// Returns null if the node does not answer in time.
async function fetchText(path, headers = {}) {
  // fetch refuses a relative URL if the address of the page includes a password.
  const url = new URL(path, location.origin + location.pathname);
  try {
    const answer = await fetch(url, {headers, signal: AbortSignal.timeout(TIMEOUT_MS)});
    return {status: answer.status, text: await answer.text(), unixS: Date.parse(answer.headers.get('Date')) / 1000};
  } catch {
    return null;
  }
}

function setStale(stale) {
  document.querySelector('main').classList.toggle('stale', stale);
  byId('stale').hidden = !stale || answeredMs === null;
  setTexts({stale: `The figures below are from ${clock(answeredMs)}.`});
}

function show(now) {
  const sameProcess = scrape => scrape.sum('kiwi_start_time_seconds') === now.sum('kiwi_start_time_seconds');
  scrapes = [...scrapes.filter(sameProcess), now].slice(-LATENCY_SCRAPES);
  showNode(now);
  showConditions(conditionsOf(now));
  showMembers(now);
  showStorage(now);
  showShards(now);
  showRequests(now, scrapes.at(-2) ?? now, scrapes[0]);
  showCache(now, scrapes[0]);
  showTiering(now, scrapes[0]);
  showPools(now);
  showFaults(now);
  answeredMs = Date.now();
  setStale(false);
}

function showFailure(answer) {
  scrapes = [];
  for (const chart of Object.values(charts)) chart.add([]);
  setStale(true);
  if (!answer) return setHealth('unavailable', 'This node is unreachable', []);
  // A node that is reading its checkpoint has no metrics yet, and answers with this one condition.
  const [, message] = /^loading: (.*)/.exec(answer.text) ?? [];
  if (message) return showConditions([{severity: 'unavailable', name: 'loading', message}]);
  setHealth('unknown', `This node's health is unknown: HTTP status ${answer.status} (${answer.text.trim().slice(0, 100)})`, []);
}

async function poll() {
  const answer = await fetchText('page/metrics');
  setTimeout(poll, POLL_MS);
  // A proxy may answer with a login page, whose lack of conditions must not read as healthy.
  const now = answer?.status === 200 ? new Scrape(answer.text, performance.now(), answer.unixS) : null;
  if (now?.all('kiwi_condition').length) {
    show(now);
  } else {
    showFailure(answer);
  }
}

// Fills the charts with the node's own samples. They are placed by their age, because the browser's
// clock may differ.
async function showHistory() {
  const answer = await fetchText('page/history');
  const samples = answer?.status === 200 ? JSON.parse(answer.text) : [];
  const offsetMs = Date.now() - samples.at(-1)?.unix_ms;
  for (const sample of samples.filter(({unix_ms: ms}) => ms + offsetMs > Date.now() - CHART_MS)) {
    charts.throughput.append([['all', sample.commands_per_second]], sample.unix_ms + offsetMs);
    charts.memory.append([['resident', sample.resident_bytes], ['keyspace', sample.keyspace_bytes]], sample.unix_ms + offsetMs);
  }
}

// A proxy may answer with a login page instead of JSON.
showHistory().catch(() => {}).then(poll);
