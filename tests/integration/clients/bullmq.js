// BullMQ: every accepted job is completed, whatever its kind. It may run twice, as BullMQ documents.
'use strict';

const { FlowProducer, Queue, QueueEvents, Worker } = require('bullmq');
const { run } = require('./program.js');

const DELAY_MS = 100;
const JOB_MS = 60_000;
// An attempt that a failover interrupts counts, so allow for many.
const KEPT = { attempts: 20, backoff: { type: 'fixed', delay: 50 } };
const LOCK_MS = Number(process.env.LOCK_MS ?? 2000);
const WORKER = { lockDuration: LOCK_MS, stalledInterval: 1000, maxStalledCount: 20, runRetryDelay: 200 };
// By default, QueueEvents misses what happens before its first XREAD, which may come after it calls itself ready.
// waitUntilFinished would then never hear of a job that ends in between.
const EVENTS = { lastEventId: '0-0' };

class Jobs {
  constructor(context) {
    this.context = context;
    this.accepted = [];
    this.ranked = [];
  }

  async open() {
    this.queue = await this.make(Queue, ['jobs']);
    this.events = await this.make(QueueEvents, ['jobs'], EVENTS);
    this.flows = await this.make(FlowProducer, []);
    await this.make(Worker, ['jobs', (job) => this.process(job)], { ...WORKER, concurrency: 8 });
    this.rankedQueue = await this.make(Queue, ['ranked']);
    this.rankedEvents = await this.make(QueueEvents, ['ranked'], EVENTS);
    await this.make(Worker, ['ranked', async (job) => this.ranked.push(job)], WORKER);
  }

  async make(Class, args, options) {
    const connection = await this.context.connect({ maxRetriesPerRequest: null, commandTimeout: undefined });
    // In a cluster, all keys of a queue need one hash tag. This one lies in the middle third of the slots.
    const prefix = this.context.mode === 'cluster' ? { prefix: '{jobs}' } : {};
    const made = new Class(...args, { ...options, ...prefix, connection });
    made.on('error', (error) => {
      this.context.log.note(error);
      if (error.message.startsWith('Failed to add repeatable job')) this.schedule(); // BullMQ has given it up
    });
    return made;
  }

  schedule() {
    const template = { name: 'repeated', opts: KEPT };
    return this.context.persist(() => this.queue.upsertJobScheduler('every', { every: 100 }, template));
  }

  async process(job) {
    const { context } = this;
    if (job.name === 'delayed' && Date.now() < job.data.notBefore) context.fault(`${job.id} ran too early`);
    if (job.name === 'retried' && job.attemptsMade === 0) throw new Error('the first attempt fails');
    if (job.name === 'repeated') context.did('repeated');
    if (job.name === 'parent') {
      const values = Object.values(await job.getChildrenValues());
      if (values.join() !== 'child,child') context.fault(`${job.id} ran before its children: ${values}`);
    }
    return job.name;
  }

  // Adds a job. To add it again has no effect, because its id is known.
  async add(queue, name, jobId, options) {
    const data = { notBefore: Date.now() + DELAY_MS };
    const job = await this.context.persist(() => queue.add(name, data, { ...KEPT, ...options, jobId }));
    this.accepted.push([queue, jobId]);
    return job;
  }

  async single(name, n, options) {
    const job = await this.add(this.queue, name, `${name}-${n}`, options);
    await job.waitUntilFinished(this.events, JOB_MS);
    this.context.did(name);
  }

  async flow(n) {
    const child = (i) => ({ name: 'child', queueName: 'jobs', opts: { ...KEPT, jobId: `child-${n}-${i}` } });
    const { job } = await this.context.persist(() => this.flows.add({
      name: 'parent', queueName: 'jobs', opts: { ...KEPT, jobId: `parent-${n}` }, children: [child(1), child(2)],
    }));
    this.accepted.push([this.queue, `parent-${n}`], [this.queue, `child-${n}-1`], [this.queue, `child-${n}-2`]);
    await job.waitUntilFinished(this.events, JOB_MS);
    this.context.did('flow');
  }

  // Jobs that wait run by priority. A failover within may put one behind.
  async prioritized(n) {
    const { context, rankedQueue } = this;
    const errors = context.log.total();
    this.ranked = [];
    await context.persist(() => rankedQueue.pause());
    const jobs = [];
    for (const priority of [3, 1, 2]) {
      jobs.push(await this.add(rankedQueue, 'ranked', `ranked-${n}-${priority}`, { priority }));
    }
    await context.persist(() => rankedQueue.resume());
    await Promise.all(jobs.map((job) => job.waitUntilFinished(this.rankedEvents, JOB_MS)));
    // An earlier step may have failed, and left its jobs waiting.
    const own = this.ranked.filter((job) => job.id.startsWith(`ranked-${n}-`));
    const order = own.map((job) => job.opts.priority).join();
    if (order !== '1,2,3' && errors === context.log.total()) context.fault(`priorities ran as ${order}`);
    context.did('prioritized');
  }

  async expectCompleted(queue, id) {
    const state = () => this.context.persist(() => queue.getJobState(id));
    await this.context.until('', async () => (await state()) === 'completed').catch(async () => {
      const job = await queue.getJob(id);
      this.context.fault(`${id} is ${await state()}: ${JSON.stringify(job)}`);
    });
  }
}

run(['delayed', 'retried', 'flow', 'prioritized', 'repeated'], async (context) => {
  const jobs = new Jobs(context);
  await jobs.open();
  await jobs.schedule();
  const loops = [
    context.repeat((n) => jobs.single('delayed', n, { delay: DELAY_MS })),
    context.repeat((n) => jobs.single('retried', n)),
    context.repeat((n) => jobs.flow(n)),
    context.repeat((n) => jobs.prioritized(n)),
  ];
  return async () => {
    await Promise.all(loops);
    for (const [queue, id] of jobs.accepted) await jobs.expectCompleted(queue, id);
  };
});
