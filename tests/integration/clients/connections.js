// Opens a client of each library in each mode, with the options that a careful user sets and no more.
//   plain     one address, that of a follower or of a load balancer
//   addresses the addresses of all nodes, without Redis Cluster; the servers need network.real-roles yes
//   cluster   Redis Cluster; the servers need cluster-enabled yes
//   defaults  Redis Cluster, with no option at all
//   sentinel  every node is a sentinel, and the master's name is the default
'use strict';

const host = '127.0.0.1';
const name = 'mymaster';
// With TLS, the environment names the files. Only ioredis is set up for it.
const read = (variable) => require('node:fs').readFileSync(process.env[variable]);
const tls = process.env.TLS_CA && { ca: read('TLS_CA'), cert: read('TLS_CERT'), key: read('TLS_KEY') };
// The environment may name an ACL user, for the mode plain.
const login = process.env.APP_USER && { username: process.env.APP_USER, password: process.env.APP_PASSWORD };
// A busy test machine can stop a program for over a second, and its timers then fire before it has read the answer.
const connectTimeout = 10_000;
const retryMs = (attempt) => Math.min(20 * attempt, 200);

const ioredis = {
  plain: ({ default: Redis }, ports, settings) =>
    new Redis({ host, port: ports[0], tls, ...login, retryStrategy: retryMs, commandTimeout: 3000, ...settings }),

  cluster: ({ Cluster }, ports, settings) => new Cluster(ports.map((port) => ({ host, port })), {
    clusterRetryStrategy: retryMs,
    slotsRefreshTimeout: connectTimeout,
    redisOptions: { tls, connectTimeout, commandTimeout: 10_000, ...settings },
  }),

  defaults: ({ Cluster }, ports) => new Cluster(ports.map((port) => ({ host, port }))),

  sentinel: ({ default: Redis }, ports, settings) => new Redis({
    sentinels: ports.map((port) => ({ host, port })),
    name,
    ...(tls && { tls, sentinelTLS: tls, enableTLSForSentinelMode: true }),
    sentinelRetryStrategy: retryMs,
    retryStrategy: retryMs,
    commandTimeout: 3000,
    ...settings,
  }),
};

const socket = { reconnectStrategy: retryMs, connectTimeout };

const nodeRedis = {
  plain: ({ createClient }, ports, settings) =>
    createClient({ url: `redis://${host}:${ports[0]}`, socket, ...login, ...settings }),

  cluster: ({ createCluster }, ports, settings) => createCluster({
    rootNodes: ports.map((port) => ({ url: `redis://${host}:${port}` })),
    defaults: { socket, ...settings },
  }),

  defaults: ({ createCluster }, ports) => createCluster({ rootNodes: ports.map((port) => ({ url: `redis://${host}:${port}` })) }),

  sentinel: ({ createSentinel }, ports, settings) => createSentinel({
    name,
    sentinelRootNodes: ports.map((port) => ({ host, port })),
    scanInterval: 1000, // must be longer than a scan takes
    nodeClientOptions: { socket, ...settings },
  }),
};

async function connectGlide(mode, ports) {
  const { GlideClient, GlideClusterClient, Logger } = require('@valkey/valkey-glide');
  Logger.init('off'); // it would write to stdout
  const client = await (mode === 'defaults' ? GlideClusterClient : GlideClient).createClient({
    addresses: ports.slice(0, mode === 'plain' ? 1 : undefined).map((port) => ({ host, port })),
    credentials: login,
  });
  return {
    hset: (key, field, value) => client.hset(key, { [field]: value }),
    hexists: (key, field) => client.hexists(key, field),
    hkeys: (key) => client.hkeys(key),
  };
}

// library: ioredis, ioredis-5, redis, redis-5, redis-4 or glide. onError gets errors that no command returns, except with
// the defaults, where only those of commands count.
async function connect(library, mode, ports, onError, settings = {}) {
  if (library === 'glide') return connectGlide(mode, ports);
  const isIoredis = library.startsWith('ioredis');
  const client = (isIoredis ? ioredis : nodeRedis)[mode](require(library), ports, settings);
  const note = mode === 'defaults' ? () => {} : onError;
  for (const event of ['error', 'node error', 'node-error']) client.on(event, note);
  client.on('reconnecting', () => note(new Error('reconnecting')));
  if (!isIoredis) await client.connect();
  return client;
}

module.exports = { connect };
