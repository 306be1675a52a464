// BullMQ in a protected database, beside a cache that overflows: no job and no lock is lost.
'use strict';

const { Queue, Worker } = require('bullmq');
const { run } = require('./program.js');

const IDLE_JOBS = 100;
const PAGE = 'x'.repeat(100_000);

run(['job', 'pages'], async (context) => {
  console.warn = (text) => context.fault(`BullMQ warns: ${text}`);
  const make = async (Class, args, options) => {
    const connection = await context.connect({ maxRetriesPerRequest: null, commandTimeout: undefined });
    return new Class(...args, { ...options, connection }).on('error', (error) => context.log.note(error));
  };
  // No lock expires during the test, so a missing one was evicted.
  const locks = { lockDuration: 3_600_000 };

  // These jobs and the locks of half of them stay untouched, so they are the first that LRU would evict.
  const idle = await make(Queue, ['idle']);
  const holder = await make(Worker, ['idle', null], locks);
  const held = [];
  for (let n = 0; n < IDLE_JOBS; ++n) await idle.add('idle', { n });
  while (held.length < IDLE_JOBS / 2) held.push(await holder.getNextJob('token'));

  const busy = await make(Queue, ['busy']);
  await make(Worker, ['busy', async () => {}], locks);
  const cache = await context.connect({ db: 1, commandTimeout: undefined });
  const loops = [
    context.repeat(async (n) => {
      const job = await busy.add('busy', { n });
      await context.until(`job ${n} is completed`, () => job.isCompleted());
      context.did('job');
    }),
    context.repeat(async (n) => {
      await Promise.all([0, 1, 2, 3].map((i) => cache.set(`page:${n}:${i}`, PAGE, 'EX', 3600)));
      context.did('pages');
    }),
  ];
  return async () => {
    await Promise.all(loops);
    while (held.length < IDLE_JOBS) held.push(await holder.getNextJob('token'));
    for (const job of held) await job.moveToCompleted('done', 'token', false); // It throws without the lock.
    await context.expect('idle jobs', () => idle.getCompletedCount(), IDLE_JOBS);
    await context.expect('busy jobs', () => busy.getCompletedCount(), context.done.job);
  };
});
