// Passes jobs through a BullMQ queue. It takes arguments and prints figures as workload_load.cc does.
// `connections` jobs are under way at a time. A wait lasts from adding a job to its completion.
// Each `port` gets a worker, and the first also gets the producers. `wait_replicas` applies only to the producers.
'use strict';

const { randomBytes } = require('crypto');
const { Queue, Worker } = require('bullmq');
const Redis = require('ioredis');

const pairs = process.argv.slice(2).map((argument) => argument.split('='));
const options = Object.fromEntries(pairs);
const ports = pairs.filter(([name]) => name === 'port').map(([, port]) => Number(port));

function fail(error) {
  console.error(`load client: ${error}`);
  process.exit(1);
}

function print(waits, seconds) {
  const sorted = Float64Array.from(waits).sort();
  const percentile = (share) => sorted[Math.floor(share * (sorted.length - 1))] ?? 0;
  const rate = waits.length / seconds;
  const [p50_ms, p99_ms, p999_ms, max_ms] = [0.5, 0.99, 0.999, 1].map(percentile);
  console.log(JSON.stringify({ seconds, rate, p50_ms, p99_ms, p999_ms, max_ms }));
}

async function main() {
  const connect = (port) => new Redis(port, '127.0.0.1', { maxRetriesPerRequest: null }).on('error', fail);
  const concurrency = Number(options.connections);
  const waiting = new Map();
  const producer = connect(ports[0]);
  const queue = new Queue('jobs', { connection: producer }).on('error', fail);
  const share = Math.ceil(concurrency / ports.length);
  const workers = ports.map((port) =>
    new Worker('jobs', async () => {}, { connection: connect(port), concurrency: share })
      .on('error', fail)
      .on('completed', (job) => waiting.get(job.id)()));
  await Promise.all([queue, ...workers].map((each) => each.waitUntilReady()));

  // WAIT blocks the connection of all producers, so those of one turn of the event loop share a WAIT.
  let nextWait = null;
  const replicated = () => nextWait ??= new Promise(setImmediate).then(() => {
    nextWait = null;
    return producer.wait(options.wait_replicas, 0);
  });

  const begin = performance.now();
  const waitsBySecond = [];
  let added = 0;
  async function produce() {
    while (performance.now() - begin < options.seconds * 1000) {
      const jobId = `job-${added++}`;
      const data = randomBytes(Math.ceil(options.value_bytes * 0.75)).toString('base64');
      const completed = new Promise((resolve) => waiting.set(jobId, resolve));
      const since = performance.now();
      await queue.add('job', data, { jobId, removeOnComplete: 1000 });
      if (options.wait_replicas > 0) await replicated();
      await completed;
      waiting.delete(jobId);
      const now = performance.now();
      (waitsBySecond[Math.floor((now - begin) / 1000)] ??= []).push(now - since);
    }
  }
  await Promise.all(Array.from({ length: concurrency }, produce));

  const seconds = (performance.now() - begin) / 1000;
  for (let i = 0; i + 1 <= seconds; i++) print(waitsBySecond[i] ?? [], 1);
  print(waitsBySecond.flat(), seconds);
  process.exit(0);
}

main().catch(fail);
